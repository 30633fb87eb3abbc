//! Carries a change of the cluster's nodes through. `src/ring/transition/steps.rs` says which cluster map comes next,
//! by what the nodes report about their copies. The task here asks them, and proposes that map. It also proposes other voters
//! when they are due (`src/ring/voters.rs`).
//!
//! The first voter that can be reached does this. If two nodes do it at once, one map wins, and the other node looks
//! again. So it does no harm if the nodes disagree on who can be reached.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::copies::copies;
use crate::node::cluster::maps::Maps;
use crate::node::peers::ask::AskError;
use crate::node::peers::links::Links;
use crate::replica::partition_copies::CopyReport;
use crate::replica::refill::Refill;
use crate::ring::layout::ClusterMap;
use crate::ring::transition::conditions::Report;
use crate::ring::transition::steps::Reports;
use crate::ring::transition::tables::Owners;
use crate::rpc::messages::Reason;
use crate::rpc::messages::owners::{AskCopies, Copies};
use crate::types::ids::{KeyspaceId, NodeId, PartitionId, TreeId};
use crate::types::limits::COPIES_ASKED;

/// How often the nodes are asked while a change goes on.
const EVERY: Duration = Duration::from_millis(250);
/// They report on each tree. So with many keyspaces they are asked less often, by up to this factor.
const SLOWEST: usize = 20;
/// How long another node may take for its answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// The task that carries changes through.
pub struct Stepper {
    /// The cluster map, and the vote on the next one.
    pub maps: Arc<Maps>,
    /// The other nodes.
    pub links: Arc<Links>,
    /// Which trees of a lost disk are not refilled yet.
    pub refill: Arc<Refill>,
    /// Whether the other nodes have admitted this one.
    pub admitted: watch::Receiver<bool>,
}

/// What the nodes have reported.
struct Gathered {
    up: BTreeSet<NodeId>,
    reports: BTreeMap<(NodeId, TreeId), CopyReport>,
    /// The nodes that must still hand on or delete copies that are not their own any more.
    outdated: BTreeSet<NodeId>,
}

impl Reports for Gathered {
    fn is_up(&self, node: NodeId) -> bool {
        self.up.contains(&node)
    }

    fn report(&self, node: NodeId, partition: PartitionId, keyspaces: &[KeyspaceId]) -> Report {
        let of = |keyspace: &KeyspaceId| {
            let tree = TreeId { partition, keyspace: *keyspace };
            self.reports.get(&(node, tree)).copied().unwrap_or_default()
        };
        let all: Vec<CopyReport> = keyspaces.iter().map(of).collect();
        let first = all.first().copied().unwrap_or_default();
        // All copies must be filled since the same version, and be synced in the same joint phase.
        let is_filled = all.iter().all(|report| report.filled_since == first.filled_since);
        let is_synced = all.iter().all(|report| report.synced_in == first.synced_in);
        Report {
            is_up: self.is_up(node),
            is_refilled: all.iter().any(|report| report.is_refilled),
            filled_since: first.filled_since.filter(|_| is_filled),
            synced_in: first.synced_in.filter(|_| is_synced),
        }
    }
}

/// The trees whose owners are changing, with the nodes that must report about them.
fn changing(map: &ClusterMap) -> BTreeMap<NodeId, Vec<TreeId>> {
    let mut wanted: BTreeMap<NodeId, Vec<TreeId>> = BTreeMap::new();
    let Owners::Tables(tables) = &map.layout.owners else { return wanted };
    for table in tables {
        for (assignment, partition) in table.partitions.iter().zip(0..) {
            for owner in assignment.next() {
                let node = map.layout.members[usize::from(owner.node)].id;
                let tree =
                    |keyspace: &KeyspaceId| TreeId { partition: PartitionId(partition), keyspace: *keyspace };
                wanted.entry(node).or_default().extend(table.keyspaces.keys().map(tree));
            }
        }
    }
    wanted
}

