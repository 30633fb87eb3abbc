//! Reads a few records of a keyspace, to estimate the share of dead rows and the size of a row.
//!
//! Slots are hashed, so the partition key after an arbitrary slot is a fair choice. Its first row is not: a queue has its dead rows
//! first. So the row is chosen between the first and the last sort key.
//!
//! Invariant: a probe reads at most three records, whatever the size of the data.
//!
//! Caveat: the partition keys of one range of slots are equally likely, although one of them may have most of its rows.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use super::stored;
use crate::dynamodb::keys;
use crate::dynamodb::table::Table;
use crate::dynamodb::value::Item;
use crate::storage::span::Span;
use crate::storage::{KeyValue, Storage, StorageError, schema};
use crate::types::ids::TreeId;
use crate::types::sizes::KeyspaceSize;
use crate::types::time::WallMs;

/// How many bytes after their common prefix tell two keys apart in [`between`].
const DIGITS: usize = 3;

/// The records that were read. Damaged ones are left out.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Sample {
    pub size: KeyspaceSize,
    /// The bytes of each row.
    pub row_bytes: Vec<u64>,
    /// Whether a live row has a TTL, so that the shares change without any write.
    pub expires: bool,
    /// Set if the keyspace is a DynamoDB table that has secondary indexes.
    pub table: Option<Arc<Table>>,
    /// For each of these indexes, the live rows that it has, and the part of their bytes that it projects.
    pub indexes: BTreeMap<String, KeyspaceSize>,
}

impl Sample {
    fn add_to_indexes(&mut self, json: &[u8], bytes: u64) {
        let Some(table) = &self.table else { return };
        let Ok(item) = Item::from_json(json) else { return };
        let whole = item.size().max(1);
        for index in &table.indexes {
            let size = self.indexes.entry(index.name.clone()).or_default();
            if keys::term(&index.term_attributes(), &item).is_some() {
                let projected = table.projection(index, &item).map_or(whole, |part| part.size());
                size.live_rows += 1;
                size.live_bytes += bytes * projected as u64 / whole as u64;
            }
        }
    }

    /// The mean bytes of a row, without the largest sixteenth. So it does not jump when a sample happens to find a rare large value.
    pub fn typical_bytes(&self) -> u64 {
        let mut sizes = self.row_bytes.clone();
        sizes.sort_unstable();
        sizes.truncate(sizes.len() - sizes.len() / 16);
        sizes.iter().sum::<u64>().checked_div(sizes.len() as u64).unwrap_or(0)
    }

    /// The sizes of the indexes in a table of this size.
    pub fn indexes_in(&self, table: KeyspaceSize) -> BTreeMap<String, KeyspaceSize> {
        let scaled = |size: &KeyspaceSize| size.scaled(self.size.live_rows, table.live_rows);
        self.indexes.iter().map(|(name, size)| (name.clone(), scaled(size))).collect()
    }

    fn add(&mut self, key: &[u8], value: &[u8], now: WallMs) {
        let Ok(stored) = stored::decode(key, value) else { return };
        let values = stored.record.values(now);
        let bytes = (key.len() + value.len()) as u64;
        self.row_bytes.push(bytes);
        self.expires |= values.iter().any(|live| live.expires_at.is_some());
        if values.is_empty() {
            self.size.dead_rows += 1;
            self.size.dead_bytes += bytes;
        } else {
            self.size.live_rows += 1;
            self.size.live_bytes += bytes;
            self.add_to_indexes(&values[0].value, bytes);
        }
    }

    /// Adds the first `most` records of a range of slots.
    pub fn add_first(
        &mut self,
        storage: &dyn Storage,
        tree: TreeId,
        slots: (u16, u16),
        most: u64,
        now: WallMs,
    ) -> Result<(), StorageError> {
        let span = span_of(tree, slots);
        let (from, to) = span.bounds();
        let mut read = 0;
        storage.scan(from, to, false, &mut |key, value| {
            self.add(key, value, now);
            read += 1;
            read < most
        })
    }

    /// Adds one record of a range of slots, which `random` chooses.
    pub fn probe(
        &mut self,
        storage: &dyn Storage,
        tree: TreeId,
        (first, last): (u16, u16),
        random: u64,
        now: WallMs,
    ) -> Result<(), StorageError> {
        let start = first + (random % (u64::from(last - first) + 1)) as u16;
        let mut found = end_of(storage, &span_of(tree, (start, last)), false)?;
        if found.is_none() {
            found = end_of(storage, &span_of(tree, (first, start)), false)?;
        }
        let Some(mut record) = found else { return Ok(()) };
        let Some((_, _, key)) = schema::split_record_key(&record.0) else { return Ok(()) };
        let prefix = &record.0[..record.0.len() - key.sort_key().len()];
        let rows = Span::of_prefix(prefix);
        if let Some((last_key, _)) = end_of(storage, &rows, true)?
            && last_key > record.0
        {
            let from = between(&record.0, &last_key, (random >> 32) as u32);
            record = end_of(storage, &Span { from, to: rows.to }, false)?.unwrap_or(record);
        }
        self.add(&record.0, &record.1, now);
        Ok(())
    }
}

