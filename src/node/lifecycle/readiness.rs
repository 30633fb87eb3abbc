//! Says whether this node is ready, so that the next node may be stopped. `/readyz` and the service `""` of gRPC's health
//! protocol give the same answer.
//!
//! A node is ready when it takes requests, other nodes reach it, all its partitions count in reads, and it votes. The exception is a node
//! that stands by at the first start of a cluster (`src/ring/joining.rs`).

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

use crate::api::Guarded;
use crate::api::guard::Guard;
use crate::frontend::grpc::server::SERVICES;
use crate::frontend::http::health::{HttpState, Reader};
use crate::node::admission::Serving;
use crate::node::cluster::maps::Maps;
use crate::node::host::env::Env;
use crate::node::host::progress::Progress;
use crate::node::peers::hello::HAS_LEFT;
use crate::node::peers::links::{Contact, Links};
use crate::node::store::disks::{Disks, READY_BUT_FULL};
use crate::replica::partition_copies::PartitionCopies;
use crate::telemetry::metrics::Metrics;

/// The answer of a node that takes requests, but has lost its disk, begins with this.
pub const REFILLING: &str = "refilling: it has lost its disk";
/// What a stranger reads in place of the names and addresses of nodes.
const SEE_MORE: &str = "Its log says more, and so does this check with a login";
/// The service of the health protocol that says whether this node has links to all other members. That is no
/// part of being ready, or one dead node would make all others unready.
pub const HAS_LINKS: &str = "links";
/// How often a node looks whether its copies are complete. Damage can change that at any time.
const LOOK_AGAIN: Duration = Duration::from_millis(250);

/// Answers health checks and requests for metrics.
pub struct Ready {
    /// Whether the node accepts requests.
    pub serving: watch::Receiver<Serving>,
    /// Why the other nodes may not reach this one.
    pub unreached: watch::Receiver<Option<String>>,
    /// The metrics.
    pub metrics: Arc<Metrics>,
    /// The cluster map.
    pub maps: Arc<Maps>,
    /// The other nodes.
    pub links: Arc<Links>,
    /// Whether the disk is full.
    pub disks: Arc<Disks>,
    /// Checks who asks for the metrics.
    pub guard: Arc<Guard>,
}

impl Ready {
    /// Why a node that takes requests is not ready.
    fn problem(&self, reader: Reader) -> Option<String> {
        let unreached = self.unreached.borrow().clone();
        if let Some(problem) = unreached {
            return Some(match reader {
                Reader::User => problem,
                Reader::Stranger if self.maps.current().member(self.maps.me).is_none() => HAS_LEFT.into(),
                Reader::Stranger => format!("no other node reaches this one, as far as it knows. {SEE_MORE}"),
            });
        }
        if self.maps.refill.is_filling() {
            return Some(format!("{REFILLING}, and not all of its partitions count in reads yet"));
        }
        // A range that no replica can heal does not count. A load balancer would keep clients from all other keys too, for ever.
        if self.maps.committer.lost().len() as u64 > self.metrics.scrub.ranges_without_copy.get() {
            return Some(
                "healing: it has lost records with a damaged file, and gets them from the other replicas"
                    .into(),
            );
        }
        // If another voter died now, the cluster might be unable to remove it.
        if !self.maps.votes() && !self.maps.refill.is_vote_given_up() {
            return Some(format!("{REFILLING}, and does not vote on the cluster map yet"));
        }
        // By a newer map, copies may be incomplete that seem complete by the map here.
        // The partition copies get a map before the rest of the node does, so they are asked last.
        if self.maps.is_behind(&self.links) {
            return Some("catching up: it fetches a newer cluster map".into());
        }
        let why =
            "catching up: it has missed a change of owners, and not all of its partitions count in reads yet";
        self.maps.committer.with_copies(PartitionCopies::has_gaps).then(|| why.into())
    }

    /// Whether each other member has accepted the last attempt to connect to it.
    fn has_links(&self) -> bool {
        let map = self.maps.current();
        let contacts = self.links.contacts();
        let contacts = contacts.borrow();
        let mut others = map.layout.members.iter().filter(|member| member.id != self.maps.me);
        others.all(|other| contacts.get(&other.id) == Some(&Contact::Accepted))
    }

    fn progress(&self) -> Progress {
        if let Serving::StandBy(why) = &*self.serving.borrow() {
            return Progress::Ready(format!("standing by: {why}"));
        }
        self.ready(Reader::User).map_or_else(Progress::NotReady, Progress::Ready)
    }

    /// Keeps the services of the health protocol and the progress in `env` up to date, for as long as the node runs.
    pub async fn publish(self: Arc<Ready>, health: HealthReporter, env: Env) {
        let mut serving = self.serving.clone();
        let mut unreached = self.unreached.clone();
        let mut maps = self.maps.watch();
        let mut contacts = self.links.contacts();
        let mut told = [false; 4];
        loop {
            let progress = self.progress();
            let is_member = self.maps.current().member(self.maps.me).is_some();
            let takes_requests = is_member && *serving.borrow() == Serving::Ready;
            let [kv, cluster] = SERVICES.map(|service| (service, takes_requests));
            let services =
                [kv, cluster, (HAS_LINKS, self.has_links()), ("", matches!(progress, Progress::Ready(_)))];
            for ((service, now), before) in services.into_iter().zip(&mut told) {
                if std::mem::replace(before, now) != now {
                    let status = if now { ServingStatus::Serving } else { ServingStatus::NotServing };
                    health.set_service_status(service, status).await;
                }
            }
            env.tell(progress);
            // Gossip would bring the map too, but later.
            if *serving.borrow() == Serving::Ready && self.maps.is_behind(&self.links) {
                self.maps.suspect_stale();
            }
            let changed = tokio::select! {
                biased;
                changed = serving.changed() => changed,
                changed = unreached.changed() => changed,
                changed = maps.changed() => changed,
                changed = contacts.changed() => changed,
                () = tokio::time::sleep(LOOK_AGAIN) => Ok(()),
            };
            if changed.is_err() {
                return;
            }
        }
    }
}

impl Guarded for Ready {
    fn guard(&self) -> &Guard {
        &self.guard
    }
}

impl HttpState for Ready {
    fn ready(&self, reader: Reader) -> Result<String, String> {
        let serving = self.serving.borrow().clone();
        match serving {
            Serving::Ready if let Some(problem) = self.problem(reader) => Err(problem),
            Serving::Ready if self.disks.is_full() => Ok(READY_BUT_FULL.into()),
            Serving::Ready if !self.maps.votes() => Ok("ready, but it does not vote yet".into()),
            Serving::Ready | Serving::StandBy(_) => Ok("ready".into()),
            Serving::Starting(_) if reader == Reader::Stranger => {
                Err(format!("starting: it waits for its cluster. {SEE_MORE}"))
            }
            Serving::Starting(why) => Err(format!("starting: {why}")),
            Serving::Draining => Err("stopping".into()),
        }
    }

    fn metrics(&self) -> String {
        self.metrics.ready.set(i64::from(self.ready(Reader::User).is_ok()));
        self.metrics.render()
    }
}
