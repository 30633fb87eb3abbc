//! The sequence numbers of the hints that a node stores for one target.
//!
//! Hints may fill a share of the disk, so there can be hundreds of millions, and a number for each would fill the memory. The oldest are
//! known exactly. Of the later ones only *runs* are known: where each begins and ends, and how many hints it has. Hints are deleted in
//! about their order, so few runs are deleted in part.
//!
//! Invariant: numbers are added in ascending order, and only numbers that were added are removed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// How many numbers are known exactly. Each takes about 20 bytes.
const EXACT: usize = 100_000;
/// The most hints in a run.
const RUN: usize = 1_024;

#[derive(Debug, Clone)]
struct Run {
    first: u64,
    added: usize,
    removed: BTreeSet<u64>,
}

/// A set of sequence numbers.
#[derive(Debug, Clone, Default)]
pub(super) struct Numbers {
    exact: BTreeSet<u64>,
    /// By their last numbers. They all follow the exact numbers.
    runs: BTreeMap<u64, Run>,
}

impl Numbers {
    pub fn add(&mut self, seq: u64) {
        if self.runs.is_empty() && self.exact.len() < EXACT {
            self.exact.insert(seq);
            return;
        }
        // A run that is being deleted must end. Otherwise `next_after` would stay behind while new hints come.
        let run = match self.runs.last_entry() {
            Some(last) if last.get().added < RUN && last.get().removed.is_empty() => last.remove(),
            _ => Run { first: seq, added: 0, removed: BTreeSet::new() },
        };
        self.runs.insert(seq, Run { added: run.added + 1, ..run });
    }

    /// Returns false if the number was removed before.
    pub fn remove(&mut self, seq: u64) -> bool {
        if self.exact.remove(&seq) {
            return true;
        }
        let Some((&last, run)) = self.runs.range_mut(seq..).next() else { return false };
        let is_new = run.first <= seq && run.removed.insert(seq);
        if run.removed.len() == run.added {
            self.runs.remove(&last);
        }
        is_new
    }

    /// A number that follows `after`, and is no later than the first one in the set that does. Less than a run of removed numbers
    /// lies between the two. `None` if it is sure that none follows.
    pub fn next_after(&self, after: u64) -> Option<u64> {
        let later = (Bound::Excluded(after), Bound::Unbounded);
        let in_run = || self.runs.range(later).next().map(|(_, run)| run.first.max(after + 1));
        self.exact.range(later).next().copied().or_else(in_run)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_numbers_take_little_memory_and_each_is_removed_once() {
        let all: Vec<u64> = (1..=EXACT + 10 * RUN).map(|at| 3 * at as u64).collect();
        let mut numbers = Numbers::default();
        all.iter().for_each(|seq| numbers.add(*seq));
        assert_eq!((numbers.exact.len(), numbers.runs.len()), (EXACT, 10));
        for pair in all.chunks(2) {
            let next = numbers.next_after(0).expect("some are left");
            assert!(next <= pair[0] && pair[0] - next < 3 * RUN as u64, "{next} for {pair:?}");
            assert!(numbers.next_after(pair[0]).is_some_and(|next| pair[0] < next && next <= pair[1]));
            let removed = [pair[1], pair[1], pair[0], pair[0]].map(|seq| numbers.remove(seq));
            assert_eq!(removed, [true, false, true, false]);
        }
        assert_eq!((numbers.next_after(0), numbers.runs.len()), (None, 0));
    }
}
