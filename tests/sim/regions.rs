//! One cluster across three regions: how many round trips a request takes, and that no writer starves.

use quoral::proto::kv_client::KvClient;
use quoral::proto::{PutRequest, ScanRequest, TransactAction, TransactRequest, transact_action};

use crate::cas::client::KEYSPACE;
use crate::cas::history::{Action, Answer, Request};
use crate::cas::stage::{Stage, setup};
use crate::changes::admin::create;
use crate::clock::now_ms;
use crate::cluster::regions::{Regions, US, WORLD};
use crate::cluster::{Cluster, Setup, Weather};
use crate::index::channel;

const ADD: Action = Action::Add { amount: 1, max: None };
/// The way between the client and its node, and the ticks of the simulation.
const OVERHEAD_MS: u64 = 45;

/// The nodes take turns in the three zones. They know their distances.
fn stage(nodes: usize, regions: Regions) -> Stage {
    let plain = setup(1, nodes, 3);
    let mut stage = Stage::new(Setup {
        zones: (0..nodes).map(|node| format!("z{}", node % 3)).collect(),
        weather: Weather { latency_min: 0, latency_max: 0, ..plain.weather },
        regions: Some(regions),
        has_distant_peers: true,
        ..plain
    });
    stage.cluster.is_watched = false;
    stage.cluster.run_for(6_000);
    stage
}

fn timed(stage: &mut Stage, request: impl FnOnce(&mut Stage)) -> u64 {
    let began_ms = stage.cluster.now_ms();
    request(stage);
    stage.cluster.now_ms() - began_ms
}

fn add(stage: &mut Stage, key: &str) -> u64 {
    timed(stage, |stage| assert!(matches!(stage.ask(0, Request::new(key, ADD)), Answer::Applied { .. })))
}

fn put(stage: &mut Stage, key: &str) -> u64 {
    let request = PutRequest { key: key.to_owned().into(), value: "v".into(), ..Default::default() };
    timed(stage, |stage| {
        let put =
            stage.operator.run(&mut stage.cluster, async { KvClient::new(channel(0)).put(request).await });
        put.expect("a majority is up");
    })
}

/// Each key is put, and has a counter that grows twice. All requests go to the first node.
fn slowest_write(stage: &mut Stage, name: &str) -> u64 {
    // The first requests open the client's connections, and bring the tickets for quick votes.
    for key in 0..24 {
        add(stage, &format!("first {name} {key}"));
    }
    let of_key = |key: u32| {
        let key = format!("{name} {key}");
        [put(stage, &key), add(stage, &key), add(stage, &key)]
    };
    (0..8).flat_map(of_key).max().expect("there are writes")
}

#[test]
fn a_write_takes_one_round_trip_to_the_nearest_region_that_is_up() {
    apart!();
    let mut stage = stage(6, WORLD);
    let slowest_ms = slowest_write(&mut stage, "all up");
    assert!(slowest_ms < 80 + OVERHEAD_MS, "{slowest_ms} ms");

    for node in [1, 4] {
        stage.cluster.crash(node, Cluster::LOSES_ALL, false);
    }
    stage.wait_out(Stage::unconnected).expect("the links break");
    let slowest_ms = slowest_write(&mut stage, "one lost");
    assert!(slowest_ms < 150 + OVERHEAD_MS, "{slowest_ms} ms");
    stage.judge().unwrap_or_else(|story| panic!("{story}"));
}

#[test]
fn no_writer_of_a_shared_counter_starves() {
    apart!();
    let mut stage = stage(3, US);
    for key in ["a", "b", "c", "d"] {
        let until_ms = stage.cluster.now_ms() + 2_500;
        stage.spawn([0, 1, 2].map(|node| {
            let client = stage.client.with_timeout(2_000);
            async move {
                while now_ms() < until_ms {
                    let answer = client.once(node, Request::new(key, ADD)).await;
                    assert!(matches!(answer, Answer::Applied { .. }), "through n{}: {answer:?}", node + 1);
                }
            }
        }));
        stage.join();
        let record = stage.record(0, key).expect("it was written");
        assert_eq!(record.cas().expect("a version").receipts.pinned(), 0);
    }
    stage.judge().unwrap_or_else(|story| panic!("{story}"));
}

#[test]
fn transactions_of_three_regions_on_the_same_keys_take_turns() {
    apart!();
    let mut stage = stage(3, WORLD);
    for pair in 0..4 {
        let action = |key: &str| TransactAction {
            key: format!("{key}{pair}").into(),
            kind: Some(transact_action::Kind::Delete(Default::default())),
            ..Default::default()
        };
        let actions = vec![action("a"), action("b")];
        let request =
            TransactRequest { keyspace: KEYSPACE.into(), actions, timeout_ms: 5_000, ..Default::default() };
        let until_ms = stage.cluster.now_ms() + 15_000;
        stage.spawn([0, 0, 1, 2].map(|node| {
            let request = request.clone();
            async move {
                let mut kv = KvClient::new(channel(node));
                while now_ms() < until_ms {
                    kv.transact(request.clone())
                        .await
                        .unwrap_or_else(|why| panic!("through n{}: {why}", node + 1));
                }
            }
        }));
        stage.join();
    }
}

#[test]
fn a_scan_of_few_keys_takes_few_round_trips() {
    apart!();
    let mut stage = stage(3, WORLD);
    add(&mut stage, "only");
    let took_ms = timed(&mut stage, |stage| {
        stage.operator.run(&mut stage.cluster, async {
            let request = ScanRequest { keyspace: KEYSPACE.into(), ..Default::default() };
            let mut pages = KvClient::new(channel(0)).scan(request).await.expect("it begins").into_inner();
            while pages.message().await.expect("no page fails").is_some() {}
        });
    });
    assert!(took_ms < 3 * 80 + OVERHEAD_MS, "{took_ms} ms");
}

#[test]
fn the_cluster_map_outlasts_the_largest_zone() {
    apart!();
    let mut stage = stage(4, US);
    for node in [0, 3] {
        stage.cluster.crash(node, Cluster::LOSES_ALL, false);
    }
    let created = stage.operator.run(&mut stage.cluster, async { create(channel(1), "new", 1).await });
    created.expect("the voters of the other zones are a majority");
}

#[test]
fn a_node_is_ready_only_when_the_far_nodes_have_a_link_to_it() {
    apart!();
    let mut stage = stage(3, WORLD);
    // The others try to connect at their own pace, so the node returns at various points of it.
    for away_ms in (2_000..2_800).step_by(100) {
        stage.cluster.crash(0, Cluster::LOSES_ALL, false);
        stage.cluster.run_for(away_ms);
        stage.cluster.bounce(0);
        let began_ms = stage.cluster.now_ms();
        while !stage.operator.unready(&mut stage.cluster, &[0]).is_empty() {
            assert!(stage.cluster.now_ms() < began_ms + 4_000, "it does not become ready");
        }
        assert_eq!(stage.unconnected(), None, "after {away_ms} ms");
    }
}
