//! What operators want to change in the cluster, and the change that is going on.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::quorum::Quorum;
use crate::ring::member::Member;
use crate::ring::notices::Notices;
use crate::ring::rank::Rank;
use crate::types::ids::{KeyspaceId, MapVersion, NodeId};
use crate::types::policy::Keyspace;

/// What happens to a member at the end of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Departure {
    /// The node leaves the cluster. It may join again later.
    Leaves,
    /// The node leaves the cluster, and its id is banned for ever.
    IsBanned,
}

/// A change of the nodes that an operator wants. Changes are staged in the cluster map, and one commit makes them all.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum StagedChange {
    /// A node joins the cluster.
    Add(Member),
    /// A member gives all its data to others and leaves, in one of two ways.
    Leave(NodeId, Departure),
    /// A node takes over everything that a member owns, and the member leaves for good.
    Replace {
        /// The member that leaves.
        old: NodeId,
        /// The node that takes its place: a member, or a newcomer that is staged too.
        new: NodeId,
    },
    /// A member gets another weight.
    Weight(NodeId, u32),
    /// A member moves to another zone.
    Zone(NodeId, String),
    /// A keyspace gets another number of replicas, and the quorums that go with it.
    Replicas(KeyspaceId, Quorum),
}

impl StagedChange {
    /// The nodes that this change is about.
    fn nodes(&self) -> Vec<NodeId> {
        match self {
            StagedChange::Add(member) => vec![member.id],
            StagedChange::Leave(node, _) | StagedChange::Weight(node, _) | StagedChange::Zone(node, _) => {
                vec![*node]
            }
            StagedChange::Replace { old, new } => vec![*old, *new],
            StagedChange::Replicas(..) => Vec::new(),
        }
    }

    /// The member that leaves if this change is made.
    pub fn leaver(&self) -> Option<NodeId> {
        match self {
            StagedChange::Leave(node, _) | StagedChange::Replace { old: node, .. } => Some(*node),
            _ => None,
        }
    }

    /// Whether this change takes the place of an earlier one, because both are about the same thing.
    pub fn replaces(&self, earlier: &StagedChange) -> bool {
        match (self, earlier) {
            (StagedChange::Add(new), StagedChange::Add(old)) => new.id == old.id,
            (StagedChange::Weight(new, _), StagedChange::Weight(old, _))
            | (StagedChange::Zone(new, _), StagedChange::Zone(old, _)) => new == old,
            (StagedChange::Replicas(new, _), StagedChange::Replicas(old, _)) => new == old,
            (StagedChange::Leave(new, _) | StagedChange::Replace { old: new, .. }, earlier) => {
                matches!(earlier, StagedChange::Leave(old, _) | StagedChange::Replace { old, .. } if old == new)
            }
            _ => false,
        }
    }
}

/// The change that is going on, from its commit until all its partitions are steady again.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Change {
    /// A random number from the node that committed the change. If that node got no answer, it finds out with this
    /// number whether its commit was decided.
    pub id: u64,
    /// The nodes that became members with this change.
    pub added: BTreeSet<NodeId>,
    /// The members that leave at the end.
    pub leaving: BTreeMap<NodeId, Departure>,
    /// The keyspaces that get another number of replicas, with their new quorums.
    pub quorums: BTreeMap<KeyspaceId, Quorum>,
    /// Whether an operator has aborted the change. Then the old owners stay, except where the new ones serve
    /// already.
    pub is_aborted: bool,
    /// The weights and zones of members before this change, if it has given them others. An abort restores them. The
    /// encoded map has them apart from the other fields (`src/ring/format.rs`).
    #[serde(skip)]
    pub former: BTreeMap<NodeId, Former>,
}

/// What a member had before a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Former {
    /// Its weight.
    pub weight: u32,
    /// Its zone.
    pub zone: String,
}

impl Former {
    /// The weights and zones of members that are different after a change.
    pub fn replaced(before: &[Member], after: &[Member]) -> BTreeMap<NodeId, Former> {
        let is_changed = |old: &&Member| {
            let now = after.iter().find(|now| now.id == old.id);
            now.is_some_and(|now| (now.weight, &now.zone) != (old.weight, &old.zone))
        };
        let former = |old: &Member| (old.id, Former { weight: old.weight, zone: old.zone.clone() });
        before.iter().filter(is_changed).map(former).collect()
    }
}

/// What the cluster map says about automatic changes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Automation {
    /// The staged changes that nodes have asked for themselves. Joins are not listed, because each join is such a request.
    pub requests: BTreeSet<StagedChange>,
    /// While there is one, no request is committed automatically.
    pub hold: Option<Hold>,
    /// The number of the last change that the nodes have committed themselves. They may abort only that one.
    pub own_change: Option<u64>,
    /// While there is one, the nodes act on no other dead node.
    pub cure: Option<Cure>,
}

