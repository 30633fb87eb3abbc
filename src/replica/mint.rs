//! Makes a new version on the node that coordinates a write: one stamp, one batch.
//!
//! Invariants:
//! 1. No dot (the unique name of a version) is issued twice. A line (all dots with the same actor epoch) is
//!    continued only if the stored local mark says that this incarnation of the data directory issued its
//!    last dot, and if the record and the client's context together know that dot and no later one (`lines`).
//!    Otherwise the node begins a new actor epoch that neither of them knows (known failures F10, F11;
//!    riak_kv#679).
//! 2. Every actor epoch (the number of a line) is within a lease, which is a range of numbers that the node has
//!    reserved, and every stamp is below the clock's bound. A new lease or bound is in the same batch as the
//!    version that needs it. After a restart the node continues above both. A crash can take a version that
//!    other nodes already have, so after a crash the node also has a new incarnation.
//! 3. When a version is made, neither the stored record nor the client's context covers it. It removes only
//!    the versions that the client's context covers. A context that names versions which this node never made
//!    is refused.
//! 4. Dead siblings count against no limit. A write folds them into one tombstone (`src/version/folding.rs`).

use bytes::Bytes;

use super::lease::LeaseEnd;
use super::lines;
use super::requests::{Fingerprint, RememberedRequest, WriteOutcome};
use super::stored::{self, Line, LoadError};
use crate::canary::{self, Canary};
use crate::storage::schema;
use crate::storage::{Batch, Storage};
use crate::types::ids::{ActorEpoch, Incarnation, NodeId, RequestId};
use crate::types::limits::{
    ACTOR_EPOCH_LEASE, LANE_SINGLE_DOTS, PAST_REQUESTS, RECORD_BYTES_MAX, REQUEST_MEMORY, SIBLINGS_MAX,
};
use crate::types::policy::Conflicts;
use crate::types::time::{Mono, WallMs, WallRange};
use crate::version::codec;
use crate::version::dvv::{Actor, Context, Dot};
use crate::version::folding;
use crate::version::hlc::{Hlc, Stamp};
use crate::version::record::{Change, Digest, LwwOrder, LwwVersion, Payload, Record, Sibling, Summary};

/// Issues the dots (unique names) and stamps for all new versions that a node makes.
#[derive(Debug, Clone)]
pub struct Minter {
    node: NodeId,
    incarnation: Incarnation,
    incarnation_at_start: Incarnation,
    /// The incarnation that the storage is known to have got.
    stored_incarnation: Incarnation,
    clock: Hlc,
    next_epoch: u64,
    epoch_lease: u64,
}

impl Minter {
    /// Continues above the stored bound of the clock and the stored lease (the actor epochs that the node had
    /// reserved). The lease is 0 in a new data directory.
    pub fn new(node: NodeId, incarnation: Incarnation, clock: Hlc, durable_lease: u64) -> Minter {
        Minter {
            node,
            incarnation,
            incarnation_at_start: incarnation,
            stored_incarnation: incarnation,
            clock,
            next_epoch: durable_lease + 1,
            epoch_lease: durable_lease,
        }
    }

    /// The node whose versions these are.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The incarnation with which the node has started. It was durable before any version was made.
    pub fn incarnation_at_start(&self) -> Incarnation {
        self.incarnation_at_start
    }

    /// The hybrid logical clock of the node.
    pub fn clock(&self) -> &Hlc {
        &self.clock
    }

    /// The hybrid logical clock of the node, for callers that set it forward to the stamps of other nodes.
    pub fn clock_mut(&mut self) -> &mut Hlc {
        &mut self.clock
    }

    /// Forgets that the incarnation, the last bound of the clock and the last lease of actor epochs are durable, because the batch
    /// with them was not written. The next version comes with new ones, above everything that was issued.
    pub fn forget_leases(&mut self) {
        self.epoch_lease = self.next_epoch - 1;
        self.stored_incarnation = self.incarnation_at_start;
        self.clock.forget_bound();
    }

