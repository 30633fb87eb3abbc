//! One checker for each guarantee of `docs/consistency.md`. Each looks at the whole history.
//!
//! | checker | what must hold |
//! | --- | --- |
//! | [`guarantees::g1_durable`] | a get of all `n` replicas finds every acknowledged write, or what replaced it |
//! | [`guarantees::g2_read_your_quorum`] | so does a get with `r + w > n`; nothing that was replaced comes back |
//! | [`guarantees::g3_monotonic`] | with `2 r > n` no later get returns an older version |
//! | [`register::g3_register`] | an `lww` key with only majority quorums is an atomic register of versions |
//! | [`guarantees::g4_nothing_vanishes`] | an acknowledged write is gone only if a write that was allowed to replace it did so |
//! | [`guarantees::g5_does_not_come_back`], [`guarantees::g5_is_not_swallowed`] | what a delete covered never comes back; what was written after the delete stays |
//! | [`g5_expired_stays_expired`] | expired values never come back |
//! | [`state::g5_purged`] | where tombstones are purged, all are gone in the calm phase |
//! | [`honest::g6_writable`] | a sloppy write is accepted while enough nodes are undisturbed |
//! | [`state::g7_converges`] | after the calm phase all home replicas of each key hold the same record |
//! | [`state::HintWatch`] | a hint is deleted only when its target holds the write, or what replaced it |
//! | [`honest::g8_honest`] | a write that was refused is never read, and nothing is applied twice |
//! | [`honest::g8_deadlines`] | every request ends at its deadline |
//! | [`honest::g9_bounded`] | no gauge passes its limit (for bytes see [`bytes`]), and all are back at zero in the end |
//! | [`reports::g10_ready`], [`reports::g10_status`] | `/readyz` and `status` say what requests really get |
//! | [`honest::f13_stamps_grow`] | the stamps of one coordinator grow, also over restarts |
//! | [`state::MapWatch`] | no node goes back to an older cluster map |
//! | [`state::f23_one_map`] | all nodes hold one cluster map, with every keyspace whose creation succeeded |
//! | [`lives::f23_changes`] | the cluster map has what the changes of a keyspace reported |
//! | [`lives::LifeWatch`] | a keyspace that is created again is judged by all of the above, for each of its lives |
//!
//! Where tombstones are purged, [`purged`] says what an empty read means.
//!
//! In a keyspace with sloppy writes, quorums guarantee nothing until the hints are delivered. So only the
//! reads after that are judged, by G1 and G5.
//!
//! What a later operation must know of an earlier one depends on the quorums of both: see [`meets`].
//! Keyspaces and requests with smaller quorums are checked for the guarantees that are left.
//!
//! A write whose outcome is unknown may take effect at any time after its beginning, or never.

pub mod bytes;
pub mod guarantees;
pub mod honest;
pub mod lives;
#[cfg(test)]
mod lives_tests;
pub mod purged;
pub mod register;
pub mod reports;
pub mod state;
#[cfg(test)]
pub mod tests;

use std::collections::BTreeMap;
use std::fmt;

use quoral::types::policy::Conflicts;

use crate::history::{Action, Op, Seq};
use crate::upkeep::{APART_MS, BRIEF_TTL_MS, Upkeep};

/// The number of the client that reads everything after the repair, when all hints are delivered.
pub const READER: usize = 200;

/// A key of a keyspace.
pub type Place = (String, String);

/// A breach of a guarantee.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The guarantee, such as G1.
    pub rule: &'static str,
    /// What happened.
    pub text: String,
    /// The key, if the finding is about one key.
    pub place: Option<Place>,
    /// When the operations that prove the finding began.
    pub guilty: Vec<Seq>,
}

impl Finding {
    /// A finding about these operations, which are all for one key.
    pub fn of(rule: &'static str, text: &str, ops: &[&Op]) -> Finding {
        let list: Vec<String> = ops.iter().map(|op| op.to_string()).collect();
        let text = format!("{text}: {}", list.join("; "));
        let place = ops.first().map(|op| (op.space.name.clone(), op.key.clone()));
        Finding { rule, text, place, guilty: ops.iter().map(|op| op.begin).collect() }
    }

    /// A finding that is not about operations.
    pub fn new(rule: &'static str, text: String) -> Finding {
        Finding { rule, text, place: None, guilty: Vec::new() }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.rule, self.text)
    }
}

