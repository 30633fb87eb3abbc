//! Finds the keys that lose a write because the decision of their transaction is given up.
//!
//! A hold without a record in the ledger is dropped (`src/quorum/transaction/finisher.rs`). But if the record was lost, the
//! transaction may have committed, and released some of its keys already. Only that record names them and tells the decision, so
//! nothing can finish the transaction. The operator gets the keys that are still held, and the writes that wait there.

use std::collections::BTreeSet;

use serde_json::Value;

use super::place::place_json;
use crate::cli::explain::key_text;
use crate::cli::output;
use crate::program::inspect::offline::Offline;
use crate::program::inspect::record::hex;
use crate::replica::{lost, stored};
use crate::ring::ledger::LEDGER;
use crate::storage::span::Span;
use crate::storage::{StorageError, schema};
use crate::types::ids::{KeyspaceId, PartitionId};
use crate::types::key::{Key, Position};
use crate::version::cas::holder::Token;
use crate::version::cas::version::PendingChange;
use crate::version::payload::Payload;

/// A write that waits in the hold of a readable key.
pub struct HeldWrite {
    place: (PartitionId, KeyspaceId, Key),
    keyspace: String,
    token: Token,
    change: PendingChange,
}

impl HeldWrite {
    /// `None` for a damaged record, and for a hold that only checks its key.
    fn of(offline: &Offline, storage_key: &[u8], value: &[u8]) -> Option<HeldWrite> {
        let place = schema::split_record_key(storage_key)?;
        let keyspace = offline.map.keyspace_by_id(place.1)?;
        let record = stored::decode(storage_key, value).ok()?.record;
        let hold = record.cas().ok()?.register.hold.as_ref()?;
        let change = hold.change.clone()?;
        Some(HeldWrite { place, keyspace: keyspace.name.clone(), token: hold.holder.token, change })
    }

    pub fn to_json(&self) -> Value {
        let mut object = place_json(&self.place, &self.keyspace);
        object.insert("transaction".into(), hex(&self.token.0).into());
        object.insert("deletes".into(), (self.change.payload == Payload::Tombstone).into());
        if let Payload::Value(value) = &self.change.payload {
            output::insert_bytes(&mut object, "value", value);
        }
        Value::Object(object)
    }

    pub fn line(&self) -> String {
        format!(
            "{} in keyspace {:?} loses the write of transaction {}, whose other keys may have theirs: -o json shows that write",
            key_text(&self.place.2),
            self.keyspace,
            hex(&self.token.0)
        )
    }
}

/// The held writes whose decisions are among the unreadable records in `abandoned`. Call this before anything is given up.
pub fn find(offline: &Offline, abandoned: &[Span]) -> Result<Vec<HeldWrite>, StorageError> {
    let storage = &*offline.storage;
    let Some(ledger) = offline.map.keyspace(LEDGER) else { return Ok(Vec::new()) };
    // Only then are all records read.
    if !abandoned.iter().any(|span| schema::split_range(&span.from).is_some_and(|(_, id)| id == ledger.id)) {
        return Ok(Vec::new());
    }
    let mut found = Vec::new();
    for write in held_writes(offline)? {
        let token = &write.token.0;
        let key = Key::new(token.to_vec(), "").expect("a token is a valid key");
        let partition = offline.map.partitions.of(Position::of(LEDGER, token));
        let decision = schema::record_key(partition, ledger.id, &key);
        if !abandoned.iter().any(|span| span.contains(&decision)) {
            continue;
        }
        let is_damaged = |value: Vec<u8>| stored::decode(&decision, &value).is_err();
        if lost::is_lost(storage, &decision)? || storage.get(&decision)?.is_some_and(is_damaged) {
            found.push(write);
        }
    }
    Ok(found)
}

/// There are at most as many as transactions were running when the node stopped, times their keys.
fn held_writes(offline: &Offline) -> Result<Vec<HeldWrite>, StorageError> {
    let storage = &*offline.storage;
    let mut writes = Vec::new();
    lost::scan_around(storage, &lost::all_records(), &mut |key, value| {
        writes.extend(HeldWrite::of(offline, key, value));
        true
    })?;
    // A key in a lost range is readable if its newest write is in another file.
    let mut remains = BTreeSet::new();
    for range in lost::within(storage, &lost::all_records()) {
        let mut rest = range.span;
        while rest.from < rest.to {
            remains.extend(lost::take_remains(storage, &mut rest)?);
        }
    }
    for key in remains {
        if !lost::is_lost(storage, &key)? {
            writes.extend(storage.get(&key)?.and_then(|value| HeldWrite::of(offline, &key, &value)));
        }
    }
    Ok(writes)
}
