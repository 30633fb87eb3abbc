//! The requests of watchers and backups. `proto/quoral/v1/feed.proto` explains their fields.

use std::time::Duration;

use bytes::Bytes;

use super::requests::ScanEntry;
use crate::types::key::Key;
use crate::types::time::WallMs;

/// Opens a stream of changes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct WatchRequest {
    pub keyspace: String,
    pub partition_key: Option<Bytes>,
    pub from_start: bool,
    pub cursor: Bytes,
    pub whole: bool,
    pub scan_only: bool,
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
#[allow(missing_docs)]
pub struct WatchPage {
    pub changes: Vec<KeyChange>,
    pub cursor: Bytes,
    pub mark: Option<WallMs>,
    pub is_scanned: bool,
    pub partitions_left: usize,
}

/// Stores encoded records in a keyspace that is closed for a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct ImportRequest {
    pub keyspace: String,
    pub restoring: String,
    pub records: Vec<(Key, Bytes)>,
    pub timeout: Duration,
}
