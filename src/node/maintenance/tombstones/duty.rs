//! Says what this node can do now about the dead records of a tree, without asking another node.

use std::collections::BTreeSet;

use super::parts::{ReaperParts, has_fallbacks};
use crate::canary::{self, Canary};
use crate::ring::layout::ClusterMap;
use crate::tombstone::all_probations::Outlasts;
use crate::types::ids::{NodeId, TreeId};
use crate::types::time::WallMs;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Duty {
    /// The leader purges the records. Any other node only deletes the entries that its records don't need.
    pub leads: bool,
    /// The time up to which that can be done. `None` if the tree must wait.
    pub until: Option<WallMs>,
    pub waits_for: BTreeSet<NodeId>,
    pub is_ledger: bool,
}

impl Duty {
    /// Whether skipped entries of the tree count as this node's backlog. Those of the ledger are kept for ten minutes on purpose, so they
    /// count only while a node holds them up.
    pub fn is_behind(&self) -> bool {
        self.leads && !(self.is_ledger && self.waits_for.is_empty())
    }
}

impl ReaperParts {
    /// `stalled` are nodes whose links are up, but whose answers have lately not come.
    pub(super) fn duty(&self, map: &ClusterMap, tree: TreeId, stalled: &BTreeSet<NodeId>) -> Duty {
        if map.has_dropped(tree.keyspace) {
            return Duty { until: Some(WallMs(u64::MAX)), ..Duty::default() };
        }
        // A restore may still bring an older value, or a newer one that a settled version would beat.
        if map.modes.restoring.contains_key(&tree.keyspace) {
            return Duty::default();
        }
        // Nothing is purged while requests need two lists of owners.
        let Some(voters) = map.purge_voters(tree) else { return Duty::default() };
        let is_whole = || {
            !self.committer.refill().lacks(tree)
                && self.committer.with_copies(|copies| copies.report(tree).is_complete)
        };
        let leads = voters.nodes.first() == Some(&self.me) && is_whole();
        if canary::is_on(Canary::PurgedUnasked) {
            return Duty { leads: true, until: Some(WallMs(u64::MAX)), ..Duty::default() };
        }
        let mut waits_for = BTreeSet::from_iter(
            voters.nodes.into_iter().filter(|node| stalled.contains(node) || !self.can_vote(*node)),
        );
        let keyspace = map.keyspace_by_id(tree.keyspace);
        let is_ledger = keyspace.is_some_and(|keyspace| keyspace.is_ledger());
        let outlasts = if is_ledger { Outlasts::Repeats } else { Outlasts::Messages };
        let until = if waits_for.is_empty() {
            self.committer.probations().lock().cutoff(tree.keyspace, outlasts)
        } else {
            None
        };
        if keyspace.is_some_and(has_fallbacks) {
            waits_for.extend(&self.fallbacks.lock().awaited);
        }
        Duty { leads, until, waits_for, is_ledger }
    }

    fn can_vote(&self, node: NodeId) -> bool {
        let links = &self.consensus.links;
        node == self.me || (links.up(node).is_some() && !links.is_silent(node))
    }
}
