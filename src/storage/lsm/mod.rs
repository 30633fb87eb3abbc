//! The storage engine `lsm`: a log-structured merge tree (O'Neil and others, 1996). It is the default.
//!
//! The commit log collects writes in memory, and hands them over in the order of their keys. The engine writes them to a new
//! run of *fresh* tables, and never changes a file after that. So no write has to read and rewrite a page. A get
//! looks into the runs of tables from the newest to the oldest. To keep these few, a *compaction* merges them.
//!
//! | file | what it has |
//! | --- | --- |
//! | `format` | the files; the crate `lsm_tree`, on which `fjall` is built, reads and writes them |
//! | `table`, `run`, `fences`, `snapshot`, `merge` | all tables at one moment, and how they are read |
//! | `rows` | the cache of values that were used lately |
//! | `tree`, `edit`, `manifest`, `old_manifest` | how the tables change so that a crash does no harm |
//! | `plan`, `compaction`, `job` | what is merged next, and the steps of a merge |
//! | `ranges`, `threads` | how a large flush, or a merge that is behind, uses several threads |
//! | `bulk`, `ingest` | sorted records that need no merge, from the commit log or past it |
//! | `companions` | small files beside the tables, which spare overwrites and queries a read |
//! | `blobs` | large values |
//! | `garbage` | how much space deleted keys take |
//! | `room`, `trim` | a full disk |
//! | `upkeep`, `salvage` | drops of spans, and damage |
//!
//! Why the tree is not that of `lsm_tree`: its readers wait while it syncs the result of a merge, its merges can't be done
//! in small steps, and it does not check its manifest. That would mean long pauses, and trouble with full disks and
//! damaged files.
//!
//! Caveat: only one merge makes a step at a time. Blobs and bulk writes are written by one thread.
//!
//! Why `fjall` 3.1.13 as a whole is not used:
//!
//! - After one damaged block it merges its tables no more, and still takes new ones without an error. With about 300 of them the
//!   database can't be opened.
//! - It has no call that checks all its files.
//! - After a full disk it merges no tables until it is opened again.
//!
//! Bloom filters may take up to a third of `storage.cache_bytes` for themselves, where no other data pushes them out. A larger cache saves
//! CPU time even when all files fit into the page cache. Tables of an older format are converted as compaction rewrites them.

mod blobs;
mod bulk;
mod compaction;
mod companions;
mod edit;
mod fences;
mod format;
mod garbage;
mod ingest;
mod job;
mod manifest;
mod merge;
mod old_manifest;
mod plan;
mod ranges;
mod room;
pub(super) mod rows;
mod run;
mod salvage;
mod snapshot;
mod table;
mod threads;
mod tree;
mod trim;
mod upkeep;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

pub use self::blobs::BLOB_BYTES_MIN;
use self::blobs::{Collector, blob_of};
use self::bulk::{MERGE_WAIT, PIECE_BYTES, Stretch};
use self::compaction::{Compaction, excess_runs};
use self::companions::Companions;
use self::format::{Content, Item, KEY_BYTES_MAX, Kind, Walk, Wanted};
use self::garbage::Garbage;
use self::plan::Reason;
use self::room::Disk;
use self::rows::{ROW_CACHE_PART, Rows};
use self::snapshot::BLOBS;
use self::table::Table;
use self::threads::THREADS_MAX;
use self::tree::Tree;
use super::engine::{CompactionStep, DiskEngine, Engine, Entry, KeysIn, VisitEntry};
use super::space::{AMPLE_BYTES, Allowance};
use super::span::{Bounds, Span};
use super::upkeep::{LostRange, Upkeep};
use super::{Batch, DeferredPeek, Peeked, PreparedTable, Reach, StorageError, is_empty_range};
use crate::types::disk::DiskSpace;
use crate::types::time::Mono;

/// The folder of the tables. `sled` has a file of this name. So releases that know only `sled` can't open the directory, and
/// don't take it for an empty one.
const FOLDER: &str = "db";
/// Reads are deferred when the files have this many times the size of the caches.
const DEFERRING_TIMES: u64 = 8;
/// Deferred reads keep the files that merges replace within some seconds. Hardly any disk merges more bytes than this in that time.
const KEPT_BYTES_MAX: u64 = 8 << 30;
/// A sweep walks through the whole block cache. So it waits until the replaced files have this part of the cache's size.
const SWEEP_PART: u64 = 32;

