//! Merges some *upper* tables into the level below them, in small steps.
//!
//! Each step rewrites about one table of that level, with the items that the upper tables have in its range. The upper tables
//! stay until the last step. Until then some of their items are stored twice, which no reader notices. So a merge needs room
//! only for its upper tables and two more, however much data there is. A crash or an error after any step leaves the data whole.
//!
//! Invariants:
//! 1. No table lies between the upper tables and the level into which they are merged. So a newer item is never below an older
//!    one with the same key.
//! 2. A delete is dropped only in the last level. Elsewhere it must still hide the older items below it.

use std::collections::BTreeSet;
use std::ops::{Bound, Range};
use std::time::Duration;

use super::levels::{Levels, overlapping, size_of};
use super::merge::Merge;
use super::plan::{LAST, Reason, Shape, Source};
use super::room::Disk;
use super::table::{Index, Item, Items, Table};
use super::tree::Tree;
use super::trim::trim;
use crate::storage::StorageError;
use crate::storage::engine::CompactionStep;
use crate::types::time::Mono;

/// A merge that could not read a block is tried again within this time, because the disk may be able to read it later.
const RETRY_AFTER: Duration = Duration::from_mins(10);

/// Runs one merge after the other.
#[derive(Default)]
pub(super) struct Compaction {
    job: Option<Job>,
    /// The tables that are trimmed before the next merge, because the last one had no room.
    to_trim: Vec<u64>,
    /// The newest table when trimming last began. Until there is a newer one, trimming would find nothing more.
    trimmed_at: Option<u64>,
    /// A key among so many deletes that scans are slow, or among deletes that hide many bytes. The deletes are merged downwards until they are gone.
    pub in_the_way: Option<Vec<u8>>,
    /// The upper tables of merges that have failed because of a damaged block. They are not chosen again, so other merges can run.
    stuck: BTreeSet<u64>,
    /// A level in which a merge of fresh tables has found a damaged block. Fresh tables then go to a level above it.
    damaged_level: Option<usize>,
    /// When the two fields above are forgotten.
    retry_at: Mono,
}

impl Compaction {
    /// Makes one step of the current merge, or of a new one if there is a reason up to `last_reason`. An error ends the merge.
    pub fn step(
        &mut self,
        tree: &Tree,
        disk: &Disk,
        last_reason: Reason,
    ) -> Result<CompactionStep, StorageError> {
        if self.is_trimming() && disk.room()?.has(0) {
            self.to_trim.clear();
        }
        if let Some(id) = self.to_trim.pop() {
            return match trim(id, tree, disk) {
                // Another table may need less room, or be readable.
                Ok(()) | Err(StorageError::Full | StorageError::Corrupt(_)) => Ok(CompactionStep::More),
                Err(error) => Err(error),
            };
        }
        self.begin(tree, disk, last_reason)?;
        let Some(mut job) = self.job.take() else { return Ok(CompactionStep::Idle) };
        let step = job.step(tree, disk);
        match step {
            Ok(CompactionStep::More) => self.job = Some(job),
            Err(StorageError::Corrupt(_)) if job.is_fresh && job.is_lower_unreadable && job.into > 0 => {
                self.damaged_level = Some(job.into);
            }
            Err(StorageError::Corrupt(_)) => self.stuck.extend(job.upper.iter().map(Table::id)),
            Err(StorageError::Full) => self.begin_to_trim(&tree.levels()),
            _ => {}
        }
        step
    }

    fn begin_to_trim(&mut self, levels: &Levels) {
        let newest = levels.tables().next().map(Table::id);
        if std::mem::replace(&mut self.trimmed_at, newest) != newest {
            self.to_trim = levels.tables().map(Table::id).collect();
        }
    }

    /// Whether tables are trimmed, because the disk has no room for a merge.
    pub fn is_trimming(&self) -> bool {
        !self.to_trim.is_empty()
    }

