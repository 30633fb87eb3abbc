//! A running node: makes all its parts, connects them, and starts their tasks.
//!
//! The order of a start: the ports are bound, the node begins to answer other nodes, and it connects to them.
//! If its data directory is new, the node waits until the other nodes have accepted it. After that it takes
//! requests of clients. `src/ring/joining.rs` decides when the node may serve, and when it may report that it
//! is ready.
//!
//! While the node starts or stops, health checks say `NOT_SERVING`. Requests are refused, and the error says
//! `applied = NO`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tonic_health::server::HealthReporter;

use super::core::Core;
use super::error::StartError;
use super::evidence;
use super::founding;
use super::joining::{self, Joining};
use super::members::{Members, share_suspicions};
use super::old_cluster;
use super::parts::{own_place, start_committer, start_gossip};
use super::readiness::Ready;
use super::report;
use super::retirement;
use super::run_mark::RunMark;
use super::servers::{self, Handlers, Ports};
use crate::antientropy::proofs::Proofs;
use crate::frontend::admission::CallAdmission;
use crate::frontend::grpc::goaway::GoAway;
use crate::node::admission::overload::govern;
use crate::node::admission::{Admission, Serving};
use crate::node::antientropy::refill::Refiller;
use crate::node::antientropy::runs::Runs;
use crate::node::cluster::backups::LastBackups;
use crate::node::cluster::founding::catch_up;
use crate::node::cluster::gossip::{GossipHandle, Standing};
use crate::node::cluster::maps::{Maps, stored_name};
use crate::node::cluster::ownership::Ownership;
use crate::node::cluster::site_marks::KnownMarks;
use crate::node::config::Config;
use crate::node::consensus::Consensus;
use crate::node::hinted::Hints;
use crate::node::history::History;
use crate::node::host::env::{Clock as _, ClusterClock, Env};
use crate::node::host::tasks::Tasks;
use crate::node::maintenance::bans::LeftBans;
use crate::node::maintenance::expiry::Expiry;
use crate::node::maintenance::holds::LeftHolds;
use crate::node::maintenance::journals::Trimmer;
use crate::node::maintenance::lost::heal_lost_ranges;
use crate::node::maintenance::request_ids::forget_requests;
use crate::node::maintenance::transactions::Abandoned;
use crate::node::peers::addresses::ListedAddresses;
use crate::node::peers::contacts::look_for_others;
use crate::node::peers::hello::Handshakes;
use crate::node::peers::links::{Links, LinksParts, Me, OwnIncarnation};
use crate::node::peers::rekey;
use crate::node::rebalance::own_disk::OwnDisk;
use crate::node::service::clients::NodeService;
use crate::node::service::peers::{Peers, answer_ahead};
use crate::node::service::standing::OwnStanding;
use crate::node::service::users::keep_lock;
use crate::node::service::workers::OwnWorkers;
use crate::node::service::{absences, automatic, growth, notices};
use crate::node::store::interval::sync_at_intervals;
use crate::node::store::{Committer, blind, clock_bound, trees, warm_up};
use crate::rebalance::position;
use crate::replica::last_purge;
use crate::replica::mint::stored_number;
use crate::ring::layout::ClusterMap;
use crate::security::login::Mode;
use crate::storage::{Batch, Storage, StorageError, schema};
use crate::telemetry::metrics::Metrics;
use crate::types::ids::{DiskId, Incarnation, Nonce};
use crate::types::policy::Durability;
use crate::types::time::WallMs;
use crate::version::hlc::Stamp;
use crate::version::median::Median;

/// How long a node that stops waits for the requests in progress.
const DRAIN_MAX: Duration = Duration::from_secs(5);
/// How long the node then waits for clients to read the last answers of their sessions.
const DRAIN_READERS: Duration = Duration::from_secs(1);

/// What a data directory says about itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Disk {
    /// Its identity.
    pub id: DiskId,
    /// The incarnation of its data. It grows when some of the data may have been lost.
    pub incarnation: Incarnation,
    /// The incarnation in the names of new versions. It is that of the node's data, or a later one.
    pub names: Incarnation,
    /// How many times a node was started on this directory, with this start.
    pub starts: u64,
}

