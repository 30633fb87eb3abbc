//! The *warm-up* reads the stored records after a start, to fill the stamp cache.
//!
//! Without it, the first put of each key after a start would have to read the old record. A node with millions of keys would
//! stay slow until most of them were written again. It is much cheaper to read all records once, in the order in which they
//! are stored.
//!
//! Rules:
//! 1. A damaged record is left out. So a write to its key still reads the record, and finds the damage.
//! 2. If a step ends among siblings or large values, the rest of their keyspace in that partition is skipped. The cache does
//!    not hold siblings, and reading large values costs more than their stamps save.
//! 3. If the storage can't be read, the rest of the partition is skipped.
//! 4. The warm-up reads a limited number of bytes. If the node has more data, the last partitions are left out.

use std::ops::Bound;

use super::stored::{self, Stored};
use crate::storage::{Storage, StorageError, schema};
use crate::types::ids::PartitionId;
use crate::version::record::{LwwOrder, Record};

/// The warm-up reads at most this many bytes of keys and values for each byte of the cache. That fills the cache if values
/// have about 100 bytes.
const READ_PER_CACHE_BYTE: u64 = 8;
/// A step ends after this many records, or after [`STEP_BYTES`] bytes. Each step must first search all runs of the engine.
const STEP_RECORDS: u64 = 2_048;
const STEP_BYTES: u64 = 256 << 10;
/// The records of a step are large if they have more bytes than this on average.
const LARGE_BYTES: u64 = 4 << 10;

/// The progress of the warm-up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WarmUp {
    /// The storage key at which the next step begins.
    from: Vec<u8>,
    /// How many more bytes the warm-up may read.
    bytes_left: u64,
}

/// What one step of the warm-up has read.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct WarmUpStep {
    /// The storage keys of the `lww` records, and their versions.
    pub versions: Vec<(Vec<u8>, LwwOrder)>,
    /// The error that has ended the step, if there was one.
    pub error: Option<StorageError>,
    /// The rest of the warm-up; `None` if it has ended.
    pub rest: Option<WarmUp>,
}

impl WarmUp {
    /// Begins the warm-up of a cache that has `cache_bytes` bytes. Returns `None` if the cache is switched off.
    pub fn begin(cache_bytes: u64) -> Option<WarmUp> {
        WarmUp::at(schema::partition_prefix(PartitionId(0)), READ_PER_CACHE_BYTE * cache_bytes)
    }

    fn at(from: Vec<u8>, bytes_left: u64) -> Option<WarmUp> {
        (bytes_left > 0 && from.starts_with(&[schema::RECORD_TAG])).then_some(WarmUp { from, bytes_left })
    }

    /// Reads the next records.
    pub fn step(&self, storage: &dyn Storage) -> WarmUpStep {
        let mut versions = Vec::new();
        let (mut records, mut bytes, mut last, mut is_not_lww) = (0, 0, self.from.clone(), false);
        let is_over = |records, bytes| records >= STEP_RECORDS || bytes >= STEP_BYTES;
        let end = [schema::RECORD_TAG + 1];
        let read =
            storage.scan(Bound::Included(&self.from), Bound::Excluded(&end), false, &mut |key, value| {
                let stored = stored::decode(key, value);
                is_not_lww =
                    matches!(stored, Ok(Stored { record: Record::Siblings(_) | Record::Cas(_), .. }));
                if let Ok(Stored { line: None, record: Record::Lww(version) }) = stored {
                    versions.push((key.to_vec(), version.order()));
                }
                key.clone_into(&mut last);
                records += 1;
                bytes += (key.len() + value.len()) as u64;
                !is_over(records, bytes)
            });
        let next = match read {
            Err(_) => end_of_partition(&last),
            Ok(()) if !is_over(records, bytes) => None,
            Ok(()) if is_not_lww || bytes > records * LARGE_BYTES => end_of_keyspace(&last),
            Ok(()) => Some([&last[..], &[0]].concat()),
        };
        let rest = next.and_then(|from| WarmUp::at(from, self.bytes_left.saturating_sub(bytes)));
        WarmUpStep { versions, error: read.err(), rest }
    }
}

/// The first storage key after all records that have the same partition and keyspace as this one.
fn end_of_keyspace(storage_key: &[u8]) -> Option<Vec<u8>> {
    let (partition, keyspace) = schema::split_range(storage_key)?;
    schema::prefix_end(&schema::range_prefix(partition, keyspace))
}

