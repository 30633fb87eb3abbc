//! The requests of the last hour, for the charts of the page.
//!
//! Time is cut into *slots*, which are numbered from 1970 by the clock on which the nodes agree. Each node keeps its own slots in
//! memory, and sends nothing until it is asked. The node that shows the page adds them up, and later asks only for new ones. A slot
//! has whole histograms, because quantiles can't be added.
//!
//! Caveat: a node forgets its slots when it ends. They stay only in the sums of the nodes that have asked for them.

use std::collections::BTreeMap;
use std::ops::Range;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::finished::{FinishedRequests, STEPS};
use crate::types::ids::NodeId;
use crate::types::time::WallMs;

/// The length of a slot.
pub const SLOT_MS: u64 = 10_000;
/// So many slots make an hour.
const SLOTS: u64 = 360;
/// A node closes a slot up to a second after its end. An earlier sum would show a dip.
const CLOSED_AFTER_MS: u64 = 2_000;

/// What happened in one slot. Nodes send this to each other as `postcard`, so another field needs another peer request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistorySlot {
    /// The requests of clients.
    pub finished: FinishedRequests,
    /// The hints that waited at its end.
    pub hints: u64,
    /// The members that were down or stopped at its end.
    pub away: u64,
}

/// Slots by their numbers.
pub type HistorySlots = BTreeMap<u64, HistorySlot>;

/// Adds or subtracts counts. Steps beyond the scale are dropped, so another node can't make a slot large.
fn combine(into: &mut FinishedRequests, other: &FinishedRequests, operation: fn(u64, u64) -> u64) {
    for (into, other) in [(&mut into.writes, &other.writes), (&mut into.reads, &other.reads)] {
        into.resize(into.len().max(other.len()).min(STEPS), 0);
        into.iter_mut().zip(other).for_each(|(count, other)| *count = operation(*count, *other));
    }
    into.failed = operation(into.failed, other.failed);
}

/// The numbers of the slots of the last hour that all nodes have closed.
pub fn last_hour(now: WallMs) -> Range<u64> {
    let end = now.0.saturating_sub(CLOSED_AFTER_MS) / SLOT_MS;
    end.saturating_sub(SLOTS)..end
}

/// The slots of one node.
#[derive(Debug, Default)]
pub struct NodeHistory(Mutex<Recorded>);

#[derive(Debug, Default)]
struct Recorded {
    closed: HistorySlots,
    open: Option<u64>,
    /// The node's counts when the open slot began.
    before: FinishedRequests,
}

impl NodeHistory {
    /// Must be called each second. At the end of a slot it calls `sample`, which counts the requests since the node's start.
    pub fn record(&self, now: WallMs, sample: impl FnOnce() -> HistorySlot) {
        let mut recorded = self.0.lock();
        let number = now.0 / SLOT_MS;
        let Some(ended) = recorded.open.replace(number).filter(|open| *open != number) else { return };
        let mut slot = sample();
        let before = std::mem::replace(&mut recorded.before, slot.finished.clone());
        combine(&mut slot.finished, &before, u64::saturating_sub);
        recorded.closed.insert(ended, slot);
        // After a step of the clock, slots can also lie in the future.
        recorded.closed.retain(|at, _| (last_hour(now).start..number).contains(at));
    }

    /// The closed slots from this number on.
    pub fn since(&self, from: u64) -> HistorySlots {
        let recorded = self.0.lock();
        recorded.closed.range(from..).map(|(number, slot)| (*number, slot.clone())).collect()
    }
}

/// The slots of all nodes together.
#[derive(Debug, Default)]
pub struct ClusterHistory {
    hour: Range<u64>,
    sums: HistorySlots,
    /// The newest slot of each node that is part of the sums.
    newest: BTreeMap<NodeId, (u64, HistorySlot)>,
}

impl ClusterHistory {
    /// Forgets what is older than an hour, or everything if the clock has gone back.
    pub fn advance(&mut self, now: WallMs) {
        let hour = last_hour(now);
        if hour.end < self.hour.end {
            *self = ClusterHistory::default();
        }
        self.sums.retain(|number, _| hour.contains(number));
        self.newest.retain(|_, (number, _)| hour.contains(number));
        self.hour = hour;
    }

    /// The slots of this node that the sums lack.
    pub fn missing(&self, node: NodeId) -> Range<u64> {
        self.newest.get(&node).map_or(self.hour.start, |(number, _)| number + 1)..self.hour.end
    }

    /// Ignores slots that are not [missing](Self::missing), so none counts twice.
    pub fn add(&mut self, node: NodeId, slots: HistorySlots) {
        let missing = self.missing(node);
        for (number, slot) in slots.into_iter().filter(|(number, _)| missing.contains(number)) {
            let sum = self.sums.entry(number).or_default();
            combine(&mut sum.finished, &slot.finished, u64::saturating_add);
            sum.hints = sum.hints.saturating_add(slot.hints);
            sum.away = sum.away.max(slot.away);
            self.newest.insert(node, (number, slot));
        }
    }

    /// A slot that no node has is left out.
    pub fn sums(&self) -> &HistorySlots {
        &self.sums
    }

    /// A node's part of the hour's last slot.
    pub fn latest(&self, node: NodeId) -> Option<&HistorySlot> {
        self.newest.get(&node).filter(|(number, _)| number + 1 == self.hour.end).map(|(_, slot)| slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reads(count: u64) -> HistorySlot {
        HistorySlot {
            finished: FinishedRequests { reads: vec![count], ..Default::default() },
            hints: 5,
            away: 1,
        }
    }

    /// A node that has finished one read in each second.
    fn node_after(seconds: u64) -> NodeHistory {
        let node = NodeHistory::default();
        (0..=seconds).for_each(|second| node.record(WallMs(second * 1_000), || reads(second)));
        node
    }

    #[test]
    fn the_first_request_gets_the_whole_hour_and_no_more() {
        let slots = node_after(7_205).since(0);
        assert_eq!(slots.len(), 361);
        let mut cluster = ClusterHistory::default();
        cluster.advance(WallMs(7_205_000));
        cluster.add(NodeId(1), slots);
        assert_eq!(*cluster.sums(), (360..720).map(|number| (number, reads(10))).collect());
        assert!(cluster.missing(NodeId(1)).is_empty());
    }

    #[test]
    fn each_slot_of_each_node_counts_once_and_outlives_its_node() {
        let mut cluster = ClusterHistory::default();
        cluster.advance(WallMs(15_000));
        for node in [1, 2, 2] {
            cluster.add(NodeId(node), node_after(25).since(0));
        }
        cluster.advance(WallMs(25_000));
        cluster.add(NodeId(1), node_after(25).since(0));
        assert_eq!(*cluster.sums(), [(0, HistorySlot { hints: 10, ..reads(20) }), (1, reads(10))].into());
        assert_eq!([1, 2].map(|node| cluster.latest(NodeId(node)).is_some()), [true, false]);
    }

    #[test]
    fn a_clock_that_goes_back_leaves_no_slots_in_the_future() {
        let node = node_after(100);
        let mut cluster = ClusterHistory::default();
        cluster.advance(WallMs(100_000));
        cluster.add(NodeId(1), node.since(0));
        node.record(WallMs(15_000), || reads(101));
        assert_eq!(node.since(0).len(), 1);
        cluster.advance(WallMs(15_000));
        cluster.add(NodeId(1), node.since(0));
        assert_eq!(*cluster.sums(), [(0, reads(10))].into());
    }
}
