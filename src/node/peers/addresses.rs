//! Knows at which addresses the other nodes may be found.
//!
//! The cluster map has an address for each node. When a node gets a new address, it changes the map itself
//! (`src/node/lifecycle/own_address.rs`). But when several nodes get new addresses at once, they can't reach each
//! other to change the map. Then the addresses in the bootstrap list of the configuration help: it is enough if
//! the nodes find a majority by it. So both are tried in turn, first the one in the map.
//!
//! A node that has joined later has no such list, but `bootstrap.join`. That has addresses without ids, so the node asks
//! who answers there (`src/node/peers/contacts.rs`), and adds the answer to the list.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;

use crate::ring::layout::ClusterMap;
use crate::types::ids::NodeId;

/// The addresses that this node's configuration has for other nodes, as `host:port`.
#[derive(Debug, Default)]
pub struct ListedAddresses(Mutex<BTreeMap<NodeId, String>>);

impl ListedAddresses {
    /// Takes the addresses from the bootstrap list.
    pub fn new(listed: impl IntoIterator<Item = (NodeId, String)>) -> ListedAddresses {
        ListedAddresses(Mutex::new(listed.into_iter().collect()))
    }

    /// Adds the address at which a node was found. It takes the place of an earlier one.
    pub fn add(&self, node: NodeId, address: String) {
        self.0.lock().insert(node, address);
    }

    /// The addresses at which a member of the cluster may be found, in the order in which they are tried. Empty if
    /// the node is no member.
    pub fn of(&self, map: &ClusterMap, node: NodeId) -> Vec<String> {
        let Some(member) = map.member(node) else { return Vec::new() };
        let listed = self.0.lock().get(&node).filter(|listed| **listed != member.address).cloned();
        std::iter::once(member.address.clone()).chain(listed).collect()
    }

    /// All addresses at which the members other than `me` may be found.
    pub fn of_others(&self, map: &ClusterMap, me: NodeId) -> BTreeSet<String> {
        let others = map.layout.members.iter().map(|member| member.id).filter(|id| *id != me);
        others.flat_map(|id| self.of(map, id)).collect()
    }
}
