//! The simulated cluster: whole nodes on turmoil hosts. The disks outlive the hosts.
//!
//! A host's disk is a `MemoryStorage` that is kept here. A crash removes a part of the unsynced data, always
//! the newest. After a restart the host finds the rest. Each time a host runs is one of its *lives*. All
//! random numbers of a life come from the seed, the number of the host and the number of the life.

mod disks;
mod hosts;
pub mod regions;
mod setup;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use quoral::canary;
use quoral::hinted::queue::Hint;
use quoral::ring::access::Access;
use quoral::ring::layout::ClusterMap;
use quoral::storage::{Storage, schema};
use quoral::telemetry::finished::{RequestOutcome, Verb};
use quoral::telemetry::metrics::RequestLabels;
use quoral::types::ids::NodeId;
use quoral::types::limits;
use turmoil::Sim;

pub use self::hosts::Host;
use self::hosts::{add_host, config, first_map};
pub use self::setup::{Setup, Weather};
use crate::check::Finding;
use crate::check::bytes::AnswerWatch;
use crate::check::honest::Gauge;
use crate::check::lives::{self, LifeWatch};
use crate::check::state::{HintWatch, MapWatch};
use crate::clock::EPOCH_MS;
use crate::history::Recorder;
use crate::net::Loss;
use crate::processes::APART;
use crate::upkeep::APART_MS;

/// A simulation that takes longer than this counts as hung. In simulated time.
const SIMULATION_MAX: Duration = Duration::from_secs(300);

/// Time between two looks at the hints and gauges.
pub const SAMPLE_MS: u64 = 20;

/// The cluster and its simulation.
pub struct Cluster {
    /// The simulation.
    pub sim: Sim<'static>,
    /// The nodes' hosts.
    pub hosts: Vec<Arc<Host>>,
    /// The history of all operations and events.
    pub recorder: Recorder,
    /// The names of all hosts: nodes first, then clients.
    pub names: Vec<String>,
    /// What the cluster consists of.
    pub setup: Setup,
    /// How many of 100 datagrams are lost.
    pub loss: Loss,
    /// The cluster map that all nodes start with.
    pub first_map: ClusterMap,
    up: Vec<bool>,
    gauges: BTreeMap<String, Gauge>,
    map_watch: MapWatch,
    answer_watches: BTreeMap<NodeId, AnswerWatch>,
    /// Which keyspace each node knew at each time, for the keyspace that is created again and again.
    pub life_watch: LifeWatch,
    hint_watch: HintWatch,
    /// The newest cluster map that any node has used. The nodes that used it may be down now.
    newest_map: Option<Arc<ClusterMap>>,
    /// What was found wrong while the simulation ran.
    pub seen_wrong: Vec<Finding>,
    /// Whether maps, hints and gauges are looked at while the simulation runs. That takes much of the time of an idle cluster.
    pub is_watched: bool,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        canary::plant(None);
    }
}

/// Makes the ids of tokio's tasks start at the same place. A
/// runtime that is dropped, as at a crash, drops its tasks in an order that depends on their ids modulo 4.
/// This order decides which connection is closed first, and the ids are counted through the whole process.
fn align_task_ids() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime without drivers");
    let next_id = || runtime.spawn(async {}).id().to_string().parse::<u64>().expect("an id is a number");
    while next_id() % 64 != 63 {}
}

/// A hash of a seed and two numbers (the last step of SplitMix64): similar inputs give very different results.
pub fn mix(seed: u64, a: u64, b: u64) -> u64 {
    let mut z = seed ^ a.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ b.wrapping_mul(0xd1b5_4a32_d192_ed03);
    for _ in 0..2 {
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^= z >> 31;
    }
    z
}

impl Cluster {
    /// With this seed a crash loses all unsynced data: the hash of `MemoryStorage` maps it to 0.
    pub const LOSES_ALL: u64 = 0x9e37_79b9_7f4a_7c15_u64.wrapping_neg();

    /// Starts all nodes at once.
    pub fn new(setup: Setup) -> Cluster {
        Cluster::with_access(setup, |_| Access::default())
    }

