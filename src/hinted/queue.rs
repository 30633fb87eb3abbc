//! The hints that a node stores: a log for each target, and the sizes of these logs.
//!
//! The key of a hint is `h`, the target (8 bytes) and a sequence number (8 bytes). Its value has a checksum,
//! and has a date, the storage key of the record, and the record.
//!
//! If this node keeps a hint as a fallback, there is a second entry, with which reads find the hint by its
//! record. The key is `f`, the hash of the record's storage key (16 bytes), the target and the sequence
//! number. The value is empty. A third entry is for scans (`ranges.rs`).
//!
//! Sequence numbers grow with the wall clock (milliseconds, then 16 bits of counter) and never repeat among
//! the hints of one node. So "all hints up to now" means "all hints up to this number".
//!
//! Invariants:
//! 1. The counted sizes are never smaller than what is stored. A hint is counted before it is written, and
//!    subtracted after it was deleted.
//! 2. No new hint is stored past a limit, and the refusal says which limit it was. One that is handed on may be (`heirs.rs`).
//! 3. The [`Book`] knows where the stored hints are, by their sequence numbers (`numbers.rs`). So nobody has
//!    to search the storage for the first one. Such a search would have to skip all hints that were deleted lately.
//!    After a failed sync the book may lack a stored hint. But then the node stops, and the next start finds the hint.
//!
//! Caveat: if one old hint stays while many later ones are deleted, each page that begins with it must still skip them.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::delivery::Answer;
use super::kept::OnlyCopies;
use super::numbers::Numbers;
use super::progress::Rate;
use super::ranges;
use crate::storage::schema;
use crate::storage::{Batch, Storage, StorageError};
use crate::types::backlog::Backlog;
use crate::types::ids::NodeId;
use crate::types::limits::HINTS_STALLED_AFTER;
use crate::types::time::{Mono, WallMs, millis};

/// The date of a hint that never gets too old, because all purges wait for it (`src/hinted/reports.rs`).
pub const AGELESS: WallMs = WallMs(u64::MAX);

/// The limits on the hints that a node stores.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// How long hints are stored for a target that is away, and how old a hint with a date may get. If it is zero, no
    /// hints are stored.
    pub window: Duration,
    /// The most bytes of hints for one target.
    pub target_bytes: u64,
    /// The most bytes of hints for all targets together.
    pub total_bytes: u64,
    /// The most bytes of hints for all targets together, in percent of the disk.
    pub disk_percent: u64,
}

/// Numbers about the stored hints for one target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Account {
    /// The number of stored hints for the target.
    pub hints: u64,
    /// How many of them this node keeps as a fallback. One that was damaged after it was counted stays in this number.
    only_copies: u64,
    /// The sequence number of the last of these.
    newest_only_copy: u64,
    /// The size of the keys and values of all hints for the target, in bytes.
    pub bytes: u64,
    /// When the first of these hints was stored, counted from the last time that the target had all its
    /// hints.
    pub since: Option<WallMs>,
    /// How many hints were delivered since the target last had all of them, or since this node was started.
    pub delivered: u64,
    /// How fast hints are delivered to the target.
    pub rate: Rate,
    /// When a connection first broke with a hint in flight, since the target last answered one.
    lost_since: Option<Mono>,
}

impl Account {
    /// See [`super::kept::KeptHints::is_stalled`].
    pub fn is_stalled(&self, now: Mono) -> bool {
        self.hints > 0 && self.lost_since.is_some_and(|since| now >= since + HINTS_STALLED_AFTER)
    }
}

/// Counts the writes that one target missed and for which no hint was stored, since this node was started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Missed {
    /// The number of these writes.
    pub hints: u64,
    /// Why no hint was stored for the last of these writes.
    pub why: NoHint,
    /// The time of the last of these writes.
    pub at: WallMs,
    /// Whether the reason was already logged since the target last had all its hints.
    is_told: bool,
}

/// Why a hint was not stored. Anti-entropy must repair the write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NoHint {
    /// The target has been away for too long.
    #[error("the node has been away for longer than hints.window_ms")]
    Window,
    /// The hints of this target have too many bytes.
    #[error("its hints have as many bytes as hints.target_bytes allows")]
    TargetBytes,
    /// All hints together have too many bytes.
    #[error("all hints together have as many bytes as hints.total_bytes allows")]
    TotalBytes,
    /// All hints together take too large a share of the disk.
    #[error("all hints together have as large a share of the disk as hints.disk_percent allows")]
    DiskShare,
    /// The disk is full.
    #[error("the disk of the node that would keep them is full")]
    DiskFull,
}

