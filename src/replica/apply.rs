//! Merges a record from another node into the record that this node has.
//!
//! Invariants:
//! 1. A version disappears from the stored record only if another version replaces it. A late copy of a write
//!    that was replaced is not stored (`replica::duplicates`).
//! 2. The local mark (which says that this node issued the last dot for the key) stays with the record. A
//!    record for a key that had none gets no mark.
//! 3. If this node's record is damaged, an incoming record does not replace it (`replica::quarantine`),
//!    because it may have fewer versions than the damaged record had. A record from a repair or a hint is
//!    kept beside the damaged one. A new write is refused. There is one exception, while nobody has noticed the damage: if the
//!    stamp cache or the record's head shows that the incoming version is newer, that version replaces the record. Nothing is lost by that.

use super::duplicates;
use super::quarantine;
use super::request_memory::RequestMemory;
use super::stored::{self, Damage, LoadError, Previous, RecordState};
use crate::canary::{self, Canary};
use crate::storage::{Batch, Storage};
use crate::version::codec;
use crate::version::hlc::Stamp;
use crate::version::record::{Change, Digest, LwwOrder, Record};

/// What the caller must do with a record that another node sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApplyOutcome {
    /// Nothing, because the stored record already has all versions of the incoming one.
    Unchanged,
    /// Write this batch. Acknowledge it when it is durable.
    Changed(Batch),
    /// The stored record has a greater stamp, so the incoming one is not stored.
    Superseded(Stamp),
    /// Nothing was stored. The record comes from an old hint, and this node has purged dead records since the
    /// hint was written. So the key may have been deleted in the meantime.
    TooOld,
}

/// The result of [`apply`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApplyResult {
    /// What the caller must do with the incoming record.
    pub outcome: ApplyOutcome,
    /// How the batch changes the stored record, for the Merkle tree; `None` if it does not.
    pub change: Option<Change>,
    /// The stored record, if this call has found that it is damaged. The caller must set it aside
    /// (`replica::quarantine`).
    pub damage: Option<Damage>,
    /// Whether the incoming record had a late copy of a replaced write. Then what this node remembers of the
    /// request must stay: the dot of the first copy shows that the write was replaced.
    pub had_late_copy: bool,
    /// The stamp of the stored `lww` version, if it is greater than that of the incoming one.
    pub newer: Option<Stamp>,
}

impl ApplyResult {
    fn sound(outcome: ApplyOutcome, change: Option<Change>) -> ApplyResult {
        ApplyResult { outcome, change, damage: None, had_late_copy: false, newer: None }
    }
}