    fn stamp(&mut self, now: WallMs, floor: Stamp, batch: &mut Batch) -> Stamp {
        let issued = self.clock.issue(now, floor);
        put_bound(batch, issued.new_bound);
        issued.stamp
    }

    /// Sets the clock forward to the stamps of records that are about to be stored. Returns a batch with the
    /// new bound, which must be written before them. The batch is empty if the stored bound is high enough,
    /// unless `is_due` asks for a greater one.
    pub fn follow(&mut self, stamps: impl Iterator<Item = Stamp>, is_due: bool) -> Batch {
        stamps.for_each(|stamp| self.clock.observe(stamp));
        let mut batch = Batch::new();
        let bound = if is_due { Some(self.clock.raise_bound()) } else { self.clock.lease() };
        put_bound(&mut batch, bound);
        batch
    }

    /// The next actor epoch that `known` does not name. So no context covers a new version, even if a
    /// forged one claims to cover future versions.
    fn unknown_epoch(&mut self, known: &Context, batch: &mut Batch) -> ActorEpoch {
        loop {
            let epoch = self.epoch(batch);
            let actor = Actor { node: self.node, incarnation: self.incarnation, epoch };
            if known.top(&actor) == 0 || canary::is_on(Canary::DotTwice) {
                return epoch;
            }
        }
    }

    /// Whether a context is forged: it names an incarnation that this node can't have had, or an actor epoch that
    /// the present incarnation has not begun.
    fn is_forged(&self, context: &Context) -> bool {
        // If a context named the greatest allowed incarnation, the node has taken the next one, which is
        // greater than the limit. A context may name that one too.
        let last = self.incarnation.max(LAST_INCARNATION);
        actors_of(self.node, context)
            .any(|(named, epoch)| named > last || (named == self.incarnation && epoch.0 >= self.next_epoch))
    }

    /// If a context names a later incarnation of this node, the node begins a new incarnation above that one.
    /// This happens if the node made versions while its clock was ahead, and then lost the disk.
    fn outlive(&mut self, context: &Context, batch: &mut Batch) {
        let latest = actors_of(self.node, context).map(|(named, _)| named).max();
        if let Some(latest) = latest.filter(|latest| *latest > self.incarnation) {
            self.incarnation = Incarnation(latest.0 + 1);
        }
        if std::mem::replace(&mut self.stored_incarnation, self.incarnation) != self.incarnation {
            put_number(batch, schema::META_NAMES, self.incarnation.0);
        }
    }

    fn epoch(&mut self, batch: &mut Batch) -> ActorEpoch {
        if self.next_epoch > self.epoch_lease {
            self.epoch_lease += ACTOR_EPOCH_LEASE;
            if !canary::is_on(Canary::DotTwice) {
                put_number(batch, schema::META_ACTOR_EPOCH_LEASE, self.epoch_lease);
            }
        }
        assert!(
            self.next_epoch <= self.epoch_lease,
            "an actor epoch above the stored lease would be issued again after a restart"
        );
        let epoch = ActorEpoch(self.next_epoch);
        self.next_epoch += 1;
        epoch
    }
}

/// The greatest incarnation that a context may name. Incarnations begin at the time in milliseconds, so no
/// node ever reaches this number, and a context with a greater one is forged. The limit prevents that such
/// contexts make the node use up all incarnations.
const LAST_INCARNATION: Incarnation = Incarnation(u64::MAX >> 1);

/// The incarnations and the lines of `node` that a context names.
fn actors_of(node: NodeId, context: &Context) -> impl Iterator<Item = (Incarnation, ActorEpoch)> {
    let actors = context.vector().keys().chain(context.dots().iter().map(|dot| &dot.actor));
    actors
        .filter(move |actor| actor.node == node)
        .map(|actor| (actor.incarnation, lines::line_of(actor.epoch)))
}

fn put_bound(batch: &mut Batch, bound: Option<Stamp>) {
    if let Some(bound) = bound
        && !canary::is_on(Canary::ClockBoundForgotten)
    {
        put_number(batch, schema::META_CLOCK_BOUND, bound.0);
    }
}

