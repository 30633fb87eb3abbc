//! Reads one page of this node's records in a partition.
//!
//! A page has tombstones too, because the coordinator needs them to merge the pages of several replicas. A
//! damaged record makes the page fail, as it makes a get fail; the coordinator then asks another replica.
//!
//! The coordinator usually has the same page. It then names it by a [`PageDigest`], and the replica only compares the keys and
//! versions of its own records with that. It neither copies them nor tests their checksums, so it leaves their damage to the scrub.
//! It does not read them at all if the page lies in one leaf of the Merkle tree, and the sums of that leaf are equal.

use std::ops::{Bound, Range};

use bytes::Bytes;

use super::stored::{self, LoadError};
use crate::quorum::page::PageDigest;
use crate::storage::{Storage, StorageError, schema};
use crate::types::hash;
use crate::types::ids::{KeyspaceId, PartitionId, TreeId};
use crate::types::limits::{SCAN_PAGE_BYTES, SCAN_PAGE_ITEMS};
use crate::version::codec;

/// Which records of a partition to read. The bounds are suffixes of storage keys: the parts after partition
/// and keyspace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PageRequest {
    /// The partition to read.
    pub partition: PartitionId,
    /// The keyspace to read.
    pub keyspace: KeyspaceId,
    /// The lower bound of the keys.
    pub from: Bound<Vec<u8>>,
    /// The upper bound of the keys.
    pub to: Bound<Vec<u8>>,
    /// Whether to read from the last record to the first.
    pub reverse: bool,
    /// How many records the page may have at most: from 1 to `SCAN_PAGE_ITEMS`.
    pub items: usize,
}

impl PageRequest {
    pub fn tree(&self) -> TreeId {
        TreeId { partition: self.partition, keyspace: self.keyspace }
    }

    /// The slot of all keys between the bounds, if they have the same one. That holds for the rows of one partition key.
    pub fn slot(&self) -> Option<u16> {
        let slot_of = |bound: &Bound<Vec<u8>>| match bound {
            Bound::Included(suffix) | Bound::Excluded(suffix) => suffix.first_chunk().copied(),
            Bound::Unbounded => None,
        };
        let slot = slot_of(&self.from)?;
        (slot_of(&self.to)? == slot).then_some(u16::from_be_bytes(slot))
    }
}

/// Encoded records in the order of the scan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PageBytes {
    /// The key (without partition and keyspace) and the encoded form of each record.
    pub entries: Vec<(Bytes, Bytes)>,
    /// Whether the partition has more matching records after the last one of the page.
    pub more: bool,
}

/// Why a page can't be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{error}")]
pub struct BadPage {
    /// A description of the problem.
    pub error: LoadError,
    /// The storage key of the damaged record; `None` if the storage failed.
    pub storage_key: Option<Vec<u8>>,
}

impl From<StorageError> for BadPage {
    fn from(error: StorageError) -> BadPage {
        BadPage { error: error.into(), storage_key: None }
    }
}

/// Computes a [`PageDigest`]. What it hashes belongs to the protocol between nodes, but a difference only makes them send the page.
#[derive(Default)]
struct PageHasher(hash::Hasher);

impl PageHasher {
    /// An `lww` version is named by its stamp and its node. Of other records all bytes count, so also whether a `cas` version is a vote.
    fn add(&mut self, suffix: &[u8], record: &[u8]) {
        let head = codec::lww_head(record);
        let version = head.unwrap_or(record);
        let lengths =
            [suffix.len() as u32, version.len() as u32, head.is_some().into()].map(u32::to_le_bytes);
        self.0.update(lengths.as_flattened()).update(suffix).update(version);
    }

    fn finish(mut self, more: bool) -> PageDigest {
        PageDigest(self.0.update(&[more.into()]).finish())
    }
}

impl PageBytes {
    pub fn digest(&self) -> PageDigest {
        let mut hasher = PageHasher::default();
        self.entries.iter().for_each(|(suffix, record)| hasher.add(suffix, record));
        hasher.finish(self.more)
    }
}

