//! Tries a read with the caches alone, so that the caller never waits for the disk.
//!
//! The read gets an ordinary [`Storage`], so the same code serves for this attempt and for the second one, which may wait.
//! The page cache counts as a cache. A long scan is a miss even if it needs no disk, because it would hold up its thread too.

use std::ops::Bound;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use super::{Batch, Storage, StorageError, Visit};

/// A scanned key counts with this many more bytes, for the work that does not depend on its size.
const KEY_COST_BYTES: usize = 128;

/// Runs `read` on what `storage` has in memory. Returns `None` if it has needed anything else, even if it has ignored that
/// error. So `read` must have no effect that a failure of the storage would make wrong, such as a line in the log.
/// All its scans together may visit about `scan_bytes` bytes.
pub fn attempt<T>(
    storage: &dyn Storage,
    scan_bytes: usize,
    read: impl FnOnce(&dyn Storage) -> T,
) -> Option<T> {
    let caches = Caches { storage, has_missed: AtomicBool::new(false), scan_bytes: scan_bytes.into() };
    let result = read(&caches);
    (!caches.has_missed.into_inner()).then_some(result)
}

struct Caches<'a> {
    storage: &'a dyn Storage,
    has_missed: AtomicBool,
    /// What is left for scans.
    scan_bytes: AtomicUsize,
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

    fn scan(
        &self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        reverse: bool,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        let mut left = self.scan_bytes.load(Ordering::Relaxed);
        if left == 0 || self.has_missed.load(Ordering::Relaxed) {
            return self.miss();
        }
        let scanned = self.storage.scan_cached(from, to, reverse, &mut |key, value| {
            left = left.saturating_sub(KEY_COST_BYTES + key.len() + value.len());
            left > 0 && visit(key, value)
        });
        self.scan_bytes.store(left, Ordering::Relaxed);
        // Whoever deals with a failed scan needs `Storage::upkeep`, which an attempt lacks.
        if left == 0 || scanned.is_err() { self.miss() } else { Ok(()) }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::memory::MemoryStorage;
    use crate::storage::span::Span;

    #[test]
    fn a_scan_is_a_miss_if_it_is_long_or_fails() {
        let storage = MemoryStorage::new();
        let mut batch = Batch::new();
        (0..10).for_each(|number| batch.put([number], [0; 100]));
        storage.write(&batch).expect("written");
        let keys_within = |scan_bytes| {
            attempt(&storage, scan_bytes, |storage| {
                let mut keys = 0;
                let _ = storage.scan(Bound::Unbounded, Bound::Unbounded, false, &mut |_, _| {
                    keys += 1;
                    true
                });
                keys
            })
        };
        assert_eq!([0, 2_000, 3_000].map(keys_within), [None, None, Some(10)]);
        storage.lose(&Span::through(&[5], &[5]), Vec::new());
        assert_eq!(keys_within(3_000), None);
    }
}
