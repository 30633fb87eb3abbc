//! Reads one page of this node's records in a partition.
//!
//! A page has dead rows too, because the coordinator needs them to merge the pages of several replicas. If the coordinator allows it,
//! they are only counted and summed (`src/quorum/omission.rs`). A
//! damaged record makes the page fail, as it makes a get fail; the coordinator then asks another replica.
//!
//! The coordinator usually has the same page. It then names it by a [`PageDigest`], and the replica only compares the keys and
//! versions of its own records with that. It neither copies them nor tests their checksums, so it leaves their damage to the scrub.
//! It does not read them at all if the page lies in one leaf of the Merkle tree, and the sums of that leaf are equal.

use std::ops::{Bound, Range};

use bytes::Bytes;

use super::dead_spans::{Ahead, Dead};
use super::dead_walk::SharedSpans;
use super::stored::{self, LoadError};
use crate::quorum::omission::{DeadBy, Omission, Omitted};
use crate::quorum::page::PageDigest;
use crate::storage::span::{Span, successor};
use crate::storage::{Storage, StorageError, schema};
use crate::types::hash;
use crate::types::ids::{KeyspaceId, PartitionId, TreeId};
use crate::types::limits::{SCAN_DEAD_READS, SCAN_PAGE_BYTES, SCAN_PAGE_ITEMS};
use crate::version::codec;
use crate::version::fingerprint::RecordFingerprint;

/// A dead row counts as one more read for each so many bytes, because an expired value can be large.
const BYTES_OF_READ: usize = 1_024;
/// A page that leaves out dead rows ends after so many `cas` tombstones that it may not leave out. The other replica has usually left
/// them out, and then the page was read in vain.
const UNDECIDED_ROWS: usize = 16;

/// Lets a page leave out dead rows, with the help of these spans.
pub type Omit<'a> = Option<(Omission, &'a SharedSpans)>;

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

    /// The storage keys between the bounds. `prefix` is the [`schema::range_prefix`] of the request.
    pub fn span(&self, prefix: &[u8]) -> Span {
        let full = |suffix: &[u8]| [prefix, suffix].concat();
        let from = match &self.from {
            Bound::Included(suffix) => full(suffix),
            Bound::Excluded(suffix) => successor(&full(suffix)),
            Bound::Unbounded => prefix.to_vec(),
        };
        let to = match &self.to {
            Bound::Included(suffix) => successor(&full(suffix)),
            Bound::Excluded(suffix) => full(suffix),
            Bound::Unbounded => Span::of_prefix(prefix).to,
        };
        Span { from, to }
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

    fn finish(mut self, more: bool, omitted: Omitted) -> PageDigest {
        if omitted.rows > 0 {
            self.0.update(&omitted.rows.to_le_bytes()).update(&omitted.sum.to_le_bytes());
        }
        PageDigest(self.0.update(&[more.into()]).finish())
    }
}

impl PageBytes {
    pub fn digest(&self, omitted: Omitted) -> PageDigest {
        let mut hasher = PageHasher::default();
        self.entries.iter().for_each(|(suffix, record)| hasher.add(suffix, record));
        hasher.finish(self.more, omitted)
    }
}

/// Reads one page with all its records from the storage. All its entries share one allocation.
pub fn page(storage: &dyn Storage, request: &PageRequest) -> Result<PageBytes, BadPage> {
    page_omitting(storage, request, None).map(|(page, _)| page)
}

/// Does the same as [`page`], but may leave out dead rows.
pub fn page_omitting(
    storage: &dyn Storage,
    request: &PageRequest,
    omit: Omit<'_>,
) -> Result<(PageBytes, Omitted), BadPage> {
    /// The first allocation has room for this many records of the size of the first record, because many pages are shorter than they may be.
    const EXPECTED_RECORDS: usize = 64;
    let expected = request.items.min(EXPECTED_RECORDS);
    let mut buffer = Vec::new();
    let mut places: Vec<(Range<usize>, usize)> = Vec::new();
    let checked: RecordIn = |key, value| stored::split(key, value).map(|(_, record)| record);
    let (more, omitted) = visit_page(storage, request, omit, checked, &mut |suffix, record| {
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
    Ok((PageBytes { entries: places.into_iter().map(entry).collect(), more }, omitted))
}

/// The digest of the page that [`page_omitting`] would read, unless that found a wrong checksum.
pub fn digest(storage: &dyn Storage, request: &PageRequest, omit: Omit<'_>) -> Result<PageDigest, BadPage> {
    let mut hasher = PageHasher::default();
    let unchecked: RecordIn = |_, value| stored::unchecked_record(value);
    let (more, omitted) =
        visit_page(storage, request, omit, unchecked, &mut |suffix, record| hasher.add(suffix, record))?;
    Ok(hasher.finish(more, omitted))
}

/// Takes a storage key and its value, and returns the encoded record in that value.
type RecordIn = for<'a> fn(&[u8], &'a [u8]) -> Result<&'a [u8], LoadError>;

/// A page while it is read.
struct Filling<'a> {
    prefix: &'a [u8],
    record_in: RecordIn,
    add: &'a mut dyn FnMut(&[u8], &[u8]),
    /// How many more records it may get.
    room: usize,
    bytes: usize,
    more: bool,
    damage: Option<BadPage>,
}

