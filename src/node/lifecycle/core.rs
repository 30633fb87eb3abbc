//! Holds the parts of a node that most of the others use, and makes the jobs and services that need them.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use crate::antientropy::proofs::Proofs;
use crate::api::guard::Guard;
use crate::node::admission::{Admission, Serving};
use crate::node::antientropy::exchange::{self, ExchangeParts};
use crate::node::antientropy::own::OwnTrees;
use crate::node::antientropy::schedule::Repairs;
use crate::node::cluster::maps::Maps;
use crate::node::cluster::site_marks::KnownMarks;
use crate::node::cluster::upgrades::Upgrades;
use crate::node::config::Config;
use crate::node::consensus::Consensus;
use crate::node::consensus::driver::RunningKey;
use crate::node::hinted::Hints;
use crate::node::host::env::{Clock, ClusterClock, Env};
use crate::node::host::setting::Setting;
use crate::node::host::tasks::Tasks;
use crate::node::maintenance::census::Census;
use crate::node::maintenance::indexes::Indexer;
use crate::node::maintenance::keyspaces::Sweeper;
use crate::node::maintenance::scrub::{self, Scrubber};
use crate::node::maintenance::shrinking::Shrinking;
use crate::node::maintenance::tombstones::{self, Reaper};
use crate::node::peers::links::{Links, Me};
use crate::node::rebalance::copier::{Copier, CopierParts};
use crate::node::rebalance::own_disk::OwnDisk;
use crate::node::rebalance::receiver::{self, Receiver, ReceiverParts};
use crate::node::rebalance::source::Source;
use crate::node::rebalance::stepper::Stepper;
use crate::node::requests::Coordinator;
use crate::node::requests::put_driver::RunningPut;
use crate::node::requests::quotas::Quotas;
use crate::node::requests::read_driver::RunningRead;
use crate::node::requests::turns::Turns;
use crate::node::service::replica::Replica;
use crate::node::store::Committer;
use crate::node::store::disks::Disks;
use crate::rebalance::pace::Pace;
use crate::replica::refill::Refill;
use crate::ring::upgrade::Outlook;
use crate::telemetry::metrics::Metrics;
use crate::tombstone::due::DueTombstones;
use crate::types::limits::TRANSFERS;

/// The parts of a node that most of the others use.
pub struct Core {
    /// Which node this is.
    pub me: Me,
    /// The outside world: clocks, random numbers and the network.
    pub env: Env,
    /// The clock, which follows the other nodes.
    pub clock: Arc<ClusterClock>,
    /// The metrics.
    pub metrics: Arc<Metrics>,
    /// The storage.
    pub committer: Committer,
    /// The other nodes.
    pub links: Arc<Links>,
    /// Which trees of a lost disk are not refilled yet.
    pub refill: Arc<Refill>,
    /// The cluster map.
    pub maps: Arc<Maps>,
    /// The hints for other nodes.
    pub hints: Arc<Hints>,
    /// The requests in progress.
    pub admission: Arc<Admission>,
    /// Which disks are full.
    pub disks: Arc<Disks>,
    /// The protocol of `cas` keyspaces.
    pub consensus: Arc<Consensus>,
    /// The greatest age of a message between nodes that may still be stored. An older one might bring back a
    /// purged key.
    pub message_age: Duration,
}

impl Core {
    /// Checks the logins and rights of clients.
    pub fn guard(&self, config: &Config) -> Guard {
        let (clock, admission, maps, links) =
            (self.clock(), self.admission.clone(), self.maps.clone(), self.links.clone());
        let may_be_behind = move || {
            matches!(admission.serving(), Serving::Starting(_) | Serving::StandBy(_))
                || maps.is_behind(&links)
                || !maps.reaches_majority(&links)
        };
        Guard {
            mode: config.security.mode,
            map: self.maps.watch(),
            now: Box::new(move || clock.wall_range()),
            may_be_behind: Box::new(may_be_behind),
            audit: self.env.audit.clone(),
        }
    }

    /// The clocks.
    pub fn clock(&self) -> Arc<dyn Clock> {
        self.clock.clone()
    }

