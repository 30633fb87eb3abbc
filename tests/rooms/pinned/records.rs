//! A `siblings` record with two lanes and a folded tombstone, a shrunk value, the bans of the ledger, and the refusal for a full outbox.

use std::time::Duration;

use quoral::quorum::transaction::bans::Ban;
use quoral::quorum::transaction::ledger::{Entry, State};
use quoral::replica::lines;
use quoral::replica::stored::{self, Line, Stored};
use quoral::storage::schema;
use quoral::types::ids::{ActorEpoch, Incarnation, LogId, NodeId, Nonce, RequestId};
use quoral::types::time::WallMs;
use quoral::version::cas::holder::AttemptId;
use quoral::version::cas::receipts::{Obstacle, Outcome};
use quoral::version::dvv::{Actor, Context, Dot};
use quoral::version::hlc::Stamp;
use quoral::version::record::{LwwVersion, Payload, Record, Sibling};
use quoral::version::{codec, folding};

use crate::canaries::keep_out;

fn dot(lane: u64, counter: u64) -> Dot {
    let epoch = ActorEpoch((lane << 56) | 5);
    Dot { actor: Actor { node: NodeId(1), incarnation: Incarnation(7), epoch }, counter }
}

#[test]
fn lanes_and_a_folded_tombstone_have_these_bytes() {
    let _guard = keep_out();
    let value = |dot, stamp| Sibling {
        dot,
        past: Context::new(),
        request: None,
        stamp: Stamp(stamp),
        payload: Payload::Value("v".into()),
        expires_at: None,
    };
    let mut past = Context::new();
    for dead in [dot(0, 2), dot(0, 3), dot(1, 1), dot(1, 2)] {
        past.insert(dead);
    }
    let tombstone = Sibling { past, payload: Payload::Tombstone, ..value(dot(1, 4), 20) };
    let record = Record::Siblings(vec![value(dot(0, 1), 10), value(dot(1, 3), 20), tombstone]);
    let line = Line { incarnation: Incarnation(7), epoch: ActorEpoch(5), counter: 7 };

    let lane_0: &[u8] = &[1, 7, 5];
    let lane_1: &[u8] = &[1, 7, 0x85, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 1];
    let body = [
        // The local mark counts the dots of both lanes. Three siblings follow it.
        vec![1, 7, 5, 7, b'R', 1, 1, 3],
        [lane_0, &[1, 0, 0, 0, 0, 10, 0, 1, b'v', 0]].concat(),
        [lane_1, &[3, 0, 0, 0, 0, 20, 0, 1, b'v', 0]].concat(),
        // The past of the tombstone has one counter for lane 1, and two single dots behind the live value of lane 0.
        [lane_1, &[4, 1], lane_1, &[2, 2], lane_0, &[2], lane_0, &[3, 0, 0, 20, 1, 0]].concat(),
    ];
    let key = b"key";
    let bytes = schema::seal(key, &body.concat());
    assert_eq!(stored::encode(key, Some(line), &codec::encode_record(&record)), bytes);
    assert_eq!(stored::decode(key, &bytes), Ok(Stored { line: Some(line), record: record.clone() }));

    // The lane is only a part of a number, so the bytes alone would not show that a release reads it in another way.
    let next = lines::next_dot(NodeId(1), line, &record.context(), &folding::replaced(&record), 2);
    assert_eq!(next, Some(dot(1, 5)));
}

#[test]
fn a_shrunk_value_of_level_16_has_these_bytes() {
    let _guard = keep_out();
    let expired = Record::Lww(LwwVersion {
        stamp: Stamp(20),
        node: NodeId(1),
        payload: Payload::Value("v".into()),
        expires_at: Some(WallMs(90)),
        request: Some(RequestId(3)),
    });
    // It is a tombstone with a time of expiry, and without a request id.
    let bytes = [b'R', 1, 0, 20, 1, 1, 1, 90, 0];
    assert_eq!(codec::encode_record(&expired.shrunk().unwrap()), bytes);
    assert_eq!(codec::decode_record(&bytes).unwrap().dead_since(), Some(WallMs(90)));
}

#[test]
fn bans_have_these_bytes_alone_and_beside_a_commit() {
    let banned = Entry {
        attempt: AttemptId(300),
        state: State::Aborted,
        fingerprint: [0; 16],
        is_named: false,
        keys: Vec::new(),
        runner: NodeId(1),
        began: WallMs(4),
        timeout: Duration::from_secs(5),
        commit_stamp: None,
        bans: vec![Ban { attempt: AttemptId(300), node: NodeId(1), process: Nonce(2), began: WallMs(4) }],
    };
    let committed = Entry {
        attempt: AttemptId(9),
        state: State::Committed(vec![None]),
        commit_stamp: Some(Stamp(6)),
        ..banned.clone()
    };
    for (entry, head) in [
        (banned, r#"{"unfinished":0,"entry":"rAIDAAAAAAAAAAAAAAAAAAAAAAAAAQQFAA==","#),
        (committed, r#"{"unfinished":0,"entry":"CQEBAAAAAAAAAAAAAAAAAAAAAAAAAAEEBQA=","commit_stamp":6,"#),
    ] {
        let json = [head, r#""bans":[{"attempt":300,"node":1,"process":2,"began":4}]}"#].concat();
        assert_eq!(entry.encode(), json);
        assert_eq!(Entry::decode(json.as_bytes()), Some(entry));
    }
}

/// No receipt stores an obstacle. But the answer to a forwarded write begins with these bytes, and a node of another release may read it.
#[test]
fn the_refusal_for_a_full_outbox_has_these_bytes() {
    let outcome: Result<Outcome, Obstacle> = Err(Obstacle::OutboxFull(LogId(300)));
    let bytes = [1, 4, 0xac, 2];
    assert_eq!(postcard::to_stdvec(&outcome), Ok(bytes.to_vec()));
    assert_eq!(postcard::from_bytes(&bytes), Ok(outcome));
}
