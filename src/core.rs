//! The layers of the server that need no async runtime: protocols, records and storage.
//!
//! They are a crate of their own, so that an edit of the node or of the command line does not compile them again.
//! `src/lib.rs` re-exports each module under the same name.
//!
//! Operators filter the log by targets like `quoral::storage`, so each log line in this crate names its target.

#![forbid(unsafe_code)]

// Layer 0: the vocabulary that all modules share.
pub mod canary;
pub mod machine;
pub mod types;
// Layer 1: versions of a key, and which nodes store it.
pub mod ring;
pub mod version;
// Layer 2: protocols between nodes, logins and rights, and the storage engines.
pub mod feed;
pub mod gossip;
pub mod quorum;
pub mod security;
pub mod storage;
// Layer 3: what one node does with its own records.
pub mod antientropy;
pub mod hinted;
pub mod rebalance;
pub mod replica;
pub mod telemetry;
pub mod tombstone;