/// A new hint that is counted already, but not written yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewHint {
    /// The node that the hint is for.
    pub target: NodeId,
    /// The sequence number of the hint.
    pub seq: u64,
    /// The batch that stores the hint.
    pub batch: Batch,
    /// The size of the hint in the log, in bytes.
    pub bytes: u64,
}

/// A stored hint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hint {
    /// The sequence number of the hint.
    pub seq: u64,
    /// When the write was made, by the clock of the node that stores the hint, or [`AGELESS`].
    pub at: WallMs,
    /// The storage key of the record.
    pub storage_key: Vec<u8>,
    /// The encoded record.
    pub record: Bytes,
    /// Whether this node keeps the hint as a fallback. Then reads can find the record by its key.
    pub stands_in: bool,
    /// The size of the hint in the log, in bytes.
    pub bytes: u64,
}

/// Some hints for one target, read from its log in order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HintPage {
    /// The hints that are not damaged.
    pub hints: Vec<Hint>,
    /// The sequence number and the size in bytes of each damaged hint.
    pub damaged: Vec<(u64, u64)>,
    /// Whether there may be more hints after the last one.
    pub more: bool,
}

impl HintPage {
    /// The greatest sequence number in the page.
    pub fn last(&self) -> Option<u64> {
        self.hints.iter().map(|hint| hint.seq).chain(self.damaged.iter().map(|(seq, _)| *seq)).max()
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Body<'a> {
    pub at: WallMs,
    #[serde(borrow, serialize_with = "in_one_piece")]
    pub storage_key: &'a [u8],
    #[serde(borrow, serialize_with = "in_one_piece")]
    pub record: &'a [u8],
    pub stands_in: bool,
}

impl<'a> Body<'a> {
    fn seal(&self, key: &[u8]) -> Vec<u8> {
        // Encoding can't fail: a Vec grows as needed, and serializing the body never returns an error.
        schema::seal(key, &postcard::to_extend(self, Vec::new()).expect("a Vec takes any hint"))
    }

