//! The keys and values that a node stores.
//!
//! The first byte of a key says what is stored under it. The key then continues with these parts (the numbers
//! in brackets are their lengths in bytes):
//!
//! - `d`, a record: partition (2), keyspace (4), slot (2), escaped partition key, sort key.
//! - `h`, a hint: target node (8), sequence number (8).
//! - `f`, a pointer from a record to a hint that this node keeps as a fallback: hash of the record's storage
//!   key (16), target node (8), sequence number (8). The value is empty. `hinted::ranges` has a second form.
//! - `r`, the outcome of a write with a request id: period (8), request id (16).
//! - `p`, a pack of such outcomes (see `replica::request_packs`): the number of the pack (8).
//! - `o`, an outcome in the pack that is still open: its position in the pack (1).
//! - `t`, a region of a Merkle tree: partition (2), keyspace (4), number of the region (1). The value has the
//!   sums of the region, or says that they are "in doubt". Seven bytes `ff` and a position (8) name an entry of the
//!   log of their changes (see `antientropy::change_log`).
//! - `g`, a pointer to a dead record: a time by which it is dead, in milliseconds (8), its storage key.
//!   The value is empty (see `tombstone::dead_index`).
//! - `k`, a pointer to a held record (see `replica::hold_list`): the attempt that holds it (8), its storage key. The value is empty.
//! - `q`, the bytes of a damaged record (see `replica::quarantine`): the storage key of the record.
//! - `j`, an entry of a journal (see `replica::journal`): the map version that switched the feed on (8), position (8).
//! - `i`, an entry of an index (see `replica::index`): the map version that created the index (8), term and key. The value is
//!   empty. Without term and key, the value says how far the index is built.
//! - `m`, a piece of the node's own state: its name. The value is mostly encoded with `postcard`.
//!
//! All values that are not empty have a checksum.
//!
//! Numbers are big endian. All records of a partition lie side by side, so a partition can be scanned, handed
//! over and dropped as one range. Within a partition key, sort keys are in byte order.
//!
//! The slot is the first 2 bytes of blake3 over the partition key. A leaf of a Merkle tree covers a range of
//! slots, so the records of a leaf lie side by side too.
//!
//! In a stored partition key the byte 0 is written as `00 ff`, and `00 01` ends the key. So no partition key
//! is a prefix of another one, and their order is that of their bytes. The sort key is last and needs no end.
//!
//! A value is `Q`, a format version, 8 bytes of a hash, then the body. In format 1 that is BLAKE3 of the version,
//! the length of the storage key, the storage key, and the body. In format 2 it is XXH3 of the body, seeded with
//! XXH3 of the storage key. So it also finds a value that was stored
//! under a wrong key. The engine has checksums of its own, but they protect only its pages, not the way from
//! there to this code.
//!
//! Invariants:
//! 1. Encoded record keys sort like (partition, keyspace, slot, partition key, sort key), and two different
//!    records never have the same key.
//! 2. [`split_record_key`] decodes exactly the keys that [`record_key`] makes, and refuses everything else.
//! 3. [`open`] returns the body that [`seal`] got under the same key, or an error. It returns other bytes
//!    only with a chance of 1 in 2^64.
//!
//! This file does not know what a body means: `version::codec` encodes records.

use std::fmt;

use bytes::Bytes;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::types::hash;
use crate::types::ids::{KeyspaceId, NodeId, PartitionId, RequestId};
use crate::types::key::Key;
use crate::types::limits::{PARTITION_KEY_BYTES, SORT_KEY_BYTES};
use crate::types::time::WallMs;

