//! Quoral: a Dynamo-style leaderless quorum key-value database.
//!
//! These modules are the inside of the server. They are public only for its tests, examples and fuzz targets, and any
//! release may change them. Programs use the crate `quoral-client`, gRPC or the command line, which stay compatible.

#![forbid(unsafe_code)]

pub use quoral_frontend::*;

pub mod mailbox;
pub mod node;
pub mod rpc;
