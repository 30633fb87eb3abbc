//! Decides when a volume is added, sealed and dropped (rule 10).
//!
//! A new volume comes after each quarter of the window. The one before it counts as sealed when each open shard has a page in the new one,
//! and is dropped one window later. So a change is kept for at least the window, and for about a quarter more at most.
//! Only a running restore that has to read a volume keeps it for longer.
//!
//! Wall clocks have almost no part in this, because one that jumps ahead would destroy the history, and one that jumps back would fill the disks.
//! The cluster map has the age of each volume. A node measures with its monotonic clock for how long it has seen these very ages, and
//! adds that when it proposes a step. So the ages survive restarts and new nodes. The exception is [`age_at_seal`].
//!
//! Invariants:
//! 1. An age is never more than the time that has really passed, since the last change in a sealed volume or the creation of another.
//! 2. A volume is added only when all but the newest are sealed. So a shard that can't be filed does not make the map grow.
//!
//! Caveat: time does not count while all nodes are down. A restart of all nodes can also lose up to [`NOTE_AGES_AFTER`].

use std::collections::BTreeMap;
use std::time::Duration;

use crate::ring::histories::{Histories, LogState, Volume};
use crate::ring::layout::ClusterMap;
use crate::types::limits::{N_MAX, RESTORE_KEEPS_VOLUMES, VOLUMES_MAX};
use crate::types::log_position::VolumeNumber;
use crate::types::time::Mono;

const VOLUMES_IN_WINDOW: u32 = 4;
/// The ages are written into the map at least this often. Otherwise nodes that restart each week would never finish a window of 35 days.
pub const NOTE_AGES_AFTER: Duration = Duration::from_hours(1);
/// The rest is kept for logs that begin in a volume of their own, because they need more replicas than the newest one has.
const ROTATED_MAX: usize = VOLUMES_MAX - N_MAX as usize;

/// Measures for how long one node has seen the present volumes with their present ages.
#[derive(Debug, Clone, Default)]
pub struct Stopwatch {
    volumes: BTreeMap<VolumeNumber, Volume>,
    since: Mono,
}

impl Stopwatch {
    /// `now` must be read after the map.
    pub fn read(&mut self, histories: &Histories, now: Mono) -> Duration {
        if self.volumes != histories.volumes {
            *self = Stopwatch { volumes: histories.volumes.clone(), since: now };
        }
        Duration::from_micros(now.micros_since(self.since))
    }
}

/// A change of the map that is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Due {
    /// Only if each open shard has a page in the next volume.
    Seal(VolumeNumber),
    /// It is the oldest one.
    Drop(VolumeNumber),
    Add,
    NoteAges,
}

/// What is due if the [`Stopwatch`] shows `elapsed`. The driver makes the first change that it can.
pub fn due(map: &ClusterMap, elapsed: Duration) -> Vec<Due> {
    let histories = &map.modes.histories;
    let volumes = &histories.volumes;
    let (Some((oldest, first)), Some((newest, last))) = (volumes.first_key_value(), volumes.last_key_value())
    else {
        return Vec::new();
    };
    let age = |volume: &Volume| Duration::from_millis(volume.age_ms).saturating_add(elapsed);
    let unsealed = volumes.iter().find(|(number, volume)| *number != newest && !volume.is_sealed);
    let mut due = Vec::from_iter(unsealed.map(|(number, _)| Due::Seal(*number)));
    let grace = if map.is_volume_in_restore(*oldest) { RESTORE_KEEPS_VOLUMES } else { Duration::ZERO };
    if first.is_sealed && age(first) >= histories.window() + grace {
        due.push(Due::Drop(*oldest));
    }
    let is_used_up = age(last) >= histories.window() / VOLUMES_IN_WINDOW || map.volume_lacks_replicas();
    let has_room = unsealed.is_none() && volumes.len() < ROTATED_MAX && map.can_replicate_volume();
    if is_used_up && has_room && uses_newest_volume(histories) {
        due.push(Due::Add);
    }
    if elapsed >= NOTE_AGES_AFTER {
        due.push(Due::NoteAges);
    }
    due
}

/// The age with which a volume is sealed. By the wall clocks, its last change was made `quiet` ago.
///
/// That time counts only as far as the volume has taken pages for over a quarter of the window, as after the window was shortened.
/// So a shorter window soon frees a full disk, and a wrong clock can't shorten the usual life of a change.
pub fn age_at_seal(
    histories: &Histories,
    volume: VolumeNumber,
    elapsed: Duration,
    quiet: Duration,
) -> Duration {
    let noted = histories.volumes.get(&volume).map_or(0, |volume| volume.age_ms);
    let age = Duration::from_millis(noted).saturating_add(elapsed);
    quiet.min(age.saturating_sub(histories.window() / VOLUMES_IN_WINDOW))
}

/// If no log does, the newest volume is empty, and goes with the last log.
fn uses_newest_volume(histories: &Histories) -> bool {
    histories.logs.values().any(|log| match log.state {
        LogState::Enabling | LogState::Open { .. } => true,
        LogState::Closed { last_volume } => last_volume == histories.newest_volume,
    })
}
