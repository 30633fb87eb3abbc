//! Makes the buffer of the log durable, and freezes the active table when it is large enough.
//!
//! A sync takes the buffer away and leaves an empty one. So writes go on while it waits for the disk, and the next sync has them all.
//! Only a freeze stops the writes, because each write of a frozen table must be durable, and in an older segment than the next ones.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::MutexGuard;

use super::Logged;
use super::files::Log;
use super::segment::Segment;
use super::tables::Tables;
use crate::storage::StorageError;
use crate::storage::engine::Engine;

/// After its sync a buffer keeps at most this much memory. Large values or a transfer can make it as large as a segment.
const KEPT_BUFFER_BYTES: usize = 2 << 20;

/// Says whether a sync freezes the active table only if it is large, or at any size. It never freezes an empty table, or a second one.
#[derive(Clone, Copy)]
enum Freeze {
    WhenDue,
    Now,
}

impl<E: Engine + ?Sized> Logged<E> {
    /// Freezes the active table although it is small, so that [`Logged::flush`] moves it to the engine. Call this from time to
    /// time when the disk is full: the engine can free space only when it knows what was deleted.
    pub fn freeze_now(&self) -> Result<(), StorageError> {
        self.sync_and_freeze(Freeze::Now)
    }

    /// See [`crate::storage::Storage::sync`].
    pub(super) fn sync_log(&self) -> Result<(), StorageError> {
        self.sync_and_freeze(Freeze::WhenDue)
    }

    fn sync_and_freeze(&self, freeze: Freeze) -> Result<(), StorageError> {
        let mut records = self.syncing.lock();
        let mut log = self.log.lock();
        // The sync of another thread may have failed while this one waited. A second try would leave a hole, and report success.
        self.check_failed()?;
        let mut synced = sync_beside_writes(&mut log, &mut records);
        if synced.is_ok() && self.is_freeze_due(&log, freeze) {
            // A write that has failed meanwhile may have left the log in doubt.
            self.check_failed()?;
            synced = sync_alone(&mut log, &mut records).and_then(|()| self.freeze(&mut log));
        }
        self.log_bytes.store(log.bytes(), Ordering::Relaxed);
        synced.map_err(|error| self.fail(error))
    }

    fn is_freeze_due(&self, log: &Log, freeze: Freeze) -> bool {
        // Half of the segment stays free, so that there is room for more groups of writes. If the next segment is not made yet,
        // the background task gets more time for it. Otherwise the writes would wait until it is made.
        let least = match freeze {
            Freeze::WhenDue if log.free.is_empty() => self.last_bytes(log),
            Freeze::WhenDue => self.last_bytes(log) / 2,
            Freeze::Now => 0,
        };
        let written = log.live.last().map_or(0, Segment::used);
        let Tables { active, frozen, .. } = &*self.read_tables();
        frozen.is_none() && !active.is_empty() && written.max(active.bytes as u64) >= least
    }

    fn freeze(&self, log: &mut Log) -> Result<(), StorageError> {
        assert!(log.buffer.is_empty(), "the engine would get writes that the log can still lose");
        if let Some(last) = log.live.last_mut() {
            last.close()?;
        }
        let (first_segment, shares_segment) = match (self.extend(log), log.live.last()) {
            (Ok(number), _) => (number, false),
            // The log goes on in the old segment until there is room for another.
            (Err(StorageError::Full), Some(last)) => (last.number, true),
            (Err(error), _) => return Err(error),
        };
        let mut tables = self.change_tables();
        let mut next = tables.active.successor(first_segment);
        next.shares_segment = shares_segment;
        let frozen = std::mem::replace(&mut tables.active, next);
        tables.frozen = Some(Arc::new(frozen));
        Ok(())
    }
}

/// Syncs the buffer, and unlocks the log while it waits for the disk. So the buffer may have new records afterwards.
fn sync_beside_writes(log: &mut MutexGuard<'_, Log>, records: &mut Vec<u8>) -> Result<(), StorageError> {
    let Some(mut sync) = log.begin_sync(records) else { return Ok(()) };
    MutexGuard::unlocked(log, || sync.write(records).map(|()| empty(records)))?;
    log.end_sync(sync);
    Ok(())
}

/// Syncs the buffer, which then stays empty.
fn sync_alone(log: &mut Log, records: &mut Vec<u8>) -> Result<(), StorageError> {
    let Some(mut sync) = log.begin_sync(records) else { return Ok(()) };
    sync.write(records)?;
    empty(records);
    log.end_sync(sync);
    Ok(())
}

fn empty(records: &mut Vec<u8>) {
    records.clear();
    records.shrink_to(KEPT_BUFFER_BYTES);
}
