//! Changes several `cas` keys together or not at all: two-phase commit, whose decision is itself a `cas` record. So no dead node
//! blocks it, and no clock decides what is right.
//!
//! The node that has the request is its *runner*. It opens a record in the *ledger*, an internal keyspace. Then it asks each key to check its
//! condition and to take a *hold*, which has the new value beside the old one. If all keys did, it commits the record, *releases* the holds, and
//! answers. A release applies its hold if the record is committed with the same attempt, and drops it otherwise.
//!
//! # Rules
//!
//! 1. **The record is open before a hold is sent.** Otherwise a reader finds no record, and drops a hold that is then committed.
//! 2. **A hold names the attempt, and is sent with a request id.** Otherwise a late or repeated one is applied.
//! 3. **A mere check takes a hold too, and no write changes a held key.** Otherwise a condition is false at the commit.
//! 4. **A commit replaces exactly the open record of its attempt.** Anybody may abort an open record, and others than its runner must do so
//!    before they drop a hold.
//! 5. **Success is told after all releases, also to a repeat.** Otherwise indexes, feeds and backups miss an acknowledged write.
//! 6. **A record gets its TTL only after all releases.** Otherwise the remaining holds of a committed transaction are dropped.
//!    Even then it counts until its purge, which waits ten minutes by a monotonic clock. Otherwise a wrong clock lets a repeat apply twice.
//! 7. **A read that meets a hold reads the record.** If that is open, the old value counts. Otherwise it releases the key and reads again.
//!    If it then meets another hold, the old value counts, because that hold was taken during the read.
//! 8. **A transaction that only reads takes no holds at first.** It reads all keys twice, and needs equal stamps and no hold either time
//!    ([`is_snapshot`]). If writers keep disturbing it, it takes holds like any other, so that it does not starve.
//! 9. **A failed condition is recorded before it is told.** Otherwise a delayed attempt with the same id commits after the client has heard "no".
//! 10. **An attempt waits for a key only while it holds no greater one.** So there is no deadlock. The first attempt asks all keys at once,
//!     and does not wait. If it got a key beyond a held one, the next attempt takes them in order.
//! 11. **If a hold was sent twice and has met another holder, its attempt does not ask again under a new request id.** The first sending has
//!     left no receipt, so it could take the key again after the release, and be applied twice.
//!
//! [`runner`] and [`finisher`] are the machines, and [`ledger`] has the record. `src/version/cas/draft.rs` takes and releases a hold.
//! `src/node/requests/transaction/mod.rs` and `src/node/consensus/holds.rs` drive the machines.
//!
//! Caveats:
//! - A hold that arrives after its attempt was cleaned up stays until the next request for that key drops it.
//! - If an operator gives up the only record of a decision, the remaining holds are dropped (`src/program/give_up/holds.rs`).
//! - Rule 8 does not notice a key that is created, deleted and purged between the two reads. A purge takes hours by default, and a request a minute at most.

pub mod finisher;
pub mod ledger;
pub mod runner;

use crate::version::cas::version::Register;

/// Whether the keys had these values at one instant. All reads of `first` must have ended before any of `second` began.
pub fn is_snapshot(first: &[Register], second: &[Register]) -> bool {
    assert_eq!(first.len(), second.len(), "both passes read the same keys");
    first
        .iter()
        .zip(second)
        .all(|(one, two)| one.stamp == two.stamp && one.hold.is_none() && two.hold.is_none())
}
