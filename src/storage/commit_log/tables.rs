//! The writes that are in the commit log and not yet in the engine, by key.
//!
//! New writes go to the *active* table. When it is large enough it is *frozen*, and another one becomes active. A frozen
//! table is moved to the engine, and then dropped. So a key is looked up in the active table first, then in the frozen
//! one, then in the engine.
//!
//! Each put and get looks for one key, and few requests scan. So a table is a hash table, and keeps the order of its keys
//! separately. A search in a tree of some ten thousand keys would mostly wait for the memory.

use std::borrow::Borrow;
use std::collections::{BTreeSet, HashSet};
use std::hash::{Hash, Hasher};
use std::ops::Bound;
use std::sync::Arc;

use super::gaps::{Gap, Gaps};
use crate::storage::engine::Entry;
use crate::storage::span::{Span, leading_bytes};
use crate::storage::{Batch, Write};

/// How many entries a scan copies at a time.
const CHUNK: usize = 64;
/// About how many bytes an entry takes in memory besides its key and value.
const ENTRY_BYTES: usize = 128;

/// An entry in a hash table. Two are equal if their keys are.
struct ByKey(Entry);

impl Borrow<[u8]> for ByKey {
    fn borrow(&self) -> &[u8] {
        self.0.key()
    }
}

impl Hash for ByKey {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.key().hash(hasher);
    }
}

impl PartialEq for ByKey {
    fn eq(&self, other: &ByKey) -> bool {
        self.0.key() == other.0.key()
    }
}

impl Eq for ByKey {}

/// A key that is quick to compare. The order is that of its bytes.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct OrderedKey {
    /// The first 16 bytes, filled up with zeros. They decide most comparisons, so the rest is seldom read.
    head: u128,
    bytes: Box<[u8]>,
}

impl OrderedKey {
    fn new(key: &[u8]) -> OrderedKey {
        OrderedKey { head: leading_bytes(key), bytes: key.into() }
    }
}

/// The last writes to some keys.
#[derive(Default)]
pub(super) struct Table {
    entries: HashSet<ByKey, foldhash::fast::RandomState>,
    /// The keys of all entries.
    order: BTreeSet<OrderedKey>,
    /// About how much memory the table takes.
    pub bytes: usize,
    /// Whether a key was deleted. It may have been written again since.
    pub has_deletes: bool,
    /// The first segment of the log that has writes of this table.
    pub first_segment: u64,
    /// Whether that segment has older writes too, because the disk had no room for a new one.
    pub shares_segment: bool,
}

impl Table {
    /// The empty table that follows this one, and whose first write goes to this segment. It has room for as many entries,
    /// because readers must wait while a hash table grows.
    pub fn successor(&self, first_segment: u64) -> Table {
        let mut next = Table { first_segment, ..Table::default() };
        next.entries.reserve(self.entries.len());
        next
    }

    pub fn apply(&mut self, batch: &Batch) {
        for write in &batch.writes {
            let entry = Entry::new(write);
            self.bytes += entry.bytes();
            self.has_deletes |= entry.value().is_none();
            match self.entries.replace(ByKey(entry)) {
                Some(before) => self.bytes -= before.0.bytes(),
                None => {
                    self.order.insert(OrderedKey::new(write.key()));
                    self.bytes += ENTRY_BYTES + write.key().len();
                }
            }
        }
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The entries between the bounds, in the order of their keys.
    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> impl DoubleEndedIterator<Item = &Entry> {
        let keys = self.order.range((from.map(OrderedKey::new), to.map(OrderedKey::new)));
        keys.map(|key| &self.entries.get(&*key.bytes).expect("no entry is ever removed from a table").0)
    }

    /// The first `most` entries that follow the entry `after`.
    pub fn next(&self, after: Option<&Entry>, most: usize) -> Vec<Entry> {
        let from = after.map_or(Bound::Unbounded, |after| Bound::Excluded(after.key()));
        self.range(from, Bound::Unbounded).take(most).cloned().collect()
    }
}

/// The active and the frozen table.
#[derive(Default)]
pub(super) struct Tables {
    pub active: Table,
    pub frozen: Option<Arc<Table>>,
    /// Where neither the tables nor the engine show a value.
    pub gaps: Gaps,
}

/// The next entries of the tables in a range.
pub(super) struct Chunk {
    pub entries: Vec<Entry>,
    /// Whether the range may have more entries after these.
    pub has_more: bool,
}

impl Tables {
    pub fn apply(&mut self, batch: &Batch) {
        for write in &batch.writes {
            if let Write::Put(key, _) = write {
                self.gaps.cut_key(key);
            }
        }
        self.active.apply(batch);
    }

    /// The engine must have all entries of the frozen table.
    pub fn drop_frozen(&mut self) {
        self.frozen = None;
        self.gaps.next_epoch();
    }

    /// Adds a gap that a scan has found, unless a put has come into it since.
    pub fn add_gap(&mut self, gap: Gap) {
        let (from, to) = gap.span.bounds();
        let is_value = |entry: &Entry| entry.value().is_some();
        let is_newest = |entry: &Entry| self.get(entry.key()).is_some_and(is_value);
        let has_value =
            self.both().any(|table| table.range(from, to).any(|entry| is_value(entry) && is_newest(entry)));
        if !has_value {
            self.gaps.add(gap);
        }
    }

    /// What was last written to `key`; `None` if neither table has the key.
    pub fn get(&self, key: &[u8]) -> Option<&Entry> {
        let found = self.active.entries.get(key);
        found.or_else(|| self.frozen.as_ref()?.entries.get(key)).map(|found| &found.0)
    }

    fn both(&self) -> impl Iterator<Item = &Table> {
        std::iter::once(&self.active).chain(self.frozen.as_deref())
    }

    /// Whether the log has older writes than those of the tables.
    pub fn shares_segment(&self) -> bool {
        self.both().any(|table| table.shares_segment)
    }

    /// The keys that were set or deleted in `span`, which must not be empty. A key of both tables comes twice.
    pub fn keys_in(&self, span: &Span) -> Vec<Vec<u8>> {
        let (from, to) = span.bounds();
        self.both().flat_map(|table| table.range(from, to)).map(|entry| entry.key().to_vec()).collect()
    }

    /// The first entries between the bounds, or the last ones if `reverse` is set.
    pub fn chunk(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, reverse: bool) -> Chunk {
        let mut entries: Vec<&Entry> = Vec::new();
        for table in self.both() {
            match reverse {
                true => entries.extend(table.range(from, to).rev().take(CHUNK)),
                false => entries.extend(table.range(from, to).take(CHUNK)),
            }
        }
        // The sort is stable. So if both tables have a key, the entry of the active one is first, and is kept.
        entries.sort_by(|a, b| if reverse { b.key().cmp(a.key()) } else { a.key().cmp(b.key()) });
        entries.dedup_by(|a, b| a.key() == b.key());
        Chunk {
            has_more: entries.len() >= CHUNK,
            entries: entries.into_iter().take(CHUNK).cloned().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Keys of many zeros are the hard case, because the head of a short key is filled up with zeros.
        #[test]
        fn ordered_keys_compare_like_their_bytes(
            common in prop::collection::vec(0..2_u8, 0..18),
            ends in [prop::collection::vec(0..2_u8, 0..4), prop::collection::vec(0..2_u8, 0..4)],
        ) {
            let [a, b] = ends.map(|end| [common.clone(), end].concat());
            prop_assert_eq!(OrderedKey::new(&a).cmp(&OrderedKey::new(&b)), a.cmp(&b));
        }
    }
}
