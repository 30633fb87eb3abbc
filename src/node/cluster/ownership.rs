//! Decides whether this node may answer a request of another node about a key.
//!
//! Reads and writes of clients, pages of scans, and the purge of tombstones depend on quorums. They are
//! refused if the two nodes know different owners of the partition. Otherwise they might count different
//! replicas, and then two quorums need not have a node in common. Each such peer request says on which version of the
//! owners it is based.
//!
//! Anti-entropy is refused too if the two nodes know different owners of the partition. Suppose that a node was no
//! owner for a while. It was not asked when tombstones were purged, so its copy could bring back the records that
//! they had deleted. The owners' version says since when each node has been an owner.
//!
//! The restoring of damaged records needs no quorum: a record is restored when all other replicas have answered. So
//! it continues while the nodes learn of a new map one after the other. But this node accepts nothing from a node
//! that has no replica of the key by the map here.

use std::cmp::Ordering;
use std::sync::Arc;

use super::maps::Maps;
use crate::ring::layout::ClusterMap;
use crate::ring::preflist::{homes, is_home, replicas};
use crate::rpc::messages::{PeerRefusal, Reason};
use crate::rpc::service::Sender;
use crate::storage::schema::StoredKey;
use crate::types::ids::{KeyspaceId, NodeId, PartitionId, TreeId};
use crate::types::key::{Key, Position};
use crate::types::policy::Keyspace;

/// The role in which this node is asked about a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// As a home replica, for a client.
    Home,
    /// As a home replica, for another home replica that wants to make the two equal.
    Replica,
    /// As a fallback. If this node must store something, the value is the home replica for which it does
    /// that.
    Fallback(Option<NodeId>),
    /// In any role. Only operators ask like this.
    Any,
}

/// What this node owns, by its cluster map.
pub struct Ownership {
    me: NodeId,
    maps: Arc<Maps>,
}

fn dropped(id: KeyspaceId) -> PeerRefusal {
    PeerRefusal::stale_layout(format!("keyspace {id} was dropped"))
}

/// Refuses a peer request that serves a client if the two nodes know different owners of the partition.
fn check_owners(
    from: &Sender,
    map: &ClusterMap,
    keyspace: &Keyspace,
    partition: PartitionId,
) -> Result<(), PeerRefusal> {
    let Some(asked) = from.owners else { return check_layout(from, map) };
    if asked.last_added < map.usable_since(keyspace) {
        return Err(dropped(keyspace.id));
    }
    let known = map.owners_version(keyspace, partition).map(|known| known.epoch);
    match known.map(|known| asked.epoch.cmp(&known)) {
        Some(Ordering::Equal) => Ok(()),
        Some(Ordering::Less) => {
            Err(PeerRefusal::new(Reason::OwnersChanged, "the asking node has an older cluster map"))
        }
        Some(Ordering::Greater) | None => {
            Err(PeerRefusal::new(Reason::NotServing, "this node has an older cluster map"))
        }
    }
}

/// Refuses a peer request if the two nodes have different layout versions.
pub fn check_layout(from: &Sender, map: &ClusterMap) -> Result<(), PeerRefusal> {
    let theirs = from.layout_version;
    let mine = map.layout.version;
    match theirs == mine {
        true => Ok(()),
        false => Err(PeerRefusal::stale_layout(format!("layout version {theirs}, this node has {mine}"))),
    }
}

/// Refuses a peer request about a tree of which this node has no replica.
pub fn check_tree(map: &ClusterMap, me: NodeId, tree: TreeId) -> Result<(), PeerRefusal> {
    let TreeId { partition, keyspace } = tree;
    let Some(known) = map.keyspace_by_id(keyspace) else {
        return Err(PeerRefusal::stale_layout(format!("keyspace {keyspace} is not known here")));
    };
    check_partition(map, partition)?;
    match replicas(map, known, partition).contains(&me) {
        true => Ok(()),
        false => Err(PeerRefusal::stale_layout(format!("partition {partition} is not this node's"))),
    }
}

