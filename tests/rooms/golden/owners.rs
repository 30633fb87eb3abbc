//! The words of the scripts for changing owners: the copy that a node has of a partition, and the conditions under which
//! a partition takes its next step.
//!
//! Both kinds of scripts begin with the owners of a partition. The events `commit`, `join`, `retire`, `back` and
//! `abort` make the next cluster map with the real functions.

use std::collections::BTreeSet;

use quoral::ring::transition::assignment::Assignment;
use quoral::ring::transition::conditions::{Report, may_join, may_retire, must_go_back};
use quoral::ring::transition::partition_copy::{Effect, Event, Filled, Loss, PartitionCopy, TakePage};
use quoral::ring::transition::quorum::Quorum;
use quoral::ring::transition::stake::{Source, Stake, Ticket};
use quoral::types::ids::MapVersion;

use super::*;

/// A partition and the newest map version.
struct Partition {
    assignment: Assignment,
    version: u64,
    quorum: Quorum,
}

fn index(text: &str) -> u16 {
    u16::try_from(node(text).0).expect("small")
}

pub fn indexes(text: &str) -> Vec<u16> {
    text.split(',').map(index).collect()
}

impl Partition {
    /// `quorum=322` means n = 3, r = 2, w = 2.
    fn new(words: &[&str]) -> Partition {
        let o = options(words);
        let digits: Vec<u8> = o["quorum"].bytes().map(|digit| digit - b'0').collect();
        let quorum = Quorum { n: digits[0], r: digits[1], w: digits[2] };
        Partition { assignment: Assignment::new(indexes(&o["owners"]), MapVersion(1)), version: 1, quorum }
    }

    /// Makes the next map, if the words name a step.
    fn step(&mut self, words: &[&str]) -> bool {
        let version = MapVersion(self.version + 1);
        let next = match words {
            ["commit", nodes] => self.assignment.commit(&indexes(nodes), version),
            ["join"] => self.assignment.join(version),
            ["retire"] => self.assignment.retire(version),
            ["back"] => self.assignment.back(version),
            ["abort"] => self.assignment.abort(),
            ["nothing-changes"] => Some(self.assignment.clone()),
            _ => return false,
        };
        self.assignment = next.unwrap_or_else(|| panic!("{words:?} is impossible in this phase"));
        self.version += 1;
        true
    }
}

/// A node's copy of a partition.
struct CopyScript {
    me: u16,
    partition: Partition,
    copy: PartitionCopy,
}

pub fn partition_copy(words: &[&str]) -> Box<dyn Scripted> {
    let o = options(words);
    let loss = o
        .get("lost-disk-until")
        .map(|barrier| Loss { barrier: MapVersion(barrier.parse().expect("a number")), settled: Mono(100) });
    let me = index(&o["me"]);
    let mut script =
        CopyScript { me, partition: Partition::new(words), copy: PartitionCopy::new(None, loss) };
    script.copy.step(Mono(0), script.map(0), &mut Vec::new());
    Box::new(script)
}

impl CopyScript {
    /// The event that tells the partition copy of the newest map.
    fn map(&self, now: u64) -> Event {
        let Partition { assignment, version, quorum } = &self.partition;
        let id = |node: u16| NodeId(node.into());
        let stake = Stake::of(MapVersion(*version), assignment, *quorum, self.me, MapVersion(1), id);
        Event::Map(stake, WallMs(now))
    }

    /// The peer request to this source under the newest map.
    fn ticket(&self, source: &str) -> Ticket {
        let assignment = &self.partition.assignment;
        let since = |node: u16| assignment.since(node).unwrap_or(MapVersion(0));
        let source = Source { node: node(source), since: since(index(source)) };
        Ticket { source, epoch: assignment.epoch, since: since(self.me) }
    }

    /// What the node may do with its copy now.
    fn show(&self, now: u64) -> Vec<String> {
        let epoch = self.partition.assignment.epoch;
        let word = |checked: Result<(), _>| match checked {
            Ok(()) => "yes".to_owned(),
            Err(refusal) => format!("{refusal:?}"),
        };
        let reads = word(self.copy.check_read(epoch));
        let writes = word(self.copy.check_write(epoch));
        let since = |version: Option<MapVersion>| version.map_or("no".into(), |version| version.to_string());
        let filled = since(self.copy.filled_since());
        let synced = since(self.copy.synced_in());
        let remembers = if self.copy.remembers_requests(WallMs(now)) { "yes" } else { "no" };
        vec![format!(
            "reads={reads} writes={writes} filled={filled} synced={synced} remembers-requests={remembers}"
        )]
    }
}