/// Reads one page of records from the storage. All its entries share one allocation.
pub fn page(storage: &dyn Storage, request: &PageRequest) -> Result<PageBytes, BadPage> {
    /// The first allocation has room for this many records of the size of the first record, because many pages are shorter than they may be.
    const EXPECTED_RECORDS: usize = 64;
    let expected = request.items.min(EXPECTED_RECORDS);
    let mut buffer = Vec::new();
    let mut places: Vec<(Range<usize>, usize)> = Vec::new();
    let checked: RecordIn = |key, value| stored::split(key, value).map(|(_, record)| record);
    let more = visit_page(storage, request, checked, &mut |suffix, record| {
        if places.is_empty() {
            places.reserve(expected);
            buffer.reserve((expected * (suffix.len() + record.len())).min(SCAN_PAGE_BYTES));
        }
        let start = buffer.len();
        buffer.extend_from_slice(suffix);
        buffer.extend_from_slice(record);
        places.push((start..start + suffix.len(), buffer.len()));
    })?;
    // Each returned value is a slice of this buffer, and keeps all of it in memory. So a mostly unused buffer is made smaller.
    if buffer.len() < buffer.capacity() / 2 {
        buffer.shrink_to_fit();
    }
    let buffer = Bytes::from(buffer);
    let entry =
        |(suffix, end): (Range<usize>, usize)| (buffer.slice(suffix.clone()), buffer.slice(suffix.end..end));
    Ok(PageBytes { entries: places.into_iter().map(entry).collect(), more })
}

/// The digest of the page that [`page`] would read, unless that found a wrong checksum.
pub fn digest(storage: &dyn Storage, request: &PageRequest) -> Result<PageDigest, BadPage> {
    let mut hasher = PageHasher::default();
    let unchecked: RecordIn = |_, value| stored::unchecked_record(value);
    let more = visit_page(storage, request, unchecked, &mut |suffix, record| hasher.add(suffix, record))?;
    Ok(hasher.finish(more))
}

/// Takes a storage key and its value, and returns the encoded record in that value.
type RecordIn = for<'a> fn(&[u8], &'a [u8]) -> Result<&'a [u8], LoadError>;

/// Calls `add` with the suffix and the encoded form of each record of a page. Returns whether more records follow.
fn visit_page(
    storage: &dyn Storage,
    request: &PageRequest,
    record_in: RecordIn,
    add: &mut dyn FnMut(&[u8], &[u8]),
) -> Result<bool, BadPage> {
    let prefix = schema::range_prefix(request.partition, request.keyspace);
    let full = |bound: &Bound<Vec<u8>>| match bound {
        Bound::Included(suffix) => Bound::Included([prefix.as_slice(), suffix].concat()),
        Bound::Excluded(suffix) => Bound::Excluded([prefix.as_slice(), suffix].concat()),
        Bound::Unbounded => Bound::Unbounded,
    };
    let from = match full(&request.from) {
        Bound::Unbounded => Bound::Included(prefix.clone()),
        bound => bound,
    };
    let to = match full(&request.to) {
        Bound::Unbounded => schema::prefix_end(&prefix).map_or(Bound::Unbounded, Bound::Excluded),
        bound => bound,
    };
    if is_empty_range(&from, &to) {
        return Ok(false);
    }
    let most = request.items.clamp(1, SCAN_PAGE_ITEMS);
    let mut more = false;
    let mut count = 0;
    let mut bytes = 0;
    let mut damage = None;
    let from = as_slice(&from);
    let to = as_slice(&to);
    storage.scan(from, to, request.reverse, &mut |key, value| {
        assert!(key.starts_with(&prefix), "a page has a record of another keyspace or partition");
        if count == most || bytes > SCAN_PAGE_BYTES {
            more = true;
            return false;
        }
        match record_in(key, value) {
            Ok(record) => {
                count += 1;
                bytes += key.len() + record.len();
                add(&key[prefix.len()..], record);
                true
            }
            Err(error) => {
                damage = Some(BadPage { error, storage_key: Some(key.to_vec()) });
                false
            }
        }
    })?;
    damage.map_or(Ok(more), Err)
}

