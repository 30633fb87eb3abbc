//! Finds the busiest keys and keyspaces, and the slowest requests, for `quoral top` and the page.
//!
//! - Each request has a [`timeline`] of what it waits for.
//! - When it ends, its node's [`recorder`] counts it in a [`sketch`], and keeps it if it is among the slowest.
//! - The node that an operator asks merges the [`report`] of each node.
//!
//! Keyspaces are named by their ids here. A new keyspace with the name of a dropped one may have other readers, who must not
//! see the old keys.

pub mod recorder;
pub mod report;
pub mod sketch;
pub mod timeline;
