//! Anti-entropy with wrong clocks. Records that seem too new are left out, but not forever.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quoral::proto;

use crate::check::state::holding;
use crate::client::{Ask, Client};
use crate::cluster::{Cluster, Setup, Weather};
use crate::upkeep::Upkeep;

/// Two nodes that only anti-entropy keeps equal. With two nodes nobody knows whose clock is wrong.
fn two(offsets: [u64; 2], interval_ms: u64) -> Cluster {
    let weather = Weather { latency_min: 1, latency_max: 5, random_order: false, tick_ms: 1 };
    let upkeep =
        Upkeep { interval_ms, read_repair: false, window_ms: Some(0), purge: None, rate_bytes: None };
    let mut plain = Setup::plain(11, &offsets, weather);
    plain.spaces.truncate(1);
    let mut cluster = Cluster::new(Setup { upkeep, ..plain });
    cluster.until_ready(10_000);
    cluster
}

fn run(cluster: &mut Cluster, ms: u64) {
    for _ in 0..ms {
        cluster.step();
    }
}

/// A write that only one node acknowledges.
fn put(cluster: &mut Cluster, node: usize) {
    let names = cluster.node_names();
    let recorder = cluster.recorder.clone();
    let space = cluster.setup.spaces[0].clone();
    cluster.client("writer", async move {
        let mut client = Client::new(0, &names, Duration::from_millis(500), recorder);
        let ask = Ask { node, space, key: "k".into(), timeout_ms: 1_000, level: Some(1) };
        assert!(client.put(&ask).await, "the put failed");
    });
    cluster.run_clients();
}

/// How many records each node stores.
fn records(cluster: &Cluster) -> Vec<usize> {
    cluster.hosts.iter().map(|host| holding(&*host.storage).len()).collect()
}

/// Runs `repair` through the first node, and calls `meanwhile` at each step. Returns the result of that node.
fn repair(cluster: &mut Cluster, name: &str, mut meanwhile: impl FnMut(&Cluster)) -> proto::NodeRepair {
    let names = cluster.node_names();
    let recorder = cluster.recorder.clone();
    let told = Arc::new(Mutex::new(None));
    let tells = Duration::from_secs(60);
    let last = told.clone();
    cluster.client(name, async move {
        let client = Client::new(0, &names, Duration::from_millis(500), recorder);
        let ended = tokio::time::timeout(tells, client.repair(0)).await.expect("it ends");
        *last.lock().expect("no panic") = Some(ended);
    });
    while !cluster.step() {
        meanwhile(cluster);
    }
    let told: proto::RepairResponse = told.lock().expect("no panic").take().expect("it has ended");
    assert!(told.over && told.nodes.len() == 1, "{told:?}");
    told.nodes[0].clone()
}

/// For a node whose clock is minutes behind, everything that the other node writes seems too new. Still, the
/// writes that the other node made while they could not reach each other are exchanged.
#[test]
fn a_clock_that_is_minutes_behind_stops_no_exchange() {
    apart!();
    const MINUTES: u64 = 10 * 60_000;
    for (behind, offsets) in [[0, MINUTES], [MINUTES, 0]].into_iter().enumerate() {
        let mut cluster = two(offsets, 300);
        let ahead = 1 - behind;
        cluster.cut_off(ahead);
        run(&mut cluster, 2_500);
        put(&mut cluster, ahead);
        assert_eq!(records(&cluster)[behind], 0, "the nodes can't reach each other");
        cluster.rejoin(ahead);
        let until = cluster.now_ms() + 10_000;
        while records(&cluster) != [1, 1] {
            assert!(cluster.now_ms() < until, "node {behind} is behind: {:?}", records(&cluster));
            run(&mut cluster, 50);
        }
    }
}

/// A repair waits until the records that existed at its beginning are old enough. If the time stands still,
/// they never are, and the repair reports this. That takes both clocks, because a node corrects a single one.
#[test]
fn a_repair_reports_records_that_stay_too_new() {
    apart!();
    const HOUR: u64 = 3_600_000;
    let mut cluster = two([HOUR, HOUR], 0);
    cluster.cut_off(1);
    run(&mut cluster, 2_500);
    put(&mut cluster, 1);
    cluster.rejoin(1);
    run(&mut cluster, 2_000);
    assert_eq!(records(&cluster), [0, 1]);
    let stands_still = |cluster: &Cluster| {
        for host in &cluster.hosts {
            host.offset.fetch_sub(1, Ordering::Relaxed);
        }
    };
    let told = repair(&mut cluster, "first", stands_still);
    let problems: Vec<&str> = told.problems.iter().map(|problem| &problem.problem[..]).collect();
    assert_eq!(problems, ["1 records are still too new, by this node's clock"]);
    assert_eq!((told.too_new, told.healed, told.trees - told.done), (1, 0, 0), "{told:?}");
    assert_eq!(records(&cluster), [0, 1]);
    let told = repair(&mut cluster, "second", |_| {});
    assert_eq!((told.too_new, told.healed, &told.problems[..]), (0, 1, &[][..]), "{told:?}");
    assert_eq!(records(&cluster), [1, 1]);
}
