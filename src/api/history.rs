//! Reads of the history of a keyspace (`src/history/mod.rs`). `proto/quoral/v1/history.proto` explains their fields.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

pub use crate::ring::discard::Discard;
use crate::ring::histories::Log;
use crate::ring::layout::ClusterMap;
use crate::types::error::{Cause, Failure};
use crate::types::ids::{LogId, NodeId};
use crate::types::key::{Key, Position};
use crate::types::log_position::{LogPosition, Shard};
use crate::types::time::WallMs;
use crate::version::cas::outbox::Change;
use crate::version::hlc::Stamp;

/// Where a reader wants to begin. If nothing fits, that is the end of the shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    Oldest,
    /// Changes that wait to be filed come after it.
    End,
    /// The first change at or after this time that is still kept.
    Time(WallMs),
    /// No later than the first change with a greater stamp. It fails if such a change may have been dropped.
    Above(Stamp),
    /// Where the records of a stream end between two positions that are kept, as in `ChangeEnds`.
    AfterRecords {
        from: LogPosition,
        until: LogPosition,
    },
}

/// Asks for the next changes of one shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryRead {
    pub log: LogId,
    pub shard: Shard,
    pub from: LogPosition,
    /// Only the changes before it are returned.
    pub until: Option<LogPosition>,
    /// Only the changes of its rows are returned.
    pub partition_key: Option<Bytes>,
    /// The most changes. The limits of an answer hold too.
    pub most: usize,
    pub timeout: Duration,
}

/// It can have few changes, or none, although more follow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryPage {
    pub changes: Vec<(LogPosition, Key, Change)>,
    pub next: LogPosition,
    /// Whether nothing more is filed now, or `until` is reached.
    pub is_at_end: bool,
    /// Whether nothing will come either, because the log is closed or `until` is reached.
    pub is_closed: bool,
    /// Whether it is closed, and changes from before the end may be missing (`src/ring/endings.rs`).
    pub has_gap: bool,
}

/// What a reader gets after the last change before a gap.
pub fn gap_at_end() -> Failure {
    let text = "the history ends here, and may lack its last changes, because the nodes could not file them before \
                it was switched off or its keyspace was dropped";
    Failure::with_text(Cause::FeedGap(text.into()), text)
}

impl HistoryPage {
    /// Turns a gap into an error. If the page has changes, the reader gets those first, and the error with its next call.
    pub fn reporting_gap(self) -> Result<HistoryPage, Failure> {
        if !self.has_gap {
            return Ok(self);
        }
        if self.changes.is_empty() {
            return Err(gap_at_end());
        }
        Ok(HistoryPage { is_at_end: false, is_closed: false, has_gap: false, ..self })
    }

    /// Counts against the limits of the client.
    pub fn bytes(&self) -> usize {
        self.changes.iter().map(|(_, key, change)| change_bytes(key, change)).sum()
    }
}

/// The length of the key and of both values.
pub fn change_bytes(key: &Key, change: &Change) -> usize {
    key.bytes() + change.old.bytes() + change.new.bytes()
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogView {
    pub id: LogId,
    pub log: Log,
    /// The first time to which it can restore. `None` while it is being switched on.
    pub earliest: Option<WallMs>,
    /// The age of the oldest change that is not filed, among the nodes that answer. It is zero below about two seconds.
    pub lag: Duration,
    /// While it is being switched on: the members that don't answer.
    pub waits_for: Vec<NodeId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HistoriesView {
    pub window: Duration,
    /// An estimate for one copy of all pages.
    pub bytes: u64,
    pub logs: Vec<LogView>,
}

/// A log, and the cluster map that has it.
pub struct FoundLog {
    pub id: LogId,
    pub log: Log,
    pub map: Arc<ClusterMap>,
    /// The setting `clock.max_skew_ms`. A backup saves it with the changes.
    pub clock_skew: Duration,
}

impl FoundLog {
    /// The shard of this partition key, or all shards.
    pub fn shards(&self, partition_key: Option<&[u8]>) -> Vec<Shard> {
        let Some(key) = partition_key else { return self.log.all_shards().collect() };
        let partitions = self.map.partitions;
        vec![self.log.shard_of(partitions, partitions.of(Position::of(&self.log.name, key)))]
    }
}
