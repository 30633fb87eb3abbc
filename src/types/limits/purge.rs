//! The limits of the purge of dead records (deleted or expired ones), and of expiry.

use std::time::Duration;

/// How many dead records of one tree are read and purged together.
pub const REAP_RECORDS: usize = 256;
/// How many such batches a node leads at a time. Each replica stores those of all leaders one after the other, and the writes of
/// clients wait for that.
pub const REAPS_AT_ONCE: usize = 4;
/// A tombstone that all home replicas have is still stored for the greatest age of a message, plus this time.
/// One reason is that a receiver may underestimate the age of a message, by the time that it takes to notice
/// a silent link. The other is that the last check of the tombstone takes a moment.
pub const REAP_MARGIN: Duration = Duration::from_secs(2);
/// How many probations begin while one lasts.
pub const PROBATION_OVERLAP: u32 = 16;
/// The most probations of a keyspace. They pile up only while they wait for a site or a fallback.
pub const PROBATIONS_KEPT: usize = 4 * PROBATION_OVERLAP as usize;
/// The most late records of one tree that are noted one by one. They take about 16 KiB, which is less than its Merkle tree.
pub const LATE_RECORDS: usize = 512;
/// The most by which the index of dead records rounds a time up: almost 19 hours.
pub const DEAD_ROUNDING_MAX: Duration = Duration::from_millis(1 << 26);
/// The most entries in a page of that index. If they belong to all of 256 partitions, each still has a batch of 64.
pub const DEAD_PAGE_ENTRIES: usize = 16_384;
/// The most bytes of keys in such a page.
pub const DEAD_PAGE_BYTES: usize = 4 << 20;
/// How many entries of one tree and time a reader counts before it seeks past them. A seek costs about as much as these.
pub const DEAD_COUNTED: usize = 64;
/// The most entries of TTL indexes that one step of the expiry reads, for all tables together.
pub const EXPIRY_ENTRIES: usize = 2_048;
/// How many expired values and items a node deletes at a time. They share their messages and syncs.
pub const EXPIRED_AT_ONCE: usize = 256;
