//! The storage engine `lsm`: a log-structured merge tree (O'Neil and others, 1996). It is the default.
//!
//! The commit log collects writes in memory, and hands them over in the order of their keys. The engine writes them to one new
//! file, a *fresh* table, and never changes a file after that. So no write has to read and rewrite a page. A get
//! looks into the tables from the newest to the oldest. To keep these few, a *compaction* merges them into sorted levels.
//!
//! | file | what it has |
//! | --- | --- |
//! | `table` | one table; the crate `lsm_tree`, on which `fjall` is built, reads and writes these files |
//! | `levels`, `merge` | all tables at one moment, and how they are read |
//! | `rows` | the cache of values that were used lately |
//! | `tree`, `manifest` | how the tables change so that a crash does no harm |
//! | `plan`, `compaction` | what is merged next, and the steps of a merge |
//! | `garbage` | how much space deleted keys take |
//! | `room`, `trim` | a full disk |
//!
//! Why the levels are not those of `lsm_tree`: its readers wait while it syncs the result of a merge, its merges can't be done
//! in small steps, and it does not check its manifest. That would mean long pauses, and trouble with full disks and
//! damaged files.
//!
//! Caveats:
//! - A damaged block makes its keys errors, and is not repaired in place. Merges go around it. But if it is in a
//!   fresh table, these pile up, and the engine refuses writes when there are [`FRESH_MAX`] of them.
//! - Large values are rewritten by each merge, like small ones.

mod compaction;
mod garbage;
mod levels;
mod manifest;
mod merge;
mod plan;
mod room;
pub(super) mod rows;
mod table;
mod tree;
mod trim;

use std::ops::Bound;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use self::compaction::Compaction;
use self::garbage::Garbage;
use self::levels::size_of;
use self::plan::{FRESH_DUE, Reason};
use self::room::Disk;
use self::rows::{ROW_CACHE_PART, Rows};
use self::table::{Index, Item, KEY_BYTES_MAX};
use self::tree::Tree;
use super::engine::{CompactionStep, DiskEngine, Engine, Entry};
use super::space::{AMPLE_BYTES, Allowance};
use super::{Batch, StorageError, Visit, is_empty_range, lock};
use crate::types::disk::DiskSpace;
use crate::types::time::Mono;

/// The folder of the tables. `sled` has a file of this name. So releases that know only `sled` can't open the directory, and
/// don't take it for an empty one.
const FOLDER: &str = "db";
/// With this many fresh tables the compaction makes no more rests.
const FRESH_BEHIND: usize = FRESH_DUE + FRESH_DUE / 2;
/// With this many fresh tables the commit log waits for one step of the compaction before it adds the next table. It waits
/// for one more step with each further table. So writes become slower gradually, and don't stop suddenly.
const FRESH_SLOW: usize = 3 * FRESH_DUE;
/// With this many fresh tables the commit log waits until they are merged, because gets and scans would be too slow.
const FRESH_MAX: usize = 8 * FRESH_DUE;

/// The engine in a directory.
pub struct Lsm {
    tree: Tree,
    disk: Disk,
    rows: Rows,
    /// The entries of the next fresh table.
    next_table: Mutex<Vec<Entry>>,
    compaction: Mutex<Compaction>,
    garbage: Mutex<Garbage>,
    /// A key among the deletes that a scan has found in its way, or that hide many bytes. The compaction takes it from here, so that no scan waits for it.
    in_the_way: Mutex<Option<Vec<u8>>>,
    /// Whether there are too many fresh tables, and damage keeps them from being merged.
    is_blocked: AtomicBool,
    allowance: Allowance,
}

impl Lsm {
    /// Whether the directory `dir` has this engine's files.
    pub fn exists(dir: &Path) -> bool {
        dir.join(FOLDER).is_dir()
    }

    /// Opens the engine in `dir`, or makes an empty one. It caches `cache_bytes` bytes, and keeps `open_files` tables open.
    ///
    /// Returns [`StorageError::Corrupt`] if the manifest or a table is missing, or if the manifest or the end of a table is
    /// damaged. It needs no free space, unless the engine is new.
    pub fn open(dir: &Path, cache_bytes: u64, open_files: usize) -> Result<Lsm, StorageError> {
        let folder = dir.join(FOLDER);
        let row_bytes = cache_bytes / ROW_CACHE_PART;
        Ok(Lsm {
            tree: Tree::open(&folder, cache_bytes - row_bytes, open_files)?,
            disk: Disk::of(&folder)?,
            rows: Rows::new(row_bytes),
            next_table: Mutex::default(),
            compaction: Mutex::default(),
            garbage: Mutex::default(),
            in_the_way: Mutex::default(),
            is_blocked: AtomicBool::new(false),
            allowance: Allowance::default(),
        })
    }

    fn fresh_tables(&self) -> usize {
        self.tree.levels().fresh.len()
    }

