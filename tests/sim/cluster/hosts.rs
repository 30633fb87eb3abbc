//! The hosts of a simulated cluster, each with its disk, its clock and its node.
//!
//! A host outlives its node: after a crash, the next life of the host finds what the disk still has.

use std::collections::VecDeque;
use std::future::pending;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use quoral::node::config::{
    BootstrapConfig, BootstrapNode, ClockConfig, ClusterConfig, Config, DynamodbConfig, LimitsConfig,
    ListenConfig, LogConfig, NodeConfig, RedisConfig, RuntimeConfig, SecurityConfig, StorageConfig,
    UpgradeConfig,
};
use quoral::node::host::env::{CommitMode, Env};
use quoral::node::lifecycle::error::StartError;
use quoral::node::lifecycle::node::{Disk, Node};
use quoral::node::lifecycle::{bootstrap_map, starting_map};
use quoral::node::service::clients::NodeService;
use quoral::ring::layout::{ClusterMap, NewKeyspace};
use quoral::ring::modes::ModesUpdate;
use quoral::ring::transition::staging::ClusterEdit;
use quoral::ring::volumes::Upkeep;
use quoral::storage::Storage;
use quoral::storage::memory::MemoryStorage;
use quoral::types::error::Failure;
use quoral::types::ids::{DiskId, Incarnation, NodeId};
use quoral::types::limits;
use quoral::types::time::millis;
use turmoil::Sim;

use super::{Setup, mix};
use crate::clock::{Offset, SimClock, Standstill};
use crate::history::Space;
use crate::net::{Loss, SimNetwork};
use crate::upkeep::{BRIEF, BRIEF_TTL_MS, SKEW_MS};

/// A simulated host with its node.
pub struct Host {
    /// The name of the host and of its node.
    pub name: String,
    /// The id of its node.
    pub id: NodeId,
    /// The disk.
    pub storage: Arc<MemoryStorage>,
    /// How far its wall clock is ahead.
    pub offset: Offset,
    pub standstill: Standstill,
    /// Whether its node was told to leave the cluster. Then the others may refuse it at a start.
    pub leaves: AtomicBool,
    /// Whether another host has the id of its node. Then one of the two nodes ends.
    pub(super) has_twin: AtomicBool,
    /// Its node lets time pass for the volumes of histories, until the newest one has this number.
    pub wanted_volumes: AtomicU32,
    /// Its node adds this to the ages of all volumes, and then sets it to 0.
    pub passed_ms: AtomicU64,
    /// How many times the host was started.
    pub(super) lives: AtomicU64,
    /// How many disks the host has lost.
    pub(super) disks: AtomicU64,
    /// Whether its node serves clients.
    pub(super) ready: AtomicBool,
    /// Whether the node has exited during its start because a write failed, as on a full disk. `Cluster::heal` restarts it.
    pub has_exited: AtomicBool,
    /// Its node, while it runs.
    service: Mutex<Weak<NodeService>>,
    /// Changes of the cluster's nodes that its node must propose.
    edits: Mutex<VecDeque<ClusterEdit>>,
    runtime: Mutex<Option<tokio::runtime::RuntimeMetrics>>,
}

impl Host {
    /// How often the tasks of its node have run since the host was started.
    pub fn polls(&self) -> u64 {
        let runtime = self.runtime.lock().expect("no panic while it is held");
        runtime.as_ref().map_or(0, |runtime| runtime.worker_poll_count(0))
    }

    /// The node, if it serves clients.
    pub fn service(&self) -> Option<Arc<NodeService>> {
        let service = self.service.lock().expect("no panic while it is held").upgrade();
        service.filter(|_| self.ready.load(Ordering::Relaxed))
    }

    /// Lets the node propose a change of the cluster's nodes soon.
    pub fn edit(&self, edit: ClusterEdit) {
        self.edits.lock().expect("no panic while it is held").push_back(edit);
    }

