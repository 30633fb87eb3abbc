//! Reads the stamps of the stored records after a start, to fill the stamp cache.
//!
//! Without this, the first put of each key after a start would have to read the old record. A node with millions of keys would
//! be slow for hours. It is much cheaper to read all records once, in the order in which they are stored.
//!
//! Damaged records are left out. So a write to such a key still reads the record, and finds the damage.
//!
//! Caveat: the load reads a limited number of bytes. If the node has more data, the keys of the last partitions are not loaded.

use std::ops::Bound;

use super::stored::{self, Stored};
use crate::storage::{Storage, StorageError, schema};
use crate::version::record::{LwwOrder, Record};

/// The load reads at most this many bytes of keys and values for each byte of the cache. That fills the cache if values have
/// about 100 bytes. With much larger values, a stamp is not worth the reading of its record.
const READ_PER_CACHE_BYTE: u64 = 8;
/// A step ends after this many records, or after [`STEP_BYTES`] bytes. So it takes about a millisecond.
const STEP_RECORDS: usize = 1_024;
const STEP_BYTES: u64 = 256 << 10;

/// How far the load is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StampLoad {
    /// The storage key at which the next step begins.
    from: Vec<u8>,
    /// How many more bytes the load may read.
    bytes_left: u64,
}

/// What one step of the load has read.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StampStep {
    /// The storage keys of the `lww` records, and their versions.
    pub versions: Vec<(Vec<u8>, LwwOrder)>,
    /// The rest of the load; `None` if it has ended.
    pub rest: Option<StampLoad>,
}

impl StampLoad {
    /// Begins the load of a cache that has `cache_bytes` bytes. Returns `None` if the cache is switched off.
    pub fn begin(cache_bytes: u64) -> Option<StampLoad> {
        StampLoad::at(vec![schema::RECORD_TAG], READ_PER_CACHE_BYTE * cache_bytes)
    }

    fn at(from: Vec<u8>, bytes_left: u64) -> Option<StampLoad> {
        (bytes_left > 0).then_some(StampLoad { from, bytes_left })
    }

    /// Reads the next records. Returns an error if the storage can't be read.
    pub fn step(&self, storage: &dyn Storage) -> Result<StampStep, StorageError> {
        let mut versions = Vec::new();
        let (mut records, mut bytes, mut next) = (0, 0, None);
        let end = [schema::RECORD_TAG + 1];
        storage.scan(Bound::Included(&self.from), Bound::Excluded(&end), false, &mut |key, value| {
            let stored = stored::decode(key, value);
            if records >= STEP_RECORDS || bytes >= STEP_BYTES {
                let has_siblings = matches!(stored, Ok(Stored { record: Record::Siblings(_), .. }));
                next = if has_siblings { end_of_keyspace(key) } else { Some(key.to_vec()) };
                return false;
            }
            records += 1;
            bytes += (key.len() + value.len()) as u64;
            if let Ok(Stored { line: None, record: Record::Lww(version) }) = stored {
                versions.push((key.to_vec(), version.order()));
            }
            true
        })?;
        let rest = next.and_then(|from| StampLoad::at(from, self.bytes_left.saturating_sub(bytes)));
        Ok(StampStep { versions, rest })
    }
}