/// The engine in a directory.
pub struct Lsm {
    /// This must come first. It is dropped before the companions, whose files then stay.
    tree: Tree,
    companions: Arc<Companions>,
    disk: Disk,
    rows: Rows,
    cache_bytes: u64,
    /// The size of the files that were replaced since the last sweep of the block cache.
    replaced_bytes: AtomicU64,
    /// Whether the data is large, and the disk has room to keep replaced files for a while. Each step of the compaction decides anew.
    defers_reads: AtomicBool,
    /// The entries of the next flush.
    next_table: Mutex<Vec<Entry>>,
    compaction: Mutex<Compaction>,
    garbage: Mutex<Garbage>,
    collector: Mutex<Collector>,
    /// The deletes that a scan has found in its way. The compaction takes them from here, so that no scan waits for it.
    in_the_way: Mutex<Option<Span>>,
    /// The number of flushes and drops.
    changes: AtomicU64,
    lost: Mutex<Vec<LostRange>>,
    emptied: Mutex<Vec<Vec<u8>>>,
    damaged_files: AtomicU64,
    allowance: Allowance,
    /// [`PIECE_BYTES`], except in tests.
    piece_bytes: usize,
}

impl Lsm {
    /// Whether the directory `dir` has this engine's files.
    pub fn exists(dir: &Path) -> bool {
        dir.join(FOLDER).is_dir()
    }

    /// Opens the engine in `dir`, or makes an empty one. It caches `cache_bytes` bytes, and keeps `open_files` tables open.
    ///
    /// Returns [`StorageError::Corrupt`] if the manifest or a table is missing, or if the manifest is damaged. In the old
    /// format the end of each table must be sound too. It needs no free space, unless the engine is new.
    pub fn open(dir: &Path, cache_bytes: u64, open_files: usize) -> Result<Lsm, StorageError> {
        let folder = dir.join(FOLDER);
        let row_bytes = cache_bytes / ROW_CACHE_PART;
        let engine = Lsm {
            tree: Tree::open(&folder, cache_bytes - row_bytes, open_files)?,
            companions: Arc::default(),
            disk: Disk::of(&folder)?,
            rows: Rows::new(row_bytes),
            cache_bytes,
            replaced_bytes: AtomicU64::new(0),
            defers_reads: AtomicBool::new(false),
            next_table: Mutex::default(),
            compaction: Mutex::default(),
            garbage: Mutex::default(),
            in_the_way: Mutex::default(),
            collector: Mutex::default(),
            changes: AtomicU64::new(0),
            lost: Mutex::default(),
            emptied: Mutex::default(),
            damaged_files: AtomicU64::new(0),
            allowance: Allowance::default(),
            piece_bytes: PIECE_BYTES,
        };
        engine.show_lost(true);
        Ok(engine)
    }

    /// Lets a large flush use up to `threads` threads, and a merge that is behind as many, while the disk has ample room. The
    /// calling thread is one of them. The default is 1, and more than eight are not used.
    #[must_use]
    pub fn with_threads(mut self, threads: usize) -> Lsm {
        self.disk.threads = threads.clamp(1, THREADS_MAX);
        self
    }

    fn may_defer_reads(&self) -> bool {
        let bytes = self.file_bytes();
        bytes / DEFERRING_TIMES >= self.cache_bytes
            && self.disk.has_room_for_extras_of(bytes.min(KEPT_BYTES_MAX))
    }

    /// Notes that files of `bytes` bytes were replaced, and drops the cached blocks of deleted files if that is due.
    fn sweep_cache(&self, bytes: u64) {
        if self.replaced_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes >= self.cache_bytes / SWEEP_PART {
            self.replaced_bytes.store(0, Ordering::Relaxed);
            let files = self.tree.snapshot().tables().map(|(_, table)| table.id()).collect();
            self.tree.folder.retain_cached(&files);
        }
    }