/// First byte of the key of a record.
pub const RECORD_TAG: u8 = b'd';
/// First byte of the key of a hint.
pub const HINT_TAG: u8 = b'h';
/// First byte of the key of a pointer from a record to a hint that this node keeps as a fallback.
pub const STAND_IN_TAG: u8 = b'f';
/// First byte of the key of the outcome of a write with a request id.
pub const REQUEST_TAG: u8 = b'r';
/// First byte of the key of a pack of outcomes of writes.
pub const PACK_TAG: u8 = b'p';
/// First byte of the key of an outcome whose pack is still open.
pub const OPEN_PACK_TAG: u8 = b'o';
/// First byte of the key of a region of a Merkle tree.
pub const REGION_TAG: u8 = b't';
/// The beginning of the key of an entry in the log of the Merkle trees. No tree has a region with this number.
pub const TREE_LOG_PREFIX: [u8; 8] = [REGION_TAG, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff];
/// First byte of a key that points to a dead record: one that was deleted, or that expires at a known time.
pub const DEAD_TAG: u8 = b'g';
/// The first byte of the pointers to records that a transaction holds.
pub const HELD_TAG: u8 = b'k';
/// First byte of the key under which the bytes of a damaged record are kept.
pub const QUARANTINE_TAG: u8 = b'q';
/// First byte of the key of an entry of an index.
pub const INDEX_TAG: u8 = b'i';
/// First byte of the key of an entry of a journal.
pub const JOURNAL_TAG: u8 = b'j';
/// First byte of the key of a piece of the node's own state.
pub const META_TAG: u8 = b'm';

/// The name under which the bound of the hybrid logical clock is stored: every stamp that this node has
/// issued is below it (known failure F13).
pub const META_CLOCK_BOUND: &str = "clock_bound";
/// No promise of this node has a greater ballot number (`src/replica/promises.rs`).
pub const META_BALLOT_BOUND: &str = "ballot_bound";
/// The name under which the lease of actor epochs is stored: every actor epoch (number of a series of dots) that this
/// node has used is at most this number. The stored name has the earlier word for an actor epoch.
pub const META_ACTOR_EPOCH_LEASE: &str = "birth_lease";
/// The prefix of the names under which firm consents are stored (`src/replica/open_offers.rs`). The request id follows.
pub const META_CONSENTS: &str = "consents/";
/// The name under which the current cluster map is stored.
pub const META_MAP: &str = "map";
/// The name under which the cluster's name is stored, as the configuration had it when the data directory was
/// made.
pub const META_CLUSTER: &str = "cluster";
/// The prefix of the names under which this node stores its votes: one name for each version of the cluster
/// map.
pub const META_DECREE: &str = "decree/";
/// The prefix of the names under which the known data directories (disk ids) of the other nodes are stored.
pub const META_PEERS: &str = "peers/";
/// The name of an entry that exists if the cluster has admitted this data directory.
pub const META_ADMITTED: &str = "admitted";
/// The name under which the rank of this data directory is stored (`src/ring/disks.rs`). Older releases ignore it.
pub const META_RANK: &str = "rank";
/// The name of an entry that exists if the node has stopped because its cluster was founded twice, and has not served
/// since. Older releases ignore it.
pub const META_CLAIMANT: &str = "claimant";
/// The name under which the id of the data directory is stored to which the engine's files belong.
pub const META_DISK: &str = "disk";
/// The name under which the number of starts is stored: how many times a node was started on these files.
pub const META_STARTS: &str = "starts";
/// The name under which an earlier bound of the clock is stored: the one that was on the disk when the
/// cluster last admitted it. The node sends this bound to its peers until it is admitted again.
pub const META_EVIDENCE: &str = "evidence";
/// The prefix of the names under which the clock bounds of the other nodes are stored: the greatest that each
/// has sent. The id of the node follows.
pub const META_PEER_CLOCKS: &str = "peer-clock/";
/// The prefix of the names under which the end of the last connection of each other node is stored. Older releases ignore it.
pub const META_LAST_CONTACTS: &str = "last-contact/";
/// The name under which the incarnation is stored that this node uses in the names (dots) of its versions.
pub const META_NAMES: &str = "names";
/// The name under which the position of the scrub (the search for damaged data) is stored.
pub const META_SCRUB: &str = "scrub";
/// The name under which the state of a refill is stored: how much of the data of a lost disk is back.
pub const META_REFILL: &str = "refill";
/// The name under which the time of the last purge of dead records is stored. A node that has never purged
/// anything stores zero, or the time at which it began to refill a lost disk.
pub const META_PURGED: &str = "purged";
/// The prefix of the names under which the positions of transfers are stored: how many of the records of each
/// tree this node has received from other nodes.
pub const META_TRANSFERS: &str = "transfers/";
/// The prefix of the names under which the states of partition copies are stored: how complete the copy of each tree is.
pub const META_PARTITION_COPIES: &str = "places/";
/// The prefix of the names under which the proofs of anti-entropy are stored: the times at which Merkle trees
/// were found equal, by peer and keyspace.
pub const META_PROOFS: &str = "proofs/";
/// The name of an entry that exists if the node was stopped cleanly.
pub const META_CLEAN: &str = "clean";
/// Exists while clients may repeat requests whose outcomes were in a damaged block.
pub const META_REQUESTS_LOST: &str = "requests_lost";
/// The marks of the last backups, by keyspace.
pub const META_BACKUPS: &str = "backups";

