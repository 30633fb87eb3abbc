//! Discards histories before their window has passed, together with the records that are kept for them.
//!
//! All logs share the volumes. Those that no other log needs are dropped at once, which takes no room on a full disk. From the others,
//! a job deletes the pages (`src/node/history/erasing.rs`).
//!
//! A discarded log can't be read. It stays in the map until its last volume is dropped, because its hidden index must still find the
//! outboxes that are left.

use super::histories::{Fate, Log, LogState};
use super::layout::{ClusterMap, KeyspaceError};
use crate::types::error::Invalid;
use crate::types::ids::LogId;
use crate::types::time::WallMs;

/// An operator's wish to discard the histories of all keyspaces that have had one name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Discard {
    pub keyspace: String,
    /// Whether the history that still takes changes is spared.
    pub only_ended: bool,
    /// Whether a restore that reads one of them may fail. Otherwise nothing is discarded while it runs.
    pub ends_restores: bool,
}

impl Discard {
    fn means(&self, log: &Log) -> bool {
        log.name == self.keyspace && (log.has_ended() || !self.only_ended)
    }
}

impl ClusterMap {
    /// The next map, in which these histories are discarded. `None` if they are already.
    pub fn with_discard(&self, wish: &Discard, now: WallMs) -> Result<Option<ClusterMap>, KeyspaceError> {
        let refuse =
            |problem: &str| Invalid::new("keyspace", format!("{:?} {problem}", wish.keyspace)).into();
        let mut meant = Vec::from_iter(self.modes.histories.logs.iter().filter(|(_, log)| wish.means(log)));
        if meant.is_empty() {
            let kind = if wish.only_ended { "ended history" } else { "history" };
            return Err(refuse(&format!("has no {kind}: see `quoral history list`")));
        }
        meant.retain(|(_, log)| !log.is_discarded());
        if meant.is_empty() {
            return Ok(None);
        }
        if !wish.ends_restores && meant.iter().any(|(id, _)| self.is_in_restore(**id)) {
            return Err(refuse(
                "is the source of a running restore, which would fail: wait for it, or add --end-restores",
            ));
        }
        let mut next = self.next_version()?;
        for (id, _) in meant {
            next.close_log(*id);
            let closed = next.histories_mut().logs.get_mut(id).expect("a closed log stays in the map");
            closed.streams.clear();
            closed.fate = Some(Fate::Erasing);
        }
        next.end_unused_logs();
        next.drop_unneeded_volumes(now)?;
        next.check_modes()?;
        Ok(Some(next))
    }

    /// The next map, which says that no page of a discarded log is left. `None` if this one does.
    pub fn with_erased_log(&self, id: LogId) -> Result<Option<ClusterMap>, Invalid> {
        let mut next = self.next_for_upkeep()?;
        let erasing = next.histories_mut().logs.get_mut(&id).filter(|log| log.fate == Some(Fate::Erasing));
        let Some(log) = erasing else { return Ok(None) };
        log.fate = Some(Fate::Erased);
        Ok(Some(next))
    }

    /// Drops the volumes in which only discarded logs have pages. If that is all of them, an empty one takes their place.
    fn drop_unneeded_volumes(&mut self, now: WallMs) -> Result<(), KeyspaceError> {
        let histories = &self.modes.histories;
        let others = histories.logs.values().filter(|log| !log.is_discarded());
        let first_needed =
            others.map(|log| histories.start_of(log).volume).min().unwrap_or(histories.newest_volume.next());

        let histories = self.histories_mut();
        let needed = histories.volumes.split_off(&first_needed);
        let unneeded = std::mem::replace(&mut histories.volumes, needed);
        for log in histories.logs.values_mut() {
            if let LogState::Closed { last_volume } = &mut log.state
                && *last_volume < first_needed
            {
                *last_volume = first_needed;
                log.fate = Some(Fate::Erased);
            }
        }
        for volume in unneeded.into_values() {
            self.remove_keyspace(volume.keyspace);
        }
        if self.modes.histories.volumes.is_empty() {
            self.add_volume(self.new_volume_replicas(None), now)?;
        }
        Ok(())
    }
}
