//! Whole nodes that remove a dead member by themselves, among faults that only look like a death.
//!
//! `tests/rooms/model/dead.rs` plays many more histories, on a model of the links. The environment variables are those of the swarm.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quoral::effort::effort;
use quoral::types::ids::NodeId;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

use crate::check::{READER, check};
use crate::client::{Ask, Client};
use crate::cluster::{Cluster, Setup, Weather, mix};
use crate::draw::default_space;
use crate::nemesis::{Deed, HostFault, NetFault, Plan};
use crate::owners::{KEYS, add_client_while, is_over};
use crate::processes::run_each;

const DEAD_AFTER_MS: u64 = 2_000;
/// A node may return between the last question to the members and the commit. The commit must follow within this time.
const COMMIT_WITHIN_MS: u64 = 3_000;
/// How much of an absence the test may miss, because it looks only after each tick.
const BLUR_MS: u64 = 100;

/// Watches the links, and checks each removal against them.
struct Scene {
    cluster: Cluster,
    /// When some member last had a link to each node.
    linked: BTreeMap<NodeId, u64>,
    /// The last time at which no member had had a link to the node for twice `DEAD_AFTER_MS`.
    overdue: BTreeMap<NodeId, u64>,
    removal: Option<NodeId>,
}

impl Scene {
    fn new(seed: u64, nodes: usize) -> Scene {
        crate::log::begin();
        let weather = Weather { latency_min: 1, latency_max: 10, random_order: true, tick_ms: 5 };
        let spaces = vec![Arc::new(default_space(nodes))];
        let setup =
            Setup { spaces, dead_after_ms: DEAD_AFTER_MS, ..Setup::plain(seed, &vec![0; nodes], weather) };
        let mut cluster = Cluster::new(setup);
        cluster.is_watched = false;
        // The others refuse a node that they have removed.
        cluster.hosts.iter().for_each(|host| host.leaves.store(true, std::sync::atomic::Ordering::Relaxed));
        cluster.until_ready(10_000);
        Scene { cluster, linked: BTreeMap::new(), overdue: BTreeMap::new(), removal: None }
    }

    fn step(&mut self) {
        self.cluster.step();
        let now = self.cluster.now_ms();
        let services = Vec::from_iter(self.cluster.hosts.iter().filter_map(|host| host.service()));
        for node in self.cluster.hosts.iter().map(|host| host.id) {
            if services.iter().any(|service| service.coordinator.links.up(node).is_some()) {
                self.linked.insert(node, now);
            } else if now + BLUR_MS >= self.linked.get(&node).unwrap_or(&0) + 2 * DEAD_AFTER_MS {
                self.overdue.insert(node, now);
            }
        }
        let removal = services.iter().find_map(|service| service.maps.current().plans.being_removed());
        if let Some(node) = removal.filter(|_| self.removal != removal) {
            assert_eq!(self.removal, None, "a second node is removed");
            let is_overdue = self.overdue.get(&node).is_some_and(|at| now <= at + COMMIT_WITHIN_MS);
            assert!(
                is_overdue,
                "{node} is removed, and was reached at {:?}:\n{}",
                self.linked.get(&node),
                self.trace()
            );
            self.cluster.recorder.note(now, &format!("the removal of {node} has begun"));
            self.removal = removal;
        }
    }

    fn run_for(&mut self, ms: u64) {
        let until = self.cluster.now_ms() + ms;
        while self.cluster.now_ms() < until {
            self.step();
        }
    }

    fn until(&mut self, what: &str, is_reached: impl Fn(&Scene) -> bool) {
        let until = self.cluster.now_ms() + 90_000;
        while !is_reached(self) {
            assert!(self.cluster.now_ms() < until, "waited in vain until {what}:\n{}", self.trace());
            self.run_for(100);
        }
    }

    fn act(&mut self, deed: Deed) {
        Plan::new(self.cluster.setup.seed, vec![(0, deed)]).act(&mut self.cluster);
    }

    fn trace(&self) -> String {
        format!("{:?}\n{:?}", self.cluster.recorder.notes(), self.cluster.newest_map().plans)
    }

