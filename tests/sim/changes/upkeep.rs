//! The jobs that switch a history on and drop its old pages.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quoral::history::rotation;
use quoral::proto::histories_client::HistoriesClient;
use quoral::proto::{DrainHistoryRequest, HistoryShards};
use quoral::replica::stored;
use quoral::ring::histories::LogState;
use quoral::storage::{Batch, Storage as _, schema};
use quoral::types::ids::LogId;
use quoral::types::log_position::VolumeNumber;
use quoral::types::policy::volume_name;
use quoral::types::time::WallMs;
use quoral::version::cas::outbox::{Date, Entry, Image, Origin, Outbox};
use quoral::version::cas::version::CasVersion;
use quoral::version::codec::encode_record;
use quoral::version::record::Record;

use super::audit::{Audit, switch, unfiled};
use crate::cas::client::KEYSPACE;
use crate::cas::history::{Action, Answer, Request};
use crate::cas::stage::{Stage, setup};
use crate::cluster::{Cluster, Setup};
use crate::full_disks;
use crate::index::channel;
use crate::transactions::stored::registers;
use crate::upkeep::Upkeep;

#[track_caller]
fn put(stage: &mut Stage, node: usize, key: &str, value: i64) -> u64 {
    match stage.ask(node, Request::new(key, Action::Put(value))) {
        Answer::Applied { stamp, .. } => stamp,
        other => panic!("the write is not applied: {other:?}"),
    }
}

#[test]
fn a_log_opens_only_when_no_replica_hides_an_undecided_write() {
    apart!();
    // Without hints and repairs, nothing else makes the replicas equal.
    let upkeep = Upkeep { window_ms: Some(0), read_repair: false, ..Upkeep::USUAL };
    let mut stage = Stage::new(Setup { upkeep, ..setup(1, 3, 3) });
    // The coordinator of a busy key votes before the others do.
    let key =
        (0..).map(|number: u32| number.to_string()).find(|key| stage.homes(key)[0] == 0).expect("a key");
    for _ in 0..3 {
        put(&mut stage, 0, &key, 1);
    }
    stage.cluster.cut_off(0);
    stage.client = stage.client.with_timeout(500);
    assert!(stage.ask(0, Request::new(&key, Action::Put(2))).is_error());
    let stamp_at = |stage: &Stage, node| stage.record(node, &key).expect("each replica has the key").stamp();
    let hidden = stamp_at(&stage, 0);
    assert!(hidden > stamp_at(&stage, 1), "only the first node has the write");
    stage.cluster.crash(0, Cluster::LOSES_ALL, false);
    stage.wait_out(Stage::unconnected).expect("the others notice the crash");

    let switched = async { switch(channel(1), KEYSPACE, true).await };
    stage.operator.run(&mut stage.cluster, switched).expect("a majority decides the map");
    stage.cluster.run_for(3_000);
    let map = stage.cluster.newest_map();
    let (_, log) = map.modes.histories.newest_log_named(KEYSPACE).expect("it has begun");
    assert_eq!(log.state, LogState::Enabling);
    assert_eq!(stage.service(2).history.waits_for(log), [stage.cluster.hosts[0].id]);

    stage.cluster.heal();
    stage.wait_out(Stage::unconnected).expect("the node starts");
    Audit::new(KEYSPACE, false).open(&mut stage).expect("all nodes are up");
    assert_eq!([0, 1, 2].map(|node| stamp_at(&stage, node)), [hidden; 3]);
    let map = stage.cluster.newest_map();
    let (_, log) = map.modes.histories.newest_log_named(KEYSPACE).expect("it is open");
    assert!(
        map.modes.histories.earliest(log) >= Some(hidden),
        "the write has no entry, so it is before the window"
    );
}

#[test]
fn a_log_opens_only_when_a_majority_has_built_its_hidden_index() {
    apart!();
    let mut stage = Stage::new(setup(1, 3, 3));
    put(&mut stage, 0, "key", 1);
    stage.wait_out(Stage::unequal).expect("all replicas get the write");
    // A full disk stops the build of an index, but not the scan of equal copies.
    for node in [1, 2] {
        full_disks::fill(&stage.cluster, node);
    }
    let switched = async { switch(channel(0), KEYSPACE, true).await };
    stage.operator.run(&mut stage.cluster, switched).expect("the map fits into the reserve");
    stage.cluster.run_for(3_000);
    let map = stage.cluster.newest_map();
    let (id, log) = map.modes.histories.newest_log_named(KEYSPACE).expect("it has begun");
    assert_eq!(log.state, LogState::Enabling);
    let drain = |stage: &mut Stage| {
        let shards = Some(HistoryShards { log: id.0, ..HistoryShards::default() });
        let request = DrainHistoryRequest { shards, timeout_ms: 500 };
        let drained = async { HistoriesClient::new(channel(0)).drain_history(request).await };
        stage.operator.run(&mut stage.cluster, drained)
    };
    let refusal = drain(&mut stage).expect_err("only one node has the index");
    assert!(refusal.message().contains("still building the index"), "{refusal}");

    stage.cluster.mend(1);
    Audit::new(KEYSPACE, false).open(&mut stage).expect("two nodes have room for the index");
    drain(&mut stage).expect("an open log can be drained");
}