    /// Chooses the next merge, unless one is going on.
    pub fn begin(&mut self, tree: &Tree, disk: &Disk, last_reason: Reason) -> Result<(), StorageError> {
        if self.job.is_some() || self.is_trimming() {
            return Ok(());
        }
        let levels = &*tree.levels();
        let fresh = if self.is_fresh_stuck(levels) { &[][..] } else { &levels.fresh };
        let movable =
            |level: usize| levels.sorted[level].iter().filter(|table| !self.stuck.contains(&table.id()));
        let shape = Shape {
            table_bytes: disk.table_bytes,
            fresh_tables: fresh.len(),
            fresh: size_of(fresh),
            levels: std::array::from_fn(|level| size_of(movable(level))),
        };
        let table = match shape.choose(last_reason) {
            Some((Source::Fresh, _)) => fresh.last(),
            Some((Source::Level(level), Reason::Deletes)) => {
                movable(level).max_by_key(|table| table.size().deletes)
            }
            Some((Source::Level(level), _)) => {
                movable(level).min_by_key(|table| cost(table, &levels.sorted[level + 1]))
            }
            None => self.table_in_the_way(levels),
        };
        let Some(table) = table else { return Ok(()) };
        self.job = Some(match levels.level_of(table) {
            Some(level) => Job::new(vec![table.clone()], level + 1, false),
            None => {
                let lowest = shape.first_level().min(self.damaged_level.map_or(LAST, |level| level - 1));
                let into = (0..lowest).find(|level| !levels.sorted[*level].is_empty()).unwrap_or(lowest);
                Job::new(oldest_within(fresh, disk.room_for_merge()?).to_vec(), into, true)
            }
        });
        Ok(())
    }

    /// The table that has the delete of the key that is in the way, if it can be merged.
    fn table_in_the_way<'a>(&mut self, levels: &'a Levels) -> Option<&'a Table> {
        let key = self.in_the_way.take()?;
        let (item, table) = levels.get(&key).ok().flatten()?;
        let is_stuck = match levels.level_of(table) {
            Some(_) => self.stuck.contains(&table.id()),
            None => self.is_fresh_stuck(levels),
        };
        if item.value().is_some() || is_stuck {
            return None;
        }
        self.in_the_way = Some(key);
        Some(table)
    }

    /// Whether damage keeps the fresh tables from being merged.
    pub fn is_fresh_stuck(&self, levels: &Levels) -> bool {
        levels.fresh.iter().any(|table| self.stuck.contains(&table.id()))
    }

    /// Forgets the failed merges from time to time, so that they are tried again.
    pub fn retry_if_due(&mut self, now: Mono) {
        if now >= self.retry_at {
            self.stuck.clear();
            self.damaged_level = None;
            self.retry_at = now + RETRY_AFTER;
        }
    }
}

/// The oldest of the fresh tables that have at most `bytes` bytes together, but at least one.
fn oldest_within(fresh: &[Table], bytes: u64) -> &[Table] {
    let oldest = fresh.len() - 1;
    &fresh[(0..oldest).find(|first| size_of(&fresh[*first..]).bytes <= bytes).unwrap_or(oldest)..]
}

/// How many bytes of the level `below` are rewritten for each KiB of `table`.
fn cost(table: &Table, below: &[Table]) -> u64 {
    let range = overlapping(below, Bound::Included(table.first_key()), Bound::Included(table.last_key()));
    size_of(&below[range]).bytes * 1_024 / table.size().bytes.max(1)
}

/// One merge.
struct Job {
    /// The newest first.
    upper: Vec<Table>,
    /// The level into which they are merged.
    into: usize,
    /// Whether the upper tables are fresh ones.
    is_fresh: bool,
    /// Whether the merge has failed because it could not read a table of that level.
    is_lower_unreadable: bool,
    /// The last key of the upper tables that is merged.
    done_until: Option<Vec<u8>>,
    read_bytes: u64,
    written_bytes: u64,
}

/// What one step merges.
#[derive(Default)]
struct Part {
    upper: Vec<Item>,
    /// The positions of the tables of the lower level.
    lower: Range<usize>,
    /// Whether the upper tables have more items.
    has_more: bool,
}

impl Job {
    fn new(upper: Vec<Table>, into: usize, is_fresh: bool) -> Job {
        let read_bytes = size_of(&upper).bytes;
        Job {
            upper,
            into,
            is_fresh,
            is_lower_unreadable: false,
            done_until: None,
            read_bytes,
            written_bytes: 0,
        }
    }

