//! The scrub reads everything that a node stores, slowly, to find damaged data before it is needed.
//!
//! A pass first lets the engine check its files, and then goes through all keys in order, in small steps. It steps over lost ranges.
//! This file only finds damage. A damaged record is
//! set aside and healed (`replica::quarantine`). Damaged hints, outcomes of requests and regions of Merkle
//! trees are handled where they are read. The node's own state is checked when it starts.
//!
//! Invariants:
//! 1. One step reads a limited number of bytes and entries. The next step begins behind them.
//! 2. Where the storage engine can neither read nor salvage its own files, the pass continues with the next region of a Merkle
//!    tree, or with the next kind of key. So every pass ends.
//!
//! Caveat: with the engine `sled`, data that is in its cache is not read from the disk.

use serde::{Deserialize, Serialize};

use super::{lost, stored};
use crate::storage::schema;
use crate::storage::span::Span;
use crate::storage::{Batch, Storage, StorageError};
use crate::types::ids::{KeyspaceId, LogId};
use crate::types::key::Key;
use crate::types::limits::{SCRUB_BYTES, SCRUB_ENTRIES};
use crate::types::time::WallMs;

/// The position of the scrub, as it is stored.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Position {
    /// The key at which the current pass (one reading of everything that is stored) continues; `None` if
    /// there is no pass.
    pub next: Option<Vec<u8>>,
    /// When the last pass ended; `None` if there never was one.
    pub ended_at: Option<WallMs>,
}

impl Position {
    /// Reads the stored position of the scrub. If it can't be read, the scrub starts from the beginning.
    pub fn load(storage: &dyn Storage) -> Result<Position, StorageError> {
        let key = schema::meta_key(schema::META_SCRUB);
        let value = storage.get(&key)?;
        let body = value.as_deref().and_then(|value| schema::open(&key, value).ok());
        Ok(body.and_then(|body| postcard::from_bytes(body).ok()).unwrap_or_default())
    }

    /// The batch that stores the position of the scrub.
    pub fn batch(&self) -> Batch {
        let key = schema::meta_key(schema::META_SCRUB);
        // Encoding can't fail: a Vec grows as needed, and serializing a position never returns an error.
        let body = postcard::to_extend(self, Vec::new()).expect("a Vec takes any position");
        let mut batch = Batch::new();
        batch.put(key.clone(), schema::seal(&key, &body));
        batch
    }
}

/// The result of one step of the scrub.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ScrubStep {
    /// The number of entries that the step has read.
    pub entries: u64,
    /// How many bytes the keys and values of these entries have.
    pub bytes: u64,
    /// The key at which the next step begins; `None` at the end of the pass.
    pub next: Option<Vec<u8>>,
    /// The storage keys of the damaged records that the step has found.
    pub damaged: Vec<Vec<u8>>,
    /// The keys of other damaged values that the step has found, and what is wrong with each.
    pub others: Vec<(Vec<u8>, String)>,
    /// The error of the engine, if it could not read its own files.
    pub unreadable: Option<String>,
    /// The records with an outbox. Once its log has left the cluster map, nothing else finds one.
    pub outboxes: Vec<(LogId, KeyspaceId, Key)>,
}

/// The position at which the files are checked, and no key is read yet.
const FIRST_KEY: [u8; 1] = [1];

/// Whether a pass at this position has all keys still before it.
pub fn is_in_files(position: &[u8]) -> bool {
    *position < FIRST_KEY[..]
}

