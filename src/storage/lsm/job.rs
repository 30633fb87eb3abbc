//! One merge of neighbouring runs into the oldest of them, the *target*.
//!
//! Each step writes one table, puts it into the target, and cuts its span out of all these runs. So a merge needs room only for
//! one file of each run, however large they are, and a crash or an error after any step leaves the data whole. ScyllaDB calls this
//! incremental compaction.
//!
//! A merge that must hurry divides the keys that are left into ranges. A step then writes one table of each range, each on its own
//! thread, and adds them all in one change of the tree. Each range stores one file of each run twice, so this needs ample room.
//! Without that room, or without hurry, the ranges are merged one after the other, which needs no more room than a single one.
//!
//! The old format can't cut tables, and has only one range. There a step ends only between two tables of the target, and the
//! newer runs stay until the end. Until then some of their items are stored twice, which no reader notices.
//!
//! Invariants:
//! 1. No other run lies between those of a merge. So a newer item is never below an older one with the same key.
//! 2. A delete is dropped only outside of lost spans, and if the Bloom filters show that no run below the target has its key. So the
//!    deletes of short-lived keys don't have to wait for a merge with the cold data.
//! 3. The ranges are disjoint. So all items of a key are merged by one thread, and in one step.

use std::ops::RangeInclusive;

use super::format::{Item, Kind, Walk};
use super::merge::Merge;
use super::plan::{Size, weight};
use super::room::Disk;
use super::run::Run;
use super::snapshot::Snapshot;
use super::table::Table;
use super::tree::Tree;
use super::{ranges, threads};
use crate::storage::StorageError;
use crate::storage::engine::CompactionStep;
use crate::storage::span::{Span, successor};

/// A step ends when it has read this many times the size of a table, even if most of that was deleted or overwritten.
const READ_TIMES: u64 = 8;

pub(super) struct Job {
    pub runs: RangeInclusive<u64>,
    pub weight: u64,
    /// The keys that are not merged yet, as sorted ranges. None is left when the merge has ended.
    rest: Vec<Span>,
    /// The raw size of the tables that it writes.
    table_bytes: u64,
    read_bytes: u64,
    written_bytes: u64,
}

impl Job {
    /// Merges all keys of `runs`, or those in `span`. The newest run comes first.
    pub fn new(runs: &[(u64, &Run)], span: Option<Span>, disk: &Disk) -> Result<Job, StorageError> {
        let sizes: Vec<Size> = runs.iter().map(|(_, run)| run.size).collect();
        let last = runs.iter().filter_map(|(_, run)| run.tables.last()).map(|table| &table.span.to).max();
        Ok(Job {
            runs: runs[runs.len() - 1].0..=runs[0].0,
            weight: weight(&sizes, disk.unit),
            rest: vec![span.unwrap_or(Span { from: Vec::new(), to: last.cloned().unwrap_or_default() })],
            table_bytes: disk.table_bytes(sizes.iter().map(|size| size.raw_bytes).sum())?,
            read_bytes: 0,
            written_bytes: 0,
        })
    }

    /// After an error the same keys are left to merge.
    pub fn step(
        &mut self,
        tree: &Tree,
        disk: &Disk,
        must_hurry: bool,
    ) -> Result<CompactionStep, StorageError> {
        let snapshot = tree.snapshot();
        let into = *self.runs.start();
        let step = Step {
            newer: snapshot.newest_first().filter(|(id, _)| *id > into && self.runs.contains(id)).collect(),
            into,
            target: &snapshot.run(into),
            is_oldest: snapshot.newest_first().all(|(id, _)| id >= into),
            table_bytes: self.table_bytes,
            snapshot: &snapshot,
        };
        let threads = if must_hurry { disk.threads_with_room(step.room_for_range())? } else { 1 };
        ranges::divide(&mut self.rest, &step.runs().collect::<Vec<_>>(), threads, step.table_bytes)?;
        let mut spans = Vec::new();
        for range in self.rest.iter().take(threads) {
            spans.push(Span { from: step.first_key(range)?, to: range.to.clone() });
        }
        let bytes = self.bytes_in(&snapshot);
        let (ends, written) = disk.write(bytes.min(spans.len() as u64 * step.table_bytes), || {
            let merged = threads::write_each(&spans, |span| step.write(tree, span))?;
            let ends: Vec<Vec<u8>> = merged.iter().map(|(_, to)| to.clone()).collect();
            let written: u64 =
                merged.iter().flat_map(|(tables, _)| tables).map(|table| table.size().bytes).sum();
            tree.change(|edit| {
                for ((range, span), (tables, to)) in self.rest.iter().zip(&spans).zip(merged) {
                    if span.from < to {
                        edit.replace(into, &Span { from: span.from.clone(), to: to.clone() }, tables);
                    }
                    let merged = Span { from: range.from.clone(), to };
                    step.newer.iter().rev().for_each(|(id, _)| edit.replace(*id, &merged, None));
                }
            })?;
            Ok((ends, written))
        })?;
        for (range, end) in self.rest.iter_mut().zip(ends) {
            range.from = end;
        }
        self.rest.retain(|range| range.from < range.to);
        self.read_bytes += (bytes + written).saturating_sub(self.bytes_in(&tree.snapshot()));
        self.written_bytes += written;
        Ok(match self.rest.is_empty() {
            true => CompactionStep::Compacted(self.read_bytes, self.written_bytes),
            false => CompactionStep::More,
        })
    }

