//! The tables of the engine at one moment, and how they are read. A change makes a new [`Snapshot`], so readers need no lock.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use super::format::{Content, Item, Wanted};
use super::merge::Merge;
use super::run::Run;
use super::table::{Bounds, Table};
use crate::storage::span::Span;
use crate::storage::{StorageError, Visit};

/// To skip this many deletes takes a scan about half a millisecond.
pub(super) const DELETES_IN_THE_WAY: usize = 1_024;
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
    pub fn items<'a>(&'a self, bounds: Bounds<'a>, reverse: bool) -> Merge<'a> {
        Merge::new(self.newest_first().map(|(_, run)| run.range(bounds, reverse)), reverse)
    }

    /// Calls `visit` with each key and its newest value between the bounds, until it returns false. If the scan had to skip
    /// [`DELETES_IN_THE_WAY`] deletes in a row, it returns their span.
    pub fn scan(
        &self,
        bounds: Bounds<'_>,
        reverse: bool,
        visit: Visit<'_>,
    ) -> Result<Option<Span>, StorageError> {
        let lost = self.lost.iter().filter_map(|lost| lost.span.within(bounds));
        let edge = if reverse { lost.map(|span| span.to).max() } else { lost.map(|span| span.from).min() };
        let sound = match edge.as_deref() {
            Some(edge) if reverse => (Bound::Included(edge), bounds.1),
            Some(edge) => (bounds.0, Bound::Excluded(edge)),
            None => bounds,
        };
        let mut items = self.items(sound, reverse);
        let mut skipped: Option<(Item, usize)> = None;
        let mut in_the_way = None;
        loop {
            let item = match items.next()? {
                Some(item) => item,
                None if edge.is_some() => return Err(StorageError::Lost),
                None => break,
            };
            match self.with_value(&item, false, |value| visit(item.key(), value))? {
                Some(true) => skipped = None,
                Some(false) => break,
                None => {
                    let (first, count) = skipped.get_or_insert_with(|| (item.clone(), 0));
                    *count += 1;
                    if *count >= DELETES_IN_THE_WAY {
                        in_the_way = Some((first.clone(), item));
                    }
                }
            }
        }
        Ok(in_the_way.map(|(a, b)| Span::through(a.key().min(b.key()), a.key().max(b.key()))))
    }
}
