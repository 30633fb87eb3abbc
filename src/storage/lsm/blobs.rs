//! Large values, the *blobs*, are kept apart from their keys, so that merges don't write them again (Lu and others, "WiscKey", 2016).
//!
//! They form one run of ordinary tables, sorted by the generation of their flush and then by their key. So each flush appends a
//! table, and a blob can move to another file without a change to the item that points to it. The blob files of `lsm_tree` can't
//! be used without its tree.
//!
//! A blob is dead when the newest item of its key does not point to it. The [`Collector`] goes round the tables and looks that up.
//! So nothing must be counted when keys are overwritten, dropped or lost.
//!
//! A table is rewritten when half of it is dead, because more overwrites usually follow. An eighth is enough if its keys are gone: after
//! a join no more may ever die.
//!
//! A large table is first judged by a few of its blobs. A round is slow while it finds nothing, but ends within [`ROUND`] however
//! many tables there are.
//!
//! A value of 16 KiB or more is a blob. While new blobs keep arriving, a table is rewritten only when three quarters of it are dead.

use std::ops::Bound;
use std::time::Duration;

use super::format::{Content, Item, KEY_BYTES_MAX, Kind, Wanted};
use super::plan::WIDTH;
use super::room::Disk;
use super::snapshot::{BLOBS, Snapshot};
use super::table::{Table, span_of, spread};
use super::tree::Tree;
use crate::storage::StorageError;
use crate::storage::engine::{CompactionStep, Entry};
use crate::storage::span::{Span, successor};
use crate::types::time::Mono;

/// A value of this size is a blob, so a table that is written past the commit log can't have it.
pub const BLOB_BYTES_MIN: usize = 16 << 10;
pub(super) const PREFIX_BYTES: usize = size_of::<u64>();
/// With more tables than this, neighbours are joined even if all their blobs live.
const MANY_TABLES: usize = 256;
/// The collector looks up about this many keys in a second in vain, unless the disk is full or the round is late.
const LOOKUPS_PER_SECOND: u64 = 4_000;
/// A round that has passed a smaller share of the tables than of this time is late.
pub(super) const ROUND: Duration = Duration::from_mins(5);
/// So many blobs of a table are looked up first, if it has more than twice as many.
const PROBES: u64 = 64;

/// Until this many seconds after the last new blob, the collector waits for more to die. That saves two thirds of its copies.
const BUSY_SECONDS: u64 = 3;

/// The value of `entry`, if it is large.
pub(super) fn blob_of(entry: &Entry) -> Option<&[u8]> {
    entry
        .value()
        .filter(|value| value.len() >= BLOB_BYTES_MIN && entry.key().len() + PREFIX_BYTES <= KEY_BYTES_MAX)
}

/// Frees the space of dead blobs.
#[derive(Default)]
pub(super) struct Collector {
    /// Where the round goes on.
    next: Option<Vec<u8>>,
    began_at: Mono,
    /// How often keys were flushed or dropped before the last round, and how many eighths of a table had to be dead.
    seen: Option<(u64, u64)>,
    /// The greatest key that a blob has had.
    newest: Vec<u8>,
    busy_until: u64,
    second: u64,
    /// How many keys were looked up in that second. A debt is carried over.
    pub lookups: u64,
}

impl Collector {
    /// A round that only keeps its schedule ends a little after [`ROUND`], so it has that time once more.
    pub fn overdue(&self, now: Mono) -> Duration {
        if self.next.is_some() { self.age(now).saturating_sub(2 * ROUND) } else { Duration::ZERO }
    }

    fn age(&self, now: Mono) -> Duration {
        Duration::from_micros(now.micros_since(self.began_at))
    }

    /// Looks at one table. `changes` grows whenever blobs may have died.
    pub fn step(
        &mut self,
        tree: &Tree,
        disk: &Disk,
        now: Mono,
        changes: u64,
        is_full: bool,
    ) -> Result<CompactionStep, StorageError> {
        let second = now.0 / 1_000_000;
        if std::mem::replace(&mut self.second, second) != second {
            self.lookups = self.lookups.saturating_sub(LOOKUPS_PER_SECOND);
        }
        let snapshot = tree.snapshot();
        let run = snapshot.run(BLOBS);
        if let Some(newest) = run.tables.last().filter(|last| last.span.to > self.newest) {
            self.newest.clone_from(&newest.span.to);
            self.busy_until = second + BUSY_SECONDS;
        }
        let eighths = match is_full {
            true => 1,
            false if second < self.busy_until => 6,
            false => 4,
        };
        if self.next.is_none() && self.seen.replace((changes, eighths)) != self.seen {
            self.next = Some(Vec::new());
            self.began_at = now;
        }
        let Some(from) = self.next.take() else { return Ok(CompactionStep::Idle) };
        let rest = run.overlapping((Bound::Included(&from), Bound::Unbounded));
        if rest.is_empty() {
            return Ok(if from.is_empty() { CompactionStep::Idle } else { CompactionStep::More });
        }
        let passed = (run.tables.len() - rest.len()) as f64 / run.tables.len() as f64;
        let must_hurry = is_full || passed < self.age(now).div_duration_f64(ROUND);
        if !must_hurry && self.lookups >= LOOKUPS_PER_SECOND {
            self.next = Some(from);
            return Ok(CompactionStep::Idle);
        }

        let most_bytes = if run.tables.len() > MANY_TABLES { disk.table_bytes(u64::MAX)? } else { disk.unit };
        let tables = if is_full { &rest[..1] } else { to_join(rest, most_bytes) };
        self.next = Some(span_of(tables).to);
        let items = tables[0].size().items;
        let may_probe = !is_full && tables.len() == 1 && items > 2 * PROBES;
        // Tables that are nearly worth a rewrite must not have all their keys looked up in each round, however late it is.
        let is_picky = self.lookups >= 2 * LOOKUPS_PER_SECOND;
        if may_probe && seems_alive(&tables[0], &snapshot, changes, eighths, is_picky) {
            self.lookups += if must_hurry { 0 } else { PROBES };
            return Ok(CompactionStep::More);
        }
        match collect(tables, &snapshot, tree, disk, eighths) {
            Ok(CompactionStep::More) => {
                if may_probe || !must_hurry {
                    self.lookups = (self.lookups + items).min(ROUND.as_secs() * LOOKUPS_PER_SECOND);
                }
                Ok(CompactionStep::More)
            }
            // Other tables may need no room, and the next flush brings another round.
            Err(StorageError::Full) => Ok(CompactionStep::More),
            step => step.inspect_err(|_| self.seen = None),
        }
    }
}

