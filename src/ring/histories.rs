//! What the cluster map says about histories: their logs, the uses of each log, and the volumes that have their pages.
//! `src/history/mod.rs` explains the protocol.
//!
//! A *log* is the history of one keyspace from switching on to switching off. It serves three *uses*: an operator's `--history`, a table's
//! stream, and a table's recovery. It closes when it has no use and no restore needs it, and stays listed until its last volume is dropped.
//! `src/ring/history_uses.rs` changes the uses, and `src/ring/volumes.rs` the volumes.
//!
//! Invariants, which the decoder checks (`src/ring/history_checks.rs`):
//! 1. The volumes have consecutive numbers, up to the newest one, which is not sealed. There are volumes exactly if there are logs.
//! 2. A closed log has no use. Any other has a use or a running restore or awaits its last drain, and is the newest
//!    log of a `cas` keyspace in the map.
//! 3. While a restore fills a keyspace, its log is not `Open`, because imports are no changes.
//! 4. Only the last stream of a log can be open, and only while its keyspace is not dropped.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::dropped::Dropped;
use super::partition::Partitions;
use crate::dynamodb::keys::KeySchema;
use crate::types::change_ends::DroppedEnds;
use crate::types::ids::{KeyspaceId, LogId, MapVersion, PartitionId};
use crate::types::limits::{HISTORY_WINDOW, HISTORY_WINDOW_UNNAMED};
use crate::types::log_position::{LogPosition, PageId, Shard, VolumeNumber};
use crate::types::time::WallMs;
use crate::version::hlc::Stamp;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Histories {
    /// The first log sets it, unless a release up to 0.5.0 has begun that log. See [`Histories::window`].
    pub window_ms: Option<u64>,
    pub logs: BTreeMap<LogId, Log>,
    pub volumes: BTreeMap<VolumeNumber, Volume>,
    /// The last number that was given. It outlives the volumes, so that an old sequence number never names a new change.
    pub newest_volume: VolumeNumber,
    /// The last row of maps that differ only in the upkeep of histories: its first version, and its last one.
    pub upkeep: Option<(MapVersion, MapVersion)>,
    /// The oldest first.
    pub clock_steps: Vec<ClockStep>,
    /// The encoded map has them in a section of their own.
    #[serde(skip)]
    pub dropped_ends: DroppedEnds,
}

/// A jump of the cluster's time (`src/ring/clock_steps.rs`). The manifests of backups store it too.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ClockStep {
    /// The greatest stamp of the era before it.
    pub stamp: Stamp,
    /// The last time that the clocks are known to have shown before it.
    pub from: WallMs,
    /// The time at which it was noted.
    pub to: WallMs,
}