/// The first storage key after all records that have the same partition and keyspace as this one. The cache has no use for
/// keyspaces with `siblings`, so the load skips them.
fn end_of_keyspace(storage_key: &[u8]) -> Option<Vec<u8>> {
    let (partition, keyspace) = schema::split_range(storage_key)?;
    schema::prefix_end(&schema::range_prefix(partition, keyspace))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::storage::Batch;
    use crate::storage::memory::MemoryStorage;
    use crate::types::ids::{Birth, Incarnation, KeyspaceId, NodeId, PartitionId};
    use crate::types::key::Key;
    use crate::version::codec;
    use crate::version::dvv::{Actor, Context, Dot};
    use crate::version::hlc::Stamp;
    use crate::version::record::{LwwVersion, Payload, Sibling};

    fn lww(stamp: u64, value_bytes: usize) -> Record {
        let payload = Payload::Value(vec![7; value_bytes].into());
        Record::Lww(LwwVersion {
            stamp: Stamp(stamp),
            node: NodeId(1),
            payload,
            expires_at: None,
            request: None,
        })
    }

    /// Stores `count` records in a keyspace, and returns their storage keys.
    fn store(
        storage: &MemoryStorage,
        keyspace: u32,
        count: u64,
        record: impl Fn(u64) -> Record,
    ) -> Vec<Vec<u8>> {
        let store_one = |number: u64| {
            let key = Key::new(number.to_string(), "").expect("a valid key");
            let key = schema::record_key(PartitionId(1), KeyspaceId(keyspace), &key);
            let mut batch = Batch::new();
            batch.put(key.clone(), stored::encode(&key, None, &codec::encode_record(&record(number))));
            storage.write(&batch).expect("written");
            key
        };
        (0..count).map(store_one).collect()
    }

    /// Makes all steps of a load. Returns the versions that it has read, and the number of steps.
    fn load(storage: &MemoryStorage, cache_bytes: u64) -> (BTreeMap<Vec<u8>, LwwOrder>, usize) {
        let mut all = BTreeMap::new();
        let next = |load: &StampLoad| {
            let StampStep { versions, rest } = load.step(storage).expect("readable");
            all.extend(versions);
            rest
        };
        let steps = std::iter::successors(StampLoad::begin(cache_bytes), next).count();
        (all, steps)
    }

    #[test]
    fn all_stamps_are_loaded_in_steps() {
        let storage = MemoryStorage::default();
        let keys = store(&storage, 1, 3 * STEP_RECORDS as u64, |number| lww(number, 10));
        let expected = keys.into_iter().zip((0..).map(|number| (Stamp(number), NodeId(1)))).collect();
        assert_eq!(load(&storage, 1 << 20), (expected, 3));
    }

    #[test]
    fn a_damaged_record_is_left_out() {
        let storage = MemoryStorage::default();
        let keys = store(&storage, 1, 2, |_| lww(5, 10));
        let mut value = storage.get(&keys[0]).expect("readable").expect("stored");
        *value.last_mut().expect("not empty") ^= 1;
        let mut batch = Batch::new();
        batch.put(keys[0].clone(), value);
        storage.write(&batch).expect("written");
        assert_eq!(Vec::from_iter(load(&storage, 1 << 20).0.into_keys()), keys[1..]);
    }

    #[test]
    fn a_large_keyspace_with_siblings_is_skipped() {
        let storage = MemoryStorage::default();
        let actor = Actor { node: NodeId(1), incarnation: Incarnation(1), birth: Birth(1) };
        let sibling = Sibling {
            dot: Dot { actor, counter: 1 },
            past: Context::new(),
            request: None,
            stamp: Stamp(5),
            payload: Payload::Tombstone,
            expires_at: None,
        };
        store(&storage, 1, 5 * STEP_RECORDS as u64, |_| Record::Siblings(vec![sibling.clone()]));
        let keys = store(&storage, 2, 1, |_| lww(5, 10));
        let (versions, steps) = load(&storage, 1 << 20);
        assert_eq!((Vec::from_iter(versions.into_keys()), steps), (keys, 2));
    }

    #[test]
    fn the_load_reads_only_as_much_as_the_size_of_the_cache_allows() {
        let storage = MemoryStorage::default();
        store(&storage, 1, 10, |_| lww(5, 300 << 10));
        for (cache_bytes, loaded) in [(0, 0), (100 << 10, 3), (1 << 20, 10)] {
            assert_eq!(load(&storage, cache_bytes).0.len(), loaded, "{cache_bytes} bytes");
        }
    }
}
