//! Compaction: frees the disk space of deleted data.
//!
//! The log of `sled` never gets shorter: it reuses its segments, so the file stays as large as it ever was.
//! When the log is much larger than the data in it, a compaction copies all entries to a new database beside
//! the old one, and then uses the new one. Reads and writes continue meanwhile.
//!
//! [`DiskEngine::compact`] makes one small step, and the caller rests between two steps. At the end of a
//! step the copied data is synced, so the device never gets much at once. Before the new database is used, it
//! is compared with the old one, entry by entry.
//!
//! Invariants:
//! 1. While nobody holds the writer's lock, the copy has exactly the entries of the engine up to the last key
//!    that was copied.
//! 2. The copy is used only when all entries are in it, equal, and on stable storage. So what a sync has
//!    acknowledged stays durable.
//! 3. If anything fails before that, the old database stays in use as if there had been no compaction. If it
//!    is not known which of the two the next start will use, both refuse all writes until then.
//!
//! Caveat: the disk must have room for the copy, and while it is made its cache takes as much memory again.

use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::copy::{Copy, next_entries};
use super::disk_space::NEW_LOG_BYTES;
use super::engine::Engine;
use super::files::from_io;
use super::generations;
use super::phase::{Content, Count, LEAST_BYTES_FULL, Phase, State};
use super::{SledStorage, Writer};
use crate::storage::StorageError;
use crate::storage::engine::{CompactionStep, DiskEngine, Engine as _};
use crate::types::time::Mono;

/// How many entries one step of a compaction counts. Meanwhile it holds no lock.
const COUNT_ENTRIES: usize = 1_024;
/// How many entries one step of a compaction copies or compares. Meanwhile it holds the writer's lock, so
/// writes must wait.
const COPY_ENTRIES: usize = 128;

impl DiskEngine for SledStorage {
    /// The size of all keys and values in bytes, from the last count. For a large value, only its pointer is
    /// counted.
    fn live_bytes(&self) -> u64 {
        self.live_bytes.load(Ordering::Relaxed)
    }

    /// Small batches cost `sled` no more than large ones, so each delete is worth it.
    fn wants_deletes(&self, _: Mono, _: &dyn Fn(&[u8]) -> bool) -> bool {
        true
    }

    fn compact_anyway(&self) -> Result<(), StorageError> {
        let mut state = self.compaction.lock();
        let engine = self.engine();
        engine.check_failed()?;
        if !matches!(state.phase, Phase::Resting | Phase::Counting { .. }) {
            return Ok(());
        }
        self.check_fits(engine.log_bytes())?;
        self.begin(&mut state).inspect_err(|_| self.give_up(&mut state))
    }

    /// Makes one step: counts the data if that is due, and compacts a log of at least `least` bytes if it is
    /// much larger than the data. An error ends a compaction that was under way; the storage continues to
    /// work.
    fn compact(&self, now: Mono, least: u64) -> Result<CompactionStep, StorageError> {
        let mut state = self.compaction.lock();
        self.engine().check_failed()?;
        let stepped = self.step(&mut state, now, least);
        if let (Err(_), Phase::Counting { began, .. }) = (&stepped, &state.phase) {
            // If the data can't be read now, the next attempt to count it is made later.
            let took = Duration::from_micros(now.micros_since(*began));
            state.last = Some(Count { written: self.engine().written(), ended: now, took });
        }
        if stepped.is_err() && !matches!(state.phase, Phase::Leaving { .. }) {
            self.give_up(&mut state);
        }
        stepped
    }
}

impl SledStorage {
    /// Checks that the disk has room for a compaction that writes `needed` bytes. A compaction may use the
    /// reserved space, because it frees more than it takes.
    fn check_fits(&self, needed: u64) -> Result<(), StorageError> {
        let free = self.room()?.disk.free;
        let needed = needed + NEW_LOG_BYTES;
        if free >= needed {
            return Ok(());
        }
        if !self.engine().has_room(0, 0)? {
            return Err(StorageError::Full);
        }
        Err(StorageError::Io(format!("{free} bytes are free, a compaction needs about {needed}")))
    }

