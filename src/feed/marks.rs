//! Finds the newest time before which a reader has every acknowledged write (rule 4 of `mod.rs`).
//!
//! Under steady writes a reader may never be at the present end of a journal. So the end of an earlier round is kept as a target, and
//! that round's time counts when the target is reached.

use std::collections::{BTreeMap, BTreeSet};

use super::entry::{JournalId, Listing};
use super::topology::{Topology, owners_for_mark};
use crate::canary::{self, Canary};
use crate::types::ids::{MapVersion, NodeId, PartitionId};
use crate::types::time::{Mono, WallMs};
use crate::version::hlc::Stamp;

/// A moment before the peer requests of a round were sent. The wall clock may go back, so the other one gives the order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment {
    pub mono: Mono,
    pub wall: WallMs,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Target {
    asked: Moment,
    journal: JournalId,
    end: Stamp,
    map: MapVersion,
    incomplete: BTreeSet<PartitionId>,
}

/// The targets of one stream. A cursor does not keep them.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Marks {
    reached: BTreeMap<NodeId, Target>,
    next: BTreeMap<NodeId, Target>,
}

impl Marks {
    /// `position` is that of the reader after the round.
    pub fn note(&mut self, asked: Moment, listing: Listing, position: Stamp) {
        let Listing { journal, end, map, incomplete, .. } = listing;
        let earlier = self.next.remove(&journal.node).filter(|target| target.journal == journal);
        for target in earlier.into_iter().chain([Target { asked, journal, end, map, incomplete }]) {
            if position < target.end {
                self.next.insert(journal.node, target);
                return;
            }
            self.reached.insert(journal.node, target);
        }
    }

    /// For a reader that goes back in the journal of this node.
    pub fn forget(&mut self, node: NodeId) {
        self.reached.remove(&node);
    }

    /// `None` if too few owners of some partition count.
    pub fn newest(&self, topology: &Topology) -> Option<Moment> {
        let mut mark: Option<Moment> = None;
        for (partition, holders) in &topology.partitions {
            let same_epoch = holders.replicas.version.epoch..=topology.map;
            let counts = |target: &&Target| {
                (same_epoch.contains(&target.map) || canary::is_on(Canary::MarkOfOtherEpoch))
                    && (!target.incomplete.contains(partition) || canary::is_on(Canary::MarkOfIncomplete))
            };
            for list in holders.replicas.lists() {
                let reached = list.nodes.iter().filter_map(|node| self.reached.get(node));
                let mut times: Vec<Moment> = reached.filter(counts).map(|target| target.asked).collect();
                times.sort_unstable();
                let needed =
                    (owners_for_mark(list.quorum) - u8::from(canary::is_on(Canary::MarkOfTooFew))).max(1);
                let time = times[times.len().checked_sub(needed.into())?];
                mark = Some(mark.map_or(time, |mark| mark.min(time)));
            }
        }
        mark
    }
}
