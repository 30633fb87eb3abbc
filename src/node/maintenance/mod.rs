//! Background jobs that clean up what a node has stored.
//!
//! - [`tombstones`] deletes tombstones for good. Every home replica of the key must agree first. Otherwise a
//!   replica that missed the delete could bring the old value back.
//! - [`keyspaces`] deletes the records of dropped keyspaces.
//! - [`scrub`] reads all records to find damaged ones, and heals them from the other replicas.
//! - [`lost`] heals the ranges of records that were lost with a damaged file.
//! - [`request_ids`] deletes the remembered outcomes of old requests.
//!
//! The first three read through the whole storage or a large part of it. So they work in small steps with a
//! pause after each, and the pauses are longer while clients are served. None of them uses
//! `src/node/requests`: they read the storage themselves, write through the commit thread, and ask other
//! nodes over their links.
//!
//! Caveat: tombstones are not purged, and damaged records are not healed, while a home replica of the key is
//! away. Both jobs try again later.

pub mod cas_purge;
pub mod journals;
pub mod keyspaces;
pub mod lost;
pub mod request_ids;
pub mod scrub;
pub mod tombstones;
