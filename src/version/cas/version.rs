//! The only version of a `cas` record. Its fields are a stored format.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::holder::Holder;
use super::outbox::{Change, Date, Entry, Image, Origin, Outbox, Trim};
use super::receipts::Receipts;
use crate::types::ids::{LogId, MapVersion, Nonce};
use crate::types::limits::CAS_QUIET;
use crate::types::time::{WallMs, millis};
use crate::types::value_kind::ValueKind;
use crate::version::hlc::Stamp;
use crate::version::payload::Payload;

/// A logical clock that only orders ballots. It is not the clock of stamps, so a node can reserve billions of numbers with one
/// sync, and no wall clock has a part in the order of writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct BallotNumber(pub u64);

/// The name of a version. Ballots are compared field by field, and the greater one wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CasBallot {
    /// That of the partition's owners. It is first, so that an unfinished write of former owners loses against all later ones.
    pub epoch: MapVersion,
    /// Greater than all numbers that the coordinator had seen.
    pub number: BallotNumber,
    /// The run of the coordinator, which makes the ballot unique across restarts and lost disks.
    pub process: Nonce,
    /// Counts the versions that the coordinator has made with one set of promises.
    pub sequel: u32,
}

impl CasBallot {
    /// No ballot lies between the two. So a replica that has accepted this one has also promised its successor.
    pub fn successor(self) -> Option<CasBallot> {
        Some(CasBallot { sequel: self.sequel.checked_add(1)?, ..self })
    }
}

impl fmt::Display for CasBallot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}.{}", self.epoch, self.number.0, self.process, self.sequel)
    }
}

/// Names the time between two fences of one replica (rule 19 of `src/quorum/cas/mod.rs`). It is never stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct VoterTicket {
    pub process: Nonce,
    pub fences: u64,
}

/// The part of a version that clients see.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Register {
    /// That of the last write. It stays when the version is written again under another ballot.
    pub stamp: Stamp,
    pub payload: Payload,
    pub kind: ValueKind,
    /// The value counts until a coordinator replaces it by a tombstone, because the clocks of two readers may disagree.
    pub expires_at: Option<WallMs>,
    /// While a transaction holds the key, the other fields don't change, and the value does not expire.
    pub hold: Option<Arc<Hold>>,
    /// Only in a keyspace with a history. Clients never see it.
    pub outbox: Option<Arc<Outbox>>,
}

/// The claim of a transaction on a key (`src/quorum/transaction/mod.rs`).
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Hold {
    pub holder: Holder,
    /// `None` if the transaction only checks the key.
    pub change: Option<PendingChange>,
}

/// The fields that a [`Register`] gets if its holder commits.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PendingChange {
    pub stamp: Stamp,
    pub payload: Payload,
    pub kind: ValueKind,
    pub expires_at: Option<WallMs>,
}

/// The last field of an encoded register. The first two variants have the bytes of an `Option<WallMs>`, so a key that is not held
/// keeps the format of level 5.
#[derive(Serialize, Deserialize)]
enum Tail {
    Lasting,
    Expiring(WallMs),
    Held(Option<WallMs>, Arc<Hold>),
    Unfiled(Option<WallMs>, Option<Arc<Hold>>, Arc<Outbox>),
}

impl Serialize for Register {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let tail = match (self.expires_at, &self.hold, &self.outbox) {
            (None, None, None) => Tail::Lasting,
            (Some(at), None, None) => Tail::Expiring(at),
            (expires_at, Some(hold), None) => Tail::Held(expires_at, hold.clone()),
            (expires_at, hold, Some(outbox)) => Tail::Unfiled(expires_at, hold.clone(), outbox.clone()),
        };
        (self.stamp, &self.payload, self.kind, tail).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Register {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Register, D::Error> {
        let (stamp, payload, kind, tail) = Deserialize::deserialize(deserializer)?;
        let (expires_at, hold, outbox) = match tail {
            Tail::Lasting => (None, None, None),
            Tail::Expiring(at) => (Some(at), None, None),
            Tail::Held(expires_at, hold) => (expires_at, Some(hold), None),
            Tail::Unfiled(expires_at, hold, outbox) => (expires_at, hold, Some(outbox)),
        };
        Ok(Register { stamp, payload, kind, expires_at, hold, outbox })
    }
}

impl Register {
    /// A key that has no record.
    pub const ABSENT: Register = Register {
        stamp: Stamp(0),
        payload: Payload::Tombstone,
        kind: ValueKind::Bytes,
        expires_at: None,
        hold: None,
        outbox: None,
    };

    /// `None` for a tombstone. The time of expiry is not looked at.
    pub fn value(&self) -> Option<&Bytes> {
        match &self.payload {
            Payload::Value(value) => Some(value),
            Payload::Tombstone => None,
        }
    }

    /// Whether a tombstone must be decided before anybody is answered.
    pub fn has_expired(&self, now: WallMs) -> bool {
        self.hold.is_none() && self.expires_at.is_some_and(|at| at <= now)
    }