    /// Starts all nodes at once, with users in their first map. `access` gets that map, which has the ids of the keyspaces.
    pub fn with_access(setup: Setup, access: fn(&ClusterMap) -> Access) -> Cluster {
        // A real cluster begins with a vote. Here that would add a change of the map to each simulation.
        let map = first_map(&config(0, &setup), &setup);
        let first_map = ClusterMap { access: Arc::new(access(&map)), ..map };
        Cluster::begin(setup, first_map)
    }

    /// Starts all nodes on the map of their bootstrap list, as real nodes do. It has only the keyspace `default`.
    pub fn unfounded(setup: Setup) -> Cluster {
        let first_map = quoral::node::lifecycle::bootstrap_map(&config(0, &setup)).expect("a valid list");
        Cluster::begin(setup, first_map)
    }

    fn begin(setup: Setup, first_map: ClusterMap) -> Cluster {
        assert!(std::env::var_os(APART).is_some(), "the test must begin with `apart!()`");
        align_task_ids();
        assert!(canary::plant(setup.canary), "this build has no canaries: see tests/README.md");
        let Setup { seed, weather, .. } = setup;
        let mut builder = turmoil::Builder::new();
        builder
            .rng_seed(mix(seed, 1, 1))
            .epoch(SystemTime::UNIX_EPOCH + Duration::from_millis(EPOCH_MS))
            .simulation_duration(SIMULATION_MAX)
            .tick_duration(Duration::from_millis(weather.tick_ms))
            .min_message_latency(Duration::from_millis(weather.latency_min))
            .max_message_latency(Duration::from_millis(weather.latency_max))
            .tcp_capacity(4_096)
            .udp_capacity(4_096);
        if weather.random_order {
            builder.enable_random_order();
        }
        let mut sim = builder.build();
        if setup.has_numeric_addresses {
            // turmoil numbers its hosts as it meets their names, and clients may come before a new node.
            for index in 0..=setup.offsets.len() {
                assert_eq!(
                    format!("{}:7401", sim.lookup(format!("n{}", index + 1))),
                    setup.peer_address(index)
                );
            }
        }
        let loss = Loss::default();
        let nodes = 0..setup.offsets.len();
        let add = |index| {
            let is_of_first_site = index < setup.offsets.len() / setup.sites;
            let map =
                if is_of_first_site { &first_map } else { &hosts::first_map(&config(index, &setup), &setup) };
            add_host(&mut sim, index, index, &setup, map, &loss)
        };
        let hosts: Vec<Arc<Host>> = nodes.map(add).collect();
        let names = hosts.iter().map(|host| host.name.clone()).collect();
        let up = vec![true; hosts.len()];
        let recorder = Recorder::default();
        let gauges = BTreeMap::new();
        let cluster = Cluster {
            sim,
            hosts,
            recorder,
            names,
            setup,
            loss,
            first_map,
            up,
            gauges,
            map_watch: MapWatch::default(),
            answer_watches: BTreeMap::new(),
            life_watch: LifeWatch::default(),
            hint_watch: HintWatch::default(),
            newest_map: None,
            seen_wrong: Vec::new(),
            is_watched: true,
        };
        if cluster.setup.regions.is_some() {
            for (index, host) in cluster.hosts.iter().enumerate() {
                cluster.hosts[..index]
                    .iter()
                    .for_each(|other| cluster.usual_latency(&host.name, &other.name));
            }
        }
        cluster
    }

    /// Starts one more node, which begins with this cluster map. Returns its index.
    pub fn add_node(&mut self, map: &ClusterMap) -> usize {
        self.add_host_for(self.hosts.len(), map)
    }

