//! Finds the stamp that stands for a time, or says why none does.
//!
//! That is the greatest stamp of the changes that are dated up to the time. After clocks were ahead, stamps stay ahead, and only
//! the dates can tell. But dates compare only within one era (`src/ring/clock_steps.rs`). So a time is placed in the last era in
//! which the clocks have shown it.
//!
//! A jump ahead is missing from the steps if it came with a restart of all nodes, because it then looks like time without power. So
//! an earlier era often seems to have shown the time too. That counts only if the era has a date to prove it.
//!
//! Caveats:
//! - A jump within the tolerance is no step, and can move a restore by as much.
//! - If no running node has seen the clocks go wrong, or become right after they were behind, a time that they have shown during the
//!   fault may count as right. So may a time between a jump ahead and a step back of a very different size.

use std::time::Duration;

use super::cut::stamp_at;
use crate::ring::histories::ClockStep;
use crate::types::limits::CLOCK_STEPS_MAX;
use crate::types::time::{WallMs, millis};
use crate::version::hlc::Stamp;

/// Why a time can't be placed. The text goes on after "but".
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Doubt {
    #[error(
        "a clock was wrong: the cluster's time has jumped from {} to {}, and your time can't be placed. \
         Choose a time before the fault, or after the clocks were set right",
        .0.from.utc(), .0.to.utc()
    )]
    Jump(ClockStep),
    #[error(
        "a clock was wrong: the cluster's time was set back from {} to {}, and has shown your time twice. \
         Choose an earlier or a later time",
        .0.from.utc(), .0.to.utc()
    )]
    Twice(ClockStep),
    #[error(
        "a clock was wrong: a change that is dated {} may have come before your time. \
         Choose a time before the last change with a right date, or after the clocks were set right",
        .0.utc()
    )]
    Misdated(WallMs),
}

/// The stamps between two steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Era {
    /// All its fields are 0 before the first step.
    pub begin: ClockStep,
    pub end: Option<ClockStep>,
}

impl Era {
    fn has(self, stamp: Stamp) -> bool {
        self.begin.stamp < stamp && !self.is_over_at(stamp)
    }

    pub fn is_over_at(self, stamp: Stamp) -> bool {
        self.end.is_some_and(|end| end.stamp < stamp)
    }

    /// The oldest first.
    fn all(steps: &[ClockStep]) -> impl Iterator<Item = Era> {
        let begins = [ClockStep::default()].into_iter().chain(steps.iter().copied());
        let ends = steps.iter().copied().map(Some).chain([None]);
        begins.zip(ends).map(|(begin, end)| Era { begin, end })
    }

    fn may_have_shown(self, at: WallMs) -> bool {
        self.begin.to <= at && self.end.is_none_or(|end| at <= end.from)
    }

    /// Whether the time is in this era, or in a jump ahead that ends it.
    fn reaches(self, at: WallMs) -> bool {
        self.may_have_shown(at) || (self.begin.to <= at && self.end.is_some_and(|end| at < end.to))
    }

    /// Where a reader looks for a time. If the clocks have skipped it, the reader begins at that jump.
    pub fn for_reader(steps: &[ClockStep], at: WallMs) -> Era {
        let begun = Era::all(steps).filter(|era| era.begin.to <= at);
        begun.max_by_key(|era| era.may_have_shown(at)).expect("the first era begins at 0")
    }
}

/// What the changes of one era say about the time.
#[derive(Debug, Clone)]
struct Evidence {
    era: Era,
    /// The greatest stamp and the latest date of the changes up to the time.
    reached: Stamp,
    latest: WallMs,
    /// The first change after the time, and the first one that is later by more than the tolerance.
    next: Option<(Stamp, WallMs)>,
    far: Option<(Stamp, WallMs)>,
}

/// Takes changes in any order. Of each shard in each of its [`Dating::eras`], it needs the first page with a later date, and a
/// summary of the pages before that.
#[derive(Debug, Clone)]
pub struct Dating {
    at: WallMs,
    steps: Vec<ClockStep>,
    tolerance_ms: u64,
    evidence: Vec<Evidence>,
}