const ESCAPE: u8 = 0;
const ESCAPED_ZERO: u8 = 0xff;
const END: u8 = 1;
/// The number of bytes with which each record key begins: those of the first byte, the partition and the
/// keyspace.
pub const RANGE_BYTES: usize = 1 + 2 + 4;
const SLOT_BYTES: usize = 2;

/// The slot of a partition key, which is the start of its hash. Records of a partition and keyspace are
/// sorted by slot first.
pub fn slot(partition_key: &[u8]) -> u16 {
    u16::from_be_bytes(hash::of(partition_key))
}

/// The storage key of the record of `key`.
pub fn record_key(partition: PartitionId, keyspace: KeyspaceId, key: &Key) -> Vec<u8> {
    let mut out = Vec::with_capacity(RANGE_BYTES + SLOT_BYTES + key.bytes() + 2);
    push_range(&mut out, partition, keyspace);
    push_partition_key(&mut out, key.partition_key());
    out.extend_from_slice(key.sort_key());
    out
}

/// The *suffix* of a record's storage key: the part after partition and keyspace. It consists of the slot,
/// the escaped partition key with its end, and the sort key.
pub fn record_suffix(key: &Key) -> Vec<u8> {
    let mut out = Vec::with_capacity(SLOT_BYTES + key.bytes() + 2);
    push_partition_key(&mut out, key.partition_key());
    out.extend_from_slice(key.sort_key());
    out
}

/// The common prefix of the suffixes (see [`record_suffix`]) of all sort keys of `partition_key`. No suffix
/// of another partition key has it.
pub fn partition_key_prefix(partition_key: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(SLOT_BYTES + partition_key.len() + 2);
    push_partition_key(&mut out, partition_key);
    out
}

/// The common prefix of the storage keys of all records of a keyspace in a partition. No other key has it.
pub fn range_prefix(partition: PartitionId, keyspace: KeyspaceId) -> Vec<u8> {
    let mut out = Vec::with_capacity(RANGE_BYTES);
    push_range(&mut out, partition, keyspace);
    out
}

/// The partition and keyspace in the storage key of a record; `None` if it is not the key of a record. The
/// rest of the key is not checked.
pub fn split_range(storage_key: &[u8]) -> Option<(PartitionId, KeyspaceId)> {
    let [RECORD_TAG, p0, p1, k0, k1, k2, k3, ..] = storage_key else { return None };
    let partition = PartitionId(u16::from_be_bytes([*p0, *p1]));
    Some((partition, KeyspaceId(u32::from_be_bytes([*k0, *k1, *k2, *k3]))))
}

/// The partition, keyspace and slot in the storage key of a record; `None` if it is not the key of a record.
pub fn split_slot(storage_key: &[u8]) -> Option<(PartitionId, KeyspaceId, u16)> {
    let (partition, keyspace) = split_range(storage_key)?;
    let slot = storage_key.get(RANGE_BYTES..)?.first_chunk::<SLOT_BYTES>()?;
    Some((partition, keyspace, u16::from_be_bytes(*slot)))
}

