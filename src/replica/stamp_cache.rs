//! The *stamp cache* remembers which `lww` version is stored under a key. It may not have room for all keys.
//!
//! A new `lww` version replaces the stored one completely. A replica needs only the stamp and the node of the stored version.
//! They say whether the new version wins. The old digest, which must be removed from the Merkle tree, is computed from them too.
//! To read the whole record for that is slow when the data does not fit into memory. This cache needs only 24 to 48
//! bytes for a key, so it holds many more keys than a cache of whole records. The idea is that of Bitcask's key
//! directory (Sheehy and Smith 2010), but this cache need not have every key.
//!
//! Gets use it too: a replica whose cache names the coordinator's version says so, and reads nothing (`src/node/store/shown.rs`).
//!
//! The cache consists of many small hash tables, the *shards*. The hash of a key decides which shard has it.
//!
//! Invariants:
//! 1. If the cache has a key, that version is the one that was last written to the storage. So each batch that is written must
//!    be passed to [`StampCache::note`].
//! 2. A write is never refused or skipped because of the cache. If the new version does not win, the record is read.
//! 3. A version that the warm-up has read is not added if its key was written or forgotten since the read began. So the
//!    warm-up can run at the same time as the writes.
//!
//! Caveats:
//! - The cache is empty after a crash, until [`super::stamp_warm_up`] has read the stored records.
//! - It has a hash in place of each key. The chance that a search finds the entry of another key is less than 1 in 2^68.

mod saved;

use std::collections::{BTreeMap, HashMap, HashSet};

use siphasher::sip128::SipHasher13;

use super::stored;
use crate::storage::{Batch, Write, schema};
use crate::types::ids::{NodeId, TreeId};
use crate::version::hlc::Stamp;
use crate::version::record::LwwOrder;

/// The most keys in one shard. That is what a hash table with 4 096 places holds. A table of this size grows within
/// microseconds, while a single large one would stop all writes for a long time.
const SHARD_KEYS: usize = 3_584;
/// The memory of a full shard, in bytes. The hash table needs one byte of its own for each place.
const SHARD_BYTES: u64 = 4_096 * (size_of::<(KeyHash, Cached)>() as u64 + 1);
/// The most changed keys that are remembered during one step of the warm-up. With more, the result of that step is dropped.
const CHANGED_KEYS_MAX: usize = 1 << 16;

/// Ten bytes of the hash of a storage key. A shard stores them in place of the key.
type KeyHash = [u8; 10];
/// The key of SipHash, which is made for hash tables whose keys an attacker may choose.
type Secret = [u8; 16];
type Shard = HashMap<KeyHash, Cached, foldhash::fast::FixedState>;

/// A stored version. The fields have no padding between them.
#[derive(Debug, Clone, Copy)]
struct Cached {
    /// The stamp, with its highest byte first.
    stamp: [u8; 8],
    /// The position of the node in [`StampCache::nodes`].
    node: u16,
}

/// The stamp cache of one node.
#[derive(Debug)]
pub struct StampCache {
    shards: Vec<Shard>,
    /// The nodes that have made the cached versions.
    nodes: Vec<NodeId>,
    /// A random key for the hash function, so that nobody can choose two storage keys with the same hash.
    secret: Secret,
    /// The trees that were forgotten have other secrets, by their prefixes. So their old entries are never found again.
    tree_secrets: BTreeMap<Vec<u8>, Secret>,
    /// Whether a warm-up has run to its end, in this process or before the cache was saved.
    pub is_warm: bool,
    /// The keys that have changed since a step of the warm-up began to read. `None` if no step may add its result.
    changed: Option<HashSet<KeyHash, foldhash::fast::FixedState>>,
}

impl StampCache {
    /// Makes an empty cache. It grows with the number of keys, up to about `bytes` bytes. With 0 it keeps nothing.
    pub fn new(bytes: u64) -> StampCache {
        let shards = (0..bytes.div_ceil(SHARD_BYTES)).map(|_| Shard::default()).collect();
        StampCache {
            shards,
            nodes: Vec::new(),
            secret: rand::random(),
            tree_secrets: BTreeMap::new(),
            is_warm: false,
            changed: None,
        }
    }

    /// About how many bytes the cache takes when it is full.
    pub fn most_bytes(&self) -> u64 {
        self.shards.len() as u64 * SHARD_BYTES
    }

