//! Founders agree on one founding id, and get it back when they lose their disks (`src/ring/founding.rs`).

use std::collections::BTreeSet;

use quoral::ring::founding::FOUNDING_MAP;
use quoral::ring::release::ReleaseLevel;
use quoral::ring::transition::plans::StagedChange;
use quoral::types::ids::FoundingId;

use crate::cluster::{Cluster, Setup, Weather, mix};
use crate::owners::{commit, is_over, member, step_until};

const WEATHER: Weather = Weather { latency_min: 1, latency_max: 20, random_order: true, tick_ms: 2 };

fn unfounded(seed: u64, founders: usize) -> Cluster {
    let mut setup = Setup::plain(seed, &vec![0; founders], WEATHER);
    setup.spaces.truncate(1);
    Cluster::unfounded(setup)
}

/// Runs until all nodes serve. Returns each founding id with which a node has served meanwhile.
fn served(cluster: &mut Cluster) -> BTreeSet<Option<FoundingId>> {
    let mut seen = BTreeSet::new();
    let until = cluster.now_ms() + 20_000;
    loop {
        let maps = cluster.maps();
        seen.extend(maps.iter().map(|(_, map)| map.founding()));
        if maps.len() == cluster.hosts.len() {
            return seen;
        }
        assert!(cluster.now_ms() < until, "seed {}: only {} nodes serve", cluster.setup.seed, maps.len());
        cluster.step();
    }
}

/// The crash falls into the vote, which begins after 1.5 seconds.
#[test]
fn founders_agree_on_one_founding_id_although_one_of_them_crashes() {
    apart!();
    let mut all = BTreeSet::new();
    for seed in 0..6 {
        let mut cluster = unfounded(seed, 3);
        cluster.run_for(1_500 + seed * 60);
        let mut seen: BTreeSet<_> = cluster.maps().iter().map(|(_, map)| map.founding()).collect();
        let crashes = seed as usize % 3;
        cluster.crash(crashes, seed, false);
        cluster.bounce(crashes);
        seen.extend(served(&mut cluster));
        assert!(seen.len() == 1 && !seen.contains(&None), "seed {seed}: {seen:?}");
        all.extend(seen);
    }
    assert_eq!(all.len(), 6, "equal lists give different founding ids");
}

#[test]
fn founders_of_a_grown_cluster_that_lose_their_disks_do_not_found_it_again() {
    apart!();
    for (seed, founders, nodes) in [(1, 1, 2), (2, 1, 3), (3, 2, 5)] {
        let mut cluster = unfounded(seed, founders);
        let first = served(&mut cluster);
        let changes: Vec<StagedChange> =
            (founders as u64..nodes).map(|index| StagedChange::Add(member(index))).collect();
        let copying = commit(&mut cluster, &changes, 1);
        for _ in &changes {
            cluster.add_node(&copying);
        }
        step_until(&mut cluster, "the end of the join", 30_000, is_over);
        for host in 0..founders {
            cluster.crash(host, seed, false);
            cluster.lose_disk(host);
        }
        cluster.run_for(mix(seed, 0, 0) % 3_000);
        (0..founders).for_each(|host| cluster.bounce(host));
        assert_eq!(served(&mut cluster), first, "seed {seed}");
    }
}

#[test]
fn a_new_cluster_begins_with_the_newest_level_even_if_founders_are_late() {
    apart!();
    for (founders, late) in [(4, 0), (4, 1), (7, 2)] {
        let mut cluster = unfounded(1, founders);
        (0..late).for_each(|host| cluster.crash(host, 1, false));
        step_until(&mut cluster, "the start", 20_000, |cluster| !cluster.maps().is_empty());
        let map = cluster.newest_map();
        assert_eq!(
            (map.version, map.level),
            (FOUNDING_MAP, ReleaseLevel::NEWEST),
            "{late} of {founders} are late"
        );

        (0..late).for_each(|host| cluster.bounce(host));
        assert_eq!(served(&mut cluster), [map.founding()].into());
        assert!(cluster.maps().iter().all(|(_, map)| map.level == ReleaseLevel::NEWEST));
    }
}
