//! Stored hints.

use quoral::hinted::queue;
use quoral::storage::memory::MemoryStorage;
use quoral::storage::{Batch, Storage as _, schema};
use quoral::types::ids::NodeId;
use quoral::version::codec;

/// The contents of stored hints, with a correct checksum.
pub fn run(data: &[u8]) {
    let target = NodeId(2);
    let storage = MemoryStorage::new();
    let key = schema::hint_key(target, 7);
    let mut batch = Batch::new();
    batch.put(key.clone(), schema::seal(&key, data));
    storage.write(&batch).expect("memory has no limit");
    let page = queue::page(&storage, target, 0, 10, 1_000).expect("memory can be read");
    assert_eq!(page.hints.len() + page.damaged.len(), 1, "a hint is either read or reported as damaged");
    for hint in page.hints {
        let _ = (schema::split_record_key(&hint.storage_key), codec::decode_record(&hint.record));
    }
}
