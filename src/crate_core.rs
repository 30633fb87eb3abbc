//! The pure layers: records, the ring and the protocols. They need neither a disk nor an async runtime.
//!
//! Each higher crate re-exports the rooms below it, so `crate::ring` means the same in every file of `src`.

#![forbid(unsafe_code)]

pub mod canary;
pub mod dynamodb;
pub mod effort;
pub mod feed;
pub mod gossip;
pub mod history;
pub mod machine;
pub mod quorum;
pub mod redis;
pub mod ring;
pub mod security;
pub mod telemetry;
pub mod types;
pub mod version;
