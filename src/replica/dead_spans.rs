//! Remembers ranges of storage keys that have only dead rows, so that a repeated scan or query need not read them again
//! (`src/quorum/omission.rs`). This file is pure, and `dead_walk.rs` connects it to readers and writers.
//!
//! A write into a span removes that span. To keep this cheap, the same rows are remembered on three *levels*, in small, medium and
//! large spans. A reader skips the largest span that begins where it stands. After a write it reads one small span again, and the larger
//! ones grow back from the small ones that it skips.
//!
//! A reader announces a *draft* before it reads the storage. Each write shortens the drafts that have its key, so that no span is made
//! of rows that may have changed since they were read.
//!
//! Invariants:
//! 1. A span has the number and the sum of all rows that the storage has in its range, and all of them are dead.
//! 2. No span has a key that is being written.
//! 3. The spans of one level don't overlap, and have at most `DEAD_SPANS_BYTES`.
//!
//! Nothing here is stored. After a restart the first reader finds the spans again.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use crate::quorum::omission::DeadBy;
use crate::storage::span::{Span, successor};
use crate::types::ids::MapVersion;
use crate::types::limits::{DEAD_SPAN_DRAFTS, DEAD_SPAN_ROWS, DEAD_SPANS_BYTES};
use crate::types::time::WallMs;

/// The memory of a span besides its two keys, in bytes.
const SPAN_BYTES: usize = 160;

/// One dead row, or several.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Dead {
    pub rows: u64,
    /// The sum of their fingerprints.
    pub sum: u128,
    /// From this time on all of them are dead.
    pub from: WallMs,
}

impl Dead {
    /// Adds other rows to these.
    pub fn join(&mut self, other: Dead) {
        self.rows += other.rows;
        self.sum = self.sum.wrapping_add(other.sum);
        self.from = self.from.max(other.from);
    }
}

/// The keys that a reader has yet to pass.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ahead {
    pub span: Span,
    pub reverse: bool,
}

impl Ahead {
    /// Where the reader stands.
    pub fn edge(&self) -> &[u8] {
        if self.reverse { &self.span.to } else { &self.span.from }
    }

    /// Moves the reader to `edge`.
    pub fn advance(&mut self, edge: Vec<u8>) {
        *(if self.reverse { &mut self.span.to } else { &mut self.span.from }) = edge;
    }

    /// The edge at which `key` is the next key.
    pub fn before(&self, key: &[u8]) -> Vec<u8> {
        if self.reverse { successor(key) } else { key.to_vec() }
    }

    /// The edge at which `key` was the last key.
    pub fn after(&self, key: &[u8]) -> Vec<u8> {
        if self.reverse { key.to_vec() } else { successor(key) }
    }

    /// The keys between an edge and a later one.
    pub fn between(&self, near: Vec<u8>, far: Vec<u8>) -> Span {
        if self.reverse { Span { from: far, to: near } } else { Span { from: near, to: far } }
    }
}

/// A span without its first key, under which it is found.
#[derive(Debug)]
struct Known {
    to: Vec<u8>,
    dead: Dead,
    /// See [`DeadBy::epoch`].
    epoch: MapVersion,
}

#[derive(Debug)]
struct Level {
    /// Neighbours are joined up to this many rows.
    most_rows: u64,
    spans: BTreeMap<Vec<u8>, Known>,
    bytes: usize,
    /// The span that was last evicted. Evictions go round in the order of the keys, which needs no bookkeeping for each use.
    evicted: Vec<u8>,
}

impl Level {
    fn last_before(&self, key: &[u8]) -> Option<(&Vec<u8>, &Known)> {
        self.spans.range::<[u8], _>((Unbounded, Excluded(key))).next_back()
    }

    fn remove(&mut self, from: &[u8]) -> Option<Known> {
        let known = self.spans.remove(from)?;
        self.bytes -= SPAN_BYTES + from.len() + known.to.len();
        Some(known)
    }

    fn remove_at(&mut self, key: &[u8]) {
        let last = self.spans.range::<[u8], _>((Unbounded, Included(key))).next_back();
        if let Some(from) = last.filter(|(_, known)| *key < *known.to).map(|(from, _)| from.clone()) {
            self.remove(&from);
        }
    }