/// A node that runs until it is stopped or dropped.
pub struct Node {
    service: Arc<NodeService>,
    serving: watch::Sender<Serving>,
    links: Arc<Links>,
    committer: Committer,
    gossip: GossipHandle,
    go_away: GoAway,
    tasks: Tasks,
    durability: Durability,
    /// Whether the other nodes have admitted this one, so that it may answer their requests.
    is_admitted: Arc<AtomicBool>,
    /// The same, for the task that refills a lost disk.
    admission: watch::Sender<bool>,
    /// Why the other nodes may not reach this one; `None` if they do.
    unreached: watch::Sender<Option<String>>,
}

impl Drop for Node {
    fn drop(&mut self) {
        self.tasks.abort();
    }
}

impl Node {
    /// Starts a node on `storage`, which holds `map`. Returns when its ports are bound. Clients are served
    /// later, see [`Node::admitted`].
    pub async fn start(
        env: Env,
        config: &Config,
        storage: Arc<dyn Storage>,
        disk: Disk,
        map: ClusterMap,
    ) -> Result<Node, StartError> {
        let stored_time = Stamp(stored_number(&*storage, schema::META_CLOCK_BOUND)?).wall();
        let median = Median::new(config.clock.max_skew_ms, stored_time);
        let clock = Arc::new(ClusterClock::new(env.clock.clone(), median));
        let env = env.with_clock(clock.clone());
        let metrics = Arc::new(Metrics::default());
        let cluster = map.cluster;
        let map = watch::Sender::new(Arc::new(map));
        let ports = servers::bind(&env, config, map.subscribe(), &metrics).await?;
        let tasks = Tasks::default();
        let is_new = storage.get(&schema::meta_key(schema::META_ADMITTED))?.is_none();
        let rank = watch::Sender::new(retirement::stored_rank(&*storage)?);
        let durable_clock = evidence::load(&*storage, config.node.durability)?;
        let committer =
            start_committer(&env, config, storage, disk.names, &metrics, map.subscribe(), &tasks)?;
        let refill = committer.refill();
        let me = Me {
            cluster,
            node: config.node.id,
            disk: disk.id,
            incarnation: OwnIncarnation { number: disk.incarnation, is_new },
            starts: disk.starts,
            nonce: Nonce(env.random()),
            durable_clock,
        };
        let listed = config.bootstrap.nodes.iter().map(|node| (node.id, node.address.clone()));
        let listed = ListedAddresses::new(listed);
        let links = Links::new(LinksParts {
            me,
            env: env.clone(),
            clock: clock.clone(),
            committer: committer.clone(),
            metrics: metrics.clone(),
            map: map.subscribe(),
            listed,
            founder: founding::load(config, committer.storage())?,
            refill: refill.clone(),
            rank: rank.subscribe(),
        });
        let (serving, serving_seen) =
            watch::channel(Serving::Starting("not yet admitted by its peers".into()));
        let hints = Hints::load(
            me.node,
            &config.hints,
            committer.storage(),
            committer.clone(),
            env.clock.clone(),
            metrics.clone(),
            map.subscribe(),
        );
        let hints = Arc::new(hints.map_err(|error| StartError::Storage(error.to_string()))?);
        let admission = Arc::new(Admission::new(serving_seen.clone(), clock.clone(), &config.limits));
        let maps = Maps::new(me.node, env.clone(), committer.clone(), map, refill.clone(), rank);
        let message_age = Duration::from_millis(config.repair.message_age_ms);
        let consensus = Consensus::load(&maps, &links, &hints, clock.clone(), &metrics)?;
        let core = Core {
            consensus,
            disks: committer.disks().clone(),
            me,
            env,
            clock,
            metrics,
            committer,
            links,
            refill,
            maps,
            hints,
            admission,
            message_age,
        };
        Node::build(core, config, ports, tasks, serving, serving_seen).await
    }

