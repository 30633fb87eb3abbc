//! What a node does while nobody asks it anything must not grow with its keyspaces and indexes.

use std::sync::Arc;

use quoral::proto::PutRequest;
use quoral::proto::kv_client::KvClient;
use quoral::replica::index::{self, Progress};
use quoral::storage::{Batch, Storage as _};

use crate::cluster::{Cluster, Setup, Weather};
use crate::history::Space;
use crate::keyspaces::channel;
use crate::owners::step_until;
use crate::upkeep::Upkeep;

const WEATHER: Weather = Weather { latency_min: 1, latency_max: 1, random_order: false, tick_ms: 5 };

/// One node with so many empty keyspaces, whose indexes are built.
fn with_indexes(count: usize) -> Cluster {
    let mut setup = Setup::plain(1, &[0], WEATHER);
    let usual = setup.spaces[0].clone();
    let names: Vec<String> = (0..count).map(|number| format!("space{number}")).collect();
    setup.spaces.truncate(1);
    setup
        .spaces
        .extend(names.iter().map(|name| Arc::new(Space { name: name.clone(), ..Space::clone(&usual) })));
    let mut cluster = Cluster::new(setup);
    cluster.until_ready(10_000);
    cluster.client("operator", async move {
        for name in names {
            assert!(crate::index::create(&name, crate::index::channel(0)).await);
        }
    });
    cluster.run_clients();
    cluster.run_for(2_000);
    cluster
}

#[test]
fn idle_indexes_cost_no_reads() {
    apart!();
    let reads = |count| {
        let mut cluster = with_indexes(count);
        let before = cluster.hosts[0].storage.reads();
        cluster.run_for(5_000);
        cluster.hosts[0].storage.reads() - before
    };
    let (few, many) = (reads(1), reads(12));
    assert!(many < few + 11, "{few} reads with one index, and {many} with twelve");
}

/// The node with the lowest id begins the comparisons, and the one with the highest only answers.
#[test]
fn empty_keyspaces_are_proved_without_their_trees_until_any_replica_has_a_record() {
    apart!();
    for (absent, present) in [(0, 2), (2, 0)] {
        let upkeep = Upkeep { interval_ms: 300, read_repair: false, window_ms: Some(0), ..Upkeep::USUAL };
        let mut cluster = Cluster::new(Setup { upkeep, ..Setup::plain(1, &[0; 3], WEATHER) });
        cluster.until_ready(10_000);
        cluster.run_for(2_000);
        let metrics = cluster.hosts[0].service().expect("the node runs").coordinator.metrics.clone();
        let compared = metrics.repair.compared.get();
        cluster.run_for(3_000);
        assert_eq!(metrics.repair.compared.get(), compared);
        assert!(metrics.repair.age.get() <= 1, "the proofs are {} s old", metrics.repair.age.get());

        cluster.cut_off(absent);
        let name = cluster.hosts[present].name.clone();
        cluster.client("writer", async move {
            let put = PutRequest { key: "k".into(), timeout_ms: 5_000, ..Default::default() };
            KvClient::new(channel(&name)).put(put).await.expect("two replicas are up");
        });
        cluster.run_clients();
        cluster.run_for(5_000);
        let committer = cluster.hosts[absent].service().expect("the node runs").coordinator.committer.clone();
        let records = || committer.with_forest(|forest| forest.health().items);
        assert_eq!(records(), 0);
        cluster.heal();
        step_until(&mut cluster, "the record is repaired", 30_000, |_| records() == 1);
    }
}

#[test]
fn each_complete_index_is_built_again_if_its_progress_is_damaged() {
    apart!();
    let mut cluster = with_indexes(3);
    let map = cluster.newest_map();
    let storage = cluster.hosts[0].storage.clone();
    let mut batch = Batch::new();
    for (_, id, _) in map.modes.all_indexes() {
        batch.put(index::span(id).from, b"junk");
    }
    storage.write(&batch).expect("written");
    cluster.run_for(5_000);
    for (_, id, _) in map.modes.all_indexes() {
        assert!(Progress::load(&*storage, id).expect("readable").is_complete(map.partitions));
    }
}
