//! The outcomes of a key's latest writes, by request id. They are part of each version, so they are decided with it, and go
//! wherever it goes.
//!
//! A busy key can't keep ten minutes of them. These rules let it forget, and still apply no write twice:
//! 1. A *timed* request id says when it was made. The receipt of its first attempt is soon dropped, and the key keeps the latest
//!    time of all dropped ids. A repeat whose id is not later than that may have taken effect, so it is refused. All attempts have
//!    the same id, so a wrong clock can only cause a needless refusal.
//! 2. Any other attempt leaves a *pinned* receipt, which stays for ten minutes, because the first attempt may still be on its way.
//!    It does so even if its condition fails. When too many are pinned, such attempts are refused.
//! 3. The ten minutes are measured by the *age* of the key. That grows only by the monotonic clock of one process, between two
//!    versions that this process has made. So it can be slow, but no step of a wall clock shortens it.
//! 4. The receipt of a Redis command or of the write of an item has its reply, or only a digest of a long one. So receipts stay small.
//!    The long reply goes into the annex of the version (`annex.rs`), and so does the outcome of a receipt that is dropped early.
//! 5. An id that a node has made says when that node stops repeating it. After that time its receipt is dropped by rule 1, however
//!    few the key has. So a key that is written every few seconds carries a few receipts, and not `CAS_RECEIPTS`. The same
//!    holds for the first attempt of an AWS SDK after `ANNEX_LIFE`, unless it is among the latest `CAS_SDK_RECEIPTS` of these.
//! 6. The retries of AWS SDKs (`retry.rs`) pin receipts too, but only the latest `CAS_RETRIES` stay pinned, and they don't count in
//!    rule 2. So they are never refused, and cause no refusal of another write. Older ones are dropped by rules 1 and 4.
//! 7. Two calls of an SDK can have the same hash, as after a fork. So an attempt that is surely the first has its
//!    *own id*, which ends with a random number. All others have the *shared id*, which is the same at each level. An own id and the
//!    shared one find each other's receipts, but two own ids don't.
//!
//! Caveat: after an id from a clock that is far ahead, rule 1 refuses all repeats without a receipt, until the key has dropped
//! nothing for ten minutes. First attempts are not affected.

use std::time::Duration;

use bytes::Bytes;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::holder::Holder;
use super::program_reply::ProgramReply;
use crate::types::hash;
use crate::types::ids::{LogId, Nonce, RequestId};
use crate::types::limits::{
    ANNEX_LIFE, CAS_PINNED_RECEIPTS, CAS_RECEIPTS, CAS_RETRIES, CAS_SDK_RECEIPTS, REQUEST_MEMORY,
};
use crate::types::time::{ClockReading, WallMs, millis};
use crate::version::hlc::Stamp;

/// The first two bytes of a timed request id. Six bytes of time follow.
const TIMED_ID: u128 = 0x51C5;
/// The same for an id that a node has made. Its time is that of rule 5.
const NODE_ID: u128 = 0x51C6;
/// Later times, from the year 2248 on, show that an id has the two bytes only by chance.
const TIME_BITS: u32 = 43;
/// The first four bytes of the shared id of an AWS SDK's call. Twelve bytes of a hash that covers the request follow.
const SDK_ID: u128 = 0x51C7_51C7;
/// The same for an own id (rule 7). The first eight of those twelve bytes follow, and then a random number.
const OWN_SDK_ID: u128 = 0x51C7_51C8;

/// The id of an SDK's call covers its request, so its receipt needs no fingerprint. That field says instead which attempt has
/// written the receipt. This value stands for the first attempt.
pub const SDK_FINGERPRINT: [u8; 4] = [0; 4];
/// A retry has found or made the outcome.
const RETRIED: [u8; 4] = [1; 4];
/// A retry has found no receipt, and has not written yet.
const BARRED: [u8; 4] = [2; 4];

fn is_sdk_id(id: u128) -> bool {
    matches!(id >> 96, SDK_ID | OWN_SDK_ID)
}

/// The part of the hash that all ids of an SDK's call have (rule 7).
fn call_of(id: u128) -> u64 {
    (id >> 32) as u64
}

