//! Finds where a key is stored.

use std::ops::Deref;
use std::sync::Arc;

use super::layout::ClusterMap;
use super::transition::owners_version::OwnersVersion;
use super::transition::replicas::Replicas;
use crate::types::error::Invalid;
use crate::types::ids::{KeyspaceId, Nodes, PartitionId, TreeId};
use crate::types::key::Position;
use crate::types::policy::{Keyspace, Level};

/// A keyspace in a snapshot of the cluster map. Unlike a [`Keyspace`], it is cloned without an allocation.
#[derive(Debug, Clone)]
pub struct KeyspaceRef {
    map: Arc<ClusterMap>,
    index: usize,
}

impl KeyspaceRef {
    /// The keyspace with this name, if the map has one.
    pub fn named(map: &Arc<ClusterMap>, name: &str) -> Option<KeyspaceRef> {
        KeyspaceRef::find(map, |keyspace| keyspace.name == name)
    }

    fn find(map: &Arc<ClusterMap>, is_wanted: impl Fn(&Keyspace) -> bool) -> Option<KeyspaceRef> {
        let index = map.keyspaces.iter().position(is_wanted)?;
        Some(KeyspaceRef { map: map.clone(), index })
    }
}

impl Deref for KeyspaceRef {
    type Target = Keyspace;

    fn deref(&self) -> &Keyspace {
        &self.map.keyspaces[self.index]
    }
}

/// The keyspace of a request and the replicas of its key. All parts come from one snapshot of the cluster
/// map, so they agree with each other even if the map changes while the request runs.
#[derive(Debug, Clone)]
pub struct Route {
    /// The snapshot of the cluster map.
    pub map: Arc<ClusterMap>,
    /// The keyspace of the request.
    pub keyspace: KeyspaceRef,
    /// The key's position on the ring.
    pub position: Position,
    /// The partition that the key belongs to.
    pub partition: PartitionId,
    /// The owners of the partition, of which the request needs a quorum. There are two lists of them while the
    /// owners change.
    pub replicas: Replicas,
    /// The home replicas of the partition: the owners of all lists, in the order of the preference list.
    pub homes: Nodes,
}

impl Route {
    /// The keyspace and replicas of a partition key; `None` if the map has no keyspace of this name.
    pub fn find(map: Arc<ClusterMap>, keyspace: &str, partition_key: &[u8]) -> Option<Route> {
        let keyspace = KeyspaceRef::named(&map, keyspace)?;
        let position = Position::of(&keyspace.name, partition_key);
        let partition = map.partitions.of(position);
        let replicas = replicas_of(&map, &keyspace, partition);
        let homes = replicas.nodes();
        Some(Route { map, keyspace, position, partition, replicas, homes })
    }

    /// Does the same as [`Route::find`] for the keyspace with this id.
    pub fn of_key(map: Arc<ClusterMap>, keyspace: KeyspaceId, partition_key: &[u8]) -> Option<Route> {
        Route::find(map.clone(), &map.keyspace_by_id(keyspace)?.name, partition_key)
    }

    /// The replicas of another partition of the same keyspace, for a scan that goes through all partitions.
    pub fn in_partition(&self, partition: PartitionId) -> Route {
        let replicas = replicas_of(&self.map, &self.keyspace, partition);
        let homes = replicas.nodes();
        Route { partition, replicas, homes, ..self.clone() }
    }

    /// The route of the same request under another map. `None` if the keyspace was dropped in between.
    pub fn under(&self, map: Arc<ClusterMap>) -> Option<Route> {
        let is_same =
            |keyspace: &Keyspace| keyspace.id == self.keyspace.id && keyspace.name == self.keyspace.name;
        let keyspace = KeyspaceRef::find(&map, is_same)?;
        let replicas = replicas_of(&map, &keyspace, self.partition);
        let homes = replicas.nodes();
        Some(Route { map, keyspace, replicas, homes, ..self.clone() })
    }

    /// The number of owners that the partition has. While the number of replicas changes, some partitions have the
    /// keyspace's `n`, and others have the new number already.
    pub fn n(&self) -> u8 {
        self.replicas.owners.quorum.n
    }

    /// How many owners must answer a read that asks for this level.
    pub fn r(&self, level: Option<Level>) -> Result<u8, Invalid> {
        self.check("r", level)?;
        self.replicas.owners.r(level)
    }

    /// How many owners must acknowledge a write that asks for this level.
    pub fn w(&self, level: Option<Level>) -> Result<u8, Invalid> {
        self.check("w", level)?;
        self.replicas.owners.w(level)
    }

    /// Returns an error if a request asks for more replicas than any partition of the keyspace has.
    fn check(&self, field: &str, level: Option<Level>) -> Result<(), Invalid> {
        level.map(|level| level.resolve(field, self.keyspace.n.max(self.n()))).transpose()?;
        Ok(())
    }

    /// The version of the owners that this route names.
    pub fn owners(&self) -> OwnersVersion {
        self.replicas.version
    }

    /// The Merkle tree that covers the key.
    pub fn tree(&self) -> TreeId {
        TreeId { partition: self.partition, keyspace: self.keyspace.id }
    }
}

/// The owners of a partition. Each list of them has as many as its quorum counts.
fn replicas_of(map: &ClusterMap, keyspace: &Keyspace, partition: PartitionId) -> Replicas {
    let replicas = map.replicas(keyspace, partition).expect("the partition of a key is in the map");
    assert!(
        replicas.lists().all(|list| list.nodes.len() == usize::from(list.quorum.n)),
        "two quorums of a smaller set need not overlap"
    );
    replicas
}
