//! Contexts from clients, and the writes that use them.

use std::time::Duration;

use bytes::Bytes;
use quoral::replica::mint::{self, Mint, Minter};
use quoral::replica::requests::Fingerprint;
use quoral::replica::stored;
use quoral::storage::Storage as _;
use quoral::storage::memory::MemoryStorage;
use quoral::types::ids::RequestId;
use quoral::types::policy::Conflicts;
use quoral::types::time::WallRange;
use quoral::version::codec;
use quoral::version::dvv::Context;
use quoral::version::hlc::{Hlc, Stamp};
use quoral::version::record::{Payload, Record};

use super::checks::{NOW, key, put};
use super::parts::Parts;
use super::{KEY_TAG, MINTER};

/// Contexts from clients. The input has two contexts of one key and a record. A write uses the first context
/// on the record.
pub fn run(data: &[u8]) {
    let mut parts = Parts(data);
    let first = parts.part();
    let second = parts.part();
    let stored_bytes = parts.0;
    let decode = |bytes: &[u8]| {
        let context = codec::decode_context(&codec::sealed_context(bytes.to_vec()), KEY_TAG).ok()?;
        let encoded = codec::encode_context(&context);
        assert_eq!(codec::decode_context(&encoded, KEY_TAG).as_ref(), Ok(&context));
        assert!(codec::decode_context(&encoded, KEY_TAG + 1).is_err(), "of another key");
        Some(context)
    };
    let first = decode(first);
    let second = decode(second);
    let Some(seen) = &first else { return };
    if let Some(second) = &second {
        let mut a = seen.dots.clone();
        let mut b = second.dots.clone();
        a.join(&second.dots);
        b.join(&seen.dots);
        assert_eq!(a, b, "the order of a join does not matter");
        assert!(a.is_canonical());
        covers_all(&a, &seen.dots);
        covers_all(&a, &second.dots);
    }
    for dot in seen.dots.dots() {
        let mut more = second.as_ref().map(|second| second.dots.clone()).unwrap_or_default();
        more.insert(*dot);
        assert!(more.covers(dot) && more.is_canonical());
        assert!(more.top(&dot.actor) >= dot.counter);
    }
    write_with(seen, stored_bytes);
}

fn covers_all(whole: &Context, part: &Context) {
    assert!(part.dots().iter().all(|dot| whole.covers(dot)));
    assert!(part.vector().iter().all(|(actor, top)| whole.top(actor) >= *top));
}

/// Makes a put and a delete with the context `seen`, on top of a record from another node or of nothing.
fn write_with(seen: &codec::ClientContext, held: &[u8]) {
    let (_, storage_key) = key();
    let storage = MemoryStorage::new();
    // A node takes the policy from the keyspace, and gives the writes of a `cas` keyspace to `node::consensus`.
    let held = codec::decode_record(held).ok().filter(|held| held.conflicts() != Conflicts::Cas);
    if let Some(held) = &held {
        put(&storage, &storage_key, stored::encode(&storage_key, None, &codec::encode_record(held)));
    }
    let clock = Hlc::new(Stamp(0), Duration::from_secs(1));
    let mut minter = Minter::new(MINTER.0, MINTER.1, clock, 0);
    // A node makes no version for a request id that the context covers, or that a stored version has.
    let is_stored = |id: RequestId| match &held {
        Some(Record::Cas(_)) => unreachable!("no such record is minted"),
        Some(Record::Siblings(set)) => {
            set.iter().any(|sibling| sibling.request == Some(id) || sibling.past.has_request(id))
        }
        Some(Record::Lww(_)) | None => false,
    };
    let first_id = seen.dots.requests().keys().next().copied();
    let mut new_ids = std::iter::successors(first_id, |id| Some(RequestId(id.0.wrapping_add(1))))
        .filter(|id| !seen.dots.has_request(*id) && !is_stored(*id));
    for payload in [Payload::Value(Bytes::from_static(b"v")), Payload::Tombstone] {
        let write = Mint {
            storage_key: storage_key.clone().into(),
            conflicts: held.as_ref().map_or(Conflicts::Siblings, Record::conflicts),
            payload: payload.clone(),
            seen: seen.dots.clone(),
            above: seen.stamp,
            ttl_ms: Some(seen.stamp.0),
            stands_in: false,
            lease: None,
            until: None,
            request: new_ids.next().map(|id| (id, Fingerprint::of(&storage_key, &payload))),
        };
        let Ok(minted) = mint::mint(&storage, &mut minter, WallRange::exact(NOW), &write) else { continue };
        storage.write(&minted.batch).expect("memory has no limit");
        let now = stored::load(&storage, &storage_key).expect("the new version can be read");
        let now = now.expect("it was written").record;
        let holds = match &now {
            Record::Cas(_) => unreachable!("no such record is minted"),
            Record::Lww(version) => version.stamp == minted.stamp && version.payload == payload,
            Record::Siblings(set) => {
                set.iter().any(|sibling| Some(sibling.dot) == minted.dot && sibling.payload == payload)
            }
        };
        assert!(holds, "a write that was acknowledged can be read");
        assert_eq!(codec::decode_record(&minted.record).as_ref(), Ok(&now), "as it is sent");
    }
}
