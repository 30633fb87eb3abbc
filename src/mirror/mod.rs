//! Copies the changes of keyspaces between two sites, and compares their copies. `src/feed/mirror.rs` has the rules.
//!
//! [`links`] runs one [`link`] for each keyspace, and that is the driver of the machine. [`cursors`] says how far each feed is copied.
//! `pages` reads the feed for a link, and `window` limits the bytes in flight to match the speed of the network.
//! `parts` splits a very large record. [`compare`] proves that two sites are equal, and [`clocks`] detects that their
//! clocks differ.
//!
//! This room opens no connection and no file, and prints nothing. The two clusters ([`end`]), the clock and the place for notes come in
//! as arguments, so a simulation can run it, if it also controls tokio's time, in which all waits are. `src/cli/site` has those of the command line.
//!
//! The mirror leaves a node of the other site only after 10 seconds of silence, because a full link can stall for a while. Nodes whose newest
//! level is 10 give each message only one minute to arrive.

pub mod clocks;
pub mod compare;
pub mod cursors;
pub mod end;
pub mod error;
pub mod link;
pub mod links;
mod pages;
mod parts;
pub mod survey;
#[cfg(test)]
mod tests;
mod window;
