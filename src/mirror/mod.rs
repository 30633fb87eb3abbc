//! Copies the changes of keyspaces between two sites, and compares their copies. `src/feed/mirror.rs` has the rules.
//!
//! [`links`] runs one [`link`] for each keyspace, and that is the driver of the machine. [`cursors`] says how far each feed is copied.
//! [`compare`] proves that two sites are equal.
//!
//! This room opens no connection and no file, and prints nothing. The two clusters ([`end`]), the clock and the place for notes come in
//! as arguments, so a simulation can run it, if it also controls tokio's time, in which all waits are. `src/cli/site` has those of the command line.

pub mod compare;
pub mod cursors;
pub mod end;
pub mod error;
pub mod link;
pub mod links;
pub mod survey;