    /// Makes the services and the background jobs of a node, and starts them.
    async fn build(
        core: Core,
        config: &Config,
        ports: Ports,
        tasks: Tasks,
        serving: watch::Sender<Serving>,
        serving_seen: watch::Receiver<Serving>,
    ) -> Result<Node, StartError> {
        let me = core.me;
        let coordinator = core.coordinator(config, &tasks);
        let seeds = core.links.addresses_of_others();
        let gossip = start_gossip(&core.env, config, me, &core.maps, seeds, &tasks).await?;
        let proofs = Proofs::load(core.committer.storage(), me.incarnation.number, core.clock.wall())?;
        let proofs = Arc::new(proofs);
        let repairs = core.repairs(config, proofs.clone());
        let runs = Runs::new(repairs.clone());
        let grace = Duration::from_millis(config.repair.tombstone_grace_ms);
        let sites = Arc::new(KnownMarks::new(
            &core.maps,
            &core.links,
            Duration::from_millis(config.clock.max_skew_ms),
        ));
        let (reaper, due_tombstones) = core.reaper(coordinator.clone(), sites.clone());
        let disk = Arc::new(OwnDisk::new(core.committer.clone(), config.repair.transfer_rate_bytes));
        let census = core.census();
        let standing = Arc::new(OwnStanding {
            repairs: repairs.clone(),
            maps: core.maps.clone(),
            disks: core.disks.clone(),
            disk: disk.clone(),
            due_tombstones,
            links: core.links.clone(),
            is_beyond_loopback: config.is_beyond_loopback(),
            backups: LastBackups::load(&core.maps, &core.links, &core.metrics)?,
            sites,
            history: Default::default(),
            holdings: census.holdings.subscribe(),
            largest: census.largest.subscribe(),
            samples: census.samples.subscribe(),
            gathered_sizes: Default::default(),
            absences: Default::default(),
        });
        let scrubber = core.scrubber(config);
        let workers = Arc::new(OwnWorkers { coordinator: coordinator.clone(), scrubber: scrubber.clone() });
        let unreached = watch::Sender::new(Some(joining::NOT_KNOWN.into()));
        let upgrade = watch::Sender::default();
        let history = History::new(coordinator.clone(), config.limits.value_bytes);
        let service = Arc::new(NodeService {
            history: history.clone(),
            guard: Arc::new(core.guard(config)),
            coordinator: coordinator.clone(),
            value_limit: config.limits.value_bytes,
            runs: runs.clone(),
            standing: standing.clone(),
            workers: workers.clone(),
            maps: core.maps.clone(),
            gossip: gossip.clone(),
            durability: config.node.durability,
            client_address: config.listen.advertised_client(),
            redis_address: config.redis.advertise.clone(),
            unreached: unreached.subscribe(),
            upgrade: upgrade.subscribe(),
            autopilot: automatic::autopilot(&config.cluster, &core.maps),
            env: core.env.clone(),
        });
        let is_admitted = Arc::new(AtomicBool::new(false));
        let handshakes = Handshakes::new(
            me,
            core.maps.watch(),
            core.committer.clone(),
            core.clock(),
            core.links.clone(),
            proofs,
            grace,
        );
        let (ahead, requests_ahead) = mpsc::unbounded_channel();
        let peers = Peers {
            ahead,
            history: history.clone(),
            handshakes: Arc::new(handshakes),
            redis_address: config.redis.advertise.clone(),
            ownership: Ownership::new(me.node, core.maps.clone()),
            replica: core.replica(repairs.parts.trees.clone()),
            source: core.source(),
            coordinator,
            value_limit: config.limits.value_bytes,
            maps: core.maps.clone(),
            cluster_name: stored_name(core.committer.storage())?.unwrap_or_default(),
            runs,
            standing,
            workers,
            is_admitted: is_admitted.clone(),
        };
        let node = Node {
            service,
            serving,
            links: core.links.clone(),
            committer: core.committer.clone(),
            gossip: gossip.clone(),
            go_away: GoAway::default(),
            tasks,
            durability: config.node.durability,
            is_admitted,
            admission: watch::Sender::new(false),
            unreached: unreached.clone(),
        };
        let ready = Arc::new(Ready {
            serving: serving_seen,
            unreached: unreached.subscribe(),
            metrics: core.metrics.clone(),
            maps: core.maps.clone(),
            links: core.links.clone(),
            disks: core.disks.clone(),
            guard: node.service.guard.clone(),
        });
        let peers = Arc::new(peers);
        node.tasks.spawn("questions ahead", answer_ahead(peers.clone(), requests_ahead));
        let handlers = Handlers {
            clients: node.service.clone(),
            peers: peers.clone(),
            probes: ready.clone(),
            call_admission: node.call_admission(),
            go_away: node.go_away.clone(),
            vigil: core.links.vigil.clone(),
        };
        let health = [HealthReporter::new(), HealthReporter::new()];
        servers::serve(ports, handlers, &health, &node.tasks).await;
        node.tasks.spawn("readiness", ready.publish(health[0].clone(), core.env.clone()));
        let mut members = Members {
            me: me.node,
            links: core.links.clone(),
            hints: core.hints.clone(),
            gossip: gossip.clone(),
            map: core.maps.watch(),
            tasks: node.tasks.clone(),
            targets: BTreeSet::new(),
        };
        members.start_new();
        node.tasks.spawn("members", members.follow());
        node.tasks.spawn("suspects", share_suspicions(core.links.clone(), gossip.clone()));
        let contacts = config.bootstrap.join.clone();
        node.tasks.spawn("contacts", look_for_others(core.links.clone(), contacts));
        let place = Arc::new(own_place(&core, config));
        node.tasks.spawn("reachability", node.joining().watch(place.clone()));
        node.tasks.spawn("own address", place.tell(node.serving.subscribe()));
        let refiller = Refiller {
            consensus: core.consensus.clone(),
            refill: core.refill.clone(),
            repairs: repairs.clone(),
            maps: core.maps.clone(),
            links: core.links.clone(),
            admitted: node.admission.subscribe(),
        };
        node.tasks.spawn("refiller", refiller.run());
        let receiver = core.receiver(config, disk, node.admission.subscribe());
        let (parts, exchange) = (receiver.parts.clone(), repairs.parts.clone());
        let copier = core.copier(config, parts, exchange, node.admission.subscribe());
        node.tasks.spawn("copier", copier.run());
        node.tasks.spawn("stepper", core.stepper(node.admission.subscribe()).run());
        node.tasks.spawn("upgrades", core.upgrades(config, node.admission.subscribe(), upgrade).run());
        node.tasks.spawn(
            "founding id",
            catch_up(core.maps.clone(), core.links.clone(), node.admission.subscribe()),
        );
        node.tasks.spawn("lock", keep_lock(node.service.clone(), node.admission.subscribe()));
        node.tasks.spawn("notices", notices::run(node.service.clone(), node.admission.subscribe()));
        node.tasks.spawn("growth", growth::run(node.service.clone(), node.admission.subscribe()));
        if let Some(parts) = automatic::AutopilotParts::of(&node.service, &config.cluster) {
            node.tasks.spawn("automatic", parts.run(node.admission.subscribe()));
        }
        if config.cluster.dead_after().is_some() {
            node.tasks.spawn("absences", absences::watch(node.service.clone()));
        }
        if let Some(tls) = core.env.tls.clone() {
            node.tasks.spawn("rekey", rekey::run(tls, core.links.clone()));
        }
        node.tasks.spawn("receiver", receiver.run());
        node.tasks.spawn("cluster maps", core.maps.clone().follow(core.links.clone(), gossip));
        node.tasks.spawn("sweeper", core.sweeper().run());
        node.tasks.spawn("indexes", core.indexer().run());
        let consensus = node.service.coordinator.consensus.clone();
        let abandoned = Abandoned { consensus: consensus.clone(), admission: core.admission.clone() };
        node.tasks.spawn("transactions", abandoned.run());
        node.tasks.spawn(
            "holds",
            LeftHolds { consensus: consensus.clone(), admission: core.admission.clone() }.run(),
        );
        node.tasks.spawn(
            "bans",
            LeftBans { consensus: consensus.clone(), admission: core.admission.clone() }.run(),
        );
        node.tasks.spawn("clock bound", clock_bound::keep_ahead(core.committer.clone()));
        node.tasks.spawn("expiry", Expiry { consensus, admission: core.admission.clone() }.run());
        node.tasks.spawn(
            "request ids",
            forget_requests(
                core.committer.clone(),
                core.admission.clone(),
                core.clock(),
                core.metrics.clone(),
            ),
        );
        let trimmer = Trimmer {
            committer: core.committer.clone(),
            config: config.storage.clone(),
            admission: core.admission.clone(),
            clock: core.clock(),
            metrics: core.metrics.clone(),
        };
        history.start(&node.tasks, &node.admission.subscribe());
        node.tasks.spawn("journals", trimmer.run());
        node.tasks.spawn("repairs", repairs.run());
        node.tasks.spawn("reaper", reaper.run());
        node.tasks.spawn("healer", scrubber.clone().heal());
        node.tasks.spawn("range healer", heal_lost_ranges(scrubber.clone()));
        node.tasks.spawn("scrubber", scrubber.scrub());
        node.tasks.spawn("trees", trees::tend(core.committer.clone(), core.metrics.clone(), core.env.commit));
        node.tasks.spawn("tree debts", blind::pay_debts(core.committer.clone(), core.env.commit));
        node.tasks.spawn("stamp cache", warm_up::run(core.committer.clone(), core.env.commit));
        let report = report::run(node.service.clone(), core.clock.clone(), core.metrics.clone());
        node.tasks.spawn("report", report);
        node.tasks.spawn("census", census.run());
        if config.node.durability == Durability::Interval {
            node.tasks.spawn("sync", sync_at_intervals(core.committer, core.env.commit));
        }
        Ok(node)
    }

