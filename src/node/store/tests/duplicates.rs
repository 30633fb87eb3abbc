//! Tests what happens to a write that a client has sent twice, if a network partition kept the two attempts apart.

use bytes::Bytes;

use std::ops::Bound;

use super::*;
use crate::node::store::writer::load_requests;
use crate::replica::mint::Minted;
use crate::replica::requests::{Fingerprint, RememberedRequest};
use crate::storage::StorageError;
use crate::types::ids::{Incarnation, RequestId};
use crate::types::limits::REQUEST_MEMORY;
use crate::types::limits::{CLOCK_SKEW_DEFAULT, PAST_REQUESTS};
use crate::types::time::Mono;
use crate::version::hlc::Hlc;

/// One home replica of a single key.
struct Replica {
    storage: Arc<MemoryStorage>,
    _maps: watch::Sender<Arc<ClusterMap>>,
    writer: Writer,
}

fn storage_key() -> Vec<u8> {
    let key = Key::new(&b"k"[..], &b""[..]).expect("a valid key");
    schema::record_key(PartitionId(3), KeyspaceId(1), &key)
}

fn value(text: &'static str) -> Payload {
    Payload::Value(text.into())
}

impl Replica {
    fn new(node: u64) -> Replica {
        let storage = Arc::new(MemoryStorage::default());
        let maps = watch::Sender::new(Arc::new(map(1)));
        let hlc = Hlc::new(Stamp(0), CLOCK_SKEW_DEFAULT);
        let minter = Minter::new(NodeId(node), Incarnation(1), hlc, 0);
        let parts = writer::Parts { minter, ..samples::parts(storage.clone(), maps.subscribe()) };
        let writer = Writer::new(parts);
        Replica { storage, _maps: maps, writer }
    }

    fn run<T: Send + 'static>(&self, job: impl FnOnce(job::Done<T>) -> Job) -> T {
        let (send, receive) = std::sync::mpsc::channel();
        let job = job(Box::new(move |done| drop(send.send(done))));
        let group = self.writer.write_group(&mut vec![job]).expect("not failed");
        self.writer.sync_and_acknowledge(group);
        receive.recv().expect("answered").expect("done")
    }

    /// Coordinates a write that replaces what its client has seen.
    fn put(&self, request: u128, payload: Payload, seen: Context) -> Minted {
        let fingerprint = Fingerprint::of(&storage_key(), &payload);
        let write = Mint {
            storage_key: storage_key().into(),
            conflicts: Conflicts::Siblings,
            payload,
            seen,
            above: Stamp(0),
            ttl_ms: None,
            request: Some((RequestId(request), fingerprint)),
            stands_in: false,
            lease: None,
            until: None,
        };
        self.run(|done| Job::Mint(write, Box::new(drop), done))
    }

    /// Coordinates more writes than a version remembers the request ids of. Each one replaces all before it.
    fn put_many(&self, first_request: u128) {
        for number in 0..PAST_REQUESTS as u128 + 2 {
            self.put(first_request + number, value("later"), self.record().context());
        }
    }

    fn record(&self) -> Record {
        stored::load(&*self.storage, &storage_key()).expect("readable").expect("there").record
    }

    /// Sends the record to another replica, as a hint or a repair does.
    fn repair(&self, other: &Replica) {
        other.apply(codec::encode_record(&self.record()).into(), None);
    }

    /// Stores a record from another replica. `entry` comes only with the first message about a new write.
    fn apply(&self, bytes: Bytes, entry: Option<RememberedRequest>) {
        let incoming = Incoming {
            storage_key: storage_key(),
            record: Arc::new(codec::decode_record(&bytes).expect("a record")),
            bytes,
            origin: if entry.is_some() { job::Origin::Write } else { job::Origin::Copy },
            old_hint: None,
            entry,
        };
        self.run(|done| Job::Apply(incoming, done));
    }
}

/// The id of the request that a client sends twice.
const TWICE: u128 = 1;

/// Both sides of a partition store a write. One side replaces it, and then forgets its request id, because so
/// many other writes follow. When the other side's copy arrives, it must not become a sibling.
#[test]
fn a_replaced_write_does_not_come_back_from_the_other_side_of_a_partition() {
    for payload in [value("once"), Payload::Tombstone] {
        for isolated_is_first in [true, false] {
            let (isolated, connected) = (Replica::new(1), Replica::new(2));
            isolated.put(TWICE, payload.clone(), Context::new());
            connected.put(TWICE, payload.clone(), Context::new());
            connected.put_many(10);
            if !isolated_is_first {
                connected.repair(&isolated);
            }
            isolated.repair(&connected);
            assert_eq!(connected.record().versions(), 1, "{:?}", connected.record());
            connected.repair(&isolated);
            assert_eq!(isolated.record(), connected.record());
        }
    }
}

/// A key that was deleted meanwhile stays deleted (G5).
#[test]
fn a_late_copy_brings_no_deleted_key_back() {
    let (isolated, connected) = (Replica::new(1), Replica::new(2));
    isolated.put(TWICE, value("once"), Context::new());
    connected.put(TWICE, value("once"), Context::new());
    connected.put_many(10);
    connected.put(99, Payload::Tombstone, connected.record().context());
    isolated.repair(&connected);
    connected.repair(&isolated);
    for replica in [&isolated, &connected] {
        assert!(replica.record().dead_since().is_some(), "{:?}", replica.record());
    }
}