    /// Whether a change that was ordered is not made yet.
    pub fn has_edits(&self) -> bool {
        !self.edits.lock().expect("no panic while it is held").is_empty()
    }

    /// Cancels the changes that were ordered. One that was made although its answer got lost would fail for ever.
    pub fn forget_edits(&self) {
        self.edits.lock().expect("no panic while it is held").clear();
    }

    /// Proposes the changes that were ordered. One that fails is tried again later.
    async fn make_edits(&self, node: &Node) {
        let next = || self.edits.lock().expect("no panic while it is held").front().cloned();
        while let Some(edit) = next() {
            let service = node.service();
            if service.maps.edit_cluster(&service.coordinator.links, &edit, None, None).await.is_err() {
                return;
            }
            self.edits.lock().expect("no panic while it is held").pop_front();
        }
    }

    async fn pass_time(&self, node: &Node) {
        let passed = Duration::from_millis(self.passed_ms.load(Ordering::Relaxed));
        if passed.is_zero() {
            return;
        }
        let aged = |map: &ClusterMap, _: bool| -> Result<Option<ClusterMap>, Failure> {
            let is_young = map.modes.histories.volumes.values().any(|volume| volume.age_ms < millis(passed));
            Ok(is_young.then(|| map.after_upkeep(&Upkeep::NoteAges, passed).expect("ages are always valid")))
        };
        let service = node.service();
        if service.maps.change(&service.coordinator.links, aged).await.is_ok() {
            self.passed_ms.store(0, Ordering::Relaxed);
        }
    }

    /// Makes all volumes older by the time after which the nodes add one. That takes hours otherwise.
    async fn age_volumes(&self, node: &Node) {
        let wanted = self.wanted_volumes.load(Ordering::Relaxed);
        if wanted == 0 {
            return;
        }
        let aged = |map: &ClusterMap, _: bool| -> Result<Option<ClusterMap>, Failure> {
            let histories = &map.modes.histories;
            let quarter = histories.window() / 4;
            let is_young =
                histories.volumes.values().last().is_some_and(|newest| newest.age_ms < millis(quarter));
            let is_due = is_young && histories.newest_volume.0 < wanted;
            Ok(is_due.then(|| map.after_upkeep(&Upkeep::NoteAges, quarter).expect("ages are always valid")))
        };
        let service = node.service();
        // After a failure, the next turn tries again.
        let _ = service.maps.change(&service.coordinator.links, aged).await;
    }
}

fn any(port: u16) -> SocketAddr {
    SocketAddr::from(([0, 0, 0, 0], port))
}