    fn step(&self, state: &mut State, now: Mono, least: u64) -> Result<CompactionStep, StorageError> {
        let engine = self.engine();
        let is_full = !engine.has_room(0, 0)?;
        let least = if is_full { least.min(LEAST_BYTES_FULL) } else { least };
        match &mut state.phase {
            Phase::Resting => {
                let log = engine.log_bytes();
                let written = engine.written();
                let is_due = state.last.is_none_or(|last| last.is_outdated(log, written, now, is_full));
                if log < least || !is_due {
                    return Ok(CompactionStep::Idle);
                }
                state.phase = Phase::Counting { after: None, content: Content::default(), began: now };
            }
            Phase::Counting { after, content, began } => {
                let found = next_entries(&engine, after.as_deref(), COUNT_ENTRIES)?;
                found.iter().for_each(|(key, value)| content.add(key, value));
                let Some((last, _)) = found.last() else {
                    let content = *content;
                    let took = Duration::from_micros(now.micros_since(*began));
                    state.last = Some(Count { written: engine.written(), ended: now, took });
                    state.phase = Phase::Resting;
                    self.live_bytes.store(content.bytes, Ordering::Relaxed);
                    self.unused_bytes.store(content.unused(engine.log_bytes()), Ordering::Relaxed);
                    if !content.is_worth(engine.log_bytes(), least) {
                        return Ok(CompactionStep::Idle);
                    }
                    self.check_fits(content.packed())?;
                    self.begin(state)?;
                    return Ok(CompactionStep::More);
                };
                *after = Some(last.to_vec());
            }
            Phase::Copying => {
                let is_whole = self.copy_some(&engine)?;
                self.sync_copy()?;
                if is_whole {
                    state.phase = Phase::Comparing { after: None };
                }
            }
            Phase::Comparing { after } => {
                self.sync_copy()?;
                let mut writer = self.writer();
                match compare(&engine, &writer, after.as_deref())? {
                    Some(last) => *after = Some(last),
                    None => return self.take_over(state, &mut writer),
                }
            }
            Phase::Leaving { old, number } => {
                if Arc::strong_count(old) > 1 {
                    return Ok(CompactionStep::Idle);
                }
                let old_number = *number;
                let newest = state.number;
                assert!(old_number < newest, "only files that newer ones have replaced are removed");
                // When `old` is dropped, the files of the old database are closed.
                state.phase = Phase::Resting;
                self.second_log_bytes.store(0, Ordering::Relaxed);
                generations::remove(&self.dir, old_number, newest).map_err(from_io)?;
            }
        }
        Ok(CompactionStep::More)
    }

    /// Makes the new, empty database to which the compaction copies everything.
    fn begin(&self, state: &mut State) -> Result<(), StorageError> {
        generations::remove_others(&self.dir, state.number).map_err(from_io)?;
        let folder = generations::folder(&self.dir, state.number + 1);
        let engine = Arc::new(Engine::open(&folder, self.cache_bytes)?);
        let mut writer = self.writer();
        engine.note_log(self.log_start())?;
        let before = writer.copy.replace(Copy::new(engine));
        assert!(before.is_none(), "two compactions would write to one folder");
        state.phase = Phase::Copying;
        Ok(())
    }

    /// Copies the next entries to the new database. Returns whether all entries are copied.
    fn copy_some(&self, engine: &Engine) -> Result<bool, StorageError> {
        let mut writer = self.writer();
        let copy = writer.copy.as_mut().ok_or_else(no_copy)?;
        copy.check_failed()?;
        let found = next_entries(engine, copy.last.as_deref(), COPY_ENTRIES)?;
        found.iter().try_for_each(|(key, value)| copy.set(key, Some(value)))?;
        self.second_log_bytes.store(copy.engine.log_bytes(), Ordering::Relaxed);
        match found.last() {
            Some((last, _)) => copy.last = Some(last.to_vec()),
            None => copy.is_whole = true,
        }
        Ok(copy.is_whole)
    }

