//! Records: everything that a replica stores for one key, and how two of them are merged.
//!
//! Invariants of a [`Record`]:
//! 1. Siblings are sorted by dot, and no dot occurs twice.
//! 2. No sibling has been replaced by a sibling of the same record, nor by itself. (A sibling replaces
//!    another if its past contains the other's dot or request id.) No request id occurs twice.
//! 3. A record has at least one version. The record of a deleted key has a tombstone.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::cas::version::{CasBallot, CasVersion, Register};
use super::dvv::{Context, Dot};
use super::hlc::Stamp;
pub use super::payload::Payload;
use crate::canary::{self, Canary};
use crate::types::hash;
use crate::types::ids::{NodeId, RequestId};
use crate::types::policy::Conflicts;
use crate::types::time::WallMs;
use crate::types::value_kind::ValueKind;

/// The only version of an `lww` record.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LwwVersion {
    /// When the version was written. The version with the greatest stamp wins.
    pub stamp: Stamp,
    /// The node that issued the stamp. If two stamps are equal, the version of the greater node id wins.
    pub node: NodeId,
    /// What was written: a value or a tombstone.
    pub payload: Payload,
    /// When the version expires. From this time on, it counts as a tombstone.
    pub expires_at: Option<WallMs>,
    /// The request id of the write, if the client gave one. With it, every replica that stores the version
    /// recognises a retry of the write.
    pub request: Option<RequestId>,
}

/// The stamp and the node of an `lww` version. Of two versions, the one with the greater order wins.
pub type LwwOrder = (Stamp, NodeId);

/// One version of a `siblings` record.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Sibling {
    /// The name of the version.
    pub dot: Dot,
    /// The versions that this write replaced. It never contains the version's own `dot`.
    pub past: Context,
    /// The request id of the write, if the client gave one. If two nodes stored the write under different
    /// dots, the request id shows that both are the same write: see [`Record::merge`].
    pub request: Option<RequestId>,
    /// When the version was written. This is only information for people: it does not decide which sibling
    /// wins.
    pub stamp: Stamp,
    /// What was written: a value or a tombstone.
    pub payload: Payload,
    /// When the version expires. From this time on, it counts as a tombstone.
    pub expires_at: Option<WallMs>,
}

/// All versions of one key that a replica stores.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// The record of an `lww` keyspace: only the version that was written last.
    Lww(LwwVersion),
    /// The record of a `siblings` keyspace: all concurrent versions, sorted by dot.
    Siblings(Vec<Sibling>),
    /// The record of a `cas` keyspace: the version with the greatest ballot, which need not be decided.
    Cas(Arc<CasVersion>),
}

/// A hash of the names of a record's versions. Two replicas with equal digests hold the same versions. An
/// expired version whose value was removed has the same digest as before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Digest(pub [u8; 16]);

impl Digest {
    /// The digest of a record that has this `lww` version.
    pub fn of_lww((stamp, node): LwwOrder) -> Digest {
        Digest::of(hash::Hasher::new().update(&stamp.0.to_be_bytes()).update(&node.0.to_be_bytes()))
    }

    fn of_cas(CasBallot { epoch, number, process, sequel }: CasBallot) -> Digest {
        let parts = [epoch.0, number.0, process.0, sequel.into()].map(u64::to_be_bytes);
        Digest::of(hash::Hasher::new().update(parts.as_flattened()))
    }

    fn of(hasher: &hash::Hasher) -> Digest {
        Digest(hasher.finish())
    }
}

/// A short description of a record, which is sent when the record itself is not needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Summary {
    /// The hash of the names of the record's versions.
    pub digest: Digest,
    /// The greatest stamp of the record's versions.
    pub stamp: Stamp,
}

/// How a write changed the versions of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Change {
    /// The digest before the write. `None` if there was no record.
    pub before: Option<Digest>,
    /// The digest after the write. `None` if the record was deleted.
    pub after: Option<Digest>,
    /// The time from which on the new record has no readable value: see [`Record::dead_since`].
    pub dead_since: Option<WallMs>,
}

/// A value that a reader gets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Live {
    /// The bytes that the client stored.
    pub value: Bytes,
    /// The stamp of the version that has the value.
    pub stamp: Stamp,
    /// The time at which the value expires.
    pub expires_at: Option<WallMs>,
    /// Only a `cas` keyspace has other kinds than plain bytes.
    pub kind: ValueKind,
}

impl Live {
    /// `None` for a tombstone. The time of expiry is not looked at.
    pub fn of(register: &Register) -> Option<Live> {
        let Register { stamp, expires_at, kind, .. } = *register;
        Some(Live { value: register.value()?.clone(), stamp, expires_at, kind })
    }
}

