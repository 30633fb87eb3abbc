//! Passes of anti-entropy that take long, or bring much.

use std::sync::Arc;
use std::time::Duration;

use quoral::antientropy::forest::Forest;
use quoral::antientropy::tree::Sum;
use quoral::node::store::job::{Incoming, Job, Origin};
use quoral::storage::schema;
use quoral::types::ids::NodeId;
use quoral::types::key::{Key, Position};
use quoral::version::codec;
use quoral::version::hlc::Stamp;
use quoral::version::record::{LwwVersion, Payload, Record};

use crate::client::{Ask, Client};
use crate::cluster::{Cluster, Setup, Weather};
use crate::upkeep::Upkeep;

/// Two peers find that a third one lacks the same records, and sending them takes long. Only one of the two
/// sends them.
#[test]
fn a_long_exchange_is_left_to_one_peer() {
    apart!();
    let weather = Weather { latency_min: 1, latency_max: 5, random_order: false, tick_ms: 2 };
    let upkeep = Upkeep { interval_ms: 300, read_repair: false, window_ms: Some(0), ..Upkeep::USUAL };
    let upkeep = Upkeep { rate_bytes: Some(4_000), ..upkeep };
    let plain = Setup::plain(2, &[0, 0, 0], weather);
    let mut cluster = Cluster::new(Setup { spaces: plain.spaces[..1].to_vec(), upkeep, ..plain });
    cluster.until_ready(10_000);
    let space = cluster.setup.spaces[0].clone();
    let map = cluster.first_map.clone();
    let partition = |key: &String| map.partitions.of(Position::of(&space.name, key.as_bytes())).0;
    let keys = (0..10_000).map(|number| format!("k{number}")).filter(|key| partition(key) == 0).take(300);
    let keys: Vec<String> = keys.collect();
    assert_eq!(keys.len(), 300);
    cluster.cut_off(2);
    let names = cluster.node_names();
    let recorder = cluster.recorder.clone();
    cluster.client("writer", async move {
        let mut client = Client::new(0, &names, Duration::from_millis(100), recorder);
        for key in keys {
            let ask = Ask { node: 0, space: space.clone(), key, timeout_ms: 500, level: Some(2) };
            assert!(client.put(&ask).await, "{ask:?}");
        }
    });
    cluster.run_clients();
    // Waits, because anti-entropy leaves out new records.
    for _ in 0..6_000 / 2 {
        cluster.step();
    }
    cluster.heal();
    let begin = cluster.now_ms();
    let received = |cluster: &Cluster| {
        let node = cluster.hosts[2].service().expect("it serves");
        let repair = &node.coordinator.metrics.repair;
        (repair.received.get(), repair.received_in_vain.get())
    };
    while received(&cluster).0 - received(&cluster).1 < 300 {
        cluster.step();
    }
    let took = cluster.now_ms() - begin;
    assert!(took > 4_000, "the exchange took only {took} ms");
    for _ in 0..5_000 / 2 {
        cluster.step();
    }
    assert_eq!(received(&cluster), (300, 0), "records received, and received in vain, in {took} ms");
}

/// Stores an old version of a key on one host only.
fn plant(cluster: &Cluster, host: usize, key: &Key) {
    let keyspace = &cluster.first_map.keyspaces[0];
    let partition = cluster.first_map.partitions.of(Position::of(&keyspace.name, key.partition_key()));
    let payload = Payload::Value("v".into());
    let record = Record::Lww(LwwVersion {
        stamp: Stamp(5),
        node: NodeId(1),
        payload,
        expires_at: None,
        request: None,
    });
    let incoming = Incoming {
        storage_key: schema::record_key(partition, keyspace.id, key),
        bytes: codec::encode_record(&record).into(),
        record: Arc::new(record),
        origin: Origin::Copy,
        old_hint: None,
        entry: None,
    };
    let node = cluster.hosts[host].service().expect("it serves");
    node.coordinator.committer.submit(Job::Apply(incoming, Box::new(|stored| drop(stored.expect("stored")))));
}

/// The sum of all Merkle trees of a host.
fn total(cluster: &Cluster, host: usize) -> Option<Sum> {
    cluster.hosts[host].service()?.coordinator.committer.with_forest(Forest::total)
}