/// Makes one step of a pass: reads entries from the key `from` on. A pass begins with an empty key.
pub fn step(storage: &dyn Storage, from: &[u8]) -> Result<ScrubStep, StorageError> {
    let Some(upkeep) = storage.upkeep() else { return read_entries(storage, from) };
    if is_in_files(from) {
        let checked = match upkeep.check_files(from, SCRUB_BYTES) {
            // The records can still be checked.
            Err(StorageError::Full) => Default::default(),
            other => other?,
        };
        let next = checked.next.unwrap_or(FIRST_KEY.to_vec());
        return Ok(ScrubStep { bytes: checked.bytes, next: Some(next), ..ScrubStep::default() });
    }
    let before = upkeep.damaged_files();
    let done = read_entries(storage, from)?;
    // The compaction may have salvaged the table first.
    if done.unreadable.is_some() && (upkeep.salvage()? || upkeep.damaged_files() > before) {
        return Ok(ScrubStep { bytes: done.bytes, next: Some(from.to_vec()), ..ScrubStep::default() });
    }
    Ok(done)
}

fn read_entries(storage: &dyn Storage, from: &[u8]) -> Result<ScrubStep, StorageError> {
    let mut done = ScrubStep::default();
    let mut last = from.to_vec();
    // No tag of the schema is 0xff.
    let rest = Span { from: from.to_vec(), to: vec![0xff] };
    let read = lost::scan_around(storage, &rest, &mut |key, value| {
        if done.entries >= SCRUB_ENTRIES || done.bytes >= SCRUB_BYTES {
            done.next = Some(key.to_vec());
            return false;
        }
        done.entries += 1;
        done.bytes += (key.len() + value.len()) as u64;
        check_entry(key, value, &mut done);
        last = key.to_vec();
        true
    });
    match read {
        Ok(()) => {}
        Err(StorageError::Corrupt(why)) => {
            let next = leap(&last);
            assert!(
                next.as_ref().is_none_or(|next| *next > last),
                "the scrub would read the same part for ever"
            );
            done.next = next;
            done.unreadable = Some(why);
        }
        Err(error) => return Err(error),
    }
    Ok(done)
}

fn check_entry(key: &[u8], value: &[u8], done: &mut ScrubStep) {
    match key.first() {
        Some(&schema::RECORD_TAG) => match stored::decode(key, value) {
            Ok(stored) => {
                if let Ok(version) = stored.record.cas()
                    && let Some(outbox) = &version.register.outbox
                    && let Some((_, keyspace, key)) = schema::split_record_key(key)
                {
                    done.outboxes.push((outbox.log, keyspace, key));
                }
            }
            Err(_) => done.damaged.push(key.to_vec()),
        },
        Some(
            &(schema::HINT_TAG
            | schema::REQUEST_TAG
            | schema::PACK_TAG
            | schema::OPEN_PACK_TAG
            | schema::REGION_TAG
            | schema::QUARANTINE_TAG
            | schema::JOURNAL_TAG
            | schema::META_TAG),
        ) => {
            if let Err(damaged) = schema::open(key, value) {
                done.others.push((key.to_vec(), damaged.to_string()));
            }
        }
        // Keys of all other kinds have an empty value, so there is nothing to check.
        _ => {}
    }
}

/// The number of slots in a region of a Merkle tree.
const REGION_SLOTS: u16 = 1 << 10;