    fn fault(&mut self, rng: &mut StdRng) {
        let mut hosts = Vec::from_iter(0..self.cluster.hosts.len());
        hosts.shuffle(rng);
        let pairs =
            |from: &[usize], to: &[usize]| from.iter().flat_map(|a| to.iter().map(|b| (*a, *b))).collect();
        let (one, others) = hosts.split_at(1);
        let long = *[2_000, 5_000, 8_000, 12_000].choose(rng).expect("there are some");
        match rng.random_range(0..8) {
            0 => self.act(Deed::Fail(one[0], HostFault::Crash { silent: rng.random_bool(0.5) })),
            1 => self.act(Deed::Begin(NetFault::Cut(pairs(one, others)))),
            2 => self.act(Deed::Begin(NetFault::Cut(pairs(one, &others[1..])))),
            3 => self.act(Deed::Begin(NetFault::OneWay(pairs(one, others)))),
            4 => self.act(Deed::Begin(NetFault::Cut(pairs(&hosts[..2], &hosts[2..])))),
            5 => {
                self.act(Deed::Fail(others[0], HostFault::FullDisk { spare: 0 }));
                self.act(Deed::Fail(one[0], HostFault::Crash { silent: false }));
            }
            // One node flaps, or all restart in turn.
            kind => {
                for host in if kind == 6 { vec![one[0]; 3] } else { hosts.clone() } {
                    self.cluster.crash(host, rng.random(), false);
                    self.run_for(long / 4);
                    self.cluster.bounce(host);
                    self.run_for(1_000);
                }
                return;
            }
        }
        self.run_for(long);
        self.cluster.heal();
        self.run_for(rng.random_range(200..3_000));
    }

    /// Reads each key from all replicas, and lets the checkers of the swarm judge all requests.
    fn check(mut self) {
        let map = self.cluster.newest_map();
        let is_member = |host: &usize| map.member(self.cluster.hosts[*host].id).is_some();
        let node = (0..self.cluster.hosts.len()).find(is_member).expect("there are members");
        let (names, recorder) = (self.cluster.node_names(), self.cluster.recorder.clone());
        let space = self.cluster.setup.spaces[0].clone();
        self.cluster.client("reader", async move {
            let mut reader = Client::new(READER, &names, Duration::from_millis(200), recorder);
            for key in (0..KEYS).map(|key| format!("k{key}")) {
                reader.get(&Ask { node, space: space.clone(), key, timeout_ms: 2_000, level: Some(3) }).await;
            }
        });
        self.cluster.run_clients();
        let ops = self.cluster.recorder.ops();
        assert!(ops.iter().filter(|op| op.client == READER).all(|op| op.has_read()), "{}", self.trace());
        assert_eq!(check(&ops), [], "{}", self.trace());
    }

    fn has_settled(&self) -> bool {
        let map = self.cluster.newest_map();
        let mut members = self.cluster.hosts.iter().filter(|host| map.member(host.id).is_some());
        let is_current = |version| version == map.version;
        is_over(&self.cluster)
            && members.all(|host| host.service().is_some_and(|node| is_current(node.maps.current().version)))
    }
}

fn play(seed: u64) {
    let mut rng = StdRng::seed_from_u64(mix(seed, 41, 0));
    let nodes = rng.random_range(4..=5);
    let mut scene = Scene::new(seed, nodes);
    let has_ended = Rc::new(Cell::new(false));
    for number in 0..2 {
        let has_ended = has_ended.clone();
        add_client_while(&mut scene.cluster, number, &[0, 1, 2, 3], 100, move |_| !has_ended.get());
    }
    scene.run_for(1_000);
    (0..2).for_each(|_| scene.fault(&mut rng));
    scene.run_for(COMMIT_WITHIN_MS);
    scene.until("the cluster has settled", Scene::has_settled);
    let has_acted = scene.removal.is_some();
    if !has_acted {
        let dead = rng.random_range(0..nodes);
        scene.cluster.crash(dead, seed, true);
        let id = scene.cluster.hosts[dead].id;
        scene.until("the dead node has left", |scene| scene.cluster.newest_map().member(id).is_none());
    }
    has_ended.set(true);
    scene.run_for(3_000);
    let members = scene.cluster.newest_map().layout.members.len();
    println!("seed {seed}: {members} of {nodes} nodes stay; a removal began during the faults: {has_acted}");
    scene.check();
}