fn time_after(prefix: u128, id: u128) -> Option<WallMs> {
    let time = (id >> 64) as u64 & ((1 << 48) - 1);
    (id >> 112 == prefix && time >> TIME_BITS == 0).then_some(WallMs(time))
}

/// When a request id was made, if it is a timed one.
pub fn time_of(id: RequestId) -> Option<WallMs> {
    time_after(TIMED_ID, id.0)
}

/// Which sending of a write this is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Attempt {
    /// A write without an id gets one from the node that receives it.
    pub id: RequestId,
    /// By the clock of whoever made the id.
    pub id_time: Option<WallMs>,
    /// No earlier attempt can take effect. A sender that repeats this one must not believe it any more if it says "unchanged".
    pub is_first: bool,
}

impl Attempt {
    /// The first attempt of a write without a client's id, which its node repeats for `timeout` at most.
    pub fn of_node(now: WallMs, timeout: Duration, random: u64) -> Attempt {
        // A dropped receipt also refuses the repeats of all earlier writes, and those may have more time than this one.
        let until = now.0.saturating_add(millis(timeout.max(ANNEX_LIFE))) & ((1 << 48) - 1);
        let id = RequestId(NODE_ID << 112 | u128::from(until) << 64 | u128::from(random));
        Attempt { id, id_time: Some(now), is_first: true }
    }

    /// The attempt of a client that has chosen its id. One random id in two billion begins like that of an SDK, and gets another bit.
    pub fn of_client(id: RequestId, id_time: Option<WallMs>, is_first: bool) -> Attempt {
        let id = if is_sdk_id(id.0) { RequestId(id.0 ^ (1 << 96)) } else { id };
        Attempt { id, id_time, is_first }
    }

    /// The first attempt of the AWS SDK's call that has this hash, with the shared id (rule 7).
    pub fn of_sdk(call: RequestId, now: WallMs) -> Attempt {
        let id = RequestId(SDK_ID << 96 | call.0 & ((1 << 96) - 1));
        Attempt { id, id_time: Some(now), is_first: true }
    }

    /// Gives an attempt of an SDK an id that no other first attempt has (rule 7).
    pub fn with_own_id(self, random: u32) -> Attempt {
        let id = RequestId(OWN_SDK_ID << 96 | u128::from(call_of(self.id.0)) << 32 | u128::from(random));
        Attempt { id, ..self }
    }

    pub fn is_of_sdk(self) -> bool {
        is_sdk_id(self.id.0)
    }

    /// Whether rule 6 applies. If a node repeats an SDK's first attempt, that keeps its time.
    fn is_sdk_retry(self) -> bool {
        self.is_of_sdk() && self.id_time.is_none()
    }

    /// The time under which the receipt may be dropped. `None` if it must be pinned.
    pub fn droppable(self) -> Option<WallMs> {
        self.id_time.filter(|_| self.is_first)
    }
}

/// What came of a write. A repeat is told the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Outcome {
    /// It took effect.
    Applied {
        /// Each write of a version has its own.
        stamp: Stamp,
        /// The sum of an `add`, or the checksum of the value that a get-and-touch has found. Otherwise it is 0.
        sum: i64,
    },
    /// The condition did not hold, the sum was out of bounds, or there was nothing to touch.
    Unchanged,
    /// An `add` found other bytes.
    NotANumber,
    /// The sum of an `add` needs more than 64 bits.
    Overflow,
    /// A Redis program or the write of an item changed its key, or changed nothing and must not run again.
    Replied(ReplyNote),
}

/// With this many bytes, a [`ReplyNote`] takes no more memory than the other outcomes. That is enough for any number.
const NOTE_BYTES: usize = 22;

/// A short reply of a Redis program, or a zero byte and the digest of a longer one. No reply begins with that byte. The note
/// of a program that must be split is empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ReplyNote {
    length: u8,
    bytes: [u8; NOTE_BYTES],
}

