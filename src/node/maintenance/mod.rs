//! Background jobs that clean up what a node has stored.
//!
//! - [`tombstones`] deletes tombstones for good. Every home replica of the key must agree first. Otherwise a
//!   replica that missed the delete could bring the old value back.
//! - [`keyspaces`] deletes the records of dropped keyspaces.
//! - [`scrub`] reads all records to find damaged ones, and heals them from the other replicas.
//! - [`lost`] heals the ranges of records that were lost with a damaged file.
//! - [`request_ids`] deletes the remembered outcomes of old requests.
//! - [`journals`] trims the journals of feeds.
//! - [`indexes`] builds new indexes, and deletes the entries of dropped ones.
//! - [`expiry`] deletes the `cas` values and the items of DynamoDB tables whose TTL has ended.
//! - [`shrinking`] turns the expired values of keyspaces with a quota into tombstones.
//! - [`holds`] frees the keys that the transactions of failed nodes have held.
//! - [`transactions`] finishes the records that such transactions have opened below level 14, and counts what they have left.
//! - [`bans`] removes the bans of aborted transactions that can no longer commit.
//! - [`census`] estimates how many live and dead rows each keyspace has.
//!
//! The first three read through the whole storage or a large part of it. So they work in small steps with a
//! pause after each, and the pauses are longer while clients are served. None of them uses
//! `src/node/requests`: they read the storage themselves, write through the commit thread, and ask other
//! nodes over their links.
//!
//! Caveat: tombstones are not purged, and damaged records are not healed, while a home replica of the key is
//! away. Both jobs try again later.
//!
//! `src/tombstone/mod.rs` has the rules for deleted keys. A damaged record takes this way:
//!
//! 1. `src/node/maintenance/scrub.rs` reads all records from time to time, to find damaged ones early.
//! 2. The commit thread moves a damaged record to the quarantine (`src/node/store/damage.rs`), and marks the key
//!    as damaged.
//! 3. The scrub asks the other home replicas for the record, and restores it when all of them have answered
//!    (`src/replica/heal.rs`).
//! 4. If no other replica has the record, an operator can give it up (`src/program/give_up.rs`).
//!
//! A damaged block of a table becomes a *lost range*, in which reads fail (`src/storage/upkeep.rs`). `src/node/maintenance/lost.rs` asks the
//! other replicas for its pages (`src/replica/salvage.rs`), `src/replica/range_heal.rs` decides, and `src/node/store/lost.rs` writes them.

pub mod bans;
pub mod census;
pub mod expiry;
pub mod holds;
pub mod indexes;
pub mod journals;
pub mod keyspaces;
pub mod lost;
pub mod request_ids;
pub mod scrub;
pub mod shrinking;
mod survey;
pub mod tombstones;
pub mod transactions;
