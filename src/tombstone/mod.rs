//! Deletes tombstones for good, when nothing can bring the deleted value back.
//!
//! A deleted key leaves a tombstone. It must stay for as long as any replica, hint or message may still have
//! the deleted value; otherwise that value would come back. Time-outs alone are not safe: with them deleted
//! data has come back in other databases (scylla#15243, #4277). A value with a time to live is treated as a tombstone from the moment
//! when it expires. Both are *dead* records.
//!
//! It is not enough that all replicas have the tombstone. One that got it only now may have sent the deleted value just before,
//! and that message may still be on its way. So each replica must have held it for longer than a message lives. A replica knows that for
//! all of its records at once, because it remembers only the exceptions ([`probation`]). So the purge needs no memory for each record.
//!
//! # Rules
//!
//! Each has a script in `scripts`. `reap_model.rs` and `tests/rooms/model/fallbacks.rs` try all orders of events.
//!
//! 1. **A replica begins *probations*, each with a cutoff: its own time minus the grace.** So one wrong clock purges nothing early.
//! 2. **A record that is stored after a probation began, and died by its cutoff, is *late* for it.** Such records are rare. If a tree
//!    has too many, all of its records count as late. A restart discards all probations.
//! 3. **A probation is over when no message from before it can arrive any more**, by the monotonic clock. With sites, that wait
//!    begins when all of them have the writes from before the probation (rule 17 of `src/feed/mirror.rs`).
//! 4. **The first home replica asks all nodes that own or copy the partition** ([`reap`]). One agrees if it durably holds exactly this
//!    record, which died by the cutoff of a probation that is over, and is not late for it. If all agree, each deletes the record,
//!    unless it has changed. The time of death is the leader's, because one version has the same on all replicas.
//!    If a node is away, the records stay until it is back, however long that takes.
//! 5. **A tombstone of a `cas` key must also be decided, and be older than a fence** (rule 8 of `src/quorum/cas/mod.rs`).
//! 6. **Old messages and hints are refused.** A record that was read or made longer ago than `repair.message_age_ms` is not stored. A
//!    hint that is older than `hints.window_ms` is stored only by a replica that has owned the key, and has purged nothing, since the
//!    hint was written (`src/replica/last_purge.rs`). The grace is longer than both times together with the allowed clock skew.
//! 7. **Outside `cas` keyspaces, a probation also waits for the hints of all fallbacks** (`src/hinted/reports.rs`). Such a hint may be the only copy
//!    of a write, so it has no age, and rule 6 does not refuse it. Each member must report that the ones are gone which it had when the
//!    wait of rule 3 ended. So a member that is away holds up these purges, even in the partitions that it does not own.
//!
//! [`dead_index`] finds the dead records by their time, and [`walk`] says where a job reads on in such an index.
//! Under a quota, [`shrink`] removes an expired value long before its record is purged.
//!
//! The engine's compaction could drop tombstones without a delete, as in ScyllaDB. But replicas would do that at different times, and
//! their Merkle trees, which are updated with each write, would differ for days.
//!
//! Caveats:
//! - The grace period counts from the tombstone's stamp, so after a clock was ahead, purges are late by its lead. Counting from its
//!   arrival instead would revive keys. The guards against the records of a former owner, old hints and old copies of a disk all
//!   judge age by stamps or dates, and would take those from the future for young.
//! - Monotonic clocks measure how old a message or a fence is, and they stand still while a machine is suspended. The
//!   receiver of a write adds that time (`src/rpc/suspensions.rs`), unless it has started during the suspension.
//! - The hint of a fallback has a date if it was stored below level 15, or is on an old copy of a disk. Rule 6 may refuse it.
//! - A replica with a full disk refuses the hints of fallbacks, and can't make room by a purge meanwhile.
//! - If a `siblings` record has a live version beside tombstones, it is kept whole, because the tombstones'
//!   contexts are needed.

pub mod all_probations;
pub mod dead_index;
pub mod due;
pub mod probation;
pub mod reap;
pub mod shrink;
pub mod walk;