impl ReplyNote {
    /// Two notes are equal only if their replies are.
    pub fn of(reply: &[u8]) -> ReplyNote {
        let mut bytes = [0; NOTE_BYTES];
        match bytes.get_mut(..reply.len()) {
            Some(room) => room.copy_from_slice(reply),
            None => bytes[1..].copy_from_slice(&hash::of::<NOTE_BYTES>(reply)[1..]),
        }
        ReplyNote { length: reply.len().min(NOTE_BYTES) as u8, bytes }
    }

    pub fn of_program(reply: &ProgramReply) -> ReplyNote {
        match reply {
            ProgramReply::Encoded(reply) => ReplyNote::of(reply),
            ProgramReply::MustSplit => ReplyNote::of(&[]),
        }
    }

    /// Whether the reply was too long for the note.
    pub fn is_digest(&self) -> bool {
        self.length > 0 && self.bytes[0] == 0
    }

    /// `None` if the note is a digest.
    pub fn reply(&self) -> Option<ProgramReply> {
        match &self.bytes[..self.length.into()] {
            _ if self.is_digest() => None,
            [] => Some(ProgramReply::MustSplit),
            reply => Some(ProgramReply::Encoded(Bytes::copy_from_slice(reply))),
        }
    }
}

impl Serialize for ReplyNote {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.bytes[..self.length.into()])
    }
}

impl<'de> Deserialize<'de> for ReplyNote {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ReplyNote, D::Error> {
        let bytes = <&[u8]>::deserialize(deserializer)?;
        (bytes.len() <= NOTE_BYTES)
            .then(|| ReplyNote::of(bytes))
            .ok_or_else(|| D::Error::custom("is too long"))
    }
}

impl Outcome {
    /// Whether a version with this outcome may have changed its key.
    pub fn has_effect(self) -> bool {
        matches!(self, Outcome::Applied { .. } | Outcome::Replied(_))
    }
}

/// Why an attempt is not judged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Obstacle {
    /// An earlier attempt may have taken effect (rule 1).
    Forgotten,
    /// Its id is that of another write.
    IdTaken,
    /// There is no room for its receipt (rule 2).
    TooManyPinned,
    /// A transaction holds the key.
    Held(Holder),
    /// The key's earlier changes must first go into this log.
    OutboxFull(LogId),
}

impl Obstacle {
    /// Whether it usually ends in a moment, by a release or a trim. A write may then wait for that.
    pub fn passes(self) -> bool {
        matches!(self, Obstacle::Held(_) | Obstacle::OutboxFull(_))
    }
}

/// Counts the versions of a key since its last purge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Serial(pub u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Origin {
    /// `None` for a pinned receipt.
    id_time: Option<WallMs>,
    serial: Serial,
    age_ms: u64,
}

impl Origin {
    fn greatest_with(self, other: Origin) -> Origin {
        Origin {
            id_time: self.id_time.max(other.id_time),
            serial: self.serial.max(other.serial),
            age_ms: self.age_ms.max(other.age_ms),
        }
    }
}

/// The outcome of one write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Receipt {
    #[serde(with = "postcard::fixint::be")]
    pub id: u128,
    pub fingerprint: [u8; 4],
    pub outcome: Outcome,
    origin: Origin,
}

impl Receipt {
    /// Whether an attempt with this id counts as a repeat of the write that has left this receipt (rule 7).
    pub fn answers(&self, id: u128) -> bool {
        match (self.id >> 96, id >> 96) {
            (SDK_ID, OWN_SDK_ID) | (OWN_SDK_ID, SDK_ID) => call_of(self.id) == call_of(id),
            _ => self.id == id,
        }
    }

    fn is_unpinned_of_sdk(&self) -> bool {
        is_sdk_id(self.id) && self.origin.id_time.is_some()
    }

    fn is_of_retry(&self) -> bool {
        is_sdk_id(self.id) && matches!(self.fingerprint, RETRIED | BARRED)
    }
}

/// The receipts of one version.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Receipts {
    serial: Serial,
    age_ms: u64,
    /// The process that made this version, and its monotonic clock then, in milliseconds.
    made: Option<(Nonce, u64)>,
    /// Each field is the greatest of all receipts that were dropped before their time.
    dropped: Option<Origin>,
    /// The oldest is first.
    kept: Vec<Receipt>,
}

