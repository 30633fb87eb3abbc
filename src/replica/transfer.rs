//! Reads the next records of a tree, for another node that copies all of them (`src/rebalance/mod.rs`).
//!
//! A page has tombstones too, because the other node must not get back what was deleted. A damaged record is
//! left out: it must not travel, and one of them must not stop the copying of all others. The caller gets to
//! know it, so that it is healed.

use std::ops::Bound;

use bytes::Bytes;

use super::stored::{self, LoadError};
use crate::storage::{Storage, StorageError, schema};
use crate::types::ids::TreeId;
use crate::types::limits::{TRANSFER_BYTES, TRANSFER_LARGE, TRANSFER_RECORDS};

/// Some records of a tree, in the order of their keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TransferPage {
    /// The key (without partition and keyspace) and the encoded form of each record.
    pub entries: Vec<(Vec<u8>, Bytes)>,
    /// The last key that was read, in the same form. It may belong to a damaged record. Empty if no record was
    /// read.
    pub last: Vec<u8>,
    /// Whether the tree has more records after that key.
    pub more: bool,
}

/// The damaged records that a page has left out: their storage keys, and what is wrong with them.
pub type LeftOut = Vec<(Vec<u8>, LoadError)>;

/// Reads a whole tree, if it has at most `bytes` bytes. Otherwise the page is empty, and says that there is more.
pub fn small_tree(
    storage: &dyn Storage,
    tree: TreeId,
    bytes: usize,
) -> Result<(TransferPage, LeftOut), StorageError> {
    let (page, left_out) = page(storage, tree, &[], TRANSFER_RECORDS, bytes)?;
    let size: usize = page.entries.iter().map(|(_, record)| record.len()).sum();
    if page.more || size > bytes {
        return Ok((TransferPage { more: true, ..TransferPage::default() }, left_out));
    }
    Ok((page, left_out))
}

