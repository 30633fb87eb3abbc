//! What each fuzz target does with its input. It runs the functions that a node runs on bytes from outside.
//!
//! A target accepts any bytes, and panics only if the database has a bug. `tests/rooms/fuzz_corpora` includes this
//! module too, and runs it on all inputs in the corpora.
//!
//! There is one file for each target. [`parts`] splits an input with several parts, [`checks`] has what several targets
//! check, and [`secure`] has the key of a node. The targets add the checksums, because a fuzzer can't guess them.

pub mod checks;
pub mod client_requests;
pub mod configs;
pub mod connections;
pub mod contexts;
pub mod credentials;
pub mod datagrams;
pub mod dynamodb;
pub mod hints;
pub mod partiql;
pub mod parts;
pub mod peer_messages;
pub mod records;
pub mod redis;
pub mod secure;

use quoral::types::ids::{Incarnation, NodeId};

/// The function of a target. It gets the input.
pub type Run = fn(&[u8]);

/// The targets by name.
pub const TARGETS: [(&str, Run); 12] = [
    ("records", records::run),
    ("peer_messages", peer_messages::run),
    ("client_requests", client_requests::run),
    ("contexts", contexts::run),
    ("configs", configs::run),
    ("hints", hints::run),
    ("connections", connections::run),
    ("datagrams", datagrams::run),
    ("credentials", credentials::run),
    ("redis", redis::run),
    ("dynamodb", dynamodb::run),
    ("partiql", partiql::run),
];

/// The contexts in the corpora are for this key.
pub const KEY_TAG: u32 = 0x00c0_ffee;
/// The node that makes new versions, and its incarnation.
pub const MINTER: (NodeId, Incarnation) = (NodeId(1), Incarnation(7));
