//! What the cluster map says about one node and one keyspace in one partition.

use super::assignment::{Assignment, Owner, Phase};
use super::quorum::Quorum;
use crate::types::ids::{MapVersion, NodeId};

/// What a node has to do with a partition, by its cluster map.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Part {
    /// Nothing: the node neither owns nor copies the partition.
    Nothing,
    /// The node copies, and counts for no request.
    Copies,
    /// The node is in the new list of a joint phase, but not in the old one.
    Joins,
    /// The node is in the old list of a joint phase, but not in the new one.
    Leaves,
    /// The node is an owner, and in a joint phase it stays one.
    Owns,
}

/// An owner from which a node can take data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Source {
    /// The owner.
    pub node: NodeId,
    /// The version since which it has been an owner.
    pub since: MapVersion,
}

/// What the cluster map says about one node and one keyspace in one partition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stake {
    /// The version of the map.
    pub map: MapVersion,
    /// The epoch of the partition.
    pub epoch: MapVersion,
    /// The joint phase in which the present owners took over.
    pub taken_over: MapVersion,
    /// In which version a node last became an owner, or began to copy (see [`Assignment::last_added`]).
    pub last_added: MapVersion,
    /// Whether the partition is in the joint phase.
    pub is_joint: bool,
    /// What the node has to do with the partition.
    pub part: Part,
    /// Since which version the node has owned or copied the partition. `None` if it does neither.
    pub since: Option<MapVersion>,
    /// The owners without this node. In a joint phase: the old owners.
    pub sources: Vec<Source>,
    /// With how many owners a node must compare, so that it meets every completed write.
    pub needed: usize,
    /// The map version that counts as the beginning of the keyspace.
    pub born: MapVersion,
}

impl Stake {
    /// What a cluster map with this version and assignment says about the node with the index `me`. `quorum` is
    /// that of the present owners, and `id` gives the node with an index.
    pub fn of(
        map: MapVersion,
        assignment: &Assignment,
        quorum: Quorum,
        me: u16,
        born: MapVersion,
        id: impl Fn(u16) -> NodeId,
    ) -> Stake {
        let since = assignment.since(me);
        let is_in = |owners: &[Owner]| owners.iter().any(|owner| owner.node == me);
        let is_owner = is_in(&assignment.owners);
        let part = match &assignment.phase {
            _ if since.is_none() => Part::Nothing,
            Phase::Joint(next) if is_owner && !is_in(next) => Part::Leaves,
            _ if is_owner => Part::Owns,
            Phase::Joint(_) => Part::Joins,
            Phase::Steady | Phase::Copying(_) => Part::Copies,
        };
        let others = assignment.owners.iter().filter(|owner| owner.node != me);
        Stake {
            map,
            epoch: assignment.epoch,
            taken_over: assignment.taken_over,
            last_added: assignment.last_added(),
            is_joint: assignment.is_joint(),
            part,
            since,
            sources: others.map(|owner| Source { node: id(owner.node), since: owner.since }).collect(),
            needed: quorum.sources(),
            born,
        }
    }

    /// Whether the node counts for requests of clients.
    pub fn counts(&self) -> bool {
        matches!(self.part, Part::Joins | Part::Leaves | Part::Owns)
    }

    /// Whether the node has the same to do with its copy under both maps.
    pub fn is_like(&self, other: &Stake) -> bool {
        (self.epoch, self.since, self.part, &self.sources)
            == (other.epoch, other.since, other.part, &other.sources)
    }
}

/// A request to an owner about its data. Its answer is stored only if [`super::partition_copy::PartitionCopy::accepts`] it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket {
    /// The owner that is asked.
    pub source: Source,
    /// The epoch of the node that asks.
    pub epoch: MapVersion,
    /// The version since which the node that asks has owned or copied the partition.
    pub since: MapVersion,
}

/// Why a node does not answer a peer request about a partition copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The node that asks has an older map. It must take the newer one, and begin its request again.
    #[error("the asking node has an older cluster map")]
    AskerIsBehind,
    /// This node has an older map. It must take the newer one before it answers.
    #[error("this node has an older cluster map")]
    IsBehind,
    /// This node does not count for requests of the partition.
    #[error("this node is no owner of the partition")]
    NoOwner,
    /// This node must first hand on and delete an outdated copy, or wait for a newer map after the loss of its
    /// disk.
    #[error("this node must first delete an outdated copy of the partition")]
    NotReady,
    /// This node lacks data, so it takes writes but answers no reads.
    #[error("this node lacks some records of the partition")]
    Incomplete,
}
