//! Cluster maps for tests.

use super::keyspaces::{Edit, KeyspaceChange, Next};
use super::layout::{ClusterMap, Member};
use super::partition::Partitions;
use crate::types::ids::NodeId;

/// The first map of a cluster with 16 partitions and the nodes 1 to `nodes`, each in a zone of its own.
pub fn map(nodes: u64) -> ClusterMap {
    let member = |id: u64| Member {
        id: NodeId(id),
        name: format!("n{id}"),
        zone: format!("z{id}"),
        weight: 1,
        address: format!("n{id}:7401"),
    };
    let partitions = Partitions::new(16).expect("a power of two");
    ClusterMap::bootstrap("c", partitions, (1..=nodes).map(member).collect()).expect("valid")
}

/// The map after a change of the keyspaces, as if all members had heard of it at once.
pub fn changed(map: &ClusterMap, change: KeyspaceChange) -> ClusterMap {
    heard(proposed(map, change))
}

/// The same map, as if all members had heard of its changes.
pub fn heard(mut map: ClusterMap) -> ClusterMap {
    map.plans.notices.clear();
    map
}

/// The map that makes a change of the keyspaces.
pub fn proposed(map: &ClusterMap, change: KeyspaceChange) -> ClusterMap {
    match Edit::new(change, None).next(map) {
        Ok(Next::Propose(map, _)) => map,
        other => panic!("{other:?}"),
    }
}