#[test]
fn a_crash_under_writes_leaves_no_large_region_to_be_rebuilt() {
    apart!();
    let weather = Weather { latency_min: 1, latency_max: 1, random_order: false, tick_ms: 2 };
    let plain = Setup::plain(2, &[0], weather);
    let mut cluster = Cluster::new(Setup { spaces: plain.spaces[..1].to_vec(), ..plain });
    cluster.until_ready(10_000);
    let write = |cluster: &mut Cluster, rows: std::ops::Range<u32>| {
        rows.for_each(|row| plant(cluster, 0, &Key::new("one", format!("{row}")).expect("valid")));
        cluster.run_for(1_000);
    };
    write(&mut cluster, 0..100);
    let node = cluster.hosts[0].service().expect("it serves");
    node.coordinator.committer.submit(Job::Tend(true, Box::new(drop)));
    drop(node);
    cluster.run_for(100);
    write(&mut cluster, 100..110);
    let before = total(&cluster, 0).expect("all trees are whole");
    cluster.crash(0, 1, false);
    let forest = Forest::load(&*cluster.hosts[0].storage).expect("readable");
    assert_eq!((forest.total(), forest.health().items), (Some(before), 110));
}

/// A node has missed records in many leaves, and in one leaf more than fit into an answer. It has them long before the next interval,
/// and needs few syncs for them, whether it asks or answers.
#[test]
fn a_node_that_was_away_catches_up_at_once_and_in_pages() {
    apart!();
    crate::log::begin();
    let spread = (0..600).map(|number| Key::new(format!("k{number}"), ""));
    let rows = (0..4_400).map(|number| Key::new("one", format!("{number}")));
    let keys: Vec<Key> = spread.chain(rows).map(|key| key.expect("valid")).collect();
    for (away, source) in [(0, 1), (1, 0)] {
        let weather = Weather { latency_min: 1, latency_max: 1, random_order: false, tick_ms: 2 };
        let upkeep = Upkeep { interval_ms: 60_000, read_repair: false, window_ms: Some(0), ..Upkeep::USUAL };
        let plain = Setup::plain(2, &[0, 0], weather);
        let mut cluster =
            Cluster::new(Setup { spaces: plain.spaces[..1].to_vec(), upkeep, sync_ms: 2, ..plain });
        cluster.until_ready(10_000);
        cluster.run_for(1_000);
        cluster.crash(away, 1, false);
        keys.iter().for_each(|key| plant(&cluster, source, key));
        cluster.run_for(1_000);
        let syncs = cluster.hosts[away].storage.syncs();
        cluster.bounce(away);
        let until = cluster.now_ms() + 5_000;
        while total(&cluster, away).is_none() || total(&cluster, away) != total(&cluster, source) {
            assert!(cluster.now_ms() < until, "host {away} has not caught up");
            cluster.run_for(10);
        }
        cluster.run_for(100);
        let node = cluster.hosts[away].service().expect("it serves");
        let repair = &node.coordinator.metrics.repair;
        let received = (repair.received.get(), repair.received_in_vain.get(), repair.pages_received.get());
        assert_eq!(received, (keys.len() as u64, 0, 0), "host {away}: all, in vain, pages of a refill");
        let syncs = cluster.hosts[away].storage.syncs() - syncs;
        assert!(syncs < 100, "host {away} needs {syncs} syncs for {} records", keys.len());
    }
}

/// One list after the other would take six round trips from the first record to the last.
#[test]
fn the_sections_of_a_tree_that_differs_everywhere_are_repaired_at_once() {
    apart!();
    const KEYS: u64 = 800;
    const ROUND_TRIP_MS: u64 = 40;
    for (away, source) in [(0, 1), (1, 0)] {
        let weather = Weather { latency_min: 20, latency_max: 20, random_order: false, tick_ms: 2 };
        let upkeep = Upkeep { interval_ms: 60_000, read_repair: false, window_ms: Some(0), ..Upkeep::USUAL };
        let plain = Setup::plain(2, &[0, 0], weather);
        let mut cluster = Cluster::new(Setup { spaces: plain.spaces[..1].to_vec(), upkeep, ..plain });
        cluster.until_ready(10_000);
        cluster.run_for(1_000);
        cluster.crash(away, 1, false);
        let space = cluster.setup.spaces[0].name.clone();
        let map = cluster.first_map.clone();
        let keys = (0..).map(|number| format!("k{number}"));
        let of_one_tree = keys.filter(|key| map.partitions.of(Position::of(&space, key.as_bytes())).0 == 0);
        for key in of_one_tree.take(KEYS as usize) {
            plant(&cluster, source, &Key::new(key, "").expect("valid"));
        }
        cluster.run_for(1_000);
        cluster.bounce(away);
        let until = cluster.now_ms() + 5_000;
        let [first, last] = [1, KEYS].map(|count| {
            let received = |cluster: &Cluster| {
                cluster.hosts[away].service().map(|node| node.coordinator.metrics.repair.received.get())
            };
            while received(&cluster) < Some(count) {
                assert!(cluster.now_ms() < until, "host {away} has not caught up");
                cluster.step();
            }
            cluster.now_ms()
        });
        assert!(last - first < 3 * ROUND_TRIP_MS, "host {away} needs {} ms", last - first);
    }
}