#[test]
fn the_scrub_throws_an_outbox_away_whose_log_has_left_the_map() {
    apart!();
    let mut stage = Stage::new(setup(1, 3, 3));
    put(&mut stage, 0, "key", 1);
    stage.wait_out(Stage::unequal).expect("all replicas get the write");
    let record = stage.record(0, "key").expect("it is written");
    let mut version = CasVersion::clone(record.cas().expect("it has the policy of its keyspace"));
    let entry = Entry {
        stamp: record.stamp(),
        date: Date::sure(WallMs(1)),
        origin: Origin::Client,
        old: Image::ABSENT,
    };
    version.register.outbox = Some(Arc::new(Outbox { log: LogId(1), entries: vec![entry] }));
    let storage_key = stage.storage_key("key");
    let value = stored::encode(&storage_key, None, &encode_record(&Record::Cas(Arc::new(version))));
    let mut left = Batch::new();
    left.put(storage_key, value);
    for node in 0..3 {
        stage.cluster.crash(node, Cluster::LOSES_ALL, false);
        stage.cluster.hosts[node].storage.write(&left).expect("memory has room");
    }
    stage.cluster.heal();
    stage.wait_out(Stage::unconnected).expect("the nodes start");
    let scrubbed = stage.wait_out(|stage| {
        stage.service(0).workers.scrubber.begin().expect("the scrub is not switched off");
        unfiled(stage, KEYSPACE)
    });
    scrubbed.expect("the outbox goes");
    assert_eq!(stage.record(0, "key").map(|kept| kept.stamp()), Some(record.stamp()));
}

/// The number of keys that a node stores, by their first byte. The log of the Merkle trees has a bound of its own.
fn stored_keys(stage: &Stage, node: usize) -> BTreeMap<char, usize> {
    let mut counts = BTreeMap::new();
    let mut count = |key: &[u8], _: &[u8]| {
        if !key.starts_with(&schema::TREE_LOG_PREFIX) {
            *counts.entry(char::from(key[0])).or_default() += 1;
        }
        true
    };
    let storage = &stage.cluster.hosts[node].storage;
    storage.scan(Bound::Unbounded, Bound::Unbounded, false, &mut count).expect("memory can be read");
    counts
}

/// Describes what must still happen before the volume with this number is the newest, and the older ones are as they should be.
fn unrotated(stage: &Stage, newest: VolumeNumber) -> Option<String> {
    (0..3).find_map(|node| {
        let service = stage.service(node);
        let map = service.maps.current();
        let due = rotation::due(&map, Duration::ZERO);
        let is_sweeping = service.coordinator.metrics.sweeping.get() > 0;
        let is_busy = map.modes.histories.newest_volume < newest || !due.is_empty() || is_sweeping;
        is_busy.then(|| format!("n{} has {:?}, and {due:?} is due", node + 1, map.modes.histories.volumes))
    })
}

/// Writes each of four keys in each quarter of a window.
fn pass_a_window(stage: &mut Stage) {
    for _ in 0..4 {
        for key in ["a", "b", "c", "d"] {
            put(stage, 1, key, 7);
        }
        stage.wait_out(|stage| unfiled(stage, KEYSPACE)).expect("the changes are filed");
        let full = stage.cluster.newest_map().modes.histories.newest_volume;
        stage.cluster.hosts[0].wanted_volumes.store(full.next().0, Ordering::Relaxed);
        stage.wait_out(|stage| unrotated(stage, full.next())).expect("the volumes are rotated");
        let pages = registers(stage, 0, &volume_name(full));
        assert!(!pages.is_empty() && pages.iter().all(|page| page.value().is_some()), "{pages:?}");
    }
}

#[test]
#[ignore = "long: ./check full runs it"]
fn the_disk_usage_is_flat_after_ten_windows_and_no_page_leaves_a_tombstone() {
    apart!();
    let mut stage = Stage::new(setup(1, 3, 3));
    stage.cluster.is_watched = false;
    Audit::new(KEYSPACE, false).open(&mut stage).expect("there is no fault");
    let mut after_windows = |count| {
        (0..count).for_each(|_| pass_a_window(&mut stage));
        // The nodes forget the Merkle trees of a dropped keyspace a little later than its records.
        stage.cluster.run_for(2_000);
        assert_eq!(stage.cluster.newest_map().modes.histories.volumes.len(), 5);
        [0, 1, 2].map(|node| stored_keys(&stage, node))
    };
    let early = after_windows(2);
    let late = after_windows(8);
    for (early, late) in early.iter().zip(&late) {
        assert!(!late.contains_key(&char::from(schema::DEAD_TAG)), "{late:?}");
        // Batches of changes may fall into pages in other ways, and pages into other partitions.
        let (early_sum, late_sum) = (early.values().sum::<usize>(), late.values().sum::<usize>());
        assert!(late_sum <= early_sum + early_sum / 8, "{early:?} has become {late:?}");
    }
}