/// Merges `incoming` into the record under `key`. `bytes` is its encoded form. `fresh` says that a
/// coordinator has just stamped this write; otherwise it comes from a repair or a hint. `memory` has the
/// outcomes of earlier requests. `cached` is the stored version, if the stamp cache knows it. A newer version then
/// replaces it, and the storage is not read.
pub fn apply(
    storage: &dyn Storage,
    key: &[u8],
    cached: Option<LwwOrder>,
    incoming: &Record,
    bytes: &[u8],
    fresh: bool,
    memory: &RequestMemory,
) -> Result<ApplyResult, LoadError> {
    let forever = (!fresh && canary::is_on(Canary::ExpiryForgotten)).then(|| without_expiry(incoming));
    let altered = forever.or_else(|| incoming.without_vote().map(with_bytes));
    let (incoming, bytes) =
        altered.as_ref().map_or((incoming, bytes), |(record, bytes)| (record, &bytes[..]));
    let replace = |before| {
        let change = Change { before, after: Some(incoming.digest()), dead_since: incoming.dead_since() };
        ApplyResult::sound(ApplyOutcome::Changed(batch(key, None, bytes)), Some(change))
    };
    let value = match incoming {
        Record::Lww(theirs) => match stored::previous(storage, key, cached)? {
            Previous::Version(mine) if mine < theirs.order() && !canary::is_on(Canary::TombstoneDropped) => {
                return Ok(replace(Some(Digest::of_lww(mine))));
            }
            previous => previous.into_value(storage, key)?,
        },
        Record::Siblings(_) | Record::Cas(_) => storage.get(key)?,
    };
    let mut old = match value.map_or(Ok(RecordState::Nothing), |value| stored::slot(key, &value))? {
        RecordState::Sound(old) => old,
        RecordState::Damaged(damage) if fresh => return Err(LoadError::Damaged(damage.why)),
        RecordState::Damaged(damage) => return apply_to_damaged(key, incoming, damage),
        RecordState::Nothing => return Ok(replace(None)),
    };
    if let (Record::Lww(mine), Record::Lww(theirs), true) = (&old.record, incoming, fresh)
        && mine.order() > theirs.order()
    {
        return Ok(ApplyResult::sound(ApplyOutcome::Superseded(mine.stamp), None));
    }
    let newer = match (&old.record, incoming) {
        (Record::Lww(mine), Record::Lww(theirs)) if mine.order() > theirs.order() => Some(mine.stamp),
        _ => None,
    };
    let before = old.record.digest();
    let candidates = duplicates::candidates(&old.record, incoming);
    let changed = old.record.merge(incoming).map_err(|m| LoadError::Damaged(m.to_string()))?;
    let had_late_copy = changed
        && old.record.versions() > 1
        && !candidates.is_empty()
        && duplicates::remove(storage, &|id| memory.locate(id), key, &mut old.record, &candidates)?;
    if let (Record::Lww(mine), Record::Lww(theirs), true) = (&old.record, incoming, fresh) {
        assert_eq!(
            mine.order(),
            theirs.order(),
            "a new write is acknowledged, but another version is stored"
        );
    }
    assert!(
        !matches!(incoming, Record::Lww(_)) || old.record.stamp() >= incoming.stamp(),
        "a merged record must not be older than the one that arrived"
    );
    let outcome = if changed && canary::is_on(Canary::TombstoneDropped) && old.record.payload_bytes() == 0 {
        let mut batch = Batch::new();
        batch.delete(key);
        ApplyOutcome::Changed(batch)
    } else if changed && matches!(incoming, Record::Lww(_)) && old.record == *incoming {
        ApplyOutcome::Changed(batch(key, old.line, bytes))
    } else if changed {
        ApplyOutcome::Changed(batch(key, old.line, &codec::encode_record(&old.record)))
    } else {
        ApplyOutcome::Unchanged
    };
    let change = changed.then(|| Change {
        before: Some(before),
        after: Some(old.record.digest()),
        dead_since: old.record.dead_since(),
    });
    Ok(ApplyResult { had_late_copy, newer, ..ApplyResult::sound(outcome, change) })
}

/// Handles an incoming record for a key whose stored record is damaged: merges it into the records that have
/// arrived since the damage was found. Also sets the damaged record aside, if that was not done yet.
fn apply_to_damaged(key: &[u8], incoming: &Record, mut damage: Damage) -> Result<ApplyResult, LoadError> {
    let is_news = match &mut damage.since {
        None => {
            damage.since = Some(incoming.clone());
            true
        }
        Some(since) => since.merge(incoming).map_err(|m| LoadError::Damaged(m.to_string()))?,
    };
    let is_new = damage.found.is_some();
    if !is_news && !is_new {
        return Ok(ApplyResult::sound(ApplyOutcome::Unchanged, None));
    }
    let batch = Batch { writes: vec![quarantine::mark(key, damage.since.as_ref())] };
    let outcome = ApplyOutcome::Changed(batch);
    Ok(ApplyResult { damage: is_new.then_some(damage), ..ApplyResult::sound(outcome, None) })
}

/// Only used by a canary (a planted bug for tests): returns the record without its expiry time, and its
/// encoded form.
fn without_expiry(record: &Record) -> (Record, Vec<u8>) {
    let mut record = record.clone();
    match &mut record {
        Record::Lww(version) => version.expires_at = None,
        Record::Siblings(set) => set.iter_mut().for_each(|sibling| sibling.expires_at = None),
        Record::Cas(version) => std::sync::Arc::make_mut(version).register.expires_at = None,
    }
    with_bytes(record)
}

fn with_bytes(record: Record) -> (Record, Vec<u8>) {
    let bytes = codec::encode_record(&record);
    (record, bytes)
}

