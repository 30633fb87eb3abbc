//! What a reader needs to know of one cluster map.

use std::collections::{BTreeMap, BTreeSet};

use crate::ring::layout::ClusterMap;
use crate::ring::transition::quorum::Quorum;
use crate::ring::transition::replicas::Replicas;
use crate::types::ids::{MapVersion, NodeId, PartitionId};
use crate::types::policy::Keyspace;

/// The nodes that have one partition.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Holders {
    /// Those that count for requests.
    pub replicas: Replicas,
    /// These and the nodes that copy, each with the version since which it has had its copy.
    pub since: BTreeMap<NodeId, MapVersion>,
}

/// The members, and the holders of the partitions that a reader wants.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Topology {
    pub map: MapVersion,
    pub members: BTreeSet<NodeId>,
    pub partitions: BTreeMap<PartitionId, Holders>,
}

impl Topology {
    /// With `only`, the reader wants a single partition.
    pub fn of(map: &ClusterMap, keyspace: &Keyspace, only: Option<PartitionId>) -> Topology {
        let members = &map.layout.members;
        let holders = |partition| {
            let assignment = map.layout.owners.assignment(keyspace, partition)?;
            let since = assignment
                .nodes()
                .filter_map(|at| Some((members[usize::from(at)].id, assignment.since(at)?)));
            Some((
                partition,
                Holders { since: since.collect(), replicas: map.replicas(keyspace, partition)? },
            ))
        };
        let wanted = map.partitions.all().filter(|partition| only.is_none_or(|only| only == *partition));
        let members = members.iter().map(|member| member.id).collect();
        Topology { map: map.version, members, partitions: wanted.filter_map(holders).collect() }
    }
}

/// So many owners of a list have each acknowledged write among them, and each version that a lookup has returned.
pub fn owners_for_mark(Quorum { n, r, w }: Quorum) -> u8 {
    (n - w + 1).max(owners_for_get(Quorum { n, r, w }))
}

/// A read of so many owners of a list returns nothing older than the one before. Fewer than `min(r, w)` may all have slept through a
/// change of the owners (rule 5 of `src/ring/transition/mod.rs`).
pub fn owners_for_get(Quorum { n, r, w }: Quorum) -> u8 {
    (n / 2 + 1).max(r.min(w))
}
