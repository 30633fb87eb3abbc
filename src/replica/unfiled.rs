//! The *hidden index* of a keyspace with a history. It lists the records that have an outbox or a hold, so that a drain finds each
//! committed change (rule 7 of `src/history/mod.rs`). `index.rs` writes, builds and sweeps it like any other index.
//!
//! An entry is the partition and the suffix of its record's storage key. So a shard is one range of entries, and an entry stays in
//! its place when a hold becomes a change, or when a part of an outbox is trimmed. Otherwise it could move behind a drain's cursor.

use std::ops::{Range, RangeInclusive};

use crate::storage::schema;
use crate::types::ids::PartitionId;
use crate::types::key::Key;
use crate::version::record::Record;

/// Whether the hidden index lists this record.
pub(super) fn is_listed(record: &Record) -> bool {
    record.cas().is_ok_and(|version| version.register.outbox.is_some() || version.register.hold.is_some())
}

/// The entry of the record with this storage key. The partition has four bytes, so that the range of the last one has an end.
pub(super) fn entry(partition: PartitionId, storage_key: &[u8]) -> Vec<u8> {
    [&u32::from(partition.0).to_be_bytes()[..], &storage_key[schema::RANGE_BYTES..]].concat()
}

/// The record that an entry names. `None` if the bytes are no entry.
pub fn record_of(entry: &[u8]) -> Option<(PartitionId, Key)> {
    let (partition, suffix) = entry.split_first_chunk()?;
    Some((PartitionId(u32::from_be_bytes(*partition).try_into().ok()?), schema::split_suffix(suffix)?))
}

/// All entries of these partitions.
pub fn range(partitions: &RangeInclusive<PartitionId>) -> Range<Vec<u8>> {
    let front = |partition: u32| partition.to_be_bytes().to_vec();
    front(partitions.start().0.into())..front(u32::from(partitions.end().0) + 1)
}