    /// Syncs the copy, without the writer's lock: otherwise writes would wait for this sync.
    fn sync_copy(&self) -> Result<(), StorageError> {
        let copy = self.writer().copy.as_ref().map(|copy| copy.engine.clone());
        copy.ok_or_else(no_copy)?.sync()
    }

    /// Uses the new database from now on. The caller must have compared all entries, and must hold the
    /// writer's lock, so that nothing is written in the meantime.
    fn take_over(&self, state: &mut State, writer: &mut Writer) -> Result<CompactionStep, StorageError> {
        let copy = writer.copy.as_ref().ok_or_else(no_copy)?;
        copy.check_failed()?;
        assert!(copy.is_whole, "a compaction must not replace the data by a copy of only a part of it");
        self.engine().check_failed()?;
        let next = copy.engine.clone();
        next.sync()?;
        let old_number = state.number;
        let number = old_number + 1;
        generations::sync(&self.dir, number).map_err(from_io)?;
        let marker = generations::create_marker(&self.dir, number).map_err(from_io);
        if matches!(marker, Err(StorageError::Full)) {
            // The old database is still the valid one, so the compaction is tried again when there is room.
            return Err(StorageError::Full);
        }
        let completed =
            marker.and_then(|marker| generations::complete(&self.dir, number, &marker).map_err(from_io));
        if let Err(error) = completed {
            // It is not known which of the two databases the next start will use. So both refuse all writes
            // until then.
            let error = StorageError::Io(format!("it is not known whether a compaction has ended: {error}"));
            next.fail(error.clone());
            return Err(self.engine().fail(error));
        }
        let before = self.engine().log_bytes();
        let after = next.log_bytes();
        if let Some(last) = &mut state.last {
            last.written = next.written();
        }
        writer.copy = None;
        let old = self.replace_engine(writer, next);
        self.unused_bytes.store(0, Ordering::Relaxed);
        self.second_log_bytes.store(before, Ordering::Relaxed);
        state.number = number;
        state.phase = Phase::Leaving { old, number: old_number };
        Ok(CompactionStep::Compacted(before, after))
    }

    /// Ends a compaction that was not finished, and removes the new database.
    fn give_up(&self, state: &mut State) {
        state.phase = Phase::Resting;
        let copy = self.writer().copy.take();
        // After a failure it may be unknown which of the two databases the next start will use. Then none may
        // be removed.
        if self.engine().check_failed().is_err() {
            return;
        }
        let number = state.number + 1;
        if copy.is_some_and(|copy| copy.engine.check_failed().is_err()) {
            // A failed database can't be closed, so its file exists until the process ends. So the file is
            // made empty, which frees the space.
            let log = generations::folder(&self.dir, number).join("db");
            let emptied = File::options().write(true).open(log).and_then(|log| log.set_len(0));
            drop(emptied);
        }
        self.second_log_bytes.store(0, Ordering::Relaxed);
        if let Err(error) = generations::remove_others(&self.dir, state.number) {
            tracing::warn!(
                target: "quoral::storage::sled::compact",
                %error,
                "the files of a failed compaction can't be removed now; the next start removes them"
            );
        }
    }
}

fn no_copy() -> StorageError {
    StorageError::Io("the copy that a compaction makes does not exist".into())
}

/// Compares the next entries after the key `after` in the old database and in the new one. Returns the last
/// key; `None` at the end.
fn compare(engine: &Engine, writer: &Writer, after: Option<&[u8]>) -> Result<Option<Vec<u8>>, StorageError> {
    let copy = writer.copy.as_ref().ok_or_else(no_copy)?;
    copy.check_failed()?;
    let original = next_entries(engine, after, COPY_ENTRIES)?;
    let copied = next_entries(&copy.engine, after, COPY_ENTRIES)?;
    if original != copied {
        return Err(StorageError::Corrupt("the copy that a compaction made differs from the data".into()));
    }
    Ok(original.last().map(|(key, _)| key.to_vec()))
}

#[cfg(test)]
#[path = "compact_tests.rs"]
mod tests;