/// Whether the replicas that `later` asks must include one that knows the result of `earlier`. A write is on
/// `w` replicas. What a read of a majority returned is on at least half of the replicas, so every later
/// majority includes one of them. Within a session each operation knows the results of the earlier ones.
pub fn meets(earlier: &Op, later: &Op) -> bool {
    if earlier.session.is_some() && earlier.session == later.session {
        return true;
    }
    let n = u32::from(later.space.n);
    let first = u32::from(earlier.level);
    let second = u32::from(later.level);
    match earlier.is_read() {
        true => 2 * first > n && 2 * second > n,
        false => first + second > n,
    }
}

/// The operations of each key.
pub fn by_key(ops: &[Op]) -> BTreeMap<Place, Vec<&Op>> {
    let mut keys: BTreeMap<Place, Vec<&Op>> = BTreeMap::new();
    for op in ops.iter().filter(|op| !op.key.is_empty()) {
        keys.entry((op.space.name.clone(), op.key.clone())).or_default().push(op);
    }
    keys
}

/// Everything that is wrong with a history, according to the checkers that need only the history.
pub fn check(ops: &[Op]) -> Vec<Finding> {
    check_with(ops, &Upkeep::USUAL)
}

/// The same as [`check`], for a cluster with other settings for repair.
pub fn check_with(ops: &[Op], upkeep: &Upkeep) -> Vec<Finding> {
    let mut wrong = honest::g8_honest(ops);
    for ops in by_key(ops).values() {
        match upkeep.gone_after_ms().filter(|_| ops[0].space.conflicts == Conflicts::Lww) {
            Some(after) => {
                let stamped = purged::with_stamps(ops, after);
                check_key(&stamped.iter().collect::<Vec<_>>(), upkeep, &mut wrong);
            }
            None => check_key(ops, upkeep, &mut wrong),
        }
    }
    wrong
}

/// The findings for one `lww` key that a put can cause which takes effect twice. The other checkers compare only stamps, so they
/// still find a write that is lost.
pub fn applied_twice(ops: &[&Op]) -> Vec<Finding> {
    let mut wrong = honest::g8_honest(&ops.iter().copied().cloned().collect::<Vec<Op>>());
    wrong.retain(|finding| finding.text.starts_with(honest::GREATER_STAMP));
    wrong.extend(register::g3_register(ops));
    wrong.retain(|finding| finding.rule == "G8" || finding.text.starts_with(register::NOT_ATOMIC));
    wrong
}

/// Checks the operations of one key.
fn check_key(ops: &[&Op], upkeep: &Upkeep, wrong: &mut Vec<Finding>) {
    if ops.iter().any(|op| op.space.sloppy) {
        let late = ops.iter().copied().filter(|op| !op.is_read() || op.client == READER);
        let key = guarantees::KeyOps::new(&late.collect::<Vec<_>>());
        wrong.extend(guarantees::g5_does_not_come_back(&key));
        wrong.extend(guarantees::g1_durable(&key));
        wrong.extend(guarantees::g5_is_not_swallowed(&key));
        return;
    }
    let key = guarantees::KeyOps::new(ops);
    wrong.extend(guarantees::g1_durable(&key));
    wrong.extend(guarantees::g2_read_your_quorum(&key));
    wrong.extend(guarantees::g4_nothing_vanishes(&key));
    wrong.extend(guarantees::g5_does_not_come_back(&key));
    wrong.extend(guarantees::g5_is_not_swallowed(&key));
    // A later read knows the result of an earlier one only if reads repair the replicas.
    if upkeep.read_repair {
        wrong.extend(guarantees::g3_monotonic(&key));
        wrong.extend(register::g3_register(ops));
    }
}

/// G5 for a keyspace whose values expire: no read returns a value that expired long ago (F08).
pub fn g5_expired_stays_expired(ops: &[Op]) -> Vec<Finding> {
    let mut wrong = honest::g8_honest(ops);
    for ops in by_key(ops).values() {
        for read in ops.iter().filter(|op| op.has_read()) {
            let is_dead = |put: &&&Op| match put.action {
                // A write without an acknowledgement may be applied late, but it was made before its
                // deadline.
                Action::Put(value) => {
                    let made_by = put.began_ms + put.timeout_ms;
                    read.found(value) && made_by + BRIEF_TTL_MS + APART_MS < read.began_ms
                }
                _ => false,
            };
            let back = ops.iter().filter(is_dead);
            wrong.extend(back.map(|put| Finding::of("G5", "an expired value came back", &[put, read])));
        }
    }
    wrong
}
