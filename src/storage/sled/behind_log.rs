//! `sled` as the engine behind the commit log.

use std::sync::atomic::Ordering;

use super::large::INLINE_BYTES_MAX;
use super::{SledStorage, check_key};
use crate::storage::engine::{Engine, Entry, VisitEntry};
use crate::storage::span::Bounds;
use crate::storage::{Batch, Reach, Storage as _, StorageError};
use crate::types::disk::DiskSpace;

impl Engine for SledStorage {
    fn read(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.rows.get(key, || self.get(key))
    }

    fn read_cached(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.rows.get(key, || Err(StorageError::NotCached))
    }

    fn read_range(
        &self,
        (from, to): Bounds<'_>,
        reverse: bool,
        reach: Reach,
        visit: VisitEntry<'_>,
    ) -> Result<(), StorageError> {
        match reach {
            Reach::Memory => Err(StorageError::NotCached),
            Reach::Disk => self.scan(from, to, reverse, &mut |key, value| visit(key, Some(value))),
        }
    }

    fn check(&self, batch: &Batch) -> Result<(), StorageError> {
        batch.writes.iter().try_for_each(|write| check_key(write.key()))?;
        let engine = self.engine();
        engine.check_failed()?;
        batch.writes.iter().try_for_each(|write| SledStorage::check_readable(&engine, write.key()))
    }

    fn may_check_wait(&self) -> bool {
        self.engine().is_unreadable()
    }

    fn check_room_behind(&self, waiting: u64, bytes: u64) -> Result<(), StorageError> {
        // The engine reuses the space of deleted entries before its log grows. Large values always need space
        // for new files.
        let is_inline = bytes <= INLINE_BYTES_MAX as u64;
        let fits_the_log =
            || Ok(is_inline && self.unused_bytes.load(Ordering::Relaxed) > self.room()?.reserve() + waiting);
        let fits = self.engine().has_room(waiting, bytes)? || fits_the_log()?;
        if fits { Ok(()) } else { Err(StorageError::Full) }
    }

    fn store(&self, entry: &Entry) -> Result<(), StorageError> {
        self.write(&entry.to_batch())?;
        self.rows.update(std::slice::from_ref(entry));
        Ok(())
    }

    fn persist(&self, log_start: Option<u64>) -> Result<(), StorageError> {
        // A compaction may be making a copy, which replaces the engine later.
        let writer = self.writer();
        if let Some(copy) = &writer.copy {
            copy.engine.note_log(log_start)?;
        }
        self.engine().note_log(log_start)?;
        self.log_start.store(log_start.unwrap_or(0), Ordering::Relaxed);
        drop(writer);
        self.sync()
    }

    fn log_start(&self) -> Option<u64> {
        Some(self.log_start.load(Ordering::Relaxed)).filter(|number| *number > 0)
    }

    fn file_bytes(&self) -> u64 {
        self.disk_bytes()
    }

    fn space(&self) -> Option<DiskSpace> {
        self.disk_space()
    }
}
