//! A *run* is a sorted row of tables whose spans don't overlap. So it has each key at most once.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use super::fences::Fences;
use super::format::{Item, Items, Walk, Wanted};
use super::plan::Size;
use super::table::Table;
use crate::storage::StorageError;
use crate::storage::span::{Bounds, Span};

#[derive(Default)]
pub(super) struct Run {
    pub tables: Vec<Table>,
    /// The start and the end of each table, in turns.
    borders: Fences,
    pub size: Size,
    /// This includes what was cut off.
    pub file_bytes: u64,
    /// A merge frees a file only at its end. So it may store this many bytes of the run twice.
    pub largest_file: u64,
}

impl Run {
    pub fn new(tables: Vec<Table>) -> Run {
        let files: BTreeMap<u64, u64> =
            tables.iter().map(|table| (table.id(), table.file.info.size.bytes)).collect();
        Run {
            borders: Fences::new(tables.iter().flat_map(|table| [&*table.span.from, &*table.span.to])),
            size: tables.iter().map(Table::size).sum(),
            file_bytes: files.values().sum(),
            largest_file: files.into_values().max().unwrap_or(0),
            tables,
        }
    }

    /// The positions of the tables that may have keys between the bounds.
    pub fn positions(&self, (from, to): Bounds<'_>) -> Range<usize> {
        let start = self.tables.partition_point(|table| match from {
            Bound::Included(key) | Bound::Excluded(key) => *table.span.to <= *key,
            Bound::Unbounded => false,
        });
        let count = self.tables[start..].partition_point(|table| match to {
            Bound::Included(key) => *table.span.from <= *key,
            Bound::Excluded(key) => *table.span.from < *key,
            Bound::Unbounded => true,
        });
        start..start + count
    }

    pub fn overlapping(&self, bounds: Bounds<'_>) -> &[Table] {
        &self.tables[self.positions(bounds)]
    }

    pub fn table_for(&self, key: &[u8]) -> Option<&Table> {
        let passed = self.borders.count_before(key, |border| {
            let span = &self.tables[border / 2].span;
            if border % 2 == 0 { *span.from <= *key } else { *span.to <= *key }
        });
        (passed % 2 == 1).then(|| &self.tables[passed / 2])
    }

    pub fn get(&self, wanted: &Wanted<'_>) -> Result<Option<Item>, StorageError> {
        self.table_for(wanted.key).map_or(Ok(None), |table| table.file.get(wanted))
    }

    /// See [`Table::range`].
    pub fn range<'a>(&'a self, bounds: Bounds<'a>, walk: Walk) -> Items<'a> {
        let tables = self.overlapping(bounds).iter();
        let items = move |table: &'a Table| table.range(bounds, walk);
        if walk.reverse { Box::new(tables.rev().flat_map(items)) } else { Box::new(tables.flat_map(items)) }
    }

    /// See [`Table::read`].
    pub fn read<'a>(&'a self, span: &'a Span) -> Items<'a> {
        Box::new(self.overlapping(span.bounds()).iter().flat_map(move |table| table.read(span)))
    }
}
