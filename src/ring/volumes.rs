//! Creates, seals and drops the volumes of histories in the cluster map. `src/history/rotation.rs` decides when.
//!
//! A volume needs as many replicas as each keyspace whose changes it takes. Otherwise a failure that the keyspace survives could lose a
//! page. So a log that needs more than the newest volume has begins in a new one, and the volumes follow changes of the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use super::histories::{Log, LogState, Stream, Volume};
use super::layout::{ClusterMap, KeyspaceError, NewKeyspace};
use super::ledger::{USUAL_REPLICAS, planned};
use super::transition::plans::Change;
use super::transition::quorum::Quorum;
use crate::types::error::Invalid;
use crate::types::ids::{LogId, MapVersion};
use crate::types::log_position::VolumeNumber;
use crate::types::policy::{Conflicts, Keyspace, volume_name};
use crate::types::time::{WallMs, millis};
use crate::version::hlc::Stamp;

/// For each log, the greatest stamp and the greatest time in its pages up to the end of a volume.
pub type Filed = BTreeMap<LogId, (Stamp, WallMs)>;

/// A change of the volumes that no user has asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Upkeep {
    /// Each other step does this too.
    NoteAges,
    /// With the present time.
    Add(WallMs),
    /// Each open shard must have a page in a later volume. The volume gets this age (`src/history/rotation.rs`).
    Seal(VolumeNumber, Duration),
    /// The logs and streams that end in it go too, and the other volumes go with the last log. The value must have each open log with
    /// pages in that volume.
    DropOldest(Filed),
}

impl ClusterMap {
    /// The keyspace of a volume. `None` if it was dropped, or is newer than this map.
    pub fn volume(&self, number: VolumeNumber) -> Option<&Keyspace> {
        self.keyspace_by_id(self.modes.histories.volumes.get(&number)?.keyspace)
    }

    /// The next map, after one step. `elapsed` is the time that has surely passed since this map's ages of the volumes were decided.
    pub fn after_upkeep(&self, step: &Upkeep, elapsed: Duration) -> Result<ClusterMap, KeyspaceError> {
        let mut next = self.next_for_upkeep()?;
        for volume in next.histories_mut().volumes.values_mut() {
            volume.age_ms = volume.age_ms.saturating_add(millis(elapsed));
        }
        match step {
            Upkeep::NoteAges => {}
            Upkeep::Add(now) => next.add_volume(self.new_volume_replicas(None), *now)?,
            Upkeep::Seal(number, age) => {
                if let Some(volume) = next.histories_mut().volumes.get_mut(number) {
                    *volume = Volume { is_sealed: true, age_ms: millis(*age), ..*volume };
                }
            }
            Upkeep::DropOldest(filed) => next.drop_oldest_volume(filed),
        }
        next.check_modes()?;
        Ok(next)
    }

    /// Whether this is the map with that version, apart from the upkeep of histories. Upkeep comes at any time, and must not make the plan
    /// of an operator out of date.
    pub fn is_still(&self, version: MapVersion) -> bool {
        let is_within = |(first, last): (MapVersion, MapVersion)| {
            last == self.version && (first..last).contains(&version)
        };
        version == self.version || self.modes.histories.upkeep.is_some_and(is_within)
    }

    /// Like [`ClusterMap::next_version`], for a change that [`ClusterMap::is_still`] ignores.
    pub(super) fn next_for_upkeep(&self) -> Result<ClusterMap, Invalid> {
        let mut next = self.next_version()?;
        let row = self.modes.histories.upkeep.filter(|(_, last)| *last == self.version);
        next.histories_mut().upkeep = Some((row.map_or(self.version, |(first, _)| first), next.version));
        Ok(next)
    }

    fn drop_oldest_volume(&mut self, filed: &Filed) {
        let histories = self.histories_mut();
        let Some((number, oldest)) = histories.volumes.pop_first() else { return };
        histories.logs.retain(|id, log| log.outlives(number, filed.get(id)));
        self.remove_keyspace(oldest.keyspace);
        self.end_unused_logs();
    }

    /// The volume in which a new log of `keyspace` begins. It is added to this map if the newest one won't do.
    pub(super) fn volume_for(
        &mut self,
        keyspace: &Keyspace,
        now: WallMs,
    ) -> Result<VolumeNumber, KeyspaceError> {
        let needed = self.final_replicas(keyspace);
        let newest = self.volume(self.modes.histories.newest_volume);
        if newest.is_none_or(|volume| self.final_replicas(volume) < needed) {
            let n = self.new_volume_replicas(Some(keyspace));
            if n < needed {
                let problem = format!(
                    "of {:?} needs {needed} replicas, and can begin when the change of the ring has ended",
                    keyspace.name
                );
                return Err(Invalid::new("history", problem).into());
            }
            self.add_volume(n, now)?;
        }
        Ok(self.modes.histories.newest_volume)
    }