impl Receipts {
    /// The receipts with which the next version begins.
    pub fn next(&self, now: ClockReading) -> Receipts {
        let now_ms = now.at.0 / 1_000;
        let own = self.made.filter(|_| self.is_made_by(now.process));
        let age_ms = self.age_ms.saturating_add(own.map_or(0, |(_, then)| now_ms.saturating_sub(then)));
        let is_young =
            |origin: &Origin| u128::from(age_ms.saturating_sub(origin.age_ms)) <= REQUEST_MEMORY.as_millis();
        let mut kept = Vec::with_capacity(self.kept.len() + 1);
        kept.extend(self.kept.iter().filter(|receipt| is_young(&receipt.origin)));
        Receipts {
            serial: Serial(self.serial.0.saturating_add(1)),
            age_ms,
            made: Some((now.process, now_ms)),
            dropped: self.dropped.filter(is_young),
            kept,
        }
    }

    /// If not, the age of the key stands still until `process` has made a version.
    pub fn is_made_by(&self, process: Nonce) -> bool {
        self.made.is_some_and(|(maker, _)| maker == process)
    }

    /// That of the version which has these receipts.
    pub fn serial(&self) -> Serial {
        self.serial
    }

    /// Whether a write has taken effect in this very version. If not, it only passes on earlier ones, or ends a hold or a value's life.
    pub fn has_new_effect(&self) -> bool {
        self.kept.iter().any(|receipt| receipt.origin.serial == self.serial && receipt.outcome.has_effect())
    }

    /// The memory that they take.
    pub fn bytes(&self) -> usize {
        self.kept.capacity() * size_of::<Receipt>()
    }

    /// A tombstone that has any must not be purged within ten minutes.
    pub fn pinned(&self) -> usize {
        self.kept.iter().filter(|receipt| receipt.origin.id_time.is_none()).count()
    }

    fn retries(&self) -> usize {
        self.kept.iter().filter(|receipt| receipt.is_of_retry()).count()
    }

    /// The outcome of an earlier attempt, or `None` if this one must be judged. `sent_in` is the first version in which the
    /// coordinator itself has sent this attempt, without learning whether it was decided.
    pub fn find(
        &self,
        attempt: Attempt,
        fingerprint: [u8; 4],
        sent_in: Option<Serial>,
    ) -> Result<Option<Outcome>, Obstacle> {
        if let Some(receipt) = self.kept.iter().rfind(|receipt| receipt.answers(attempt.id.0)) {
            return match receipt.fingerprint {
                BARRED if attempt.is_sdk_retry() => Ok(None),
                BARRED if attempt.is_of_sdk() => Err(Obstacle::Forgotten),
                kept if kept == fingerprint || attempt.is_of_sdk() => Ok(Some(receipt.outcome)),
                _ => Err(Obstacle::IdTaken),
            };
        }
        if attempt.is_sdk_retry() {
            let was_sent = !attempt.is_first || sent_in.is_some();
            return if was_sent { Err(Obstacle::Forgotten) } else { Ok(None) };
        }
        let may_be_dropped = |dropped: Origin| match attempt.droppable() {
            Some(_) => sent_in.is_some_and(|serial| serial <= dropped.serial),
            None => attempt.id_time.is_some() && attempt.id_time <= dropped.id_time,
        };
        if self.dropped.is_some_and(may_be_dropped) {
            return Err(Obstacle::Forgotten);
        }
        if attempt.droppable().is_none()
            && self.pinned().saturating_sub(self.retries()) >= CAS_PINNED_RECEIPTS
        {
            return Err(Obstacle::TooManyPinned);
        }
        Ok(None)
    }

    /// Returns false if the outcome needs no receipt.
    pub fn add(&mut self, attempt: Attempt, fingerprint: [u8; 4], outcome: Outcome) -> bool {
        if attempt.is_sdk_retry() {
            self.pin_retry(attempt.id, RETRIED, outcome, self.serial);
            return true;
        }
        let id_time = attempt.droppable();
        let is_needed = id_time.is_none() || outcome.has_effect();
        if is_needed {
            let origin = Origin { id_time, serial: self.serial, age_ms: self.age_ms };
            self.kept.push(Receipt { id: attempt.id.0, fingerprint, outcome, origin });
        }
        is_needed
    }

