//! Runs the requests of clients: puts, deletes, gets, scans and batches.
//!
//! Each request has a *coordinator*. That is the node which finds the home replicas of the key, and drives
//! the state machine of `src/quorum` that asks them. Any node can coordinate a get or a scan, because it only
//! merges the answers of the replicas. A write is coordinated by a home replica. So if the node that the
//! client has asked is none, it forwards the write to one (`src/quorum/forward.rs`). A write is forwarded
//! only once.
//!
//! - [`mod@write`] runs puts and deletes, and [`forward`] sends one to the node that coordinates it. There [`checked`] prepares its
//!   put. [`put_driver`] carries out what the state machine of a put asks for, and [`put_news`] has the messages to that
//!   driver. [`repeat`] acknowledges a write that was stored before. [`unhide`] ends the consents that a dead
//!   coordinator has left behind, or finishes its write.
//! - [`unoffered`] coordinates the writes that make no offers. It uses [`recall_driver`] and [`lease_driver`], and
//!   [`turns`] lets its writes with the same request id run one after the other.
//! - [`get`] runs gets, and [`scan`] the pages of a scan. Both are reads: [`read_driver`] runs their state
//!   machine, [`read_news`] has the messages to that driver, and [`readings`] has the differences between the two.
//! - [`cas`] runs the requests of `cas` keyspaces, whose writes use none of the above.
//! - [`transaction`] changes or reads several keys of such keyspaces atomically.
//! - [`feed`] serves watchers, backups and restores.
//! - [`unify`] makes all copies of a `cas` keyspace agree before its history begins.
//! - [`query`] finds keys through an index.
//! - [`batch`] runs many requests that came in one message.
//! - [`quotas`] refuses the writes for which a keyspace has no room, and `new_rows.rs` those beside too many dead rows.
//! - [`tracked`] counts each request when it ends.
//! - [`context`] and [`session`] decode what a client knows about its keys, and encode what it knows after
//!   the request.
//!
//! Caveats:
//! - A write with a request id and without offers goes to the first home replica, even if the node that the client has
//!   asked is a home replica too. So all its attempts meet on one node.
//! - If a sloppy write reaches no home replica, the node that the client has asked coordinates it as a
//!   fallback.
//! - A put or a read may go on after the client has its answer: replicas that are late get a hint or a
//!   repair. Therefore both run in loops (`src/node/host/request_loop.rs`), and the future of a request only waits for them.
//! - A future is as large as its largest step, and each request allocates and copies it. So steps that are seldom needed,
//!   such as forwarding, stand in a `Box::pin`.
//! - A failed write may have been stored on some replicas. [`Failure::applied`] says whether that is
//!   possible.

pub mod batch;
pub mod cas;
pub mod checked;
pub mod context;
pub mod feed;
pub mod forward;
pub mod get;
mod items;
pub mod lease_driver;
pub mod needs;
mod new_rows;
pub mod put_driver;
pub mod put_news;
pub mod query;
pub mod quotas;
pub mod read_driver;
pub mod read_news;
pub mod readings;
pub mod recall_driver;
pub mod repeat;
pub mod rows;
mod scan;
pub mod session;
pub mod tracked;
mod transaction;
pub mod turns;
pub mod unhide;
pub mod unify;
pub mod unoffered;
pub mod write;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use self::put_news::PutOrder;
use self::quotas::Quotas;
use self::read_news::ReadOrder;
use self::readings::{KeyReading, PageReading};
use self::turns::Turns;
use crate::api::guard::Permit;
use crate::node::admission::Admission;
use crate::node::cluster::maps::Maps;
use crate::node::consensus::Consensus;
use crate::node::hinted::Hints;
use crate::node::host::env::Clock;
use crate::node::host::request_loop::Loops;
use crate::node::peers::links::Links;
use crate::node::store::Committer;
use crate::node::store::disks::Disks;
use crate::quorum::choice::Choice;
use crate::replica::refill::Refill;
use crate::ring::layout::ClusterMap;
use crate::ring::preflist::preference_list;
use crate::ring::route::Route;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::top::recorder::Recorder;
use crate::types::error::{Applied, Cause, Failure, Invalid};
use crate::types::ids::NodeId;
use crate::types::time::Mono;
use crate::version::hlc::Stamp;

/// How long a request waits for a newer cluster map.
const NEWER_MAP_WITHIN: Duration = Duration::from_secs(1);

/// Runs requests, with what it uses of the node.
pub struct Coordinator {
    /// This node.
    pub me: NodeId,
    /// The clocks.
    pub clock: Arc<dyn Clock>,
    /// The own storage.
    pub committer: Committer,
    /// The other nodes.
    pub links: Arc<Links>,
    /// The hints for nodes that are away.
    pub hints: Arc<Hints>,
    /// What this node must not answer while its lost disk is refilled.
    pub refill: Arc<Refill>,
    /// Which disks are full.
    pub disks: Arc<Disks>,
    pub quotas: Arc<Quotas>,
    /// The requests in progress.
    pub admission: Arc<Admission>,
    /// The metrics.
    pub metrics: Arc<Metrics>,
    /// The busiest keys and the slowest requests.
    pub top: Recorder,
    /// The cluster map.
    pub map: watch::Receiver<Arc<ClusterMap>>,
    /// Fetches newer cluster maps.
    pub maps: Arc<Maps>,
    /// Which replicas answer reads quickly.
    pub choice: Mutex<Choice>,
    /// The loops that drive the puts.
    pub puts: Loops<PutOrder>,
    /// The loops that drive the reads of one key.
    pub key_reads: Loops<ReadOrder<KeyReading>>,
    /// The loops that drive the reads of a page.
    pub page_reads: Loops<ReadOrder<PageReading>>,
    /// The writes in progress that have a request id and make no offers.
    pub turns: Turns,
    /// Saves each query a walk over all partitions.
    pub known_needs: needs::KnownNeeds,
    /// Runs the commands of `cas` keyspaces.
    pub consensus: Arc<Consensus>,
    /// Whether reads repair the replicas that lack something. Tests switch this off to check the other ways
    /// of repair.
    pub read_repair: bool,
    /// The greatest age of a record that may still be stored. An older one might bring back a key that was
    /// deleted and purged.
    pub message_age: Duration,
    /// How many request ids this node may remember.
    pub request_ids_max: AtomicU64,
}