fn as_slice(bound: &Bound<Vec<u8>>) -> Bound<&[u8]> {
    match bound {
        Bound::Included(key) => Bound::Included(key),
        Bound::Excluded(key) => Bound::Excluded(key),
        Bound::Unbounded => Bound::Unbounded,
    }
}

/// Whether no key can lie between the bounds. Some ordered maps panic on such bounds.
fn is_empty_range(from: &Bound<Vec<u8>>, to: &Bound<Vec<u8>>) -> bool {
    match (from, to) {
        (Bound::Included(from), Bound::Included(to)) => from > to,
        (Bound::Included(from) | Bound::Excluded(from), Bound::Included(to) | Bound::Excluded(to)) => {
            from >= to
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Batch;
    use crate::storage::memory::MemoryStorage;
    use crate::types::ids::NodeId;
    use crate::types::key::Key;
    use crate::version::hlc::Stamp;
    use crate::version::record::{LwwVersion, Payload, Record};

    const FIRST_TWO: PageRequest = PageRequest {
        partition: PartitionId(1),
        keyspace: KeyspaceId(1),
        from: Bound::Unbounded,
        to: Bound::Unbounded,
        reverse: false,
        items: 2,
    };

    /// A storage with these sort keys and stamps. `change` gets each stored value before it is written.
    fn replica(rows: &[(&'static str, u64)], change: impl Fn(&[u8], &mut Vec<u8>)) -> MemoryStorage {
        let mut batch = Batch::new();
        for (sort, stamp) in rows {
            let key = Key::new("cart", *sort).expect("a valid key");
            let key = schema::record_key(FIRST_TWO.partition, FIRST_TWO.keyspace, &key);
            let payload = Payload::Value("value".into());
            let version = LwwVersion {
                stamp: Stamp(*stamp),
                node: NodeId(1),
                payload,
                expires_at: None,
                request: None,
            };
            let mut value = stored::encode_unmarked(&key, &Record::Lww(version));
            change(&key, &mut value);
            batch.put(key, value);
        }
        let storage = MemoryStorage::new();
        storage.write(&batch).expect("written");
        storage
    }

    #[test]
    fn a_digest_is_confirmed_only_for_the_same_keys_versions_and_end() {
        let own = page(&replica(&[("a", 1), ("b", 1)], |_, _| {}), &FIRST_TWO).expect("read").digest();
        let confirms = |rows| digest(&replica(rows, |_, _| {}), &FIRST_TWO) == Ok(own);
        assert!(confirms(&[("a", 1), ("b", 1)]));
        assert!(
            !confirms(&[("a", 1), ("b", 2)]) && !confirms(&[("a", 1), ("c", 1)]) && !confirms(&[("a", 1)])
        );
        assert!(!confirms(&[("a", 1), ("b", 1), ("c", 1)]), "this replica has more");
    }

    #[test]
    fn a_page_has_a_slot_only_if_both_bounds_lie_in_it() {
        let slot = |from: &[u8], to: &[u8]| {
            PageRequest { from: Bound::Included(from.into()), to: Bound::Excluded(to.into()), ..FIRST_TWO }
                .slot()
        };
        assert_eq!(slot(&[1, 2, 3], &[1, 2, 4]), Some(0x0102));
        assert_eq!([slot(&[1, 2, 3], &[1, 3]), slot(&[1], &[1, 2]), FIRST_TWO.slot()], [None; 3]);
    }

    #[test]
    fn a_damaged_record_is_in_no_page_and_has_no_head_and_one_that_is_set_aside_confirms_nothing() {
        let damaged = replica(&[("a", 1)], |key, value| {
            assert_eq!(stored::head_of(key, value), Some(&[1, 1][..]), "companions store these bytes");
            value[schema::SEAL_BYTES - 1] ^= 1;
            assert_eq!(stored::head_of(key, value), None);
        });
        assert!(page(&damaged, &FIRST_TWO).is_err());
        let set_aside = replica(&[("a", 1)], |key, value| *value = stored::encode_set_aside(key, None));
        assert!(digest(&set_aside, &FIRST_TWO).is_err());
    }
}