/// What has become of a blob.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Live,
    Overwritten,
    /// Its key was deleted or dropped.
    Gone,
}

fn fate_of(blob_key: &[u8], snapshot: &Snapshot) -> Result<Fate, StorageError> {
    let (prefix, key) = blob_key.split_at(PREFIX_BYTES);
    Ok(match snapshot.find(&Wanted::new(key))? {
        Some((_, item)) if item.content() == Content::Blob(prefix) => Fate::Live,
        Some((_, item)) if !item.is_delete() => Fate::Overwritten,
        _ => Fate::Gone,
    })
}

/// Whether [`PROBES`] blobs show that a table is far from worth a rewrite, or with `is_picky` that it is not clearly worth one.
/// After each change other blobs are chosen, so a wrong estimate does not last. An error is left for [`collect`] to report.
fn seems_alive(table: &Table, snapshot: &Snapshot, changes: u64, eighths: u64, is_picky: bool) -> bool {
    let (mut dead, mut gone) = (0, 0);
    for offset in spread(changes.wrapping_mul(PROBES), PROBES, table.file.info.item_bytes) {
        let Ok(Some(block)) = table.file.block_at(offset) else { return false };
        let Ok(fate) = fate_of(&block.last_key, snapshot) else { return false };
        dead += u64::from(fate != Fate::Live);
        gone += u64::from(fate == Fate::Gone);
    }
    match is_picky {
        true => 8 * dead < (eighths + 1) * PROBES && 4 * gone < PROBES,
        false => 8 * dead < (eighths - 1) * PROBES && 16 * gone < PROBES,
    }
}

/// The first tables, if it is worth it to make one of them. Otherwise the first table alone.
fn to_join(tables: &[Table], most_bytes: u64) -> &[Table] {
    let some = &tables[..tables.len().min(WIDTH)];
    let sizes = || some.iter().map(|table| table.size().raw_bytes);
    let all: u64 = sizes().sum();
    if some.len() == WIDTH && all <= most_bytes && sizes().all(|one| 2 * one <= all) {
        some
    } else {
        &tables[..1]
    }
}

/// Rewrites the live blobs of the tables. Of a single table, so many `eighths` must be dead for that, or one gone.
fn collect(
    tables: &[Table],
    snapshot: &Snapshot,
    tree: &Tree,
    disk: &Disk,
    eighths: u64,
) -> Result<CompactionStep, StorageError> {
    let mut live = Vec::new();
    let (mut live_bytes, mut gone_bytes, mut all_bytes) = (0, 0, 0);
    for table in tables {
        let mut from = Vec::new();
        while let Some(block) = table.file.block_for(&from)? {
            let bytes = block.bytes.end - block.bytes.start;
            all_bytes += bytes;
            match fate_of(&block.last_key, snapshot)? {
                Fate::Live => {
                    live_bytes += bytes;
                    live.push((table, block.bytes));
                }
                Fate::Overwritten => {}
                Fate::Gone => gone_bytes += bytes,
            }
            from = successor(&block.last_key);
        }
    }
    if tables.len() == 1 && 8 * (all_bytes - live_bytes) < eighths * all_bytes && 8 * gone_bytes < all_bytes {
        return Ok(CompactionStep::More);
    }
    let span: Span = span_of(tables);
    disk.write(live_bytes, || {
        let blocks = live.iter().flat_map(|(table, bytes)| table.file.blocks(bytes.clone()));
        let blobs = blocks.filter_map(|block| block.map(|mut items: Vec<Item>| items.pop()).transpose());
        let rest = Table::write(&tree.folder, blobs, Kind::Blobs)?;
        tree.change(|edit| edit.replace(BLOBS, &span, rest))
    })?;
    Ok(CompactionStep::Compacted(all_bytes, live_bytes))
}
