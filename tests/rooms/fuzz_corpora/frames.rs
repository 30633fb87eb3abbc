//! The first inputs for the fuzzer: valid frames, as nodes send them to each other.

use bytes::Bytes;
use quoral::proto;
use quoral::quorum::consent::{Answer, Kind, Vote};
use quoral::quorum::recall::Memory;
use quoral::replica::fetch::Have;
use quoral::replica::requests::Fingerprint;
use quoral::replica::sealed::SealedVersion;
use quoral::ring::transition::owners_version::OwnersVersion;
use quoral::rpc::messages::frames::{self, Head};
use quoral::rpc::messages::offers::{Offer, Terms};
use quoral::storage::schema;
use quoral::types::ids::{KeyspaceId, MapVersion, NodeId, PartitionId, RequestId};
use quoral::types::key::Key;
use quoral::version::hlc::Stamp;
use quoral::version::record::{LwwVersion, Payload, Record};

const STAMP: Stamp = Stamp(5 << 16);

pub fn requests() -> proto::Operations {
    let key = Key::new("cart:42", "items").expect("a key");
    let storage_key = Bytes::from(schema::record_key(PartitionId(3), KeyspaceId(1), &key));
    let id = RequestId(7);
    let payload = Payload::Value("a value".into());
    let fingerprint = Fingerprint::of(&storage_key, &payload);
    let record = Record::Lww(LwwVersion {
        stamp: STAMP,
        node: NodeId(1),
        payload,
        expires_at: None,
        request: Some(id),
    });
    let offer = Offer {
        terms: Terms { kind: Kind::Quick, stamp: STAMP, id, fingerprint, age: None },
        version: Some(SealedVersion::new(&storage_key, &record, Some((Stamp(4), NodeId(2))))),
        storage_key,
    };
    let owners = OwnersVersion { epoch: MapVersion(1), last_added: MapVersion(1) };
    let mut frame = Vec::new();
    frames::add_offer(&mut frame, Head::new(1, owners, None), &offer);
    frames::add_read(&mut frame, Head::new(2, owners, None), &offer.storage_key, Some(Have::of(&record)));
    proto::Operations { frame: frame.into(), ..Default::default() }
}

pub fn votes() -> proto::Answers {
    let vote = Vote {
        is_accepted: true,
        has_stored: true,
        firm: None,
        counted: Some(STAMP),
        clock: STAMP,
        memory: Memory::Whole,
    };
    let mut frame = Vec::new();
    frames::add_vote(&mut frame, 1, Answer::Vote(vote));
    proto::Answers { frame: frame.into(), ..Default::default() }
}