    /// Begins a merge if it would free enough space of deleted keys, and returns whether it would.
    fn begin_to_free(&self, now: Mono, changes: u64) -> Result<bool, StorageError> {
        let target = self.garbage.lock().run_to_merge(&self.tree.snapshot(), self.disk.unit, now, changes);
        if let Some(target) = target {
            self.compaction.lock().begin_into(target, &self.tree, &self.disk)?;
        }
        Ok(target.is_some())
    }

    /// Helps the compaction if runs come faster than it merges them, with one step for each run that is too many. So writes become
    /// slower gradually, and don't stop suddenly.
    fn catch_up(&self) {
        for steps in 0.. {
            if excess_runs(&self.tree.snapshot(), &self.disk) <= steps {
                return;
            }
            let mut compaction = self.compaction.lock();
            // The next table may have the deletes that free space, so it must not wait for a merge that has no room. The background
            // task reports an error when it tries the same step.
            if compaction.is_trimming() || compaction.step(&self.tree, &self.disk, Reason::Size).is_err() {
                return;
            }
        }
    }

    /// Makes a new run of the entries that are in no [`Stretch`], and adds the large values to the blobs.
    fn flush(&self, entries: &[Entry], log_start: Option<u64>) -> Result<(), StorageError> {
        let folder = &self.tree.folder;
        let run = folder.new_id();
        let prefix = run.to_be_bytes();
        let blobs = entries.iter().filter_map(|entry| {
            let content = Content::Value(blob_of(entry)?);
            Some(Ok(Item::new(&[&prefix, entry.key()].concat(), content, 0)))
        });
        let item = |entry: &Entry| {
            let inline = entry.value().map_or(Content::Deleted, Content::Value);
            let is_blob = blob_of(entry).is_some();
            Ok(Item::new(entry.key(), if is_blob { Content::Blob(&prefix) } else { inline }, run))
        };
        let blobs = Table::write(folder, blobs, Kind::Blobs)?;
        let spans = bulk::spans(&self.tree.snapshot(), entries, self.piece_bytes);
        // Stretches copy some old items too, and must not take the room that the fresh table needs.
        let may_merge = !spans.is_empty() && self.disk.room()?.has(2 * bytes_of(entries));
        let no_merge = may_merge.then(|| self.compaction.try_lock_for(MERGE_WAIT));
        let no_merge = no_merge.flatten().filter(|compaction| !compaction.is_trimming());
        let write = |span: &Span| {
            let new = entries.iter().filter(|entry| span.contains(entry.key()));
            Stretch::write(&self.tree, span, Box::new(new.map(item)))
        };
        let stretches: Vec<Stretch> = spans.iter().filter(|_| no_merge.is_some()).filter_map(write).collect();
        let is_fresh = |entry: &Entry| !stretches.iter().any(|stretch| stretch.span.contains(entry.key()));
        let ranges = self.ranges_of(entries, is_fresh)?;
        let tables = threads::write_each(&ranges, |range| {
            Table::write(folder, range.iter().filter(|entry| is_fresh(entry)).map(item), Kind::Fresh)
        })?;
        self.tree.change(|edit| {
            stretches.into_iter().for_each(|stretch| stretch.add_to(edit));
            edit.append(BLOBS, blobs);
            edit.append(run, tables.into_iter().flatten());
            edit.next.log_start = log_start;
        })
    }

    /// Divides the entries of a flush among the threads. Each range costs an open file, so it has at least half a unit.
    /// Only the bytes that go into the fresh tables count.
    fn ranges_of<'a>(
        &self,
        entries: &'a [Entry],
        is_fresh: impl Fn(&Entry) -> bool,
    ) -> Result<Vec<&'a [Entry]>, StorageError> {
        let fresh_bytes = |entry: &Entry| {
            let inline = entry.bytes() - blob_of(entry).map_or(0, <[u8]>::len);
            if is_fresh(entry) { inline as u64 } else { 0 }
        };
        let threads = self.disk.threads_with_room(self.disk.unit)?;
        Ok(ranges::of_entries(entries, threads, self.disk.unit / 2, fresh_bytes))
    }
}