/// Reads the records of a tree that come after the key `after` (without partition and keyspace), at most
/// `records` of them with `bytes` bytes together. The first record may be larger than that.
pub fn page(
    storage: &dyn Storage,
    tree: TreeId,
    after: &[u8],
    records: usize,
    bytes: usize,
) -> Result<(TransferPage, LeftOut), StorageError> {
    let prefix = schema::range_prefix(tree.partition, tree.keyspace);
    let from = [&prefix[..], after].concat();
    let from = if after.is_empty() { Bound::Included(&from[..]) } else { Bound::Excluded(&from[..]) };
    let end = schema::prefix_end(&prefix);
    let to = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    let records = records.clamp(1, TRANSFER_LARGE * TRANSFER_RECORDS);
    let bytes = bytes.min(TRANSFER_LARGE * TRANSFER_BYTES);
    let mut page = TransferPage::default();
    let mut left_out = LeftOut::new();
    let mut size = 0;
    storage.scan(from, to, false, &mut |key, value| {
        size += key.len() + value.len();
        let count = page.entries.len() + left_out.len();
        if count == records || count > 0 && size > bytes {
            page.more = true;
            return false;
        }
        let suffix = key[prefix.len()..].to_vec();
        page.last.clone_from(&suffix);
        match stored::split(key, value) {
            Ok((_, record)) => page.entries.push((suffix, Bytes::copy_from_slice(record))),
            Err(error) => left_out.push((key.to_vec(), error)),
        }
        true
    })?;
    Ok((page, left_out))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Batch;
    use crate::storage::memory::MemoryStorage;
    use crate::types::ids::{KeyspaceId, NodeId, PartitionId};
    use crate::types::key::Key;
    use crate::version::codec;
    use crate::version::hlc::Stamp;
    use crate::version::record::{LwwVersion, Payload, Record};

    const TREE: TreeId = TreeId { partition: PartitionId(3), keyspace: KeyspaceId(7) };

    fn key(tree: TreeId, name: &str) -> Vec<u8> {
        let key = Key::new(name.as_bytes().to_vec(), &b""[..]).expect("a valid key");
        schema::record_key(tree.partition, tree.keyspace, &key)
    }

    /// Stores records of the tree with these sizes, and some of its neighbours. Returns the storage keys of the
    /// tree in order.
    fn stored(storage: &MemoryStorage, sizes: &[usize]) -> Vec<Vec<u8>> {
        let put = |key: &[u8], size: usize| {
            let mut batch = Batch::new();
            let payload = Payload::Value(vec![7; size].into());
            let stamp = Stamp(5);
            let node = NodeId(2);
            let record = Record::Lww(LwwVersion { stamp, node, payload, expires_at: None, request: None });
            batch.put(key, stored::encode(key, None, &codec::encode_record(&record)));
            storage.write(&batch).expect("written");
        };
        let mut keys: Vec<_> = (0..sizes.len()).map(|number| key(TREE, &format!("k{number}"))).collect();
        keys.sort();
        keys.iter().zip(sizes).for_each(|(key, size)| put(key, *size));
        for (partition, keyspace) in [(2, 7), (3, 6), (3, 8), (4, 7)] {
            let other = TreeId { partition: PartitionId(partition), keyspace: KeyspaceId(keyspace) };
            put(&key(other, "k"), 1);
        }
        keys
    }

    /// All pages of the tree: how many records each has.
    fn pages(storage: &MemoryStorage, records: usize, bytes: usize) -> (Vec<usize>, Vec<Vec<u8>>) {
        let mut sizes = Vec::new();
        let mut keys = Vec::new();
        let mut after = Vec::new();
        loop {
            let (page, left_out) = page(storage, TREE, &after, records, bytes).expect("readable");
            assert_eq!(left_out, []);
            sizes.push(page.entries.len());
            keys.extend(page.entries.into_iter().map(|(suffix, _)| suffix));
            after = page.last;
            if !page.more {
                return (sizes, keys);
            }
        }
    }

    #[test]
    fn a_tree_that_is_not_small_sends_no_record() {
        let found = |sizes: &[usize]| {
            let storage = MemoryStorage::default();
            stored(&storage, sizes);
            let (page, _) = small_tree(&storage, TREE, 1_000).expect("readable");
            (page.entries.len(), page.more)
        };
        assert_eq!([found(&[]), found(&[10, 10])], [(0, false), (2, false)]);
        assert_eq!([found(&[5_000]), found(&[600, 600])], [(0, true), (0, true)]);
    }

    #[test]
    fn pages_have_each_record_of_the_tree_once_and_no_other() {
        let storage = MemoryStorage::default();
        assert_eq!(pages(&storage, 10, 10_000), (vec![0], vec![]));
        let keys = stored(&storage, &[10; 25]);
        let prefix = schema::range_prefix(TREE.partition, TREE.keyspace).len();
        let suffixes: Vec<Vec<u8>> = keys.iter().map(|key| key[prefix..].to_vec()).collect();
        assert_eq!(pages(&storage, 10, 10_000), (vec![10, 10, 5], suffixes.clone()));
        assert_eq!(pages(&storage, 25, 10_000), (vec![25], suffixes.clone()));
        assert_eq!(pages(&storage, 0, 10_000), (vec![1; 25], suffixes));
    }

    /// A record that is larger than a whole page is sent alone.
    #[test]
    fn a_large_record_fits_into_a_page() {
        let storage = MemoryStorage::default();
        stored(&storage, &[10, 10, 2 * TRANSFER_LARGE * TRANSFER_BYTES, 10, 10]);
        assert_eq!(pages(&storage, 10, usize::MAX).0, [2, 1, 2]);
        assert_eq!(pages(&storage, 10, 0).0, [1; 5]);
    }

    #[test]
    fn a_damaged_record_is_left_out_and_passed() {
        let storage = MemoryStorage::default();
        let keys = stored(&storage, &[10; 4]);
        let mut damage = Batch::new();
        damage.put(keys[1].clone(), *b"junk");
        damage.put(keys[3].clone(), *b"junk");
        storage.write(&damage).expect("written");
        let (first, left_out) = page(&storage, TREE, &[], 2, 10_000).expect("readable");
        assert_eq!((first.entries.len(), first.more, &left_out[0].0), (1, true, &keys[1]));
        let (second, left_out) = page(&storage, TREE, &first.last, 2, 10_000).expect("readable");
        assert_eq!((second.entries.len(), second.more, &left_out[0].0), (1, false, &keys[3]));
        assert!(keys[3].ends_with(&second.last));
    }
}
