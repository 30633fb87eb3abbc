//! The limits of moving partitions between nodes.

use std::time::Duration;

/// How many trees a node receives from others at the same time. While one page is stored, others are read and
/// sent. More would not be faster, because one thread stores all of them.
pub const TRANSFERS: usize = 4;
/// How many trees a node receives from the same other node at a time, and how many pages a node reads for others
/// at a time. So the work is shared by several sources, and clients of each notice little.
pub const TRANSFERS_OF_SOURCE: usize = 2;
/// How many small trees a node receives, compares or deletes at a time. They share messages, syncs and round trips.
pub const SMALL_TRANSFERS: usize = 256;
/// A tree is small if it has at most this many bytes when it is received, or this many records afterwards.
pub const SMALL_TREE_BYTES: usize = 16 << 10;
pub const SMALL_TREE_RECORDS: u64 = 256;
/// The most trees in one peer request about copies.
pub const COPIES_ASKED: usize = 10_000;
/// The most records in a usual page of a transfer.
pub const TRANSFER_RECORDS: usize = 1_000;
/// How long the commit thread stores records of a page before the writes that wait have their turn: on an idle node, and
/// on a node that serves clients. After each turn the records are synced.
pub const TRANSFER_TURN: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(2));
/// The most bytes in a usual page of a transfer. A single record may be larger.
pub const TRANSFER_BYTES: usize = 1 << 20;
/// A large page has this many times the records and the bytes of a usual one.
pub const TRANSFER_LARGE: usize = 4;
/// While clients are served, transfers rest for this many times the duration of the work for each page.
pub const TRANSFER_REST: u32 = 4;
/// After the commit thread has stored a page, the storage engines have about this many times as much work with it: one takes
/// the records from the commit log, and that of the former owner deletes them.
pub const TRANSFER_ENGINE_WORK: u32 = 5;
/// The longest rest of the transfers for one page. A page that needs a longer one has probably waited for a node or a disk
/// that stood still. A rest would help no client then, but it would delay the return of lost data.
pub const TRANSFER_REST_MAX: Duration = Duration::from_secs(1);
/// When a node could not give a page of a tree, it is asked again for that tree after this time.
pub const TRANSFER_AGAIN: Duration = Duration::from_secs(10);