fn copy_effect(effect: &Effect) -> String {
    match effect {
        Effect::Take(TakePage { ticket, after, .. }) => {
            let after = after.as_ref().map_or("start".into(), |key| String::from_utf8_lossy(key));
            format!("take {} after={after}", name(ticket.source.node))
        }
        Effect::Compare(ticket) => format!("compare {}", name(ticket.source.node)),
        Effect::HandOn => "hand-on".into(),
        Effect::Delete => "delete".into(),
        Effect::Arm(at) => format!("arm at={}", at.0),
    }
}

impl Scripted for CopyScript {
    fn feed(&mut self, now: Mono, words: &[&str]) -> Vec<String> {
        let event = match words {
            ["show"] => return self.show(now.0),
            ["ten-minutes-later"] => return self.show(now.0 + 600_001),
            ["restart"] => {
                self.copy = PartitionCopy::new(self.copy.copied().cloned(), None);
                self.map(now.0)
            }
            ["up", up] => Event::Up(nodes(up).into_iter().collect::<BTreeSet<_>>()),
            ["page", from, "end"] => Event::Page(self.ticket(from), None),
            ["page", from, key] => Event::Page(self.ticket(from), Some(key.to_string().into())),
            ["compared", from] => Event::Compared(self.ticket(from), true),
            ["compared", from, "incomplete"] => Event::Compared(self.ticket(from), false),
            // The answer to a peer request that was sent under the first map.
            ["compared", from, "late"] => {
                Event::Compared(Ticket { epoch: MapVersion(1), ..self.ticket(from) }, true)
            }
            // A step of which the node does not learn now.
            ["unseen", step @ ..] => {
                assert!(self.partition.step(step), "no step: {step:?}");
                return Vec::new();
            }
            ["failed", from] => Event::Failed(self.ticket(from)),
            ["handed-on"] => Event::HandedOn,
            ["deleted"] => Event::Deleted(WallMs(now.0)),
            ["alarm"] => Event::Alarm,
            step if self.partition.step(step) => self.map(now.0),
            other => panic!("no event of a place: {other:?}"),
        };
        let mut effects = Vec::new();
        self.copy.step(now, event, &mut effects);
        self.copy.check_invariants();
        let whole = |filled: &Filled| *filled == Filled::Whole;
        assert!(self.copy.copied().is_none_or(|copied| copied.complete_in.0 == 0 || whole(&copied.filled)));
        effects.iter().map(copy_effect).collect()
    }
}

pub fn partition(words: &[&str]) -> Box<dyn Scripted> {
    Box::new(Partition::new(words))
}

impl Scripted for Partition {
    /// `report n1 n2=filled n3=synced` says which nodes are up, and what they have reported.
    fn feed(&mut self, _: Mono, words: &[&str]) -> Vec<String> {
        let ["report", reports @ ..] = words else {
            assert!(self.step(words), "no event of a partition: {words:?}");
            return Vec::new();
        };
        let report = |node: u16| {
            let of_node = |word: &&&str| index(word.split('=').next().unwrap_or_default()) == node;
            let Some(word) = reports.iter().find(of_node) else { return Report::default() };
            let since = self.assignment.since(node);
            let epoch = self.assignment.epoch;
            Report {
                is_up: true,
                is_refilled: word.ends_with("=refilled"),
                filled_since: since.filter(|_| word.ends_with("=filled") || word.ends_with("=synced")),
                synced_in: Some(epoch).filter(|_| word.ends_with("=synced")),
            }
        };
        let quorums = [self.quorum];
        let mut may = Vec::new();
        may.extend(may_join(&self.assignment, &quorums, report).then(|| "may-join".to_owned()));
        may.extend(may_retire(&self.assignment, &quorums, report).then(|| "may-retire".to_owned()));
        may.extend(must_go_back(&self.assignment, &quorums, report).then(|| "must-go-back".to_owned()));
        if may.is_empty() {
            may.push("waits".to_owned());
        }
        may
    }
}
