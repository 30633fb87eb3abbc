//! Quoral: a Dynamo-style leaderless quorum key-value database.
//!
//! These modules are the inside of the server. They are public only for its tests, examples and fuzz targets, and any
//! release may change them. Programs use the crate `quoral-client`, gRPC or the command line, which stay compatible.

#![forbid(unsafe_code)]

// Layers 0 to 3, whose root is `src/core.rs`.
pub use quoral_core::{
    antientropy, canary, feed, gossip, hinted, machine, quorum, rebalance, replica, ring, security, storage,
    telemetry, tombstone, types, version,
};

// Layer 4: requests, and messages on the network.
pub mod api;
pub mod frontend;
pub mod net;
pub mod proto;
pub mod rpc;
pub mod text;
pub mod wire;
// Layer 5: the running node.
pub mod node;
// Layer 6: the command line.
pub mod cli;
