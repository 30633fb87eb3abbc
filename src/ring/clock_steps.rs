//! The jumps of the cluster's time, which the map keeps for the histories. `src/history/dating.rs` says how they are used.
//!
//! They divide the stamps into *eras*. Within an era, the dates of changes grow with their stamps, apart from the skew of the clocks.
//! A step whose two times are equal is no jump. It says that the time is known again after a doubt.
//!
//! Invariants:
//! 1. The stamps of the steps grow, so each names the era that it begins. The era before the first step has the stamp 0.
//! 2. There are at most [`CLOCK_STEPS_MAX`]. Once there are so many, older ones are forgotten, and no window begins before the first.

use super::histories::{ClockStep, Histories, LogState};
use super::layout::ClusterMap;
use crate::types::error::Invalid;
use crate::types::limits::CLOCK_STEPS_MAX;
use crate::types::time::WallMs;
use crate::version::hlc::Stamp;

impl ClockStep {
    /// Makes the step for a jump of the clocks. `known` is the greatest stamp that this node has seen.
    ///
    /// Other nodes may have made changes with greater stamps before the jump was noticed. The step's stamp must be above those too, or a
    /// restore to a time before the jump would miss them. So the stamp covers the times before and after the jump, `from` and `to`.
    /// As a result, stamps stay in the future after the clocks were ahead, even if no client wrote during that fault.
    pub fn noted(known: Stamp, from: WallMs, to: WallMs) -> ClockStep {
        ClockStep { stamp: known.max(Stamp::at(from.max(to))), from, to }
    }

    pub fn is_back(self) -> bool {
        self.to < self.from
    }

    /// Whether it sets the clocks back by about as much as `earlier` has set them ahead. The sizes are rough, because a step back
    /// that comes with a restart seems shorter by the time without power.
    fn undoes(self, earlier: ClockStep) -> bool {
        let ahead_ms = earlier.to.0.saturating_sub(earlier.from.0);
        let back_ms = self.from.0.saturating_sub(self.to.0);
        ahead_ms / 2 < back_ms && back_ms / 2 < ahead_ms
    }
}

impl Histories {
    /// The step that has begun the present era. Without any, all its fields are 0.
    pub fn last_clock_step(&self) -> ClockStep {
        self.clock_steps.last().copied().unwrap_or_default()
    }

    /// The last step that has changed the time. Without any, all its fields are 0.
    pub fn last_clock_jump(&self) -> ClockStep {
        self.clock_steps.iter().copied().rfind(|step| step.from != step.to).unwrap_or_default()
    }

    /// Invariants 1 and 2.
    pub(super) fn has_sound_clock_steps(&self) -> bool {
        self.clock_steps.len() <= CLOCK_STEPS_MAX
            && self.clock_steps.is_sorted_by(|earlier, later| earlier.stamp < later.stamp)
    }
}

impl ClusterMap {
    /// The next map, in which a new era begins. Its stamp is raised to all that this map has, so later stamps must be above that.
    pub fn with_clock_step(&self, step: ClockStep) -> Result<ClusterMap, Invalid> {
        let known = &self.modes.histories;
        let beginnings = known.logs.values().filter_map(|log| known.earliest(log));
        let stamp = beginnings.fold(step.stamp.max(known.last_clock_step().stamp.next()), Stamp::max);
        // If this step ends a time in which the clocks were behind, the windows that were moved back to it must return.
        let behind = Some(known.last_clock_jump()).filter(|last| last.undoes(step));
        let mut next = self.next_for_upkeep()?;
        let Histories { clock_steps, logs, .. } = next.histories_mut();
        if clock_steps.len() == CLOCK_STEPS_MAX {
            clock_steps.remove(0);
        }
        clock_steps.push(ClockStep { stamp, ..step });
        let first = if clock_steps.len() == CLOCK_STEPS_MAX { clock_steps[0] } else { ClockStep::default() };
        for log in logs.values_mut() {
            if let LogState::Open { since, wall } = &mut log.state {
                *since = (*since).max(first.stamp);
                if behind.is_some_and(|behind| behind.to == *wall) {
                    *wall = since.wall().max(log.created);
                }
                // A window that has begun while the clocks were ahead must not lie in the future.
                *wall = (*wall).max(first.to).min(step.to);
            }
        }
        Ok(next)
    }
}
