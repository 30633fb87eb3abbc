//! Stores the outcomes of many requests under one key, and finds them by an index in memory.
//!
//! Why: with a key for each outcome, a put with a request id costs the storage engine three changes instead of one. The
//! record is written, the outcome is written, and ten minutes later the outcome is deleted. A *pack* has up to
//! [`PACK_ENTRIES`] outcomes, in the order in which they were written. It is written once and deleted once.
//!
//! An outcome must be durable together with its version, so it can't wait until its pack is full. While the pack is *open*,
//! each outcome is stored under its position in the pack. Every pack uses these same few keys again, so nearly all writes to
//! them end in the commit log, and never reach the engine.
//! If one batch has at least [`PACK_AT_ONCE`] outcomes, they skip those keys, and are written as a closed pack.
//!
//! The stored body is the number of outcomes (1 byte), their request ids (16 bytes each), and then the outcomes, encoded with
//! `postcard`. Packs of older releases may have further bytes after them, which mean nothing.
//! An outcome of the open pack is stored as a pack of one.
//!
//! Invariants:
//! 1. Each outcome is stored exactly once: one batch writes a pack, and deletes the outcomes that were stored by position.
//! 2. The state in memory changes only after a batch was written. So a refused batch leaves no trace.
//! 3. An outcome is found for at least [`REQUEST_MEMORY`] by the monotonic clock. A restart begins this time anew.
//! 4. If a pack is damaged, a search for one of its requests fails, so the request is not taken for a new one. Only a request
//!    whose id itself is damaged is unknown after the next restart.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Bound;
use std::time::Duration;

use super::request_index::{NUMBER_BITS, RequestIndex};
use super::requests::{RememberedRequest, WriteOutcome};
use super::stored::LoadError;
use crate::storage::{Batch, Storage, StorageError, Write, schema};
use crate::types::ids::RequestId;
use crate::types::limits::{REQUEST_MEMORY, REQUESTS_REMEMBERED_MAX};
use crate::types::time::Mono;

/// The most outcomes in a pack. They take about 3 KB.
pub const PACK_ENTRIES: u8 = 64;
/// If one batch has at least this many outcomes, they are written as a closed pack. So the packs of a busy node have at least this
/// size on average. The assertion below checks that the index can tell four times as many such packs apart as a node may keep.
const PACK_AT_ONCE: usize = 8;
/// A pack that is not full after this time is closed nevertheless, because only closed packs are forgotten.
const OPEN_FOR: Duration = Duration::from_secs(60);
const _: () = assert!(4 * REQUESTS_REMEMBERED_MAX / (PACK_AT_ONCE as u64) < NUMBER_BITS);

/// A request in a pack.
#[derive(Debug, Clone, Copy)]
struct Packed {
    id: RequestId,
    /// `None` if the outcome was found damaged.
    outcome: Option<WriteOutcome>,
}

impl Packed {
    fn damaged(id: RequestId) -> Packed {
        Packed { id, outcome: None }
    }
}

/// A pack that takes no more outcomes.
#[derive(Debug, Clone, Copy)]
struct ClosedPack {
    number: u64,
    closed_at: Mono,
    entries: usize,
}

/// Packs that need not be remembered any longer.
#[derive(Debug, Default)]
pub struct OldPacks(Vec<(u64, Vec<Packed>)>);

/// What a node knows about its packs.
#[derive(Debug, Default)]
pub struct Packs {
    index: RequestIndex,
    /// The oldest is first.
    closed: VecDeque<ClosedPack>,
    open: Vec<Packed>,
    open_number: u64,
    /// When the open pack got its first outcome.
    opened_at: Option<Mono>,
    count: usize,
}

impl Packs {
    /// Reads all stored packs after a start. They are treated as if they were written at `now`.
    pub fn load(storage: &dyn Storage, now: Mono) -> Result<Packs, StorageError> {
        let mut packs = Packs::default();
        read_all(storage, schema::PACK_TAG, |key, entries| {
            let Some(number) = schema::split_pack_key(key) else { return };
            entries.iter().for_each(|entry| packs.index.insert(entry.id, number));
            packs.count += entries.len();
            packs.closed.push_back(ClosedPack { number, closed_at: now, entries: entries.len() });
            packs.open_number = number.saturating_add(1);
        })?;
        read_all(storage, schema::OPEN_PACK_TAG, |_, entries| {
            // Even an outcome of which nothing is left keeps its position. Otherwise the next one would replace a sound one.
            packs.push(entries.first().copied().unwrap_or(Packed::damaged(RequestId(0))), now);
        })?;
        Ok(packs)
    }

