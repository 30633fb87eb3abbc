//! Remembers where scans have found only deletes, so that the next scans can leap over these *gaps*.
//!
//! A queue is read at its head, and that is where its deletes lie. They go away only after a flush and a merge, and a busy queue has
//! thousands of new ones by then. A gap helps at once, whether the deletes are in the log or in the engine, and needs no disk.
//!
//! Invariants:
//! 1. No key in a gap has a value. So each put cuts its key out, under the same lock that makes it visible.
//! 2. Gaps neither overlap nor touch, and there are at most [`GAPS_MAX`].
//!
//! Caveat: gaps are not stored. After a start, the first scan crosses the deletes that no merge has removed yet.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::storage::span::{Bounds, Span, successor};

/// So many deletes in a row make a gap. Fewer are cheaper to cross than to search all tables anew. Tests must reach the limit.
const GAP_DELETES: usize = if cfg!(test) { 4 } else { 128 };
const GAPS_MAX: usize = if cfg!(test) { 16 } else { 4_096 };
/// A gap that has not grown for this many epochs is forgotten. Merges have usually removed its deletes by then.
const GAP_EPOCHS: u64 = 64;

/// Keys without a value.
pub(super) struct Gap {
    pub span: Span,
    /// About how many deletes a scan would have to cross there.
    deletes: usize,
    /// The epoch in which the scan began that has found it, or its newest part.
    epoch: u64,
}

#[derive(Default)]
pub(super) struct Gaps {
    /// By their first keys.
    gaps: BTreeMap<Vec<u8>, Gap>,
    /// Grows whenever the engine has got values that the log's tables don't show.
    epoch: u64,
}

impl Gaps {
    /// The part of the first gap that a scan between the bounds comes to.
    pub fn first(&self, bounds: Bounds<'_>, reverse: bool) -> Option<Span> {
        let part = |gap: Option<&Gap>| gap?.span.within(bounds);
        match bounds.0 {
            _ if reverse => part(self.last_before(bounds.1)),
            Bound::Unbounded => part(self.gaps.values().next()),
            Bound::Included(from) | Bound::Excluded(from) => {
                let mut later = self.gaps.range::<[u8], _>((Bound::Excluded(from), Bound::Unbounded));
                let around = part(self.last_before(Bound::Included(from)));
                around.or_else(|| part(later.next().map(|(_, gap)| gap)))
            }
        }
    }

    fn last_before(&self, end: Bound<&[u8]>) -> Option<&Gap> {
        self.gaps.range::<[u8], _>((Bound::Unbounded, end)).next_back().map(|(_, gap)| gap)
    }

    /// Removes the last gap that begins before `end`, if `is_wanted` says so of its end.
    fn take_last(&mut self, end: Bound<&[u8]>, is_wanted: impl Fn(&[u8]) -> bool) -> Option<Gap> {
        let from = self.last_before(end).filter(|gap| is_wanted(&gap.span.to))?.span.from.clone();
        self.gaps.remove(&from)
    }

    /// Adds what a scan has found, and joins it with its neighbours. The log's tables must have no value there. They show
    /// all writes since the scan began only within one epoch, so a gap of an earlier epoch is ignored.
    pub fn add(&mut self, mut new: Gap) {
        if new.epoch != self.epoch {
            return;
        }
        while let Some(old) = self.take_last(Bound::Included(&new.span.to), |to| *to >= *new.span.from) {
            new.span = Span { from: new.span.from.min(old.span.from), to: new.span.to.max(old.span.to) };
            new.deletes += old.deletes;
        }
        self.keep(new);
    }

    fn keep(&mut self, gap: Gap) {
        if gap.deletes < GAP_DELETES {
            return;
        }
        if self.gaps.len() >= GAPS_MAX
            && let Some(smallest) = self.gaps.values().min_by_key(|gap| gap.deletes)
        {
            let from = smallest.span.from.clone();
            self.gaps.remove(&from);
        }
        self.gaps.insert(gap.span.from.clone(), gap);
    }

    /// Notes a put. This allocates nothing unless the key lies in a gap.
    pub fn cut_key(&mut self, key: &[u8]) {
        if self.last_before(Bound::Included(key)).is_some_and(|gap| gap.span.contains(key)) {
            self.cut(&Span::through(key, key));
        }
    }

    /// The parts of a gap share its deletes. So many puts dissolve it, and don't leave many useless gaps.
    fn cut(&mut self, hole: &Span) {
        while let Some(old) = self.take_last(Bound::Excluded(&hole.to), |to| *to > *hole.from) {
            let parts = old.span.without(hole).count();
            for span in old.span.without(hole) {
                self.keep(Gap { span, deletes: old.deletes / parts, epoch: old.epoch });
            }
        }
    }

