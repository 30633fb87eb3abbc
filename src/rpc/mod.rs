//! How the nodes of a cluster talk to each other.
//!
//! A node asks another one through a [`link`], which keeps one connection to it. On the other node,
//! [`service`] reads the questions, and that node answers them. The questions and their answers are the typed
//! values of [`messages`]: for example, to store a record, to send one, or to compare a Merkle tree.
//!
//! No code outside this module uses the protobuf messages between nodes.

mod checksum;
mod limits;
pub mod link;
pub mod messages;
pub mod service;
#[cfg(test)]
mod slow_tests;