/// An internal keyspace with the pages that all logs have filed in a quarter of the window.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    pub keyspace: KeyspaceId,
    pub created: WallMs,
    /// Whether each open shard was found to have a page in a later volume.
    pub is_sealed: bool,
    /// At least this much time has passed since its last change if it is sealed, or else since it was created (`src/history/rotation.rs`).
    pub age_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Log {
    pub keyspace: KeyspaceId,
    /// The name of the keyspace, which outlives its drop.
    pub name: String,
    /// Their number divides that of the partitions.
    pub shards: u16,
    pub created: WallMs,
    pub first_volume: VolumeNumber,
    pub state: LogState,
    /// Whether an operator has asked for it, with `--history`.
    pub is_wanted: bool,
    pub recovery: Option<Recovery>,
    /// The oldest first.
    pub streams: Vec<Stream>,
    /// The encoded map has it in a section of its own.
    #[serde(skip)]
    pub fate: Option<Fate>,
    /// Whether it has ended, and its last changes may not be filed (`src/ring/endings.rs`). That has a section too.
    #[serde(skip)]
    pub has_gap: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fate {
    /// The log is `Open`, and its keyspace is kept (`src/ring/kept.rs`).
    Dropped(Dropped),
    /// The log is `Closed` and discarded, and its pages are being deleted (`src/ring/discard.rs`).
    Erasing,
    /// The same, but no page is left.
    Erased,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogState {
    /// Changes are filed, but a write from before the log may still take effect without an entry.
    Enabling,
    /// The volumes have each change with a stamp above `since`. `wall` is the time that corresponds to it, which differs if stamps have
    /// run ahead of the time. Both advance when a volume is dropped.
    Open { since: Stamp, wall: WallMs },
    /// Each shard ends at its first absent page, in `last_volume` at the latest.
    Closed { last_volume: VolumeNumber },
}

/// DynamoDB's point-in-time recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// The `RecoveryPeriodInDays`, if it was given.
    pub days: Option<u8>,
}

/// A DynamoDB stream: a view of a log between two positions of each shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stream {
    /// It is the stream's label, and differs from those of all other streams of tables with this name.
    pub created: WallMs,
    pub view: StreamView,
    /// The key of the table, which outlives its deletion.
    pub key: KeySchema,
    /// One for each shard. Empty if the stream begins with the log.
    pub begins: Vec<LogPosition>,
    pub ended: Option<StreamEnd>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StreamEnd {
    /// One for each shard. Empty if the stream ends with the log, which has ended then.
    pub ends: Vec<LogPosition>,
    /// Whether changes from before the end may lie behind `ends`. The encoded map has it with the gaps of logs.
    #[serde(skip)]
    pub has_gap: bool,
}

/// DynamoDB's `StreamViewType`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamView {
    KeysOnly,
    NewImage,
    OldImage,
    NewAndOldImages,
}

/// What is `None` stays as it is.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HistoryUpdate {
    pub now: WallMs,
    /// For a new log. A log that is open can't get another number.
    pub shards: Option<u16>,
    /// The operator's `--history` or `--no-history`.
    pub wanted: Option<bool>,
    pub recovery: Option<Option<Recovery>>,
    pub stream: Option<StreamUpdate>,
}

/// The positions are one for each shard of the open log, from a drain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StreamUpdate {
    /// Changes nothing if a stream with this view is open. `begins` is empty if the keyspace has no open log.
    Begin { view: StreamView, begins: Vec<LogPosition> },
    /// Changes nothing if no stream is open. `ends` may be empty if the log has no other use. `has_gap` says that the
    /// drain has failed.
    End { ends: Vec<LogPosition>, has_gap: bool },
}

impl Histories {
    /// For how long changes are kept at least.
    pub fn window(&self) -> Duration {
        let usual = if self.logs.is_empty() { HISTORY_WINDOW } else { HISTORY_WINDOW_UNNAMED };
        self.window_ms.map_or(usual, Duration::from_millis)
    }

    /// The log that takes the changes of a keyspace. It is `Enabling` or `Open`.
    pub fn open_log(&self, keyspace: KeyspaceId) -> Option<(LogId, &Log)> {
        self.open_logs().find(|(_, log)| log.keyspace == keyspace)
    }

    /// All logs that are `Enabling` or `Open`, the newest first.
    pub fn open_logs(&self) -> impl Iterator<Item = (LogId, &Log)> + Send {
        self.logs.iter().rev().map(|(id, log)| (*id, log)).filter(|(_, log)| !log.is_closed())
    }

    /// The log may be closed, and its keyspace dropped.
    pub fn newest_log_named(&self, name: &str) -> Option<(LogId, &Log)> {
        self.logs.iter().rev().map(|(id, log)| (*id, log)).find(|(_, log)| log.name == name)
    }

    /// The first page of each shard that is not dropped.
    pub fn start_of(&self, log: &Log) -> PageId {
        let oldest = self.volumes.keys().next().copied().unwrap_or_default();
        PageId::first_of(oldest.max(log.first_volume))
    }

    /// The least stamp to which the keyspace can be restored. `None` unless the log is `Open`.
    pub fn earliest(&self, log: &Log) -> Option<Stamp> {
        log.beginning().map(|(stamp, _)| stamp)
    }