/// Stores a number that [`stored_number`] reads.
pub fn put_number(batch: &mut Batch, name: &str, number: u64) {
    let key = schema::meta_key(name);
    let value = schema::seal(&key, &number.to_be_bytes());
    batch.put(key, value);
}

/// Reads a number that a [`Minter`] has stored under `name`; 0 if there is none.
pub fn stored_number(storage: &dyn Storage, name: &str) -> Result<u64, LoadError> {
    let key = schema::meta_key(name);
    let Some(value) = storage.get(&key)? else { return Ok(0) };
    let body = schema::open(&key, &value).map_err(|d| LoadError::Damaged(format!("{name}: {d}")))?;
    let bytes = body.try_into().map_err(|_| LoadError::Damaged(format!("{name}: not a number")))?;
    Ok(u64::from_be_bytes(bytes))
}

/// A client's write, for which a new version must be made.
#[derive(Debug, Clone)]
pub struct Mint {
    /// The storage key that is written.
    pub storage_key: Bytes,
    /// How the keyspace resolves concurrent writes.
    pub conflicts: Conflicts,
    /// The new value, or a tombstone for a delete.
    pub payload: Payload,
    /// The versions that the client has seen. The write replaces them.
    pub seen: Context,
    /// The new stamp must be above this one, which is at least the greatest stamp that the client has seen.
    pub above: Stamp,
    /// The time to live of the version in milliseconds; `None` if it never expires.
    pub ttl_ms: Option<u64>,
    /// Whether this node is a fallback. Then it has no record of the key, and the batch stores none.
    pub stands_in: bool,
    /// After this time the version must not be made, because the coordinator has given up by then, and may
    /// have tried again.
    pub until: Option<Mono>,
    /// The version must not be made after this has lapsed either.
    pub lease: Option<LeaseEnd>,
    /// The request id and the fingerprint of the request, if the client gave a request id.
    pub request: Option<(RequestId, Fingerprint)>,
}

impl Mint {
    /// The `lww` version of this write, if `node` gives it this stamp at the time `now`.
    pub fn lww_version(&self, node: NodeId, stamp: Stamp, now: WallMs) -> Record {
        Record::Lww(LwwVersion {
            stamp,
            node,
            payload: self.payload.clone(),
            expires_at: expires_at(now, self.ttl_ms),
            request: self.request.map(|(id, _)| id),
        })
    }

    /// Whether it is too late to make the version.
    pub fn is_outdated(&self, now: Mono) -> bool {
        self.until.is_some_and(|until| now >= until)
            || self.lease.as_ref().is_some_and(|lease| lease.has_come(now))
    }
}

/// A new version, and the batch that stores it.
#[derive(Debug, Clone)]
pub struct Minted {
    /// The batch that stores the version.
    pub batch: Batch,
    /// The encoded record with the new version, in the form in which it is sent to the other replicas.
    pub record: Bytes,
    /// The stamp of the new version.
    pub stamp: Stamp,
    /// The dot (unique name) of the new version; `None` in an `lww` keyspace.
    pub dot: Option<Dot>,
    /// The number of versions that the record has now.
    pub versions: usize,
    /// How the batch changes the stored record, for the Merkle tree; `None` if the batch stores no record.
    pub change: Option<Change>,
    /// The entry that remembers the outcome under the request id. The same batch stores it. `None` if there
    /// is no request id.
    pub entry: Option<RememberedRequest>,
}

/// Why no version was made. Nothing was written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MintError {
    /// The stored record of the key can't be read.
    #[error(transparent)]
    Load(#[from] LoadError),
    /// The record has as many live siblings as allowed, and the write would add one.
    #[error("{0} siblings")]
    TooManySiblings(usize),
    /// The client's context names versions that this node has not made.
    #[error(
        "is not from this cluster, or is damaged: get the key again, and use the context that comes with it"
    )]
    Forged,
    /// The record would be too large with the new version.
    #[error(
        "the key's concurrent values together have {0} bytes, over the limit of {RECORD_BYTES_MAX} bytes"
    )]
    TooLarge(usize),
}

