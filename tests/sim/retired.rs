//! An old process outlives its replacement, and returns after the purge (`src/ring/disks.rs`).
//!
//! The seed draws the cluster, whether the id gets an empty disk or leaves and joins again, whether the old
//! process was ever restarted, and which other nodes are down before and after its return. The environment
//! variables are those of the swarm.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quoral::canary::Canary;
use quoral::effort::effort;
use quoral::ring::layout::Member;
use quoral::ring::transition::plans::{Departure, StagedChange};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::canaries::has_canaries;
use crate::cas::scenario::purging;
use crate::check::{Finding, check_with};
use crate::client::{Ask, Client};
use crate::cluster::{Cluster, Setup, Weather, mix};
use crate::owners::{commit, is_over, member, step_until};
use crate::processes::run_each;

const DELETED: Range<u64> = 0..6;
const KEPT: Range<u64> = 6..12;
const ALL: Range<u64> = 0..12;

#[derive(Clone, Copy)]
enum Verb {
    Put,
    Delete,
    Get,
}

struct Scene {
    cluster: Cluster,
    rng: StdRng,
    old: usize,
    /// The hosts of the other ids.
    others: Vec<usize>,
    /// It remembers the contexts that it has read.
    client: Option<Client>,
}

impl Scene {
    fn new(seed: u64, canary: Option<Canary>) -> Scene {
        crate::log::begin();
        let mut rng = StdRng::seed_from_u64(mix(seed, 43, 0));
        let nodes = rng.random_range(3..=5);
        let weather = Weather { latency_min: 1, latency_max: 10, random_order: true, tick_ms: 5 };
        let plain = Setup::plain(seed, &vec![0; nodes], weather);
        let setup = Setup { upkeep: purging(600), has_numeric_addresses: true, canary, ..plain };
        let mut cluster = Cluster::new(setup);
        // The watchers know a host by the id of its node.
        cluster.is_watched = false;
        cluster.until_ready(10_000);
        // The first node commits the changes.
        let old = rng.random_range(1..nodes);
        cluster.hosts[old].leaves.store(true, Ordering::Relaxed);
        let others = (0..nodes).filter(|host| *host != old).collect();
        Scene { cluster, rng, old, others, client: None }
    }

    /// Sends a request for each of these keys in each keyspace, through running hosts among `hosts`.
    fn send(&mut self, verb: Verb, keys: Range<u64>, hosts: &[usize]) {
        let hosts = Vec::from_iter(hosts.iter().copied().filter(|host| self.cluster.is_up(*host)));
        let mut asks = Vec::new();
        for key in keys {
            for space in &self.cluster.setup.spaces {
                let node = *hosts.choose(&mut self.rng).expect("a host runs");
                let key = format!("k{key}");
                asks.push(Ask { node, space: space.clone(), key, timeout_ms: 500, level: None });
            }
        }
        let (names, recorder) = (self.cluster.node_names(), self.cluster.recorder.clone());
        let earlier = self.client.take();
        let (done, mut finished) = tokio::sync::oneshot::channel();
        self.cluster.client(&format!("client{}", self.cluster.names.len()), async move {
            let mut client = Client::new(0, &names, Duration::from_millis(100), recorder);
            if let Some(earlier) = &earlier {
                client.take_over(earlier);
            }
            for ask in &asks {
                match verb {
                    Verb::Put => client.put(ask).await,
                    Verb::Delete => client.get(ask).await && client.delete(ask).await,
                    Verb::Get => client.get(ask).await,
                };
            }
            let _ = done.send(client);
        });
        self.cluster.run_clients();
        self.client = finished.try_recv().ok();
    }