    /// The same as a time, for users.
    pub fn earliest_time(&self, log: &Log) -> Option<WallMs> {
        log.beginning().map(|(_, wall)| wall)
    }

    /// The time from which on a reader finds the changes of a log, in any state.
    pub fn kept_since(&self, log: &Log) -> WallMs {
        let oldest = self.volumes.get(&self.start_of(log).volume).map(|volume| volume.created);
        self.earliest_time(log).unwrap_or_else(|| log.created.max(oldest.unwrap_or_default()))
    }

    /// An upper bound for the encoded logs. It has room for the ends of open streams, so that closing never meets the limit.
    pub(super) fn bytes(&self) -> usize {
        let of_log = |log: &Log| {
            let of_stream = |stream: &Stream| {
                let sort = stream.key.sort.as_ref().map_or(0, |sort| sort.name.len());
                32 + stream.key.partition.name.len() + sort + 30 * usize::from(log.shards)
            };
            80 + log.name.len() + log.streams.iter().map(of_stream).sum::<usize>()
        };
        self.logs.values().map(of_log).sum()
    }
}

impl Log {
    pub fn is_closed(&self) -> bool {
        matches!(self.state, LogState::Closed { .. })
    }

    /// Whether clients can make no further change. The log of a dropped keyspace may still file earlier ones.
    pub fn has_ended(&self) -> bool {
        self.is_closed() || self.dropped().is_some()
    }

    pub fn dropped(&self) -> Option<&Dropped> {
        match &self.fate {
            Some(Fate::Dropped(dropped)) => Some(dropped),
            Some(Fate::Erasing | Fate::Erased) | None => None,
        }
    }

    /// Whether its keyspace is dropped, and is kept only until the last changes are filed (`src/ring/endings.rs`).
    pub fn awaits_drain(&self) -> bool {
        self.has_gap && self.dropped().is_some()
    }

    pub fn is_discarded(&self) -> bool {
        matches!(self.fate, Some(Fate::Erasing | Fate::Erased))
    }

    pub fn open_stream(&self) -> Option<&Stream> {
        self.streams.last().filter(|stream| stream.ended.is_none())
    }

    pub fn all_shards(&self) -> impl Iterator<Item = Shard> + use<> {
        (0..self.shards).map(Shard)
    }

    pub fn shard_of(&self, partitions: Partitions, partition: PartitionId) -> Shard {
        // The result is at most the id of the partition.
        Shard((u32::from(partition.0) / self.width(partitions)) as u16)
    }

    /// `shard` must be one of this log.
    pub fn partitions_of(&self, partitions: Partitions, shard: Shard) -> RangeInclusive<PartitionId> {
        let first = u32::from(shard.0) * self.width(partitions);
        // There are at most 65 536 partitions, so their ids fit.
        PartitionId(first as u16)..=PartitionId((first + self.width(partitions) - 1) as u16)
    }

    /// The number of partitions in each shard.
    fn width(&self, partitions: Partitions) -> u32 {
        partitions.count() / u32::from(self.shards)
    }

    fn beginning(&self) -> Option<(Stamp, WallMs)> {
        match self.state {
            LogState::Open { since, wall } => Some((since, wall)),
            LogState::Enabling | LogState::Closed { .. } => None,
        }
    }

    pub(super) fn has_use(&self) -> bool {
        self.is_wanted || self.recovery.is_some() || self.open_stream().is_some()
    }

    /// Invariant 4, and the numbers of positions.
    pub(super) fn has_sound_streams(&self) -> bool {
        let fits = |positions: &[LogPosition]| positions.len() == usize::from(self.shards);
        let is_sound = |(index, stream): (usize, &Stream)| {
            let is_last = index + 1 == self.streams.len();
            let ends_well = match &stream.ended {
                None => is_last && !self.has_ended(),
                Some(end) => fits(&end.ends) || (end.ends.is_empty() && self.has_ended()),
            };
            ends_well && (stream.begins.is_empty() || fits(&stream.begins))
        };
        self.streams.iter().enumerate().all(is_sound)
    }
}