    /// `None` if the stored hint is damaged.
    fn read(key: &[u8], value: &'a [u8]) -> Option<Body<'a>> {
        postcard::from_bytes(schema::open(key, value).ok()?).ok()
    }
}

/// Serde would pass a slice byte by byte. The encoding is the same.
fn in_one_piece<S: serde::Serializer>(bytes: &&[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// Keeps account of the stored hints: the sizes of the logs of all targets, and the limits.
#[derive(Debug, Clone)]
pub struct Book {
    limits: Limits,
    accounts: BTreeMap<NodeId, Account>,
    /// For each target, the sequence numbers of the hints that its account counts.
    counted: BTreeMap<NodeId, Numbers>,
    missed: BTreeMap<NodeId, Missed>,
    /// The size of the disk in bytes; `None` if it is not known.
    disk: Option<u64>,
    last: u64,
    /// The sequence number of the last hint that this node has kept as a fallback.
    newest_only_copy: u64,
    /// An only copy up to this number may replace one with any smaller number, because a hint gets a new number when it is handed on.
    pub(super) renumbered: u64,
}

fn length(bytes: usize) -> u64 {
    u64::try_from(bytes).unwrap_or(u64::MAX)
}

/// When the hint with this sequence number was stored.
fn kept_at(seq: u64) -> WallMs {
    WallMs(seq >> 16)
}

impl Book {
    /// Reads all stored hints at the start of a node, and computes the sizes of the logs from them.
    pub fn load(storage: &dyn Storage, limits: Limits) -> Result<Book, StorageError> {
        let accounts = BTreeMap::new();
        let missed = BTreeMap::new();
        let disk = storage.disk_space().map(|disk| disk.size);
        let counted = BTreeMap::new();
        let mut book =
            Book { limits, accounts, counted, missed, disk, last: 0, newest_only_copy: 0, renumbered: 0 };
        let (from, to) = schema::hint_range(None);
        storage.scan(Bound::Included(&from), Bound::Excluded(&to), false, &mut |key, value| {
            if let Some((target, seq)) = schema::split_hint_key(key) {
                let stands_in = Body::read(key, value).is_some_and(|body| body.stands_in);
                book.count(kept_at(seq), target, seq, length(key.len() + value.len()), stands_in);
            }
            true
        })?;
        book.renumbered = book.last;
        Ok(book)
    }

    fn count(&mut self, now: WallMs, target: NodeId, seq: u64, bytes: u64, stands_in: bool) {
        let account = self.accounts.entry(target).or_default();
        account.hints += 1;
        account.bytes += bytes;
        account.since.get_or_insert(now);
        if stands_in {
            account.only_copies += 1;
            account.newest_only_copy = seq;
            self.newest_only_copy = self.newest_only_copy.max(seq);
        }
        self.counted.entry(target).or_default().add(seq);
        self.last = self.last.max(seq);
    }

    /// How many hints this node keeps for `target` as a fallback.
    pub fn only_copies_for(&self, target: NodeId) -> u64 {
        match (self.accounts.get(&target), self.next_after(target, 0)) {
            (Some(account), Some(oldest)) if oldest <= account.newest_only_copy => account.only_copies,
            _ => 0,
        }
    }

    /// The sequence numbers of all hints that this node keeps as a fallback.
    pub fn only_copies(&self) -> OnlyCopies {
        let targets = self.accounts.keys().filter(|target| self.only_copies_for(**target) > 0);
        let deleted_below = match targets.filter_map(|target| self.next_after(*target, 0)).min() {
            None => self.newest_only_copy + 1,
            Some(oldest) if oldest <= self.renumbered => 0,
            Some(oldest) => oldest,
        };
        OnlyCopies { newest: self.newest_only_copy, deleted_below }
    }

    /// Numbers about the stored hints for each target.
    pub fn accounts(&self) -> &BTreeMap<NodeId, Account> {
        &self.accounts
    }

    /// For each target, the writes that it missed and for which no hint was stored.
    pub fn missed(&self) -> &BTreeMap<NodeId, Missed> {
        &self.missed
    }

    /// The size of all hints together, in bytes.
    pub fn bytes(&self) -> u64 {
        self.accounts.values().map(|account| account.bytes).sum()
    }

    /// The greatest sequence number that this node has given to a hint.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// The limits on stored hints.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Changes the limits on bytes. Hints beyond them stay until they are delivered.
    pub fn set_room(&mut self, target_bytes: u64, total_bytes: u64, disk_percent: u64) {
        self.limits = Limits { target_bytes, total_bytes, disk_percent, window: self.limits.window };
    }

    /// Counts a new hint for a write that was just made. Returns the batch that stores the hint, or the
    /// reason why it must not be stored.
    pub fn add(
        &mut self,
        now: WallMs,
        target: NodeId,
        storage_key: &[u8],
        record: &[u8],
        stands_in: bool,
    ) -> Result<NewHint, NoHint> {
        self.add_written(now, now, target, storage_key, record, stands_in)
    }

    /// Counts a new hint for a record that was written at the time `at`. The age of the hint counts from that
    /// time, even if the hint is stored much later.
    pub fn add_written(
        &mut self,
        now: WallMs,
        at: WallMs,
        target: NodeId,
        storage_key: &[u8],
        record: &[u8],
        stands_in: bool,
    ) -> Result<NewHint, NoHint> {
        let away_ms = self.accounts.get(&target).and_then(|account| account.since);
        let away_ms = away_ms.map_or(0, |since| now.0.saturating_sub(since.0));
        // The hint of a fallback is the only copy of the write on that node. So it is refused only if it
        // exceeds a limit on bytes, or if hints are switched off.
        let is_late = !stands_in && away_ms > millis(self.limits.window);
        if self.limits.window.is_zero() || is_late {
            return Err(NoHint::Window);
        }
        self.add_of(now, target, &Body { at, storage_key, record, stands_in }, 0)
    }

    /// Counts a hint, unless it exceeds the limits on bytes. All hints together may exceed theirs by `excess` bytes.
    pub(super) fn add_of(
        &mut self,
        now: WallMs,
        target: NodeId,
        body: &Body<'_>,
        excess: u64,
    ) -> Result<NewHint, NoHint> {
        let seq = (now.0 << 16).max(self.last + 1);
        let key = schema::hint_key(target, seq);
        let value = body.seal(&key);
        let bytes = length(key.len() + value.len());
        let total = self.bytes().saturating_add(bytes).saturating_sub(excess);
        let of_disk = self.disk.map_or(u64::MAX, |disk| disk / 100 * self.limits.disk_percent);
        let account = self.accounts.entry(target).or_default();
        if account.bytes.saturating_add(bytes) > self.limits.target_bytes {
            return Err(NoHint::TargetBytes);
        }
        if total > self.limits.total_bytes {
            return Err(NoHint::TotalBytes);
        }
        if total > of_disk {
            return Err(NoHint::DiskShare);
        }
        self.count(now, target, seq, bytes, body.stands_in);
        let mut batch = Batch::new();
        batch.put(key, value);
        if body.stands_in {
            batch.put(schema::stand_in_key(body.storage_key, target, seq), Vec::new());
            if body.at == AGELESS
                && let Some(ordered) = ranges::pointer(body.storage_key, target, seq)
            {
                batch.put(ordered, Vec::new());
            }
        }
        Ok(NewHint { target, seq, batch, bytes })
    }

    /// The sequence number of the first hint for `target` that follows the number `after`. It may not be written yet.
    /// Among very many hints the number can be a little too low.
    pub fn next_after(&self, target: NodeId, after: u64) -> Option<u64> {
        self.counted.get(&target)?.next_after(after)
    }

    /// How far the delivery is behind. `reachable_for` says for how long a target has been able to take hints, if it is now.
    pub fn backlog(&self, now: WallMs, reachable_for: impl Fn(NodeId) -> Option<Duration>) -> Backlog {
        let mut backlog = Backlog::default();
        for (target, numbers) in &self.counted {
            let Some(first) = numbers.next_after(0) else { continue };
            let age = Duration::from_millis(now.0.saturating_sub(kept_at(first).0));
            backlog.oldest = backlog.oldest.max(age);
            backlog.workable = backlog.workable.max(age.min(reachable_for(*target).unwrap_or_default()));
        }
        backlog
    }

    /// Subtracts the hint with the number `seq` from the counts, because it was deleted or could not be written. A second call
    /// for the same hint does nothing.
    pub fn strike(&mut self, target: NodeId, seq: u64, bytes: u64, stands_in: bool) {
        let was_counted = self.counted.get_mut(&target).is_some_and(|counted| counted.remove(seq));
        if let Some(account) = self.accounts.get_mut(&target).filter(|_| was_counted) {
            account.hints = account.hints.saturating_sub(1);
            account.only_copies = account.only_copies.saturating_sub(stands_in.into());
            account.bytes = account.bytes.saturating_sub(bytes);
        }
    }

    /// Notes that no hint was stored for a write. Returns whether this should be logged. Each reason is
    /// logged only once until the target has all its hints again.
    pub fn missed_one(&mut self, at: WallMs, target: NodeId, why: NoHint) -> bool {
        let missed = self.missed.entry(target).or_insert(Missed { hints: 0, why, at, is_told: false });
        missed.hints += 1;
        let is_news = !missed.is_told || missed.why != why;
        missed.why = why;
        missed.at = at;
        missed.is_told = true;
        is_news
    }

    /// Notes that a hint was delivered. The hint stays in the counts until it is deleted.
    pub fn delivered(&mut self, at: Mono, target: NodeId) {
        if let Some(account) = self.accounts.get_mut(&target) {
            account.delivered += 1;
            account.rate.count(at);
        }
    }

    /// Notes how a hint that was sent has fared. A refusal of the target shows that the link carries it.
    pub fn answered(&mut self, at: Mono, target: NodeId, answer: Answer) {
        let Some(account) = self.accounts.get_mut(&target) else { return };
        match answer {
            Answer::Lost => account.lost_since = account.lost_since.or(Some(at)),
            Answer::Stored | Answer::StoredForNow | Answer::TooOld | Answer::Refused => {
                account.lost_since = None
            }
        }
    }

    /// Notes that the target is reachable and has all its hints. The time for which hints are collected
    /// starts again with the next hint. Returns whether there were any hints since the last time.
    pub fn all_delivered(&mut self, target: NodeId) -> bool {
        let is_news = self.accounts.get(&target).is_some_and(|account| account.hints == 0);
        if is_news {
            self.accounts.remove(&target);
            if let Some(missed) = self.missed.get_mut(&target) {
                missed.is_told = false;
            }
        }
        is_news
    }

    /// Whether a hint for a write at the time `at` is too old to be sent or accepted.
    pub fn is_too_old(&self, now: WallMs, at: WallMs) -> bool {
        now.0.saturating_sub(at.0) > millis(self.limits.window)
    }
}

/// The batch that deletes a hint of `target`. The caller must make sure that the target has acknowledged the
/// hint, or that the hint is too old.
pub fn forget(target: NodeId, hint: &Hint) -> Batch {
    let mut batch = Batch::new();
    batch.delete(schema::hint_key(target, hint.seq));
    if hint.stands_in {
        batch.delete(schema::stand_in_key(&hint.storage_key, target, hint.seq));
        if let Some(ordered) = ranges::pointer(&hint.storage_key, target, hint.seq) {
            batch.delete(ordered);
        }
    }
    batch
}

/// Adds to a batch that the hint is stored with another date.
pub fn set_date(target: NodeId, hint: &Hint, at: WallMs, batch: &mut Batch) {
    let key = schema::hint_key(target, hint.seq);
    let body = Body { at, storage_key: &hint.storage_key, record: &hint.record, stands_in: hint.stands_in };
    let value = body.seal(&key);
    batch.put(key, value);
}

/// How often the search for a fallback's records is repeated if a hint was moved in the meantime.
const LOOKS: usize = 3;

/// The encoded records that this node keeps as a fallback for the key with this storage key.
pub fn kept_for_key(
    storage: &dyn Storage,
    storage_key: &[u8],
    is_too_old: &dyn Fn(WallMs) -> bool,
) -> Result<Vec<Bytes>, StorageError> {
    let mut looks = 1;
    loop {
        // If the index names a hint that does not exist any more, the hint was just delivered, or replaced by
        // hints for new home replicas.
        let (records, missing) = look_for_key(storage, storage_key, is_too_old)?;
        if !missing || looks == LOOKS {
            return Ok(records);
        }
        looks += 1;
    }
}

fn look_for_key(
    storage: &dyn Storage,
    storage_key: &[u8],
    is_too_old: &dyn Fn(WallMs) -> bool,
) -> Result<(Vec<Bytes>, bool), StorageError> {
    let prefix = schema::stand_in_prefix(storage_key);
    let mut hints = Vec::new();
    let end = schema::prefix_end(&prefix);
    let to = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    storage.scan(Bound::Included(&prefix), to, false, &mut |key, _| {
        hints.extend(schema::split_stand_in_key(key));
        true
    })?;
    let mut records = Vec::new();
    let mut missing = false;
    for (target, seq) in hints {
        let key = schema::hint_key(target, seq);
        let Some(value) = storage.get(&key)? else {
            missing = true;
            continue;
        };
        // Reads leave out a damaged hint. The delivery finds and counts it.
        let body = Body::read(&key, &value);
        // Reads also leave out a hint that is too old: the key may have been deleted since, and its tombstone
        // purged.
        let body = body.filter(|body| body.storage_key == storage_key && !is_too_old(body.at));
        if let Some(body) = body {
            records.push(Bytes::copy_from_slice(body.record));
        }
    }
    Ok((records, missing))
}

/// Reads the hints for `target` after the sequence number `after`: up to `items` hints, and about `bytes`
/// bytes.
pub fn page(
    storage: &dyn Storage,
    target: NodeId,
    after: u64,
    items: usize,
    bytes: u64,
) -> Result<HintPage, StorageError> {
    let from = schema::hint_key(target, after);
    let (_, to) = schema::hint_range(Some(target));
    let mut page = HintPage::default();
    let mut read = 0;
    storage.scan(Bound::Excluded(&from), Bound::Excluded(&to), false, &mut |key, value| {
        let Some((_, seq)) = schema::split_hint_key(key) else { return true };
        if page.hints.len() + page.damaged.len() >= items || (read > 0 && read >= bytes) {
            page.more = true;
            return false;
        }
        let size = length(key.len() + value.len());
        read += size;
        match Body::read(key, value) {
            Some(body) => page.hints.push(Hint {
                seq,
                at: body.at,
                storage_key: body.storage_key.to_vec(),
                record: Bytes::copy_from_slice(body.record),
                stands_in: body.stands_in,
                bytes: size,
            }),
            None => page.damaged.push((seq, size)),
        }
        true
    })?;
    Ok(page)
}

#[cfg(test)]
#[path = "queue_tests.rs"]
mod tests;