/// The range of storage keys of the records in the slots `first` to `last`, both included: its first key, and
/// the first key after it (`None` if there is no greater key).
pub fn slot_range(
    partition: PartitionId,
    keyspace: KeyspaceId,
    (first, last): (u16, u16),
) -> (Vec<u8>, Option<Vec<u8>>) {
    let of = |slot: u16| [&range_prefix(partition, keyspace)[..], &slot.to_be_bytes()].concat();
    (of(first), prefix_end(&of(last)))
}

/// The key that points to the record under `storage_key`, which is dead by the time `since`.
pub fn dead_key(since: WallMs, storage_key: &[u8]) -> Vec<u8> {
    let mut out = vec![DEAD_TAG];
    out.extend_from_slice(&since.0.to_be_bytes());
    out.extend_from_slice(storage_key);
    out
}

/// The time by which the record is dead, and the record's storage key; `None` if `key` does not come from
/// [`dead_key`].
pub fn split_dead_key(key: &[u8]) -> Option<(WallMs, &[u8])> {
    let (since, storage_key) = key.strip_prefix(&[DEAD_TAG])?.split_first_chunk::<8>()?;
    Some((WallMs(u64::from_be_bytes(*since)), storage_key))
}

/// The key under which the bytes of the damaged record of `storage_key` are kept.
pub fn quarantine_key(storage_key: &[u8]) -> Vec<u8> {
    assert_eq!(storage_key.first(), Some(&RECORD_TAG), "nobody would find this entry of the quarantine");
    [&[QUARANTINE_TAG], storage_key].concat()
}

/// The storage key of the damaged record; `None` if `key` does not come from [`quarantine_key`].
pub fn split_quarantine_key(key: &[u8]) -> Option<&[u8]> {
    key.strip_prefix(&[QUARANTINE_TAG]).filter(|storage_key| split_range(storage_key).is_some())
}

/// The storage key of a region of the Merkle tree of a keyspace in a partition.
pub fn region_key(partition: PartitionId, keyspace: KeyspaceId, region: u8) -> Vec<u8> {
    let mut out = range_prefix(partition, keyspace);
    out[0] = REGION_TAG;
    out.push(region);
    out
}

/// Partition, keyspace and region in the storage key of a region; `None` if `key` is another kind of key.
pub fn split_region_key(key: &[u8]) -> Option<(PartitionId, KeyspaceId, u8)> {
    let [REGION_TAG, p0, p1, k0, k1, k2, k3, region] = key else { return None };
    let partition = PartitionId(u16::from_be_bytes([*p0, *p1]));
    Some((partition, KeyspaceId(u32::from_be_bytes([*k0, *k1, *k2, *k3])), *region))
}

/// The common prefix of the storage keys of all records of a partition. No other key has it.
pub fn partition_prefix(partition: PartitionId) -> Vec<u8> {
    let mut out = range_prefix(partition, KeyspaceId(0));
    out.truncate(RANGE_BYTES - 4);
    out
}

/// Partition, keyspace and key in the storage key of a record; `None` if it is another kind of key.
pub fn split_record_key(storage_key: &[u8]) -> Option<(PartitionId, KeyspaceId, Key)> {
    let (partition, keyspace) = split_range(storage_key)?;
    Some((partition, keyspace, split_suffix(&storage_key[RANGE_BYTES..])?))
}

/// Splits a storage key into its *head*, which all rows of its partition key share, and its sort key.
pub fn split_sort_key(storage_key: &[u8]) -> Option<(&[u8], &[u8])> {
    let start = RANGE_BYTES + SLOT_BYTES;
    let end = storage_key.get(start..)?.windows(2).position(|pair| pair == [ESCAPE, END])?;
    Some(storage_key.split_at(start + end + 2))
}

/// Whether [`split_record_key`] would accept this key, if its slot is right. This needs neither a hash nor an allocation.
pub fn has_form_of_record_key(storage_key: &[u8]) -> bool {
    split_range(storage_key).is_some() && has_form_of_suffix(&storage_key[RANGE_BYTES..])
}