impl Filling<'_> {
    /// Adds the next record. Returns false if the page has ended before it.
    fn take(&mut self, key: &[u8], value: &[u8]) -> bool {
        assert!(key.starts_with(self.prefix), "a page has a record of another keyspace or partition");
        if self.room == 0 {
            self.more = true;
            return false;
        }
        match (self.record_in)(key, value) {
            Ok(record) => {
                self.bytes += key.len() + record.len();
                self.room = if self.bytes > SCAN_PAGE_BYTES { 0 } else { self.room - 1 };
                (self.add)(&key[self.prefix.len()..], record);
                true
            }
            Err(error) => {
                self.damage = Some(BadPage { error, storage_key: Some(key.to_vec()) });
                false
            }
        }
    }

    /// Fills the page without its dead rows. The result does not depend on which spans are known, unless it runs out of reads.
    fn take_live(
        &mut self,
        storage: &dyn Storage,
        span: Span,
        reverse: bool,
        (omission, spans): (Omission, &SharedSpans),
    ) -> Result<Omitted, StorageError> {
        let mut ahead = Ahead { span, reverse };
        // Most pages have no dead row, and need no walk.
        if !spans.touches(&ahead.span) {
            let mut first = None;
            let (from, to) = ahead.span.bounds();
            storage.scan(from, to, reverse, &mut |key, value| {
                if self.room > 1 && Row::of(key, value, omission.by) != Row::Other {
                    first = Some(ahead.before(key));
                    return false;
                }
                self.take(key, value)
            })?;
            let Some(first) = first else { return Ok(Omitted::default()) };
            ahead.advance(first);
        }
        let mut walk = spans.walk(ahead.span, reverse, omission.by);
        let mut undecided = 0;
        let mut omitted = Dead::default();
        let mut reads = omission.reads.min(*SCAN_DEAD_READS.end());
        let mut is_out_of_reads = false;
        // The last record of a page only shows that there is another page. A dead row does that too, without a search for a live one.
        let may_omit = |room: usize, reads: u64, omitted: Dead| match room > 1 && reads > 0 {
            true => omission.most - omitted.rows,
            false => 0,
        };
        while !self.more && self.damage.is_none() {
            omitted.join(walk.skip(may_omit(self.room, reads, omitted)));
            let Some(stretch) = walk.begin() else { break };
            let (from, to) = stretch.bounds();
            let mut goes_on = true;
            storage.scan(from, to, reverse, &mut |key, value| {
                let row = Row::of(key, value, omission.by);
                let dead = if let Row::Dead(dead) = row { Some(dead) } else { None };
                undecided += usize::from(row == Row::Undecided);
                if undecided == UNDECIDED_ROWS {
                    self.room = self.room.min(1);
                }
                goes_on = match dead {
                    Some(row) if may_omit(self.room, reads, omitted) > 0 => {
                        omitted.join(row);
                        reads = reads.saturating_sub((1 + value.len() / BYTES_OF_READ) as u64);
                        true
                    }
                    Some(_) => {
                        is_out_of_reads |= self.room > 1 && reads == 0;
                        self.room = self.room.min(1);
                        self.take(key, value)
                    }
                    None => self.take(key, value),
                };
                goes_on = goes_on && walk.pass(key, dead);
                goes_on
            })?;
            walk.end(goes_on);
        }
        Ok(Omitted { rows: omitted.rows, sum: omitted.sum, is_out_of_reads })
    }
}

/// What a stored record is to a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Row {
    Dead(Dead),
    /// A `cas` tombstone that the scan may not leave out.
    Undecided,
    /// A live or damaged record.
    Other,
}

impl Row {
    fn of(key: &[u8], value: &[u8], by: DeadBy) -> Row {
        if stored::unchecked_record(value).is_ok_and(|bytes| codec::surely_has_value(bytes, by.now)) {
            return Row::Other;
        }
        let Ok((_, bytes)) = stored::split(key, value) else { return Row::Other };
        let Ok(record) = codec::decode_for_get(bytes) else { return Row::Other };
        match by.dead_from(&record) {
            Some(from) => {
                Row::Dead(Dead { rows: 1, sum: RecordFingerprint::of(key, record.digest()).0, from })
            }
            None if record.cas().is_ok() => Row::Undecided,
            None => Row::Other,
        }
    }
}

/// Calls `add` with the suffix and the encoded form of each record of a page. Returns whether more records follow, and what was left out.
fn visit_page(
    storage: &dyn Storage,
    request: &PageRequest,
    omit: Omit<'_>,
    record_in: RecordIn,
    add: &mut dyn FnMut(&[u8], &[u8]),
) -> Result<(bool, Omitted), BadPage> {
    let prefix = schema::range_prefix(request.partition, request.keyspace);
    let span = request.span(&prefix);
    if span.from >= span.to {
        return Ok((false, Omitted::default()));
    }
    let room = request.items.clamp(1, SCAN_PAGE_ITEMS);
    let mut page = Filling { prefix: &prefix, record_in, add, room, bytes: 0, more: false, damage: None };
    let omitted = match omit {
        Some(omit) => page.take_live(storage, span, request.reverse, omit)?,
        None => {
            let (from, to) = span.bounds();
            storage.scan(from, to, request.reverse, &mut |key, value| page.take(key, value))?;
            Omitted::default()
        }
    };
    page.damage.map_or(Ok((page.more, omitted)), Err)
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
        let own = page(&replica(&[("a", 1), ("b", 1)], |_, _| {}), &FIRST_TWO)
            .expect("read")
            .digest(Omitted::default());
        let confirms = |rows| digest(&replica(rows, |_, _| {}), &FIRST_TWO, None) == Ok(own);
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
        assert!(digest(&set_aside, &FIRST_TWO, None).is_err());
    }
}