    /// Whether the key has not been written lately, and is not held.
    pub fn is_quiet(&self, now: WallMs) -> bool {
        self.hold.is_none() && now.0.saturating_sub(self.stamp.wall().0) >= millis(CAS_QUIET)
    }

    /// The value in a hold whose transaction may be acknowledged before its release.
    pub fn pending_value(&self) -> Option<&Bytes> {
        let hold = self.hold.as_ref().filter(|hold| hold.holder.run_by.is_some())?;
        match &hold.change.as_ref()?.payload {
            Payload::Value(value) => Some(value),
            Payload::Tombstone => None,
        }
    }

    pub fn holder(&self) -> Option<Holder> {
        self.hold.as_ref().map(|hold| hold.holder)
    }

    /// The length of the value, plus those in the hold and the outbox. So a release never needs more room on a disk.
    pub fn bytes(&self) -> usize {
        let change = self.hold.as_ref().and_then(|hold| hold.change.as_ref());
        self.payload.bytes() + change.map_or(0, |change| change.payload.bytes()) + self.outbox_bytes()
    }

    /// The length of the old values that wait for the history.
    pub fn outbox_bytes(&self) -> usize {
        self.outbox.as_deref().map_or(0, Outbox::bytes)
    }
}

impl Image {
    pub fn of(register: &Register) -> Image {
        let Register { stamp, kind, expires_at, .. } = *register;
        Image { stamp, payload: register.payload.clone(), kind, expires_at }
    }
}

impl Register {
    /// The outbox, if it belongs to this log.
    pub fn outbox_of(&self, log: LogId) -> Option<&Outbox> {
        self.outbox.as_deref().filter(|outbox| outbox.log == log)
    }

    /// The register as a reader gets it.
    pub fn without_outbox(&self) -> Register {
        Register { outbox: None, ..self.clone() }
    }

    /// The changes that wait for this log. The oldest is first.
    pub fn changes(&self, log: LogId) -> Vec<Change> {
        let Some(Outbox { entries, .. }) = self.outbox_of(log) else { return Vec::new() };
        let later_images = entries.iter().skip(1).map(|next| next.old.clone()).chain([Image::of(self)]);
        let change = |(entry, later): (&Entry, Image)| Change {
            date: entry.date,
            origin: entry.origin,
            old: entry.old.clone(),
            // The stamp of a tombstone may have moved on since.
            new: Image { stamp: entry.stamp, ..later },
        };
        entries.iter().zip(later_images).map(change).collect()
    }

    /// Gives the key a new image, and ends its hold. The change goes into the outbox of `log`, unless the key stays absent.
    pub(super) fn replace(&mut self, new: Image, log: Option<LogId>, date: Date, origin: Origin) {
        let mut outbox = self.outbox.take();
        if let Some(log) = log
            && (self.value().is_some() || new.value().is_some())
        {
            let outbox = outbox.get_or_insert_with(|| Arc::new(Outbox { log, entries: Vec::new() }));
            assert_eq!(outbox.log, log, "entries would pass into another log");
            Arc::make_mut(outbox).entries.push(Entry {
                stamp: new.stamp,
                date,
                origin,
                old: Image::of(self),
            });
        }
        let Image { stamp, payload, kind, expires_at } = new;
        *self = Register { stamp, payload, kind, expires_at, hold: None, outbox };
    }

    /// Returns whether it has removed an entry.
    pub(super) fn trim(&mut self, Trim { log, up_to }: Trim) -> bool {
        let Some(Outbox { entries, .. }) = self.outbox_of(log) else { return false };
        let filed = entries.partition_point(|entry| entry.stamp <= up_to);
        if filed > 0 {
            let entries = entries[filed..].to_vec();
            self.outbox = (!entries.is_empty()).then(|| Arc::new(Outbox { log, entries }));
        }
        filed > 0
    }
}

/// Two versions with the same ballot differ at most in `is_vote`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CasVersion {
    pub ballot: CasBallot,
    /// Whether this replica has accepted the version from its coordinator. False for a copy from a hint, a repair or a transfer,
    /// which is stored without a look at the promises. The digest leaves this field out.
    pub is_vote: bool,
    pub register: Register,
    pub receipts: Receipts,
}

impl CasVersion {
    /// If this holds for one ballot on a majority, its version is decided. A majority of today's owners may have been a minority
    /// in an earlier epoch, so older votes prove nothing.
    pub fn is_vote_in(&self, epoch: MapVersion) -> bool {
        self.is_vote && self.ballot.epoch == epoch
    }

    /// Whether a restore has made this version (`src/version/restored.rs`). The ballots of coordinators have greater numbers.
    pub fn is_imported(&self) -> bool {
        self.ballot.number == BallotNumber(0)
    }

    /// Whether a get may tell this merge of a majority's answers (rule 3 of `src/quorum/cas/mod.rs`).
    pub fn may_be_told(&self, epoch: MapVersion, has_complete_restore: bool) -> bool {
        self.is_vote_in(epoch) || (has_complete_restore && self.is_imported())
    }
}
