//! The cluster as this node sees it: the cluster map, the votes on the next map, which nodes are alive, and
//! which node owns which key.
//!
//! The *cluster map* has the members, the keyspaces and the layout, which says on which nodes the data is.
//! Each map has a version, and all nodes with the same version have the same map. *Gossip* finds out which
//! nodes are alive. The two are separate: a node that is dead stays in the map and keeps its data.
//!
//! - [`maps`] holds the map of this node. When gossip reports that another node has a newer one, it fetches
//!   that.
//! - [`decrees`] proposes a new map, for example with another keyspace, and gives this node's votes on the
//!   proposals of others. `src/ring/decree.rs` has the protocol.
//! - [`gossip`] runs the gossip protocol (`src/gossip/membership.rs`). `speaker.rs` finds out the address
//!   under which this node gossips.
//! - [`upgrades`] raises the level of the cluster when all nodes run a newer release.
//! - [`absence`] keeps an old map from telling a client that a keyspace does not exist.
//! - [`ownership`] decides whether this node may answer a request of another node about a key.
//!
//! Caveat: for a short time after a change, some nodes have the new map and others the old one. Each request
//! works with one map from its beginning to its end, and two nodes with different layouts refuse each other's
//! reads and writes.
//!
//! # A change of the map
//!
//! 1. A new, changed or dropped keyspace changes the newest map (`src/ring/keyspaces.rs`).
//! 2. `src/node/cluster/decrees.rs` proposes the changed map to all members. `src/ring/decree.rs` is the vote:
//!    for each version of the map, only one proposal can win. If another one wins, the change is tried again on
//!    that map.
//! 3. `src/node/cluster/maps.rs` stores the new map, puts it into effect, and sends it to the other nodes.
//! 4. `src/node/maintenance/keyspaces.rs` deletes the records of dropped keyspaces.
//!
//! The level rises in the same way, when `src/ring/upgrade.rs` finds all nodes ready. Each node then notes in its data directory that
//! older releases can't read it, before it stores the map.

pub mod absence;
pub mod backups;
pub mod decrees;
pub mod founding;
pub mod gossip;
pub mod maps;
pub mod ownership;
pub mod site_marks;
pub mod speaker;
pub mod upgrades;
