//! Adds batches to the buffer of the log and to the active table.
//!
//! That usually needs only memory. A write must wait for the disk if the log has no file or no room for it, or if the flush is behind.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::files::{self, Log};
use super::{FlushStep, Logged};
use crate::storage::engine::Engine;
use crate::storage::{Batch, Storage as _, StorageError};

/// How many entries each write moves to the engine while the background task is too slow.
const HELP_ENTRIES: usize = 4;
/// Whoever holds the lock of the log for longer than this probably waits for the disk.
const LOCK_WAIT: Duration = Duration::from_micros(100);

/// What the log needs before it can take a batch.
enum Lack {
    Files,
    /// The last segment must grow by this many bytes.
    Bytes(u64),
}

impl<E: Engine + ?Sized> Logged<E> {
    /// See [`crate::storage::Storage::try_write`].
    pub(super) fn write_at_once(&self, batch: &Batch) -> Result<bool, StorageError> {
        if batch.is_empty() {
            return Ok(true);
        }
        self.check_failed()?;
        if self.engine.may_check_wait() {
            return Ok(false);
        }
        self.engine.check(batch)?;
        let Some(mut log) = self.log.try_lock_for(LOCK_WAIT) else { return Ok(false) };
        let (waiting, most) = (self.waiting(&log), self.last_bytes(&log));
        let is_behind = waiting >= most || (waiting >= most / 2 && self.has_entries_to_move());
        Ok(!is_behind && self.add(&mut log, batch).is_ok())
    }

    /// See [`crate::storage::Storage::write`].
    pub(super) fn write_patiently(&self, batch: &Batch) -> Result<(), StorageError> {
        if batch.is_empty() {
            return Ok(());
        }
        self.check_failed()?;
        self.engine.check(batch)?;
        let (waiting, most) = {
            let log = self.log.lock();
            (self.waiting(&log), self.last_bytes(&log))
        };
        // The background task holds its lock while it syncs the engine, and that needs no help.
        if waiting >= most / 2 && self.has_entries_to_move() {
            self.help_to_flush(batch.writes.len())?;
        }
        if waiting >= most {
            match self.make_room(most) {
                // The log has a little more room for deletes, which free some in the engine.
                Err(StorageError::Full) if waiting < 2 * most => {}
                made => made?,
            }
        }
        match self.append(batch) {
            Err(StorageError::Full) => {
                self.flush_all()?;
                self.append(batch)
            }
            appended => appended,
        }
    }

    fn has_entries_to_move(&self) -> bool {
        let entries = self.read_tables().frozen.as_ref().map_or(0, |frozen| frozen.len());
        self.moved.load(Ordering::Relaxed) < entries
    }

    /// Helps the background task if more is written than it moves to the engine. Each write then moves a few entries, so that
    /// none has to wait until all are moved.
    fn help_to_flush(&self, writes: usize) -> Result<(), StorageError> {
        let mut flushed = self.flushed.lock();
        let frozen = self.read_tables().frozen.clone();
        match frozen.map_or(Ok(()), |frozen| self.move_entries(&frozen, &mut flushed, HELP_ENTRIES * writes))
        {
            // There is still room in the log.
            Err(StorageError::Full) => Ok(()),
            moved => moved,
        }
    }

    /// Moves what waits to the engine, so that the log does not become longer than `most` bytes.
    fn make_room(&self, most: u64) -> Result<(), StorageError> {
        while self.flush_step()? == FlushStep::More {}
        self.sync()?;
        // Without room for another segment the log goes on in the old one, until the engine has everything.
        let waiting = self.waiting(&self.log.lock());
        if waiting >= most { self.flush_all() } else { Ok(()) }
    }

    /// Adds a batch, and makes the files and the room that the log needs for it. If the disk has no room, nothing has changed.
    fn append(&self, batch: &Batch) -> Result<(), StorageError> {
        if self.add(&mut self.log.lock(), batch).is_ok() {
            return Ok(());
        }
        // A file may be synced when it grows. If two syncs of it overlapped, Linux would report a failure to only one of them.
        let _no_sync = self.syncing.lock();
        self.check_failed()?;
        let mut log = self.log.lock();
        loop {
            match self.add(&mut log, batch) {
                Ok(()) => return Ok(()),
                Err(Lack::Files) => self.make_files(&mut log)?,
                Err(Lack::Bytes(missing)) => self.grow(&mut log, missing)?,
            }
        }
    }

    /// Adds a batch to the buffer and to the active table, if the files of the log have room for it.
    fn add(&self, log: &mut Log, batch: &Batch) -> Result<(), Lack> {
        let Log { live, buffer, mark, .. } = log;
        let last = live.last().filter(|_| mark.is_some() && self.engine.log_start().is_some());
        let last = last.ok_or(Lack::Files)?;
        let before = buffer.len();
        last.encode(batch, buffer);
        let missing = last.missing(buffer.len());
        if missing > 0 {
            buffer.truncate(before);
            return Err(Lack::Bytes(missing));
        }
        self.change_tables().apply(batch);
        Ok(())
    }

    fn make_files(&self, log: &mut Log) -> Result<(), StorageError> {
        if log.live.is_empty() {
            files::make_folder(&self.dir)?;
            let first_segment = self.extend(log)?;
            self.change_tables().active.first_segment = first_segment;
        }
        if self.engine.log_start().is_none() {
            // The segment is there already. So the engine never knows of one that a crash has kept from being made.
            self.engine.persist(log.live.first().map(|first| first.number))?;
        }
        if log.mark.is_none() {
            log.make_mark(&self.dir)?;
        }
        Ok(())
    }

    fn grow(&self, log: &mut Log, missing: u64) -> Result<(), StorageError> {
        let last = log.live.last_mut().expect("only a log with files lacks bytes");
        // The last free space of the disk is for the engine, which needs it to free more. A log that is empty must take
        // the batch nevertheless.
        if !log.buffer.is_empty() || !last.is_empty() {
            self.engine.check_room_behind(0, missing)?;
        }
        last.grow(missing)
    }
}
