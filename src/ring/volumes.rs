//! Creates, seals and drops the volumes of histories in the cluster map. `src/history/rotation.rs` decides when.
//!
//! A volume needs as many replicas as each keyspace whose changes it takes. Otherwise a failure that the keyspace survives could lose a
//! page. So a log that needs more than the newest volume has begins in a new one, and the volumes follow changes of the cluster.

use std::collections::BTreeMap;

use super::histories::{Log, LogState, Stream, Volume};
use super::layout::{ClusterMap, KeyspaceError, NewKeyspace};
use super::ledger::{USUAL_REPLICAS, planned};
use super::transition::plans::Change;
use super::transition::quorum::Quorum;
use crate::types::ids::LogId;
use crate::types::log_position::VolumeNumber;
use crate::types::policy::{Conflicts, Keyspace, volume_name};
use crate::types::time::WallMs;
use crate::version::hlc::Stamp;

/// For each log, the greatest stamp and the greatest time in its pages up to the end of a volume.
pub type Filed = BTreeMap<LogId, (Stamp, WallMs)>;

impl ClusterMap {
    /// The keyspace of a volume. `None` if it was dropped, or is newer than this map.
    pub fn volume(&self, number: VolumeNumber) -> Option<&Keyspace> {
        self.keyspace_by_id(self.modes.histories.volumes.get(&number)?.keyspace)
    }

    /// The next map, which has one more volume.
    pub fn with_volume(&self, now: WallMs) -> Result<ClusterMap, KeyspaceError> {
        let mut next = self.next_version()?;
        next.add_volume(self.new_volume_replicas(None), now)?;
        next.check_modes()?;
        Ok(next)
    }

    /// The next map, which notes that each open shard has a page in a later volume than `number`.
    pub fn with_sealed_volume(&self, number: VolumeNumber, now: WallMs) -> Result<ClusterMap, KeyspaceError> {
        let mut next = self.next_version()?;
        if let Some(volume) = next.histories_mut().volumes.get_mut(&number) {
            volume.sealed.get_or_insert(now);
        }
        Ok(next)
    }

    /// The next map, without the oldest volume, and without the logs and streams that end in it. The other volumes go with the last log.
    /// `filed` must have each open log with pages in that volume.
    pub fn without_oldest_volume(&self, filed: &Filed) -> Result<ClusterMap, KeyspaceError> {
        let mut next = self.next_version()?;
        let histories = next.histories_mut();
        let mut dropped = Vec::new();
        if let Some((number, volume)) = histories.volumes.pop_first() {
            histories.logs.retain(|id, log| log.outlives(number, filed.get(id)));
            dropped.push(volume);
        }
        if histories.logs.is_empty() {
            dropped.extend(std::mem::take(&mut histories.volumes).into_values());
        }
        for volume in dropped {
            next.remove_keyspace(volume.keyspace);
        }
        next.check_modes()?;
        Ok(next)
    }

    /// The volume in which a new log of `keyspace` begins. It is added to this map if the newest one won't do.
    pub(super) fn volume_for(
        &mut self,
        keyspace: &Keyspace,
        now: WallMs,
    ) -> Result<VolumeNumber, KeyspaceError> {
        let n = self.new_volume_replicas(Some(keyspace));
        let change = self.plans.change.clone().unwrap_or_default();
        let newest = self.volume(self.modes.histories.newest_volume);
        if newest.is_none_or(|volume| volume.n.max(planned(&change, volume)) < n.min(keyspace.n)) {
            self.add_volume(n, now)?;
        }
        Ok(self.modes.histories.newest_volume)
    }

    fn add_volume(&mut self, n: u8, now: WallMs) -> Result<(), KeyspaceError> {
        let number = self.modes.histories.newest_volume.next();
        let spec =
            NewKeyspace { n: Some(n), ..NewKeyspace::with_defaults(&volume_name(number), Conflicts::Cas) };
        let keyspace = self.next_keyspace;
        self.add_keyspace(spec)?;
        let histories = self.histories_mut();
        histories.volumes.insert(number, Volume { keyspace, created: now, sealed: None });
        histories.newest_volume = number;
        Ok(())
    }

    /// `joining` is about to get a log.
    fn new_volume_replicas(&self, joining: Option<&Keyspace>) -> u8 {
        let change = self.plans.change.clone().unwrap_or_default();
        let needs = self.logged().chain(joining).map(|keyspace| keyspace.n.max(planned(&change, keyspace)));
        needs.fold(USUAL_REPLICAS, u8::max).min(self.settled_members(&change))
    }

    /// The keyspaces with an open log.
    fn logged(&self) -> impl Iterator<Item = &Keyspace> {
        self.modes.histories.open_logs().filter_map(|(_, log)| self.keyspace_by_id(log.keyspace))
    }

    /// Makes the number of the volumes' replicas follow a change of the cluster. This map has the joining members already.
    /// A volume's own number counts too, so it shrinks only if an operator or the number of nodes demands it.
    pub(super) fn resize_volumes(&self, change: &mut Change) {
        let staying = self.layout.members.len().saturating_sub(change.leaving.len());
        let needed = self.logged().map(|keyspace| planned(change, keyspace)).fold(USUAL_REPLICAS, u8::max);
        for volume in self.keyspaces.iter().filter(|keyspace| keyspace.is_volume()) {
            let n = needed.max(planned(change, volume)).min(u8::try_from(staying).unwrap_or(u8::MAX));
            if n == volume.n {
                change.quorums.remove(&volume.id);
            } else {
                change.quorums.insert(volume.id, Quorum { n, r: n / 2 + 1, w: n / 2 + 1 });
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
