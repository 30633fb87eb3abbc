//! Keeps account of the entries that one pass over the index of dead records had to leave, and of the reasons.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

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
    /// When the voters that have failed are asked again, if the pass lasts that long.
    pub retry_at: Option<Mono>,
    /// For the trees that others lead, how many records were still there.
    unpurged: BTreeMap<TreeId, usize>,
    pub due: DueTombstones,
    /// The time of the oldest entry that `due` counts.
    pub oldest: Option<WallMs>,
    /// The oldest such entry of each tree.
    samples: BTreeMap<TreeId, DeadEntry>,
    /// The tree whose sample was taken last.
    sampled: Option<TreeId>,
}

impl Pass {
    pub fn leave(&mut self, tree: TreeId, entries: usize, oldest: &DeadEntry, waits_for: &BTreeSet<NodeId>) {
        if entries > 0 {
            self.due.add(entries, waits_for);
            self.oldest = Some(self.oldest.map_or(oldest.listed_at, |known| known.min(oldest.listed_at)));
            self.samples.entry(tree).or_insert_with(|| oldest.clone());
        }
    }

    /// An entry that had to be left. The trees take turns.
    pub fn next_sample(&mut self) -> Option<(TreeId, DeadEntry)> {
        let later = self
            .sampled
            .and_then(|last| self.samples.range((Bound::Excluded(last), Bound::Unbounded)).next());
        let (tree, entry) = later.or_else(|| self.samples.first_key_value())?;
        self.sampled = Some(*tree);
        Some((*tree, entry.clone()))
    }

    /// Notes what came of a batch. Returns how many of its entries remain.
    pub fn note(&mut self, batch: &Batch<'_>, Worked { done, settled, outcome }: Worked) -> usize {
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
            self.leave(batch.tree, left, &batch.entries[0], &waits_for);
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