/// The values of one key. Only siblings make several.
pub type Values = SmallVec<[Live; 1]>;

/// The error for two records of one key that have different conflict policies. They can't be merged, and one
/// of them must be damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a record of policy {have} can't be merged with one of policy {got}")]
pub struct PolicyMismatch {
    /// The conflict policy of the stored record.
    pub have: Conflicts,
    /// The conflict policy of the record that should be merged into the stored one.
    pub got: Conflicts,
}

/// The value of a version, unless it is a tombstone or has expired at time `now`.
fn live(payload: &Payload, stamp: Stamp, expires_at: Option<WallMs>, now: WallMs) -> Option<Live> {
    match payload {
        Payload::Value(value) if expires_at.is_none_or(|at| now < at) => {
            Some(Live { value: value.clone(), stamp, expires_at, kind: ValueKind::Bytes })
        }
        _ => None,
    }
}

impl Sibling {
    /// Whether this version has a value that has not expired at time `now`.
    pub fn is_live(&self, now: WallMs) -> bool {
        live(&self.payload, self.stamp, self.expires_at, now).is_some()
    }

    /// Adds the names of this version to a context, but not its past.
    pub fn add_to(&self, context: &mut Context) {
        context.insert(self.dot);
        if let Some(request) = self.request {
            context.insert_request(request, self.stamp.wall());
        }
    }

    /// Whether this version's write replaced `other`.
    pub fn replaces(&self, other: &Sibling) -> bool {
        self.past.covers(&other.dot) || other.request.is_some_and(|request| self.past.has_request(request))
    }

    /// Whether both versions are the same write. A write that a client sent twice may have two dots.
    fn is_same_write_as(&self, other: &Sibling) -> bool {
        self.dot == other.dot || (self.request.is_some() && self.request == other.request)
    }

    /// Merges another copy of the same write into this one. The copies differ if the write was stored by two
    /// nodes under different dots, or if one of them was already merged with such a copy elsewhere. The
    /// smaller dot becomes the name, and the other dot is added to the past, so that the other copy counts as
    /// replaced. Returns whether anything changed.
    ///
    /// The past of a write should never contain another copy of the same write, because no node accepts such
    /// a write. If a forged context has caused this anyway, the newer copy is kept unchanged.
    fn absorb(&mut self, copy: &Sibling) -> bool {
        if self == copy {
            return false;
        }
        let (least, other) = if copy.dot < self.dot { (copy, &*self) } else { (&*self, copy) };
        let mut merged = Sibling { stamp: self.stamp.max(copy.stamp), ..least.clone() };
        merged.past.join(&other.past);
        if other.dot != least.dot {
            merged.past.insert(other.dot);
        }
        if merged.replaces(&merged) {
            merged = if (copy.stamp, copy) > (self.stamp, self) { copy.clone() } else { self.clone() };
        }
        let changed = merged != *self;
        *self = merged;
        changed
    }
}

impl LwwVersion {
    /// The values by which two `lww` versions are compared. The version with the greater ones wins.
    pub fn order(&self) -> LwwOrder {
        (self.stamp, self.node)
    }
}

impl Record {
    /// The conflict policy of the record.
    pub fn conflicts(&self) -> Conflicts {
        match self {
            Record::Lww(_) => Conflicts::Lww,
            Record::Siblings(_) => Conflicts::Siblings,
            Record::Cas(_) => Conflicts::Cas,
        }
    }

    /// The version of a record that must be of a `cas` keyspace.
    pub fn cas(&self) -> Result<&Arc<CasVersion>, PolicyMismatch> {
        match self {
            Record::Cas(version) => Ok(version),
            Record::Lww(_) | Record::Siblings(_) => {
                Err(PolicyMismatch { have: self.conflicts(), got: Conflicts::Cas })
            }
        }
    }

    /// What another replica may store of this record, if that is not the record itself: the vote of a replica is its own.
    pub fn without_vote(&self) -> Option<Record> {
        let voted = self.cas().ok().filter(|version| version.is_vote)?;
        Some(Record::Cas(Arc::new(CasVersion { is_vote: false, ..CasVersion::clone(voted) })))
    }

