//! Finds the next step of a running restore, notes its progress in the cluster map, and checks the invariants of `src/ring/restores.rs`.

use std::sync::Arc;

use super::histories::Log;
use super::layout::ClusterMap;
use super::restores::{Part, Progress, Restore, Stage, Task, closing_name};
use crate::types::error::Invalid;
use crate::types::ids::{KeyspaceId, LogId, MapVersion};
use crate::types::limits::RESTORES_MAX;
use crate::types::log_position::{LogPosition, VolumeNumber};

impl ClusterMap {
    /// What must be done next for a restore. `None` if it has ended, or never can.
    pub fn restore_task(&self, id: MapVersion) -> Option<Task> {
        let restore = self.modes.restores.get(&id)?;
        self.restore_problem(restore).is_none().then(|| restore.task(self.partitions.count()))
    }

    /// Why a restore can never end.
    pub fn restore_problem(&self, restore: &Restore) -> Option<String> {
        let histories = &self.modes.histories;
        restore.parts.values().find_map(|part| {
            let source = &part.source;
            let log = histories.logs.get(&part.log);
            if log.is_some_and(Log::is_discarded) {
                return Some(format!("the history of {source:?} was discarded"));
            }
            // Once the ends are known, the pages are all that is needed.
            if restore.stage != Stage::Undoing && log.is_none_or(|log| log.is_closed()) {
                return Some(format!("{source:?} was dropped, or its history was switched off"));
            }
            let is_dropped = |from: &LogPosition| log.is_none_or(|log| from.page < histories.start_of(log));
            part.unread().any(is_dropped).then(|| format!("the changes of {source:?} are no longer kept"))
        })
    }

    /// Whether a restore that can still end has this log as a source.
    pub(super) fn is_in_restore(&self, log: LogId) -> bool {
        let has_source = |restore: &&Restore| restore.parts.values().any(|part| part.log == log);
        self.modes.restores.values().filter(has_source).any(|restore| self.restore_problem(restore).is_none())
    }

    /// Why the restore that fills this keyspace can never end.
    pub fn failed_restore_of(&self, target: KeyspaceId) -> Option<String> {
        self.restore_problem(
            self.modes.restores.values().find(|restore| restore.parts.contains_key(&target))?,
        )
    }

    /// Whether a restore that can still end has to read this volume.
    pub fn is_volume_in_restore(&self, volume: VolumeNumber) -> bool {
        self.modes.restores.values().any(|restore| {
            self.restore_problem(restore).is_none()
                && restore.parts.values().flat_map(Part::unread).any(|from| from.page.volume <= volume)
        })
    }

    /// The next map, which has this progress. `None` if the restore is further already, or can never end.
    pub fn with_restore_progress(
        &self,
        id: MapVersion,
        progress: &Progress,
    ) -> Result<Option<ClusterMap>, Invalid> {
        if self.restore_task(id) != Some(progress.task()) {
            return Ok(None);
        }
        let mut next = self.next_for_upkeep()?;
        let modes = Arc::make_mut(&mut next.modes);
        modes.restores.entry(id).and_modify(|restore| restore.note(progress));
        if *progress == Progress::AllUndone {
            let targets = &self.modes.restores[&id].parts;
            modes.restoring.retain(|keyspace, _| !targets.contains_key(keyspace));
            modes.restores.remove(&id);
            next.end_unused_logs();
        }
        next.check_modes()?;
        Ok((next.modes.restores != self.modes.restores).then_some(next))
    }

    /// Checks the invariants and the limit.
    pub(super) fn check_restores(&self) -> Result<(), Invalid> {
        Invalid::check_max("cluster", self.modes.restores.len(), RESTORES_MAX, "running restores")?;
        for (id, restore) in &self.modes.restores {
            let name = closing_name(*id);
            if restore.parts.keys().any(|target| self.modes.restoring.get(target) != Some(&name)) {
                let problem = "can't be changed while `quoral history restore` fills the keyspace; dropping it ends that";
                return Err(Invalid::new("restoring", problem));
            }
            let is_sound = |part: &Part| {
                let ends = if restore.stage == Stage::Undoing { part.from.len() } else { 0 };
                let log = self.modes.histories.logs.get(&part.log);
                part.until.len() == ends && log.is_none_or(|log| part.from.len() == usize::from(log.shards))
            };
            if *id > self.version || restore.parts.is_empty() || !restore.parts.values().all(is_sound) {
                return Err(Invalid::new("restores", "have an impossible version, target or position"));
            }
        }
        Ok(())
    }
}
