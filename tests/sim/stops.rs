//! Holds what `status` and `health --may-stop` say to what requests get, in drawn clusters with drawn faults.

use std::sync::Arc;

use quoral::effort::effort;
use quoral::types::policy::Conflicts;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::cas::stage::{Stage, setup};
use crate::cluster::{Cluster, Setup, mix};
use crate::draw::{default_space, space};
use crate::history::Space;
use crate::nemesis::{Deed, HostFault, NetFault, Plan};

/// The nodes have noticed each fault by then.
const NOTICED_MS: u64 = 4_000;

fn drawn_stage(seed: u64, rng: &mut StdRng) -> Stage {
    let nodes = rng.random_range(3..=6);
    let mut drawn = space(rng, "drawn".into(), nodes);
    if rng.random_bool(0.3) {
        let majority = drawn.n / 2 + 1;
        drawn = Space { conflicts: Conflicts::Cas, r: majority, w: majority, sloppy: false, ..drawn };
    }
    let spaces = vec![Arc::new(default_space(nodes)), Arc::new(drawn)];
    let mut stage = Stage::new(Setup { spaces, ..setup(seed, nodes, 3) });
    stage.cluster.is_watched = false;
    stage
}

/// Returns whether the stop was called safe.
fn play(seed: u64) -> bool {
    let rng = &mut StdRng::seed_from_u64(mix(seed, 43, 0));
    let Stage { cluster, operator, .. } = &mut drawn_stage(seed, rng);
    let mut hosts = Vec::from_iter(0..cluster.hosts.len());
    let stopped = rng.random_range(0..hosts.len());
    for _ in 0..rng.random_range(0..=2) {
        hosts.shuffle(rng);
        let deed = match rng.random_range(0..5) {
            0 | 1 => Deed::Begin(NetFault::Cut(vec![(hosts[0], hosts[1])])),
            2 => Deed::Begin(NetFault::OneWay(vec![(hosts[0], hosts[1])])),
            3 if hosts[0] != stopped => Deed::Fail(hosts[0], HostFault::Crash { silent: true }),
            _ => {
                // Without a reserve, as a real disk has it, a node could not know that it is full.
                cluster.hosts[hosts[0]].storage.set_reserve(1 << 10);
                Deed::Fail(hosts[0], HostFault::FullDisk { spare: 0 })
            }
        };
        Plan::new(seed, vec![(0, deed)]).act(cluster);
    }
    cluster.run_for(NOTICED_MS);
    let status = operator.status(cluster, stopped);
    println!("seed {seed}: {:?} {:?}", status.stop_obstacle, status.stop_warning);
    if !status.stop_obstacle.is_empty() || !status.stop_warning.is_empty() {
        return false;
    }
    cluster.crash(stopped, Cluster::LOSES_ALL, false);
    cluster.run_for(100);
    hosts.retain(|host| cluster.is_up(*host));
    for host in hosts {
        for keyspace in ["default", "drawn"] {
            let failures = operator.requests_in(cluster, keyspace, &[host]);
            let first = failures.gets.iter().chain(&failures.puts).next();
            assert_eq!(
                first,
                None,
                "seed {seed}, {:?}: {:?}",
                cluster.setup.spaces,
                cluster.recorder.notes()
            );
        }
    }
    true
}

/// Runs the seeds in `QUORAL_SIM_SEEDS`, or else a few.
#[test]
fn a_stop_that_is_called_safe_fails_no_request() {
    apart!();
    let seeds = crate::seeds().unwrap_or(0..effort(8, 300));
    let verdicts = Vec::from_iter(seeds.map(play));
    assert!(verdicts.len() == 1 || (verdicts.contains(&true) && verdicts.contains(&false)), "{verdicts:?}");
}

#[test]
fn a_restarted_node_still_knows_how_long_another_is_down() {
    apart!();
    let Stage { cluster, operator, .. } = &mut Stage::new(setup(1, 3, 3));
    cluster.crash(2, Cluster::LOSES_ALL, false);
    cluster.run_for(10_000);
    cluster.crash(0, 0, false);
    cluster.bounce(0);
    cluster.run_for(3_000);
    let down_ms = operator.status(cluster, 0).nodes[2].state_for_ms;
    assert!((12_500..14_500).contains(&down_ms), "{down_ms} ms");
}

#[test]
fn status_names_udp_if_only_gossip_is_lost() {
    apart!();
    let Stage { cluster, operator, .. } = &mut Stage::new(setup(1, 3, 3));
    Plan::new(1, vec![(0, Deed::Begin(NetFault::Datagrams(100)))]).act(cluster);
    cluster.run_for(15_000);
    let status = operator.status(cluster, 0);
    assert!(status.nodes[1].problem.contains("open UDP"), "{:?}", status.nodes[1]);
    assert_eq!((&*status.stop_obstacle, &*status.stop_warning), ("", ""));
}