fn span_of(tree: TreeId, slots: (u16, u16)) -> Span {
    let (from, to) = schema::slot_range(tree.partition, tree.keyspace, slots);
    Span { from, to: to.unwrap_or_else(|| vec![schema::RECORD_TAG + 1]) }
}

/// The first record of a span, or the last one.
fn end_of(storage: &dyn Storage, span: &Span, is_last: bool) -> Result<Option<KeyValue>, StorageError> {
    let mut found = None;
    storage.scan(Bound::Included(&span.from), Bound::Excluded(&span.to), is_last, &mut |key, value| {
        found = Some((key.to_vec(), value.to_vec()));
        false
    })?;
    Ok(found)
}

/// A key on the way from `low` to `high`, which must be greater. `share` counts in parts of 2^32.
fn between(low: &[u8], high: &[u8], share: u32) -> Vec<u8> {
    let common = low.iter().zip(high).take_while(|(one, other)| one == other).count();
    // Keys often end with a decimal number. As bytes, 0999 and 1000 would be further apart than 1000 and 1999.
    let is_decimal = |key: &[u8]| key[common..].iter().take(DIGITS).all(u8::is_ascii_digit);
    let (zero, base) = if is_decimal(low) && is_decimal(high) { (b'0', 10) } else { (0, 256) };
    let number = |key: &[u8]| {
        let digits = (common..common + DIGITS).map(|at| key.get(at).map_or(0, |byte| byte - zero));
        digits.fold(0_u128, |number, digit| number * base + u128::from(digit))
    };
    let chosen = number(low) + (((number(high) - number(low)) * u128::from(share)) >> 32);
    let digits = (0..DIGITS as u32).rev().map(|place| zero + (chosen / base.pow(place) % base) as u8);
    low[..common].iter().copied().chain(digits).collect()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::storage::Batch;
    use crate::storage::memory::MemoryStorage;
    use crate::types::ids::{KeyspaceId, NodeId, PartitionId};
    use crate::types::key::Key;
    use crate::version::hlc::Stamp;
    use crate::version::record::{LwwVersion, Payload, Record};

    /// The partition key and the sort key of a row.
    type KeyOf = fn(u64) -> (String, Vec<u8>);

    const TREE: TreeId = TreeId { partition: PartitionId(3), keyspace: KeyspaceId(1) };
    const ALL: (u16, u16) = (0, u16::MAX);

    /// 2 000 rows, of which row `n` expires at the time `n`.
    fn rows(key_of: KeyOf) -> MemoryStorage {
        let mut batch = Batch::new();
        for number in 0..2_000 {
            let (partition_key, sort_key) = key_of(number);
            let key = Key::new(Bytes::from(partition_key), Bytes::from(sort_key)).expect("a key");
            let key = schema::record_key(TREE.partition, TREE.keyspace, &key);
            let record = Record::Lww(LwwVersion {
                stamp: Stamp(1),
                node: NodeId(1),
                payload: Payload::Value(vec![0; 100].into()),
                expires_at: Some(WallMs(number)),
                request: None,
            });
            batch.put(key.clone(), stored::encode_unmarked(&key, &record));
        }
        let storage = MemoryStorage::new();
        storage.write(&batch).expect("written");
        storage
    }

    #[test]
    fn probes_find_the_share_of_dead_rows_also_in_a_queue() {
        let shapes: [KeyOf; 4] = [
            |number| (format!("session{number}"), Vec::new()),
            |number| ("queue".into(), number.to_be_bytes().into()),
            |number| ("queue".into(), format!("job{:08}", number + 9_500).into()),
            |number| (format!("queue{}", number % 20), format!("{number:05}").into()),
        ];
        for (shape, key_of) in shapes.into_iter().enumerate() {
            let storage = rows(key_of);
            let mut sample = Sample::default();
            for probe in 0..200_u64 {
                let random = probe.wrapping_mul(0x9e37_79b9_7f4a_7c15);
                sample.probe(&storage, TREE, ALL, random, WallMs(600)).expect("read");
            }
            let size = sample.size;
            assert!(size.rows() == 200 && size.dead_rows.abs_diff(60) <= 20, "shape {shape}: {size:?}");
            assert!(sample.expires && (100..200).contains(&(size.live_bytes / size.live_rows)), "{size:?}");
        }
    }

    #[test]
    fn no_more_records_are_read_than_were_counted() {
        let mut sample = Sample::default();
        let storage = rows(|number| ("queue".into(), number.to_be_bytes().into()));
        sample.add_first(&storage, TREE, ALL, 10, WallMs(6)).expect("read");
        assert_eq!((sample.size.dead_rows, sample.size.live_rows), (7, 3));
    }
}