    /// The number of the shard for a key, and the hash under which the key is found there.
    fn locate(&self, storage_key: &[u8]) -> Option<(usize, KeyHash)> {
        let of_tree = storage_key.get(..schema::RANGE_BYTES).and_then(|prefix| self.tree_secrets.get(prefix));
        let hash = SipHasher13::new_with_key(of_tree.unwrap_or(&self.secret)).hash(storage_key).as_bytes();
        let (number, rest) = hash.split_first_chunk()?;
        let number = (u32::from_be_bytes(*number) as usize).checked_rem(self.shards.len())?;
        Some((number, *rest.first_chunk()?))
    }

    /// The `lww` version that is stored under a key. Returns `None` if the cache does not know it.
    pub fn get(&self, storage_key: &[u8]) -> Option<LwwOrder> {
        let (number, hash) = self.locate(storage_key)?;
        let Cached { stamp, node } = *self.shards[number].get(&hash)?;
        Some((Stamp(u64::from_be_bytes(stamp)), self.nodes[usize::from(node)]))
    }

    /// Notes the records that a batch has written or deleted.
    pub fn note(&mut self, batch: &Batch) {
        for write in batch.writes.iter().filter(|write| write.key().first() == Some(&schema::RECORD_TAG)) {
            let order = match write {
                Write::Put(_, value) => stored::lww_order(value),
                Write::Delete(_) => None,
            };
            self.change(write.key(), order);
        }
    }

    /// Forgets a key, so that the next write reads its record.
    pub fn forget(&mut self, storage_key: &[u8]) {
        self.change(storage_key, None);
    }

    /// Forgets the keys of a tree. Their entries take room until newer ones push them out.
    pub fn forget_tree(&mut self, tree: TreeId) {
        self.tree_secrets.insert(schema::range_prefix(tree.partition, tree.keyspace), rand::random());
        self.changed = None;
    }

    /// The number of entries.
    pub fn count(&self) -> usize {
        self.shards.iter().map(Shard::len).sum()
    }

    /// Forgets all keys. A range of them can't be found, because the cache has only their hashes.
    pub fn clear(&mut self) {
        self.shards.fill_with(Shard::default);
        self.is_warm = false;
        self.changed = None;
    }

    /// Notes that a step of the warm-up is about to read the storage. Only one step may run at a time.
    pub fn begin_step(&mut self) {
        self.changed = Some(HashSet::default());
    }

    /// Adds the versions that were read since [`StampCache::begin_step`], except those that may be outdated.
    pub fn end_step(&mut self, versions: &[(Vec<u8>, LwwOrder)]) {
        let Some(changed) = self.changed.take() else { return };
        for (storage_key, order) in versions {
            if let Some((number, hash)) = self.locate(storage_key).filter(|(_, hash)| !changed.contains(hash))
                && let Some(cached) = self.cached(*order)
            {
                insert(&mut self.shards[number], hash, cached);
            }
        }
    }

    /// Notes the version that is stored under a key now. With `None` the key is forgotten.
    fn change(&mut self, storage_key: &[u8], order: Option<LwwOrder>) {
        let Some((number, hash)) = self.locate(storage_key) else { return };
        self.changed.take_if(|changed| changed.len() >= CHANGED_KEYS_MAX);
        if let Some(changed) = &mut self.changed {
            changed.insert(hash);
        }
        match order.and_then(|order| self.cached(order)) {
            Some(cached) => insert(&mut self.shards[number], hash, cached),
            None => _ = self.shards[number].remove(&hash),
        }
    }

    /// The short form of a version. Returns `None` if the list of nodes is full.
    fn cached(&mut self, (stamp, node): LwwOrder) -> Option<Cached> {
        let known = self.nodes.iter().position(|known| *known == node);
        let position = u16::try_from(known.unwrap_or(self.nodes.len())).ok()?;
        if known.is_none() {
            self.nodes.push(node);
        }
        Some(Cached { stamp: stamp.0.to_be_bytes(), node: position })
    }
}

fn insert(shard: &mut Shard, hash: KeyHash, cached: Cached) {
    if let Some(before) = shard.get_mut(&hash) {
        *before = cached;
        return;
    }
    // A hash table can't always use the place of a removed key again. So a shard of the largest size can be full with
    // fewer than `SHARD_KEYS` keys. It must not grow then either.
    if shard.len() == shard.capacity() && shard.len() >= SHARD_KEYS / 2 {
        make_room(shard);
    }
    shard.insert(hash, cached);
}

