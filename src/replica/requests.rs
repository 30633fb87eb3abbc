//! Remembers the outcomes of writes with a request id, so that a repeated request is applied once.
//!
//! Each replica that makes or stores such a version writes an entry in the same batch. So a repeated request
//! finds it, whichever node coordinates it.
//!
//! Most entries are stored in packs; `request_memory` says which ones are not. This file stores the others, each under a key
//! of its own that names the period in which it was written. If a version arrived without its entry, through a hint or a
//! repair, its record is searched for the request id.
//!
//! Invariants:
//! 1. When a version is durable, its entry is durable too.
//! 2. An entry can be found for at least [`REQUEST_MEMORY`], and is deleted within two periods after that. A period is five
//!    minutes long.

use std::ops::Bound;

use serde::{Deserialize, Serialize};

use super::request_periods::Periods;
use super::stored::{self, LoadError};
use crate::storage::schema;
use crate::storage::{Batch, Storage, StorageError, Write};
use crate::types::hash;
use crate::types::ids::RequestId;
use crate::types::limits::REQUEST_MEMORY;
use crate::types::time::{Mono, WallMs};
use crate::version::dvv::Dot;
use crate::version::hlc::Stamp;
use crate::version::record::{Payload, Record};

/// A fingerprint of a request. It distinguishes a repeated request from another one that uses the same id by
/// mistake.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint(pub [u8; 16]);

impl Fingerprint {
    /// The fingerprint of a write of `payload` under `storage_key`.
    pub fn of(storage_key: &[u8], payload: &Payload) -> Fingerprint {
        let mut hasher = hash::Hasher::new();
        hasher
            .update(&u64::try_from(storage_key.len()).unwrap_or(u64::MAX).to_be_bytes())
            .update(storage_key);
        match payload {
            Payload::Value(value) => hasher.update(b"v").update(value),
            Payload::Tombstone => hasher.update(b"t"),
        };
        Fingerprint(hasher.finish())
    }
}

/// The outcome of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteOutcome {
    /// The fingerprint of the request that made the write; `None` if the outcome was found in the record, or
    /// if the replica has only heard of the write ([`RememberedRequest::as_hearsay`]).
    pub fingerprint: Option<Fingerprint>,
    /// The stamp of the version that the write made.
    pub stamp: Stamp,
    /// The dot (unique name) of the version, in a `siblings` keyspace. `None` if the outcome was found in the
    /// record and the version has been replaced since.
    pub dot: Option<Dot>,
}

/// An outcome with its request id, as it is stored and sent to replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RememberedRequest {
    /// The request id, which the client has chosen.
    pub id: RequestId,
    /// The outcome of the write.
    pub outcome: WriteOutcome,
}

impl RememberedRequest {
    /// What a replica remembers of an `lww` version whose stamp may be too low. With this it recognizes a repeated write,
    /// but the outcome of the write itself ranks higher.
    pub fn as_hearsay(self) -> RememberedRequest {
        RememberedRequest { outcome: WriteOutcome { fingerprint: None, ..self.outcome }, ..self }
    }

    /// Encodes the remembered request for other nodes.
    pub fn encode(&self) -> Vec<u8> {
        // Encoding can't fail: a Vec grows as needed, and serializing an entry never returns an error.
        postcard::to_extend(self, Vec::with_capacity(size_of::<Self>())).expect("a Vec takes any entry")
    }

    /// Decodes a remembered request; `None` if `bytes` can't be decoded as one.
    pub fn decode(bytes: &[u8]) -> Option<RememberedRequest> {
        match postcard::take_from_bytes(bytes) {
            Ok((entry, [])) => Some(entry),
            _ => None,
        }
    }

    /// Adds the remembered request to the batch that stores its version, under a key of its own.
    pub fn remember(&self, now: WallMs, batch: &mut Batch) {
        let key = schema::request_key(period(now), self.id);
        let value = schema::seal(&key, &self.encode());
        batch.put(key, value);
    }
}

/// How long a period is, in milliseconds. With longer ones, entries would be kept for much longer than necessary. With
/// shorter ones, a search would have to look under more of them.
const PERIOD_MS: u64 = 300_000;

fn period(at: WallMs) -> u64 {
    at.0 / PERIOD_MS
}

/// The outcome of the request `id` that is stored under this period.
pub fn remembered(
    storage: &dyn Storage,
    period: u64,
    id: RequestId,
) -> Result<Option<WriteOutcome>, LoadError> {
    let key = schema::request_key(period, id);
    let Some(value) = storage.get(&key)? else { return Ok(None) };
    let body = schema::open(&key, &value).map_err(|damaged| LoadError::Damaged(damaged.to_string()))?;
    let entry =
        RememberedRequest::decode(body).ok_or_else(|| LoadError::Damaged("it is not an outcome".into()))?;
    Ok(Some(entry.outcome))
}

