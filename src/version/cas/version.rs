//! The only version of a `cas` record. Its fields are a stored format, from level 5 on.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::receipts::Receipts;
use crate::types::ids::{MapVersion, Nonce};
use crate::types::time::WallMs;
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

/// The part of a version that clients see.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Register {
    /// That of the last write. It stays when the version is written again under another ballot.
    pub stamp: Stamp,
    pub payload: Payload,
    pub kind: ValueKind,
    /// The value counts until a coordinator replaces it by a tombstone, because the clocks of two readers may disagree.
    pub expires_at: Option<WallMs>,
}

impl Register {
    /// A key that has no record.
    pub const ABSENT: Register =
        Register { stamp: Stamp(0), payload: Payload::Tombstone, kind: ValueKind::Bytes, expires_at: None };

    /// `None` for a tombstone. The time of expiry is not looked at.
    pub fn value(&self) -> Option<&Bytes> {
        match &self.payload {
            Payload::Value(value) => Some(value),
            Payload::Tombstone => None,
        }
    }

    /// Whether a tombstone must be decided before anybody is answered.
    pub fn has_expired(&self, now: WallMs) -> bool {
        self.expires_at.is_some_and(|at| at <= now)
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
}
