//! What a restore and a get make of encoded records.

use std::sync::Arc;

use quoral::types::ids::{ActorEpoch, Incarnation, NodeId, Nonce, RequestId};
use quoral::types::policy::Conflicts;
use quoral::types::time::{ClockReading, Mono, WallMs};
use quoral::version::cas::receipts::{Attempt, Outcome, Receipts};
use quoral::version::cas::version::{CasVersion, Register};
use quoral::version::codec::{decode_for_get, decode_record, encode_record};
use quoral::version::dvv::{Actor, Context, Dot};
use quoral::version::hlc::Stamp;
use quoral::version::record::{LwwVersion, Payload, Record, Sibling};
use quoral::version::restored::{Unfit, restored};
use rand::RngExt;
use rand::rngs::StdRng;

use crate::cas::{ballot, pick, seeds};

const POLICIES: [Conflicts; 3] = [Conflicts::Lww, Conflicts::Siblings, Conflicts::Cas];

fn record(random: &mut StdRng, conflicts: Conflicts, stamp: Stamp) -> Record {
    let value = Payload::Value(vec![random.random::<u8>(); random.random_range(0..200)].into());
    let payload = if random.random_bool(0.8) { value } else { Payload::Tombstone };
    let expires_at = pick(random, &[None, Some(WallMs(5))]);
    let id = RequestId(random.random());
    match conflicts {
        Conflicts::Lww => {
            Record::Lww(LwwVersion { stamp, node: NodeId(1), payload, expires_at, request: Some(id) })
        }
        Conflicts::Siblings => {
            let sibling = |node: u64| {
                let actor = Actor { node: NodeId(node), incarnation: Incarnation(1), epoch: ActorEpoch(1) };
                let mut past = Context::new();
                past.insert(Dot { actor, counter: 1 });
                let request = Some(RequestId(node.into()));
                Sibling {
                    dot: Dot { actor, counter: 2 },
                    past,
                    request,
                    stamp,
                    payload: payload.clone(),
                    expires_at,
                }
            };
            Record::Siblings((1..random.random_range(2..5)).map(sibling).collect())
        }
        Conflicts::Cas => {
            let mut receipts = Receipts::default().next(ClockReading { process: Nonce(1), at: Mono(1) });
            receipts.add(
                Attempt { id, id_time: None, is_first: true },
                [0; 4],
                Outcome::Applied { stamp, sum: 0 },
            );
            let register = Register { stamp, payload, expires_at, ..Register::ABSENT };
            Record::Cas(Arc::new(CasVersion {
                ballot: ballot(random.random()),
                is_vote: random.random(),
                register,
                receipts,
            }))
        }
    }
}

#[test]
fn a_restored_record_keeps_its_versions_and_loses_its_requests_and_ballot() {
    for (seed, mut random) in seeds(300) {
        let conflicts = pick(&mut random, &POLICIES);
        let old = record(&mut random, conflicts, Stamp(seed));
        let new = restored(&encode_record(&old), conflicts).expect("fit");
        assert_eq!(restored(&encode_record(&new), conflicts).as_ref(), Ok(&new), "seed {seed}");
        match old {
            Record::Lww(old) => {
                assert_eq!(new, Record::Lww(LwwVersion { request: None, ..old }), "seed {seed}")
            }
            Record::Siblings(old) => {
                let without_requests = old.into_iter().map(|old| Sibling { request: None, ..old });
                assert_eq!(new, Record::Siblings(without_requests.collect()), "seed {seed}");
            }
            Record::Cas(old) => {
                let new = new.cas().expect("the same policy");
                assert_eq!(
                    (&new.register, new.is_vote, &new.receipts),
                    (&old.register, false, &Receipts::default()),
                    "seed {seed}"
                );
                let later =
                    restored(&encode_record(&record(&mut random, conflicts, Stamp(seed + 1))), conflicts)
                        .expect("fit");
                let later = later.cas().expect("the same policy").ballot;
                assert!(new.ballot < later && later < ballot(0), "seed {seed}");
            }
        }
    }
}

#[test]
fn a_restore_refuses_cut_bytes_another_policy_and_an_impossible_stamp() {
    for (seed, mut random) in seeds(100) {
        let conflicts = pick(&mut random, &POLICIES);
        let bytes = encode_record(&record(&mut random, conflicts, Stamp(1)));
        assert!(
            matches!(
                restored(&bytes[..random.random_range(0..bytes.len())], conflicts),
                Err(Unfit::Bytes(_))
            ),
            "seed {seed}"
        );
        for other in POLICIES.into_iter().filter(|other| *other != conflicts) {
            assert!(matches!(restored(&bytes, other), Err(Unfit::Policy(_))), "seed {seed}");
        }
        let bytes = encode_record(&record(&mut random, conflicts, Stamp(u64::MAX)));
        assert_eq!(restored(&bytes, conflicts), Err(Unfit::Stamp), "seed {seed}");
    }
}

#[test]
fn a_get_decodes_the_same_record_but_for_the_receipts() {
    for (seed, mut random) in seeds(2_000) {
        let conflicts = pick(&mut random, &POLICIES);
        let mut bytes = encode_record(&record(&mut random, conflicts, Stamp(seed)));
        for _ in 0..pick(&mut random, &[0, 1, 5]) {
            let at = random.random_range(0..bytes.len());
            bytes[at] = random.random();
        }
        match (decode_record(&bytes), decode_for_get(&bytes)) {
            (Ok(Record::Cas(mut whole)), short) => {
                Arc::make_mut(&mut whole).receipts = Receipts::default();
                assert_eq!(short, Ok(Record::Cas(whole)), "seed {seed}");
            }
            // A get does not look at the bytes of the receipts.
            (Err(_), Ok(Record::Cas(_))) => {}
            (whole, short) => assert_eq!(short, whole, "seed {seed}"),
        }
    }
}
