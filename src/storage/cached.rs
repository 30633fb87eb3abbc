//! Tries a read with the caches alone, so that the caller never waits for the disk.
//!
//! The read gets an ordinary [`Storage`], so the same code serves for this attempt and for the second one, which may wait.
//! Only gets can succeed. A scan always counts as a miss, because neither engine can say whether a range is cached.

use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};

use super::{Batch, Storage, StorageError, Visit};

/// Runs `read` on what `storage` has in memory. Returns `None` if it has needed anything else, even if it has ignored that
/// error. So `read` must have no effect that a failure of the storage would make wrong, such as a line in the log.
pub fn attempt<T>(storage: &dyn Storage, read: impl FnOnce(&dyn Storage) -> T) -> Option<T> {
    let caches = Caches { storage, has_missed: AtomicBool::new(false) };
    let result = read(&caches);
    (!caches.has_missed.into_inner()).then_some(result)
}

struct Caches<'a> {
    storage: &'a dyn Storage,
    has_missed: AtomicBool,
}

impl Caches<'_> {
    fn miss<T>(&self) -> Result<T, StorageError> {
        self.has_missed.store(true, Ordering::Relaxed);
        Err(StorageError::NotCached)
    }
}

impl Storage for Caches<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        if self.has_missed.load(Ordering::Relaxed) {
            return self.miss();
        }
        match self.storage.get_cached(key) {
            Err(StorageError::NotCached) => self.miss(),
            found => found,
        }
    }

    fn scan(&self, _: Bound<&[u8]>, _: Bound<&[u8]>, _: bool, _: Visit<'_>) -> Result<(), StorageError> {
        self.miss()
    }

    fn write(&self, _: &Batch) -> Result<(), StorageError> {
        self.miss()
    }

    fn check_room(&self, bytes: u64) -> Result<(), StorageError> {
        self.storage.check_room(bytes)
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.miss()
    }

    fn disk_bytes(&self) -> u64 {
        self.storage.disk_bytes()
    }
}
