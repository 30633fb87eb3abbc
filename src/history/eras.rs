//! What the cluster knows about the faults of its clocks. `dating.rs` judges the dates of changes by it.
//!
//! The steps in the cluster map (`src/ring/clock_steps.rs`) divide the stamps into *eras*. An era is *wrong* if the clocks have jumped
//! into it, and later jumped back by about as much. A [`Doubt`] names changes whose coordinators did not know the time.
//!
//! Invariant: a list of doubts has at most one for each era. So it is as short as the list of steps.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ring::histories::ClockStep;
use crate::types::limits::{CLOCK_STEP_MIN, CLOCK_STEPS_MAX};
use crate::types::time::{WallMs, millis};
use crate::version::hlc::Stamp;

/// How long an era can be that is wrong by less than [`CLOCK_STEP_MIN`].
const SMALL_FAULT_MAX: Duration = Duration::from_hours(1);

/// The stamps between two steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Era {
    /// All its fields are 0 before the first step.
    pub begin: ClockStep,
    pub end: Option<ClockStep>,
    pub is_wrong: bool,
}

impl Era {
    /// The oldest first. The present one is never wrong, because nothing could show that yet.
    pub fn all(steps: &[ClockStep]) -> Vec<Era> {
        let begins = [ClockStep::default()].into_iter().chain(steps.iter().copied());
        let ends = steps.iter().copied().map(Some).chain([None]);
        let mut eras =
            Vec::from_iter(begins.zip(ends).map(|(begin, end)| Era { begin, end, is_wrong: false }));
        let mut rest = steps;
        while let Some((last, earlier)) = rest.split_last() {
            let first = undone_by(*last, earlier).unwrap_or(earlier.len());
            for era in &mut eras[first + 1..rest.len()] {
                era.is_wrong = true;
            }
            rest = &earlier[..first];
        }
        // A full list may have lost its oldest steps.
        eras[0].is_wrong = steps.len() >= CLOCK_STEPS_MAX;
        eras
    }

    /// Where a reader looks for a time. If the clocks have skipped it, the reader begins at that jump.
    pub fn for_reader(steps: &[ClockStep], at: WallMs) -> Era {
        let begun = Era::all(steps).into_iter().filter(|era| era.begin.to <= at);
        let has_shown = |era: &Era| era.end.is_none_or(|end| at <= end.from);
        begun.max_by_key(has_shown).expect("the first era begins at 0")
    }

    pub fn is_over_at(self, stamp: Stamp) -> bool {
        self.end.is_some_and(|end| end.stamp < stamp)
    }

    /// Whether the time is in this era, or in a jump ahead that ends it.
    pub fn reaches(self, at: WallMs) -> bool {
        self.begin.to <= at && self.end.is_none_or(|end| at <= end.from.max(end.to))
    }

    /// The first stamp of this era that one of the doubts covers.
    pub fn doubted_from(self, doubts: &[Doubt]) -> Option<Stamp> {
        let own =
            doubts.iter().filter(|doubt| self.begin.stamp < doubt.last && !self.is_over_at(doubt.first));
        own.map(|doubt| doubt.first.max(self.begin.stamp.next())).min()
    }
}

/// The index of the step from which on `last` takes all jumps back.
///
/// A close match is preferred. But half or twice the size counts too, because a step back that comes with a restart seems shorter by
/// the time without power. Small jumps that lie far apart are taken for corrections of a drift, which have nothing to do with each other.
fn undone_by(last: ClockStep, earlier: &[ClockStep]) -> Option<usize> {
    let size = |step: &ClockStep| i128::from(step.to.0) - i128::from(step.from.0);
    let is_small = last.to.0.abs_diff(last.from.0) < millis(CLOCK_STEP_MIN);
    let is_unrelated =
        |step: &ClockStep| is_small && step.to.0.abs_diff(last.from.0) > millis(SMALL_FAULT_MAX);
    let within_one_part_of = |parts: i128| {
        let mut sum = 0;
        earlier.iter().rposition(|step| {
            sum += size(step);
            (sum + size(&last)).abs() * parts < sum.abs().max(size(&last).abs()) && !is_unrelated(step)
        })
    };
    within_one_part_of(10).or_else(|| within_one_part_of(2))
}

/// The least and the greatest stamp of some changes that were dated in doubt. Pages and the manifests of backups store it, from level
/// 15 on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Doubt {
    pub first: Stamp,
    pub last: Stamp,
}

/// Adds a change that was dated in doubt to a list. `steps` may be out of date, which only makes a doubt longer.
pub fn add_doubt(doubts: &mut Vec<Doubt>, stamp: Stamp, steps: &[ClockStep]) {
    let era_of = |stamp: Stamp| steps.partition_point(|step| step.stamp < stamp);
    let shares_era = |doubt: &&mut Doubt| (era_of(doubt.first)..=era_of(doubt.last)).contains(&era_of(stamp));
    match doubts.iter_mut().find(shares_era) {
        Some(doubt) => *doubt = Doubt { first: doubt.first.min(stamp), last: doubt.last.max(stamp) },
        None => doubts.push(Doubt { first: stamp, last: stamp }),
    }
    if steps.len() >= CLOCK_STEPS_MAX {
        doubts.retain(|doubt| era_of(doubt.last) > 0);
    }
}