/// If `at` is the key of a record: the first key after the records of the same region of a Merkle tree. For
/// another kind of key: the first key of the next kind.
fn leap(at: &[u8]) -> Option<Vec<u8>> {
    if let Some((partition, keyspace, slot)) = schema::split_slot(at) {
        let prefix = schema::range_prefix(partition, keyspace);
        return match (slot / REGION_SLOTS + 1).checked_mul(REGION_SLOTS) {
            Some(slot) => Some([&prefix[..], &slot.to_be_bytes()].concat()),
            None => schema::prefix_end(&prefix),
        };
    }
    at.first().map_or(Some(vec![1]), |tag| tag.checked_add(1).map(|tag| vec![tag]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::memory::MemoryStorage;
    use crate::storage::samples::torn;
    use crate::types::ids::{NodeId, PartitionId};
    use crate::version::codec;
    use crate::version::hlc::Stamp;
    use crate::version::record::{LwwVersion, Payload, Record};

    fn record(storage: &MemoryStorage, name: &str, is_flipped: bool) -> Vec<u8> {
        let key = Key::new(name.to_string(), "").expect("a valid key");
        let storage_key = schema::record_key(PartitionId(1), KeyspaceId(1), &key);
        let payload = Payload::Value(vec![7; 1_000].into());
        let record = Record::Lww(LwwVersion {
            stamp: Stamp(5),
            node: NodeId(1),
            payload,
            expires_at: None,
            request: None,
        });
        let mut value = stored::encode(&storage_key, None, &codec::encode_record(&record));
        value[500] ^= u8::from(is_flipped);
        put(storage, &storage_key, &value);
        storage_key
    }

    fn put(storage: &MemoryStorage, key: &[u8], value: &[u8]) {
        let mut batch = Batch::new();
        batch.put(key, value);
        storage.write(&batch).expect("written");
    }

    fn pass(storage: &dyn Storage) -> (ScrubStep, usize) {
        let mut all = ScrubStep::default();
        let mut from = Some(Vec::new());
        let mut steps = 0;
        while let Some(at) = from {
            let done = step(storage, &at).expect("readable");
            assert!(done.entries <= SCRUB_ENTRIES && done.bytes < SCRUB_BYTES + (1 << 20));
            all.entries += done.entries;
            all.bytes += done.bytes;
            all.damaged.extend(done.damaged);
            all.others.extend(done.others);
            all.unreadable = done.unreadable.or(all.unreadable);
            assert!(done.next.as_ref().is_none_or(|next| *next > at), "it goes on");
            from = done.next;
            steps += 1;
        }
        (all, steps)
    }

    #[test]
    fn a_pass_looks_at_everything_and_finds_what_is_damaged() {
        let storage = MemoryStorage::default();
        let mut damaged: Vec<_> = (0..2_000)
            .map(|n| (n, record(&storage, &format!("k{n}"), n % 500 == 3)))
            .filter_map(|(n, key)| (n % 500 == 3).then_some(key))
            .collect();
        damaged.sort();
        let hint = schema::hint_key(NodeId(2), 9);
        put(&storage, &hint, b"junk");
        put(&storage, &schema::dead_key(WallMs(5), &damaged[0]), b"");
        let sound = schema::meta_key(schema::META_MAP);
        put(&storage, &sound, &schema::seal(&sound, b"anything"));
        let (all, steps) = pass(&storage);
        assert_eq!((all.entries, all.damaged), (2_003, damaged));
        assert_eq!(all.others.len(), 1);
        assert_eq!(all.others[0].0, hint);
        assert!(steps > 2, "in steps: {steps}");
    }

    #[test]
    fn what_the_engine_can_not_read_is_leapt_over() {
        let storage = MemoryStorage::default();
        let mut keys: Vec<_> = (0..2_000).map(|n| record(&storage, &format!("k{n}"), false)).collect();
        keys.sort();
        let from = keys[1_000].clone();
        let to = keys[1_020].clone();
        let (all, _) = pass(&torn(storage, from, to));
        assert_eq!(all.unreadable.as_deref(), Some("torn"));
        // The scrub skips whole regions of a Merkle tree. So the records that it skips are in at most two of
        // the 64 regions.
        assert!((1_900..1_980).contains(&all.entries), "{} of 2 000", all.entries);
        let everything = torn(MemoryStorage::default(), Vec::new(), vec![0xff; 8]);
        record(&everything.storage, "k", false);
        assert_eq!(pass(&everything).0.entries, 0);
    }

    #[test]
    fn a_position_that_can_not_be_read_is_none() {
        let storage = MemoryStorage::default();
        assert_eq!(Position::load(&storage), Ok(Position::default()));
        let position = Position { next: Some(b"dx".to_vec()), ended_at: Some(WallMs(5)) };
        storage.write(&position.batch()).expect("written");
        assert_eq!(Position::load(&storage), Ok(position));
        put(&storage, &schema::meta_key(schema::META_SCRUB), b"junk");
        assert_eq!(Position::load(&storage), Ok(Position::default()));
    }
}
