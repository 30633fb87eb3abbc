//! Removes late copies of writes that have been replaced.
//!
//! A client may send a write twice while a network partition separates the nodes. Then each side can store the
//! write under a dot of its own. A version that replaces one copy also replaces the other, because it keeps the
//! request id of what it replaced. But it keeps only the latest ids (`PAST_REQUESTS`). After many more writes,
//! nothing in the record shows that the other copy was replaced too. When that copy arrives at last, it would
//! become a new sibling, as if the write had been applied twice.
//!
//! The replicas that stored the first copy can prevent this, because they remember its dot under the request id
//! (`request_memory`). If another sibling has replaced that dot, then the new sibling is a write that was replaced.
//! It is removed, and its dot is added to the past of the sibling that replaced it. So other replicas learn this
//! from the record, even if they don't remember the request.
//!
//! Invariants:
//! 1. Only a copy of a replaced write is removed. The fingerprints of both copies must be equal. If they are not,
//!    the client has used one request id for two writes by mistake, and both are kept.
//! 2. The past of the remaining sibling grows only by the removed copy, and by what that copy had replaced. So
//!    no write disappears that a client has not replaced.
//!
//! Caveat: requests are remembered for [`REQUEST_MEMORY`](crate::types::limits::REQUEST_MEMORY). A copy that
//! arrives later than that becomes a sibling.

use super::request_memory::Location;
use super::requests::Fingerprint;
use super::stored::LoadError;
use crate::storage::Storage;
use crate::types::ids::RequestId;
use crate::version::dvv::Dot;
use crate::version::record::{Payload, Record, Sibling};

/// The siblings in `incoming` that may be late copies: they have a request id, and `stored` has no sibling of the
/// same write.
pub fn candidates(stored: &Record, incoming: &Record) -> Vec<Dot> {
    let (Record::Siblings(mine), Record::Siblings(theirs)) = (stored, incoming) else { return Vec::new() };
    let is_known = |s: &Sibling| mine.iter().any(|m| m.dot == s.dot || m.request == s.request);
    theirs.iter().filter(|s| s.request.is_some() && !is_known(s)).map(|s| s.dot).collect()
}

/// Removes those of the `candidates` that are copies of replaced writes. Returns whether any was removed.
pub fn remove(
    storage: &dyn Storage,
    locate: &dyn Fn(RequestId) -> Location,
    storage_key: &[u8],
    record: &mut Record,
    candidates: &[Dot],
) -> Result<bool, LoadError> {
    let Record::Siblings(set) = record else { return Ok(false) };
    let mut has_removed = false;
    for dot in candidates {
        let Some(at) = set.iter().position(|s| s.dot == *dot).filter(|_| set.len() > 1) else { continue };
        let known = other_dots(storage, locate, storage_key, &set[at])?;
        let copy = set.remove(at);
        // A tombstone that folds dead versions also covers the pasts of live ones, and these name their own merged copies.
        let may_fold = |s: &Sibling| s.request.is_none() && s.payload == Payload::Tombstone;
        let has_replaced =
            |s: &Sibling, dot: &Dot| s.past.covers(dot) && !(may_fold(s) && copy.past.covers(dot));
        match set.iter_mut().find(|s| known.iter().any(|dot| has_replaced(s, dot))) {
            Some(heir) => {
                heir.past.join(&copy.past);
                heir.past.insert(copy.dot);
                has_removed = true;
            }
            None => set.insert(at, copy),
        }
    }
    assert!(
        !has_removed || record.problem().is_none(),
        "a sibling that has replaced a late copy must not replace the others too"
    );
    Ok(has_removed)
}

/// The other dots under which this node remembers the write of `sibling`.
fn other_dots(
    storage: &dyn Storage,
    locate: &dyn Fn(RequestId) -> Location,
    storage_key: &[u8],
    sibling: &Sibling,
) -> Result<Vec<Dot>, LoadError> {
    let Some(id) = sibling.request else { return Ok(Vec::new()) };
    let fingerprint = Some(Fingerprint::of(storage_key, &sibling.payload));
    let mut dots = Vec::new();
    for outcome in locate(id).outcomes(storage) {
        match outcome {
            Ok(outcome) if outcome.fingerprint == fingerprint => dots.extend(outcome.dot),
            // Without a readable entry it is unknown whether the sibling was replaced, so it is kept.
            Ok(_) | Err(LoadError::Damaged(_)) => {}
            Err(error) => return Err(error),
        }
    }
    dots.retain(|dot| *dot != sibling.dot);
    Ok(dots)
}
