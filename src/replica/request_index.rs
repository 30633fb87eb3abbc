//! Says in which packs (`request_packs`) the outcome of a request may be.
//!
//! A busy node remembers millions of request ids, and adds and removes one with each write. So an entry has only 8 bytes: a
//! hash of the id, and the lowest bits of the pack's number. Two ids can have the same hash. Then a pack is read in vain.
//!
//! The entries are in hash tables. A B-tree with millions of entries was slower, because each step of a search missed the
//! processor's cache. There are many small tables, so that none takes long to grow. With their free places they take 12 to 24
//! bytes for each entry.

use std::hash::{BuildHasher as _, RandomState};

use hashbrown::HashTable;

use crate::types::ids::RequestId;

/// These bits of an entry are the lowest bits of the pack's number. The others are the hash of the request id.
pub const NUMBER_BITS: u64 = (1 << 28) - 1;
/// The number of hash tables.
const SHARDS: usize = 1_024;

/// The index of all packs of a node.
#[derive(Debug)]
pub struct RequestIndex {
    shards: Vec<HashTable<u64>>,
    /// Hashes request ids with a random secret. So no client can choose ids that all go to the same table.
    hasher: RandomState,
}

impl Default for RequestIndex {
    fn default() -> RequestIndex {
        RequestIndex { shards: vec![HashTable::new(); SHARDS], hasher: RandomState::new() }
    }
}

impl RequestIndex {
    /// Notes that the pack with this number has one more outcome of a request.
    pub fn insert(&mut self, id: RequestId, number: u64) {
        let entry = self.entry(id, number);
        let table = &mut self.shards[shard(entry)];
        if table.len() == table.capacity() {
            // A hash table can't always use the place of a removed entry again. So it gets full and doubles its size, even if
            // the number of entries stays the same. A new table of the right size avoids that.
            let mut fitting = HashTable::with_capacity(table.len() + table.len() / 8 + 1);
            table.drain().for_each(|entry| _ = fitting.insert_unique(place(&entry), entry, place));
            *table = fitting;
        }
        table.insert_unique(place(&entry), entry, place);
    }

    /// Removes one entry that [`RequestIndex::insert`] has added.
    pub fn remove(&mut self, id: RequestId, number: u64) {
        let entry = self.entry(id, number);
        let table = &mut self.shards[shard(entry)];
        if let Ok(found) = table.find_entry(place(&entry), |other| *other == entry) {
            found.remove();
        }
        if table.len() < table.capacity() / 4 {
            table.shrink_to_fit(place);
        }
    }

    /// The numbers of the packs in which a request may be, in any order. Only their [`NUMBER_BITS`] are known.
    pub fn numbers(&self, id: RequestId) -> impl Iterator<Item = u64> {
        let wanted = self.entry(id, 0);
        let near = self.shards[shard(wanted)].iter_hash(place(&wanted));
        near.filter(move |entry| *entry & !NUMBER_BITS == wanted).map(|entry| entry & NUMBER_BITS)
    }

    fn entry(&self, id: RequestId, number: u64) -> u64 {
        self.hasher.hash_one(id.0) & !NUMBER_BITS | number & NUMBER_BITS
    }
}

/// The hash of the request id in an entry.
fn hash_in(entry: u64) -> u64 {
    entry >> NUMBER_BITS.count_ones()
}

/// The number of the table that has an entry.
fn shard(entry: u64) -> usize {
    (hash_in(entry) % SHARDS as u64) as usize
}

/// The hash by which a table finds an entry. A table uses its highest and its lowest bits, so both come from the request id.
fn place(entry: &u64) -> u64 {
    (entry & !NUMBER_BITS) | (hash_in(*entry) / SHARDS as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbers(index: &RequestIndex, id: u128) -> Vec<u64> {
        let mut numbers: Vec<u64> = index.numbers(RequestId(id)).collect();
        numbers.sort_unstable();
        numbers
    }

    #[test]
    fn a_request_is_found_in_each_of_its_packs_until_it_is_removed() {
        let mut index = RequestIndex::default();
        [3, 3, NUMBER_BITS + 6].into_iter().for_each(|number| index.insert(RequestId(7), number));
        assert_eq!((numbers(&index, 7), numbers(&index, 8)), (vec![3, 3, 5], vec![]));
        index.remove(RequestId(7), 3);
        index.remove(RequestId(7), 4);
        assert_eq!(numbers(&index, 7), [3, 5]);
    }

    /// With 80 entries, a table of 128 places is more than half full.
    #[test]
    fn the_index_does_not_grow_while_as_many_requests_are_forgotten_as_added() {
        let mut index = RequestIndex::default();
        let kept = 80 * SHARDS as u128;
        for id in 0..8 * kept {
            index.insert(RequestId(id), 0);
            index.remove(RequestId(id.wrapping_sub(kept)), 0);
        }
        let bytes: usize = index.shards.iter().map(HashTable::allocation_size).sum();
        assert!(bytes < 24 * kept as usize, "{bytes} bytes for {kept} entries");
    }

    #[test]
    fn the_memory_is_given_back_when_the_requests_are_forgotten() {
        let mut index = RequestIndex::default();
        let ids = 0..50_000_u32;
        ids.clone().for_each(|id| index.insert(RequestId(id.into()), (id / 64).into()));
        for id in ids {
            assert!(numbers(&index, id.into()).contains(&u64::from(id / 64)));
            index.remove(RequestId(id.into()), (id / 64).into());
        }
        assert!(index.shards.iter().all(|table| table.capacity() < 4));
    }
}