impl Stepper {
    /// Carries changes through for as long as the node runs.
    pub async fn run(mut self) {
        if self.admitted.wait_for(|admitted| *admitted).await.is_err() {
            return;
        }
        let mut maps = self.maps.watch();
        loop {
            let map = maps.borrow_and_update().clone();
            if map.plans.change.is_none() && map.due_voters(|_| true).is_none() {
                if maps.changed().await.is_err() {
                    return;
                }
                continue;
            }
            if !self.maps.leads(&self.links) || !self.step(&map).await {
                let trees = map.moving_partitions() * map.keyspaces.len();
                tokio::time::sleep(EVERY * (1 + trees / COPIES_ASKED).min(SLOWEST) as u32).await;
            }
        }
    }

    fn is_up(&self, node: NodeId) -> bool {
        node == self.maps.me || self.links.up(node).is_some()
    }

    /// Proposes the next map, if there is one. Returns whether one was decided.
    async fn step(&self, map: &ClusterMap) -> bool {
        if map.plans.change.is_none() {
            let Some(next) = map.with_due_voters(|node| self.is_up(node)) else { return false };
            return self.maps.propose_step(&self.links, map, next).await.is_ok();
        }
        let reports = self.gather(map).await;
        let next = match map.next_step(&reports) {
            Ok(next) => next,
            Err(invalid) => {
                tracing::warn!(%invalid, "the change of the cluster's nodes can't go on");
                None
            }
        };
        let Some((steps, next)) = next else { return false };
        let leaving = map
            .plans
            .change
            .iter()
            .filter(|change| !change.is_aborted)
            .flat_map(|change| change.leaving.keys());
        if steps.settles && leaving.into_iter().any(|node| reports.outdated.contains(node)) {
            // A node that is no member any more could not hand on what only it has.
            return false;
        }
        match self.maps.propose_step(&self.links, map, next).await {
            Ok(()) => {
                tracing::debug!(?steps, "the change of the cluster's nodes goes on");
                true
            }
            Err(failure) => {
                tracing::debug!(?failure, "the next cluster map is not decided yet");
                false
            }
        }
    }

    /// Asks all nodes that can be reached for their copies of the partitions that are changing.
    async fn gather(&self, map: &ClusterMap) -> Gathered {
        let members = map.layout.members.iter().map(|member| member.id);
        let up: BTreeSet<NodeId> = members.filter(|node| self.is_up(*node)).collect();
        let mut wanted = changing(map);
        // Each node is asked, because it may have outdated copies.
        for node in &up {
            wanted.entry(*node).or_default();
        }
        let mut asked = Vec::new();
        for (node, trees) in wanted {
            if node == self.maps.me {
                let own = copies(&self.maps.committer, &self.refill, &trees);
                asked.push((node, trees, Err(own)));
                continue;
            }
            let mut parts: Vec<Vec<TreeId>> = trees.chunks(COPIES_ASKED).map(<[_]>::to_vec).collect();
            if parts.is_empty() {
                parts.push(Vec::new());
            }
            for part in parts {
                let answer = self.links.ask(node, AskCopies(part.clone()), ANSWER_WITHIN);
                asked.push((node, part, Ok(answer)));
            }
        }
        let mut gathered = Gathered { up, reports: BTreeMap::new(), outdated: BTreeSet::new() };
        for (node, trees, answer) in asked {
            let answer = match answer {
                Err(own) => Ok(own),
                Ok(answer) => answer.await,
            };
            // A node that the others can't admit yet refuses all peer requests, perhaps until this change has ended.
            if matches!(&answer, Err(AskError::Refused(refusal)) if refusal.reason == Reason::NotServing) {
                gathered.up.remove(&node);
            }
            let Ok(Copies { reports, outdated }) = answer else { continue };
            gathered.reports.extend(trees.into_iter().map(|tree| (node, tree)).zip(reports));
            if outdated > 0 {
                gathered.outdated.insert(node);
            }
        }
        gathered
    }
}
