//! Says which proofs a node must find, by one cluster map. Of two home replicas, the one with the lower id has this duty.
//!
//! There is a proof for each peer, partition and keyspace, which can be millions. Keyspaces with the same home replicas share one
//! list of peers and partitions here, so the size and the work grow with the sum of keyspaces and partitions, not with their product.

use std::collections::{BTreeMap, BTreeSet};

use crate::ring::layout::ClusterMap;
use crate::ring::preflist::{homes, with_same_homes};
use crate::types::ids::{KeyspaceId, NodeId, PartitionId, TreeId};
use crate::types::time::WallMs;

/// A peer, and a partition of which both nodes are home replicas.
pub type Pair = (NodeId, PartitionId);

/// The proofs that one node must find. The default is none.
#[derive(Debug, Default)]
pub struct Duties {
    groups: Vec<Group>,
    /// For each keyspace, an index into `groups`.
    group_of: BTreeMap<KeyspaceId, usize>,
}

/// The proofs of one peer and partition.
#[derive(Debug, Clone, Copy, Default)]
pub struct Needs {
    /// How many keyspaces need a proof of their tree.
    pub trees: usize,
    /// The oldest proof of the other keyspaces.
    pub oldest_whole: Option<WallMs>,
}

/// Keyspaces with the same home replicas.
#[derive(Debug)]
struct Group {
    keyspaces: usize,
    pairs: BTreeSet<Pair>,
}

impl Duties {
    /// The duties of the node `me`.
    pub fn of(map: &ClusterMap, me: NodeId) -> Duties {
        let mut duties = Duties::default();
        for (index, keyspaces) in with_same_homes(map).into_iter().enumerate() {
            let mut pairs = BTreeSet::new();
            for partition in map.partitions.all() {
                let homes = homes(map, keyspaces[0], partition);
                if homes.contains(&me) {
                    pairs.extend(homes.into_iter().filter(|peer| *peer > me).map(|peer| (peer, partition)));
                }
            }
            duties.group_of.extend(keyspaces.iter().map(|keyspace| (keyspace.id, index)));
            duties.groups.push(Group { keyspaces: keyspaces.len(), pairs });
        }
        duties
    }

    /// Whether the node must prove that its tree is equal to that of `peer`.
    pub fn contains(&self, peer: NodeId, tree: TreeId) -> bool {
        let group = self.group_of.get(&tree.keyspace);
        group.is_some_and(|group| self.groups[*group].pairs.contains(&(peer, tree.partition)))
    }

    /// The trees of a keyspace that the node must prove equal to those of `peer`.
    pub fn trees(&self, peer: NodeId, keyspace: KeyspaceId) -> impl Iterator<Item = TreeId> {
        let with_peer = (peer, PartitionId(0))..=(peer, PartitionId(u16::MAX));
        let pairs = self.group_of.get(&keyspace).map(|group| self.groups[*group].pairs.range(with_peer));
        pairs.into_iter().flatten().map(move |&(_, partition)| TreeId { partition, keyspace })
    }

    /// What is needed for each peer and partition, if the keyspaces in `whole` were proved as a whole at these times.
    pub fn needs(&self, whole: &BTreeMap<(NodeId, KeyspaceId), WallMs>) -> BTreeMap<Pair, Needs> {
        let mut of_groups: BTreeMap<(usize, NodeId), (usize, WallMs)> = BTreeMap::new();
        for (&(peer, keyspace), &at) in whole {
            if let Some(&group) = self.group_of.get(&keyspace) {
                let (count, oldest) = of_groups.entry((group, peer)).or_insert((0, at));
                *count += 1;
                *oldest = at.min(*oldest);
            }
        }
        let mut all: BTreeMap<Pair, Needs> = BTreeMap::new();
        for (index, group) in self.groups.iter().enumerate() {
            for pair in &group.pairs {
                let needs = all.entry(*pair).or_default();
                let proved = of_groups.get(&(index, pair.0));
                needs.trees += group.keyspaces - proved.map_or(0, |(count, _)| *count);
                needs.oldest_whole = needs.oldest_whole.into_iter().chain(proved.map(|(_, at)| *at)).min();
            }
        }
        all
    }

    /// The duties that `next` does not have any more.
    pub fn ended_by(&self, next: &Duties) -> Vec<(NodeId, TreeId)> {
        let mut by_groups: BTreeMap<(usize, Option<usize>), Vec<Pair>> = BTreeMap::new();
        let mut ended = Vec::new();
        for (&keyspace, &old) in &self.group_of {
            let new = next.group_of.get(&keyspace).copied();
            let pairs = by_groups.entry((old, new)).or_insert_with(|| {
                let stays = |pair: &Pair| new.is_some_and(|new| next.groups[new].pairs.contains(pair));
                self.groups[old].pairs.iter().copied().filter(|pair| !stays(pair)).collect()
            });
            ended.extend(pairs.iter().map(|&(peer, partition)| (peer, TreeId { partition, keyspace })));
        }
        ended
    }
}
