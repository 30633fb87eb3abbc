//! Lists the Merkle trees that two nodes both have, so that they can compare them.

use std::collections::BTreeSet;

use crate::ring::layout::ClusterMap;
use crate::ring::preflist::{homes, replicas};
use crate::types::ids::{KeyspaceId, NodeId, PartitionId, TreeId};
use crate::types::policy::Conflicts;

/// Which trees a repair compares. The default is all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Selection {
    /// If given, only the trees of this keyspace are compared.
    pub keyspace: Option<KeyspaceId>,
    /// If given, only the trees of this partition are compared.
    pub partition: Option<PartitionId>,
}

/// A Merkle tree that two nodes both have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SharedTree {
    /// The id of the tree.
    pub tree: TreeId,
    /// The conflict policy of the tree's keyspace.
    pub conflicts: Conflicts,
    /// Whether the progress of the repair counts the tree already. A tree that must be compared again is
    /// counted once.
    pub is_counted: bool,
}

/// Each tree comes with its home replicas.
fn selected(
    map: &ClusterMap,
    selection: Selection,
    is_wanted: impl Fn(KeyspaceId) -> bool,
) -> impl Iterator<Item = (SharedTree, Vec<NodeId>)> {
    let is_selected = move |id| is_wanted(id) && selection.keyspace.is_none_or(|only| only == id);
    map.keyspaces.iter().filter(move |of| is_selected(of.id)).flat_map(move |keyspace| {
        let partitions =
            map.partitions.all().filter(move |id| selection.partition.is_none_or(|only| only == *id));
        partitions.map(move |partition| {
            let tree = TreeId { partition, keyspace: keyspace.id };
            (
                SharedTree { tree, conflicts: keyspace.conflicts, is_counted: false },
                homes(map, keyspace, partition),
            )
        })
    })
}

/// The trees of which this node is the only home replica. No comparison meets them.
pub fn unshared_trees(map: &ClusterMap, me: NodeId, selection: Selection) -> impl Iterator<Item = TreeId> {
    selected(map, selection, |_| true).filter(move |(_, homes)| *homes == [me]).map(|(of, _)| of.tree)
}

/// The trees of which both nodes are home replicas, by a cluster map. Nodes that still copy a partition are left
/// out, because they get its records in pages.
///
/// The list of each node begins at another tree. If several nodes go through their lists at the same time,
/// they seldom bring the same record to the same replica.
pub fn shared_trees(map: &ClusterMap, me: NodeId, peer: NodeId, selection: Selection) -> Vec<SharedTree> {
    shared_of(map, me, peer, selected(map, selection, |_| true))
}

/// All [`shared_trees`] but those of some keyspaces, which cost nothing here.
pub fn shared_trees_except(
    map: &ClusterMap,
    me: NodeId,
    peer: NodeId,
    left_out: &BTreeSet<KeyspaceId>,
) -> Vec<SharedTree> {
    shared_of(map, me, peer, selected(map, Selection::default(), |id| !left_out.contains(&id)))
}

fn shared_of(
    map: &ClusterMap,
    me: NodeId,
    peer: NodeId,
    trees: impl Iterator<Item = (SharedTree, Vec<NodeId>)>,
) -> Vec<SharedTree> {
    let mut all: Vec<_> = trees
        .filter(|(_, homes)| homes.contains(&me) && homes.contains(&peer))
        .map(|(tree, _)| tree)
        .collect();
    let members = &map.layout.members;
    let before = members.iter().filter(|member| member.id < me).count();
    let begin = all.len() * before / members.len().max(1);
    all.rotate_left(begin);
    all
}

/// Whether both nodes own or copy a tree, by a cluster map.
pub fn is_shared(map: &ClusterMap, me: NodeId, peer: NodeId, tree: TreeId) -> bool {
    map.keyspace_by_id(tree.keyspace).is_some_and(|keyspace| {
        let replicas = replicas(map, keyspace, tree.partition);
        replicas.contains(&me) && replicas.contains(&peer)
    })
}
