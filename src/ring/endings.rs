//! Notes in the cluster map that a history or a stream has ended without its last changes. Their readers report that *gap*.
//!
//! The end of a history must never fail, because it may be meant to relieve a full disk. So there are two cases:
//! - A history or a stream that is switched off is drained first, and gets a gap if that fails. A write that runs at the
//!   same time counts as made after the end.
//! - No write can count as made after a drop. So a log that a drop would close gets a gap, and stays open with its kept
//!   keyspace (`src/ring/kept.rs`). A drain after the drop then takes the gap away (`src/node/history/last_drains.rs`).
//!
//! Invariant: only a log that has ended has a gap.

use std::collections::BTreeSet;

use super::histories::Histories;
use super::layout::ClusterMap;
use crate::types::error::Invalid;
use crate::types::ids::{KeyspaceId, LogId};

/// Each is a log, with the index of a stream if the gap is that stream's.
type Gaps = BTreeSet<(LogId, Option<usize>)>;

impl Histories {
    pub(super) fn gaps(&self) -> Gaps {
        let mut gaps = Gaps::new();
        for (id, log) in &self.logs {
            if log.has_gap {
                gaps.insert((*id, None));
            }
            for (index, stream) in log.streams.iter().enumerate() {
                if stream.ended.as_ref().is_some_and(|end| end.has_gap) {
                    gaps.insert((*id, Some(index)));
                }
            }
        }
        gaps
    }

    pub(super) fn set_gaps(&mut self, gaps: &Gaps) {
        for (id, log) in &mut self.logs {
            log.has_gap = gaps.contains(&(*id, None));
            for (index, stream) in log.streams.iter_mut().enumerate() {
                if let Some(end) = &mut stream.ended {
                    end.has_gap = gaps.contains(&(*id, Some(index)));
                }
            }
        }
    }
}

impl ClusterMap {
    pub(super) fn has_sound_gaps(&self) -> bool {
        let histories = &self.modes.histories;
        histories.logs.values().all(|log| log.has_ended() || !log.has_gap)
            && (self.level.brings().history_gaps || histories.gaps().is_empty())
    }

    /// Gives a log a gap in this map, which is not proposed yet, and which ends the log.
    fn note_gap(&mut self, id: LogId) {
        if self.level.brings().history_gaps
            && let Some(log) = self.histories_mut().logs.get_mut(&id)
        {
            log.has_gap = true;
        }
    }

    /// Must precede the drop of a keyspace whose log is not drained. A log that stays open for restores needs no gap,
    /// because its readers drain it.
    pub(super) fn note_undrained_drop(&mut self, keyspace: KeyspaceId) {
        let histories = &self.modes.histories;
        let Some((id, log)) = histories.open_log(keyspace) else { return };
        let stays_open = histories.earliest(log).is_some() && (log.is_wanted || log.recovery.is_some());
        if !stays_open {
            self.note_gap(id);
        }
    }

    /// Must follow the update of a keyspace whose log is not drained. `before` is the map before this one.
    pub(super) fn note_undrained_update(&mut self, before: &ClusterMap, keyspace: KeyspaceId) {
        if let Some((id, _)) = before.modes.histories.open_log(keyspace)
            && self.modes.histories.open_log(keyspace).is_none()
        {
            self.note_gap(id);
        }
    }

    /// The next map after the last drain of a dropped keyspace. `None` if the log awaits none. If the drain has
    /// failed, the log closes with its gap, unless a restore needs it.
    pub fn after_last_drain(&self, id: LogId, is_drained: bool) -> Result<Option<ClusterMap>, Invalid> {
        let mut next = self.next_for_upkeep()?;
        let awaiting = next.histories_mut().logs.get_mut(&id).filter(|log| log.awaits_drain());
        let Some(log) = awaiting else { return Ok(None) };
        if is_drained {
            log.has_gap = false;
        } else if self.is_in_restore(id) {
            return Ok(None);
        } else {
            next.close_log(id);
        }
        next.end_unused_logs();
        next.check_modes()?;
        Ok(Some(next))
    }
}
