//! Tests of packs: what is found after crashes, after damage, and when time has passed.

use std::ops::Range;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::storage::memory::MemoryStorage;
use crate::version::hlc::Stamp;

#[derive(Default)]
struct Replica {
    storage: MemoryStorage,
    packs: Packs,
    now: Mono,
}

impl Replica {
    /// Writes a version and its outcome.
    fn write(&mut self, id: u8, stamp: u64) {
        self.write_all(id..id + 1, stamp);
    }

    /// Writes several versions and their outcomes in one batch, which it returns.
    fn write_all(&mut self, ids: Range<u8>, stamp: u64) -> Batch {
        let outcome = WriteOutcome { fingerprint: None, stamp: Stamp(stamp), dot: None };
        let mut batch = Batch::new();
        ids.clone().for_each(|id| batch.put([b'd', id], []));
        let requests: Vec<_> =
            ids.map(|id| RememberedRequest { id: RequestId(id.into()), outcome }).collect();
        self.packs.remember(&requests, &mut batch);
        self.storage.write(&batch).expect("written");
        self.packs.note(&batch, self.now);
        batch
    }

    /// The stamps that are remembered for a request. `None` stands for an error.
    fn stamps(&self, id: u8) -> Vec<Option<u64>> {
        let outcomes = self.packs.locate(RequestId(id.into())).outcomes(&self.storage);
        outcomes.into_iter().map(|outcome| outcome.ok().map(|outcome| outcome.stamp.0)).collect()
    }

    fn restart(&mut self) {
        self.packs = Packs::load(&self.storage, self.now).expect("readable");
    }

    fn forget_at(&mut self, seconds: u64) {
        self.now = Mono(seconds * 1_000_000);
        let mut batch = Batch::new();
        let old = self.packs.forget(&self.storage, self.now, 1_000, &mut batch);
        self.storage.write(&batch).expect("written");
        self.packs.note(&batch, self.now);
        self.packs.forgotten(old);
    }
}

#[test]
fn after_a_crash_exactly_the_stored_versions_have_an_outcome() {
    for synced in 0..140 {
        let mut replica = Replica::default();
        (0..synced).for_each(|id| replica.write(id, id.into()));
        replica.storage.sync().expect("synced");
        (synced..synced + 3).for_each(|id| replica.write(id, id.into()));
        replica.storage.crash_with(synced.into());
        replica.restart();
        (150..220).for_each(|id| replica.write(id, id.into()));
        for id in 0..220 {
            let version = replica.storage.get(&[b'd', id]).expect("readable");
            let expected = Vec::from_iter(version.map(|_| Some(id.into())));
            assert_eq!(replica.stamps(id), expected, "request {id}, {synced} synced");
        }
    }
}

#[test]
fn the_latest_outcome_is_first_even_when_the_numbers_in_the_index_begin_again() {
    let mut replica = Replica::default();
    replica.packs.open_number = NUMBER_BITS;
    (0..150).for_each(|stamp| replica.write(7, stamp));
    let expected: Vec<_> = (0..150).rev().map(Some).collect();
    assert_eq!(replica.stamps(7), expected);
    replica.restart();
    assert_eq!(replica.stamps(7), expected);
}

#[test]
fn outcomes_stay_for_ten_minutes_and_then_leave_nothing_behind() {
    let mut replica = Replica::default();
    (0..70).for_each(|id| replica.write(id, 1));
    replica.forget_at(61);
    replica.forget_at(600);
    assert!((0..70).all(|id| replica.stamps(id) == [Some(1)]));
    replica.forget_at(601);
    assert_eq!((replica.stamps(0), replica.stamps(69), replica.packs.count()), (vec![], vec![Some(1)], 6));
    replica.forget_at(662);
    assert_eq!(replica.packs.count(), 0);
    assert!((0..70).all(|id| replica.packs.index.numbers(RequestId(id)).next().is_none()));
    replica.restart();
    assert_eq!(replica.packs.count(), 0);
}

#[test]
fn a_request_with_a_damaged_outcome_is_not_taken_for_a_new_one() {
    let mut replica = Replica::default();
    (0..70).for_each(|id| replica.write(id, 1));
    let mut damage = Batch::new();
    for key in [schema::pack_key(0), schema::open_pack_key(1).to_vec()] {
        let mut value = replica.storage.get(&key).expect("readable").expect("there");
        value[schema::SEAL_BYTES] ^= 64;
        damage.put(key, value);
    }
    replica.storage.write(&damage).expect("written");
    assert_eq!(replica.stamps(3), [None]);
    // In the second round the open pack has been closed, with the damaged outcome in it.
    for _ in 0..2 {
        replica.restart();
        let found = [3, 65, 66, 99].map(|id| replica.stamps(id));
        assert_eq!(found, [vec![None], vec![None], vec![Some(1)], vec![]]);
        replica.forget_at(61);
    }
}

#[test]
fn the_outcomes_of_a_large_batch_are_one_write_and_are_forgotten_as_fast_as_others() {
    let mut replica = Replica::default();
    for first in (0..240).step_by(PACK_AT_ONCE) {
        let batch = replica.write_all(first..first + PACK_AT_ONCE as u8, 1);
        assert_eq!(batch.writes.len(), PACK_AT_ONCE + 1);
    }
    replica.forget_at(601);
    assert_eq!(replica.packs.count(), 0);
}

#[test]
fn a_full_open_pack_of_an_older_release_is_closed_by_the_next_outcome() {
    let mut replica = Replica::default();
    let outcome = Some(WriteOutcome { fingerprint: None, stamp: Stamp(1), dot: None });
    let mut batch = Batch::new();
    for position in 0..PACK_ENTRIES {
        let key = schema::open_pack_key(position);
        let entry = Packed { id: RequestId(position.into()), outcome };
        batch.put(key, encode(&key, &[entry]));
    }
    replica.storage.write(&batch).expect("written");
    replica.restart();
    replica.write(PACK_ENTRIES, 1);
    for _ in 0..2 {
        assert!((0..=PACK_ENTRIES).all(|id| replica.stamps(id) == [Some(1)]));
        replica.restart();
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 32, ..ProptestConfig::default() })]

    #[test]
    fn each_outcome_is_found_once_with_batches_of_any_size(
        steps in prop::collection::vec((prop_oneof![4 => 1..8_u8, 1 => 8..=64_u8], prop::bool::weighted(0.1)), 0..40),
    ) {
        let mut replica = Replica::default();
        let mut written: u8 = 0;
        for (size, restarts) in steps {
            let Some(end) = written.checked_add(size) else { break };
            replica.write_all(written..end, 7);
            written = end;
            if restarts {
                replica.restart();
            }
        }
        for _ in 0..2 {
            prop_assert_eq!(replica.packs.count(), usize::from(written));
            prop_assert!((0..written).all(|id| replica.stamps(id) == [Some(7)]));
            replica.restart();
        }
        replica.forget_at(61);
        replica.forget_at(662);
        replica.restart();
        prop_assert_eq!(replica.packs.count(), 0);
    }
}
