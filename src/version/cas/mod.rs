//! The records of `cas` keyspaces, and what a command does to one. `src/quorum/cas/mod.rs` describes the protocol that puts them
//! in order.
//!
//! - [`version`] is what a replica stores.
//! - [`command`] has what clients ask for, and what they are told.
//! - [`draft`] is the pure function from a version and some commands to the next version and their answers. A new kind of command
//!   needs a variant in the one file, and an arm in the other.
//! - [`receipts`] lets a command that is sent again take effect once.
//! - [`annex`] has the answers for which the receipts have no room.
//! - [`retry`] uses both for the retries of AWS SDKs.
//! - [`holder`] names the transaction that holds a key.
//! - [`outbox`] has the changes that wait for the history of their keyspace.
//! - [`program`] runs the commands of a Redis client (`src/redis/mod.rs`) on a key, and gives a [`program_reply`].

pub mod annex;
pub mod command;
pub mod draft;
pub mod holder;
pub mod outbox;
pub mod program;
pub mod program_reply;
pub mod receipts;
pub mod retry;
pub mod version;
