//! The other nodes of the cluster: connections to them, the greeting, and peer requests.
//!
//! Each node opens one connection to each other node, so there are two between each pair. A node sends its
//! requests on its own connection, and gets the answers on the same one. Two nodes connect like this:
//!
//! 1. [`links`] keeps the connection of this node to each other one. It connects to an address that
//!    [`addresses`] knows, and sends a greeting
//!    (`Hello`) with the ids of the cluster, the node and its disk. If it reaches no node at all, [`contacts`] looks
//!    for one.
//! 2. [`hello`] is the other side of that. It checks the greeting of another node, and accepts or refuses it.
//!    A second process may use the id of the other node. Both ends ask [`disks`] whether the other one has the
//!    present data directory of its node.
//! 3. [`ask`] sends a request on a connection that is up, and returns the answer. Requests of clients and
//!    all background jobs use it.
//!
//! Caveats:
//! - A connection that is up proves little: the other node may be too slow to answer. Each request has a
//!   time limit.
//! - If there is no answer, the other node may still have done what it was asked to do. [`ask::AskError`]
//!   says in which cases it surely has not.

pub mod addresses;
pub mod ask;
pub mod consents;
pub mod contacts;
pub mod disks;
mod ends;
pub mod hello;
pub mod last_contact;
pub mod links;
pub mod refusals;
pub mod rekey;
#[cfg(test)]
pub mod samples;
