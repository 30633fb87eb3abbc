//! Decides when the cluster's time has made a step (`src/ring/clock_steps.rs`). Each node looks out for that.
//!
//! A running node sees a jump against its monotonic clock. A step back also shows in a date that lies in the future: that of a page,
//! of a window, or of the last step. Those dates survive a restart of all nodes.
//!
//! Only what belongs to the present era counts. So the first node that notes a step ends the matter for all.

use std::time::Duration;

use super::page::Page;
use crate::ring::histories::Histories;
use crate::types::time::{Mono, WallMs, millis};
use crate::version::hlc::Stamp;

/// After a step, a node takes this long to hear the clocks that have caused it. Until then it could undo the step.
const SETTLES_WITHIN: Duration = Duration::from_secs(1);

/// The latest date in the pages that a node has read or written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Dated {
    era: Stamp,
    date: WallMs,
}

impl Dated {
    pub fn include(&mut self, page: &Page) {
        (self.era, self.date) = (self.era, self.date).max((page.era, page.greatest_wall));
    }
}

/// One reading of a node's clocks, while its time is not in doubt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reading {
    pub mono: Mono,
    pub wall: WallMs,
}

#[derive(Debug, Clone, Default)]
pub struct Lookout {
    /// The last reading that was no step, and its era.
    last: Option<(Stamp, Reading)>,
    quiet_until: Mono,
}

impl Lookout {
    /// The time from which the clocks have jumped, if they have and the map does not say so yet.
    pub fn step_from(
        &self,
        histories: &Histories,
        dated: Dated,
        now: Reading,
        tolerance: Duration,
    ) -> Option<WallMs> {
        let begin = histories.last_clock_step();
        if now.mono < self.quiet_until || self.last.is_some_and(|(era, _)| era != begin.stamp) {
            return None;
        }
        let is_well_after = |one: WallMs, other: WallMs| one.0.saturating_sub(other.0) > millis(tolerance);
        let carry =
            |last: Reading| WallMs(last.wall.0.saturating_add(now.mono.micros_since(last.mono) / 1_000));
        let carried = self.last.map(|(_, last)| carry(last));
        if carried.is_some_and(|carried| is_well_after(now.wall, carried)) {
            return carried;
        }
        let of_pages = (dated.era == begin.stamp).then_some(dated.date);
        let of_windows = histories.logs.values().filter_map(|log| histories.earliest_time(log));
        let shown = of_windows.chain(of_pages).chain(carried).fold(begin.to, WallMs::max);
        is_well_after(shown, now.wall).then_some(shown)
    }

    /// Takes a reading that was no step.
    pub fn accept(&mut self, histories: &Histories, now: Reading) {
        let present = histories.last_clock_step().stamp;
        if self.last.is_some_and(|(era, _)| era != present) {
            self.quiet_until = now.mono + SETTLES_WITHIN;
        }
        self.last = Some((present, now));
    }
}