    /// Merges `other` into this record. Returns whether this record changed.
    ///
    /// Siblings with the same request id are one write that was stored more than once. They become one
    /// version.
    pub fn merge(&mut self, other: &Record) -> Result<bool, PolicyMismatch> {
        match (self, other) {
            (Record::Lww(mine), Record::Lww(theirs)) => {
                if theirs.order() > mine.order() {
                    *mine = theirs.clone();
                    return Ok(true);
                }
                Ok(false)
            }
            (Record::Siblings(mine), Record::Siblings(theirs)) => Ok(merge_siblings(mine, theirs)),
            (Record::Cas(mine), Record::Cas(theirs)) => {
                let is_newer = theirs.ballot > mine.ballot;
                if is_newer {
                    *mine = theirs.clone();
                }
                Ok(is_newer)
            }
            (mine, theirs) => Err(PolicyMismatch { have: mine.conflicts(), got: theirs.conflicts() }),
        }
    }

    /// The values that a reader gets at time `now`. There are none if the key is deleted or expired.
    pub fn live(&self, now: WallMs) -> Vec<Live> {
        self.values(now).into_vec()
    }

    /// The values that a reader gets at time `now`. Unlike [`Record::live`], this allocates no memory if there is only one.
    pub fn values(&self, now: WallMs) -> Values {
        match self {
            Record::Lww(v) => live(&v.payload, v.stamp, v.expires_at, now).into_iter().collect(),
            Record::Cas(v) => {
                let Register { stamp, payload, kind, expires_at, .. } = &v.register;
                live(payload, *stamp, *expires_at, now)
                    .map(|live| Live { kind: *kind, ..live })
                    .into_iter()
                    .collect()
            }
            Record::Siblings(set) => {
                set.iter().filter_map(|s| live(&s.payload, s.stamp, s.expires_at, now)).collect()
            }
        }
    }

    /// The context that contains all versions of a `siblings` record and everything that they replaced. It is
    /// empty for `lww`.
    pub fn context(&self) -> Context {
        let mut context = Context::new();
        if let Record::Siblings(set) = self {
            for sibling in set {
                context.join(&sibling.past);
                sibling.add_to(&mut context);
            }
        }
        context
    }

    /// The greatest stamp of the record's versions.
    pub fn stamp(&self) -> Stamp {
        match self {
            Record::Lww(v) => v.stamp,
            Record::Cas(v) => v.register.stamp,
            Record::Siblings(set) => set.iter().map(|s| s.stamp).max().unwrap_or_default(),
        }
    }

    /// The number of versions in the record, including tombstones.
    pub fn versions(&self) -> usize {
        match self {
            Record::Lww(_) | Record::Cas(_) => 1,
            Record::Siblings(set) => set.len(),
        }
    }

    /// Whether any version of the record has a value, even an expired one.
    pub fn has_value(&self) -> bool {
        match self {
            Record::Lww(v) => v.payload != Payload::Tombstone,
            Record::Cas(v) => v.register.value().is_some(),
            Record::Siblings(set) => set.iter().any(|s| s.payload != Payload::Tombstone),
        }
    }

    /// The length of all values of the record together, in bytes.
    pub fn payload_bytes(&self) -> usize {
        match self {
            Record::Lww(v) => v.payload.bytes(),
            Record::Cas(v) => v.register.bytes(),
            Record::Siblings(set) => set.iter().map(|s| s.payload.bytes()).sum(),
        }
    }

    /// The hash of the names of all versions. If a version has a request id, its past is hashed too: it shows
    /// which other copies of the same write have been merged.
    pub fn digest(&self) -> Digest {
        let set = match self {
            Record::Lww(version) => return Digest::of_lww(version.order()),
            Record::Cas(version) => return Digest::of_cas(version.ballot),
            Record::Siblings(set) => set,
        };
        let mut hasher = hash::Hasher::new();
        for Sibling { dot, past, request, .. } in set {
            hasher.update(&dot.actor.node.0.to_be_bytes());
            hasher.update(&dot.actor.incarnation.0.to_be_bytes());
            hasher.update(&dot.actor.epoch.0.to_be_bytes());
            hasher.update(&dot.counter.to_be_bytes());
            if let Some(request) = request {
                hasher.update(&request.0.to_be_bytes());
                // Encoding can't fail: a Vec grows as needed, and serializing a context never returns an error.
                let past = postcard::to_extend(past, Vec::new()).expect("a Vec takes any context");
                hasher.update(&past);
            }
        }
        Digest::of(&hasher)
    }

