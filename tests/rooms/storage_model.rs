//! Random histories of operations. All storage engines must do the same as a sorted map, also after the directory was
//! closed and opened again.

use std::collections::BTreeMap;
use std::ops::Bound;

use proptest::prelude::*;
use quoral::storage::disk::EngineKind;
use quoral::storage::memory::MemoryStorage;
use quoral::storage::{Batch, KeyValue, Storage};
use quoral::types::time::Mono;

use crate::storage_conformance::{LARGE, get, scan};
use crate::storage_disk::{ENGINES, open};

#[derive(Debug, Clone)]
enum Op {
    Write(Vec<(Vec<u8>, Option<Vec<u8>>)>),
    Get(Vec<u8>),
    Scan(Bound<Vec<u8>>, Bound<Vec<u8>>, bool),
    Sync,
    /// Opens the storage anew. With `true` its commit log is emptied before, and otherwise read again.
    Reopen(bool),
    /// Makes one step of a compaction.
    Compact,
}

fn any_key() -> impl Strategy<Value = Vec<u8>> {
    let byte = prop_oneof![4 => 0..3u8, 2 => Just(0xffu8), 1 => any::<u8>()];
    proptest::collection::vec(byte, 1..7)
}

fn any_value() -> impl Strategy<Value = Vec<u8>> {
    let size = prop_oneof![20 => 0..20usize, 1 => Just(16_384usize), 1 => Just(LARGE)];
    (any::<u8>(), size).prop_map(|(byte, size)| vec![byte; size])
}

fn any_bound() -> impl Strategy<Value = Bound<Vec<u8>>> {
    prop_oneof![
        Just(Bound::Unbounded),
        any_key().prop_map(Bound::Included),
        any_key().prop_map(Bound::Excluded)
    ]
}

fn any_op() -> impl Strategy<Value = Op> {
    let write = (any_key(), proptest::option::weighted(0.7, any_value()));
    prop_oneof![
        12 => proptest::collection::vec(write, 1..8).prop_map(Op::Write),
        4 => any_key().prop_map(Op::Get),
        4 => (any_bound(), any_bound(), any::<bool>()).prop_map(|(from, to, r)| Op::Scan(from, to, r)),
        1 => Just(Op::Sync),
        1 => any::<bool>().prop_map(Op::Reopen),
        2 => Just(Op::Compact),
    ]
}

fn as_slice(bound: &Bound<Vec<u8>>) -> Bound<&[u8]> {
    bound.as_ref().map(Vec::as_slice)
}

/// Does the operation `op` on the storage and on the map, and compares the results.
fn step(storage: &dyn Storage, model: &mut BTreeMap<Vec<u8>, Vec<u8>>, op: &Op) {
    match op {
        Op::Write(writes) => {
            let mut batch = Batch::new();
            for (key, value) in writes {
                match value {
                    Some(value) => {
                        batch.put(key.clone(), value.clone());
                        model.insert(key.clone(), value.clone());
                    }
                    None => {
                        batch.delete(key.clone());
                        model.remove(key);
                    }
                }
            }
            storage.write(&batch).expect("written");
        }
        Op::Get(key) => assert_eq!(get(storage, key), model.get(key).cloned()),
        Op::Scan(from, to, reverse) => {
            let inside = |key: &Vec<u8>| {
                (match from {
                    Bound::Included(from) => key >= from,
                    Bound::Excluded(from) => key > from,
                    Bound::Unbounded => true,
                }) && (match to {
                    Bound::Included(to) => key <= to,
                    Bound::Excluded(to) => key < to,
                    Bound::Unbounded => true,
                })
            };
            let mut expected: Vec<KeyValue> =
                model.iter().filter(|(k, _)| inside(k)).map(|(k, v)| (k.clone(), v.clone())).collect();
            if *reverse {
                expected.reverse();
            }
            assert_eq!(scan(storage, as_slice(from), as_slice(to), *reverse), expected);
        }
        Op::Sync => storage.sync().expect("synced"),
        Op::Reopen(_) | Op::Compact => {}
    }
}

/// Does the same to all engines, and compares each result with that of a sorted map.
fn all_do_the_same(ops: &[Op]) {
    let ops = [ops, &[Op::Scan(Bound::Unbounded, Bound::Unbounded, true)]].concat();
    let (memory, mut model) = (MemoryStorage::new(), BTreeMap::new());
    ops.iter().for_each(|op| step(&memory, &mut model, op));
    ENGINES.into_iter().for_each(|engine| run_on_disk(engine, &ops));
}

fn run_on_disk(engine: EngineKind, ops: &[Op]) {
    let dir = tempfile::tempdir().expect("a directory");
    let mut disk = open(dir.path(), engine);
    let mut model = BTreeMap::new();
    for op in ops {
        if let Op::Reopen(is_clean) = op {
            if *is_clean { disk.close() } else { disk.sync() }.expect("durable");
            drop(disk);
            disk = open(dir.path(), engine);
        }
        if let Op::Compact = op {
            // Begins a compaction, or continues it.
            disk.engine().compact_anyway().expect("begun");
            disk.engine().compact(Mono(0), 0).expect("a step");
        }
        step(&disk, &mut model, op);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(6))]

    #[test]
    fn all_engines_are_a_sorted_map(ops in proptest::collection::vec(any_op(), 1..150)) {
        all_do_the_same(&ops);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    #[ignore = "long: ./check full runs it"]
    fn all_engines_are_a_sorted_map_for_many_more_histories(ops in proptest::collection::vec(any_op(), 1..150)) {
        all_do_the_same(&ops);
    }
}