/// What the nodes have last done about a dead node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cure {
    pub node: NodeId,
    /// The hook needs it also when the node is no member any more.
    pub name: String,
    /// Whether the node was removed, and neither the hook nor anything else has brought it back since.
    pub needs_hook: bool,
    /// The number of the change that removes it, if one was committed.
    pub removal: Option<u64>,
}

/// A pause of automatic commits. It names no time of day, because a clock may be wrong. Each node counts from when it first sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// The map that has set it.
    pub since: MapVersion,
    /// How long it lasts.
    pub lasts: Duration,
}

/// What the cluster map says about changes of its nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Plans {
    /// The staged changes that wait for a commit.
    pub staged: Vec<StagedChange>,
    /// The change that is going on, if there is one.
    pub change: Option<Change>,
    /// The members that do not vote on cluster maps: those that are joining, and those that `src/ring/voters.rs` has not
    /// chosen.
    pub voteless: BTreeSet<NodeId>,
    /// The encoded map has this apart from the other fields (`src/ring/sections.rs`).
    #[serde(skip)]
    pub automation: Automation,
    /// The least rank with which a data directory of each node may serve. It is encoded apart too.
    #[serde(skip)]
    pub floors: BTreeMap<NodeId, Rank>,
    /// The drops and revocations that some members have not heard of. They have a section too.
    #[serde(skip)]
    pub notices: Notices,
}

impl Plans {
    /// Takes over the new `r` and `w` of a keyspace that is about to get another number of replicas. Otherwise the change
    /// would undo them when it ends.
    pub fn keep_quorums(&mut self, old: &Keyspace, new: &Keyspace) {
        let staged = self.staged.iter_mut().filter_map(|change| match change {
            StagedChange::Replicas(keyspace, quorum) if *keyspace == new.id => Some(quorum),
            _ => None,
        });
        let begun = self.change.iter_mut().filter_map(|change| change.quorums.get_mut(&new.id));
        for quorum in staged.chain(begun) {
            if new.r != old.r {
                quorum.r = new.r.min(quorum.n);
            }
            if new.w != old.w {
                quorum.w = new.w.min(quorum.n);
            }
        }
    }

    /// The nodes that are staged to join.
    pub fn newcomers(&self) -> impl Iterator<Item = &Member> {
        self.staged.iter().filter_map(|change| match change {
            StagedChange::Add(member) => Some(member),
            _ => None,
        })
    }

    /// Forgets the staged changes about nodes that are neither members nor staged. Otherwise they would prevent each commit.
    pub fn forget_unknown(&mut self, members: &[Member]) {
        let all = members.iter().chain(self.newcomers());
        let known: BTreeSet<NodeId> = all.map(|member| member.id).collect();
        self.staged.retain(|change| change.nodes().iter().all(|node| known.contains(node)));
        self.tidy_requests();
    }

    /// Whether a node has staged this change for itself. Otherwise a person has.
    pub fn is_request(&self, change: &StagedChange) -> bool {
        matches!(change, StagedChange::Add(_)) || self.automation.requests.contains(change)
    }

    /// Forgets the requests that are not staged any more.
    pub(super) fn tidy_requests(&mut self) {
        self.automation.requests.retain(|request| self.staged.contains(request));
    }

    /// Whether a request is needless, or would undo what a person has staged.
    pub fn ignores(&self, request: &StagedChange) -> bool {
        let is_opposed = |staged: &StagedChange| request.replaces(staged) && !self.is_request(staged);
        self.staged.contains(request) || self.staged.iter().any(is_opposed)
    }

    /// Notes that the hook has nothing more to do for the node with this name.
    pub(super) fn call_off_hook(&mut self, name: &str) {
        if let Some(cure) = self.automation.cure.as_mut().filter(|cure| cure.name == name) {
            cure.needs_hook = false;
        }
    }

    /// Whether a change goes on that the nodes have committed themselves, and that is not aborted.
    pub fn has_own_change(&self) -> bool {
        let is_own = |change: &Change| Some(change.id) == self.automation.own_change && !change.is_aborted;
        self.change.as_ref().is_some_and(is_own)
    }

    /// The dead node that the nodes are removing by themselves.
    pub fn being_removed(&self) -> Option<NodeId> {
        let cure = self.automation.cure.as_ref().filter(|_| self.has_own_change())?;
        (cure.removal == self.automation.own_change).then_some(cure.node)
    }

    /// Whether the node is staged to leave, or leaves already.
    pub fn lets_go(&self, node: NodeId) -> bool {
        let is_leaving = self.change.as_ref().is_some_and(|change| change.leaving.contains_key(&node));
        is_leaving || self.staged.iter().any(|staged| staged.leaver() == Some(node))
    }
}