fn check_partition(map: &ClusterMap, partition: PartitionId) -> Result<(), PeerRefusal> {
    match u32::from(partition.0) < map.partitions.count() {
        true => Ok(()),
        false => Err(PeerRefusal::bad_request(format!("partition: {partition} is out of range"))),
    }
}

impl Ownership {
    /// Decides for the node `me`.
    pub fn new(me: NodeId, maps: Arc<Maps>) -> Ownership {
        Ownership { me, maps }
    }

    /// The stored form of a key, if this node may answer for it in this role.
    pub fn key(
        &self,
        from: &Sender,
        keyspace: KeyspaceId,
        key: Key,
        role: Role,
    ) -> Result<StoredKey, PeerRefusal> {
        let map = self.maps.current();
        let keyspace = self.keyspace(&map, keyspace)?;
        let partition = map.partitions.of(Position::of(&keyspace.name, key.partition_key()));
        match role {
            Role::Any => {}
            Role::Home => self.check_home(from, &map, keyspace, partition)?,
            Role::Replica => self.check_replicas(from, &map, keyspace, partition)?,
            Role::Fallback(home) => {
                check_owners(from, &map, keyspace, partition)?;
                let homes = homes(&map, keyspace, partition);
                if let Some(home) = home.filter(|home| *home == self.me || !homes.contains(home)) {
                    return Err(PeerRefusal::bad_request(format!(
                        "stand_in_for: {home} is not another home of partition {partition}"
                    )));
                }
            }
        }
        Ok(StoredKey::new(partition, keyspace.id, key))
    }

    /// The keyspace with this id. If the map has none, a newer map is fetched.
    pub fn keyspace<'a>(&self, map: &'a ClusterMap, id: KeyspaceId) -> Result<&'a Keyspace, PeerRefusal> {
        if map.has_dropped(id) {
            return Err(dropped(id));
        }
        map.keyspace_by_id(id).ok_or_else(|| {
            self.maps.suspect_stale();
            PeerRefusal::stale_layout(format!("keyspace {id} is not known here"))
        })
    }

    /// Refuses a peer request about a partition of which this node is no home replica, or if the two nodes know
    /// different owners.
    pub fn check_home_of(&self, from: &Sender, tree: TreeId) -> Result<(), PeerRefusal> {
        let map = self.maps.current();
        let keyspace = self.keyspace(&map, tree.keyspace)?;
        check_partition(&map, tree.partition)?;
        self.check_home(from, &map, keyspace, tree.partition)
    }

    /// Refuses a peer request for the hints of a partition if the two nodes know different owners.
    pub fn check_fallback_of(&self, from: &Sender, tree: TreeId) -> Result<(), PeerRefusal> {
        let map = self.maps.current();
        let keyspace = self.keyspace(&map, tree.keyspace)?;
        check_partition(&map, tree.partition)?;
        check_owners(from, &map, keyspace, tree.partition)
    }

    fn check_home(
        &self,
        from: &Sender,
        map: &ClusterMap,
        keyspace: &Keyspace,
        partition: PartitionId,
    ) -> Result<(), PeerRefusal> {
        check_owners(from, map, keyspace, partition)?;
        match is_home(map, keyspace, partition, self.me) {
            true => Ok(()),
            false => Err(PeerRefusal::stale_layout(format!("partition {partition} is not this node's"))),
        }
    }

    /// Refuses a peer request unless both nodes are replicas by the map here.
    fn check_replicas(
        &self,
        from: &Sender,
        map: &ClusterMap,
        keyspace: &Keyspace,
        partition: PartitionId,
    ) -> Result<(), PeerRefusal> {
        let replicas = replicas(map, keyspace, partition);
        match [self.me, from.node].into_iter().find(|node| !replicas.contains(node)) {
            None => Ok(()),
            Some(other) => Err(PeerRefusal::stale_layout(format!(
                "node {other} has no replica of partition {partition}, by the map here"
            ))),
        }
    }
}