    /// The first key of a span that has a part of `span`.
    fn overlapping(&self, span: &Span) -> Option<&Vec<u8>> {
        self.last_before(&span.to).filter(|(_, known)| known.to > span.from).map(|(from, _)| from)
    }

    /// Adds a span unless a part of it is known.
    fn add(&mut self, span: &Span, mut dead: Dead, epoch: MapVersion, most_bytes: usize) {
        if self.overlapping(span).is_some() {
            return;
        }
        let Span { mut from, mut to } = span.clone();
        let most_rows = self.most_rows;
        let fits =
            |known: &Known, dead: Dead| known.epoch == epoch && known.dead.rows + dead.rows <= most_rows;
        let before = self.last_before(&from).filter(|(_, known)| known.to == from && fits(known, dead));
        if let Some((first, known)) = before {
            dead.join(known.dead);
            from = first.clone();
            self.remove(&from);
        }
        if self.spans.get(&to).is_some_and(|known| fits(known, dead))
            && let Some(after) = self.remove(&to)
        {
            dead.join(after.dead);
            to = after.to;
        }
        self.bytes += SPAN_BYTES + from.len() + to.len();
        self.spans.insert(from, Known { to, dead, epoch });
        while self.bytes > most_bytes {
            let later = self.spans.range::<[u8], _>((Excluded(&self.evicted[..]), Unbounded));
            let (next, _) = later.chain(&self.spans).next().expect("only spans have bytes");
            let next = next.clone();
            self.remove(&next);
            self.evicted = next;
        }
    }

    /// The span that begins at the reader's edge, if all of it lies ahead.
    fn at_edge(&self, ahead: &Ahead) -> Option<(&Vec<u8>, &Known)> {
        let Span { from, to } = &ahead.span;
        match ahead.reverse {
            false => self.spans.get_key_value(from).filter(|(_, known)| known.to <= *to),
            true => self.last_before(to).filter(|(first, known)| known.to == *to && *first >= from),
        }
    }

    /// The next edge ahead at which a span begins.
    fn next_edge(&self, ahead: &Ahead) -> Option<&Vec<u8>> {
        let Span { from, to } = &ahead.span;
        if ahead.reverse {
            let earlier = self.spans.range::<[u8], _>((Unbounded, Excluded(&to[..]))).rev();
            earlier.map(|(_, known)| &known.to).find(|end| *end < to).filter(|end| *end > from)
        } else {
            let mut later = self.spans.range::<[u8], _>((Excluded(&from[..]), Unbounded));
            later.next().map(|(first, _)| first).filter(|first| *first < to)
        }
    }
}

/// Names a draft.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DraftId(u64);

#[derive(Debug)]
struct Draft {
    /// The part of the reader's range before the first key that was written meanwhile.
    unwritten: Ahead,
    epoch: MapVersion,
    /// Empty until the reader has ended.
    found: Vec<(Span, Dead)>,
}

/// The spans of one node.
#[derive(Debug)]
pub struct DeadSpans {
    /// From small spans to large ones.
    levels: [Level; 3],
    /// The limit for each level.
    most_bytes: usize,
    drafts: BTreeMap<DraftId, Draft>,
    last_draft: u64,
    /// How many writes have begun and not ended.
    writes: usize,
}

impl Default for DeadSpans {
    fn default() -> DeadSpans {
        DeadSpans::new(DEAD_SPAN_ROWS, DEAD_SPANS_BYTES)
    }
}

impl DeadSpans {
    /// Takes the most rows of a span on each level, and the most bytes of a level.
    pub fn new(most_rows: [u64; 3], most_bytes: usize) -> DeadSpans {
        let level = |most_rows| Level { most_rows, spans: BTreeMap::new(), bytes: 0, evicted: Vec::new() };
        DeadSpans {
            levels: most_rows.map(level),
            most_bytes,
            drafts: BTreeMap::new(),
            last_draft: 0,
            writes: 0,
        }
    }

    /// The most rows of a span that a reader may find.
    pub fn small_rows(&self) -> u64 {
        self.levels[0].most_rows
    }

