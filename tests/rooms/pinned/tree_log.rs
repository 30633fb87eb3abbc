//! The log of the Merkle trees, and the bases from which it continues (`src/antientropy/change_log.rs`).

use quoral::antientropy::debts::{Debt, Payment, Replaced};
use quoral::antientropy::forest::Forest;
use quoral::antientropy::forest::disk::LOGGED_FROM;
use quoral::antientropy::tree::{RecordFingerprint, Sum};
use quoral::storage::memory::MemoryStorage;
use quoral::storage::{Batch, Storage as _, Write, schema};
use quoral::types::ids::{KeyspaceId, PartitionId, TreeId};
use quoral::types::time::Mono;
use quoral::version::fingerprint::HashedChange;
use quoral::version::record::Digest;

use crate::canaries::keep_out;

const TREE: TreeId = TreeId { partition: PartitionId(3), keyspace: KeyspaceId(7) };
/// The slot 0x0440 is in the second leaf of region 1. A tree reads no more of a key than this.
const RECORD_KEY: &[u8] = b"d\0\x03\0\0\0\x07\x04\x40";
const REGION_KEY: &[u8] = b"t\0\x03\0\0\0\x07\x01";
const RECORDS: u64 = 16;
const _: () = assert!(RECORDS >= LOGGED_FROM, "the changes of a smaller region are not logged");

const ADDED: u8 = 0;
const REMOVED: u8 = 1;
const REPLACED: u8 = 2;
const OWED: u8 = 3;
const PAID: u8 = 4;

fn sealed(key: &[u8], body: &[u8]) -> Write {
    Write::Put(key.to_vec(), schema::seal(key, body).into())
}

/// Each row has the kind of its change, and the last byte of its fingerprint if it has one.
fn entry(position: u8, rows: &[(u8, Option<u8>)]) -> Write {
    let mut body = Vec::new();
    for (kind, fingerprint) in rows {
        body.extend([3, 7, 0xc0, 8, *kind]);
        if let Some(last) = fingerprint {
            body.extend([0; 15]);
            body.push(*last);
        }
    }
    sealed(&[b"t".as_slice(), &[0xff; 7], &[0; 7], &[position]].concat(), &body)
}

/// The writes of each step, and the sum that a start after that step finds. There is none while a debt is open.
fn steps() -> [(Vec<Write>, Option<u128>); 4] {
    let first_base = sealed(REGION_KEY, &[2, 2, 1, 0xa0, 1, 16, 0, 0]);
    let base_with_debt = sealed(REGION_KEY, &[2, 2, 1, 0x9f, 1, 17, 1, 0xc0, 8, 5]);
    let changes = vec![
        first_base,
        entry(0, &[(ADDED, Some(1))]),
        entry(1, &[(REPLACED, Some(3))]),
        entry(2, &[(REMOVED, Some(10))]),
    ];
    [
        (changes, Some(154)),
        (vec![entry(3, &[(ADDED, Some(5)), (OWED, None)])], None),
        (vec![entry(4, &[]), entry(5, &[]), base_with_debt], None),
        (vec![entry(6, &[(REMOVED, Some(10)), (PAID, None)]), entry(7, &[])], Some(149)),
    ]
}

fn change(before: Option<u128>, after: Option<u128>) -> HashedChange {
    let after = after.map(|after| (Digest([0; 16]), RecordFingerprint(after)));
    HashedChange { before: before.map(RecordFingerprint), after, dead_since: None }
}

fn write(forest: &mut Forest, change: HashedChange, debts: Vec<Debt>) -> Vec<Write> {
    let mut batch = Batch::new();
    let announced = forest.before_writes(&[(RECORD_KEY, change)], &debts, &mut batch);
    forest.written(Mono(0), RECORD_KEY, change);
    forest.after_writes(announced);
    for debt in debts {
        forest.owe(Mono(0), debt);
    }
    batch.writes
}

fn store(forest: &mut Forest, most: usize) -> Vec<Write> {
    let (batch, count) = forest.store(Mono(0), most);
    forest.stored(count);
    batch.writes
}

#[test]
fn the_log_is_written_with_these_bytes() {
    let _guard = keep_out();
    let mut forest = Forest::default();
    for _ in 0..RECORDS {
        forest.written(Mono(0), RECORD_KEY, change(None, Some(10)));
    }
    store(&mut forest, 1);

    let mut changes = Vec::new();
    for (before, after) in [(None, Some(1)), (Some(10), Some(13)), (Some(10), None)] {
        changes.extend(write(&mut forest, change(before, after), Vec::new()));
    }
    let debt = Debt { storage_key: RECORD_KEY.into(), replaced: Box::new(|_, _| Ok(None)) };
    let blind = write(&mut forest, change(None, Some(5)), vec![debt]);
    let next_base = store(&mut forest, 1);
    let debt = forest.debts().of(TREE).pop().expect("a debt");
    forest.pay(Mono(0), TREE, &[Payment { debt, replaced: Replaced::Record(RecordFingerprint(10)) }]);
    let payment = store(&mut forest, 0);
    assert_eq!([changes, blind, next_base, payment], steps().map(|(writes, _)| writes));
}

/// The storage has no records, so the sums can come only from the log.
#[test]
fn a_start_reads_the_sums_from_these_bytes() {
    let _guard = keep_out();
    let storage = MemoryStorage::new();
    for (step, (writes, sum)) in steps().into_iter().enumerate() {
        storage.write(&Batch { writes }).expect("written");
        let root = Forest::load(&storage).expect("readable").root(TREE);
        assert_eq!(root, sum.map(|sum| (Sum(sum), RECORDS)), "step {step}");
    }
}