/// Does the same as [`has_form_of_record_key`] for [`split_suffix`].
pub fn has_form_of_suffix(suffix: &[u8]) -> bool {
    let Some(mut rest) = suffix.get(SLOT_BYTES..) else { return false };
    for length in 0..=PARTITION_KEY_BYTES {
        rest = match rest {
            [ESCAPE, END, sort_key @ ..] => return length > 0 && sort_key.len() <= SORT_KEY_BYTES,
            [ESCAPE, ESCAPED_ZERO, tail @ ..] => tail,
            [ESCAPE, ..] | [] => return false,
            [_, tail @ ..] => tail,
        };
    }
    false
}

/// Decodes the client's key from a suffix that [`record_suffix`] made; `None` if it is not such a suffix.
pub fn split_suffix(suffix: &[u8]) -> Option<Key> {
    let mut partition_key = Vec::new();
    let (at, mut rest) = suffix.split_first_chunk::<SLOT_BYTES>()?;
    loop {
        match rest {
            [ESCAPE, END, sort_key @ ..] => {
                let right = slot(&partition_key) == u16::from_be_bytes(*at);
                return right.then(|| Key::new(partition_key, sort_key.to_vec()).ok()).flatten();
            }
            [ESCAPE, ESCAPED_ZERO, tail @ ..] => {
                partition_key.push(0);
                rest = tail;
            }
            [ESCAPE, ..] | [] => return None,
            [byte, tail @ ..] => {
                partition_key.push(*byte);
                rest = tail;
            }
        }
    }
}

/// The *term prefix* of the key of an index entry, which all entries for the same term share. It ends with the first zero after the
/// id of the index and two more bytes, which are a length in an index per key. `None` if the key has no such zero.
///
/// Each key that begins with a term prefix has that term prefix. Files depend on this function, so it must not change.
pub fn term_prefix(key: &[u8]) -> Option<&[u8]> {
    const SKIPPED_BYTES: usize = 1 + 8 + 2;
    let rest = key.get(SKIPPED_BYTES..).filter(|_| key[0] == INDEX_TAG)?;
    Some(&key[..=SKIPPED_BYTES + rest.iter().position(|byte| *byte == 0)?])
}

/// The smallest key that is greater than all keys with this prefix; `None` if there is no such key.
pub fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != 0xff)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

/// The key of the pointer from a record to a hint that this node keeps as a fallback.
pub fn stand_in_key(storage_key: &[u8], target: NodeId, seq: u64) -> Vec<u8> {
    let mut out = stand_in_prefix(storage_key);
    out.extend_from_slice(&target.0.to_be_bytes());
    out.extend_from_slice(&seq.to_be_bytes());
    out
}

/// The common prefix of all keys that [`stand_in_key`] makes for this storage key.
pub fn stand_in_prefix(storage_key: &[u8]) -> Vec<u8> {
    let mut out = vec![STAND_IN_TAG];
    out.extend_from_slice(&hash::of::<16>(storage_key));
    out
}

/// The target and the sequence number of the hint that a key of a fallback's index points to; `None` if `key`
/// is no such pointer.
pub fn split_stand_in_key(key: &[u8]) -> Option<(NodeId, u64)> {
    let (rest, seq) = key.strip_prefix(&[STAND_IN_TAG])?.get(16..)?.split_last_chunk()?;
    Some((NodeId(u64::from_be_bytes(*rest.last_chunk()?)), u64::from_be_bytes(*seq)))
}

/// The storage key for the outcome of a write with a request id. `period` is the period in which it is
/// stored.
pub fn request_key(period: u64, request: RequestId) -> Vec<u8> {
    let mut out = request_prefix(period);
    out.extend_from_slice(&request.0.to_be_bytes());
    out
}

/// The common prefix of the storage keys of all outcomes of a period. It sorts below the keys of all later
/// periods.
pub fn request_prefix(period: u64) -> Vec<u8> {
    let mut out = vec![REQUEST_TAG];
    out.extend_from_slice(&period.to_be_bytes());
    out
}