    fn bytes_in(&self, snapshot: &Snapshot) -> u64 {
        snapshot.runs.range(self.runs.clone()).map(|(_, run)| run.file_bytes).sum()
    }
}

struct Step<'a> {
    snapshot: &'a Snapshot,
    /// The newest first.
    newer: Vec<(u64, &'a Run)>,
    /// The id of the target.
    into: u64,
    target: &'a Run,
    is_oldest: bool,
    table_bytes: u64,
}

impl Step<'_> {
    /// The newest first.
    fn runs(&self) -> impl Iterator<Item = &Run> {
        self.newer.iter().map(|(_, run)| *run).chain([self.target])
    }

    /// The bytes that one range may store twice: a file of each run, and the table that is being written.
    fn room_for_range(&self) -> u64 {
        self.runs().map(|run| run.largest_file).sum::<u64>() + self.table_bytes
    }

    /// Where the step begins. It skips the tables of the target that would come out as they are, so cold data is not rewritten.
    fn first_key(&self, rest: &Span) -> Result<Vec<u8>, StorageError> {
        let newer =
            Merge::new(self.newer.iter().map(|(_, run)| run.range(rest.bounds(), Walk::FORWARD)), false)
                .next()?;
        let newer = newer.as_ref().map_or(&*rest.to, Item::key);
        let stays = |table: &Table| {
            let size = table.size();
            let has_garbage = table.part.is_some() || (self.is_oldest && size.deletes > 0);
            *table.span.to <= *newer && !has_garbage && size.raw_bytes >= self.table_bytes / 4
        };
        let changes = self.target.overlapping(rest.bounds()).iter().find(|table| !stays(table));
        Ok(changes.map_or(newer, |table| newer.min(&table.span.from)).max(&rest.from).to_vec())
    }

    /// Merges the first part of `span`. Returns its tables, and the key at which the rest begins.
    fn write(&self, tree: &Tree, span: &Span) -> Result<(Vec<Table>, Vec<u8>), StorageError> {
        let mut merge = Merge::new(self.runs().map(|run| run.read(span)), false);
        // To end with a table of the target lets the next step skip tables. That is worth a smaller table.
        let least_bytes = self.table_bytes / 2;
        let mut last = None;
        let mut bytes = 0;
        let mut next = || {
            while last.is_none()
                && let Some(item) = merge.next()?
            {
                let is_bottom = self.is_oldest && self.snapshot.lost_at(item.key()).next().is_none();
                let is_kept = !item.is_delete() || self.snapshot.may_have_below(self.into, item.key());
                bytes += if is_kept { item.bytes() } else { 0 };
                if bytes >= self.table_bytes
                    || merge.read_bytes >= READ_TIMES * self.table_bytes
                    || (bytes >= least_bytes && self.ends_table(item.key()))
                {
                    last = Some(item.key().to_vec());
                }
                if is_kept {
                    return Ok(Some(if is_bottom { item.without_generation() } else { item }));
                }
            }
            Ok(None)
        };
        let table = Table::write(&tree.folder, std::iter::from_fn(|| next().transpose()), Kind::Merged)?;
        Ok((Vec::from_iter(table), last.map_or_else(|| span.to.clone(), |last| successor(&last))))
    }

    /// Whether `key` is the last one of a table in the target.
    fn ends_table(&self, key: &[u8]) -> bool {
        self.target.table_for(key).is_some_and(|table| table.span.to.strip_suffix(&[0]) == Some(key))
    }
}