    /// Helps the compaction if the fresh tables come faster than it merges them.
    fn catch_up(&self) -> Result<(), StorageError> {
        let mut steps = 0;
        while self.fresh_tables() >= (FRESH_SLOW + steps).min(FRESH_MAX) {
            steps += 1;
            let mut compaction = lock(&self.compaction);
            if compaction.is_trimming() {
                return Ok(());
            }
            let step = compaction.step(&self.tree, &self.disk, Reason::Size);
            let levels = self.tree.levels();
            if compaction.is_fresh_stuck(&levels) {
                // The commit log must still get rid of the writes that it has. But it takes no new ones after that.
                self.is_blocked.store(levels.fresh.len() >= FRESH_MAX, Ordering::Relaxed);
                return Ok(());
            }
            match step {
                Ok(_) | Err(StorageError::Corrupt(_)) => {}
                // The next table may have the deletes that free space, so it must not wait for a merge that has no room.
                Err(StorageError::Full) => return Ok(()),
                Err(error) if levels.fresh.len() >= FRESH_MAX => return Err(error),
                // The background task reports this error when it tries the same step.
                Err(_) => return Ok(()),
            }
        }
        Ok(())
    }
}

impl Engine for Lsm {
    fn read(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        let read = || Ok(self.tree.levels().get(key)?.and_then(|(item, _)| item.value().map(<[u8]>::to_vec)));
        self.rows.get(key, read)
    }

    fn read_cached(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        let read =
            || Ok(self.tree.levels().get_cached(key)?.and_then(|item| item.value().map(<[u8]>::to_vec)));
        self.rows.get(key, read)
    }

    fn read_range(
        &self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        reverse: bool,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        if !is_empty_range(from, to)
            && let Some(key) = self.tree.levels().scan(from, to, reverse, visit)?
        {
            *lock(&self.in_the_way) = Some(key);
        }
        Ok(())
    }

    fn check(&self, batch: &Batch) -> Result<(), StorageError> {
        if self.is_blocked.load(Ordering::Relaxed) {
            return Err(StorageError::Unreadable(
                "a damaged table keeps new tables from being merged".into(),
            ));
        }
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
        // While the fresh tables are merged, their items are stored twice. That will be true of the new writes too.
        let needed =
            size_of(&self.tree.levels().fresh).bytes + 2 * waiting + bytes + self.disk.missing_spare();
        let room = self.disk.room()?;
        self.allowance.renew(room.has(needed + AMPLE_BYTES));
        if room.has(needed) { Ok(()) } else { Err(StorageError::Full) }
    }

    fn store(&self, entry: &Entry) -> Result<(), StorageError> {
        let mut entries = lock(&self.next_table);
        assert!(entries.last().is_none_or(|last| last.key() < entry.key()), "a table must be sorted");
        entries.push(entry.clone());
        Ok(())
    }

    fn persist(&self, log_start: Option<u64>) -> Result<(), StorageError> {
        let mut entries = lock(&self.next_table);
        // The last number stays when the log is empty. So the next start needs no new manifest, and works on a full disk.
        let log_start = log_start.or(self.log_start());
        if entries.is_empty() && log_start == self.log_start() {
            return Ok(());
        }
        self.catch_up()?;
        self.disk.write(entries.iter().map(Entry::bytes).sum::<usize>() as u64, || {
            let write = || self.tree.folder.write(entries.iter().map(Item::of), Index::InMemory);
            let table = (!entries.is_empty()).then(write).transpose()?;
            self.tree.change(|levels| {
                levels.fresh.splice(..0, table);
                levels.log_start = log_start;
            })
        })?;
        self.rows.update(&entries);
        entries.clear();
        Ok(())
    }

    fn log_start(&self) -> Option<u64> {
        self.tree.levels().log_start
    }

    fn file_bytes(&self) -> u64 {
        size_of(self.tree.levels().tables()).bytes
    }

    fn space(&self) -> Option<DiskSpace> {
        self.disk.room().ok().map(|room| room.disk)
    }
}

impl DiskEngine for Lsm {
    fn compact(&self, now: Mono, least: u64) -> Result<CompactionStep, StorageError> {
        self.disk.keep_spare()?;
        // Clients' values are refused a little before the reserve is reached, so a compaction must begin by then.
        let last_reason = match self.check_room_behind(0, self.disk.room()?.reserve()) {
            Err(StorageError::Full) => Reason::Room,
            _ if self.file_bytes() >= least => Reason::Deletes,
            _ => Reason::Size,
        };
        let mut compaction = lock(&self.compaction);
        compaction.retry_if_due(now);
        if let Some(key) = lock(&self.in_the_way).take() {
            compaction.in_the_way = Some(key);
        }
        let step = compaction.step(&self.tree, &self.disk, last_reason)?;
        if self.fresh_tables() < FRESH_MAX {
            self.is_blocked.store(false, Ordering::Relaxed);
        }
        drop(compaction);
        if step == CompactionStep::Idle
            && last_reason >= Reason::Deletes
            && let Some(key) = lock(&self.garbage).key_to_merge(&self.tree.levels(), now)
        {
            *lock(&self.in_the_way) = Some(key);
            return Ok(CompactionStep::More);
        }
        match step {
            CompactionStep::More if self.fresh_tables() >= FRESH_BEHIND => Ok(CompactionStep::Behind),
            _ => Ok(step),
        }
    }

    fn wants_deletes(&self, now: Mono, is_deleted: &dyn Fn(&[u8]) -> bool) -> bool {
        lock(&self.garbage).is_worth_a_table(&self.tree.levels(), now, is_deleted)
    }

    fn compact_anyway(&self) -> Result<(), StorageError> {
        lock(&self.compaction).begin(&self.tree, &self.disk, Reason::Room)
    }

    fn live_bytes(&self) -> u64 {
        // It is not known how much the newer tables overwrite. But the largest level has most keys, and each only once.
        self.tree.levels().runs().map(|run| size_of(run).bytes).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests;
