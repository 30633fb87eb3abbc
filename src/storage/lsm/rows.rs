//! The *row cache*: the values of keys that were used lately.
//!
//! To find a key in the tables, a get asks a filter in each of them, and searches an index and a block. That takes long even
//! if all of this is in memory. The row cache finds the value with one search in a hash table. It also helps the writes
//! that must read their key first. The engine `sled` uses it too, because its own cache can't be asked without a read.
//!
//! Invariant: when [`Rows::update`] has returned, the cache has no older value of these keys, and will not get one.

use std::hash::BuildHasher as _;
use std::ops::RangeInclusive;

use foldhash::quality::RandomState;
use parking_lot::RwLock;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};

use crate::storage::StorageError;
use crate::storage::engine::Entry;
use crate::storage::span::Span;

/// The most bytes that a key and its value may have in the row cache. Larger values are left to the cache of blocks.
const ROW_BYTES_MAX: usize = 4 << 10;
/// The memory for caches is divided by this number to get the size of the row cache. The engine's other cache gets the rest.
pub(in crate::storage) const ROW_CACHE_PART: u64 = 3;
/// About how many bytes the cache needs for an entry, besides its key and value.
const OVERHEAD_BYTES: u64 = 160;
/// The cache has a shard for about this many bytes. A thread of low priority may hold the lock of one while its hash table doubles, and
/// with a few large shards that stopped requests for a tenth of a second.
const SHARD_BYTES: u64 = 2 << 20;
/// Each update asks all shards for their size.
const SHARDS: RangeInclusive<u64> = 8..=1_024;

/// Weighs an entry by the memory that it takes.
#[derive(Clone)]
struct ByBytes;

impl Weighter<u64, Entry> for ByBytes {
    fn weight(&self, _: &u64, entry: &Entry) -> u64 {
        entry.bytes() as u64 + OVERHEAD_BYTES
    }
}

/// The row cache of one engine.
pub(in crate::storage) struct Rows {
    /// The entries by the hashes of their keys. Two keys with the same hash push each other out.
    cache: Cache<u64, Entry, ByBytes>,
    hasher: RandomState,
    /// How many updates have begun. A value that was read before an update may be outdated, so it is not cached.
    updates: RwLock<u64>,
}

impl Rows {
    /// Makes a cache that takes about `bytes` bytes of memory.
    pub fn new(bytes: u64) -> Rows {
        let entries = usize::try_from(bytes / (2 * OVERHEAD_BYTES)).unwrap_or(usize::MAX);
        let shards = (bytes / SHARD_BYTES).clamp(*SHARDS.start(), *SHARDS.end()) as usize;
        let mut options = OptionsBuilder::new();
        options.estimated_items_capacity(entries).weight_capacity(bytes).shards(shards);
        let options = options.build().expect("both capacities are set");
        Rows {
            cache: Cache::with_options(options, ByBytes, Default::default(), DefaultLifecycle::default()),
            hasher: RandomState::default(),
            updates: RwLock::default(),
        }
    }

    /// The value of `key`, if it is cached.
    pub fn cached(&self, key: &[u8]) -> Option<Vec<u8>> {
        let entry = self.cache.get(&self.hasher.hash_one(key)).filter(|entry| entry.key() == key)?;
        entry.value().map(<[u8]>::to_vec)
    }

    /// Returns the value of `key`. If it is not cached, calls `read`, which must look into the newest tables.
    pub fn get(
        &self,
        key: &[u8],
        read: impl FnOnce() -> Result<Option<Vec<u8>>, StorageError>,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        if let Some(value) = self.cached(key) {
            return Ok(Some(value));
        }
        let updates = || self.updates.read();
        let updates_before = *updates();
        let found = read()?;
        if let Some(value) = found.as_ref().filter(|value| key.len() + value.len() <= ROW_BYTES_MAX) {
            // The lock is held during the insert. So an update that begins later finds the entry, and replaces it.
            let updates_now = updates();
            if *updates_now == updates_before {
                self.cache.insert(self.hasher.hash_one(key), Entry::with_value(key, value));
            }
        }
        Ok(found)
    }