fn bytes_of(entries: &[Entry]) -> u64 {
    entries.iter().map(Entry::bytes).sum::<usize>() as u64
}

impl Engine for Lsm {
    fn read(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.rows.get(key, || self.get(&Wanted::new(key)))
    }

    fn read_cached(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.rows.get(key, || self.get(&Wanted::new(key).cache_only(true)))
    }

    fn has_blob(&self, key: &[u8]) -> bool {
        let found = self.tree.snapshot().find(&Wanted::new(key).cache_only(true));
        matches!(found, Ok(Some((_, item))) if matches!(item.content(), Content::Blob(_)))
    }

    fn read_head(&self, key: &[u8], reach: Reach) -> Result<Option<Peeked>, StorageError> {
        if let Some(value) = self.rows.cached(key) {
            return Ok(Some(Peeked::Value(value)));
        }
        let wanted = Wanted::new(key).cache_only(reach == Reach::Memory);
        let snapshot = self.tree.snapshot();
        if snapshot.lost_at(key).next().is_some() {
            return Ok(self.get(&wanted)?.map(Peeked::Value));
        }
        snapshot.peek(&wanted, &self.companions)
    }

    fn defer_read(&self) -> Option<DeferredPeek> {
        if !self.defers_reads.load(Ordering::Relaxed) {
            return None;
        }
        let snapshot = Some(self.tree.snapshot()).filter(|snapshot| snapshot.lost.is_empty())?;
        let companions = self.companions.clone();
        Some(Box::new(move |key, reach| {
            snapshot.peek(&Wanted::new(key).cache_only(reach == Reach::Memory), &companions)
        }))
    }

    fn read_range(
        &self,
        bounds: Bounds<'_>,
        reverse: bool,
        reach: Reach,
        visit: VisitEntry<'_>,
    ) -> Result<(), StorageError> {
        let walk = Walk { reverse, is_cache_only: reach == Reach::Memory };
        if !is_empty_range(bounds.0, bounds.1)
            && let Some(span) = self.tree.snapshot().scan(bounds, walk, &self.companions, visit)?
        {
            *self.in_the_way.lock() = Some(span);
        }
        Ok(())
    }

    fn write_table(&self, puts: &Batch) -> Option<PreparedTable> {
        Some(Box::new(self.prepare_ingestion(puts)?))
    }

    fn ingest(&self, table: PreparedTable, logged: KeysIn<'_>) -> Result<Option<Vec<Vec<u8>>>, StorageError> {
        self.add_ingestion(*table.downcast().expect("this engine has made the table"), logged)
    }

    fn check(&self, batch: &Batch) -> Result<(), StorageError> {
        for bytes in batch.writes.iter().map(|write| write.key().len()) {
            assert!(bytes > 0, "each key of the schema begins with a tag");
            if bytes > KEY_BYTES_MAX {
                return Err(StorageError::LongKey { bytes, limit: KEY_BYTES_MAX });
            }
        }
        Ok(())
    }

    fn check_room_behind(&self, waiting: u64, bytes: u64) -> Result<(), StorageError> {
        if self.allowance.take() {
            return Ok(());
        }
        // During a merge one file of each run is stored twice. That will be true of the new writes too. The spare file is for the oldest run.
        let twice: u64 =
            self.tree.snapshot().newest_first().rev().skip(1).map(|(_, run)| run.largest_file).sum();
        let needed = twice + 2 * waiting + bytes + self.disk.missing_spare();
        let room = self.disk.room()?;
        self.allowance.renew(room.has(needed + AMPLE_BYTES));
        if room.has(needed) { Ok(()) } else { Err(StorageError::Full) }
    }

    fn store(&self, entry: &Entry) -> Result<(), StorageError> {
        let mut entries = self.next_table.lock();
        assert!(entries.last().is_none_or(|last| last.key() < entry.key()), "a table must be sorted");
        entries.push(entry.clone());
        Ok(())
    }

