//! Tests of packs: what is found after crashes, after damage, and when time has passed.

use super::*;
use crate::storage::memory::MemoryStorage;

#[derive(Default)]
struct Replica {
    storage: MemoryStorage,
    packs: Packs,
    now: Mono,
}

impl Replica {
    /// Writes a version and its outcome.
    fn write(&mut self, id: u8, stamp: u64) {
        let outcome = WriteOutcome { fingerprint: None, stamp: Stamp(stamp), dot: None };
        let mut batch = Batch::new();
        batch.put([b'd', id], []);
        let testimony = if id.is_multiple_of(3) { Testimony::Unsure } else { Testimony::Sure };
        self.packs.remember(&RememberedRequest { id: RequestId(id.into()), outcome }, testimony, &mut batch);
        self.storage.write(&batch).expect("written");
        self.packs.note(&batch, self.now);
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
fn after_a_restart_a_node_knows_of_which_stamps_it_is_unsure() {
    let mut replica = Replica::default();
    (0..100).for_each(|id| replica.write(id, 7));
    replica.restart();
    for id in 0..100 {
        let is_unsure = |stamp| replica.packs.locate(RequestId(id)).is_unsure(&replica.storage, Stamp(stamp));
        assert_eq!([7, 8].map(is_unsure), [id.is_multiple_of(3), false], "request {id}");
    }
}
