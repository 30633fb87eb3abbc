//! Finds the busiest keys and keyspaces, and the slowest requests, for `quoral top` and the page.
//!
//! - Each request has a [`timeline`] of what it waits for.
//! - When it ends, its node's [`recorder`] counts it in a [`sketch`], and keeps it if it is among the slowest.
//! - The node that an operator asks merges the [`report`] of each node.
//!
//! Keyspaces are named by their ids here. A new keyspace with the name of a dropped one may have other readers, who must not
//! see the old keys.
//!
//! Each get, write and page of a scan counts once, however it came and whether or not it succeeded. All sort keys of a partition
//! key count together. Calls that are refused before they run are not counted.
//!
//! Caveats:
//! - "Disk" includes the queue before the disk for `cas` writes and read repairs, and if the request ended while it still waited.
//! - Of the writes that wait for one `cas` key, only the oldest 20 are followed. The others count as queued.
//! - Some rare waits show only in the total: for a newer cluster map, for the outcome of a repeated write, and for undecided keys
//!   in a `cas` scan.

pub mod largest;
pub mod recorder;
pub mod report;
pub mod sketch;
pub mod timeline;