/// Empties a full shard, and puts the keys with the newest stamps back. At most seven eighths of [`SHARD_KEYS`] are put back,
/// so there is room for new keys.
fn make_room(shard: &mut Shard) {
    let mut entries: Vec<_> = shard.drain().collect();
    let dropped = entries.len().saturating_sub(SHARD_KEYS / 8 * 7);
    entries.select_nth_unstable_by_key(dropped, |(_, cached)| u64::from_be_bytes(cached.stamp));
    shard.extend(entries.into_iter().skip(dropped));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::codec;
    use crate::version::record::{LwwVersion, Payload, Record};

    fn key(number: u64) -> Vec<u8> {
        [&[schema::RECORD_TAG][..], &number.to_be_bytes()].concat()
    }

    fn lww(key: &[u8], (stamp, node): LwwOrder) -> Write {
        let payload = Payload::Value("value".into());
        let record = Record::Lww(LwwVersion { stamp, node, payload, expires_at: None, request: None });
        Write::Put(key.to_vec(), stored::encode(key, None, &codec::encode_record(&record)).into())
    }

    fn note(cache: &mut StampCache, write: Write) {
        cache.note(&Batch { writes: vec![write] });
    }

    #[test]
    fn the_cache_has_the_version_that_was_written_last() {
        let mut cache = StampCache::new(1 << 20);
        for order in [(Stamp(5), NodeId(1)), (Stamp(u64::MAX), NodeId(u64::MAX)), (Stamp(0), NodeId(1))] {
            note(&mut cache, lww(&key(1), order));
            assert_eq!([1, 2].map(|number| cache.get(&key(number))), [Some(order), None]);
        }
    }

    #[test]
    fn a_key_is_forgotten_when_anything_else_is_written_to_it() {
        let (key, order) = (key(1), (Stamp(5), NodeId(1)));
        let Write::Put(_, value) = lww(&key, order) else { unreachable!("it is a put") };
        let record = stored::decode(&key, &value).expect("it was just encoded").record;
        let set_aside = |since| Write::Put(key.clone(), stored::encode_set_aside(&key, since).into());
        for other in [Write::Delete(key.clone()), set_aside(None), set_aside(Some(&record))] {
            let mut cache = StampCache::new(1 << 20);
            note(&mut cache, lww(&key, order));
            note(&mut cache, other.clone());
            assert_eq!(cache.get(&key), None, "{other:?}");
        }
    }

    #[test]
    fn a_version_of_the_warm_up_is_not_added_if_its_key_has_changed_during_the_read() {
        let [old, new] = [5, 6].map(|stamp| (Stamp(stamp), NodeId(1)));
        let mut cache = StampCache::new(1 << 20);
        cache.begin_step();
        note(&mut cache, lww(&key(1), new));
        note(&mut cache, Write::Delete(key(2)));
        cache.forget(&key(3));
        cache.end_step(&[1, 2, 3, 4].map(|number| (key(number), old)));
        assert_eq!([1, 2, 3, 4].map(|number| cache.get(&key(number))), [Some(new), None, None, Some(old)]);
    }

    #[test]
    fn a_step_of_the_warm_up_adds_nothing_if_too_many_keys_have_changed() {
        let mut cache = StampCache::new(1 << 20);
        cache.begin_step();
        let last = CHANGED_KEYS_MAX as u64;
        (0..=last).for_each(|number| cache.forget(&key(number)));
        let read = [0, last, last + 1].map(|number| (key(number), (Stamp(5), NodeId(1))));
        cache.end_step(&read);
        assert_eq!(read.map(|(key, _)| cache.get(&key)), [None; 3]);
    }

    #[test]
    fn a_full_cache_drops_the_oldest_versions_and_does_not_grow() {
        let mut cache = StampCache::new(SHARD_BYTES);
        let keys = 5 * SHARD_KEYS as u64;
        for number in 0..keys {
            note(&mut cache, lww(&key(number), (Stamp(number), NodeId(1))));
            if number % 3 == 0 {
                cache.forget(&key(number / 6 * 6));
            }
            assert!(cache.shards[0].capacity() <= SHARD_KEYS, "after {number} keys");
        }
        for number in (keys - SHARD_KEYS as u64 / 2..keys).filter(|number| number % 6 != 0) {
            assert_eq!(cache.get(&key(number)), Some((Stamp(number), NodeId(1))));
        }
        assert_eq!(cache.get(&key(1)), None);
    }

    #[test]
    fn a_cache_without_memory_keeps_nothing() {
        let mut cache = StampCache::new(0);
        note(&mut cache, lww(&key(1), (Stamp(5), NodeId(1))));
        assert_eq!(cache.get(&key(1)), None);
    }
}