/// The period and the request id in the storage key of an outcome; `None` if it is another kind of key.
pub fn split_request_key(key: &[u8]) -> Option<(u64, RequestId)> {
    let (period, id) = key.strip_prefix(&[REQUEST_TAG])?.split_first_chunk::<8>()?;
    Some((u64::from_be_bytes(*period), RequestId(u128::from_be_bytes(id.try_into().ok()?))))
}

/// The storage key of the pack of outcomes with this number.
pub fn pack_key(number: u64) -> Vec<u8> {
    [&[PACK_TAG][..], &number.to_be_bytes()].concat()
}

/// The number in the storage key of a pack; `None` if it is another kind of key.
pub fn split_pack_key(key: &[u8]) -> Option<u64> {
    key.strip_prefix(&[PACK_TAG])?.try_into().ok().map(u64::from_be_bytes)
}

/// The storage key of the outcome at this position in the open pack.
pub fn open_pack_key(position: u8) -> [u8; 2] {
    [OPEN_PACK_TAG, position]
}

/// The storage key of a hint for `target`.
pub fn hint_key(target: NodeId, seq: u64) -> Vec<u8> {
    let mut out = hint_prefix(target);
    out.extend_from_slice(&seq.to_be_bytes());
    out
}

fn hint_prefix(target: NodeId) -> Vec<u8> {
    let mut out = vec![HINT_TAG];
    out.extend_from_slice(&target.0.to_be_bytes());
    out
}

/// The range of storage keys of the hints for `target`, or of all hints: its first key, and the first key
/// after it.
pub fn hint_range(target: Option<NodeId>) -> (Vec<u8>, Vec<u8>) {
    let from = target.map_or(vec![HINT_TAG], hint_prefix);
    // The first byte of these keys is not 0xff, so there is always a key after them.
    let to = prefix_end(&from).unwrap_or_default();
    (from, to)
}

/// The target and the sequence number in the storage key of a hint; `None` if it is another kind of key.
pub fn split_hint_key(storage_key: &[u8]) -> Option<(NodeId, u64)> {
    let (tag, rest) = storage_key.split_first()?;
    let (target, seq) = rest.split_first_chunk::<8>()?;
    let seq = seq.try_into().ok()?;
    (*tag == HINT_TAG).then(|| (NodeId(u64::from_be_bytes(*target)), u64::from_be_bytes(seq)))
}

/// The storage key of a piece of the node's own state.
pub fn meta_key(name: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(1 + name.len());
    out.push(META_TAG);
    out.extend_from_slice(name.as_bytes());
    out
}

fn push_range(out: &mut Vec<u8>, partition: PartitionId, keyspace: KeyspaceId) {
    out.push(RECORD_TAG);
    out.extend_from_slice(&partition.0.to_be_bytes());
    out.extend_from_slice(&keyspace.0.to_be_bytes());
}

fn push_partition_key(out: &mut Vec<u8>, partition_key: &[u8]) {
    out.extend_from_slice(&slot(partition_key).to_be_bytes());
    for byte in partition_key {
        out.push(*byte);
        if *byte == ESCAPE {
            out.push(ESCAPED_ZERO);
        }
    }
    out.extend_from_slice(&[ESCAPE, END]);
}

/// First byte of a stored value.
pub const VALUE_MARKER: u8 = b'Q';
/// The format version of stored values that all releases can read. Its checksum is BLAKE3.
pub const VALUE_VERSION: u8 = 1;
/// The same format with XXH3 as its checksum, which is many times faster than BLAKE3.
pub const XXH3_VALUE_VERSION: u8 = 2;
const CHECKSUM_BYTES: usize = 8;
/// The number of bytes that [`seal`] puts before the body.
pub const SEAL_BYTES: usize = 2 + CHECKSUM_BYTES;

