//! Names the owners of a partition that a request between two nodes is based on.
//!
//! Two nodes may have different cluster maps for a moment. That does no harm to a peer request about a partition whose
//! owners are the same in both maps. So a peer request does not name the version of the map, but that of the owners.

use serde::{Deserialize, Serialize};

use crate::ring::layout::ClusterMap;
use crate::types::ids::{MapVersion, PartitionId, TreeId};
use crate::types::policy::Keyspace;

use super::tables::Owners;

/// The version of the owners of one partition. Two nodes with the same version agree on who owns the partition, who
/// copies it, and since when.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OwnersVersion {
    /// The epoch of the partition: the map version in which other nodes last began to count for requests.
    pub epoch: MapVersion,
    /// The map version in which a node last became an owner, or began to copy. The drop of a kept keyspace counts too.
    pub last_added: MapVersion,
}

impl OwnersVersion {
    /// The oldest map that knows these owners.
    pub fn known_since(self) -> MapVersion {
        self.epoch.max(self.last_added)
    }
}

impl ClusterMap {
    /// The version of the owners of a partition. `None` if the map has no such partition or keyspace.
    pub fn owners_version(&self, keyspace: &Keyspace, partition: PartitionId) -> Option<OwnersVersion> {
        let version = self.assignment_version(keyspace, partition)?;
        Some(OwnersVersion { last_added: version.last_added.max(self.usable_since(keyspace)), ..version })
    }

    /// The same without regard to a drop. A node's copy of a partition knows only this one.
    pub(super) fn assignment_version(
        &self,
        keyspace: &Keyspace,
        partition: PartitionId,
    ) -> Option<OwnersVersion> {
        let at = usize::from(partition.0);
        match &self.layout.owners {
            // Until the first change, all partitions have the version of the layout.
            Owners::First(lists) => {
                let version = MapVersion(self.layout.version.0);
                lists.get(at).map(|_| OwnersVersion { epoch: version, last_added: version })
            }
            Owners::Tables(_) => {
                let assignment = self.layout.owners.table_of(keyspace.id)?.partitions.get(at)?;
                Some(OwnersVersion { epoch: assignment.epoch, last_added: assignment.last_added() })
            }
        }
    }

    /// The version of the owners of a tree. `None` if the map has no such partition or keyspace.
    pub fn owners_of(&self, tree: TreeId) -> Option<OwnersVersion> {
        self.owners_version(self.keyspace_by_id(tree.keyspace)?, tree.partition)
    }
}
