//! Answers the requests of other nodes about this node's Merkle trees when they exchange records with
//! it.
//!
//! The two nodes may have different layout versions. That does no harm: the trees only show which records a
//! node has, and each record that arrives is merged with the stored one. If this node does not own a tree, it
//! refuses only the requests about that tree. So replicas can become equal while the nodes learn of a new
//! layout one after the other.
//!
//! Each answer has a limited number of bytes and records. An answer may take long, because a leaf of a tree
//! can be large. So the functions here must not be called on the threads of the async runtime.

use super::own::OwnTrees;
use crate::antientropy::exchange::{self, ItemsCompared, LIST_ALL, differing};
use crate::antientropy::records::Records;
use crate::antientropy::tree::{Salt, TreeNode};
use crate::node::cluster::ownership::check_tree;
use crate::replica::fetch;
use crate::replica::scan::PageBytes;
use crate::ring::layout::ClusterMap;
use crate::rpc::messages::trees::{
    CompareLists, CompareNodes, CompareRoots, FetchRecords, RootVerdict, RootsCompared,
};
use crate::rpc::messages::{PeerRefusal, Reason};
use crate::storage::{StorageError, schema};
use crate::types::ids::{NodeId, TreeId};
use crate::types::limits::SCAN_PAGE_BYTES;
use bytes::Bytes;

fn storage_error(error: StorageError) -> PeerRefusal {
    PeerRefusal::storage(error.to_string())
}

impl OwnTrees {
    /// Compares the roots of trees. If the asking node had an exchange in progress, it has ended.
    pub fn compare_roots(&self, from: NodeId, map: &ClusterMap, request: &CompareRoots) -> RootsCompared {
        self.leave(from);
        if request.0.is_empty() {
            return RootsCompared { empty: self.empty_keyspaces(map), ..RootsCompared::default() };
        }
        self.committer.pay_debts_of(request.0.iter().map(|root| root.tree));
        let damaged_trees = self.committer.damaged_trees();
        let mut compared = RootsCompared::default();
        self.committer.with_forest(|forest| {
            for (at, root) in request.0.iter().enumerate() {
                if check_tree(map, self.me, root.tree).is_err() {
                    compared.verdicts.push((at, RootVerdict::NotMine));
                    continue;
                }
                if damaged_trees.contains(&root.tree) {
                    compared.damaged.insert(at);
                }
                match self.root(forest, root.tree) {
                    None => compared.verdicts.push((at, RootVerdict::NotReady)),
                    Some((sum, _)) if sum == root.sum => {}
                    Some((_, items)) => compared.verdicts.push((at, RootVerdict::Differs(items))),
                }
            }
        });
        compared
    }

    /// Refuses a request about a tree that this node does not own, or that another node is exchanging now.
    fn enter(&self, from: NodeId, map: &ClusterMap, tree: TreeId, salt: Salt) -> Result<(), PeerRefusal> {
        check_tree(map, self.me, tree)?;
        match self.may_enter(from, tree, salt) {
            true => Ok(()),
            false => Err(PeerRefusal::new(Reason::Taken, "the tree is being exchanged with another node")),
        }
    }

    /// For each tree node in the request, returns those of its children that differ here.
    pub fn compare_nodes(
        &self,
        from: NodeId,
        map: &ClusterMap,
        request: &CompareNodes,
    ) -> Result<Vec<Vec<TreeNode>>, PeerRefusal> {
        let CompareNodes { tree, salt, nodes } = request;
        self.enter(from, map, *tree, *salt)?;
        let mut differ = Vec::with_capacity(nodes.len());
        for (node, theirs) in nodes {
            let Some(mine) = self.children(*tree, *node, *salt) else {
                return Err(PeerRefusal::new(Reason::NotServing, "a part of the tree is being rebuilt"));
            };
            differ.push(differing(*node, &mine, theirs));
        }
        Ok(differ)
    }

    /// Compares lists of records, as many lists as fit into an answer.
    pub fn compare_lists(
        &self,
        from: NodeId,
        map: &ClusterMap,
        request: &CompareLists,
    ) -> Result<Vec<ItemsCompared>, PeerRefusal> {
        let CompareLists { tree, salt, lists, span } = request;
        self.enter(from, map, *tree, *salt)?;
        if let (Some(span), [(leaf, theirs)]) = (span, &lists[..]) {
            let compared = self.with_records_in(span, |records| {
                exchange::compare_in_order(records, *tree, *leaf, theirs, LIST_ALL, *salt)
            });
            return Ok(vec![compared.map_err(storage_error)?]);
        }
        let now = || self.clock.mono();
        let compared =
            self.with_records(|records| exchange::compare_lists(records, *tree, *salt, lists, &now));
        compared.map_err(storage_error)
    }

    /// Returns the records of the wanted keys, as many as fit into an answer. It leaves out records that are
    /// damaged or were deleted in the meantime.
    pub fn fetch_records(
        &self,
        from: NodeId,
        map: &ClusterMap,
        request: &FetchRecords,
    ) -> Result<PageBytes, PeerRefusal> {
        let FetchRecords { tree, salt, nodes, span } = request;
        self.enter(from, map, *tree, *salt)?;
        let prefix = schema::range_prefix(tree.partition, tree.keyspace).len();
        let mut page = PageBytes::default();
        let mut bytes = 0;
        for (node, wanted) in nodes {
            let mut wanted = wanted.clone();
            wanted.sort_unstable();
            let mut keys = Vec::new();
            let search = |records: &dyn Records| {
                records.each(*tree, *node, &mut |record| {
                    if wanted.binary_search(&record.key_fingerprint(*salt)).is_ok() {
                        keys.push(record.storage_key.clone());
                    }
                    keys.len() < wanted.len()
                })
            };
            let found = match span {
                Some(span) => self.with_records_in(span, search),
                None => self.with_records(search),
            };
            found.map_err(storage_error)?;
            for key in keys {
                let Ok(Some(copy)) = fetch::fetch(self.committer.storage(), &key) else { continue };
                bytes += key.len() + copy.bytes.len();
                if !page.entries.is_empty() && bytes > SCAN_PAGE_BYTES {
                    page.more = true;
                    return Ok(page);
                }
                page.entries.push((Bytes::copy_from_slice(&key[prefix..]), copy.bytes));
            }
        }
        Ok(page)
    }
}