/// Runs the seeds in `QUORAL_SIM_SEEDS`, or else a few.
#[test]
#[ignore = "long: ./check full runs it"]
fn seeds() {
    apart!();
    match crate::seeds() {
        Some(seeds) => seeds.for_each(play),
        None => {
            let seeds = (0..effort(2, 40)).map(|seed| format!("{seed}..{}", seed + 1));
            let failed = run_each("dead::seeds", crate::SEEDS, seeds.collect());
            assert!(failed.is_empty(), "the output above says what is wrong with these seeds: {failed:?}");
        }
    }
}

#[test]
fn a_node_that_was_cut_off_hears_that_it_was_removed() {
    apart!();
    let mut scene = Scene::new(1, 4);
    let id = scene.cluster.hosts[3].id;
    scene.cluster.cut_off(3);
    scene.until("it has left", |scene| scene.cluster.newest_map().member(id).is_none());
    scene.cluster.heal();
    let knows = |scene: &Scene| {
        scene.cluster.hosts[3].service().is_none_or(|node| node.maps.current().member(id).is_none())
    };
    scene.until("it knows that", knows);
}

#[test]
fn a_node_that_is_back_in_time_keeps_its_partitions_and_its_disk() {
    apart!();
    let mut scene = Scene::new(1, 4);
    scene.run_for(1_000);
    let before = scene.cluster.newest_map();
    scene.cluster.crash(3, 0, false);
    scene.run_for(DEAD_AFTER_MS);
    scene.cluster.bounce(3);
    scene.run_for(4 * DEAD_AFTER_MS);
    assert_eq!(scene.cluster.newest_map(), before, "each move needs a new map");
    assert!(!scene.cluster.hosts[3].service().expect("it serves").coordinator.refill.is_filling());
}

#[test]
fn a_full_disk_holds_a_removal_back() {
    apart!();
    let mut scene = Scene::new(1, 4);
    scene.cluster.hosts[1].storage.set_capacity(Some(0));
    scene.cluster.crash(3, 0, false);
    scene.run_for(5 * DEAD_AFTER_MS);
    let leader = scene.cluster.hosts[0].service().expect("it serves");
    assert!(leader.coordinator.metrics.automatic_waits.get(&[("rule", "capacity")]).is_some());
    assert_eq!(scene.removal, None);
}

/// Otherwise the next edit of the map would begin that removal, perhaps days later and while another node is dead.
#[test]
fn a_removal_whose_proposal_has_failed_is_decided_at_once() {
    apart!();
    let mut scene = Scene::new(1, 4);
    scene.cluster.crash(3, 0, false);
    let leader = scene.cluster.hosts[0].service().expect("it serves");
    scene.run_for(2 * DEAD_AFTER_MS);
    scene.cluster.hosts[1..3].iter().for_each(|host| host.storage.set_sync_takes(Duration::from_millis(100)));
    let due = || leader.coordinator.metrics.automatic_due.get(&[("action", "remove")]).map(|due| due.get());
    // The metric rounds down to seconds, so 0 does not prove that the proposal was sent. A voter that waits for a sync does.
    while due() != Some(0) || scene.cluster.hosts[1].storage.unsynced() == 0 {
        assert!(scene.cluster.now_ms() < 30_000, "no removal is proposed");
        scene.cluster.step();
    }
    // The others accept the proposal, but the leader can't store the result.
    scene.cluster.hosts[0].storage.set_capacity(Some(0));
    scene.cluster.bounce(3);
    scene.cluster.run_for(5_000);
    assert_eq!(scene.cluster.newest_map().plans.automation.cure, None);
    scene.cluster.heal();
    crate::owners::step_until(&mut scene.cluster, "the abort", 30_000, |cluster| {
        cluster.newest_map().plans.automation.own_change.is_some() && is_over(cluster)
    });
    assert_eq!(scene.cluster.newest_map().plans.automation.cure, None, "an aborted removal is forgotten");
    assert_eq!(scene.cluster.newest_map().layout.members.len(), 4);
}
