//! Decides when the cluster's time has made a step (`src/ring/clock_steps.rs`), and whether a new date is sure. Each node looks out for
//! that.
//!
//! A running node sees a jump against its monotonic clock. A step back also shows in a date that lies in the future: that of a page,
//! of a window, or of the last step. Those dates survive a restart of all nodes. So do the doubts in the pages. A node that knows the time
//! ends them with a step that is no jump.
//!
//! Invariants:
//! 1. Only what belongs to the present era counts. So the first node that notes a step ends the matter for all.
//! 2. From a jump until its step is noted, dates are in doubt. Otherwise they would count for the era before the jump.

use std::time::Duration;

use super::page::Page;
use crate::ring::histories::Histories;
use crate::types::limits::{CLOCK_SKEW_DEFAULT, CLOCK_STEP_MIN};
use crate::types::time::{Mono, WallMs, WallRange, millis};
use crate::version::hlc::Stamp;

/// After a jump, a node takes this long to hear the clocks that have caused it. Until then it could undo the step. After its start, it
/// takes as long to read the dates of the last pages.
const SETTLES_WITHIN: Duration = Duration::from_secs(1);

/// What the pages say that a node has read or written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Dated {
    era: Stamp,
    /// The latest date of that era.
    date: WallMs,
    /// The greatest stamp of a change that was dated in doubt.
    pub doubted: Stamp,
}

impl Dated {
    pub fn include(&mut self, page: &Page) {
        // The greatest date of an era with a doubt may be wrong. It would show a step back that the clocks have not made.
        if page.doubts.iter().all(|doubt| doubt.last <= page.era) {
            (self.era, self.date) = (self.era, self.date).max((page.era, page.greatest_wall));
        }
        self.doubted = page.doubts.iter().map(|doubt| doubt.last).fold(self.doubted, Stamp::max);
    }
}

/// One reading of a node's clocks, while its time is not in doubt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reading {
    pub mono: Mono,
    pub wall: WallMs,
}

impl Reading {
    /// `None` while the time is in doubt.
    pub fn of(wall: WallRange, mono: Mono) -> Option<Reading> {
        (wall.earliest == wall.latest).then_some(Reading { mono, wall: wall.believed })
    }
}

/// What a reading means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sight {
    /// Pass it to [`Lookout::accept`].
    Steady,
    /// The time has jumped, but it is too soon after the last step to note that.
    Unsettled,
    /// Note a step from this time to that of the reading.
    Step(WallMs),
}

#[derive(Debug, Clone)]
pub struct Lookout {
    /// A smaller jump is no step. It is the allowed skew, but at least the default, because the nodes can't compare their clocks much better.
    tolerance_ms: u64,
    /// The last steady reading, and the stamp of the last jump that the map had then.
    last: Option<(Stamp, Reading)>,
    first_accepted: Option<Mono>,
    quiet_until: Mono,
    /// The greatest stamp in doubt that it has heard of, and when a step may end that doubt.
    doubt: (Stamp, Mono),
}

/// Dates of other nodes and stamps may be somewhat ahead without any fault.
fn is_well_after(one: WallMs, other: WallMs, tolerance_ms: u64) -> bool {
    one.0.saturating_sub(other.0) > millis(CLOCK_STEP_MIN).max(2 * tolerance_ms)
}

impl Lookout {
    pub fn new(skew: Duration) -> Lookout {
        let tolerance_ms = millis(skew.max(CLOCK_SKEW_DEFAULT));
        Lookout {
            tolerance_ms,
            last: None,
            first_accepted: None,
            quiet_until: Mono(0),
            doubt: (Stamp(0), Mono(0)),
        }
    }

    /// A doubt is ended only when it has stopped growing. Otherwise each look would use up one of the steps that the map can keep.
    pub fn follow_doubts(&mut self, dated: Dated, now: Mono) {
        if dated.doubted > self.doubt.0 {
            self.doubt = (dated.doubted, now + SETTLES_WITHIN);
        }
    }

    /// The time that the clocks would show if they had not jumped since the last steady reading. `None` unless they have.
    fn jumped_from(&self, now: Reading) -> Option<WallMs> {
        let (_, last) = self.last?;
        let carried = WallMs(last.wall.0.saturating_add(now.mono.micros_since(last.mono) / 1_000));
        (carried.0.abs_diff(now.wall.0) > self.tolerance_ms).then_some(carried)
    }

    /// Whether a change with this time and this stamp gets a sure date.
    pub fn vouches_for(&self, wall: WallRange, mono: Mono, stamp: Stamp) -> bool {
        let Some(now) = Reading::of(wall, mono) else { return false };
        // Right after a start, only the stamps can show that the clocks were set back meanwhile.
        let has_just_begun = self.first_accepted.is_none_or(|first| mono < first + SETTLES_WITHIN);
        let may_be_behind = has_just_begun && is_well_after(stamp.wall(), now.wall, self.tolerance_ms);
        !may_be_behind && self.jumped_from(now).is_none()
    }

    pub fn look(&self, histories: &Histories, dated: Dated, now: Reading) -> Sight {
        let jump = histories.last_clock_jump();
        if self.last.is_some_and(|(known, _)| known != jump.stamp) {
            return Sight::Steady;
        }
        let jumped_from = self.jumped_from(now);
        if now.mono < self.quiet_until {
            let follows_jump = now.wall.0.abs_diff(jump.to.0) <= millis(CLOCK_STEP_MIN);
            return if jumped_from.is_none() || follows_jump { Sight::Steady } else { Sight::Unsettled };
        }
        if let Some(from) = jumped_from {
            return Sight::Step(from);
        }
        let begin = histories.last_clock_step();
        let of_pages = (dated.era == begin.stamp).then_some(dated.date);
        let of_windows = histories.logs.values().filter_map(|log| histories.earliest_time(log));
        let shown = of_windows.chain(of_pages).fold(begin.to, WallMs::max);
        if is_well_after(shown, now.wall, self.tolerance_ms) {
            Sight::Step(shown)
        } else if dated.doubted > begin.stamp && now.mono >= self.doubt.1 {
            Sight::Step(now.wall)
        } else {
            Sight::Steady
        }
    }

    /// Takes a steady reading.
    pub fn accept(&mut self, histories: &Histories, now: Reading) {
        let jump = histories.last_clock_jump().stamp;
        if self.last.is_some_and(|(known, _)| known != jump) {
            self.quiet_until = now.mono + SETTLES_WITHIN;
        }
        self.first_accepted.get_or_insert(now.mono);
        self.last = Some((jump, now));
    }
}
