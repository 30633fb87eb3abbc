//! Tests of the writer's part in the purge: the index of dead records, late records, and batches.

use std::collections::BTreeMap;

use super::*;
use crate::node::store::job::Purge;
use crate::tombstone::dead_index::{DeadEntry, DeadPage};
use crate::tombstone::probation::{Mirrored, Now};
use crate::types::time::Mono;

const TREE: TreeId = TreeId { partition: PartitionId(3), keyspace: KeyspaceId(1) };
const HOUR_US: u64 = 3_600_000_000;

pub(super) fn listed(storage: &MemoryStorage) -> Vec<DeadEntry> {
    let page = DeadPage::read(storage, &[], WallMs(u64::MAX), &mut |_| Some(WallMs(u64::MAX)));
    page.expect("readable").entries.into_values().flatten().collect()
}

fn store(writer: &Writer, stamp: WallMs, payload: Payload, expires_at: Option<WallMs>) -> DeadRecord {
    let key = Key::new(&b"key"[..], &b""[..]).expect("a valid key");
    let storage_key = schema::record_key(TREE.partition, TREE.keyspace, &key);
    let record = Record::Lww(LwwVersion {
        stamp: Stamp::at(stamp),
        node: NodeId(2),
        payload,
        expires_at,
        request: None,
    });
    let dead = DeadRecord { storage_key: storage_key.clone(), digest: record.digest(), listed_at: stamp };
    let bytes = codec::encode_record(&record).into();
    let incoming = Incoming {
        storage_key,
        record: Arc::new(record),
        bytes,
        origin: Origin::Copy,
        old_hint: None,
        entry: None,
    };
    writer.apply(&incoming).expect("applied");
    dead
}

/// Ends the probations that have begun, and begins another one.
fn pass_to(writer: &Writer, hour: u64) {
    let wall = SystemClock::default().wall();
    let mono = Mono(hour * HOUR_US);
    let now = Now { mono, wall, cutoff: wall, hints_gone: mono };
    writer.probations.lock().advance(&BTreeMap::from([(TREE.keyspace, (now, Mirrored::default()))]));
}

#[test]
fn renewals_share_an_entry() {
    let (storage, _maps, writer) = halted(map(3));
    let now = SystemClock::default().wall().0;
    for turn in 0..50 {
        store(&writer, WallMs(now + turn), Payload::Value("v".into()), Some(WallMs(now + turn + 3_600_000)));
    }
    assert!((1..=2).contains(&listed(&storage).len()), "{:?}", listed(&storage));
}

#[test]
fn an_entry_stays_if_a_late_record_may_need_it() {
    let (storage, _maps, writer) = halted(map(3));
    let unlist = || writer.purge(&Purge { records: Vec::new(), stale: listed(&storage) });
    pass_to(&writer, 1);
    pass_to(&writer, 2);
    store(&writer, WallMs(7), Payload::Tombstone, None);
    for hour in [3, 4] {
        assert_eq!((unlist(), listed(&storage).len()), (Ok(0), 1));
        pass_to(&writer, hour);
    }
    assert_eq!((unlist(), listed(&storage).len()), (Ok(0), 0));
}

#[test]
fn a_record_that_is_named_twice_leaves_its_tree_once() {
    let (storage, _maps, writer) = halted(map(3));
    let dead = store(&writer, WallMs(7), Payload::Tombstone, None);
    let again = DeadRecord { listed_at: listed(&storage)[0].listed_at, ..dead.clone() };
    assert_eq!(writer.purge(&Purge::of(vec![dead, again])), Ok(1));
    assert_eq!(writer.forest.lock().root(TREE).map(|(_, records)| records), Some(0));
    assert_eq!(listed(&storage), []);
}
