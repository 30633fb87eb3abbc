//! The changes of a key that are not yet in its keyspace's history. They are part of the register, so each is decided together with
//! its value, and goes wherever that goes. The types are a stored format. `version.rs` reads and changes
//! the outbox of a register.
//!
//! Invariants:
//! 1. An outbox is never empty, and the stamps of its entries grow.
//! 2. An entry has only the old image. The new one is the old image of the next entry, or the register itself. So a value is
//!    stored once, and neither a delete nor a release makes a record larger. But a delete frees no space until it is filed.
//! 3. An outbox belongs to one log, and its entries never pass into another.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::types::ids::{LogId, MapVersion};
use crate::types::limits::{OUTBOX_BYTES, OUTBOX_ENTRY_BYTES};
use crate::types::time::WallMs;
use crate::types::value_kind::ValueKind;
use crate::version::hlc::Stamp;
use crate::version::payload::Payload;

/// What a key held at one time.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Image {
    /// It is 0 for a key without a record.
    pub stamp: Stamp,
    pub payload: Payload,
    pub kind: ValueKind,
    pub expires_at: Option<WallMs>,
}

impl Image {
    /// A key that has no record.
    pub const ABSENT: Image =
        Image { stamp: Stamp(0), payload: Payload::Tombstone, kind: ValueKind::Bytes, expires_at: None };

    /// `None` for a tombstone. The time of expiry is not looked at.
    pub fn value(&self) -> Option<&Bytes> {
        match &self.payload {
            Payload::Value(value) => Some(value),
            Payload::Tombstone => None,
        }
    }

    /// The length of the value.
    pub fn bytes(&self) -> usize {
        self.payload.bytes()
    }
}

/// What has caused a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Origin {
    Client,
    /// The end of a time to live, also that of an item in a table.
    Expiry,
    Transaction,
}

/// The time of a change by the clock of its coordinator. Unlike a stamp, it can go back.
///
/// The highest bit says that the coordinator was in doubt about the time. So the doubt is decided together with the
/// change, and no crash can lose it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Date(u64);

impl Date {
    const IN_DOUBT: u64 = 1 << 63;

    pub fn sure(wall: WallMs) -> Date {
        Date(wall.0.min(Date::IN_DOUBT - 1))
    }

    pub fn new(wall: WallMs, is_in_doubt: bool) -> Date {
        if is_in_doubt { Date(Date::sure(wall).0 | Date::IN_DOUBT) } else { Date::sure(wall) }
    }

    pub fn wall(self) -> WallMs {
        WallMs(self.0 & !Date::IN_DOUBT)
    }

    pub fn is_in_doubt(self) -> bool {
        self.0 >= Date::IN_DOUBT
    }
}

/// One change, as an outbox stores it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Entry {
    /// The stamp that the key got.
    pub stamp: Stamp,
    pub date: Date,
    pub origin: Origin,
    pub old: Image,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Outbox {
    pub log: LogId,
    /// The oldest is first.
    pub entries: Vec<Entry>,
}

impl Outbox {
    /// The length of its values.
    pub fn bytes(&self) -> usize {
        self.entries.iter().map(|entry| entry.old.bytes()).sum()
    }

    /// Whether writes must wait for a trim.
    pub fn is_full(&self) -> bool {
        self.bytes() + self.entries.len() * OUTBOX_ENTRY_BYTES >= OUTBOX_BYTES
    }
}

/// One change with both images. Its stamp is that of `new`.
///
/// `old` equals the `new` of the change before it. Only if both are tombstones can their stamps differ, because a delete of an absent
/// key and a purge are no changes.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Change {
    pub date: Date,
    pub origin: Origin,
    pub old: Image,
    pub new: Image,
}

/// Removes the entries with stamps up to `up_to`, also from a held key. It leaves the outbox of another log alone, so it may arrive
/// late or twice. With the stamp 0 it only reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Trim {
    pub log: LogId,
    pub up_to: Stamp,
}

/// What a coordinator knows about the history of a keyspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Logging {
    /// The version of its cluster map.
    pub as_of: MapVersion,
    pub open: Option<LogId>,
    /// Whether the changes are dated in doubt (`src/history/lookout.rs`).
    pub is_in_doubt: bool,
}

impl Logging {
    /// It begins no outbox, and goes on with any that it finds.
    pub const UNKNOWN: Logging = Logging { as_of: MapVersion(0), open: None, is_in_doubt: false };

    /// The log that gets the next change of a key with this outbox. The coordinator's map may be older than the log of the outbox. If it
    /// took that log for a closed one, it would throw acknowledged changes away.
    pub fn log_of(self, outbox: Option<&Outbox>) -> Option<LogId> {
        let found = outbox.map(|outbox| outbox.log);
        found.filter(|log| log.0 > self.as_of.0).or(self.open)
    }
}
