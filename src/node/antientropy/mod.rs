//! Anti-entropy: makes the replicas equal in the background (see `src/antientropy/mod.rs` for the protocol).
//!
//! Each node keeps a Merkle tree for each keyspace in each partition that it stores. Of each pair of nodes,
//! the one with the lower id compares the trees that both have, and exchanges the records that differ.
//!
//! - [`schedule`] compares this node's trees with those of each peer, again and again. A comparison of all
//!   trees with one peer is a *pass*.
//! - [`exchange`] makes one tree equal on two nodes. Both use [`own`], which reads the trees and records of
//!   this node. [`pages`] fetches and sends the records that differ.
//! - [`answers`] answers the requests of peers about trees, when they make a pass or an exchange.
//! - [`runs`] makes passes at once, because an operator has asked for a repair.
//! - [`refill`] gets back the records of a lost disk. It takes them from every other home replica.
//!
//! Caveats:
//! - A node makes one pass at a time. A repair or a refill waits until the scheduled pass has ended.
//! - A tree is exchanged with one other node at a time, because two exchanges would send the same records
//!   twice. The second node tries again later.
//! - An exchange gives way to clients only while it finds no missed writes (`src/antientropy/pace.rs`). Otherwise clients' writes
//!   may wait behind one page at a time.
//!
//! Each write updates the trees (`src/antientropy/forest.rs`). The decisions are in `src/antientropy/pass.rs` and
//! `src/antientropy/exchange.rs`. A record that arrives is merged like that of any write (`src/replica/apply.rs`).

pub mod answers;
pub mod exchange;
pub mod own;
pub mod pages;
pub mod refill;
pub mod runs;
pub mod schedule;
mod unpaged;
