//! Changes several `cas` keys together or not at all: two-phase commit, whose decision is itself a `cas` record. So no dead node
//! blocks it, and no clock decides what is right.
//!
//! The node that has the request is its *runner*. It asks each key to check its condition and to take a *hold*, which has the new value
//! beside the old one. If all keys did, it writes the commit into the *ledger*, an internal keyspace. Then it answers, and *releases* the
//! holds. A release applies its hold if the record is committed with the same attempt, and drops it otherwise.
//!
//! # Rules
//!
//! 1. **Before anybody but its runner drops a hold, they add its attempt to the record's *bans*, unless that attempt is decided.** They do so
//!    even beside the decision of another attempt, which may be purged. Otherwise the commit comes after the drop.
//! 2. **A hold names the attempt, and is sent with a request id.** Otherwise a late or repeated one is applied.
//! 3. **A mere check takes a hold too, and no write changes a held key.** Otherwise a condition is false at the commit.
//! 4. **A decision is recorded only if the token has none, and the attempt has no ban.** A repeat tells the recorded one. So the ledger is
//!    asked before the refusal of a named transaction is told, which its own first attempt may have caused.
//! 5. **Success is told before the releases, unless a keyspace has a feed.** Reads follow rule 7, and indexes also list the value in a hold.
//!    But a feed's marks would miss an acknowledged write. The driver also delays the answer of a large transaction, only to slow its client down.
//! 6. **A commit is purged only after reads have shown each key without its hold.** Otherwise the remaining holds are dropped.
//!    The purge also waits ten minutes by a monotonic clock. Otherwise a wrong clock lets a repeat apply twice.
//! 7. **A read that meets a hold reads the record, releases the key if the attempt is decided, and reads the key again.** The value beside
//!    any hold then counts ([`hold_in_the_way`]). Without the second read, a commit that is purged meanwhile would be missed.
//! 8. **A transaction that only reads takes no holds at first.** It reads all keys by rule 7, in one pass after the other, until two
//!    passes have equal stamps ([`is_snapshot`]). Stamps only grow, so each key then had its value all the time between the two,
//!    whatever holds it had. If writers keep disturbing it, it takes holds like any other, so that it does not starve.
//!    With up to 100 keys, it waits a moment for the holds of other transactions before it follows rule 7 ([`passes`]).
//! 9. **A failed condition is recorded before it is told.** Otherwise a delayed attempt with the same id commits after the client has heard "no".
//! 10. **An attempt waits for a key only while it holds no greater one.** So there is no deadlock. The first attempt asks all keys at once,
//!     and does not wait. If it got a key beyond a held one, the next attempt takes them in order. [`rounds`] says which keys it asks together.
//! 11. **If a hold was sent twice and has met another holder, its attempt ends** ([`messages::HoldState::of`]). Otherwise the first sending
//!     could take the key again after the release, and be applied twice. The second one also leaves a receipt that bars it.
//! 12. **A runner drops its holds without the ledger, unless its commit may still arrive.** In doubt it needs its own ban first.
//! 13. **A ban is removed only after the runner's process has said that the attempt is *retired*:** it will send no decision, and each
//!     one that it has sent was answered at its first sending. Otherwise a commit that was delayed for long finds no ban. The ledger's replicas
//!     keep asking. So a ban stays for ever only if that process has ended first, or if a decision of the attempt got no answer.
//! 14. **A runner may *amend* its holds: it takes them to read the values, and then replaces their changes.** An amendment replaces only
//!     the hold of its own attempt, and the commit waits for all of them. So a Redis script does not starve beside other writers.
//! 15. **Each hold tells its key's stamp, and the *commit stamp* is above them all.** The decision stores it, and all written keys and the
//!     answer get it. So a transaction has one stamp, which is above those of all values that it has read.
//!
//! # Opened records
//!
//! Data from below level 14 can have half-done transactions whose runner first *opened* the record, and whose
//! holds name no runner. Others *abort* such a record instead of a ban. After all releases, one more write
//! *finishes* the record, which may then be purged. A retry by today's runner uses the same record.
//!
//! [`runner`] and [`finisher`] are the machines, [`ledger`] has the record, and [`bans`] has rule 13.
//! `src/version/cas/draft.rs` takes and releases a hold. `src/node/requests/transaction/mod.rs` and `src/node/consensus/holds.rs` drive
//! the machines, and `src/node/maintenance/bans.rs` removes bans.
//!
//! Caveats:
//! - With `IdReuse::ByAnyRequest`, a repeat applies twice if its runner's wall clock is ten minutes ahead of the first runner's.
//! - A transaction that began before a feed was switched on answers before its releases. The feed gets its writes, but perhaps after a later mark.
//! - If an operator gives up the only record of a decision, the remaining holds are dropped (`src/program/give_up/holds.rs`).
//! - No message has an age limit that holds without a clock, so nothing but its ban stops a commit that got no answer. A broken link
//!   leaves at most one such ban for each commit that was under way.
//! - A writer that waits for a key aborts a large transaction after the same time as any other. So beside such writers, it starves if
//!   its holds take longer than that: on an overloaded cluster, or if other transactions use so many of its keys that it must await each.
//! - Rule 8 does not notice a key that is created, deleted and purged between the two reads. A purge takes hours by default, and a request a minute at most.

pub mod bans;
pub mod finisher;
pub mod ledger;
pub mod messages;
pub mod passes;
pub mod rounds;
pub mod runner;

use crate::types::time::WallMs;
use crate::version::cas::holder::Holder;
use crate::version::cas::version::Register;

/// A hold that a read must not pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InTheWay {
    pub holder: Holder,
    /// Whether the read must wait for its end, like a write. The value has expired, but the holder may still renew it.
    pub must_end: bool,
}

/// Rule 7. `None` if the read may tell what it has found. `has_asked` says whether it has asked the ledger about an earlier hold.
pub fn hold_in_the_way(found: &Register, has_asked: bool, now: WallMs) -> Option<InTheWay> {
    let must_end = found.expires_at.is_some_and(|at| at <= now);
    found.holder().filter(|_| must_end || !has_asked).map(|holder| InTheWay { holder, must_end })
}

/// Whether the keys had these values at one instant. Each read must follow rule 7, and all reads of `first` must have ended before any of
/// `second` began.
pub fn is_snapshot(first: &[Register], second: &[Register]) -> bool {
    assert_eq!(first.len(), second.len(), "both passes read the same keys");
    first.iter().zip(second).all(|(one, two)| one.stamp == two.stamp)
}
