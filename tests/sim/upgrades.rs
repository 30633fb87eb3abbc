//! The level of a cluster rises when all its nodes run a newer release.

use quoral::ring::release::ReleaseLevel;
use quoral::ring::transition::plans::StagedChange;
use quoral::ring::transition::quorum::Quorum;
use quoral::ring::transition::staging::ClusterEdit;

use crate::cluster::{Cluster, Setup, Weather};

/// Runs until `count` nodes have a cluster map of the newest level.
fn until_risen(cluster: &mut Cluster, count: usize) {
    for _ in 0..30_000 {
        let maps = cluster.maps();
        if maps.iter().filter(|(_, map)| map.level == ReleaseLevel::NEWEST).count() >= count {
            return;
        }
        cluster.step();
    }
    panic!("the level has not risen on {count} nodes: {:?}", cluster.maps());
}

/// One node dies at the moment when the first node has the new level. If only that node knew of it, the others wait until
/// it is back. Then all have the new level.
#[test]
fn all_nodes_reach_the_new_level_whoever_dies() {
    apart!();
    let weather = Weather { latency_min: 1, latency_max: 20, random_order: true, tick_ms: 1 };
    for dies in 0..3 {
        let plain = Setup::plain(dies as u64, &[0; 3], weather);
        let mut cluster = Cluster::new(Setup { level: ReleaseLevel::FIRST, ..plain });
        assert!(cluster.maps().iter().all(|(_, map)| map.level == ReleaseLevel::FIRST));
        until_risen(&mut cluster, 1);
        cluster.crash(dies, 1, false);
        for _ in 0..2_000 {
            cluster.step();
        }
        cluster.bounce(dies);
        until_risen(&mut cluster, 3);
    }
}

/// Runs until `default` has `n` replicas, and returns the level of that map.
fn until_replicas(cluster: &mut Cluster, n: u8) -> ReleaseLevel {
    let until = cluster.now_ms() + 60_000;
    loop {
        let map = cluster.newest_map();
        if map.keyspaces[0].n == n {
            return map.level;
        }
        assert!(cluster.now_ms() < until, "{:?} with {:?}", map.keyspaces[0], map.plans);
        cluster.run_for(100);
    }
}

/// That is the state of a cluster that has grown from one node under release 0.5.0.
#[test]
fn default_with_one_replica_on_three_nodes_gets_three_after_the_upgrade() {
    apart!();
    let weather = Weather { latency_min: 1, latency_max: 10, random_order: false, tick_ms: 5 };
    let plain = Setup::plain(1, &[0; 3], weather);
    let mut cluster = Cluster::new(Setup { level: ReleaseLevel(15), settle_ms: 15_000, ..plain });
    cluster.until_ready(10_000);
    let one = StagedChange::Replicas(cluster.first_map.keyspaces[0].id, Quorum { n: 1, r: 1, w: 1 });
    cluster.hosts[0].edit(ClusterEdit::Stage(one));
    cluster.hosts[0].edit(ClusterEdit::Commit(1));
    assert_eq!(until_replicas(&mut cluster, 1), ReleaseLevel(15));
    assert_eq!(until_replicas(&mut cluster, 3), ReleaseLevel::NEWEST);
}
