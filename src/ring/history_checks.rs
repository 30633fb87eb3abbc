//! Checks the histories in a cluster map against their limits, and against the invariants of `src/ring/histories.rs`.

use std::collections::BTreeSet;

use super::histories::{Fate, Histories, Log, LogState, Volume};
use super::layout::ClusterMap;
use super::partition::Partitions;
use crate::types::error::Invalid;
use crate::types::ids::LogId;
use crate::types::limits::{
    HISTORY_MAP_BYTES, HISTORY_SHARDS_MAX, HISTORY_WINDOW_MAX, HISTORY_WINDOW_MIN, VOLUMES_MAX,
};
use crate::types::log_position::VolumeNumber;
use crate::types::policy::{Conflicts, check_long_name, kept_name, volume_name};
use crate::types::time::millis;
use crate::types::units::{self, TIMES};

fn check_window(window_ms: u64) -> Result<(), Invalid> {
    let allowed = millis(HISTORY_WINDOW_MIN)..=millis(HISTORY_WINDOW_MAX);
    if allowed.contains(&window_ms) {
        return Ok(());
    }
    let [given, least, most] =
        [window_ms, *allowed.start(), *allowed.end()].map(|ms| units::show(ms, &TIMES));
    Err(Invalid::new("window", format!("is {given}, must be from {least} to {most}")))
}

fn check_shards(shards: u16, partitions: Partitions) -> Result<(), Invalid> {
    let count = partitions.count();
    let most = count.min(HISTORY_SHARDS_MAX.into());
    if shards.is_power_of_two() && u32::from(shards) <= most {
        return Ok(());
    }
    let problem = format!("is {shards}, must divide the {count} partitions: a power of two from 1 to {most}");
    Err(Invalid::new("shards", problem))
}

impl ClusterMap {
    /// Checks the invariants and the limits. The errors that users can cause say what to do.
    pub(super) fn check_histories(&self) -> Result<(), Invalid> {
        let histories = &self.modes.histories;
        check_window(millis(histories.window()))?;
        if histories.bytes() > HISTORY_MAP_BYTES || histories.volumes.len() > VOLUMES_MAX {
            let problem = "keeps too many histories and streams. Those that have ended are kept for the window, which \
                           `quoral history keep` can shorten";
            return Err(Invalid::new("cluster", problem));
        }
        if !self.has_sound_volumes() {
            return Err(Invalid::new("volumes", "don't fit the keyspaces or the logs"));
        }
        if !histories.has_sound_clock_steps() {
            return Err(Invalid::new("clock steps", "are too many, or out of order"));
        }
        let kept = self.keyspaces.iter().filter(|keyspace| keyspace.is_kept());
        if kept.count() != histories.logs.values().filter_map(Log::dropped).count() || self.keeps_too_much() {
            return Err(Invalid::new("dropped keyspaces", "are too many, or don't fit the logs"));
        }
        if !self.has_sound_dropped_ends() {
            return Err(Invalid::new("dropped ends", "are too many, or need a higher level"));
        }
        if !self.has_sound_gaps() {
            return Err(Invalid::new("gaps", "are in a history that has not ended, or need a higher level"));
        }
        let mut with_newer_log = BTreeSet::new();
        for (id, log) in histories.logs.iter().rev() {
            check_long_name("name", &log.name)?;
            check_shards(log.shards, self.partitions)?;
            let is_newest = with_newer_log.insert(log.keyspace);
            if id.0 > self.version.0 || !(is_newest || log.is_closed()) || !self.is_sound_log(*id, log) {
                return Err(Invalid::new("history", format!("of {:?} is impossible", log.name)));
            }
        }
        Ok(())
    }

    /// Invariant 1. The keyspaces with the names of volumes are exactly those of the volumes.
    fn has_sound_volumes(&self) -> bool {
        let Histories { logs, volumes, newest_volume, .. } = &self.modes.histories;
        let is_sound = |((number, volume), expected): ((&VolumeNumber, &Volume), u32)| {
            let keyspace = self.keyspace_by_id(volume.keyspace);
            number.0 == expected
                && keyspace
                    .is_some_and(|of| of.name == volume_name(*number) && of.conflicts == Conflicts::Cas)
        };
        *newest_volume <= VolumeNumber::LAST
            && logs.is_empty() == volumes.is_empty()
            && volumes.get(newest_volume).is_none_or(|newest| !newest.is_sealed)
            && volumes.len() == self.keyspaces.iter().filter(|keyspace| keyspace.is_volume()).count()
            && !volumes.contains_key(&VolumeNumber(0))
            && volumes.iter().rev().zip((0..=newest_volume.0).rev()).all(is_sound)
    }

    /// Invariants 2 to 4 for one log.
    fn is_sound_log(&self, id: LogId, log: &Log) -> bool {
        let histories = &self.modes.histories;
        let keyspace = self.keyspace_by_id(log.keyspace);
        let name = if log.dropped().is_some() { &kept_name(log.keyspace, &log.name) } else { &log.name };
        let is_served = keyspace.is_some_and(|of| of.name == *name && of.conflicts == Conflicts::Cas)
            && (log.has_use() || log.awaits_drain() || self.is_in_restore(id));
        let fits_fate = match &log.fate {
            None => true,
            Some(Fate::Dropped(dropped)) => {
                histories.earliest(log).is_some()
                    && dropped.version <= self.version
                    && dropped.schema.is_sound()
            }
            Some(Fate::Erasing | Fate::Erased) => log.is_closed(),
        };
        let fits_state = match log.state {
            LogState::Enabling => is_served,
            LogState::Open { .. } => is_served && !self.modes.restoring.contains_key(&log.keyspace),
            LogState::Closed { last_volume } => {
                !log.has_use()
                    && log.first_volume <= last_volume
                    && histories.volumes.contains_key(&last_volume)
            }
        };
        fits_state && fits_fate && log.first_volume <= histories.newest_volume && log.has_sound_streams()
    }
}
