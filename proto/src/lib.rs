//! The messages and gRPC services that are generated from the files in `proto/quoral/v1`.
//!
//! The generated code is kept in the repository, because a compiler for protobuf files takes longer to build
//! than this crate. After a change of a protobuf file, run
//! `QUORAL_WRITE_PROTOS=1 cargo test -p quoral-generator`. Without the variable, that test fails when the code is
//! not what the files give.
//!
//! Without features there are the messages of clients and the clients of both services. The feature `server`
//! adds the services themselves, and the protocol between nodes.

#![forbid(unsafe_code)]
#![allow(clippy::all, clippy::pedantic)]

mod codec;
#[doc(hidden)]
pub mod liveness;
#[cfg(feature = "server")]
#[doc(hidden)]
pub mod peer_codec;

#[cfg(feature = "server")]
pub use codec::{BATCH_ITEMS, LongList, TRANSACTION_KEYS};

include!("generated/clients.rs");

#[cfg(feature = "server")]
include!("generated/peer.rs");

/// The encoded descriptors of all files, for server reflection.
#[cfg(feature = "server")]
pub const DESCRIPTORS: &[u8] = include_bytes!("generated/descriptors.bin");
