//! The requests of watchers, backups and mirrors. `proto/quoral/v1/feed.proto` explains their fields.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::requests::ScanEntry;
use crate::quorum::transaction::ledger::Participant;
use crate::quorum::whole::census::Finding;
use crate::ring::sites::Site;
use crate::types::ids::{KeyspaceId, LinkId};
use crate::types::key::Key;
use crate::types::time::WallMs;

/// Opens a stream of changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchRequest {
    pub keyspace: String,
    pub partition_key: Option<Bytes>,
    pub from_start: bool,
    pub cursor: Bytes,
    pub whole: bool,
    pub scan_only: bool,
    pub hashed: bool,
}

/// What a get of one key has returned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyChange {
    /// A deleted key has no siblings.
    Values(ScanEntry),
    /// The encoded record, or no bytes if there is none.
    Whole(Key, Bytes),
}

impl KeyChange {
    /// Counts against the limits of a message and of the client.
    pub fn bytes(&self) -> usize {
        match self {
            KeyChange::Values(entry) => entry.bytes(),
            KeyChange::Whole(key, record) => key.bytes() + record.len(),
        }
    }
}

/// One message of the stream.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct WatchPage {
    pub changes: Vec<KeyChange>,
    pub cursor: Bytes,
    pub mark: Option<WallMs>,
    pub is_scanned: bool,
    pub partitions_left: usize,
    pub read_at: WallMs,
}

/// One call of a backup that catches up with transactions (`src/quorum/whole/mod.rs`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CatchUpRequest {
    pub keyspaces: BTreeSet<KeyspaceId>,
    pub cursor: Bytes,
    pub read: Vec<Participant>,
    pub pause: u32,
    pub end: bool,
}

/// The answer to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CatchUpPage {
    pub cursor: Bytes,
    /// Each has its encoded record, or no bytes if there is none.
    pub records: Vec<(Participant, Bytes)>,
    /// `None` if the cluster has never run a transaction.
    pub finding: Option<Finding>,
}

/// Stores encoded records in a keyspace that is closed for a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportRequest {
    pub keyspace: String,
    pub restoring: String,
    pub records: Vec<(Key, Bytes)>,
    pub timeout: Duration,
}

/// Stores the encoded records of another site.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SiteImport {
    pub link: LinkId,
    pub records: Vec<(Key, Bytes)>,
    pub read_at: WallMs,
    pub timeout: Duration,
}

/// The marks that the mirror of one link has confirmed. Nodes send this type to each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Marks {
    /// The other site has each write that was acknowledged here before this time.
    pub sent: Option<WallMs>,
    /// The same for the other direction, by the clock of that site.
    pub received: Option<WallMs>,
}

impl Marks {
    /// Merges `heard` into these marks. `sent` only moves forward. `received` is taken from the pair with the later
    /// `sent`; if `sent` is equal or missing, the later `received` wins.
    ///
    /// `received` is a time on the other site's clock. If it could only grow, a value from a clock that was ahead
    /// would stay after that clock was corrected. `sent` is a time on this site's clock, so it can order the pairs.
    pub fn merge(&mut self, heard: Marks) {
        self.received = match self.sent.zip(heard.sent) {
            Some((known, new)) if new > known => heard.received.or(self.received),
            Some((known, new)) if new < known => self.received.or(heard.received),
            _ => self.received.max(heard.received),
        };
        self.sent = self.sent.max(heard.sent);
    }
}

/// A linked site of one keyspace, with its marks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SiteStatus {
    pub keyspace: String,
    pub link: LinkId,
    pub site: Site,
    pub marks: Marks,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_of_a_clock_that_was_ahead_does_not_stay() {
        let marks =
            |sent: Option<u64>, received| Marks { sent: sent.map(WallMs), received: Some(WallMs(received)) };
        let mut known = marks(Some(10), 9_000);
        for (heard, expected) in [
            (marks(Some(11), 11), marks(Some(11), 11)),
            (marks(Some(10), 9_000), marks(Some(11), 11)),
            (marks(None, 12), marks(Some(11), 12)),
            (marks(Some(11), 11), marks(Some(11), 12)),
        ] {
            known.merge(heard);
            assert_eq!(known, expected);
        }
    }
}
