//! Deletes tombstones for good, after all replicas have confirmed them.
//!
//! A deleted key leaves a tombstone. It must stay for as long as any replica, hint or message may still have
//! the deleted value; otherwise that value would come back. Time-outs alone are not safe: with them deleted
//! data has come back in other databases (scylla#15243, #4277).
//!
//! So a tombstone is purged in two phases, after a grace period (`reap`). First every home replica confirms
//! that it has exactly this record. Then each replica deletes the record, if it still is exactly the same. If
//! a replica is away, the tombstones stay until it is back, however long that takes.
//!
//! A single confirmation is not enough. A replica that got the tombstone only now may have sent the deleted
//! value to another node or to a client just before, and that message may still be on its way. So the first
//! confirmation is only noted. The record is purged in a later pass, after the longest time that a message
//! can take, and only if all confirm it again.
//!
//! Old hints and old messages could bring the key back too. A record that was read or made longer ago than
//! `repair.message_age_ms` is not stored. A hint that is older than `hints.window_ms` is stored only by a replica
//! that has owned the key, and has purged nothing, since the hint was written (`src/replica/last_purge.rs`). The grace period is longer
//! than both times together with the allowed clock skew. This is checked for the defaults when the product is
//! built, and for a configuration when a node starts.
//!
//! A value with a time to live is treated as a tombstone from the moment when it expires.
//!
//! Caveats:
//! - The grace period counts from the tombstone's stamp, so after a clock was ahead, purges are late by its lead. Counting from the
//!   confirmation instead would revive keys. The guards against the records of a former owner, old hints and old copies of a disk all
//!   judge age by stamps or dates, and would take those from the future for young.
//! - Monotonic clocks measure how old a message is, and they stand still while a machine is suspended. So a
//!   message that was delayed by this looks younger than it is, and may be stored.
//! - If a `siblings` record has a live version beside tombstones, it is kept whole, because the tombstones'
//!   contexts are needed.

pub mod due;
pub mod reap;