    /// Makes the limit for calls on the client port, and starts the task that adjusts it to the load.
    fn call_admission(&self) -> Arc<CallAdmission> {
        let coordinator = &self.service.coordinator;
        let (requests, bytes) = coordinator.admission.limits();
        let call_admission = Arc::new(CallAdmission::new(requests, bytes));
        let committer = self.committer.clone();
        let governor = govern(
            coordinator.admission.clone(),
            call_admission.clone(),
            coordinator.clock.clone(),
            coordinator.metrics.clone(),
            move || committer.queue_delay(),
        );
        self.tasks.spawn("governor", governor);
        call_admission
    }

    /// Returns when this data directory may serve, by the rules of `src/ring/joining.rs`, and stores that it
    /// is admitted. Fails if the other nodes refuse it for good, or require a new incarnation of the data.
    pub async fn admitted(&self) -> Result<(), StartError> {
        let key = schema::meta_key(schema::META_ADMITTED);
        let stored = self.committer.get(&key).await.map_err(|e| StartError::Storage(e.to_string()))?;
        self.joining().run(stored.is_some()).await?;
        let rank = retirement::rank_at_admission(&self.service.maps, &self.links).await;
        let mut batch = Batch::new();
        if stored.is_none() {
            old_cluster::check_admission(&self.service.maps, &self.links).await?;
            // The start of a refill is stored in the same batch as the admission. Otherwise a crash between
            // the two could make the node forget that it has lost data.
            let coordinator = &self.service.coordinator;
            let now = coordinator.clock.wall_range().latest;
            let refill = coordinator.refill.begin(now);
            // The lost disk may have purged records until now.
            last_purge::store(refill.as_ref().map_or(WallMs(0), |_| now), &mut batch);
            batch.writes.extend(refill.unwrap_or_default().writes);
            batch.put(key.clone(), schema::seal(&key, &[1]));
            RunMark::serving(self.durability).put(&mut batch);
        }
        if let Some(rank) = rank {
            retirement::put_rank(&mut batch, rank);
        }
        batch.delete(schema::meta_key(schema::META_EVIDENCE));
        batch.delete(schema::meta_key(schema::META_CLAIMANT));
        self.committer.write(batch).await?;
        self.service.maps.rank.send_replace(rank);
        self.committer.tell_clock();
        self.is_admitted.store(true, Ordering::Release);
        self.admission.send_replace(true);
        Ok(())
    }