/// Finds the outcome of the request `id` in the record under `storage_key`.
pub fn find_in_record(
    storage: &dyn Storage,
    storage_key: &[u8],
    id: RequestId,
) -> Result<Option<WriteOutcome>, LoadError> {
    Ok(stored::load(storage, storage_key)?.and_then(|stored| told_by(&stored.record, id)))
}

/// The entry for a version that arrived without one, through a hint or a repair, if the request may still be
/// repeated. An `lww` record needs it, because the next write of the key removes the request id from the
/// record.
pub fn entry_of(storage_key: &[u8], record: &Record, now: WallMs) -> Option<RememberedRequest> {
    let Record::Lww(version) = record else { return None };
    let memory = u64::try_from(REQUEST_MEMORY.as_millis()).unwrap_or(u64::MAX);
    let id = version.request.filter(|_| now.0.saturating_sub(version.stamp.wall().0) <= memory)?;
    let fingerprint = Some(Fingerprint::of(storage_key, &version.payload));
    Some(RememberedRequest { id, outcome: WriteOutcome { fingerprint, stamp: version.stamp, dot: None } })
}

/// Searches a record for the outcome of a request.
fn told_by(record: &Record, id: RequestId) -> Option<WriteOutcome> {
    let set = match record {
        Record::Siblings(set) => set,
        Record::Cas(_) => return None,
        Record::Lww(version) => {
            let outcome = WriteOutcome { fingerprint: None, stamp: version.stamp, dot: None };
            return (version.request == Some(id)).then_some(outcome);
        }
    };
    if let Some(sibling) = set.iter().find(|sibling| sibling.request == Some(id)) {
        return Some(WriteOutcome { fingerprint: None, stamp: sibling.stamp, dot: Some(sibling.dot) });
    }
    let is_replaced = set.iter().any(|sibling| sibling.past.has_request(id));
    is_replaced.then(|| WriteOutcome { fingerprint: None, stamp: record.stamp(), dot: None })
}

/// Reads all stored entries after a start, counts them, and finds the periods under which they are stored.
/// When they were written is not known any more, so they are treated as if they were written at `now`.
pub fn count(storage: &dyn Storage, now: Mono) -> Result<(u64, Periods), StorageError> {
    let from = [schema::REQUEST_TAG];
    let to = [schema::REQUEST_TAG + 1];
    let mut count = 0;
    let mut periods = Periods::default();
    storage.scan(Bound::Included(&from), Bound::Excluded(&to), false, &mut |key, _| {
        count += 1;
        if let Some((period, id)) = schema::split_request_key(key) {
            periods.add(period, id, now);
        }
        true
    })?;
    Ok((count, periods))
}

/// How much the number of stored entries changes if `batch` is written. The number stays the same if the
/// batch puts an entry that exists already, or deletes one that does not exist.
pub fn growth(storage: &dyn Storage, periods: &Periods, batch: &Batch) -> Result<i64, StorageError> {
    let mut growth = 0;
    for write in &batch.writes {
        let Some((period, id)) = schema::split_request_key(write.key()) else { continue };
        let is_there = periods.may_have(period, id) && storage.get(write.key())?.is_some();
        growth += match write {
            Write::Put(..) => i64::from(!is_there),
            Write::Delete(_) => -i64::from(is_there),
        };
    }
    Ok(growth)
}

