//! Remembers when this node last purged a dead record, and so which old hints it may still accept.
//!
//! An old hint is dangerous because its key may have been deleted since, and the tombstone purged. Then the hint
//! would bring the deleted value back. But a tombstone is purged only after every home replica has agreed to
//! it (`src/tombstone`). So a home replica that has purged nothing since the hint was written still has the
//! tombstone, if there was one. It can accept the hint, however old it is.
//!
//! That holds only for a node that was a home replica all that time. A new owner has not seen the purges of the owners before
//! it, so it also refuses an old hint that was written before it began to count for the partition.
//!
//! Invariants:
//! 1. The stored time is on the disk before the record is purged: it is written first, and the disk keeps
//!    writes in their order.
//! 2. The stored time never gets smaller, even if the clock is set back.
//! 3. If the time is not known, the node behaves as if it had just purged something. This is so for data of
//!    older versions, and after a disk was lost: nobody knows what the lost disk had purged.

use crate::storage::{Batch, Storage, schema};
use crate::types::time::WallMs;

/// When this node last purged a dead record. Returns the greatest possible time if that is not known.
pub fn last_purge(storage: &dyn Storage) -> WallMs {
    let key = schema::meta_key(schema::META_PURGED);
    let stored = storage.get(&key).ok().flatten();
    let body = stored.as_ref().and_then(|value| schema::open(&key, value).ok());
    let time = body.and_then(|body| body.try_into().ok()).map(u64::from_be_bytes);
    time.map_or(WallMs(u64::MAX), WallMs)
}

/// Adds the time of the last purge to a batch.
pub fn store(at: WallMs, batch: &mut Batch) {
    let key = schema::meta_key(schema::META_PURGED);
    let value = schema::seal(&key, &at.0.to_be_bytes());
    batch.put(key, value);
}

/// The batch that must be written before a record is purged at the time `now`. It is empty if a later time is
/// stored already.
pub fn before_purge(storage: &dyn Storage, now: WallMs) -> Batch {
    let mut batch = Batch::new();
    if last_purge(storage) < now {
        store(now, &mut batch);
    }
    batch
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::memory::MemoryStorage;

    #[test]
    fn the_time_only_grows_and_an_unknown_one_stays_unknown() {
        let storage = MemoryStorage::default();
        assert_eq!(last_purge(&storage), WallMs(u64::MAX));
        assert!(before_purge(&storage, WallMs(5)).is_empty(), "a time that is not known stays unknown");
        let mut first = Batch::new();
        store(WallMs(0), &mut first);
        storage.write(&first).expect("written");
        for (now, expected) in [(5, 5), (4, 5), (5, 5), (9, 9)] {
            storage.write(&before_purge(&storage, WallMs(now))).expect("written");
            assert_eq!(last_purge(&storage), WallMs(expected), "after a purge at {now}");
        }
    }
}
