//! The commands of Redis 7.2, as pure functions from values to new values and a reply.
//!
//! Each command is found in [`table`], works on a [`slot`] or on several [`slots`], and gives a [`reply`].
//! [`value`] has the stored format of collections.
//!
//! This room knows nothing of versions and replicas. A *program* (`src/version/cas/program.rs`) has the commands of one request. The
//! coordinator of the key runs it like any other write (`src/version/cas/draft.rs`), so programs that wait for a busy key share one version.
//! A program on several keys runs in the front end, which commits its changes as a transaction (`src/frontend/redis/atomic.rs`).
//!
//! Caveats:
//! - A collection is one record, so each change of it stores and sends all of it.
//! - A receipt has room only for a short reply (`src/version/cas/receipts.rs`). If a write with a long one reaches a second
//!   coordinator, it is not applied again, but its client is told that the outcome is unknown.

mod algebra;
pub mod args;
mod floats;
pub mod glob;
mod hashes;
mod keys;
mod lists;
mod members;
pub mod missing;
pub mod reply;
mod sets;
pub mod slot;
pub mod slots;
mod sort;
mod sorted_sets;
mod strings;
pub mod table;
pub mod value;

#[cfg(test)]
mod tests;