    /// Notes that the engine may have got values in `span` past the log. Readers must already see them.
    pub fn forget(&mut self, span: &Span) {
        if span.from < span.to {
            self.cut(span);
            self.next_epoch();
        }
    }

    /// Call this whenever the log drops a table.
    pub fn next_epoch(&mut self) {
        self.epoch += 1;
        self.gaps.retain(|_, gap| self.epoch - gap.epoch <= GAP_EPOCHS);
    }

    /// The finder for a scan that has not read anything yet.
    pub fn finder(&self, (from, to): Bounds<'_>, reverse: bool) -> Finder {
        let start = match (if reverse { to } else { from }, reverse) {
            (Bound::Unbounded, _) => None,
            (Bound::Included(key), false) | (Bound::Excluded(key), true) => Some(key.to_vec()),
            (Bound::Excluded(key), false) | (Bound::Included(key), true) => Some(successor(key)),
        };
        Finder { epoch: self.epoch, reverse, start, last: Vec::new(), deletes: 0, follows_gap: false }
    }
}

/// Finds the gaps of one scan. It returns them in pieces of at most [`GAP_DELETES`] deletes, which are quick to check under a lock.
pub(super) struct Finder {
    epoch: u64,
    reverse: bool,
    /// The border of a [`Span`] at which the current piece begins; `None` after a value.
    start: Option<Vec<u8>>,
    /// The key of the last delete.
    last: Vec<u8>,
    deletes: usize,
    follows_gap: bool,
}

impl Finder {
    pub fn pass_delete(&mut self, key: &[u8]) -> Option<Gap> {
        if self.start.is_none() {
            self.start = Some(if self.reverse { successor(key) } else { key.to_vec() });
        }
        key.clone_into(&mut self.last);
        self.deletes += 1;
        if self.deletes < GAP_DELETES { None } else { self.piece_to(self.behind_last()) }
    }

    /// The scan has come to a value, or to its end. A gap ends with its last delete, so the puts at the tail of a queue don't cut it.
    pub fn end_piece(&mut self) -> Option<Gap> {
        let rest =
            if self.follows_gap && self.deletes > 0 { self.piece_to(self.behind_last()) } else { None };
        self.start = None;
        self.deletes = 0;
        self.follows_gap = false;
        rest
    }

    /// The scan leaps over a known gap.
    pub fn leap(&mut self, gap: &Span) -> Option<Gap> {
        let (near, far) = if self.reverse { (&gap.to, &gap.from) } else { (&gap.from, &gap.to) };
        let before = self.piece_to(near.clone());
        self.start = Some(far.clone());
        before
    }

    fn behind_last(&self) -> Vec<u8> {
        if self.reverse { self.last.clone() } else { successor(&self.last) }
    }

    /// Ends the current piece at the border `end`, where the next one begins.
    fn piece_to(&mut self, end: Vec<u8>) -> Option<Gap> {
        let deletes = std::mem::take(&mut self.deletes);
        self.follows_gap = true;
        let start = self.start.replace(end.clone())?;
        let span = if self.reverse { Span { from: end, to: start } } else { Span { from: start, to: end } };
        (span.from < span.to).then_some(Gap { span, deletes, epoch: self.epoch })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gap(from: u8, to: u8, deletes: usize) -> Gap {
        Gap { span: Span { from: vec![from], to: vec![to] }, deletes, epoch: 0 }
    }

    #[test]
    fn gaps_stay_few_and_the_largest_is_kept_until_it_is_old() {
        let mut gaps = Gaps::default();
        gaps.add(gap(0, 1, 1_000));
        (1..100).for_each(|number| gaps.add(gap(2 * number, 2 * number + 1, GAP_DELETES)));
        assert_eq!(gaps.gaps.len(), GAPS_MAX);
        assert_eq!(gaps.first((Bound::Unbounded, Bound::Unbounded), false), Some(gap(0, 1, 0).span));
        (0..=GAP_EPOCHS).for_each(|_| gaps.next_epoch());
        assert!(gaps.gaps.is_empty());
    }

    #[test]
    fn many_puts_dissolve_a_gap() {
        let mut gaps = Gaps::default();
        gaps.add(gap(0, 200, 8 * GAP_DELETES));
        gaps.cut_key(&[1]);
        assert_eq!(gaps.gaps.len(), 2);
        (2..100).for_each(|key| gaps.cut_key(&[key]));
        assert!(gaps.gaps.len() <= 3);
    }
}
