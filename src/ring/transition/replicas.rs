//! Which replicas a request needs.
//!
//! Usually there is one list of owners. In the joint phase there are two, and a request needs its quorum in both. A
//! node that stands in both lists counts in both. This file takes the lists from the cluster map, in the form in which
//! `src/quorum/put.rs` and `src/quorum/read.rs` need them.
//!
//! Each request between nodes carries the version of the owners (see [`Replicas::version`]). If the epochs of two
//! nodes differ, the one that is behind takes the newer map first.

use super::assignment::Owner;
use super::owners_version::OwnersVersion;
use super::quorum::Quorum;
use super::stake::Stake;
use super::tables::Owners;
use crate::ring::layout::ClusterMap;
use crate::types::error::Invalid;
use crate::types::ids::{NodeId, Nodes, PartitionId, TreeId};
use crate::types::policy::{Keyspace, Level};

/// A list of owners, of which a request needs a quorum.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct OwnerList {
    /// The owners in order of preference.
    pub nodes: Nodes,
    /// How many of them requests need, if a request does not say otherwise.
    pub quorum: Quorum,
}

impl OwnerList {
    /// How many of these owners must answer a read that asks for this level. A request that names a number above the
    /// length of this list needs all of its owners: while `n` changes, the two lists have different lengths.
    pub fn r(&self, level: Option<Level>) -> Result<u8, Invalid> {
        level.map_or(Ok(self.quorum.r), |level| self.resolve("r", level))
    }

    /// How many of these owners must acknowledge a write that asks for this level.
    pub fn w(&self, level: Option<Level>) -> Result<u8, Invalid> {
        level.map_or(Ok(self.quorum.w), |level| self.resolve("w", level))
    }

    /// How many of these owners must hold what a read returns, if it asks `r` of them. Without this, a change of owners
    /// could lose what a get has returned.
    pub fn holders(&self, r: u8) -> u8 {
        self.quorum.holders(r)
    }

    fn resolve(&self, field: &str, level: Level) -> Result<u8, Invalid> {
        let n = self.quorum.n;
        match level {
            Level::Count(count) if count > n.into() => Ok(n),
            level => level.resolve(field, n),
        }
    }
}

/// The replicas of a partition that a request needs.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Replicas {
    /// The version of the owners, which each message of the request carries.
    pub version: OwnersVersion,
    /// The owners. In the joint phase: the old ones.
    pub owners: OwnerList,
    /// The new owners, in the joint phase only.
    pub second: Option<OwnerList>,
}

impl Replicas {
    /// The lists of which the request needs a quorum each. It needs this for reads, writes, pages of scans, and when it
    /// asks for earlier outcomes of a request id.
    pub fn lists(&self) -> impl Iterator<Item = &OwnerList> {
        std::iter::once(&self.owners).chain(&self.second)
    }

    /// The owners of all lists, each once.
    pub fn nodes(&self) -> Nodes {
        let mut nodes = Nodes::new();
        for node in self.lists().flat_map(|list| &list.nodes) {
            if !nodes.contains(node) {
                nodes.push(*node);
            }
        }
        nodes
    }
}

/// Who must agree to a purge of tombstones, and to which version of the owners that refers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PurgeVoters {
    /// All nodes that own or copy the partition.
    pub nodes: Vec<NodeId>,
    /// The version of the owners. `PartitionCopy::check_purge` compares it on each of these nodes.
    pub version: OwnersVersion,
}

impl ClusterMap {
    /// The replicas that requests for a partition need. `None` if the map has no such partition or keyspace.
    pub fn replicas(&self, keyspace: &Keyspace, partition: PartitionId) -> Option<Replicas> {
        let version = self.owners_version(keyspace, partition)?;
        let at = usize::from(partition.0);
        let list = |nodes: Nodes| OwnerList { quorum: self.quorum(keyspace, nodes.len()), nodes };
        // Each request comes here, so no `Assignment` is made or copied.
        match &self.layout.owners {
            Owners::First(lists) => {
                let first = lists.get(at)?.iter().take(keyspace.n.into());
                let owners = list(first.map(|node| self.id_of(*node)).collect());
                Some(Replicas { version, owners, second: None })
            }
            Owners::Tables(_) => {
                let assignment = self.layout.owners.table_of(keyspace.id)?.partitions.get(at)?;
                let list =
                    |owners: &[Owner]| list(owners.iter().map(|owner| self.id_of(owner.node)).collect());
                Some(Replicas {
                    version,
                    owners: list(&assignment.owners),
                    second: assignment.second().map(list),
                })
            }
        }
    }

    /// Who must agree before tombstones of this tree are purged. `None` if nothing may be purged now.
    pub fn purge_voters(&self, tree: TreeId) -> Option<PurgeVoters> {
        let keyspace = self.keyspace_by_id(tree.keyspace)?;
        let assignment = self.layout.owners.assignment(keyspace, tree.partition)?;
        let nodes = assignment.nodes().map(|node| self.id_of(node)).collect();
        let version = self.assignment_version(keyspace, tree.partition)?;
        (!assignment.is_joint()).then_some(PurgeVoters { nodes, version })
    }

    /// What this map says about a node and its copy of a tree. `None` if the map has no such partition or keyspace, or
    /// if the node is no member.
    pub fn stake(&self, node: NodeId, tree: TreeId) -> Option<Stake> {
        let keyspace = self.keyspace_by_id(tree.keyspace)?;
        let assignment = self.layout.owners.assignment(keyspace, tree.partition)?;
        let quorum = self.quorum(keyspace, assignment.owners.len());
        let created = self.layout.owners.created(keyspace.id);
        let me = self.layout.index(node)?;
        let mut stake = Stake::of(self.version, &assignment, quorum, me, created, |at| self.id_of(at));
        // The pages come from the first source, and bytes between zones are slower and are paid for.
        let zone_of = |node: NodeId| self.member(node).map(|member| &member.zone);
        stake.sources.sort_by_key(|source| zone_of(source.node) != zone_of(node));
        Some(stake)
    }

    fn id_of(&self, index: u16) -> NodeId {
        self.layout.members[usize::from(index)].id
    }
}