/// The first storage key after all records of the partition in which `at` lies. `at` need not be a whole storage key.
fn end_of_partition(at: &[u8]) -> Option<Vec<u8>> {
    let mut prefix = at.to_vec();
    prefix.resize(schema::partition_prefix(PartitionId(0)).len(), 0);
    schema::prefix_end(&prefix)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::storage::Batch;
    use crate::storage::memory::MemoryStorage;
    use crate::storage::samples::torn;
    use crate::types::ids::{ActorEpoch, Incarnation, KeyspaceId, NodeId};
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

    /// Stores `count` records in a keyspace whose partition has the same number, and returns their storage keys.
    fn store(
        storage: &MemoryStorage,
        keyspace: u16,
        count: u64,
        record: impl Fn(u64) -> Record,
    ) -> Vec<Vec<u8>> {
        let store_one = |number: u64| {
            let key = Key::new(number.to_string(), "").expect("a valid key");
            let key = schema::record_key(PartitionId(keyspace), KeyspaceId(keyspace.into()), &key);
            let mut batch = Batch::new();
            batch.put(key.clone(), stored::encode(&key, None, &codec::encode_record(&record(number))));
            storage.write(&batch).expect("written");
            key
        };
        (0..count).map(store_one).collect()
    }

    /// Makes all steps of a warm-up. Returns the versions that it has read, and the number of steps.
    fn warm_up(storage: &dyn Storage, cache_bytes: u64) -> (BTreeMap<Vec<u8>, LwwOrder>, usize) {
        let mut all = BTreeMap::new();
        let next = |progress: &WarmUp| {
            let WarmUpStep { versions, rest, .. } = progress.step(storage);
            all.extend(versions);
            rest
        };
        let steps = std::iter::successors(WarmUp::begin(cache_bytes), next).count();
        (all, steps)
    }

    #[test]
    fn all_stamps_are_read_in_steps() {
        let storage = MemoryStorage::default();
        let keys = store(&storage, 1, 3 * STEP_RECORDS - 1, |number| lww(number, 10));
        let expected = keys.into_iter().zip((0..).map(|number| (Stamp(number), NodeId(1)))).collect();
        assert_eq!(warm_up(&storage, 1 << 20), (expected, 3));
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
        assert_eq!(Vec::from_iter(warm_up(&storage, 1 << 20).0.into_keys()), keys[1..]);
    }

    #[test]
    fn a_large_keyspace_with_siblings_is_skipped() {
        let storage = MemoryStorage::default();
        let actor = Actor { node: NodeId(1), incarnation: Incarnation(1), epoch: ActorEpoch(1) };
        let sibling = Sibling {
            dot: Dot { actor, counter: 1 },
            past: Context::new(),
            request: None,
            stamp: Stamp(5),
            payload: Payload::Tombstone,
            expires_at: None,
        };
        store(&storage, 1, 5 * STEP_RECORDS, |_| Record::Siblings(vec![sibling.clone()]));
        let keys = store(&storage, 2, 1, |_| lww(5, 10));
        let (versions, steps) = warm_up(&storage, 1 << 20);
        assert_eq!((Vec::from_iter(versions.into_keys()), steps), (keys, 2));
    }

    #[test]
    fn large_values_are_skipped() {
        let storage = MemoryStorage::default();
        store(&storage, 1, 10, |_| lww(5, 300 << 10));
        let small = store(&storage, 2, 1, |_| lww(5, 10));
        let (versions, _) = warm_up(&storage, 1 << 20);
        assert_eq!((versions.len(), versions.contains_key(&small[0])), (2, true));
    }

    #[test]
    fn the_warm_up_goes_on_after_a_partition_that_can_not_be_read() {
        let storage = MemoryStorage::default();
        let keys = [1, 2, 3].map(|partition| store(&storage, partition, 1, |_| lww(5, 10)).remove(0));
        let torn = torn(storage, keys[1].clone(), keys[2].clone());
        let read = Vec::from_iter(warm_up(&torn, 1 << 20).0.into_keys());
        assert_eq!(read, [keys[0].clone(), keys[2].clone()]);
    }

    #[test]
    fn the_warm_up_reads_only_as_much_as_the_size_of_the_cache_allows() {
        let storage = MemoryStorage::default();
        store(&storage, 1, 2 * STEP_RECORDS, |_| lww(5, 10));
        for (cache_bytes, read) in [(0, 0), (1, STEP_RECORDS), (1 << 20, 2 * STEP_RECORDS)] {
            assert_eq!(warm_up(&storage, cache_bytes).0.len() as u64, read, "{cache_bytes} bytes");
        }
    }
}