    /// Starts a host with an empty disk and with the node id of the host `old`, which goes on running.
    pub fn add_successor(&mut self, old: usize, map: &ClusterMap) -> usize {
        let new = self.add_host_for(old, map);
        // The id of a disk and the random numbers of a life follow from these counts.
        self.hosts[new].disks.store(self.hosts[old].disks.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
        self.hosts[new].lives.store(1_000, Ordering::Relaxed);
        for host in [old, new] {
            self.hosts[host].has_twin.store(true, Ordering::Relaxed);
        }
        new
    }

    fn add_host_for(&mut self, node_of: usize, map: &ClusterMap) -> usize {
        let index = self.hosts.len();
        self.setup.offsets.push(0);
        let host = add_host(&mut self.sim, index, node_of, &self.setup, map, &self.loss);
        self.recorder.note(self.now_ms(), &format!("{} is new", host.name));
        self.names.insert(index, host.name.clone());
        self.hosts.push(host);
        self.up.push(true);
        index
    }

    /// The newest cluster map that any running node has.
    pub fn newest_map(&self) -> ClusterMap {
        let maps = self.maps().into_iter().map(|(_, map)| map);
        maps.max_by_key(|map| map.version).expect("a node serves")
    }

    /// The names of the nodes' hosts.
    pub fn node_names(&self) -> Vec<String> {
        self.hosts.iter().map(|host| host.name.clone()).collect()
    }

    /// Simulated time so far, in milliseconds.
    pub fn now_ms(&self) -> u64 {
        u64::try_from(self.sim.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Runs one more tick. Returns whether all clients have finished.
    pub fn step(&mut self) -> bool {
        let done = match self.sim.step() {
            Ok(done) => done,
            Err(error) => panic!("the simulation ended at {} ms: {error}", self.now_ms()),
        };
        if self.is_watched {
            self.watch();
        }
        done
    }

    /// Runs for this many simulated milliseconds.
    pub fn run_for(&mut self, ms: u64) {
        let until = self.now_ms() + ms;
        while self.now_ms() < until {
            self.step();
        }
    }

    /// Runs until all clients have finished.
    pub fn run_clients(&mut self) {
        while !self.step() {}
    }

    /// Runs until every node serves clients. Panics after `max_ms`.
    pub fn until_ready(&mut self, max_ms: u64) {
        let begin = self.now_ms();
        while !self.hosts.iter().all(|host| host.service().is_some()) {
            assert!(self.now_ms() - begin < max_ms, "not every node serves clients after {max_ms} ms");
            self.step();
        }
    }

    /// Adds a host on which a client runs.
    pub fn client<F>(&mut self, name: &str, software: F)
    where
        F: Future<Output = ()> + 'static,
    {
        self.names.push(name.to_owned());
        self.sim.client(name.to_owned(), async move {
            software.await;
            Ok(())
        });
    }

    /// Whether a node's host runs.
    pub fn is_up(&self, host: usize) -> bool {
        self.up[host]
    }

    /// Crashes a host, which loses a part of its unsynced data (`seed` decides how much). If `silent`, its
    /// connections go dead, as after a power cut. Otherwise they are closed, as when a process is killed.
    pub fn crash(&mut self, host: usize, seed: u64, silent: bool) {
        let name = self.hosts[host].name.clone();
        if silent {
            self.isolate(host);
        }
        self.sim.crash(name);
        self.hosts[host].ready.store(false, Ordering::Relaxed);
        let unsynced = self.hosts[host].storage.unsynced();
        let lost = self.hosts[host].storage.crash_with(seed);
        assert!(seed != Cluster::LOSES_ALL || lost == unsynced, "{lost} of {unsynced} batches are lost");
        self.hint_watch.forget(self.hosts[host].id);
        self.recorder.note(self.now_ms(), &format!("n{} crash silent={silent} lost={lost}", host + 1));
        self.up[host] = false;
    }

    /// Starts a crashed host again.
    pub fn bounce(&mut self, host: usize) {
        if !self.up[host] {
            self.recorder.note(self.now_ms(), &format!("n{} start", host + 1));
            self.rejoin(host);
            self.sim.bounce(self.hosts[host].name.clone());
            self.up[host] = true;
        }
    }

    /// Cuts all links of a host.
    pub fn isolate(&mut self, host: usize) {
        let name = &self.hosts[host].name;
        for other in self.names.iter().filter(|other| *other != name) {
            self.sim.partition(name.as_str(), other.as_str());
        }
    }

    /// Cuts the links between a host and the other nodes.
    pub fn cut_off(&self, host: usize) {
        let name = &self.hosts[host].name;
        for other in self.hosts.iter().filter(|other| other.name != *name) {
            self.sim.partition(name.as_str(), other.name.as_str());
        }
    }

    /// Repairs all links of a host, and delivers the messages that were held back.
    pub fn rejoin(&mut self, host: usize) {
        let name = &self.hosts[host].name;
        for other in self.names.iter().filter(|other| *other != name) {
            self.sim.release(name.as_str(), other.as_str());
        }
    }

    /// Gives a link the latency that it has at the start.
    pub fn usual_latency(&self, a: &str, b: &str) {
        let index = |name: &str| self.hosts.iter().position(|host| host.name == name);
        let one_way_ms = index(a).zip(index(b)).map_or(0, |(a, b)| self.setup.round_trip_ms(a, b) / 2);
        let Weather { latency_min, latency_max, .. } = self.setup.weather;
        self.sim.set_link_latency(a, b, Duration::from_millis(one_way_ms + latency_min));
        self.sim.set_link_max_message_latency(a, b, Duration::from_millis(one_way_ms + latency_max));
    }

    /// Repairs everything and starts every host.
    pub fn heal(&mut self) {
        for (index, name) in self.names.iter().enumerate() {
            for other in &self.names[..index] {
                self.sim.release(name.as_str(), other.as_str());
                self.usual_latency(name, other);
            }
        }
        self.loss.store(0, Ordering::Relaxed);
        for host in 0..self.hosts.len() {
            self.mend(host);
            if self.up[host] && self.hosts[host].has_exited.load(Ordering::Relaxed) {
                self.crash(host, 1, false);
            }
            self.bounce(host);
        }
        self.recorder.note(self.now_ms(), "heal");
    }

    /// Repairs a host's disk and sets its clock right.
    pub fn mend(&self, host: usize) {
        let Host { storage, offset, .. } = &*self.hosts[host];
        storage.set_sync_takes(Duration::from_millis(self.setup.sync_ms));
        storage.set_capacity(None);
        offset.store(self.setup.offsets[host], Ordering::Relaxed);
    }

    /// Everything that has a limit, on the nodes that serve clients: its name, present count and limit.
    fn counts(&self) -> Vec<(String, usize, usize)> {
        let mut counts = Vec::new();
        for host in &self.hosts {
            let Some(service) = host.service() else { continue };
            let coordinator = &service.coordinator;
            let admission = &coordinator.admission;
            let (requests, bytes) = admission.limits();
            counts.push((format!("{}: requests", host.name), admission.requests(), 2 * requests));
            let bound = |watch: &AnswerWatch| {
                watch.bound(bytes, self.recorder.most_items(), self.recorder.value_bytes())
            };
            let bytes = self.answer_watches.get(&host.id).map_or(bytes, bound);
            counts.push((format!("{}: bytes of requests", host.name), admission.bytes(), bytes));
            let unsynced = usize::from(coordinator.committer.any_unsynced_group().is_some());
            counts.push((format!("{}: groups that wait for a sync", host.name), unsynced, 1));
            let hints = usize::try_from(coordinator.hints.count()).unwrap_or(usize::MAX);
            counts.push((format!("{}: hints", host.name), hints, usize::MAX));
            for other in self.hosts.iter().filter(|other| other.id != host.id) {
                let Some(link) = coordinator.links.up(other.id) else { continue };
                let name = format!("{} to {}", host.name, other.name);
                counts.push((format!("{name}: operations"), link.in_flight(), limits::LINK_OPS));
                counts.push((format!("{name}: bytes"), link.bytes_in_flight(), limits::LINK_BYTES));
            }
        }
        counts
    }

    /// How many tombstones the nodes have purged since their last starts.
    pub fn purged(&self) -> u64 {
        let services = self.hosts.iter().filter_map(|host| host.service());
        services.map(|service| service.coordinator.metrics.repair.tombstones_purged.get()).sum()
    }

    /// How many hints all nodes hold.
    pub fn hints(&self) -> u64 {
        let services = self.hosts.iter().filter_map(|host| host.service());
        services.map(|service| service.coordinator.hints.count()).sum()
    }

    /// Looks at each node's answers and cluster map, and every `SAMPLE_MS` also at all hints and gauges.
    fn watch(&mut self) {
        let mut lives = Vec::new();
        for (node, host) in self.hosts.iter().enumerate() {
            let Some(service) = host.service() else { continue };
            // No request here comes near the default limit, and the tests of cost would count this work.
            if self.setup.bytes_limit < limits::BYTES_IN_FLIGHT {
                let coordinator = &service.coordinator;
                let gets = RequestLabels { verb: Verb::Get, outcome: RequestOutcome::Ok };
                let gets = coordinator.metrics.requests.get(&gets).map_or(0, |counter| counter.get());
                self.answer_watches.entry(host.id).or_default().saw(gets, coordinator.admission.usual_get());
            }
            let map = service.maps.current();
            self.seen_wrong.extend(self.map_watch.saw(host.id, map.version));
            lives.push((node, map.version, map.keyspace(lives::NAME).map(|keyspace| keyspace.id)));
            if self.newest_map.as_ref().is_none_or(|newest| newest.version < map.version) {
                self.newest_map = Some(map);
            }
        }
        self.life_watch.look(self.recorder.seq(), &lives);
        if !self.now_ms().is_multiple_of(SAMPLE_MS) {
            return;
        }
        let disk = |node: NodeId| {
            let host = self.hosts.iter().find(|host| host.id == node)?;
            Some(&*host.storage as &dyn Storage)
        };
        let newest = self.newest_map.clone();
        // The clocks differ, and a hint that has expired is still stored for a moment.
        let now = EPOCH_MS + self.now_ms() + APART_MS;
        let window = self.setup.upkeep.hints().window_ms;
        let is_over = |hint: &Hint| {
            let dropped = schema::split_range(&hint.storage_key)
                .is_some_and(|(_, keyspace)| newest.as_ref().is_some_and(|map| map.has_dropped(keyspace)));
            dropped || (!hint.stands_in && hint.at.0 + window < now)
        };
        for host in &self.hosts {
            self.seen_wrong.extend(self.hint_watch.saw(host.id, &*host.storage, disk, is_over));
        }
        self.sample();
    }

    /// Looks at all gauges.
    fn sample(&mut self) {
        for (name, count, limit) in self.counts() {
            let gauge = self.gauges.entry(name.clone()).or_insert(Gauge { name, most: 0, limit, left: 0 });
            // The bound for bytes grows with the requests. That must not excuse an earlier excess.
            if gauge.most <= gauge.limit {
                gauge.limit = gauge.limit.max(limit);
            }
            gauge.most = gauge.most.max(count);
        }
    }

    /// All gauges with their present counts. To be called when no request is in progress.
    pub fn gauges(&mut self) -> Vec<Gauge> {
        self.sample();
        for (name, count, _) in self.counts() {
            if let Some(gauge) = self.gauges.get_mut(&name) {
                gauge.left = count;
            }
        }
        self.gauges.values().cloned().collect()
    }

    /// Nodes that don't serve clients, and links that are down.
    pub fn missing(&self) -> Vec<String> {
        let mut missing = Vec::new();
        for host in &self.hosts {
            let Some(service) = host.service() else {
                missing.push(format!("{} does not serve", host.name));
                continue;
            };
            let down = self
                .hosts
                .iter()
                .filter(|other| other.id != host.id && service.coordinator.links.up(other.id).is_none());
            missing.extend(down.map(|other| format!("{} to {}: the link is down", host.name, other.name)));
        }
        missing
    }

    /// Each node's cluster map.
    pub fn maps(&self) -> Vec<(NodeId, ClusterMap)> {
        let map = |host: &Arc<Host>| Some((host.id, (*host.service()?.maps.current()).clone()));
        self.hosts.iter().filter_map(map).collect()
    }
}
