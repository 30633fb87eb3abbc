//! How far a reader is. Clients and backups store cursors, so their encoding is a stored format.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::entry::{After, FeedKey, JournalId, Listing};
use crate::canary::{self, Canary};
use crate::types::error::Invalid;
use crate::types::ids::{ClusterId, KeyspaceId, MapVersion, NodeId, PartitionId};
use crate::types::limits::{FEED_CURSOR_BYTES, REQUEST_MEMORY, TIMEOUT_MAX};
use crate::types::time::WallMs;
use crate::version::codec;
use crate::version::hlc::Stamp;

const MARKER: u8 = b'F';
/// A replica may count for a write this long after it has stored it, because the client may repeat the write.
pub const LOOK_BACK: Duration = Duration::from_secs(15 * 60);
const _: () = assert!(LOOK_BACK.as_secs() > REQUEST_MEMORY.as_secs() + 2 * TIMEOUT_MAX.as_secs());

/// What is read. A cursor is good for nothing else.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Subject {
    pub cluster: ClusterId,
    /// A cluster that is founded again after the loss of all disks has the same id, but another founding id.
    pub founding: u64,
    pub keyspace: KeyspaceId,
    /// A hash of the keyspace's name and of the partition key.
    pub tag: u64,
    /// The map version that switched the feed on. `None` for a reader that only scans.
    pub feed: Option<MapVersion>,
}

/// The state of a reader's first scan.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Scan {
    /// An empty suffix is the beginning of the partition.
    After(FeedKey),
    /// When it ended, or 0 if the reader wanted no scan.
    Ended(Stamp),
}

/// A reader's place in one journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Bookmark {
    pub position: Stamp,
    /// Whether earlier entries were skipped because the scan brings their records.
    pub relies_on_scan: bool,
}

/// All that another node needs to go on.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Cursor {
    pub subject: Subject,
    pub began: WallMs,
    /// The position in each journal that has no bookmark.
    pub floor: Stamp,
    pub scan: Scan,
    pub bookmarks: BTreeMap<JournalId, Bookmark>,
    /// Whether a round has sent a change. From then on the reader may have a key that the scan finds deleted.
    pub has_changes: bool,
}

/// What a new reader wants first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// All records, from this partition on.
    Scan(PartitionId),
    /// Only later writes. The clocks of the nodes may differ by this much.
    Now(Duration),
}

impl Cursor {
    /// `ends` must have been asked for after `began`.
    pub fn begin(subject: Subject, start: Start, began: WallMs, ends: &[Listing]) -> Cursor {
        let (scan, back) = match start {
            Start::Scan(partition) => (Scan::After(FeedKey { partition, suffix: Bytes::new() }), LOOK_BACK),
            Start::Now(skew) => (Scan::Ended(Stamp(0)), skew + Duration::from_millis(1)),
        };
        let relies_on_scan = matches!(scan, Scan::After(_));
        let bookmarks =
            ends.iter().map(|of| (of.journal, Bookmark { position: of.end, relies_on_scan })).collect();
        let back = if canary::is_on(Canary::LookBackOff) { Duration::ZERO } else { back };
        let floor = Stamp::at(WallMs(began.0.saturating_sub(back.as_millis() as u64)));
        Cursor { subject, began, floor, scan, bookmarks, has_changes: false }
    }

    /// The reader needs no entry of the journal up to this position.
    pub fn position(&self, journal: JournalId) -> Stamp {
        self.bookmarks.get(&journal).map_or(self.floor, |bookmark| bookmark.position)
    }

    /// The request to a node in the next round.
    pub fn after(&self, node: NodeId) -> After {
        let own = self.bookmarks.iter().filter(|(journal, _)| journal.node == node);
        After {
            known: own.map(|(journal, bookmark)| (journal.incarnation, bookmark.position)).collect(),
            otherwise: self.floor,
        }
    }

    /// If so, a page without this node makes the reader go back in its journal.
    pub fn relies_on_scan(&self, node: NodeId) -> bool {
        self.bookmarks.iter().any(|(journal, bookmark)| journal.node == node && bookmark.relies_on_scan)
    }

    /// The bytes end with a checksum.
    pub fn encode(&self) -> Bytes {
        codec::sealed_context(codec::encode(MARKER, self)).into()
    }

    /// Anyone can make a cursor, so the caller must not let it widen what is read.
    pub fn decode(bytes: &[u8]) -> Result<Cursor, Invalid> {
        Invalid::check_max("cursor", bytes.len(), FEED_CURSOR_BYTES, "bytes")?;
        let decoded = codec::decode_with_checksum("cursor of a watch", MARKER, bytes);
        decoded.map_err(|bad| Invalid::new("cursor", format!("is {bad} ({} bytes)", bytes.len())))
    }
}