impl Coordinator {
    /// Finds the replicas of a partition key.
    pub fn route(&self, permit: Permit, keyspace: &str, partition_key: &[u8]) -> Result<Route, Failure> {
        let map = self.map.borrow().clone();
        let route = Route::find(map, keyspace, partition_key)
            .filter(|route| permit.holds_for(route.keyspace.id))
            .ok_or_else(|| Failure::early(Cause::UnknownKeyspace(keyspace.to_owned())))?;
        route.map.modes.check_open(&route.keyspace)?;
        Ok(route)
    }

    /// The route of a request under a newer cluster map in which the partition has other owners. `knows` is a node
    /// that has such a map. Without it, the commit thread of this node follows that map already. Returns `None` if
    /// there is no such map soon.
    pub(super) async fn newer_route(
        &self,
        route: &Route,
        knows: Option<NodeId>,
        deadline: Mono,
    ) -> Option<Route> {
        if let Some(node) = knows
            && let Err(problem) = Box::pin(self.maps.pull(&self.links, node)).await
        {
            tracing::debug!(%node, problem, "the newer cluster map can't be fetched now");
        }
        let mut maps = self.map.clone();
        let is_newer = |map: &Arc<ClusterMap>| {
            let known = map.owners_of(route.tree());
            known.is_none_or(|known| known.epoch > route.owners().epoch)
        };
        let patience = self.left(deadline).min(NEWER_MAP_WITHIN);
        let newer = tokio::time::timeout(patience, maps.wait_for(is_newer)).await.ok()?.ok()?.clone();
        route.under(newer)
    }

    /// Whether a failed read can be run again under a newer cluster map.
    pub fn may_read_again(failure: &Failure) -> bool {
        matches!(failure.cause, Cause::OwnersChanged(_))
    }

    /// Whether a node seems reachable: it is this one, or its link is up.
    pub fn is_reachable(&self, node: NodeId) -> bool {
        node == self.me || self.links.up(node).is_some()
    }

    /// The home replicas that can be reached, in the order of the preference list. Those that are silent come last.
    fn reachable_homes(&self, route: &Route) -> Vec<NodeId> {
        let mut homes = route.homes.to_vec();
        homes.retain(|node| self.is_reachable(*node));
        homes.sort_by_cached_key(|node| self.links.is_silent(*node));
        homes
    }

    /// The first home replica that can be reached and is not silent. If all are silent, the first one.
    pub fn first_home(&self, route: &Route) -> Option<NodeId> {
        let mut reachable = route.homes.iter().copied().filter(|node| self.is_reachable(*node));
        reachable.clone().find(|node| !self.links.is_silent(*node)).or_else(|| reachable.next())
    }

    /// The fallbacks of a request that can be reached, in order. This node is first if it is one of them.
    fn fallbacks(&self, route: &Route, sloppy: Option<bool>) -> Vec<NodeId> {
        if !sloppy.unwrap_or(route.keyspace.sloppy) {
            return Vec::new();
        }
        let list = preference_list(&route.map, &route.keyspace, route.partition);
        let mut fallbacks = list.fallbacks;
        fallbacks.retain(|node| self.is_reachable(*node));
        fallbacks.sort_by_key(|node| *node != self.me);
        fallbacks
    }

    /// Which replicas answer reads quickly.
    fn choice(&self) -> MutexGuard<'_, Choice> {
        self.choice.lock()
    }

    /// The time since `began`.
    pub fn since(&self, began: Mono) -> Duration {
        Duration::from_micros(self.clock.mono().micros_since(began))
    }

    /// The time until `deadline`.
    fn left(&self, deadline: Mono) -> Duration {
        Duration::from_micros(deadline.micros_since(self.clock.mono()))
    }

    /// Refuses the stamp in a client's context or session if no node of this cluster can have issued it.
    fn check_stamp(&self, stamp: Stamp) -> Result<(), Failure> {
        if stamp == Stamp::default() {
            return Ok(());
        }
        let now = self.clock.wall();
        let checked = self.committer.with_minter(|minter| minter.clock().check(now, stamp));
        checked.map_err(|too_far| {
            self.metrics.clock_skew_refusals.inc();
            Invalid::new("context", too_far.to_string()).into()
        })
    }

    /// The failure of a write that no home replica has answered. `silent` are the nodes that were asked.
    fn unanswered(
        &self,
        route: &Route,
        required: u8,
        cause: Cause,
        applied: Applied,
        silent: Vec<NodeId>,
    ) -> Failure {
        let alive = route.homes.iter().filter(|node| self.is_reachable(**node)).count();
        Failure {
            cause,
            text: None,
            applied,
            required: required.into(),
            received: 0,
            alive: u32::try_from(alive).unwrap_or(u32::MAX),
            layout_version: route.map.layout.version,
            silent,
            refusals: Box::default(),
        }
    }
}
