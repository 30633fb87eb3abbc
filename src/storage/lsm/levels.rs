//! The tables of the engine at one moment, and how they are read. A change makes new [`Levels`], so readers need no lock.

use std::ops::{Bound, Range, RangeBounds};

use super::merge::Merge;
use super::plan::{LEVELS, Size};
use super::table::{Item, Items, Table, Wanted};
use crate::storage::{StorageError, Visit};

/// To skip this many deletes takes a scan about half a millisecond.
pub(super) const DELETES_IN_THE_WAY: usize = 1_024;

/// All tables that count.
#[derive(Clone, Default)]
pub(super) struct Levels {
    /// The tables that came from the commit log, the newest first. Each can have any keys.
    pub fresh: Vec<Table>,
    /// The merged tables, the newest level first. The tables of one level are sorted, and their ranges of keys don't overlap.
    pub sorted: [Vec<Table>; LEVELS],
    /// The first segment of the commit log that has writes which these tables lack.
    pub log_start: Option<u64>,
}

impl Levels {
    pub fn tables(&self) -> impl Iterator<Item = &Table> {
        self.fresh.iter().chain(self.sorted.iter().flatten())
    }

    /// The *runs*, the newest first. A run is a row of tables that has each key at most once: a fresh table, or a level.
    pub fn runs(&self) -> impl Iterator<Item = &[Table]> {
        self.fresh.chunks(1).chain(self.sorted.iter().map(Vec::as_slice))
    }

    /// The newest item with this key, and the table that has it.
    pub fn get(&self, key: &[u8]) -> Result<Option<(Item, &Table)>, StorageError> {
        find(self.runs(), key, Table::get)
    }

    /// The newest item with this key, if the blocks that lead to it are cached.
    pub fn get_cached(&self, key: &[u8]) -> Result<Option<Item>, StorageError> {
        Ok(find(self.runs(), key, Table::get_cached)?.map(|(item, _)| item))
    }

    /// Calls `visit` with each key and its newest value between the bounds, until it returns false. If the scan had to skip
    /// [`DELETES_IN_THE_WAY`] deletes in a row, it returns one of their keys.
    pub fn scan(
        &self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        reverse: bool,
        visit: Visit<'_>,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        let runs = self.runs().map(|run| &run[overlapping(run, from, to)]).filter(|run| !run.is_empty());
        let rows = runs.map(|run| -> Items<'_> {
            match reverse {
                false => Box::new(run.iter().flat_map(move |table| table.range(from, to, false))),
                true => Box::new(run.iter().rev().flat_map(move |table| table.range(from, to, true))),
            }
        });
        let mut items = Merge::new(rows, reverse);
        let mut skipped = 0;
        let mut in_the_way = None;
        while let Some(item) = items.next()? {
            match item.value() {
                Some(value) if visit(item.key(), value) => skipped = 0,
                Some(_) => break,
                None => skipped += 1,
            }
            if skipped == DELETES_IN_THE_WAY {
                in_the_way = Some(item.key().to_vec());
            }
        }
        Ok(in_the_way)
    }

    /// The level that has `table`; `None` for a fresh table.
    pub fn level_of(&self, table: &Table) -> Option<usize> {
        self.sorted.iter().position(|level| level.iter().any(|other| other.id() == table.id()))
    }

    /// Puts `new` in the place of `old`, wherever that is. With `None` it only takes `old` out.
    pub fn replace(&mut self, old: &Table, mut new: Option<Table>) {
        for tables in self.sorted.iter_mut().chain([&mut self.fresh]) {
            if let Some(at) = tables.iter().position(|table| table.id() == old.id()) {
                tables.splice(at..=at, new.take());
            }
        }
    }

    /// Whether the tables of each level are sorted, without an overlap.
    pub fn is_in_order(&self) -> bool {
        self.sorted.iter().all(|level| level.is_sorted_by(|left, right| left.last_key() < right.first_key()))
    }
}

/// The first item with this key that `get` finds in the runs, and the table that has it.
pub(super) fn find<'a>(
    runs: impl Iterator<Item = &'a [Table]>,
    key: &[u8],
    get: impl Fn(&Table, &Wanted<'_>) -> Result<Option<Item>, StorageError>,
) -> Result<Option<(Item, &'a Table)>, StorageError> {
    let wanted = Wanted::new(key);
    for run in runs {
        let table = run.get(run.partition_point(|table| table.last_key() < key));
        if let Some(table) = table.filter(|table| table.first_key() <= key)
            && let Some(item) = get(table, &wanted)?
        {
            return Ok(Some((item, table)));
        }
    }
    Ok(None)
}

/// The positions of the tables of a run that may have keys between the bounds.
pub(super) fn overlapping(run: &[Table], from: Bound<&[u8]>, to: Bound<&[u8]>) -> Range<usize> {
    let is_within =
        |bounds: (Bound<&[u8]>, Bound<&[u8]>), key: &[u8]| RangeBounds::<[u8]>::contains(&bounds, key);
    let start = run.partition_point(|table| !is_within((from, Bound::Unbounded), table.last_key()));
    let count = run[start..].partition_point(|table| is_within((Bound::Unbounded, to), table.first_key()));
    start..start + count
}

/// The size of some tables together.
pub(super) fn size_of<'a>(tables: impl IntoIterator<Item = &'a Table>) -> Size {
    tables.into_iter().map(Table::size).sum()
}