    /// Moves a reader past the largest span at its edge that has at most `most` rows. Returns these rows.
    pub fn skip(&mut self, ahead: &mut Ahead, by: DeadBy, most: u64) -> Option<Dead> {
        let is_usable =
            |known: &Known| known.epoch == by.epoch && known.dead.from <= by.now && known.dead.rows <= most;
        let (level, span, dead) = self.levels.iter().enumerate().rev().find_map(|(number, level)| {
            let (from, known) = level.at_edge(ahead).filter(|(_, known)| is_usable(known))?;
            Some((number, Span { from: from.clone(), to: known.to.clone() }, known.dead))
        })?;
        for larger in &mut self.levels[level + 1..] {
            larger.add(&span, dead, by.epoch, self.most_bytes);
        }
        ahead.advance(if ahead.reverse { span.from } else { span.to });
        Some(dead)
    }

    /// The next edge ahead at which a span begins. A reader that stands in no span reads the storage up to there.
    pub fn next_edge(&self, ahead: &Ahead) -> Option<Vec<u8>> {
        let edges = self.levels.iter().filter_map(|level| level.next_edge(ahead));
        if ahead.reverse { edges.max().cloned() } else { edges.min().cloned() }
    }

    /// Whether a span has a part of this range.
    pub fn touches(&self, span: &Span) -> bool {
        self.levels.iter().any(|level| level.overlapping(span).is_some())
    }

    /// Must be called before the range is read, and [`DeadSpans::end_draft`] afterwards.
    pub fn begin_draft(&mut self, range: Ahead, epoch: MapVersion) -> DraftId {
        self.last_draft += 1;
        let id = DraftId(self.last_draft);
        self.drafts.insert(id, Draft { unwritten: range, epoch, found: Vec::new() });
        id
    }

    /// Takes the spans that a reader has found. While a write is under way they wait, because the reader may have missed it.
    pub fn end_draft(&mut self, id: DraftId, found: Vec<(Span, Dead)>) {
        if found.is_empty() || self.drafts.len() > DEAD_SPAN_DRAFTS {
            self.drafts.remove(&id);
        } else if let Some(draft) = self.drafts.get_mut(&id) {
            draft.found = found;
            self.publish();
        }
    }

    /// Must be called before readers can see a write of these keys.
    pub fn begin_write<'a>(&mut self, keys: impl Iterator<Item = &'a [u8]>) {
        self.writes += 1;
        if self.levels.iter().any(|level| level.bytes > 0) {
            for key in keys {
                self.levels.iter_mut().for_each(|level| level.remove_at(key));
            }
        }
    }

    /// Must be called with the same keys when the write has ended, even if it has failed.
    pub fn end_write<'a>(&mut self, keys: impl Iterator<Item = &'a [u8]>) {
        self.writes -= 1;
        if self.drafts.is_empty() {
            return;
        }
        for key in keys {
            for Draft { unwritten: Ahead { span, reverse }, .. } in self.drafts.values_mut() {
                match span.contains(key) {
                    true if *reverse => span.from = successor(key),
                    true => span.to = key.to_vec(),
                    false => {}
                }
            }
        }
        self.publish();
    }

    /// Forgets all about a range whose rows have gone without a write.
    pub fn forget(&mut self, span: &Span) {
        for level in &mut self.levels {
            while let Some(from) = level.overlapping(span).cloned() {
                level.remove(&from);
            }
        }
        self.drafts.retain(|_, draft| draft.unwritten.span.within(span.bounds()).is_none());
    }

    fn publish(&mut self) {
        if self.writes > 0 {
            return;
        }
        for (_, draft) in self.drafts.extract_if(.., |_, draft| !draft.found.is_empty()) {
            let unwritten = &draft.unwritten.span;
            for (span, dead) in &draft.found {
                if unwritten.from <= span.from && span.to <= unwritten.to {
                    for level in &mut self.levels {
                        level.add(span, *dead, draft.epoch, self.most_bytes);
                    }
                }
            }
        }
    }

    /// The memory of all spans, in bytes.
    pub fn bytes(&self) -> usize {
        self.levels.iter().map(|level| level.bytes).sum()
    }
}