    /// Readers must already miss the keys of the spans in the tables.
    pub fn forget(&self, spans: &[Span]) {
        *self.updates.write() += 1;
        match spans {
            [span] => self.cache.retain(|_, entry| !span.contains(entry.key())),
            _ => self.cache.clear(),
        }
    }

    pub fn clear(&self) {
        *self.updates.write() += 1;
        self.cache.clear();
    }

    /// Replaces the cached values of these keys. The other keys are added while the cache has free room, because what was just
    /// written is often read soon. Readers must already find the new entries in the tables. Only one update may run at a time.
    pub fn update(&self, entries: &[Entry]) {
        *self.updates.write() += 1;
        let mut room = self.cache.capacity().saturating_sub(self.cache.weight());
        for entry in entries {
            let hash = self.hasher.hash_one(entry.key());
            if entry.value().is_none() || entry.bytes() > ROW_BYTES_MAX {
                self.cache.remove(&hash);
            } else if self.cache.replace(hash, entry.clone(), true).is_err() && room > 0 {
                room = room.saturating_sub(ByBytes.weight(&hash, entry));
                self.cache.insert(hash, entry.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Write;

    /// Gets the key `k` from tables that have `stored`.
    fn get(rows: &Rows, stored: Option<&[u8]>) -> Option<Vec<u8>> {
        rows.get(b"k", || Ok(stored.map(<[u8]>::to_vec))).expect("the read does not fail")
    }

    #[test]
    fn a_value_that_was_read_is_not_read_again_and_follows_updates() {
        let rows = Rows::new(1 << 20);
        get(&rows, Some(b"old"));
        assert_eq!(get(&rows, None), Some(b"old".to_vec()));
        rows.update(&[Entry::with_value(b"k", b"new")]);
        assert_eq!(get(&rows, None), Some(b"new".to_vec()));
    }

    #[test]
    fn written_values_are_cached_but_many_of_them_do_not_push_out_what_was_read() {
        let rows = Rows::new(1 << 20);
        get(&rows, Some(b"read"));
        let written = |number: u32| Entry::with_value(&number.to_be_bytes(), b"written");
        rows.update(&(0..50_000).map(written).collect::<Vec<_>>());
        let cached = |number| rows.get(written(number).key(), || Ok(None)).expect("the read does not fail");
        assert_eq!([0, 49_999].map(cached), [Some(b"written".to_vec()), None]);
        assert_eq!(get(&rows, None), Some(b"read".to_vec()));
    }

    #[test]
    fn the_shards_of_a_large_cache_stay_small() {
        let rows = Rows::new(1 << 30);
        assert_eq!(rows.cache.shard_capacity(), SHARD_BYTES);
    }

    #[test]
    fn a_delete_or_a_large_value_removes_the_cached_one() {
        let large = vec![7; ROW_BYTES_MAX];
        for entry in [Entry::new(&Write::Delete(b"k".to_vec())), Entry::with_value(b"k", &large)] {
            let rows = Rows::new(1 << 20);
            get(&rows, Some(b"old"));
            rows.update(std::slice::from_ref(&entry));
            assert_eq!(get(&rows, entry.value()).as_deref(), entry.value());
            assert_eq!(get(&rows, None), None, "nothing is cached now");
        }
    }

    #[test]
    fn a_value_that_was_replaced_during_its_read_is_not_cached() {
        let rows = Rows::new(1 << 20);
        let slow_read = || {
            rows.update(&[Entry::with_value(b"k", b"new")]);
            Ok(Some(b"old".to_vec()))
        };
        rows.get(b"k", slow_read).expect("the read does not fail");
        assert_eq!(get(&rows, Some(b"new")), Some(b"new".to_vec()));
    }
}