    /// The time from which on readers get nothing from this record, because every version is deleted or
    /// expired. `None` if a version has a value without an expiry time, or if the key has a hold or an outbox.
    pub fn dead_since(&self) -> Option<WallMs> {
        let dead = |payload: &Payload, stamp: Stamp, expires_at: Option<WallMs>| match payload {
            Payload::Tombstone => Some(stamp.wall().max(expires_at.unwrap_or(WallMs(0)))),
            Payload::Value(_) => expires_at.map(|at| at.max(stamp.wall())),
        };
        match self {
            Record::Lww(v) => dead(&v.payload, v.stamp, v.expires_at),
            Record::Cas(v) if v.register.hold.is_some() || v.register.outbox.is_some() => None,
            Record::Cas(v) => dead(&v.register.payload, v.register.stamp, v.register.expires_at),
            Record::Siblings(set) => {
                let versions = set.iter().map(|s| dead(&s.payload, s.stamp, s.expires_at));
                versions.reduce(|a, b| Some(a?.max(b?))).flatten()
            }
        }
    }

    /// The same versions as tombstones, for a record whose values have all expired. Its digest and its time of
    /// death stay, so replicas that have shrunk it agree with those that have not. `None` for a `cas` record,
    /// whose tombstone must be decided.
    pub fn shrunk(&self) -> Option<Record> {
        let payload = Payload::Tombstone;
        match self {
            // A replica that got this version would remember its request id as that of a delete.
            Record::Lww(version) => Some(Record::Lww(LwwVersion { payload, request: None, ..*version })),
            Record::Siblings(set) => {
                let shrink = |sibling: &Sibling| Sibling { payload: payload.clone(), ..sibling.clone() };
                Some(Record::Siblings(set.iter().map(shrink).collect()))
            }
            Record::Cas(_) => None,
        }
    }

    /// The digest and the greatest stamp of this record, which are sent when the record itself is not needed.
    pub fn summary(&self) -> Summary {
        Summary { digest: self.digest(), stamp: self.stamp() }
    }

    /// Adds a new version and removes those that its past contains. This is how a write changes a `siblings`
    /// record.
    pub fn replace(&mut self, sibling: Sibling) -> Result<(), PolicyMismatch> {
        self.merge(&Record::Siblings(vec![sibling])).map(|_| ())
    }

    /// Returns the invariant that this record breaks, if there is one. Every decoded record is checked.
    pub fn problem(&self) -> Option<&'static str> {
        let set = match self {
            Record::Siblings(set) => set,
            Record::Lww(_) | Record::Cas(_) => return None,
        };
        if set.is_empty() {
            return Some("a record without a version");
        }
        if !set.windows(2).all(|pair| pair[0].dot < pair[1].dot) {
            return Some("siblings out of order");
        }
        if set.iter().any(|s| s.dot.counter == 0 || !s.past.is_canonical()) {
            return Some("a context that is not canonical");
        }
        if set.iter().any(|s| set.iter().any(|t| s.replaces(t))) {
            return Some("a sibling that another covers");
        }
        let mut requests: Vec<_> = set.iter().filter_map(|s| s.request).collect();
        requests.sort_unstable();
        if requests.windows(2).any(|pair| pair[0] == pair[1]) {
            return Some("one request id on two siblings");
        }
        None
    }
}

/// Merges two sets of siblings. A version is kept unless a version of the other set replaced it. Returns
/// whether `mine` changed.
///
/// Forged contexts can make versions that replace each other in a circle. Then no version would be left, but
/// a record must have at least one. So the newest version of both sets is kept, and every replica chooses the
/// same one.
fn merge_siblings(mine: &mut Vec<Sibling>, theirs: &[Sibling]) -> bool {
    let replaced = |s: &Sibling, by: &[Sibling]| by.iter().any(|t| t.replaces(s) && !t.is_same_write_as(s));
    let mut theirs_left: Vec<&Sibling> = theirs.iter().filter(|t| !replaced(t, mine)).collect();
    if theirs_left.is_empty() && mine.iter().all(|m| replaced(m, theirs)) {
        let newest = mine.iter().chain(theirs).max_by_key(|s| (s.stamp, *s)).cloned();
        let newest: Vec<Sibling> = newest.into_iter().collect();
        let changed = newest != *mine;
        *mine = newest;
        return changed;
    }
    let before = mine.len();
    mine.retain(|m| !replaced(m, theirs));
    if canary::is_on(Canary::SiblingForgotten) && !mine.is_empty() {
        theirs_left.retain(|t| mine.iter().any(|m| m.dot == t.dot));
    }
    let mut changed = mine.len() != before;
    for theirs in theirs_left {
        match mine.iter_mut().find(|m| m.is_same_write_as(theirs)) {
            Some(copy) => changed |= copy.absorb(theirs),
            None => {
                changed = true;
                mine.push(theirs.clone());
            }
        }
    }
    mine.sort_by_key(|s| s.dot);
    assert!(!mine.is_empty(), "a merge lost every version of a key");
    changed
}

#[cfg(test)]
pub(in crate::version) mod tests;
