//! Where the dropped changes of each shard end.
//!
//! Consumers save the position of their last change. Shards never close, so in a quiet shard that position leaves the window, although
//! its consumer has missed nothing. With these ends a node can tell such a consumer from one that is too late.
//!
//! Invariants:
//! 1. An end is never too early, so nobody passes a dropped change. One that is unknown counts as the first position that is kept.
//! 2. The ends hold only while `before` is the oldest volume. So a drop that does not renew them can't hide a loss.

use super::histories::{Histories, Log};
use super::layout::ClusterMap;
use crate::types::change_ends::{ChangeEnds, DroppedEnds};
use crate::types::ids::LogId;
use crate::types::limits::DROPPED_ENDS_MAX;
use crate::types::log_position::{LogPosition, Shard};

impl Histories {
    pub fn dropped_ends_of(&self, id: LogId, log: &Log, shard: Shard) -> ChangeEnds {
        let start = self.start_of(log);
        match self.dropped_ends.logs.get(&id).and_then(|ends| ends.get(usize::from(shard.0))) {
            Some(ends) if self.dropped_ends.before == start.volume => *ends,
            Some(_) | None => ChangeEnds::at(LogPosition::start_of(start)),
        }
    }
}

impl ClusterMap {
    /// Renews the ends in this map, which drops a volume and is not proposed yet.
    #[must_use]
    pub fn with_dropped_ends(mut self, mut ends: DroppedEnds) -> ClusterMap {
        let histories = self.histories_mut();
        ends.logs.retain(|id, _| histories.logs.contains_key(id));
        histories.dropped_ends = if ends.logs.is_empty() { DroppedEnds::default() } else { ends };
        self
    }

    pub(super) fn has_sound_dropped_ends(&self) -> bool {
        let ends = &self.modes.histories.dropped_ends;
        ends.logs.values().map(Vec::len).sum::<usize>() <= DROPPED_ENDS_MAX
    }
}
