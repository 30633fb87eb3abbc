//! Tests of `frames.rs`.

use std::time::Duration;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::quorum::consent::{Answer, Vote};
use crate::quorum::recall::Memory;
use crate::replica::requests::Fingerprint;
use crate::types::ids::{KeyspaceId, MapVersion, NodeId, PartitionId, RequestId};
use crate::types::key::Key;
use crate::version::hlc::Stamp;
use crate::version::record::{LwwVersion, Payload, Record};

const OWNERS: OwnersVersion = OwnersVersion { epoch: MapVersion(2), last_added: MapVersion(3) };
const TERMS: Terms = Terms {
    kind: Kind::Count,
    stamp: Stamp(5),
    id: RequestId(7),
    fingerprint: Fingerprint([9; 16]),
    age: Some(Duration::from_secs(3)),
};

fn storage_key() -> Bytes {
    schema::record_key(PartitionId(1), KeyspaceId(1), &Key::new("k\0", "s").expect("a key")).into()
}

fn offer(value: Option<Vec<u8>>) -> Offer {
    let version = value.map(|value| {
        let record = Record::Lww(LwwVersion {
            stamp: TERMS.stamp,
            node: NodeId(4),
            payload: Payload::Value(value.into()),
            expires_at: None,
            request: Some(TERMS.id),
        });
        SealedVersion::new(&storage_key(), &record, Some((Stamp(4), NodeId(6))))
    });
    Offer { storage_key: storage_key(), terms: TERMS, version }
}

fn frame_of(requests: &[(Head, Framed)]) -> Bytes {
    let mut frame = Vec::new();
    for (head, request) in requests {
        match request {
            Framed::Offer(offer) => add_offer(&mut frame, *head, offer),
            Framed::Read(read) => add_read(&mut frame, *head, &read.storage_key, read.have),
        }
    }
    frame.into()
}

fn any_request() -> impl Strategy<Value = (Head, Framed)> {
    let head = any::<(u64, Option<u64>)>().prop_map(|(id, until)| Head::new(id, OWNERS, until.map(Mono)));
    let read = any::<Option<(u64, Option<u128>)>>().prop_map(|have| {
        let have = have.map(|(stamp, id)| Have::Lww((Stamp(stamp), NodeId(1)), id.map(RequestId)));
        Framed::Read(Read { storage_key: storage_key(), have })
    });
    (head, prop_oneof![read, any::<Option<Vec<u8>>>().prop_map(|value| Framed::Offer(offer(value)))])
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 128, ..ProptestConfig::default() })]

    #[test]
    fn requests_are_read_back_in_their_order(sent in prop::collection::vec(any_request(), 0..5)) {
        let frame = frame_of(&sent);
        let expected: Vec<_> = sent.into_iter().map(|(head, request)| Ok((head, Ok(request)))).collect();
        prop_assert_eq!(requests(&frame).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_frame_that_is_cut_short_ends_with_one_error(request in any_request(), cut: prop::sample::Index) {
        let frame = frame_of(&[request]);
        let frame = frame.slice(..1 + cut.index(frame.len() - 1));
        prop_assert_eq!(requests(&frame).collect::<Vec<_>>(), [Err(BadFrame)]);
    }

    #[test]
    fn what_is_read_from_a_damaged_frame_can_be_sent_again(
        sent in prop::collection::vec(any_request(), 1..3),
        damage in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 1..4),
    ) {
        let mut frame = frame_of(&sent).to_vec();
        for (at, byte) in damage {
            *at.get_mut(&mut frame) = byte;
        }
        for (head, request) in requests(&frame.into()).flatten() {
            let Ok(request) = request else { continue };
            let again = frame_of(&[(head, request.clone())]);
            prop_assert_eq!(requests(&again).collect::<Vec<_>>(), [Ok((head, Ok(request)))]);
        }
    }
}

#[test]
fn an_offer_that_contradicts_itself_is_refused_alone() {
    let sound = offer(Some(b"v".to_vec()));
    for (terms, storage_key, problem) in [
        (Terms { kind: Kind::Firm, ..TERMS }, storage_key(), "record: this kind of offer has none"),
        (Terms { kind: Kind::Rescue, ..TERMS }, storage_key(), "record: this kind of offer has none"),
        (Terms { stamp: Stamp(6), ..TERMS }, storage_key(), "record: is not the version that is offered"),
        (Terms { id: RequestId(8), ..TERMS }, storage_key(), "record: is not the version that is offered"),
        (TERMS, "mmap".into(), "key: is not the storage key of a record"),
    ] {
        let head = Head::new(1, OWNERS, None);
        let bad = Offer { storage_key, terms, ..sound.clone() };
        let frame = frame_of(&[(head, Framed::Offer(bad)), (head, Framed::Offer(sound.clone()))]);
        let read: Vec<_> = requests(&frame).flatten().map(|(_, request)| request).collect();
        assert_eq!(read, [Err(PeerRefusal::bad_request(problem)), Ok(Framed::Offer(sound.clone()))]);
    }
}

#[test]
fn the_bytes_of_level_11_stay() {
    let head = Head::new(1, OWNERS, Some(Mono(8)));
    let head_bytes = [1, 2, 3, 1, 8];
    let key = [&[15][..], &storage_key()].concat();
    let terms = [&[2, 5, 7][..], &[9; 16], &[1, 3, 0]].concat();
    let frame = |request| frame_of(&[(head, request)]);
    assert_eq!(frame(Framed::Offer(offer(None))), [&head_bytes[..], &[0], &key, &terms, &[0]].concat());

    let with_version = offer(Some(b"v".to_vec()));
    let version = with_version.version.clone().expect("a version");
    let fingerprint = |stamp, node| {
        let digest = crate::version::record::Digest::of_lww((Stamp(stamp), NodeId(node)));
        let fingerprint = crate::antientropy::tree::RecordFingerprint::of(&storage_key(), digest);
        (digest.0, postcard::to_stdvec(&fingerprint.0).expect("a number"))
    };
    let (digest, new) = fingerprint(5, 4);
    let hashes = [&digest[..], &new, &[1, 4, 6], &fingerprint(4, 6).1].concat();
    assert_eq!(
        frame(Framed::Offer(with_version)),
        [&head_bytes[..], &[0], &key, &terms, &[1], &hashes, &[22], &version.value].concat()
    );

    let have = Some(Have::Lww((Stamp(5), NodeId(4)), Some(RequestId(7))));
    let read = Framed::Read(Read { storage_key: storage_key(), have });
    assert_eq!(frame(read), [&head_bytes[..], &[1], &key, &[1, 0, 5, 4, 1, 7]].concat());

    let vote = Answer::Vote(Vote {
        is_accepted: true,
        has_stored: false,
        firm: Some(Stamp(5)),
        counted: None,
        clock: Stamp(6),
        memory: Memory::Whole,
    });
    let mut answers = Vec::new();
    add_vote(&mut answers, 1, vote);
    add_vote(&mut answers, 2, Answer::IdTaken);
    assert_eq!(answers, [1, 0, 1, 0, 1, 5, 0, 6, 2, 2, 1]);
    assert_eq!(votes(&answers).collect::<Vec<_>>(), [Ok((1, vote)), Ok((2, Answer::IdTaken))]);
}