    fn step(&mut self, tree: &Tree, disk: &Disk) -> Result<CompactionStep, StorageError> {
        let levels = tree.levels();
        let level = &levels.sorted[self.into];
        let Part { upper, lower, has_more } = self.next_part(level, disk.table_bytes)?;
        let done_until = upper.last().map(|item| item.key().to_vec());
        let items =
            self.merged(upper, &level[lower.clone()]).inspect_err(|_| self.is_lower_unreadable = true)?;
        let mut written_bytes = 0;
        disk.write(items.iter().map(Item::bytes).sum(), || {
            let pieces = pieces(&items, disk.table_bytes);
            let written = pieces.map(|piece| tree.folder.write(piece.iter().cloned(), Index::Cached));
            let written = written.collect::<Result<Vec<_>, _>>()?;
            written_bytes = size_of(&written).bytes;
            tree.change(|levels| {
                // Nothing else changes the sorted levels during a merge, so the positions are still right.
                levels.sorted[self.into].splice(lower.clone(), written);
                if !has_more {
                    self.upper.iter().for_each(|table| levels.replace(table, None));
                }
            })
        })?;
        self.done_until = done_until;
        self.read_bytes += size_of(&level[lower]).bytes;
        self.written_bytes += written_bytes;
        Ok(if has_more {
            CompactionStep::More
        } else {
            CompactionStep::Compacted(self.read_bytes, self.written_bytes)
        })
    }

    /// Reads the next items of the upper tables: those for the same tables of `level`, up to `table_bytes` bytes.
    fn next_part(&self, level: &[Table], table_bytes: u64) -> Result<Part, StorageError> {
        let from = self.done_until.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let mut items =
            Merge::new(self.upper.iter().map(|table| table.range(from, Bound::Unbounded, false)), false);
        let Some(first) = items.next()? else { return Ok(Part::default()) };
        let lower = tables_for(first.key(), level, table_bytes);
        // The last table of a level also takes all keys after its own.
        let last_key = (lower.end < level.len()).then(|| level[lower.end - 1].last_key());
        let mut bytes = first.bytes();
        let mut upper = vec![first];
        while let Some(item) = items.next()? {
            bytes += item.bytes();
            if bytes > table_bytes || last_key.is_some_and(|last| item.key() > last) {
                return Ok(Part { upper, lower, has_more: true });
            }
            upper.push(item);
        }
        Ok(Part { upper, lower, has_more: false })
    }

    /// The items that replace the `lower` tables.
    fn merged(&self, upper: Vec<Item>, lower: &[Table]) -> Result<Vec<Item>, StorageError> {
        let lower: Vec<Vec<Item>> = lower.iter().map(Table::read_all).collect::<Result<_, _>>()?;
        let mut merged = Vec::with_capacity(upper.len() + lower.iter().map(Vec::len).sum::<usize>());
        let rows: [Items<'_>; 2] =
            [Box::new(upper.into_iter().map(Ok)), Box::new(lower.into_iter().flatten().map(Ok))];
        let mut items = Merge::new(rows.into_iter(), false);
        while let Some(item) = items.next()? {
            if item.value().is_some() || self.into < LAST {
                merged.push(item);
            }
        }
        Ok(merged)
    }
}

/// The positions of the tables of `level` that are rewritten to take `key`. That is one table, or none if the level is empty.
/// Small tables are rewritten together with the next ones, so that they become one.
fn tables_for(key: &[u8], level: &[Table], table_bytes: u64) -> Range<usize> {
    let start = level.partition_point(|table| table.last_key() < key).min(level.len().saturating_sub(1));
    let mut end = level.len().min(start + 1);
    while end < level.len() && size_of(&level[start..=end]).bytes <= table_bytes / 2 {
        end += 1;
    }
    start..end
}

/// Divides `items` into the smallest possible number of tables, all of about the same size.
fn pieces(items: &[Item], table_bytes: u64) -> impl Iterator<Item = &[Item]> {
    let bytes: u64 = items.iter().map(Item::bytes).sum();
    let each = bytes.div_ceil(bytes.div_ceil(table_bytes).max(1));
    let mut filled = 0;
    items.split_inclusive(move |item| {
        filled += item.bytes();
        let is_full = filled >= each;
        if is_full {
            filled = 0;
        }
        is_full
    })
}