    /// Whether a keyspace has more replicas than the newest volume, as after an aborted change.
    pub fn volume_lacks_replicas(&self) -> bool {
        let newest = self.volume(self.modes.histories.newest_volume);
        newest.is_some_and(|volume| self.final_replicas(volume) < self.needed_replicas())
    }

    /// Whether a new volume would get enough replicas. While the cluster grows, that may have to wait.
    pub fn can_replicate_volume(&self) -> bool {
        self.new_volume_replicas(None) >= self.needed_replicas()
    }

    fn needed_replicas(&self) -> u8 {
        self.logged().map(|keyspace| self.final_replicas(keyspace)).max().unwrap_or(0)
    }

    /// Those of a keyspace when the change of the ring has ended, if one goes on.
    fn final_replicas(&self, keyspace: &Keyspace) -> u8 {
        let change = self.plans.change.as_ref().filter(|change| !change.is_aborted);
        change.map_or(keyspace.n, |change| planned(change, keyspace))
    }

    pub(super) fn add_volume(&mut self, n: u8, now: WallMs) -> Result<(), KeyspaceError> {
        let number = self.modes.histories.newest_volume.next();
        let spec =
            NewKeyspace { n: Some(n), ..NewKeyspace::with_defaults(&volume_name(number), Conflicts::Cas) };
        let keyspace = self.next_keyspace;
        self.add_keyspace(spec)?;
        let histories = self.histories_mut();
        histories.volumes.insert(number, Volume { keyspace, created: now, is_sealed: false, age_ms: 0 });
        histories.newest_volume = number;
        Ok(())
    }

    /// `joining` is about to get a log.
    pub(super) fn new_volume_replicas(&self, joining: Option<&Keyspace>) -> u8 {
        let change = self.plans.change.clone().unwrap_or_default();
        let needs = self.logged().chain(joining).map(|keyspace| keyspace.n.max(planned(&change, keyspace)));
        needs.fold(USUAL_REPLICAS, u8::max).min(self.settled_members(&change))
    }

    /// The keyspaces with an open log.
    fn logged(&self) -> impl Iterator<Item = &Keyspace> {
        self.modes.histories.open_logs().filter_map(|(_, log)| self.keyspace_by_id(log.keyspace))
    }

    /// Makes the number of the volumes' replicas follow a change of the cluster. This map has the joining members already.
    /// A volume's own number counts too, so it shrinks only if an operator or the number of nodes demands it. A kept keyspace only
    /// shrinks, so that it never keeps a node from leaving.
    pub(super) fn resize_volumes(&self, change: &mut Change) {
        let staying = self.layout.members.len().saturating_sub(change.leaving.len());
        let needed = self.logged().map(|keyspace| planned(change, keyspace)).fold(USUAL_REPLICAS, u8::max);
        for keyspace in self.keyspaces.iter().filter(|keyspace| keyspace.is_volume() || keyspace.is_kept()) {
            let least = if keyspace.is_volume() { needed } else { 0 };
            let n = least.max(planned(change, keyspace)).min(u8::try_from(staying).unwrap_or(u8::MAX));
            if n == keyspace.n {
                change.quorums.remove(&keyspace.id);
            } else {
                change.quorums.insert(keyspace.id, Quorum { n, r: n / 2 + 1, w: n / 2 + 1 });
            }
        }
    }
}

impl Log {
    /// Forgets what ends in a volume that is dropped, and returns whether anything is left of the log.
    fn outlives(&mut self, dropped: VolumeNumber, filed: Option<&(Stamp, WallMs)>) -> bool {
        let is_gone = |stream: &Stream| {
            let last = stream.ended.as_ref().and_then(|ended| ended.ends.iter().max());
            last.is_some_and(|end| end.page.volume <= dropped)
        };
        self.streams.retain(|stream| !is_gone(stream));
        match (&mut self.state, filed) {
            (LogState::Closed { last_volume }, _) => return *last_volume > dropped,
            (LogState::Open { since, wall }, Some((greatest_stamp, greatest_wall))) => {
                *since = (*since).max(*greatest_stamp);
                *wall = (*wall).max(*greatest_wall);
            }
            (LogState::Open { .. } | LogState::Enabling, _) => {}
        }
        true
    }
}
