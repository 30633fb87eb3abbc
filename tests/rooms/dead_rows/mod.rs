//! Reads behind deleted and expired rows: the spans of one replica against a plain model, and the scans of several replicas.

mod replicas;
mod spans;

use std::collections::BTreeMap;
use std::ops::Bound;

use quoral::replica::dead_spans::DeadSpans;
use quoral::replica::dead_walk::SharedSpans;
use quoral::replica::scan::PageRequest;
use quoral::replica::stored;
use quoral::storage::memory::MemoryStorage;
use quoral::storage::{Batch, Storage as _, Write, schema};
use quoral::types::ids::{KeyspaceId, NodeId, PartitionId};
use quoral::types::key::Key;
use quoral::types::time::WallMs;
use quoral::version::hlc::Stamp;
use quoral::version::record::{LwwVersion, Payload, Record};

const ALL: PageRequest = PageRequest {
    partition: PartitionId(1),
    keyspace: KeyspaceId(1),
    from: Bound::Unbounded,
    to: Bound::Unbounded,
    reverse: false,
    items: 2,
};

fn key(row: u32) -> Key {
    Key::new("queue", row.to_be_bytes().to_vec()).expect("a valid key")
}

fn suffix(row: u32) -> Vec<u8> {
    schema::record_suffix(&key(row))
}

fn storage_key(row: u32) -> Vec<u8> {
    schema::record_key(ALL.partition, ALL.keyspace, &key(row))
}

fn row_of(suffix: &[u8]) -> u32 {
    u32::from_be_bytes(*suffix.last_chunk().expect("a sort key"))
}

fn lww(stamp: u64, payload: Payload, expires_at: Option<WallMs>) -> Record {
    Record::Lww(LwwVersion { stamp: Stamp(stamp), node: NodeId(1), payload, expires_at, request: None })
}

fn value(stamp: u64) -> Record {
    lww(stamp, Payload::Value("value".into()), None)
}

fn tombstone(stamp: u64) -> Record {
    lww(stamp, Payload::Tombstone, None)
}

/// Purges the row if there is no record.
fn batch(row: u32, record: Option<&Record>) -> Batch {
    let key = storage_key(row);
    let write = match record {
        Some(record) => Write::Put(key.clone(), stored::encode_unmarked(&key, record).into()),
        None => Write::Delete(key),
    };
    Batch { writes: vec![write] }
}

struct Replica {
    storage: MemoryStorage,
    spans: SharedSpans,
}

impl Replica {
    fn new(spans: DeadSpans) -> Replica {
        Replica { storage: MemoryStorage::new(), spans: spans.into() }
    }

    /// Writes as a node does.
    fn set(&self, row: u32, record: Option<&Record>) {
        let batch = batch(row, record);
        let written = self.spans.writing(batch.writes.iter().map(Write::key), || self.storage.write(&batch));
        written.expect("written");
    }

    /// All records, read without the spans.
    fn rows(&self) -> BTreeMap<u32, Record> {
        let mut rows = BTreeMap::new();
        let add = &mut |key: &[u8], value: &[u8]| {
            rows.insert(row_of(key), stored::decode(key, value).expect("sound").record);
            true
        };
        self.storage.scan(Bound::Unbounded, Bound::Unbounded, false, add).expect("readable");
        rows
    }
}