fn batch(key: &[u8], line: Option<stored::Line>, bytes: &[u8]) -> Batch {
    let mut batch = Batch::new();
    batch.put(key, stored::encode(key, line, bytes));
    batch
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::memory::MemoryStorage;
    use crate::types::ids::{ActorEpoch, Incarnation, NodeId};
    use crate::types::limits::SIBLINGS_MAX;
    use crate::version::dvv::{Actor, Context, Dot};
    use crate::version::record::{LwwVersion, Payload, Sibling};

    fn lww(stamp: u64) -> (Record, Vec<u8>) {
        let payload = Payload::Tombstone;
        let record = Record::Lww(LwwVersion {
            stamp: Stamp(stamp),
            node: NodeId(1),
            payload,
            expires_at: None,
            request: None,
        });
        let bytes = codec::encode_record(&record);
        (record, bytes)
    }

    fn apply_and_write(storage: &MemoryStorage, stamp: u64, fresh: bool) -> ApplyResult {
        let (record, bytes) = lww(stamp);
        let applied = apply(storage, b"dkey", None, &record, &bytes, fresh, &RequestMemory::default())
            .expect("readable");
        if let ApplyOutcome::Changed(batch) = &applied.outcome {
            storage.write(batch).expect("written");
        }
        applied
    }

    /// Test of the known failure F16: a write whose stamp loses is reported to its coordinator, not silently
    /// dropped.
    #[test]
    fn a_fresh_write_that_loses_is_superseded() {
        let storage = MemoryStorage::default();
        assert!(matches!(apply_and_write(&storage, 5, true).outcome, ApplyOutcome::Changed(_)));
        assert_eq!(apply_and_write(&storage, 4, true).outcome, ApplyOutcome::Superseded(Stamp(5)));
        assert_eq!(apply_and_write(&storage, 5, true).outcome, ApplyOutcome::Unchanged, "a repeated send");
        assert_eq!(apply_and_write(&storage, 4, false).outcome, ApplyOutcome::Unchanged, "a repair");
        assert!(matches!(apply_and_write(&storage, 6, true).outcome, ApplyOutcome::Changed(_)));
    }

    /// Test of the known failure F15: the limit on siblings is only for writes of clients. What replicas send
    /// each other is merged, however many siblings there are.
    #[test]
    fn f15_a_repair_is_taken_whatever_the_siblings() {
        let storage = MemoryStorage::default();
        let sibling = |number: usize| Sibling {
            dot: Dot {
                actor: Actor {
                    node: NodeId(1),
                    incarnation: Incarnation(1),
                    epoch: ActorEpoch(number as u64),
                },
                counter: 1,
            },
            past: Context::new(),
            request: None,
            stamp: Stamp(1),
            payload: Payload::Tombstone,
            expires_at: None,
        };
        for half in [0..SIBLINGS_MAX, SIBLINGS_MAX..2 * SIBLINGS_MAX] {
            let record = Record::Siblings(half.map(sibling).collect());
            let bytes = codec::encode_record(&record);
            let applied = apply(&storage, b"dkey", None, &record, &bytes, false, &RequestMemory::default())
                .expect("readable");
            let ApplyOutcome::Changed(batch) = applied.outcome else { panic!("it is new") };
            storage.write(&batch).expect("written");
        }
        let stored = stored::load(&storage, b"dkey").expect("readable").expect("there");
        assert_eq!(stored.record.versions(), 2 * SIBLINGS_MAX);
    }

    /// The record of a single other replica may have fewer versions than the damaged record had, so it must
    /// not replace the damaged one.
    #[test]
    fn a_damaged_copy_is_not_replaced_by_what_comes() {
        let storage = MemoryStorage::default();
        let mut bad = Batch::new();
        bad.put(&b"dkey"[..], &b"junk"[..]);
        storage.write(&bad).expect("written");
        assert!(matches!(stored::load(&storage, b"dkey"), Err(LoadError::Damaged(_))));
        let (record, bytes) = lww(5);
        assert!(matches!(
            apply(&storage, b"dkey", None, &record, &bytes, true, &RequestMemory::default()),
            Err(LoadError::Damaged(_))
        ));
        let damage = apply_and_write(&storage, 5, false).damage.expect("found now");
        assert_eq!((damage.found.as_deref(), damage.since), (Some(&b"junk"[..]), Some(record)));
        assert!(matches!(stored::load(&storage, b"dkey"), Err(LoadError::Damaged(_))), "still");
        assert_eq!(apply_and_write(&storage, 6, false).damage, None, "it was set aside");
    }
}