    fn persist(&self, log_start: Option<u64>) -> Result<(), StorageError> {
        let mut entries = self.next_table.lock();
        // The last number stays when the log is empty. So the next start needs no new manifest, and works on a full disk.
        let log_start = log_start.or(self.log_start());
        if entries.is_empty() && log_start == self.log_start() {
            return Ok(());
        }
        self.tree.remove_leftovers();
        self.catch_up();
        self.disk.write(bytes_of(&entries), || self.flush(&entries, log_start))?;
        self.changes.fetch_add(1, Ordering::Release);
        self.rows.update(&entries);
        entries.clear();
        Ok(())
    }

    fn log_start(&self) -> Option<u64> {
        self.tree.snapshot().log_start
    }

    fn file_bytes(&self) -> u64 {
        self.tree.snapshot().file_bytes() + self.companions.file_bytes()
    }

    fn space(&self) -> Option<DiskSpace> {
        self.disk.room().ok().map(|room| room.disk)
    }

    fn upkeep(&self) -> Option<&dyn Upkeep> {
        Some(self)
    }
}

impl DiskEngine for Lsm {
    fn compact(&self, now: Mono, least: u64) -> Result<CompactionStep, StorageError> {
        self.tree.remove_leftovers();
        self.defers_reads.store(self.may_defer_reads(), Ordering::Relaxed);
        match self.salvage() {
            Ok(true) => return Ok(CompactionStep::More),
            // A merge may make room for it.
            Ok(false) | Err(StorageError::Full) => {}
            Err(error) => return Err(error),
        }
        let oldest = self.tree.snapshot().newest_first().next_back().map_or(0, |(_, run)| run.largest_file);
        self.disk.keep_spare(oldest.max(self.tree.snapshot().run(BLOBS).largest_file / 3))?;
        // Clients' values are refused a little before the reserve is reached, so a compaction must begin by then.
        let last_reason = match self.check_room_behind(0, self.disk.room()?.reserve()) {
            Err(StorageError::Full) => Reason::Room,
            _ if self.file_bytes() >= least => Reason::Deletes,
            _ => Reason::Size,
        };
        let has_new_companions = self.companions.step(&self.tree.snapshot().files_newest_first(), &self.disk);
        let mut compaction = self.compaction.lock();
        if let Some(span) = self.in_the_way.lock().take() {
            compaction.in_the_way = Some(span);
        }
        let changes = self.changes.load(Ordering::Acquire);
        let blobs =
            self.collector.lock().step(&self.tree, &self.disk, now, changes, last_reason == Reason::Room)?;
        let merged = compaction.step(&self.tree, &self.disk, last_reason);
        drop(compaction);
        for step in [Ok(&blobs), merged.as_ref()] {
            if let Ok(CompactionStep::Compacted(before, _)) = step {
                self.sweep_cache(*before);
            }
        }
        match merged {
            Ok(CompactionStep::Idle)
                if last_reason >= Reason::Deletes && self.begin_to_free(now, changes)? =>
            {
                Ok(CompactionStep::More)
            }
            Ok(CompactionStep::Idle) | Err(StorageError::Full) if blobs != CompactionStep::Idle => Ok(blobs),
            Ok(CompactionStep::Idle) if has_new_companions => Ok(CompactionStep::More),
            merged => merged,
        }
    }

    fn wants_deletes(&self, now: Mono, is_deleted: &dyn Fn(&[u8]) -> bool) -> bool {
        self.garbage.lock().is_worth_a_table(&self.tree.snapshot(), self.disk.unit, now, is_deleted)
    }

    fn overdue(&self, now: Mono) -> Duration {
        self.collector.lock().overdue(now)
    }

    fn compact_anyway(&self) -> Result<(), StorageError> {
        self.compaction.lock().begin(&self.tree, &self.disk, Reason::Room)
    }

    fn live_bytes(&self) -> u64 {
        // It is not known how much the newer runs overwrite. But the largest one has most keys, and each only once.
        let snapshot = self.tree.snapshot();
        let largest = snapshot.newest_first().map(|(_, run)| run.size.raw_bytes).max();
        largest.unwrap_or(0) + snapshot.run(BLOBS).size.raw_bytes
    }
}

#[cfg(test)]
mod tests;
