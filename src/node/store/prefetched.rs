//! The storage as the writer sees it. In an attempt it never waits for the disk (`attempt.rs`). On the commit thread a get first looks
//! among the values that `prefetch.rs` has read for the group.
//!
//! The caches of the engine are not enough for this. They may not keep large values, or that a key does not exist.
//!
//! Invariant: a write removes the values of its keys, so a job sees the writes of the jobs before it.

use std::collections::HashMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::attempt;
use crate::storage::upkeep::Upkeep;
use crate::storage::{Batch, DeferredPeek, Peeked, PreparedTable, Reach, Storage, StorageError, Visit};
use crate::types::disk::DiskSpace;

/// The results of gets and peeks, by key.
pub(super) type Values = HashMap<Vec<u8>, Option<Peeked>, foldhash::fast::RandomState>;

pub(super) struct Prefetched {
    pub storage: Arc<dyn Storage>,
    /// Must be emptied after each group, because attempts and the drop of a range don't look here.
    pub values: Mutex<Values>,
    /// Whether a get leaves its value here, because an index reads the old record a second time.
    pub is_read_twice: AtomicBool,
}

impl Prefetched {
    pub fn new(storage: Arc<dyn Storage>) -> Prefetched {
        Prefetched { storage, values: Mutex::default(), is_read_twice: false.into() }
    }

    fn known(&self, key: &[u8]) -> Option<Option<Peeked>> {
        match self.is_read_twice.load(Ordering::Relaxed) {
            true => self.values.lock().get(key).cloned(),
            false => self.values.lock().remove(key),
        }
    }
}

impl Storage for Prefetched {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        if !attempt::may_wait() {
            return attempt::step(|| self.storage.get_cached(key));
        }
        match self.known(key) {
            Some(None) => Ok(None),
            Some(Some(Peeked::Value(value))) => Ok(Some(value)),
            Some(Some(Peeked::Head(_))) | None => self.storage.get(key),
        }
    }

    fn peek(&self, key: &[u8], reach: Reach) -> Result<Option<Peeked>, StorageError> {
        if !attempt::may_wait() {
            return attempt::step(|| self.storage.peek(key, Reach::Memory));
        }
        self.known(key).map_or_else(|| self.storage.peek(key, reach), Ok)
    }

    fn defer_peek(&self, key: &[u8]) -> Option<DeferredPeek> {
        let is_prefetched = attempt::may_wait() && self.values.lock().contains_key(key);
        if is_prefetched { None } else { self.storage.defer_peek(key) }
    }

    fn add_table(&self, table: PreparedTable) -> Result<Option<Vec<Vec<u8>>>, StorageError> {
        attempt::needs_commit_thread()?;
        self.values.lock().clear();
        self.storage.add_table(table)
    }

    fn write(&self, batch: &Batch) -> Result<(), StorageError> {
        if !attempt::may_wait() {
            return attempt::step(|| {
                self.storage.try_write(batch)?.then_some(()).ok_or(StorageError::NotCached)
            });
        }
        let mut values = self.values.lock();
        if !values.is_empty() {
            batch.writes.iter().for_each(|write| drop(values.remove(write.key())));
        }
        drop(values);
        self.storage.write(batch)
    }

    fn get_cached(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.storage.get_cached(key)
    }

    fn scan(
        &self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        reverse: bool,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        attempt::needs_commit_thread()?;
        self.storage.scan(from, to, reverse, visit)
    }

    fn check_room(&self, bytes: u64) -> Result<(), StorageError> {
        self.storage.check_room(bytes)
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.storage.sync()
    }

    fn disk_bytes(&self) -> u64 {
        self.storage.disk_bytes()
    }

    fn disk_space(&self) -> Option<DiskSpace> {
        self.storage.disk_space()
    }

    fn sync_takes(&self) -> Duration {
        self.storage.sync_takes()
    }

    fn upkeep(&self) -> Option<&dyn Upkeep> {
        self.storage.upkeep()
    }
}
