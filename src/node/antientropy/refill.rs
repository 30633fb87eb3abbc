//! Gets back the records of a lost disk from the other home replicas (see `src/replica/refill.rs` for the
//! rules).
//!
//! `src/node/rebalance/receiver.rs` first receives each tree from one replica, in pages. Then the task here compares
//! the tree with those of all other home replicas, and takes what is still missing.
//!
//! The task runs on every node. If the disk is complete, the task only waits until another node says that it
//! is not. A refill goes on after a restart, because its progress is stored.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::time::Instant;

use super::schedule::Repairs;
use super::unpaged::{Unpaged, note_lost_trees};
use crate::antientropy::progress::{Progress, Purpose};
use crate::antientropy::shared::{Selection, SharedTree, shared_trees};
use crate::node::cluster::maps::Maps;
use crate::node::consensus::Consensus;
use crate::node::peers::consents::{await_puts, copy_consents};
use crate::node::peers::links::Links;
use crate::node::store::Committer;
use crate::replica::refill::Refill;
use crate::ring::layout::ClusterMap;
use crate::ring::preflist::homes;
use crate::storage::Batch;
use crate::telemetry::workers::Work;
use crate::types::ids::{NodeId, TreeId};
use crate::types::limits::SMALL_TRANSFERS;
use crate::types::policy::Conflicts;

/// How often the progress is stored.
const STORED_EVERY: Duration = Duration::from_secs(1);
/// The pause between two rounds. Trees are left when another node is away.
const PAUSE: Duration = Duration::from_millis(250);

/// If the barrier is not reached after this time although all voters run, too many of them abstain, and it never will be.
const VOTE_WITHIN: Duration = Duration::from_secs(10);

/// The task that refills a lost disk.
pub struct Refiller {
    /// How far the refill is.
    pub refill: Arc<Refill>,
    /// Compares and exchanges trees.
    pub repairs: Arc<Repairs>,
    /// The cluster map.
    pub maps: Arc<Maps>,
    /// The other nodes.
    pub links: Arc<Links>,
    /// Sets the fence for `cas` keyspaces.
    pub consensus: Arc<Consensus>,
    /// Whether the other nodes have admitted this one.
    pub admitted: watch::Receiver<bool>,
}

