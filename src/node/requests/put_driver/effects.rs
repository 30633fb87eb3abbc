//! Carries out what the state machine of a put asks for. Each job and each peer request is only handed over, and its result comes back as news.

use std::sync::Arc;

use super::{RunningPut, Version};
use crate::mailbox::{Answered, Mailbox};
use crate::node::requests::Coordinator;
use crate::node::requests::put_news::{News, PutDone, PutEnd};
use crate::node::store::job::{Incoming, Job, OfferedWrite, Origin, VoteTo};
use crate::quorum::consent::{self, Kind, Offer, Offerer};
use crate::quorum::put::{Answer, Effect, Event};
use crate::quorum::rescue;
use crate::replica::mint::Minted;
use crate::replica::partition_copies::Condition;
use crate::replica::requests::{RememberedRequest, WriteOutcome};
use crate::replica::sealed::SealedVersion;
use crate::rpc::messages::offers;
use crate::rpc::messages::owners::BasedOn;
use crate::rpc::messages::records::{Store, StoreReason};
use crate::telemetry::top::timeline::Stage;
use crate::types::error::{Cause, Failure};
use crate::types::ids::NodeId;
use crate::types::time::{Mono, WallMs};
use crate::version::codec;
use crate::version::hlc::Stamp;
use crate::version::record::{LwwVersion, Record};

impl RunningPut {
    pub(super) fn carry_out(&mut self, node: &Arc<Coordinator>, now: Mono, effect: Effect) {
        match effect {
            Effect::Arm(at) => self.deadline = Some(at),
            Effect::ArmStandIn(at) => self.stand_in = Some(at),
            Effect::ArmPatience(at) => self.patience = Some(at),
            Effect::Draw { above } => {
                if above > Stamp::default() {
                    node.metrics.restamps.inc();
                }
                let wall = node.clock.wall();
                let stamp = node.committer.draw(wall, above.max(self.write.above));
                self.make_version(node, stamp, wall);
                self.events.push(Event::Drawn(stamp));
            }
            Effect::Offer { to, offer } if to == node.me => self.offer_here(node, now, offer),
            Effect::Offer { to, offer } => self.send_offer(now, to, offer),
            Effect::Mint { .. } => match self.drawn {
                Some(stamp) => {
                    self.make_version(node, stamp, node.clock.wall());
                    self.store_own_copy(node, now);
                    if node.committer.is_within_bound(stamp) {
                        self.events.push(Event::Made);
                    }
                }
                None => self.mint(node, now),
            },
            Effect::StoreAgain { .. } => self.store_own_copy(node, now),
            Effect::Send { to, round } => self.send(node, now, to, StoreReason::Write, round),
            Effect::StandIn { to, home, round } => {
                self.send(node, now, to, StoreReason::StandIn(home), round)
            }
            Effect::Hint(target) => node.hints.keep(target, &self.key.storage_key, &self.version().bytes),
            Effect::Reply(Ok(done)) => {
                let WriteOutcome { stamp, dot, .. } = self.version().outcome;
                let done = PutDone { done, stamp, dot, n: self.route.n(), w: self.machine.w() };
                self.reply(now, Ok(PutEnd::Stored(done)));
            }
            Effect::Reply(Err(failure)) => {
                let failure = self.refusals.explain(failure, &self.route.map);
                self.reply(now, Err(failure));
            }
            Effect::Repeated { stamp, is_final } => self.reply(now, Ok(PutEnd::Repeated { stamp, is_final })),
            Effect::Finished => unreachable!("a finished put is dropped"),
        }
    }

    fn reply(&mut self, now: Mono, result: Result<PutEnd, Failure>) {
        std::mem::take(&mut self.trace).stop(now);
        let unanswered = self.unanswered.take().expect("a put has one outcome");
        let final_stamp = self.rescued.as_ref().and_then(|rescued| rescued.rescue.final_stamp());
        let result = final_stamp.map_or(result, |stamp| Ok(PutEnd::Repeated { stamp, is_final: true }));
        // The client may have gone.
        let _ = unanswered.reply.send(result);
    }

    fn version(&self) -> &Version {
        self.version.as_ref().expect("a version is used after it was made")
    }

    /// What replicas remember under the request id, if the write has one.
    fn entry(&self) -> Option<RememberedRequest> {
        let (id, fingerprint) = self.write.request?;
        Some(RememberedRequest {
            id,
            outcome: WriteOutcome { fingerprint: Some(fingerprint), ..self.version().outcome },
        })
    }

    fn make_version(&mut self, node: &Coordinator, stamp: Stamp, wall: WallMs) {
        let record = match &self.rescued {
            Some(rescued) => Record::Lww(LwwVersion { stamp, node: node.me, ..rescued.version.clone() }),
            None => self.write.lww_version(node.me, stamp, wall),
        };
        let sealed = node.committer.seal(&self.key.storage_key, &record);
        let outcome = WriteOutcome { fingerprint: None, stamp, dot: None };
        self.version = Some(Version { bytes: sealed.record(), sealed: Some(sealed), outcome });
    }

    /// What replicas get for an offer of the machine.
    fn as_sent(&self, offer: Offer) -> Offer {
        if self.rescued.is_some() { rescue::offer_of(offer) } else { offer }
    }

    /// The version, if an offer brings it.
    fn version_of(&self, offer: Offer) -> Option<SealedVersion> {
        if !offer.has_version {
            return None;
        }
        assert_eq!(
            self.version().outcome.stamp,
            offer.stamp,
            "a replica would store another stamp than it has voted on"
        );
        Some(self.version().sealed.clone().expect("a put with offers makes its versions itself"))
    }

