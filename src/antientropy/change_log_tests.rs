//! Tests that the log brings large regions through a crash.

use std::cell::Cell;

use super::*;
use crate::antientropy::change_log::key_of;
use crate::antientropy::forest::disk::LOGGED_FROM;
use crate::storage::{DeferredPeek, Peeked, Reach};

const RECORDS: u16 = 256;

/// Keys of one tree that lie in two regions, with eight in each leaf.
fn dense_key(number: u16) -> Vec<u8> {
    let slot = (number % 32) << 6;
    [&schema::range_prefix(PartitionId(0), KeyspaceId(1))[..], &slot.to_be_bytes(), &number.to_be_bytes()]
        .concat()
}

struct Node {
    storage: MemoryStorage,
    forest: Forest,
}

impl Node {
    /// All records are written, and their sums are stored.
    fn new() -> Node {
        let mut node = Node { storage: MemoryStorage::default(), forest: Forest::default() };
        (0..RECORDS).for_each(|number| node.write(number, Some(1), false));
        node.tend(usize::MAX);
        node.storage.sync().expect("synced");
        node
    }

    fn write(&mut self, number: u16, version: Option<u8>, wants_blind: bool) {
        let key = dense_key(number);
        let old = self.storage.get(&key).expect("read");
        let mut before = old.as_ref().and_then(|value| summary_of(&key, value)).map(|summary| summary.digest);
        let mut debts = Vec::new();
        if wants_blind && version.is_some() && self.forest.may_owe(&key) {
            before = None;
            let replaced: DeferredPeek = Box::new(move |_, _| Ok(old.clone().map(Peeked::Value)));
            debts.push(Debt { storage_key: key.clone().into(), replaced });
        }
        let after = version.map(digest);
        let change =
            HashedChange::of(&key, crate::version::record::Change { before, after, dead_since: None });
        let mut batch = Batch::new();
        match after {
            Some(digest) => batch.put(key.clone(), digest.0),
            None => batch.delete(key.clone()),
        }
        let announced = self.forest.before_writes(&[(&key[..], change)], &debts, &mut batch);
        self.storage.write(&batch).expect("written");
        self.forest.written(Mono(0), &key, change);
        self.forest.after_writes(announced);
        debts.into_iter().for_each(|debt| self.forest.owe(Mono(0), debt));
    }

    fn pay(&mut self, most: usize) {
        let payment = |debt: std::sync::Arc<Debt>| {
            let key = &debt.storage_key;
            let replaced = match (debt.replaced)(key, Reach::Disk) {
                Ok(Some(Peeked::Value(old))) => Replaced::Record(RecordFingerprint::of(key, digest(old[0]))),
                _ => Replaced::Nothing,
            };
            Payment { debt, replaced }
        };
        let payments: Vec<_> =
            self.forest.debts().of(tree_ids()[0]).into_iter().take(most).map(payment).collect();
        self.forest.pay(Mono(0), tree_ids()[0], &payments);
    }

    fn tend(&mut self, most: usize) {
        store(&mut self.forest, &self.storage, most);
        let trimmed = self.forest.trim(usize::MAX);
        self.storage.write(&trimmed).expect("written");
        self.forest.trimmed(&trimmed);
    }

    fn start(&mut self) {
        self.forest = Forest::load(&self.storage).expect("read");
    }

    /// Starts without a clean stop, checks the sums, and returns how many records were read for them.
    fn recover(&mut self) -> u64 {
        self.start();
        let read = Cell::new(0);
        let counting = |key: &[u8], value: &[u8]| {
            read.set(read.get() + 1);
            summary_of(key, value)
        };
        self.forest.rebuild(Mono(0), &self.storage, &counting, usize::MAX).expect("read");
        assert_right(&self.forest, &self.storage);
        read.get()
    }

    fn entries(&self) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        let log = Span::of_prefix(&schema::TREE_LOG_PREFIX);
        let visit = &mut |key: &[u8], _: &[u8]| {
            keys.push(key.to_vec());
            true
        };
        self.storage.scan(log.bounds().0, log.bounds().1, false, visit).expect("read");
        keys
    }
}

#[test]
fn a_crash_under_writes_costs_only_the_leaves_of_open_debts() {
    assert!(u64::from(RECORDS) / 2 >= LOGGED_FROM);
    let mut node = Node::new();
    (0..100).for_each(|number| node.write(number, Some(2), number % 2 == 0));
    node.write(100, None, false);
    node.pay(usize::MAX);
    node.tend(0);
    assert_eq!(node.recover(), 0);
    node.write(7, Some(3), true);
    node.tend(usize::MAX);
    node.write(8, Some(3), true);
    assert_eq!(node.recover(), 2 * 8);
    node.tend(usize::MAX);
    assert_eq!((node.recover(), node.entries().len()), (0, 0));
}

#[test]
fn regions_are_rebuilt_if_their_log_is_damaged() {
    for damage in [Some(&b"junk"[..]), None] {
        for position in 0..3 {
            let mut node = Node::new();
            (0..3).for_each(|number| node.write(number, Some(2), false));
            let mut batch = Batch::new();
            match damage {
                Some(junk) => batch.put(key_of(position), junk),
                // A loss at the end of the log deletes all of it.
                None if position == 2 => node.entries().into_iter().for_each(|key| batch.delete(key)),
                None => batch.delete(key_of(position)),
            }
            node.storage.write(&batch).expect("written");
            for version in [3, 4] {
                assert_eq!(node.recover(), u64::from(RECORDS) / 2, "{damage:?} at {position}");
                node.write(5, Some(version), false);
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(150))]

    #[test]
    fn logged_sums_are_those_of_the_records(
        steps in proptest::collection::vec((0..20_u8, 0..RECORDS + 40, 0..6_u8, any::<u64>()), 0..150),
    ) {
        let mut node = Node::new();
        for (kind, number, small, seed) in steps {
            let key = dense_key(number);
            match kind {
                0..9 => node.write(number, (small > 0).then_some(small), kind % 2 == 0),
                9 | 10 => node.pay(small.into()),
                11 | 12 => node.tend(usize::from(small) / 2),
                13..16 => node.forest.rebuild(Mono(0), &node.storage, &summary_of, 7 * usize::from(small)).expect("read"),
                16 => node.storage.sync().expect("synced"),
                17 if small == 1 => {
                    let mut batch = Batch { writes: node.forest.before_write(&key).into_iter().collect() };
                    batch.put(key.clone(), digest(9).0);
                    node.storage.write(&batch).expect("written");
                    node.forest.written_over_damage(&key);
                }
                17 => {}
                _ => {
                    node.storage.crash(&mut StdRng::seed_from_u64(seed));
                    node.start();
                }
            }
        }
        node.forest.rebuild(Mono(0), &node.storage, &summary_of, usize::MAX).expect("read");
        node.pay(usize::MAX);
        let mut after_crash = Forest::load(&node.storage).expect("read");
        after_crash.rebuild(Mono(0), &node.storage, &summary_of, usize::MAX).expect("read");
        let (sum, items) = from_records(&node.storage).root(tree_ids()[0]).expect("whole");
        for forest in [&node.forest, &after_crash] {
            let found = forest.root(tree_ids()[0]).expect("whole");
            prop_assert!(found.0 == sum && found.1 >= items, "{:?} for {:?}", found, (sum, items));
        }
    }
}