    /// Begins a new incarnation of the data, because a peer requires it: the node must be admitted again, and gets
    /// its records from the other replicas. `incarnation` is its number, and is already stored in the data
    /// directory. The names of new versions were changed when the node started.
    pub async fn begin_incarnation(&self, incarnation: Incarnation) -> Result<(), StartError> {
        self.service.coordinator.hints.date_all().await?;
        let mut batch = self.service.coordinator.refill.begin_incarnation();
        batch.delete(schema::meta_key(schema::META_ADMITTED));
        let storage_failed = |error: StorageError| StartError::Storage(error.to_string());
        let positions = self.committer.read_in_background(|_, storage| position::forget(storage)).await;
        batch.writes.extend(positions.map_err(storage_failed)?.writes);
        self.committer.write(batch).await?;
        self.links.begin_incarnation(OwnIncarnation { number: incarnation, is_new: true });
        Ok(())
    }

    fn joining(&self) -> Joining {
        Joining {
            links: self.links.clone(),
            maps: self.service.maps.clone(),
            serving: self.serving.clone(),
            unreached: self.unreached.clone(),
        }
    }

    /// Begins to take requests. The node may become ready much later.
    pub async fn open(&self) {
        let is_admitted = self.is_admitted.load(Ordering::Acquire);
        assert!(
            is_admitted,
            "a node that may have lost data takes requests before its peers have admitted it"
        );
        self.serving.send_replace(Serving::Ready);
        tracing::info!(node = %self.service.coordinator.me, "this node takes requests");
    }

