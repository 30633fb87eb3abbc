//! Runs the protocol of `cas` keyspaces (`src/quorum/cas/mod.rs`), for the requests of clients and for background jobs.
//!
//! - [`dispatch`] brings a command to the coordinator of its key.
//! - [`holds`] gets it past the hold of a transaction, and makes the calls to the ledger.
//! - [`answers`] finds the whole answer to a write that was sent more than once.
//! - [`queues`] has a queue for each key that is being written here, and the head starts of those that just were.
//! - [`driver`] runs the coordinator's machine for one such key.
//! - [`acceptor`] is this node's part as a replica.
//! - [`backups`] notes its votes for commits while a backup runs, and pauses transactions.
//! - [`unfiled`] notes the written keys whose changes must go into a history, and [`discards`] drops those of one that has ended.
//! - [`fence`] raises the low-water marks of several nodes.
//!
//! # The way of a conditional write
//!
//! 1. `src/node/requests/cas.rs` turns the request into a command. `src/node/consensus/dispatch.rs` brings it to the first home replica,
//!    unless a nearer one may take it as a guest (`src/quorum/cas/guests.rs`).
//! 2. There `src/node/consensus/driver.rs` runs the state machine `src/quorum/cas/proposer.rs` for the key. It asks the others for promises,
//!    unless it has just written the key or may ask for quick votes. `src/node/consensus/acceptor.rs` answers by `src/replica/promises.rs`.
//! 3. `src/version/cas/draft.rs` runs all commands that wait on the newest version, which gives the next one.
//! 4. Each replica checks its promises and stores the version (`src/node/store/votes.rs`). With a majority, each
//!    command gets its answer.
//!
//! A get goes the usual way. If its replicas don't show votes for one version, it becomes a command too.

pub mod acceptor;
pub mod answers;
pub mod backups;
pub mod discards;
pub mod dispatch;
pub mod driver;
pub mod fence;
pub mod holds;
mod knowledge;
pub mod queues;
mod room;
pub mod unfiled;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use self::acceptor::Acceptor;
use self::backups::RunningBackups;
use self::queues::{KeyOrder, Queues};
use self::unfiled::Unfiled;
use crate::history::lookout::Lookout;
use crate::node::cluster::maps::Maps;
use crate::node::hinted::Hints;
use crate::node::host::env::Clock;
use crate::node::host::request_loop::Loops;
use crate::node::peers::links::Links;
use crate::node::store::job::Voter;
use crate::quorum::cas::quick;
use crate::quorum::transaction::bans::OwnAttempts;
use crate::replica::mint::stored_number;
use crate::replica::promises::Promises;
use crate::replica::stored::LoadError;
use crate::ring::route::Route;
use crate::storage::schema;
use crate::telemetry::metrics::Metrics;
use crate::types::ids::{NodeId, RequestId};
use crate::types::time::Mono;
use crate::version::cas::receipts::Attempt;
use crate::version::cas::version::{BallotNumber, VoterTicket};

/// What the protocol uses of its node.
pub struct Consensus {
    me: NodeId,
    pub acceptor: Arc<Acceptor>,
    pub links: Arc<Links>,
    pub maps: Arc<Maps>,
    hints: Arc<Hints>,
    queues: Arc<Mutex<Queues>>,
    /// What the other nodes have named last when they declined a quick vote.
    tickets: Arc<Mutex<BTreeMap<NodeId, VoterTicket>>>,
    /// Held while the ledger is created or fetched, so that the first transactions don't compete for the next cluster map.
    ledger_turn: tokio::sync::Mutex<()>,
    /// The attempts of transactions whose bans must stay.
    pub attempts: Mutex<OwnAttempts>,
    /// The loops that drive the keys.
    pub keys: Loops<KeyOrder>,
    pub unfiled: Unfiled,
    /// It says whether the date of a change is sure. `src/node/history/clock_steps.rs` feeds it.
    pub lookout: Mutex<Lookout>,
}

impl Consensus {
    /// Reads the bound of the promises that this node has made before its start.
    pub fn load(
        maps: &Arc<Maps>,
        links: &Arc<Links>,
        hints: &Arc<Hints>,
        clock: Arc<dyn Clock>,
        metrics: &Arc<Metrics>,
    ) -> Result<Arc<Consensus>, LoadError> {
        let committer = maps.committer.clone();
        let bound = BallotNumber(stored_number(committer.storage(), schema::META_BALLOT_BOUND)?);
        let promises = Arc::new(Mutex::new(Promises::new(bound)));
        let skew = Duration::from_millis(committer.with_minter(|minter| minter.clock().max_skew_ms()));
        let acceptor = Arc::new(Acceptor {
            voter: Arc::new(Voter { promises, held: Mutex::default(), has_holds: Default::default() }),
            process: links.process(),
            annexes: Mutex::default(),
            committer,
            refill: maps.refill.clone(),
            backups: RunningBackups::new(clock.clone()),
            clock,
            metrics: metrics.clone(),
        });
        Ok(Arc::new(Consensus {
            me: maps.me,
            acceptor,
            links: links.clone(),
            maps: maps.clone(),
            hints: hints.clone(),
            queues: Arc::default(),
            tickets: Arc::default(),
            ledger_turn: Default::default(),
            attempts: Mutex::new(OwnAttempts::new(links.process())),
            keys: Loops::default(),
            unfiled: Unfiled::default(),
            lookout: Mutex::new(Lookout::new(skew)),
        }))
    }

    /// Whether `node` is this one, or its link is up.
    pub fn is_reachable(&self, node: NodeId) -> bool {
        node == self.me || self.links.up(node).is_some()
    }

    /// Whether this node comes first among those of `homes` that it can reach.
    pub fn is_first_reachable(&self, homes: &[NodeId]) -> bool {
        homes.iter().find(|node| self.is_reachable(**node)) == Some(&self.me)
    }

    /// Whether `node` is this one, or its link is up and not silent.
    pub fn answers(&self, node: NodeId) -> bool {
        node == self.me || self.links.up(node).is_some_and(|link| !link.is_silent())
    }

    fn may_vote_quickly(&self, route: &Route) -> bool {
        let Acceptor { committer, clock, .. } = &*self.acceptor;
        let now = clock.mono();
        let owners = quick::Owners {
            homes: route.homes.len(),
            has_second_list: route.replicas.second.is_some(),
            is_coordinator_home: route.homes.contains(&self.me),
        };
        let may_vote = |node: &NodeId| self.answers(*node) && !committer.disks().has_refused(*node, now);
        let count = route.homes.iter().filter(|node| may_vote(node)).count();
        let voters = quick::Voters { count, include_coordinator: may_vote(&self.me) };
        let crosses_regions = || !self.links.distances().farthest(&route.homes).is_zero();
        quick::is_safe(owners) && quick::is_quicker(voters, crosses_regions)
    }

    /// The first attempt of a write without a client's id, which this node repeats until `deadline` at most.
    pub fn new_attempt(&self, deadline: Mono) -> Attempt {
        let clock = &self.acceptor.clock;
        let timeout = Duration::from_micros(deadline.micros_since(clock.mono()));
        Attempt::of_node(clock.wall(), timeout, self.maps.env.random())
    }

    pub fn random_id(&self) -> RequestId {
        RequestId(u128::from(self.maps.env.random()) << 64 | u128::from(self.maps.env.random()))
    }

    /// Fetches the newer cluster map that `node` has. If that fails, the next refusal leads here again.
    async fn catch_up(&self, node: NodeId, within: Duration) {
        let _ = tokio::time::timeout(within, Box::pin(self.maps.pull(&self.links, node))).await;
    }
}