impl Refiller {
    /// Refills the disk whenever it is needed, for as long as the node runs.
    pub async fn run(mut self) {
        if self.admitted.wait_for(|admitted| *admitted).await.is_err() {
            return;
        }
        let mut due = self.links.refill_due();
        let mut maps = self.maps.watch();
        let mut could_decide_since = Instant::now();
        let mut fenced = BTreeSet::new();
        let mut awaited = BTreeSet::new();
        let mut unpaged = Unpaged::default();
        loop {
            // A peer that was away when this node was admitted may say later that the disk replaces a lost
            // one.
            let now = self.repairs.parts.trees.clock.wall();
            if let Some(batch) = self.refill.begin(now) {
                fenced.clear();
                awaited.clear();
                self.write(batch).await;
            }
            let is_due =
                |barrier: &_| self.maps.current().version < *barrier || self.maps.due_floor().is_some();
            let barrier = self.refill.barrier().filter(is_due);
            let is_filling = self.refill.is_filling();
            self.show();
            if self.committer().has_failed() {
                return;
            }
            if !is_filling && barrier.is_none() {
                // The floor of an earlier refill is due when the cluster reaches a level that has floors.
                let changed = tokio::select! {
                    biased;
                    changed = due.changed() => changed,
                    changed = maps.changed() => changed,
                };
                if changed.is_err() {
                    return;
                }
                continue;
            }
            if let Some(barrier) = barrier.filter(|_| self.can_decide()) {
                self.maps.reach(&self.links, barrier).await;
            }
            if is_filling || self.maps.votes() || !self.are_all_voters_up() {
                could_decide_since = Instant::now();
            } else if could_decide_since.elapsed() >= VOTE_WITHIN {
                self.refill.give_up_vote();
            }
            if is_filling {
                self.round(&mut fenced, &mut awaited, &mut unpaged).await;
                if !self.refill.is_filling() {
                    tracing::info!("the refill of this node is complete: its answers count in reads");
                    let parts = &self.repairs.parts;
                    parts.metrics.workers.idle(Work::Refill, Some(parts.trees.clock.wall()));
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Whether the other voters that can be reached are enough to decide on a cluster map without this node.
    fn can_decide(&self) -> bool {
        let voters: Vec<NodeId> = self.maps.current().voters().collect();
        let up = voters.iter().filter(|voter| self.links.up(**voter).is_some()).count();
        up > voters.len() / 2 || voters.len() <= 2
    }

    fn are_all_voters_up(&self) -> bool {
        self.maps.current().voters().all(|voter| voter == self.maps.me || self.links.up(voter).is_some())
    }

    /// Leaves out the trees of `cas` keyspaces whose home replicas were not all part of one fence (rule 7 of
    /// `src/quorum/cas/mod.rs`). `fenced` has the nodes of the last fence. A new one is set if that can help.
    async fn keep_fenced<T>(
        &self,
        map: &ClusterMap,
        wanted: &mut BTreeMap<TreeId, T>,
        fenced: &mut BTreeSet<NodeId>,
    ) {
        let is_within = |tree: &TreeId, nodes: &BTreeSet<NodeId>| {
            let cas =
                map.keyspace_by_id(tree.keyspace).filter(|keyspace| keyspace.conflicts == Conflicts::Cas);
            cas.is_none_or(|keyspace| {
                homes(map, keyspace, tree.partition).iter().all(|home| nodes.contains(home))
            })
        };
        let members = map.layout.members.iter().map(|member| member.id);
        let up = members.filter(|node| *node == self.maps.me || self.links.up(*node).is_some()).collect();
        if wanted.keys().any(|tree| !is_within(tree, fenced) && is_within(tree, &up)) {
            *fenced = self.consensus.fence().await;
        }
        wanted.retain(|tree, _| is_within(tree, fenced));
    }

    /// Waits for the open puts of the peers that share a tree with this node and are not in `awaited` yet. Adds those that answer.
    async fn await_earlier_puts(&self, map: &ClusterMap, awaited: &mut BTreeSet<NodeId>) {
        let me = self.maps.me;
        let shares_a_tree = |peer: &NodeId| !shared_trees(map, me, *peer, Selection::default()).is_empty();
        let members = map.layout.members.iter().map(|member| member.id);
        let peers = members.filter(|peer| *peer != me && !awaited.contains(peer)).filter(shares_a_tree);
        let waits = peers.map(async |peer| await_puts(&self.links, peer).await.then_some(peer));
        for peer in join_all(waits).await.into_iter().flatten() {
            awaited.insert(peer);
            // The puts of this peer may have reached other peers only after they were compared.
            self.refill.compare_again();
        }
    }

    /// Takes the missing records from each peer that can be reached. `awaited` has the peers whose earlier puts have ended.
    async fn round(
        &self,
        fenced: &mut BTreeSet<NodeId>,
        awaited: &mut BTreeSet<NodeId>,
        unpaged: &mut Unpaged,
    ) {
        let map = self.maps.current();
        let me = self.maps.me;
        if note_lost_trees(&self.maps, &map).await.is_err() {
            return;
        }
        self.await_earlier_puts(&map, awaited).await;
        let mut stored = Instant::now();
        let mut to_store = None;
        // The trees are refilled in groups, each from all peers. So the first trees are complete soon. Most are equal after
        // their transfer, and one message shows that for a whole group.
        let mut wanted: BTreeMap<TreeId, Vec<(NodeId, SharedTree)>> = BTreeMap::new();
        for peer in map.layout.members.iter().map(|member| member.id).filter(|id| *id != me) {
            let all = shared_trees(&map, me, peer, Selection::default());
            let is_due = |tree| self.refill.wants(peer, tree) && !self.refill.is_held_back(tree);
            for one in all.into_iter().filter(|one| is_due(one.tree)) {
                wanted.entry(one.tree).or_default().push((peer, one));
            }
        }
        self.keep_fenced(&map, &mut wanted, fenced).await;
        unpaged.hold_back(&self.maps, &self.links, &mut wanted).await;
        let wanted: Vec<Vec<(NodeId, SharedTree)>> = wanted.into_values().collect();
        for some in wanted.chunks(SMALL_TRANSFERS) {
            let mut of_peers: BTreeMap<NodeId, Vec<SharedTree>> = BTreeMap::new();
            for (peer, one) in some.iter().flatten() {
                of_peers.entry(*peer).or_default().push(*one);
            }
            for (peer, some) in of_peers {
                if self.links.up(peer).is_some() && awaited.contains(&peer) {
                    to_store = self.take(peer, some).await.or(to_store);
                }
            }
            if stored.elapsed() >= STORED_EVERY
                && let Some(batch) = to_store.take()
            {
                self.write(batch).await;
                stored = Instant::now();
            }
        }
        if let Some(batch) = self.refill.taken(me, &[], &map, me).or(to_store) {
            self.write(batch).await;
        }
    }

    /// Takes the records of some trees from a peer. Returns the progress to be stored, if there is any.
    async fn take(&self, peer: NodeId, some: Vec<SharedTree>) -> Option<Batch> {
        let map = self.maps.current();
        let progress = watch::Sender::new(Progress::default());
        let mut done: Vec<TreeId> = some.iter().map(|shared| shared.tree).collect();
        copy_consents(&self.links, self.committer(), &map, peer, done.clone()).await.ok()?;
        let undone = self.repairs.pass(peer, some, &progress, Purpose::Refill).await;
        self.refill.count(progress.borrow().healed);
        done.retain(|tree| undone.iter().all(|shared| shared.tree != *tree));
        let batch = self.refill.taken(peer, &done, &map, self.maps.me);
        self.show();
        batch
    }

    fn committer(&self) -> &Committer {
        &self.maps.committer
    }

    /// Stores the progress. If that fails, some trees are refilled again after a restart.
    async fn write(&self, batch: Batch) {
        if let Err(cause) = self.committer().write_patiently(batch).await {
            tracing::error!(?cause, "the progress of the refill can't be stored");
        }
    }

    fn show(&self) {
        let metrics = &self.repairs.parts.metrics;
        let view = self.refill.view(&self.maps.current(), self.maps.me).unwrap_or_default();
        metrics.repair.refill_left.set(view.trees - view.done);
    }
}
