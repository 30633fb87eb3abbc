//! The level of a cluster rises when all its nodes run a newer release.

use quoral::ring::release::ReleaseLevel;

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
