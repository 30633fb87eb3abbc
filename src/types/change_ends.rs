//! Where the changes of shards end. `src/ring/dropped_ends.rs` says why the cluster map keeps that for the dropped volumes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::ids::LogId;
use super::log_position::{LogPosition, VolumeNumber};

/// Where the changes in a part of a shard end. A position with the place 0 is only an upper bound. Any other is just behind a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeEnds {
    pub changes: LogPosition,
    /// The same for the changes that have altered their values. Only these are records of a stream.
    pub records: LogPosition,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DroppedEnds {
    /// The ends are those of all volumes before this one.
    pub before: VolumeNumber,
    /// In the order of the shards. Logs and their last shards may be missing.
    pub logs: BTreeMap<LogId, Vec<ChangeEnds>>,
}

impl ChangeEnds {
    pub fn at(position: LogPosition) -> ChangeEnds {
        ChangeEnds { changes: position, records: position }
    }

    /// Joins the ends of the part that begins at `start` with those of all that lies before it.
    #[must_use]
    pub fn or_earlier(self, start: LogPosition, earlier: ChangeEnds) -> ChangeEnds {
        let last = |own, earlier| if own > start { own } else { earlier };
        ChangeEnds {
            changes: last(self.changes, earlier.changes),
            records: last(self.records, earlier.records),
        }
    }
}

/// Where a reader at `from` goes on. It skips to the `oldest` kept position if all that it wants of the dropped part ends at `end`.
pub fn resume(from: LogPosition, end: LogPosition, oldest: LogPosition) -> LogPosition {
    if from >= end { from.max(oldest) } else { from }
}
