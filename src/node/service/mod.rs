//! The entrance to the node: everything that clients, operators and other nodes may ask of it.
//!
//! `src/api` and `src/rpc` declare what can be asked, as traits. The files here implement these traits. So
//! the network code needs to know nothing about the rest of the node.
//!
//! - [`clients`] serves the requests of clients. It asks `src/node/admission` whether there is room for a
//!   request, lets `src/node/requests` run it, and counts the result in the metrics.
//! - [`operators`] answers the questions of operators, for example for `quoral status`, and changes
//!   keyspaces.
//! - [`users`] changes users and their rights.
//! - [`repair`] repairs the whole cluster for an operator. It asks each node to do its part.
//! - [`standing`] finds out how well the replicas agree, and which problems the nodes have.
//! - [`workers`] says what the background jobs do, and why they wait.
//! - [`peers`] answers the questions of other nodes. It checks that the node may ask, and that this node owns
//!   the key. [`replica`] then reads or writes the record.
//!
//! Caveats:
//! - An operator's question waits only a short time for each other node. A node that does not answer is shown
//!   as such, so the answer may have gaps.
//! - A write that another node has forwarded counts like the write of a client. So it can be refused because
//!   of too much load on this node.

pub mod cas;
mod changes;
pub mod clients;
pub mod feed;
pub mod operators;
mod page;
pub mod peers;
pub mod repair;
pub mod replica;
pub mod standing;
mod top;
pub mod users;
pub mod workers;