    /// The object that runs the requests of clients. Its background tasks are started here.
    pub fn coordinator(&self, config: &Config, tasks: &Tasks) -> Arc<Coordinator> {
        let quotas = Arc::new(Quotas {
            me: self.me.node,
            clock: self.clock(),
            links: self.links.clone(),
            disks: self.disks.clone(),
            map: self.maps.watch(),
            metrics: self.metrics.clone(),
            admission: self.admission.clone(),
            machines: Default::default(),
        });
        tasks.spawn("quotas", quotas.clone().run());
        let shrinking = Shrinking {
            map: self.maps.watch(),
            committer: self.committer.clone(),
            admission: self.admission.clone(),
            clock: self.clock(),
        };
        tasks.spawn("shrinking", shrinking.run());
        let coordinator = Arc::new(Coordinator {
            quotas,
            puts: Default::default(),
            key_reads: Default::default(),
            page_reads: Default::default(),
            known_needs: Default::default(),
            me: self.me.node,
            clock: self.clock(),
            committer: self.committer.clone(),
            links: self.links.clone(),
            hints: self.hints.clone(),
            refill: self.refill.clone(),
            disks: self.disks.clone(),
            admission: self.admission.clone(),
            metrics: self.metrics.clone(),
            map: self.maps.watch(),
            maps: self.maps.clone(),
            choice: Mutex::default(),
            top: Default::default(),
            consensus: self.consensus.clone(),
            turns: Turns::new(self.me.nonce),
            read_repair: config.repair.read_repair,
            request_ids_max: config.limits.request_ids.into(),
            message_age: self.message_age,
        });
        let clock = self.clock();
        coordinator.puts.start::<RunningPut>("puts", &coordinator, &clock, tasks);
        coordinator.key_reads.start::<RunningRead<_>>("reads of keys", &coordinator, &clock, tasks);
        coordinator.page_reads.start::<RunningRead<_>>("reads of pages", &coordinator, &clock, tasks);
        self.consensus.keys.start::<RunningKey>("cas keys", &self.consensus, &clock, tasks);
        tasks.spawn("unhide", coordinator.clone().unhide_keys());
        coordinator
    }

    /// Makes the object that compares this node's data with that of the other nodes, and makes it equal.
    pub fn repairs(&self, config: &Config, proofs: Arc<Proofs>) -> Arc<Repairs> {
        let parts = exchange::ExchangeParts {
            trees: OwnTrees::new(self.me.node, self.clock(), self.committer.clone(), self.refill.clone()),
            links: self.links.clone(),
            admission: self.admission.clone(),
            metrics: self.metrics.clone(),
            mode: self.env.commit,
            rate: Setting::new(config.repair.rate_bytes),
            message_age: self.message_age,
            movers: Arc::new(Semaphore::new(TRANSFERS)),
        };
        let map = self.maps.watch();
        Arc::new(Repairs::new(parts, map, self.env.clone(), &config.repair, proofs))
    }

    /// The part of the node that gives other nodes the records that they lack.
    pub fn source(&self) -> Arc<Source> {
        Source::new(
            self.links.clone(),
            self.committer.clone(),
            self.refill.clone(),
            self.admission.clone(),
            self.env.commit,
        )
    }

    /// The job that receives the records of a lost disk from other nodes.
    pub fn receiver(&self, config: &Config, disk: Arc<OwnDisk>, admitted: watch::Receiver<bool>) -> Receiver {
        let parts = receiver::ReceiverParts {
            me: self.me.node,
            clock: self.clock(),
            committer: self.committer.clone(),
            links: self.links.clone(),
            map: self.maps.watch(),
            refill: self.refill.clone(),
            admission: self.admission.clone(),
            metrics: self.metrics.clone(),
            message_age: self.message_age,
            pace: Mutex::new(Pace::new(config.repair.transfer_rate_bytes)),
            disk,
        };
        Receiver { parts: Arc::new(parts), admitted }
    }

