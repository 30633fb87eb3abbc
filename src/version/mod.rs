//! Versions: what a replica stores for one key, and how the copies of two replicas are merged into one.
//!
//! **Three policies.** The keyspace decides which kind of record its keys have:
//!
//! - An `lww` record ("last write wins") holds one version. Versions are ordered by their stamp, and by node
//!   id if the stamps are equal. Merging keeps the greater one.
//! - A `siblings` record holds all concurrent versions. Each version has a *dot*, which is its unique name,
//!   and a *past*, which is the set of dots that the write replaced. Merging keeps a version unless the past
//!   of another version contains its dot.
//! - A `cas` record holds one version, which a majority of the replicas must accept ([`cas`]). Merging keeps the greater ballot.
//!
//! **Example.** A client reads a key and gets the versions A and B together with a *context*, the set of dots
//! {A, B}. It merges the two values and writes C with that context. The past of C is {A, B}, so every replica
//! drops A and B when it gets C. Another client wrote D at the same time with the context {A}. Its past does
//! not contain C, and C's past does not contain D. So both C and D stay, as siblings.
//!
//! **Exact sets.** Such a record is a dotted version vector set (Almeida et al., "Scalable and accurate
//! causality tracking for eventually consistent stores"), with one change: a past is an exact set. It is a
//! version vector plus single dots that are not covered by the vector. Hence the context that a put returns
//! contains what that put wrote and replaced, and nothing else, even if the same node stored a concurrent
//! sibling in between. A context that contained a version that its client never saw would delete that
//! version.
//!
//! **Laws.** Merging is commutative, associative and idempotent, so replicas become equal in whatever order
//! records reach them. It never drops a version that no other version has replaced. Property tests check
//! this, and so do exhaustive models in `tests/rooms/model`.
//!
//! Caveats:
//! - Between `lww` writes that overlap in time, the clocks decide which one wins. The module [`hlc`] says how
//!   far a wrong clock can influence that.
//! - A version whose time to live is over counts as a tombstone. No node has to rewrite it, because every
//!   reader compares its expiry time with the clock. A write replaces the dead siblings of its key ([`folding`]).
//!
//! The files: [`dvv`] has dots and contexts, [`hlc`] the clock for stamps, [`record`] the records and their
//! merge, [`codec`] their encoded form, [`session`] the tokens with which a client reads its own writes, and
//! [`median`] compares the wall clocks of the cluster. [`terms`] and [`entries`] are what an index makes of a value.
//! [`large`] spares large values their copies.

pub mod cas;
pub mod codec;
pub mod dvv;
pub mod entries;
pub mod fingerprint;
pub mod folding;
pub mod hlc;
pub mod large;
pub mod median;
pub mod payload;
pub mod record;
pub mod restored;
pub mod session;
pub mod terms;