/// Why a stored value is not what was written under its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Damaged {
    /// The first byte of the value is wrong or missing.
    Marker,
    /// The format version is unknown, and the checksum is correct. So a newer release has written the value.
    Version(u8),
    /// The checksum does not match key and body, or the value is cut short.
    Checksum,
}

impl std::error::Error for Damaged {}

impl fmt::Display for Damaged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Damaged::Marker => write!(f, "not a stored value: wrong marker"),
            Damaged::Version(got) => {
                write!(f, "a stored value of format {got}, this release reads up to {XXH3_VALUE_VERSION}")
            }
            Damaged::Checksum => write!(f, "a stored value whose checksum does not match"),
        }
    }
}

/// The value to store under `key`: `body` with marker, version and checksum before it.
pub fn seal(key: &[u8], body: &[u8]) -> Vec<u8> {
    seal_parts(key, &[body])
}

/// Does the same as [`seal`] for a body that consists of several parts, so that the caller need not join them first.
pub fn seal_parts(key: &[u8], parts: &[&[u8]]) -> Vec<u8> {
    let mut out = Vec::with_capacity(SEAL_BYTES + parts.iter().map(|part| part.len()).sum::<usize>());
    out.resize(SEAL_BYTES, 0);
    parts.iter().for_each(|part| out.extend_from_slice(part));
    seal_in_place(VALUE_VERSION, key, &mut out);
    out
}

/// Overwrites the first [`SEAL_BYTES`] bytes of `value` with the seal of the rest, which is the body.
pub fn seal_in_place(version: u8, key: &[u8], value: &mut [u8]) {
    let (seal, body) = value.split_at_mut(SEAL_BYTES);
    let (head, sum) = seal.split_at_mut(SEAL_BYTES - CHECKSUM_BYTES);
    head.copy_from_slice(&[VALUE_MARKER, version]);
    sum.copy_from_slice(&checksum(version, key, body));
}

/// The body of `value`, which was read from `key`. Checks marker, version and checksum.
pub fn open<'a>(key: &[u8], value: &'a [u8]) -> Result<&'a [u8], Damaged> {
    let [VALUE_MARKER, rest @ ..] = value else { return Err(Damaged::Marker) };
    let Some((version, rest)) = rest.split_first() else { return Err(Damaged::Checksum) };
    match rest.split_first_chunk::<CHECKSUM_BYTES>() {
        Some((found, body)) if *found == checksum(*version, key, body) => match *version {
            VALUE_VERSION | XXH3_VALUE_VERSION => Ok(body),
            newer => Err(Damaged::Version(newer)),
        },
        _ => Err(Damaged::Checksum),
    }
}

fn checksum(version: u8, key: &[u8], body: &[u8]) -> [u8; CHECKSUM_BYTES] {
    if version == XXH3_VALUE_VERSION {
        return xxh3_64_with_seed(body, xxh3_64(key)).to_be_bytes();
    }
    let mut hasher = hash::Hasher::new();
    hasher.update(&[version]).update(&(key.len() as u64).to_be_bytes()).update(key).update(body);
    hasher.finish()
}

/// The key of a record in both forms: as the client knows it, and as it is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredKey {
    /// The keyspace that the record belongs to.
    pub keyspace: KeyspaceId,
    /// The key, as the client knows it.
    pub key: Key,
    /// The storage key of the record.
    pub storage_key: Bytes,
}

impl StoredKey {
    /// Adds the storage key to a client's `key`. The key must belong to this partition.
    pub fn new(partition: PartitionId, keyspace: KeyspaceId, key: Key) -> StoredKey {
        StoredKey { keyspace, storage_key: record_key(partition, keyspace, &key).into(), key }
    }

    /// Decodes the storage key of a record; `None` if it is another kind of key.
    pub fn of(storage_key: &[u8]) -> Option<StoredKey> {
        let (_, keyspace, key) = split_record_key(storage_key)?;
        Some(StoredKey { keyspace, key, storage_key: Bytes::copy_from_slice(storage_key) })
    }
}

#[cfg(test)]
#[path = "schema_tests.rs"]
mod tests;