/// Reads the record of a key and makes a new version of it.
pub fn mint(
    storage: &dyn Storage,
    minter: &mut Minter,
    now: WallRange,
    write: &Mint,
) -> Result<Minted, MintError> {
    mint_onto(replaced_by(storage, write)?, minter, now, write)
}

/// Reads the record of which a write makes a new version.
///
/// Returns an error if it is damaged. The new record would count in quorums, although it lacks the versions that are lost.
pub fn replaced_by(storage: &dyn Storage, write: &Mint) -> Result<Option<stored::Stored>, MintError> {
    Ok(if write.stands_in { None } else { stored::load(storage, &write.storage_key)? })
}

/// Makes a new version of the record `old`.
pub fn mint_onto(
    old: Option<stored::Stored>,
    minter: &mut Minter,
    now: WallRange,
    write: &Mint,
) -> Result<Minted, MintError> {
    let minted = match write.conflicts {
        Conflicts::Lww => Ok(mint_lww(minter, now.believed, write, old.map(|old| old.record.summary()))),
        Conflicts::Siblings => mint_sibling(minter, now, write, old),
        Conflicts::Cas => unreachable!("the writes of a `cas` keyspace go to `node::consensus`"),
    };
    if minted.is_err() {
        minter.forget_leases();
    }
    minted
}

/// Makes a new version of an `lww` record whose stored version is known, so that the record need not be read.
pub fn mint_above(stored: LwwOrder, minter: &mut Minter, now: WallMs, write: &Mint) -> Minted {
    assert_eq!(write.conflicts, Conflicts::Lww, "a new sibling needs the whole record");
    let (stamp, _) = stored;
    mint_lww(minter, now, write, Some(Summary { digest: Digest::of_lww(stored), stamp }))
}

fn expires_at(now: WallMs, ttl_ms: Option<u64>) -> Option<WallMs> {
    ttl_ms.map(|ttl| WallMs(now.0.saturating_add(ttl)))
}

/// A new version together with the record that it was merged into.
struct Made<'a> {
    stamp: Stamp,
    dot: Option<Dot>,
    /// The local mark to store with the record. It says which dot this node issued last for the key.
    line: Option<Line>,
    /// The digest of the record that was stored before the write.
    before: Option<Digest>,
    record: &'a Record,
}

/// Adds the record to the batch. The caller adds the entry that remembers the request id.
fn finish(mut batch: Batch, write: &Mint, made: &Made<'_>) -> Minted {
    let Made { stamp, dot, line, before, record } = *made;
    assert!(before.is_none() || !write.stands_in, "a fallback makes a hint, and replaces no record");
    let entry = write.request.map(|(id, fingerprint)| RememberedRequest {
        id,
        outcome: WriteOutcome { fingerprint: Some(fingerprint), stamp, dot },
    });
    let bytes = codec::encode_record(record);
    if !write.stands_in {
        batch.put(write.storage_key.clone(), stored::encode(&write.storage_key, line, &bytes));
    }
    let change = (!write.stands_in).then(|| Change {
        before,
        after: Some(record.digest()),
        dead_since: record.dead_since(),
    });
    Minted { batch, record: bytes.into(), stamp, dot, versions: record.versions(), change, entry }
}

fn mint_lww(minter: &mut Minter, now: WallMs, write: &Mint, old: Option<Summary>) -> Minted {
    let mut batch = Batch::new();
    let before = old.map(|old| old.digest);
    let floor = old.map_or(Stamp::default(), |old| old.stamp).max(write.above);
    let stamp = minter.stamp(now, floor, &mut batch);
    let record = write.lww_version(minter.node, stamp, now);
    assert!(stamp >= floor, "a new version must not lose against the one that it replaces");
    finish(batch, write, &Made { stamp, dot: None, line: None, before, record: &record })
}