/// The configuration of node `index`.
pub(super) fn config(index: usize, setup: &Setup) -> Config {
    let count = setup.zones.len() / setup.sites;
    let site = if index < setup.zones.len() { index / count } else { 0 };
    // A node that joins later is not on the list.
    let zone = |index: usize| setup.zones.get(index).cloned().unwrap_or_else(|| format!("z{index}"));
    let name = |index: usize| format!("n{}", index + 1);
    let node = |index: usize| BootstrapNode {
        id: NodeId(index as u64 + 1),
        name: name(index),
        address: setup.peer_address(index),
        zone: zone(index),
        weight: 1,
    };
    Config {
        node: NodeConfig {
            id: NodeId(index as u64 + 1),
            name: name(index),
            zone: zone(index),
            data_dir: PathBuf::new(),
            durability: setup.durability,
        },
        redis: RedisConfig {
            listen: setup.serves_redis.then(|| any(6_379)),
            databases: vec!["redis".into()],
            ..Default::default()
        },
        dynamodb: DynamodbConfig {
            listen: setup.serves_dynamodb.then(|| any(8_000)),
            ..DynamodbConfig::default()
        },
        listen: ListenConfig {
            client: any(7400),
            peer: any(7401),
            http: any(7402),
            advertise_client: Some(format!("{}:7400", name(index))),
            advertise_peer: Some(setup.peer_address(index)),
            peer_delays: Vec::new(),
        },
        bootstrap: BootstrapConfig {
            cluster: if site == 0 { "simulated".into() } else { format!("simulated-{site}") },
            partitions: 16,
            cluster_id: None,
            nodes: (site * count..(site + 1) * count).map(node).collect(),
            join: Vec::new(),
            rejoin: Vec::new(),
            founding_wait_ms: limits::FOUNDING_WAIT_DEFAULT.as_millis() as u64,
            note_file: None,
            new_cluster: false,
            needs_request: false,
        },
        limits: LimitsConfig {
            value_bytes: limits::VALUE_BYTES_DEFAULT,
            requests_in_flight: setup.requests_limit,
            bytes_in_flight: setup.bytes_limit,
            request_ids: limits::REQUESTS_REMEMBERED,
        },
        clock: ClockConfig { max_skew_ms: SKEW_MS },
        hints: setup.upkeep.hints(),
        repair: setup.upkeep.repair(),
        storage: StorageConfig {
            journal_bytes: setup.journal_bytes.unwrap_or(1 << 30),
            journal_percent: 0,
            engine: Default::default(),
            cache_bytes: limits::CACHE_BYTES_DEFAULT,
            // Some nodes read each record before they replace it, as all do when their cache is too small.
            stamp_cache_bytes: if setup.has_uncached_nodes && index % 3 == 2 { 0 } else { 1 << 20 },
            compact_bytes: 0,
        },
        runtime: RuntimeConfig { threads: if setup.has_shards { 1 << (index % 3) } else { 1 } },
        http: Default::default(),
        cluster: ClusterConfig {
            automatic: setup.dead_after_ms > 0,
            dead_after_ms: setup.dead_after_ms,
            ..Default::default()
        },
        upgrade: UpgradeConfig { settle_ms: setup.settle_ms },
        security: SecurityConfig { mode: setup.mode, is_open_by_choice: true, ..Default::default() },
        log: LogConfig { level: "info".into(), format: Default::default() },
    }
}

/// The cluster map that all nodes start with. It has a founding id, so that a simulation need not begin with a vote.
pub(super) fn first_map(config: &Config, setup: &Setup) -> ClusterMap {
    let mut map = bootstrap_map(config).and_then(|map| map.founded(0)).expect("a valid list");
    map.level = setup.level;
    for space in &setup.spaces[1..] {
        let Space { name, conflicts, n, r, w, sloppy } = (**space).clone();
        let ttl_ms = (name == BRIEF).then_some(BRIEF_TTL_MS);
        let has_feed = setup.journal_bytes.is_some() && setup.spaces.last() == Some(space);
        let wanted = NewKeyspace {
            modes: ModesUpdate { feed: Some(has_feed), quota: Some(setup.quota), ..ModesUpdate::default() },
            name,
            conflicts,
            n: Some(n),
            r: Some(r),
            w: Some(w),
            sloppy,
            ttl_ms,
        };
        map = map.with_keyspace(wanted).expect("a valid keyspace");
    }
    map
}

