//! Folds the dead versions of a `siblings` record into one tombstone.
//!
//! A write replaces only what its client has seen. So values that have expired, and the tombstones of deletes, would pile up beside a live
//! sibling. They can't just be left out of the record: other replicas would bring them back, and also the values that they had replaced.
//! Instead the coordinator of a write adds a tombstone whose past covers them.
//!
//! Invariants:
//! 1. The tombstone replaces no value that has not surely expired.
//! 2. It is a version of its own. A client learns its dot only from a get, together with its whole past. The context that a put returns has
//!    only what the client has seen. So if the new value carried that past, the client's next put would drop it, and replaced values would
//!    come back.
//! 3. Its past has the pasts of all siblings, also of the live ones. Their dots would otherwise be gaps in it, and each later dot would have
//!    to be listed. The live siblings themselves remain gaps, and `src/replica/lines.rs` bounds what these cost.
//!    So it may cover a merged copy of a live write, which it has not replaced (`src/replica/duplicates.rs`).
//!
//! Caveat: only a write folds. Dead versions stay beside a live sibling that is never written again, but they don't grow either.

use super::dvv::{Context, Dot};
use super::record::{Payload, Record, Sibling};
use crate::types::time::WallMs;

fn siblings(record: &Record) -> &[Sibling] {
    match record {
        Record::Siblings(set) => set,
        Record::Lww(_) | Record::Cas(_) => &[],
    }
}

/// Everything that the siblings of a record have replaced.
pub fn replaced(record: &Record) -> Context {
    let mut all = Context::new();
    siblings(record).iter().for_each(|sibling| all.join(&sibling.past));
    all
}

/// The past of a tombstone that replaces all dead versions but the one that was just `written`. The time `passed` must surely have passed.
/// `None` if that would gain nothing, because at most one tombstone is dead.
pub fn past_of_dead(record: &Record, written: Dot, passed: WallMs) -> Option<Context> {
    let is_dead = |sibling: &&Sibling| sibling.dot != written && !sibling.is_live(passed);
    let dead: Vec<&Sibling> = siblings(record).iter().filter(is_dead).collect();
    if dead.len() <= 1 && dead.iter().all(|sibling| sibling.payload == Payload::Tombstone) {
        return None;
    }
    let mut past = replaced(record);
    dead.iter().for_each(|sibling| sibling.add_to(&mut past));
    Some(past)
}