    /// Gives the id of the old process to a new host, and waits until that has the data.
    fn replace(&mut self) -> usize {
        let old = member(self.old as u64);
        let mut map = self.cluster.newest_map();
        if self.others.len() >= 3 && self.rng.random_bool(0.5) {
            commit(&mut self.cluster, &[StagedChange::Leave(old.id, Departure::Leaves)], 1);
            step_until(&mut self.cluster, "the removal", 60_000, is_over);
            let address = self.cluster.setup.peer_address(self.cluster.hosts.len());
            map = commit(&mut self.cluster, &[StagedChange::Add(Member { address, ..old })], 2);
        }
        let new = self.cluster.add_successor(self.old, &map);
        self.cluster.cut_off(self.old);
        step_until(&mut self.cluster, "the refill", 60_000, |cluster| {
            let is_whole =
                cluster.hosts[new].service().is_some_and(|node| !node.coordinator.refill.is_filling());
            let address = cluster.newest_map().member(cluster.hosts[new].id).map(|own| own.address.clone());
            is_whole && is_over(cluster) && address == Some(cluster.setup.peer_address(new))
        });
        new
    }

    /// Crashes one of these hosts, in half of the cases.
    fn maybe_crash(&mut self, hosts: &[usize]) {
        let host = *hosts.choose(&mut self.rng).expect("there are hosts");
        if self.rng.random_bool(0.5) && self.cluster.is_up(host) {
            self.cluster.crash(host, self.rng.random(), false);
        }
    }
}

/// Returns what the checkers find, and whether in the end the new host serves and the old one does not.
fn play(seed: u64, canary: Option<Canary>) -> (Vec<Finding>, bool) {
    let mut scene = Scene::new(seed, canary);
    let (old, others) = (scene.old, scene.others.clone());
    if scene.rng.random_bool(0.5) {
        scene.cluster.crash(old, seed, false);
        scene.cluster.bounce(old);
        scene.cluster.until_ready(10_000);
    }
    scene.cluster.run_for(1_000);
    scene.send(Verb::Put, ALL, &[others[0], old]);
    scene.cluster.cut_off(old);
    let new = scene.replace();
    let members = [&others[..], &[new]].concat();
    scene.send(Verb::Delete, DELETED, &members);
    let tombstones = DELETED.end * scene.cluster.setup.spaces.len() as u64;
    step_until(&mut scene.cluster, "the purge", 60_000, |cluster| cluster.purged() >= tombstones);

    scene.maybe_crash(&others);
    scene.send(Verb::Put, KEPT, &members);
    scene.cluster.heal();
    scene.maybe_crash(&members);
    let all = [&members[..], &[old]].concat();
    for _ in 0..3 {
        let pause = scene.rng.random_range(0..8_000);
        scene.cluster.run_for(pause);
        scene.send(Verb::Get, ALL, &all);
        // As a service manager does, this starts the nodes that have stopped by themselves.
        scene.cluster.heal();
    }
    scene.cluster.run_for(5_000);
    scene.send(Verb::Get, ALL, &members);
    let serves = |host: usize| scene.cluster.hosts[host].service().is_some();
    (check_with(&scene.cluster.recorder.ops(), &scene.cluster.setup.upkeep), serves(new) && !serves(old))
}

/// Runs the seeds in `QUORAL_SIM_SEEDS`, or else a few.
#[test]
fn seeds() {
    apart!();
    let Some(seeds) = crate::seeds() else {
        let seeds = (0..effort(2, 40)).map(|seed| format!("{seed}..{}", seed + 1));
        let failed = run_each("retired::seeds", crate::SEEDS, seeds.collect());
        assert!(failed.is_empty(), "the output above says what is wrong with these seeds: {failed:?}");
        return;
    };
    for seed in seeds {
        assert_eq!(play(seed, None), (Vec::new(), true), "seed {seed}");
        println!("seed {seed} is clean");
    }
}

#[test]
#[ignore = "long: ./check full runs it"]
fn drawn_scenarios_find_the_canary() {
    apart!();
    if !has_canaries() {
        return;
    }
    let first_finding =
        |seed| Some((seed, play(seed, Some(Canary::RetiredDiskServes)).0.into_iter().next()?));
    let (seed, finding) =
        (0..20).find_map(first_finding).expect("a seed finds a lost write or a revived key");
    println!("seed {seed}: {finding}");
}