impl Dating {
    /// Right clocks differ by less than `tolerance`.
    pub fn new(at: WallMs, steps: &[ClockStep], tolerance: Duration) -> Dating {
        let begin = |era: Era| Evidence {
            era,
            reached: era.begin.stamp,
            latest: era.begin.to,
            next: None,
            far: None,
        };
        // A full list may have lost its oldest steps, so the era before its first step can't be trusted.
        let known = Era::all(steps).skip(usize::from(steps.len() >= CLOCK_STEPS_MAX));
        let evidence = known.filter(|era| era.reaches(at)).map(begin).collect();
        Dating { at, steps: steps.to_vec(), tolerance_ms: millis(tolerance), evidence }
    }

    pub fn eras(&self) -> Vec<Era> {
        self.evidence.iter().map(|evidence| evidence.era).collect()
    }

    /// Takes one change.
    pub fn see(&mut self, date: WallMs, stamp: Stamp) {
        let is_far = self.is_well_after(date, self.at);
        let Some(evidence) = self.evidence.iter_mut().find(|evidence| evidence.era.has(stamp)) else {
            return;
        };
        let first = |known: Option<(Stamp, WallMs)>| known.into_iter().chain([(stamp, date)]).min();
        if date <= self.at {
            evidence.reached = evidence.reached.max(stamp);
            evidence.latest = evidence.latest.max(date);
        } else if stamp > stamp_at(self.at, Stamp::default()) {
            evidence.next = first(evidence.next);
            if is_far {
                evidence.far = first(evidence.far);
            }
        }
    }

    fn is_well_after(&self, date: WallMs, other: WallMs) -> bool {
        date.0.saturating_sub(other.0) > self.tolerance_ms
    }

    /// A node whose machine was paused notes a jump that the others have not made. Their dates within it show that.
    fn has_shown(&self, Evidence { era, latest, next, .. }: &Evidence) -> bool {
        let margin_ms = self.tolerance_ms / 4;
        let is_skipped = |date: WallMs| {
            era.end.is_some_and(|end| {
                date.0.saturating_sub(end.from.0).min(end.to.0.saturating_sub(date.0)) > margin_ms
            })
        };
        era.may_have_shown(self.at) || is_skipped(*latest) || next.is_some_and(|(_, date)| is_skipped(date))
    }

    /// The cut. No change that was seen has a right date after `now`.
    pub fn cut(&self, now: WallMs) -> Result<Stamp, Doubt> {
        let mut earlier = Vec::from_iter(self.evidence.iter().filter(|evidence| self.has_shown(evidence)));
        let Some(Evidence { era, reached, next, far, .. }) = earlier.pop() else {
            let passes = |step: &&ClockStep| step.from < self.at && self.at < step.to;
            let step = self.steps.iter().rfind(passes).or(self.steps.last());
            return Err(Doubt::Jump(step.copied().unwrap_or_default()));
        };
        if earlier.iter().any(|other| self.is_well_after(other.latest, era.begin.to)) {
            return Err(Doubt::Twice(era.begin));
        }
        // The clocks were ahead during this whole era, so they showed the wanted time too early.
        if era.end.is_some_and(|end| end.undoes(era.begin) && self.at < end.to) {
            return Err(Doubt::Jump(era.begin));
        }
        let later_steps = self.steps.iter().filter(|step| step.stamp > era.begin.stamp);
        let over_by = later_steps.map(|step| step.to).filter(|to| *to > self.at).fold(now, WallMs::min);
        let is_ahead = |(_, date): &(Stamp, WallMs)| self.is_well_after(*date, over_by);
        let is_overtaken = |(stamp, _): &(Stamp, WallMs)| stamp < reached;
        if let Some((_, date)) = next.filter(is_ahead).or(far.filter(is_overtaken)) {
            return Err(Doubt::Misdated(date));
        }
        let cut = stamp_at(self.at, *reached);
        Ok(era.end.map_or(cut, |end| cut.min(end.stamp)))
    }
}
