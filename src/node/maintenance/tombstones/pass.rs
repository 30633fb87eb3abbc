//! Keeps account of the entries that one pass over the index of dead records had to leave, and of the reasons.

use std::collections::{BTreeMap, BTreeSet};

use super::batch::Worked;
use crate::tombstone::dead_index::DeadEntry;
use crate::tombstone::due::DueTombstones;
use crate::tombstone::reap::Outcome;
use crate::types::ids::{NodeId, TreeId};
use crate::types::limits::REAP_RECORDS;
use crate::types::time::{Mono, WallMs};

/// What one pass has found.
#[derive(Default)]
pub(super) struct Pass {
    /// The trees that must wait for the next pass, by the answers of their voters. Each has the nodes that have failed.
    pub held_up: BTreeMap<TreeId, BTreeSet<NodeId>>,
    /// The voters that have let a request time out. All of their trees wait, or each would cost that time.
    pub stalled: BTreeSet<NodeId>,
    /// The time at which this pass forgets the failures of voters, and asks them again.
    pub retry_at: Option<Mono>,
    /// For the trees that others lead, how many records were still there.
    unpurged: BTreeMap<TreeId, usize>,
    pub due: DueTombstones,
    /// The time of the oldest entry that `due` counts.
    pub oldest: Option<WallMs>,
    /// How many entries of each tree `due` counts, and one from the first batch or group with any of them.
    left: BTreeMap<TreeId, (usize, DeadEntry)>,
}

impl Pass {
    pub fn leave(&mut self, tree: TreeId, entries: usize, oldest: &DeadEntry, waits_for: &BTreeSet<NodeId>) {
        if entries > 0 {
            self.due.add(entries, waits_for);
            self.oldest = Some(self.oldest.map_or(oldest.listed_at, |known| known.min(oldest.listed_at)));
            self.left.entry(tree).or_insert_with(|| (0, oldest.clone())).0 += entries;
        }
    }

    /// An entry of the tree of which most were left. A few entries that can go are no reason to read many others in vain again.
    pub fn sample(&self) -> Option<(TreeId, DeadEntry)> {
        let (tree, (_, entry)) = self.left.iter().max_by_key(|(_, (count, _))| count)?;
        Some((*tree, entry.clone()))
    }

    /// Notes what came of a batch. Returns how many of its entries remain.
    pub fn note(&mut self, batch: &Batch<'_>, Worked { done, settled, early, outcome }: Worked) -> usize {
        let left = batch.entries.len().saturating_sub(done);
        let (is_held_up, waits_for) = match outcome {
            Outcome::WaitsFor(node) => (true, BTreeSet::from([node])),
            Outcome::TooEarly => (settled == 0, BTreeSet::new()),
            Outcome::Purged(_) if batch.leads => (false, BTreeSet::new()),
            Outcome::Purged(_) => {
                // So many records show that the leader is behind. The younger ones need not be read either.
                let unpurged = self.unpurged.entry(batch.tree).or_default();
                *unpurged += left;
                (*unpurged >= REAP_RECORDS, BTreeSet::new())
            }
        };
        if batch.leads {
            self.leave(batch.tree, left.saturating_sub(early), &batch.entries[0], &waits_for);
        }
        if is_held_up {
            self.held_up.insert(batch.tree, waits_for);
        }
        left
    }

    pub fn forget_old_failures(&mut self, now: Mono) {
        if self.retry_at.take_if(|at| *at <= now).is_some() {
            self.held_up.retain(|_, failed| failed.is_empty());
            self.stalled.clear();
        }
    }
}

/// Some entries of one tree, the oldest first.
pub(super) struct Batch<'a> {
    pub tree: TreeId,
    pub leads: bool,
    pub entries: &'a [DeadEntry],
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::{KeyspaceId, PartitionId};

    #[test]
    fn the_sample_is_the_oldest_entry_of_the_tree_of_which_most_were_left() {
        let tree = |partition| TreeId { partition: PartitionId(partition), keyspace: KeyspaceId(1) };
        let entry = |at| DeadEntry { listed_at: WallMs(at), storage_key: Vec::new() };
        let mut pass = Pass::default();
        pass.leave(tree(0), 0, &entry(1), &BTreeSet::new());
        assert_eq!(pass.sample(), None);
        for (partition, entries, at) in [(1, 5, 10), (2, 4, 20), (2, 4, 30), (3, 7, 40)] {
            pass.leave(tree(partition), entries, &entry(at), &BTreeSet::new());
        }
        assert_eq!(pass.sample(), Some((tree(2), entry(20))));
    }
}
