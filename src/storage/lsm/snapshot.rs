//! The tables of the engine at one moment, and how they are read. A change makes a new [`Snapshot`], so readers need no lock.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use super::companions::Companions;
use super::format::{Content, Item, TableFile, Walk, Wanted};
use super::merge::Merge;
use super::run::Run;
use super::table::Table;
use crate::storage::engine::VisitEntry;
use crate::storage::span::{Bounds, Span};
use crate::storage::{Peeked, StorageError, schema};

/// To skip this many deletes takes a scan about half a millisecond.
pub(super) const DELETES_IN_THE_WAY: usize = 1_024;
/// Each value among the deletes makes up for this many, because their merge would have to rewrite it.
const DELETES_PER_VALUE: usize = 4;
/// The id of the run of large values (`blobs.rs`).
pub(super) const BLOBS: u64 = 0;

#[derive(Clone, Default)]
pub(super) struct Snapshot {
    /// By their ids, and none is empty. Of two runs that have a key, that with the greater id has the newer item.
    pub runs: BTreeMap<u64, Arc<Run>>,
    /// The spans of damaged blocks. Their files are kept, because their filters still say which keys were not there.
    pub lost: Vec<Table>,
    /// The first segment of the commit log that has writes which these tables lack.
    pub log_start: Option<u64>,
}

impl Snapshot {
    /// The runs without the blobs, with their ids.
    pub fn newest_first(&self) -> impl DoubleEndedIterator<Item = (u64, &Run)> {
        self.runs.range(BLOBS + 1..).rev().map(|(id, run)| (*id, &**run))
    }

    pub fn files_newest_first(&self) -> Vec<Arc<TableFile>> {
        self.newest_first().flat_map(|(_, run)| &run.tables).map(|table| table.file.clone()).collect()
    }

    /// A run that does not exist is empty.
    pub fn run(&self, id: u64) -> Arc<Run> {
        self.runs.get(&id).cloned().unwrap_or_default()
    }

    /// The tables of all runs, each with the id of its run.
    pub fn tables(&self) -> impl Iterator<Item = (u64, &Table)> {
        self.runs.iter().flat_map(|(id, run)| run.tables.iter().map(|table| (*id, table)))
    }

    pub fn file_bytes(&self) -> u64 {
        self.runs.values().map(|run| run.file_bytes).sum()
    }

    /// The newest item that is left of a key, and the id of its run.
    pub fn find(&self, wanted: &Wanted<'_>) -> Result<Option<(u64, Item)>, StorageError> {
        for (id, run) in self.newest_first() {
            if let Some(item) = run.get(wanted)? {
                return Ok(Some((id, item)));
            }
        }
        Ok(None)
    }

    /// Whether a delete of `key` in the run `id` may hide something: an item of an older run, or of a lost block. This asks only
    /// the Bloom filters. If one can't be read, the answer is yes.
    pub fn may_have_below(&self, id: u64, key: &[u8]) -> bool {
        let older = self.newest_first().filter(|(older, _)| *older < id);
        let mut tables = older.filter_map(|(_, run)| run.table_for(key));
        self.lost_at(key).next().is_some()
            || tables.any(|table| table.file.may_have(&Wanted::new(key)) != Ok(false))
    }

    pub fn get(&self, wanted: &Wanted<'_>) -> Result<Option<Vec<u8>>, StorageError> {
        let found = self.find(wanted)?.map(|(_, item)| item);
        let generation = found.as_ref().map_or(0, Item::generation);
        for lost in self.lost_at(wanted.key).filter(|lost| lost.file.info.generation >= generation) {
            match lost.file.may_have(wanted) {
                Ok(false) => {}
                Ok(true) | Err(StorageError::Corrupt(_)) => return Err(StorageError::Lost),
                Err(error) => return Err(error),
            }
        }
        found.map_or(Ok(None), |item| self.with_value(&item, wanted.is_cache_only, <[u8]>::to_vec))
    }

    /// Does what [`crate::storage::Storage::peek`] does. The key must lie in no lost span.
    pub fn peek(&self, wanted: &Wanted<'_>, companions: &Companions) -> Result<Option<Peeked>, StorageError> {
        for Table { file, .. } in self.newest_first().filter_map(|(_, run)| run.table_for(wanted.key)) {
            if !file.may_have(wanted)? {
                continue;
            }
            if let Some(companion) = companions.of(file)
                && let Some(head) = companion.head(wanted)?
            {
                return Ok(Some(Peeked::Head(head)));
            }
            if let Some(item) = file.search(wanted)? {
                return self.with_value(&item, wanted.is_cache_only, |value| Peeked::Value(value.to_vec()));
            }
        }
        Ok(None)
    }

    pub fn lost_at(&self, key: &[u8]) -> impl Iterator<Item = &Table> {
        self.lost.iter().filter(|lost| lost.span.contains(key))
    }