    /// The object that answers clients and operators, for tests and simulations in the same process.
    pub fn service(&self) -> &Arc<NodeService> {
        &self.service
    }

    /// The tasks that run as long as this node.
    pub fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    /// The reason why this node must stop by itself, if there is one: its storage has failed, its data directory
    /// is retired, another process with its node id prevails, one of its tasks has ended, a peer requires a new
    /// incarnation of the data, or its cluster was founded twice.
    pub fn problem(&self) -> Option<StartError> {
        // A panic is reported below, with its task and its message.
        if self.committer.has_failed() && !self.committer.has_panicked() {
            return Some(StartError::Failed("a write or sync failed, see the log; restart the node".into()));
        }
        if self.service.guard.mode == Mode::Off && self.service.maps.current().access.is_locked {
            return Some(StartError::Locked);
        }
        if let Some(by) = self.links.founder().claimant() {
            return Some(StartError::FoundedTwice { by });
        }
        // A peer that was away when this node was admitted may know that the data directory is too old.
        if self.is_admitted.load(Ordering::Acquire)
            && let Some(outlived) =
                retirement::notice(&self.service.maps, &self.links).or_else(|| joining::outlived(&self.links))
        {
            return Some(outlived);
        }
        match &self.gossip.members().standing {
            Standing::Duplicate(other) => Some(StartError::Duplicate { address: other.address }),
            Standing::Active | Standing::Left | Standing::Defunct => {
                self.tasks.ended().map(StartError::Ended)
            }
        }
    }

    /// Refuses new requests, finishes those in progress, tells the other nodes that this one leaves, and
    /// syncs the storage.
    pub async fn drain(&self) {
        self.serving.send_replace(Serving::Draining);
        let idle = async {
            while self.service.coordinator.admission.requests() > 0 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        if tokio::time::timeout(DRAIN_MAX, idle).await.is_err() {
            tracing::warn!("some requests were still in progress when the node stopped");
        }
        let taken = async {
            while self.service.coordinator.metrics.session_requests.get() > 0 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        if tokio::time::timeout(DRAIN_READERS, taken).await.is_err() {
            tracing::info!("some clients had not read all answers of their sessions when the node stopped");
        }
        tokio::join!(self.gossip.leave(), self.go_away.send());
        let earlier = self.committer.wait_for_earlier_jobs().await;
        if let Err(cause) = earlier.and(self.committer.tend(true).await) {
            tracing::warn!(?cause, "the last sync failed");
        }
    }
}
