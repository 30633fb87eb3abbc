//! The Merkle trees of this node, as the two sides of an exchange use them.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::antientropy::engaged::Engaged;
use crate::antientropy::forest::Forest;
use crate::antientropy::records::{Records, StoredRecords, Within};
use crate::antientropy::tree::{Salt, Sum, TreeNode};
use crate::node::host::env::Clock;
use crate::node::store::Committer;
use crate::replica::refill::Refill;
use crate::ring::layout::ClusterMap;
use crate::storage::span::Span;
use crate::types::ids::{KeyspaceId, NodeId, TreeId};

/// The trees, and which of them are being exchanged.
#[derive(Clone)]
pub struct OwnTrees {
    /// This node.
    pub me: NodeId,
    /// The clocks.
    pub clock: Arc<dyn Clock>,
    /// The storage with its trees.
    pub committer: Committer,
    refill: Arc<Refill>,
    engaged: Arc<Engaged>,
}

impl OwnTrees {
    /// The trees of this node.
    pub fn new(me: NodeId, clock: Arc<dyn Clock>, committer: Committer, refill: Arc<Refill>) -> OwnTrees {
        OwnTrees { me, clock, committer, refill, engaged: Arc::default() }
    }

    /// The sum and the number of records of a tree. `None` if the tree can't be compared now, because a part of it
    /// is being rebuilt, or this node still receives its records in pages.
    pub fn root(&self, forest: &Forest, tree: TreeId) -> Option<(Sum, u64)> {
        if self.refill.is_held_back(tree) { None } else { forest.root(tree) }
    }

    /// The keyspaces of which this node surely has no record. One with a tree that is damaged, rebuilt or refilled is not among them.
    pub fn empty_keyspaces(&self, map: &ClusterMap) -> BTreeSet<KeyspaceId> {
        if self.refill.is_filling() {
            return BTreeSet::new();
        }
        // The forest comes first, because a record that is set aside as damaged leaves its tree.
        let mut in_use = self.committer.with_forest(Forest::keyspaces_in_use);
        in_use.extend(self.committer.damaged_trees().iter().map(|tree| tree.keyspace));
        map.keyspaces.iter().map(|keyspace| keyspace.id).filter(|id| !in_use.contains(id)).collect()
    }

    /// Whether `asker` may exchange a tree now, because no other node is exchanging it. An exchange with long
    /// sums ([`Salt::WIDE`]) may always begin: it is part of a refill, or has waited long enough already.
    pub fn may_enter(&self, asker: NodeId, tree: TreeId, salt: Salt) -> bool {
        salt == Salt::WIDE || self.engaged.enter(self.clock.mono(), asker, tree)
    }

    /// Notes that the exchange of a tree that `asker` has begun goes on.
    pub fn stay(&self, asker: NodeId, tree: TreeId) {
        self.engaged.stay(self.clock.mono(), asker, tree);
    }

    /// Notes that the exchange that `asker` has begun is over.
    pub fn leave(&self, asker: NodeId) {
        self.engaged.leave(asker);
    }

    /// Calls `with` with the records of the trees.
    pub fn with_records<T>(&self, with: impl FnOnce(&dyn Records) -> T) -> T {
        let summary_of = |key: &[u8], value: &[u8]| self.committer.summary_of(key, value);
        with(&StoredRecords { storage: self.committer.storage(), summary_of: &summary_of })
    }

    /// Calls `with` with the stored records in a range of keys.
    pub fn with_records_in<T>(&self, span: &Span, with: impl FnOnce(&dyn Records) -> T) -> T {
        let summary_of = |key: &[u8], value: &[u8]| self.committer.summary_of(key, value);
        with(&Within {
            stored: StoredRecords { storage: self.committer.storage(), summary_of: &summary_of },
            span,
        })
    }

    /// The short sums of the children of a node; `None` while a part of the tree is being rebuilt.
    pub fn children(&self, tree: TreeId, node: TreeNode, salt: Salt) -> Option<Vec<u64>> {
        // Each leaf with a debt would differ, and all its records would be listed.
        self.committer.pay_debts_of([tree]);
        let sums = self.committer.with_forest(|forest| forest.children(tree, node))?;
        Some(sums.into_iter().map(|sum| sum.short(salt)).collect())
    }
}