    /// Calls `with` unless the item is a delete.
    fn with_value<T>(
        &self,
        item: &Item,
        is_cache_only: bool,
        with: impl FnOnce(&[u8]) -> T,
    ) -> Result<Option<T>, StorageError> {
        let key = match item.content() {
            Content::Value(value) => return Ok(Some(with(value))),
            Content::Deleted => return Ok(None),
            Content::Blob(prefix) => [prefix, item.key()].concat(),
        };
        let blob = self.run(BLOBS).get(&Wanted::new(&key).cache_only(is_cache_only))?;
        Ok(Some(match blob.as_ref().map(Item::content) {
            Some(Content::Value(value)) => with(value),
            // The blob was damaged, and a salvage has left it out. An empty value fails the checksum of its record, so the node heals it.
            _ => with(&[]),
        }))
    }

    /// The newest items that are left, also in lost spans.
    pub fn items<'a>(&'a self, bounds: Bounds<'a>, walk: Walk) -> Merge<'a> {
        Merge::new(self.newest_first().map(|(_, run)| run.range(bounds, walk)), walk.reverse)
    }

    /// Does the same as [`Snapshot::items`]. If all keys between the bounds have one term prefix, it skips the runs that lack it.
    fn filtered_items<'a>(
        &'a self,
        bounds: Bounds<'a>,
        walk: Walk,
        companions: &Companions,
    ) -> Result<Merge<'a>, StorageError> {
        let Some(prefix) = common_term_prefix(bounds) else { return Ok(self.items(bounds, walk)) };
        let prefix = Wanted::new(prefix).cache_only(walk.is_cache_only);
        let mut rows = Vec::new();
        for (_, run) in self.newest_first() {
            for table in run.overlapping(bounds) {
                let lacks_it = companions.of(&table.file).map(|companion| companion.lacks_term(&prefix));
                if lacks_it.transpose()? != Some(true) {
                    rows.push(run.range(bounds, walk));
                    break;
                }
            }
        }
        Ok(Merge::new(rows.into_iter(), walk.reverse))
    }

    /// Calls `visit` with each key and its newest value or delete between the bounds, until it returns false. If the scan had to skip
    /// [`DELETES_IN_THE_WAY`] deletes with few values among them, it returns their span, so that a compaction can remove them. A scan that may use only
    /// the caches fails as [`StorageError::NotCached`] after so many deletes.
    pub fn scan(
        &self,
        bounds: Bounds<'_>,
        walk: Walk,
        companions: &Companions,
        visit: VisitEntry<'_>,
    ) -> Result<Option<Span>, StorageError> {
        let Walk { reverse, is_cache_only } = walk;
        let lost = self.lost.iter().filter_map(|lost| lost.span.within(bounds));
        let edge = if reverse { lost.map(|span| span.to).max() } else { lost.map(|span| span.from).min() };
        let sound = match edge.as_deref() {
            Some(edge) if reverse => (Bound::Included(edge), bounds.1),
            Some(edge) => (bounds.0, Bound::Excluded(edge)),
            None => bounds,
        };
        let mut items = self.filtered_items(sound, walk, companions)?;
        let mut skipped: Option<(Item, usize)> = None;
        let mut deletes = 0;
        let mut in_the_way = None;
        loop {
            let item = match items.next()? {
                Some(item) => item,
                None if edge.is_some() => return Err(StorageError::Lost),
                None => break,
            };
            match self.with_value(&item, is_cache_only, |value| visit(item.key(), Some(value)))? {
                Some(true) => {
                    let rest =
                        |(first, count): (Item, usize)| Some((first, count.checked_sub(DELETES_PER_VALUE)?));
                    skipped = skipped.and_then(rest);
                }
                Some(false) => break,
                None if !visit(item.key(), None) => break,
                None => {
                    let (first, count) = skipped.get_or_insert_with(|| (item.clone(), 0));
                    *count += 1;
                    deletes += 1;
                    if is_cache_only && deletes >= DELETES_IN_THE_WAY {
                        return Err(StorageError::NotCached);
                    }
                    if *count >= DELETES_IN_THE_WAY {
                        in_the_way = Some((first.clone(), item));
                    }
                }
            }
        }
        Ok(in_the_way.map(|(a, b)| Span::through(a.key().min(b.key()), a.key().max(b.key()))))
    }
}

/// The term prefix of all keys between the bounds, if they have the same.
fn common_term_prefix(bounds: Bounds<'_>) -> Option<&[u8]> {
    let (Bound::Included(from) | Bound::Excluded(from), Bound::Included(to) | Bound::Excluded(to)) = bounds
    else {
        return None;
    };
    let prefix = schema::term_prefix(from)?;
    // A term prefix ends with 0, so the first key after all that have it ends with 1 instead.
    let is_just_after =
        matches!(bounds.1, Bound::Excluded(_)) && to.strip_suffix(&[1]) == prefix.strip_suffix(&[0]);
    (is_just_after || to.starts_with(prefix)).then_some(prefix)
}