    /// Step 1 of `retry.rs`: pins the outcome of an SDK's call, or a bar if it has no receipt. If several calls have had this hash,
    /// the latest counts.
    pub fn recall(&mut self, id: RequestId) -> Result<Outcome, Obstacle> {
        let found = self.kept.iter().rfind(|receipt| receipt.answers(id.0) && receipt.fingerprint != BARRED);
        let Some(&Receipt { id: found_id, outcome, origin, .. }) = found else {
            self.pin_retry(id, BARRED, Outcome::Unchanged, self.serial);
            return Err(Obstacle::Forgotten);
        };
        // The receipt of the first attempt stays beside this copy, because rule 1 must notice when it is dropped.
        // The copy keeps that attempt's id. Otherwise it would answer the first attempt of another call.
        self.pin_retry(RequestId(found_id), RETRIED, outcome, origin.serial);
        Ok(outcome)
    }

    /// Rule 6. `serial` is that of the version which has the outcome.
    fn pin_retry(&mut self, id: RequestId, mark: [u8; 4], outcome: Outcome, serial: Serial) {
        self.kept.retain(|receipt| receipt.id != id.0 || !receipt.is_of_retry());
        let origin = Origin { id_time: None, serial, age_ms: self.age_ms };
        self.kept.push(Receipt { id: id.0, fingerprint: mark, outcome, origin });
    }

    /// Rule 6. A bar is removed, and an outcome becomes the receipt of a first attempt, so that it gets into an annex.
    fn unpin_oldest_retries(&mut self, now: WallMs) {
        let mut excess = self.retries().saturating_sub(CAS_RETRIES);
        self.kept.retain_mut(|receipt| {
            if excess == 0 || !receipt.is_of_retry() {
                return true;
            }
            excess -= 1;
            let has_outcome = receipt.fingerprint == RETRIED;
            let age_ms = self.age_ms.saturating_sub(receipt.origin.age_ms);
            receipt.fingerprint = SDK_FINGERPRINT;
            receipt.origin.id_time = Some(WallMs(now.0.saturating_sub(age_ms)));
            has_outcome
        });
    }

    /// Keeps the pinned receipts, all of the latest `versions`, and at most the latest `count` others. Of those that nobody should
    /// await any more it keeps fewer, and the latest few of SDKs it keeps in any case (rule 5). Any numbers are safe.
    /// Returns the dropped receipts for which a sender may still wait.
    pub fn trim_at(&mut self, now: WallMs, count: usize, versions: u64) -> Vec<Receipt> {
        self.unpin_oldest_retries(now);
        let mut left = self.kept.len() - self.pinned();
        let mut later_of_sdks = self.kept.iter().filter(|receipt| receipt.is_unpinned_of_sdk()).count();
        let mut awaited = Vec::new();
        self.kept.retain(|receipt| {
            let origin = receipt.origin;
            if receipt.is_unpinned_of_sdk() {
                later_of_sdks -= 1;
                if later_of_sdks < count.min(CAS_SDK_RECEIPTS) {
                    return true;
                }
            }
            let is_recent = self.serial.0.saturating_sub(origin.serial.0) < versions;
            let Some(made) = origin.id_time.filter(|_| !is_recent) else { return true };
            let is_old = made.0.saturating_add(millis(ANNEX_LIFE)) < now.0;
            let most = match time_after(NODE_ID, receipt.id) {
                Some(until) if until < now => 0,
                _ if is_old && is_sdk_id(receipt.id) => 0,
                _ if is_old => count.min(CAS_RECEIPTS),
                _ => count,
            };
            if left <= most {
                return true;
            }
            left -= 1;
            self.dropped = Some(self.dropped.map_or(origin, |dropped| dropped.greatest_with(origin)));
            if u128::from(self.age_ms.saturating_sub(origin.age_ms)) <= ANNEX_LIFE.as_millis() {
                awaited.push(*receipt);
            }
            false
        });
        awaited
    }
}