    /// The number of outcomes in all packs.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Adds outcomes to the batch that stores their versions. Call this only once for a batch.
    pub fn remember(&self, requests: &[RememberedRequest], batch: &mut Batch) {
        let new = requests.iter().map(|request| Packed { id: request.id, outcome: Some(request.outcome) });
        if requests.len() >= PACK_AT_ONCE || self.open.len() + requests.len() >= PACK_ENTRIES.into() {
            return self.close(new, batch);
        }
        for (position, entry) in (0..=u8::MAX).skip(self.open.len()).zip(new) {
            let key = schema::open_pack_key(position);
            batch.put(key, encode(&key, &[entry]));
        }
    }

    /// Adds the writes that close the open pack with some further outcomes. Those that don't fit get the next pack.
    fn close(&self, further: impl Iterator<Item = Packed>, batch: &mut Batch) {
        let all: Vec<Packed> = self.open.iter().copied().chain(further).collect();
        for (number, entries) in (self.open_number..).zip(all.chunks(PACK_ENTRIES.into())) {
            let key = schema::pack_key(number);
            let value = encode(&key, entries);
            batch.put(key, value);
        }
        for position in (0..=u8::MAX).take(self.open.len()) {
            batch.delete(schema::open_pack_key(position));
        }
    }

    /// Notes the outcomes and packs that a batch has written.
    pub fn note(&mut self, batch: &Batch, now: Mono) {
        for write in &batch.writes {
            let Write::Put(key, value) = write else { continue };
            let entries = || decode_body(&value[schema::SEAL_BYTES..]).expect("it was just encoded");
            if key.first() == Some(&schema::OPEN_PACK_TAG) {
                assert_eq!(usize::from(key[1]), self.open.len(), "an outcome was written over another one");
                self.push(entries()[0], now);
            } else if let Some(number) = schema::split_pack_key(key) {
                assert_eq!(number, self.open_number, "a pack was written over another one");
                for entry in entries().into_iter().skip(self.open.len()) {
                    self.push(entry, now);
                }
                self.closed.push_back(ClosedPack { number, closed_at: now, entries: self.open.len() });
                self.open.clear();
                self.open_number += 1;
                self.opened_at = None;
            }
        }
    }

    fn push(&mut self, entry: Packed, now: Mono) {
        self.index.insert(entry.id, self.open_number);
        self.open.push(entry);
        self.opened_at.get_or_insert(now);
        self.count += 1;
    }

    /// The packs in which a request may be. This reads nothing.
    pub fn locate(&self, id: RequestId) -> LikelyPacks {
        let age = |number: u64| self.open_number.wrapping_sub(number) & NUMBER_BITS;
        let mut ages: BTreeSet<u64> = self.index.numbers(id).map(age).collect();
        let open = ages.remove(&0).then(|| self.open.clone());
        LikelyPacks {
            id,
            open,
            closed: ages.into_iter().map(|age| self.open_number.wrapping_sub(age)).collect(),
        }
    }

    /// The time from which on the oldest closed pack may be forgotten.
    pub fn first_due(&self) -> Option<Mono> {
        self.closed.front().map(|pack| pack.closed_at + REQUEST_MEMORY)
    }

    /// Adds deletes for old packs with about `most` outcomes to a batch, and closes the open pack if its time is over. When
    /// the batch is written, the result must be passed to [`Packs::forgotten`].
    pub fn forget(&self, storage: &dyn Storage, now: Mono, most: usize, batch: &mut Batch) -> OldPacks {
        if self.opened_at.is_some_and(|at| now > at + OPEN_FOR) {
            self.close(std::iter::empty(), batch);
        }
        let mut old = Vec::new();
        let mut outcomes = 0;
        for pack in &self.closed {
            if outcomes >= most || now <= pack.closed_at + REQUEST_MEMORY {
                break;
            }
            outcomes += pack.entries.max(PACK_AT_ONCE);
            batch.delete(schema::pack_key(pack.number));
            // If the pack can't be read, its entries stay in the index until the next start. They lead to nothing.
            old.push((pack.number, read(storage, pack.number).unwrap_or_default()));
        }
        OldPacks(old)
    }