fn mint_sibling(
    minter: &mut Minter,
    now: WallRange,
    write: &Mint,
    old: Option<stored::Stored>,
) -> Result<Minted, MintError> {
    if minter.is_forged(&write.seen) && !canary::is_on(Canary::DotTwice) {
        return Err(MintError::Forged);
    }
    let mut batch = Batch::new();
    let old_digest = old.as_ref().map(|old| old.record.digest());
    let (mut line, mut record) = match old {
        Some(old) => (old.line, old.record),
        None => (None, Record::Siblings(Vec::new())),
    };
    minter.outlive(&write.seen, &mut batch);
    minter.outlive(&record.context(), &mut batch);
    let mut past = write.seen.clone();
    let memory = u64::try_from(REQUEST_MEMORY.as_millis()).unwrap_or(u64::MAX);
    past.keep_late_requests(WallMs(now.believed.0.saturating_sub(memory)), PAST_REQUESTS);
    let dot = next_dot(minter, &mut line, &record, &past, &mut batch);
    let stamp = minter.stamp(now.believed, record.stamp().max(write.above), &mut batch);
    // Dead versions that can't be folded must count, or they would pile up.
    let counted = |record: &Record| record.values(now.earliest).len();
    let before = counted(&record);
    let bytes_before = record.payload_bytes();
    let sibling = Sibling {
        dot,
        past,
        request: write.request.map(|(id, _)| id),
        stamp,
        payload: write.payload.clone(),
        expires_at: expires_at(now.believed, write.ttl_ms),
    };
    add(&mut record, sibling)?;
    if let Some(mut past) = folding::past_of_dead(&record, dot, now.earliest) {
        // The dead versions would have kept late copies of their writes away at any age.
        past.keep_late_requests(WallMs(0), PAST_REQUESTS);
        let dot = next_dot(minter, &mut line, &record, &past, &mut batch);
        let payload = Payload::Tombstone;
        add(&mut record, Sibling { dot, past, request: None, stamp, payload, expires_at: None })?;
    }
    let after = counted(&record);
    if after > SIBLINGS_MAX && after > before {
        return Err(MintError::TooManySiblings(before));
    }
    // Replicas may have merged records that exceed both limits. A write that makes such a record smaller is
    // always allowed.
    let bytes = record.payload_bytes();
    if bytes > RECORD_BYTES_MAX && bytes > bytes_before {
        return Err(MintError::TooLarge(bytes));
    }
    let made = Made { stamp, dot: Some(dot), line, before: old_digest, record: &record };
    Ok(finish(batch, write, &made))
}

fn add(record: &mut Record, sibling: Sibling) -> Result<(), MintError> {
    record.replace(sibling).map_err(|mismatch| LoadError::Damaged(mismatch.to_string()))?;
    // A forged context, which no node has given out, could make the record unreadable for ever.
    record.problem().map_or(Ok(()), |_| Err(MintError::Forged))
}

/// Issues the dot of a new version with this `past`, and counts it in the local mark. The line of the mark is continued if possible.
/// Otherwise a new actor epoch begins, because a version whose dot is already covered by a context would vanish as soon as it is merged.
fn next_dot(
    minter: &mut Minter,
    mark: &mut Option<Line>,
    record: &Record,
    past: &Context,
    batch: &mut Batch,
) -> Dot {
    let Minter { node, incarnation, .. } = *minter;
    let mut known = record.context();
    known.join(past);
    if let Some(line) = mark
        && line.incarnation == incarnation
        && !canary::is_on(Canary::DotTwice)
        && let Some(dot) = lines::next_dot(node, *line, &known, &folding::replaced(record), LANE_SINGLE_DOTS)
    {
        assert!(
            !known.covers(&dot),
            "a dot must be new: a version under a known one vanishes when it is merged"
        );
        line.counter += 1;
        return dot;
    }
    let epoch = minter.unknown_epoch(&known, batch);
    *mark = Some(Line { incarnation, epoch, counter: 1 });
    Dot { actor: Actor { node, incarnation, epoch }, counter: 1 }
}

#[cfg(test)]
#[path = "mint_tests.rs"]
mod tests;