/// One life of a host. It ends with an error if the node can't start, as the process would. A node whose disk
/// fails does not end: it refuses requests until the scenario crashes it.
async fn live(
    host: Arc<Host>,
    config: Config,
    map: ClusterMap,
    loss: Loss,
    seed: u64,
    near: Duration,
) -> turmoil::Result {
    let life = host.lives.fetch_add(1, Ordering::Relaxed) + 1;
    host.has_exited.store(false, Ordering::Relaxed);
    *host.runtime.lock().expect("no panic while it is held") =
        Some(tokio::runtime::Handle::current().metrics());
    let mut clock = SimClock::new(host.offset.clone());
    clock.standstill = host.standstill.clone();
    let clock = Arc::new(clock);
    let network = Arc::new(SimNetwork::new(loss, mix(seed, host.id.0, life + 1_000_000)));
    let lost = host.disks.load(Ordering::Relaxed);
    let id = DiskId(mix(seed, host.id.0, lost << 32));
    let node = loop {
        let mut env =
            Env::new(clock.clone(), network.clone(), CommitMode::Inline, mix(seed, host.id.0, life));
        env.near = near;
        let disk =
            Disk { id, incarnation: Incarnation(1 + lost), names: Incarnation(1 + lost), starts: life };
        let storage: Arc<dyn Storage> = host.storage.clone();
        let started = match starting_map(&*storage, map.clone()) {
            Ok(map) => Node::start(env, &config, storage, disk, map).await,
            Err(error) => Err(error),
        };
        match started {
            // A simulated disk has no space that is kept for a start. So the node is started again, as a
            // service manager does it, until there is room.
            Err(StartError::DiskFull) => tokio::time::sleep(Duration::from_millis(100)).await,
            started => break started?,
        }
    };
    *host.service.lock().expect("no panic while it is held") = Arc::downgrade(node.service());
    match node.admitted().await {
        Ok(()) => {}
        Err(StartError::Storage(_)) => {
            host.has_exited.store(true, Ordering::Relaxed);
            drop(node);
            return pending().await;
        }
        Err(StartError::Refused { .. } | StartError::Retired(_)) if host.leaves.load(Ordering::Relaxed) => {
            drop(node);
            return pending().await;
        }
        Err(other) => return Err(other.into()),
    }
    node.open().await;
    host.ready.store(true, Ordering::Relaxed);
    while node.problem().is_none() {
        host.make_edits(&node).await;
        host.pass_time(&node).await;
        host.age_volumes(&node).await;
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    host.ready.store(false, Ordering::Relaxed);
    match node.problem() {
        // The node ended because a task panicked. No simulated fault excuses a panic.
        Some(ended @ StartError::Ended(_)) => return Err(ended.into()),
        Some(StartError::Retired(_) | StartError::Duplicate { .. })
            if host.has_twin.load(Ordering::Relaxed) =>
        {
            host.has_exited.store(true, Ordering::Relaxed);
            drop(node);
        }
        // The real process would end now. The simulated one stays here until the scenario crashes it.
        _ => {}
    }
    pending().await
}

/// Adds a host to the simulation. Its node has the id and the name of the node of the host `node_of`.
pub(super) fn add_host(
    sim: &mut Sim<'static>,
    index: usize,
    node_of: usize,
    setup: &Setup,
    map: &ClusterMap,
    loss: &Loss,
) -> Arc<Host> {
    let own = config(index, setup);
    let name = own.node.name.clone();
    let config = Config { node: config(node_of, setup).node, ..own };
    let storage = Arc::new(MemoryStorage::new());
    if setup.has_shards {
        storage.set_busy_every(13);
        storage.set_defers_peeks();
    }
    let host = Arc::new(Host {
        name,
        id: config.node.id,
        storage,
        offset: Arc::new(AtomicU64::new(setup.offsets[index])),
        standstill: Standstill::default(),
        leaves: AtomicBool::new(false),
        has_twin: AtomicBool::new(false),
        wanted_volumes: AtomicU32::new(0),
        passed_ms: AtomicU64::new(0),
        lives: AtomicU64::new(0),
        disks: AtomicU64::new(0),
        ready: AtomicBool::new(false),
        has_exited: AtomicBool::new(false),
        service: Mutex::new(Weak::new()),
        edits: Mutex::default(),
        runtime: Mutex::default(),
    });
    host.storage.set_sync_takes(Duration::from_millis(setup.sync_ms));
    let software = host.clone();
    let map = map.clone();
    let loss = loss.clone();
    let seed = setup.seed;
    // Each message takes a tick, even within a zone.
    let near = if setup.has_distant_peers {
        Duration::from_millis(3 * setup.weather.tick_ms)
    } else {
        Duration::MAX
    };
    sim.host(host.name.clone(), move || {
        live(software.clone(), config.clone(), map.clone(), loss.clone(), seed, near)
    });
    host
}
