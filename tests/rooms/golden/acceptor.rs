//! The words of the scripts for a replica of a `cas` key: the real promises, partition copy and merge, joined as the
//! node joins them. `cas.rs` explains ballots and versions. The node is n2, of the owners n1, n2 and n3 in epoch 1.
//! `quick 1.5.0:7 1.3.0 fences=0` asks for a quick vote, with the ballot of the base and a ticket.

use quoral::quorum::cas::messages::{Response, Terms};
use quoral::replica::promises::{KeyHash, Promised, Promises};
use quoral::ring::transition::assignment::Assignment;
use quoral::ring::transition::partition_copy::{Event, PartitionCopy};
use quoral::ring::transition::quorum::Quorum;
use quoral::ring::transition::stake::Stake;
use quoral::types::ids::{MapVersion, Nonce};
use quoral::version::cas::version::{BallotNumber, CasBallot, CasVersion, VoterTicket};

use super::cas::{ballot, show_version, version};
use super::*;

struct Acceptor {
    key: KeyHash,
    promises: Promises,
    copy: PartitionCopy,
    stored: Option<Arc<CasVersion>>,
    stored_bound: BallotNumber,
    writing: Option<Arc<CasVersion>>,
    lines: Vec<String>,
}

fn first_owners() -> Assignment {
    Assignment::new(vec![1, 2, 3], MapVersion(1))
}

pub fn acceptor(_: &[&str]) -> Box<dyn Scripted> {
    let mut acceptor = Acceptor {
        key: KeyHash::of(b"key"),
        promises: Promises::default(),
        copy: PartitionCopy::new(None, None),
        stored: None,
        stored_bound: BallotNumber(0),
        writing: None,
        lines: Vec::new(),
    };
    acceptor.follow(&first_owners());
    Box::new(acceptor)
}

fn outbid(greatest: BallotNumber) -> String {
    format!("outbid {}", greatest.0)
}

impl Acceptor {
    fn follow(&mut self, owners: &Assignment) {
        let quorum = Quorum { n: 3, r: 2, w: 2 };
        let stake = Stake::of(owners.epoch, owners, quorum, 2, MapVersion(1), |node| NodeId(node.into()));
        self.copy.step(Mono(0), Event::Map(stake, WallMs(0)), &mut Vec::new());
    }

    fn show_stored(&mut self, verb: &str) {
        self.lines.push(format!("{verb} {}", self.stored.as_deref().map_or("none".into(), show_version)));
    }

    fn write(&mut self) {
        let Some(version) = self.writing.take() else { return };
        self.promises.end_accept(self.key, Some(version.ballot));
        self.stored = Some(version);
        self.show_stored("voted");
    }

    fn wait_for_commit(&mut self) {
        self.write();
        if let Some(bound) = self.promises.wanted_bound() {
            self.stored_bound = bound;
            self.promises.bound_is_stored(bound);
            self.lines.push(format!("store-bound {}", bound.0));
        }
    }

    fn prepare(&mut self, now: Mono, key: KeyHash, ballot: CasBallot) -> Result<(), String> {
        if self.promises.promise(now, key, ballot).map_err(outbid)? == Promised::AfterCommit {
            self.wait_for_commit();
        }
        self.copy.check_read(ballot.epoch).map_err(|refusal| format!("refused {refusal:?}"))
    }

    fn check(&mut self, text: &str) -> Result<(), String> {
        let version = version(text).expect("a version");
        self.copy.check_write(version.ballot.epoch).map_err(|refusal| format!("refused {refusal:?}"))?;
        let stored = self.stored.as_ref().map(|stored| stored.ballot);
        self.promises.begin_accept(self.key, version.ballot, stored).map_err(outbid)?;
        self.writing = Some(version);
        Ok(())
    }

    fn step(&mut self, now: Mono, words: &[&str]) -> Result<(), String> {
        match *words {
            ["prepare", text] => {
                self.prepare(now, self.key, ballot(text))?;
                self.show_stored("promised");
            }
            ["prepare-other-key", text] => self.prepare(now, KeyHash::of(b"other"), ballot(text))?,
            ["check", text] => self.check(text)?,
            ["accept", text] => {
                self.check(text)?;
                self.write();
            }
            ["quick", text, base, fences] => {
                let ticket = VoterTicket {
                    process: Nonce(0),
                    fences: fences["fences=".len()..].parse().expect("a number"),
                };
                let terms = Terms { ticket: Some(ticket), base: (base != "none").then(|| ballot(base)) };
                self.prepare(now, self.key, version(text).expect("a version").ballot)?;
                if let Some(refusal) =
                    terms.refusal(Response::Promised(self.stored.clone()), self.promises.ticket(Nonce(0)))
                {
                    let Response::Declined(ticket) = refusal else { panic!("{refusal:?}") };
                    self.promises.bar(now, self.key, version(text).expect("a version").ballot);
                    return Err(format!("declined fences={}", ticket.fences));
                }
                self.step(now, &["accept", text])?;
            }
            ["copy", text] => {
                let copy = version(text).and_then(|vote| Record::Cas(vote).without_vote()).expect("a vote");
                let mut record = self.stored.clone().map_or(copy.clone(), Record::Cas);
                record.merge(&copy).expect("both have one policy");
                self.stored = record.cas().ok().cloned();
                self.show_stored("holds");
            }
            ["fence", number] => {
                let greatest = self.promises.fence(BallotNumber(number.parse().expect("a number")));
                self.wait_for_commit();
                self.lines.push(format!("greatest {}", greatest.0));
            }
            ["show"] => self.lines.push(format!(
                "promises={} mark={}",
                self.promises.count(),
                self.promises.low_water().0
            )),
            ["restart"] => self.promises = Promises::new(self.stored_bound),
            ["purge"] => self.stored = None,
            ["join-in-epoch-3"] => {
                let copying = first_owners().commit(&[2, 3, 4], MapVersion(2));
                self.follow(
                    &copying.and_then(|owners| owners.join(MapVersion(3))).expect("a possible change"),
                );
            }
            _ => panic!("not an event of a replica: {words:?}"),
        }
        Ok(())
    }
}

impl Scripted for Acceptor {
    fn feed(&mut self, now: Mono, words: &[&str]) -> Vec<String> {
        let refusal = self.step(now, words).err();
        self.lines.drain(..).chain(refusal).collect()
    }
}