/// A batch that deletes up to `most` entries of a period. The batch is empty when the period has no entries.
pub fn forget(storage: &dyn Storage, period: u64, most: usize) -> Result<Batch, StorageError> {
    let from = schema::request_prefix(period);
    let to = schema::request_prefix(period.saturating_add(1));
    let mut batch = Batch::new();
    storage.scan(Bound::Included(&from), Bound::Excluded(&to), false, &mut |key, _| {
        batch.delete(key.to_vec());
        batch.writes.len() < most
    })?;
    Ok(batch)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::memory::MemoryStorage;
    use crate::types::ids::{ActorEpoch, Incarnation, NodeId};
    use crate::version::codec;
    use crate::version::dvv::{Actor, Context};
    use crate::version::record::Sibling;

    const NOW: WallMs = WallMs(1_700_000_000_000);
    const ID: RequestId = RequestId(7);

    fn later(seconds: u64) -> WallMs {
        WallMs(NOW.0 + seconds * 1_000)
    }

    fn entry() -> RememberedRequest {
        let fingerprint = Some(Fingerprint::of(b"dkey", &Payload::Tombstone));
        RememberedRequest { id: ID, outcome: WriteOutcome { fingerprint, stamp: Stamp(5), dot: None } }
    }

    /// The wall clock may be corrected between two attempts of a request, for example by a month.
    #[test]
    fn an_outcome_is_found_for_ten_minutes_whatever_the_wall_clock_says() {
        let storage = MemoryStorage::default();
        let up = |seconds: u32| Mono(u64::from(seconds) * 1_000_000);
        let mut periods = Periods::default();
        for (seconds, wall) in [(0, NOW), (300, WallMs(NOW.0 - 30 * 86_400_000))] {
            let mut batch = Batch::new();
            RememberedRequest { id: RequestId(seconds.into()), ..entry() }.remember(wall, &mut batch);
            storage.write(&batch).expect("written");
            periods.note(&batch, up(seconds));
        }
        let found = |periods: &Periods, id| {
            let id = RequestId(id);
            periods
                .with(id)
                .into_iter()
                .find_map(|period| remembered(&storage, period, id).expect("readable"))
        };
        for id in [0, 300] {
            assert_eq!(found(&periods, id), Some(entry().outcome), "request {id}");
        }
        assert_eq!(found(&periods, 8), None);
        assert_eq!(periods.over(up(600)), None);
        let (count, mut again) = count(&storage, up(0)).expect("readable");
        assert_eq!((count, again.all()), (2, periods.all()), "after a restart");
        let over = periods.over(up(601)).expect("the first is over");
        let batch = forget(&storage, over, 10).expect("readable");
        assert_eq!((batch.writes.len(), growth(&storage, &periods, &batch)), (1, Ok(-1)));
        storage.write(&batch).expect("written");
        assert_eq!(forget(&storage, over, 10), Ok(Batch::new()));
        again.remove(over);
        assert_eq!((found(&again, 0), found(&again, 300)), (None, Some(entry().outcome)));
    }

    #[test]
    fn the_count_follows_what_is_written() {
        let storage = MemoryStorage::default();
        let mut periods = Periods::default();
        let mut count_of = |batch: Batch| {
            let growth = growth(&storage, &periods, &batch).expect("readable");
            storage.write(&batch).expect("written");
            periods.note(&batch, Mono(0));
            (growth, count(&storage, Mono(0)).expect("readable").0)
        };
        let remembered = |at| {
            let mut batch = Batch::new();
            batch.put(&b"dkey"[..], &b"v"[..]);
            entry().remember(at, &mut batch);
            batch
        };
        assert_eq!(count_of(remembered(NOW)), (1, 1));
        assert_eq!(count_of(remembered(NOW)), (0, 1), "again in that period");
        assert_eq!(count_of(remembered(later(300))), (1, 2));
        let mut forgotten = Batch::new();
        let key = schema::request_key(period(NOW), ID);
        forgotten.delete(key.clone());
        assert_eq!(count_of(forgotten.clone()), (-1, 1));
        assert_eq!(count_of(forgotten), (0, 1));
    }

    #[test]
    fn fingerprints_tell_requests_apart() {
        let value = |v: &'static str| Payload::Value(v.into());
        let fingerprint = Fingerprint::of(b"dkey", &value("v"));
        assert_eq!(fingerprint, Fingerprint::of(b"dkey", &value("v")));
        for other in [
            Fingerprint::of(b"dkey", &value("w")),
            Fingerprint::of(b"dke", &value("yv")),
            Fingerprint::of(b"dkey", &Payload::Tombstone),
        ] {
            assert_ne!(fingerprint, other);
        }
    }

    /// A write that arrived as a hint has no entry. Its request id is found in the record, also after another
    /// write has replaced it.
    #[test]
    fn a_record_tells_of_its_requests() {
        let storage = MemoryStorage::default();
        let dot = |counter| Dot {
            actor: Actor { node: NodeId(1), incarnation: Incarnation(1), epoch: ActorEpoch(1) },
            counter,
        };
        let first = Sibling {
            dot: dot(1),
            past: Context::new(),
            request: Some(ID),
            stamp: Stamp::at(NOW),
            payload: Payload::Value("v".into()),
            expires_at: None,
        };
        let mut record = Record::Siblings(vec![first.clone()]);
        let put = |record: &Record| {
            let mut batch = Batch::new();
            batch.put(&b"dkey"[..], stored::encode(b"dkey", None, &codec::encode_record(record)));
            storage.write(&batch).expect("written");
            find_in_record(&storage, b"dkey", ID).expect("readable").map(|outcome| outcome.dot)
        };
        assert_eq!(put(&record), Some(Some(dot(1))));
        let heir = Sibling { dot: dot(2), past: record.context(), request: None, ..first };
        record.replace(heir).expect("one policy");
        assert_eq!(put(&record), Some(None));
    }
}
