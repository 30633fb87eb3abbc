//! Checks that several targets make on what they have decoded.

use std::time::Duration;

use quoral::api::WriteRequest;
use quoral::api::batch::Item;
use quoral::frontend::grpc::{batch, convert};
use quoral::storage::memory::MemoryStorage;
use quoral::storage::{Batch, Storage as _, schema};
use quoral::types::error::{Applied, Failure};
use quoral::types::ids::{KeyspaceId, MapVersion, Nonce, PartitionId};
use quoral::types::key::Key;
use quoral::types::limits;
use quoral::types::policy::{Level, check_name};
use quoral::types::time::{ClockReading, Mono, WallMs, WallRange};
use quoral::version::cas::command::Command;
use quoral::version::cas::draft::{Draft, Moment};
use quoral::version::cas::version::{BallotNumber, CasBallot, CasVersion};
use quoral::version::codec;
use quoral::version::hlc::Stamp;
use quoral::version::record::Record;
use quoral::wire;

use super::KEY_TAG;

/// The time at which records are read.
pub const NOW: WallMs = WallMs(1_800_000_000_000);
const PLACE: (PartitionId, KeyspaceId) = (PartitionId(3), KeyspaceId(1));

pub fn key() -> (Key, Vec<u8>) {
    let key = Key::new(&b"key"[..], &b"sort"[..]).expect("is valid");
    let storage_key = schema::record_key(PLACE.0, PLACE.1, &key);
    (key, storage_key)
}

pub fn put(storage: &MemoryStorage, key: &[u8], value: Vec<u8>) {
    let mut batch = Batch::new();
    batch.put(key.to_vec(), value);
    storage.write(&batch).expect("memory has no limit");
}

/// Runs a command as the coordinator of a `cas` key does. Any version and any command must give a record that can be stored.
pub fn next_version(base: Option<&CasVersion>, command: &Command) -> Record {
    let process = Nonce(1);
    let mut draft = Draft::new(
        base,
        Moment {
            wall: WallRange::exact(NOW),
            stamp: Stamp::at(NOW),
            mono: ClockReading { process, at: Mono(1 << 30) },
        },
    );
    draft.run(command, None);
    let record = Record::Cas(
        draft.finish(CasBallot { epoch: MapVersion(3), number: BallotNumber(7), process, sequel: 0 }).into(),
    );
    assert_eq!(codec::decode_record(&codec::encode_record(&record)).as_ref(), Ok(&record));
    record
}

/// Decodes a record, and calls every function on it that a reader calls.
pub fn record(bytes: &[u8]) -> Option<Record> {
    let record = codec::decode_record(bytes).ok()?;
    let again = codec::decode_record(&codec::encode_record(&record));
    assert_eq!(again.as_ref(), Ok(&record), "what was decoded can be stored again");
    assert_eq!(record.problem(), None);
    if let Ok(version) = record.cas() {
        next_version(Some(version), &Command::Read);
    }
    assert!(record.live(NOW).len() <= record.versions());
    assert!(record.context().is_canonical());
    let _ = (record.stamp(), record.digest(), record.payload_bytes());
    Some(record)
}

/// Checks the error for a request that breaks a rule. Such a request changes nothing.
pub fn refused(failure: &Failure) {
    assert_eq!(failure.applied, Applied::No);
    let status = convert::status(failure);
    assert_eq!(status.code(), wire::failure::code(failure));
    let _ = wire::failure::failure_of_forward(wire::failure::forward_failed(failure));
}

/// Checks one request of a batch or a stream.
pub fn one(request: Result<Item, Failure>) {
    match request {
        Ok(Item::Write(request)) => drop(write(Ok(request))),
        Ok(Item::Get(get)) => {
            a_key(&get.keyspace, &get.key);
            level(get.r);
            assert!(get.timeout <= limits::TIMEOUT_MAX);
        }
        Err(failure) => {
            refused(&failure);
            let error = batch::request_error(&failure);
            assert_eq!(error.code, wire::failure::code(&failure) as u32);
        }
    }
}

pub fn write(request: Result<WriteRequest, Failure>) -> Option<Duration> {
    match request {
        Ok(write) => {
            a_key(&write.keyspace, &write.key);
            level(write.w);
            assert!(write.context.len() <= limits::CONTEXT_BYTES);
            assert!(write.operation.value_bytes() <= limits::VALUE_BYTES_DEFAULT);
            let _ = codec::decode_context(&write.context, KEY_TAG);
            Some(write.timeout)
        }
        Err(failure) => {
            refused(&failure);
            None
        }
    }
}

/// Checks that a valid key comes back unchanged from its stored form.
pub fn a_key(keyspace: &str, key: &Key) {
    assert_eq!(check_name("keyspace", keyspace), Ok(()));
    let storage_key = schema::record_key(PLACE.0, PLACE.1, key);
    assert_eq!(schema::split_record_key(&storage_key).as_ref(), Some(&(PLACE.0, PLACE.1, key.clone())));
}

pub fn level(level: Option<Level>) {
    for n in 1..=limits::N_MAX {
        let resolved = level.map(|level| level.resolve("level", n));
        assert!(!matches!(resolved, Some(Ok(count)) if count == 0 || count > n));
    }
}