    /// Where the answer to an offer must be sent.
    fn expect_vote<T>(&mut self, from: NodeId, offer: Offer) -> Mailbox<T>
    where
        News: From<Answered<T>>,
    {
        self.offers.push((from, offer));
        self.address.mailbox(self.offers.len() - 1)
    }

    /// That this node is still an owner, as the map of the put says.
    fn ownership(&self) -> Condition {
        Condition::Counts(self.route.tree(), self.route.owners().epoch)
    }

    fn offer_here(&mut self, node: &Coordinator, now: Mono, offer: Offer) {
        let (id, fingerprint) = self.write.request.expect("a put with offers has a request id");
        let write = OfferedWrite {
            storage_key: self.key.storage_key.clone(),
            tree: self.route.tree(),
            epoch: self.route.owners().epoch,
            id,
            fingerprint,
            age: self.terms.age(now),
            offer: self.as_sent(offer),
            offerer: Offerer::OwnPut,
            version: self.version_of(offer),
        };
        if offer.kind == Kind::Withdraw {
            return node.committer.submit(Job::Offer(write, VoteTo::Function(Box::new(drop))));
        }
        if let Some(vote) = node.committer.consent_at_once(&write) {
            return self.voted(node.me, offer, consent::Answer::Vote(vote));
        }
        self.trace.begin(Stage::Disk, now);
        node.committer.submit(Job::Offer(write, VoteTo::Put(self.expect_vote(node.me, offer))));
    }

    fn send_offer(&mut self, now: Mono, to: NodeId, offer: Offer) {
        let (id, fingerprint) = self.write.request.expect("a put with offers has a request id");
        let Offer { kind, stamp, .. } = self.as_sent(offer);
        let terms = offers::Terms { kind, stamp, id, fingerprint, age: self.terms.age(now) };
        let request = offers::Offer {
            storage_key: self.key.storage_key.clone(),
            terms,
            version: self.version_of(offer),
        };
        // A withdrawal stores no version, so it may arrive at any time.
        let until = (offer.kind != Kind::Withdraw).then_some(self.until);
        let mailbox = self.expect_vote(to, offer);
        let link = self
            .links
            .iter()
            .find(|(home, link, connection)| *home == to && link.connection() == *connection);
        let is_sent = link
            .is_some_and(|(_, link, _)| link.offer(&request, self.route.owners(), until, mailbox).is_ok());
        if is_sent {
            self.trace.begin(Stage::Replica(to), now);
        } else {
            self.events.push(Event::Voted { from: to, offer, vote: None });
        }
    }

    /// Lets a shard make a version, and stores the own copy of it.
    fn mint(&mut self, node: &Coordinator, now: Mono) {
        self.is_storing = true;
        self.trace.begin(Stage::Disk, now);
        let address = self.address.clone();
        let on_made = Box::new(move |minted| address.send(News::Made(Box::new(minted))));
        let address = self.address.clone();
        let tell = move |result: Result<Minted, Cause>| {
            address.send(News::Stored(result.map(|minted| Some(Box::new(minted)))))
        };
        let Some(home) = self.stands_in_for else {
            return node
                .committer
                .submit_if(self.ownership(), Job::Mint(self.write.clone(), on_made, Box::new(tell)));
        };
        // A fallback owns nothing, and keeps the version as a hint.
        let hints = node.hints.clone();
        let storage_key = self.key.storage_key.clone();
        let done = move |result: Result<Minted, Cause>| match result {
            Ok(minted) => {
                let record = minted.record.clone();
                hints.stand_in(home, &storage_key, &record, minted.entry, move |kept| {
                    tell(kept.map(|()| minted))
                });
            }
            Err(cause) => tell(Err(cause)),
        };
        node.committer.submit(Job::Mint(self.write.clone(), on_made, Box::new(done)));
    }

    /// Stores the own copy of a version that exists already.
    fn store_own_copy(&mut self, node: &Coordinator, now: Mono) {
        self.is_storing = true;
        self.trace.begin(Stage::Disk, now);
        let address = self.address.clone();
        let tell = move |result: Result<(), Cause>| address.send(News::Stored(result.map(|()| None)));
        let bytes = self.version().bytes.clone();
        if let Some(home) = self.stands_in_for {
            return node.hints.stand_in(home, &self.key.storage_key, &bytes, self.entry(), tell);
        }
        let record = match codec::decode_record(&bytes) {
            Ok(record) => Arc::new(record),
            Err(bad) => return tell(Err(Cause::Storage(bad.to_string()))),
        };
        let incoming = Incoming {
            storage_key: self.key.storage_key.to_vec(),
            record,
            bytes,
            origin: Origin::Write,
            old_hint: None,
            entry: self.entry(),
        };
        let done = move |result: Result<_, Cause>| tell(result.map(drop));
        node.committer.submit_if(self.ownership(), Job::Apply(incoming, Box::new(done)));
    }

    /// Sends the version to another node, without an offer.
    fn send(&mut self, node: &Coordinator, now: Mono, to: NodeId, reason: StoreReason, round: u8) {
        let request =
            Store { remember: self.entry(), ..Store::new(&self.key, self.version().bytes.clone(), reason) };
        let store = BasedOn { owners: self.route.owners(), request };
        let address = self.address.clone();
        let sent = node.links.ask_then(to, store, Some(self.until), move |heard| {
            address.send(News::Answered { from: to, round, answer: heard.answer });
        });
        match sent {
            Ok(()) => self.trace.begin(Stage::Replica(to), now),
            Err(_) => self.events.push(Event::Answered { from: to, round, answer: Answer::Refused }),
        }
    }
}