/// The late copy arrives twice. In between, a client that has not seen it replaces the version which says that the
/// copy was replaced. So the replica must still remember its own copy, not the late one.
#[test]
fn a_late_copy_may_come_again() {
    let (isolated, connected) = (Replica::new(1), Replica::new(2));
    let late = isolated.put(TWICE, value("once"), Context::new());
    connected.put(TWICE, value("once"), Context::new());
    connected.put_many(10);
    let seen = connected.record().context();
    connected.apply(late.record, late.entry);
    assert_eq!(connected.record().versions(), 1);
    connected.put(99, value("last"), seen);
    isolated.repair(&connected);
    assert_eq!(connected.record().versions(), 1, "{:?}", connected.record());
}

/// A replica that was not part of the first attempt does not remember it. It learns from the record of another
/// replica that the late copy was replaced.
#[test]
fn a_replica_that_remembers_nothing_learns_of_a_late_copy() {
    let [isolated, connected, forgetful] = [1, 2, 3].map(Replica::new);
    isolated.put(TWICE, value("once"), Context::new());
    connected.put(TWICE, value("once"), Context::new());
    connected.put_many(10);
    connected.repair(&forgetful);
    isolated.repair(&forgetful);
    assert_eq!(
        forgetful.record().versions(),
        2,
        "the replica can't know yet that the second one was replaced"
    );
    forgetful.repair(&connected);
    assert_ne!(connected.record().digest(), forgetful.record().digest(), "anti-entropy finds the difference");
    connected.repair(&forgetful);
    assert_eq!(forgetful.record(), connected.record());
}

/// Each side has replaced its own copy, by different writes. Both of these writes stay, in whatever order the
/// replicas exchange their records.
#[test]
fn both_copies_may_have_been_replaced_by_different_writes() {
    let (left, right) = (Replica::new(1), Replica::new(2));
    for (side, first_request) in [(&left, 100), (&right, 200)] {
        side.put(TWICE, value("once"), Context::new());
        side.put_many(first_request);
    }
    let (of_left, of_right) = (left.record(), right.record());
    left.repair(&right);
    right.repair(&left);
    assert_eq!(left.record(), right.record());
    let mut expected = of_left;
    expected.merge(&of_right).expect("one policy");
    assert_eq!((expected.versions(), left.record()), (2, expected));
}

/// Two replicas decide at the same time that a late copy was replaced, each by another sibling. When they
/// exchange their records, both siblings stay, and the copy does not come back.
#[test]
fn two_replicas_may_find_a_late_copy_at_the_same_time() {
    let [isolated, one, other] = [1, 2, 3].map(Replica::new);
    isolated.put(TWICE, value("once"), Context::new());
    for (replica, first_request) in [(&one, 100), (&other, 200)] {
        replica.put(TWICE, value("once"), Context::new());
        replica.put_many(first_request);
    }
    isolated.repair(&one);
    isolated.repair(&other);
    assert_eq!((one.record().versions(), other.record().versions()), (1, 1));
    one.repair(&other);
    other.repair(&one);
    one.repair(&isolated);
    assert_eq!(one.record(), other.record());
    assert_eq!(one.record(), isolated.record());
    assert_eq!(one.record().versions(), 2);
}

/// A version with a request id stays a sibling if nothing shows that it was replaced: because it is another
/// write, because its client has used the id of another write by mistake, or because the first copy was not
/// replaced.
#[test]
fn a_write_that_was_not_replaced_is_kept() {
    for (request, payload) in [(2, value("once")), (TWICE, value("other")), (TWICE, Payload::Tombstone)] {
        let (isolated, connected) = (Replica::new(1), Replica::new(2));
        isolated.put(request, payload.clone(), Context::new());
        connected.put(TWICE, value("once"), Context::new());
        connected.put_many(10);
        isolated.repair(&connected);
        assert_eq!(connected.record().versions(), 2, "{request} {payload:?}");
    }
    let (isolated, connected) = (Replica::new(1), Replica::new(2));
    isolated.put(TWICE, value("once"), Context::new());
    connected.put(TWICE, value("once"), Context::new());
    connected.put(3, value("concurrent"), Context::new());
    isolated.repair(&connected);
    assert_eq!(connected.record().versions(), 2, "the write that was sent twice, and the concurrent one");
}

/// A storage of which nothing can be read.
struct Unreadable;

impl Storage for Unreadable {
    fn get(&self, _: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        Err(StorageError::Corrupt("a page".into()))
    }

    fn scan(
        &self,
        _: Bound<&[u8]>,
        _: Bound<&[u8]>,
        _: bool,
        _: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StorageError> {
        Err(StorageError::Corrupt("a page".into()))
    }

    fn write(&self, _: &Batch) -> Result<(), StorageError> {
        Ok(())
    }

    fn sync(&self) -> Result<(), StorageError> {
        Ok(())
    }

    fn disk_bytes(&self) -> u64 {
        0
    }
}

#[test]
fn a_node_knows_that_it_has_lost_requests_for_as_long_as_they_can_be_repeated() {
    let start = Mono(5);
    assert!(!load_requests(&MemoryStorage::default(), start).is_incomplete(start));
    let memory = load_requests(&Unreadable, start);
    assert!(memory.is_incomplete(start + REQUEST_MEMORY));
    assert!(!memory.is_incomplete(Mono(6) + REQUEST_MEMORY));
}