    /// Notes that old packs were deleted.
    pub fn forgotten(&mut self, old: OldPacks) {
        for (number, entries) in old.0 {
            self.count -=
                self.closed.pop_front_if(|pack| pack.number == number).map_or(0, |pack| pack.entries);
            for entry in entries {
                self.index.remove(entry.id, number);
            }
        }
        if self.closed.len() < self.closed.capacity() / 4 {
            self.closed.shrink_to_fit();
        }
    }
}

/// The packs in which one request may be. A closed pack never changes, so it can be read later, without a lock.
#[derive(Debug)]
pub struct LikelyPacks {
    id: RequestId,
    open: Option<Vec<Packed>>,
    /// The numbers of closed packs, the latest first.
    closed: Vec<u64>,
}

impl LikelyPacks {
    /// Whether the request is surely in no pack.
    pub fn is_empty(&self) -> bool {
        self.open.is_none() && self.closed.is_empty()
    }

    fn read(self, storage: &dyn Storage) -> impl Iterator<Item = Result<Vec<Packed>, StorageError>> {
        self.open.map(Ok).into_iter().chain(self.closed.into_iter().map(move |number| read(storage, number)))
    }

    /// All outcomes of the request, the latest first. An error stands for one that can't be read.
    pub fn outcomes(self, storage: &dyn Storage) -> Vec<Result<WriteOutcome, LoadError>> {
        let id = self.id;
        let damaged = || LoadError::Damaged("the outcome of an earlier attempt can't be read".into());
        let mut outcomes = Vec::new();
        for entries in self.read(storage) {
            match entries {
                // The ids in a damaged pack may be wrong. So the index decides that the request is in it.
                Ok(entries) if !entries.is_empty() && entries.iter().all(|entry| entry.outcome.is_none()) => {
                    outcomes.push(Err(damaged()));
                }
                Ok(entries) => {
                    let own = entries.iter().rev().filter(|entry| entry.id == id);
                    outcomes.extend(own.map(|entry| entry.outcome.ok_or_else(damaged)));
                }
                Err(error) => outcomes.push(Err(error.into())),
            }
        }
        outcomes
    }
}

/// The entries of a closed pack. A pack that was deleted has none.
fn read(storage: &dyn Storage, number: u64) -> Result<Vec<Packed>, StorageError> {
    let key = schema::pack_key(number);
    Ok(storage.get(&key)?.map(|value| decode(&key, &value)).unwrap_or_default())
}

/// Calls `visit` with each key that begins with `tag`, and with the entries under it.
fn read_all(
    storage: &dyn Storage,
    tag: u8,
    mut visit: impl FnMut(&[u8], Vec<Packed>),
) -> Result<(), StorageError> {
    storage.scan(Bound::Included(&[tag]), Bound::Excluded(&[tag + 1]), false, &mut |key, value| {
        visit(key, decode(key, value));
        true
    })
}

fn encode(key: &[u8], entries: &[Packed]) -> Vec<u8> {
    let mut body = Vec::with_capacity(size_of_val(entries));
    body.push(u8::try_from(entries.len()).expect("a pack has at most PACK_ENTRIES outcomes"));
    entries.iter().for_each(|entry| body.extend(entry.id.0.to_be_bytes()));
    for entry in entries {
        body = postcard::to_extend(&entry.outcome, body).expect("a Vec takes any outcome");
    }
    schema::seal(key, &body)
}

/// Decodes a stored pack. If it is damaged, returns everything that may be one of its ids, without outcomes.
fn decode(key: &[u8], value: &[u8]) -> Vec<Packed> {
    schema::open(key, value).ok().and_then(decode_body).unwrap_or_else(|| {
        let ids = ids_in(value.get(schema::SEAL_BYTES + 1..).unwrap_or_default());
        ids.take(PACK_ENTRIES.into()).map(Packed::damaged).collect()
    })
}

fn decode_body(body: &[u8]) -> Option<Vec<Packed>> {
    let (count, rest) = body.split_first()?;
    let (ids, mut rest) = rest.split_at_checked(usize::from(*count) * size_of::<u128>())?;
    let mut entries = Vec::with_capacity(usize::from(*count));
    for id in ids_in(ids) {
        let (outcome, after) = postcard::take_from_bytes(rest).ok()?;
        rest = after;
        entries.push(Packed { id, outcome });
    }
    Some(entries)
}

fn ids_in(bytes: &[u8]) -> impl Iterator<Item = RequestId> {
    bytes.as_chunks().0.iter().map(|id| RequestId(u128::from_be_bytes(*id)))
}

#[cfg(test)]
#[path = "request_packs_tests.rs"]
mod tests;