    /// The job that serves this node's copies when the owners of partitions change.
    pub fn copier(
        &self,
        config: &Config,
        receiver: Arc<ReceiverParts>,
        exchange: ExchangeParts,
        admitted: watch::Receiver<bool>,
    ) -> Copier {
        let hint_window = Duration::from_millis(config.hints.window_ms);
        Copier { parts: Arc::new(CopierParts { receiver, exchange, hint_window }), admitted }
    }

    /// The job that raises the level of the cluster when all nodes run a newer release. It tells `outlook` what it waits
    /// for.
    pub fn upgrades(
        &self,
        config: &Config,
        admitted: watch::Receiver<bool>,
        outlook: watch::Sender<Outlook>,
    ) -> Upgrades {
        let settle = Duration::from_millis(config.upgrade.settle_ms);
        Upgrades { maps: self.maps.clone(), links: self.links.clone(), settle, admitted, outlook }
    }

    /// The job that carries changes of the cluster's nodes through.
    pub fn stepper(&self, admitted: watch::Receiver<bool>) -> Stepper {
        Stepper { maps: self.maps.clone(), links: self.links.clone(), refill: self.refill.clone(), admitted }
    }

    /// The job that purges tombstones, and a view of the tombstones that are due.
    pub fn reaper(
        &self,
        coordinator: Arc<Coordinator>,
        sites: Arc<KnownMarks>,
    ) -> (Reaper, watch::Receiver<DueTombstones>) {
        let times = self.committer.probations().lock().times();
        Reaper::new(tombstones::parts::ReaperParts {
            me: self.me.node,
            committer: self.committer.clone(),
            consensus: self.consensus.clone(),
            read_with_hold: Box::new(move |route, key, deadline| {
                let coordinator = coordinator.clone();
                Box::pin(async move { coordinator.read_with_hold(&route, &key, deadline).await })
            }),
            sites,
            hints: self.hints.clone(),
            fallbacks: Default::default(),
            admission: self.admission.clone(),
            clock: self.clock(),
            times,
        })
    }

    /// The jobs that find and heal damaged records.
    pub fn scrubber(&self, config: &Config) -> Arc<Scrubber> {
        let parts = scrub::ScrubParts {
            message_age: self.message_age,
            consensus: self.consensus.clone(),
            me: self.me.node,
            map: self.maps.watch(),
            committer: self.committer.clone(),
            links: self.links.clone(),
            admission: self.admission.clone(),
            clock: self.clock(),
            metrics: self.metrics.clone(),
            mode: self.env.commit,
        };
        Arc::new(Scrubber::new(parts, &config.repair))
    }

    /// The job that deletes what dropped keyspaces have left.
    pub fn sweeper(&self) -> Sweeper {
        Sweeper {
            mode: self.env.commit,
            map: self.maps.watch(),
            committer: self.committer.clone(),
            admission: self.admission.clone(),
            clock: self.clock(),
            metrics: self.metrics.clone(),
        }
    }

    /// The job that estimates the sizes of keyspaces.
    pub fn census(&self) -> Census {
        Census {
            me: self.me.node,
            map: self.maps.watch(),
            committer: self.committer.clone(),
            admission: self.admission.clone(),
            clock: self.clock(),
            metrics: self.metrics.clone(),
            mode: self.env.commit,
            holdings: watch::Sender::default(),
            largest: watch::Sender::default(),
            samples: watch::Sender::default(),
        }
    }

    /// The job that builds and deletes indexes.
    pub fn indexer(&self) -> Indexer {
        Indexer {
            metrics: self.metrics.clone(),
            map: self.maps.watch(),
            committer: self.committer.clone(),
            admission: self.admission.clone(),
            clock: self.clock(),
        }
    }

    /// The object that reads and writes records for other nodes.
    pub fn replica(&self, trees: OwnTrees) -> Arc<Replica> {
        Arc::new(Replica {
            committer: self.committer.clone(),
            map: self.maps.watch(),
            hints: self.hints.clone(),
            admission: self.admission.clone(),
            refill: self.refill.clone(),
            trees,
            links: self.links.clone(),
            metrics: self.metrics.clone(),
        })
    }
}
