//! Finds the stamp that stands for a time, or says that none does.
//!
//! **The rule: a time is placed between the last sure date up to it and the first sure date after it, in the order of the stamps. It is
//! refused if anything unsure lies between these two, or if they are not in that order.**
//!
//! Changes have dates, and so have the two sides of each step of the clocks (`eras.rs`). These things are *unsure*:
//! 1. A change whose coordinator was in doubt about the time, and all later ones up to the next step. A node notes that step when it knows
//!    the time again. A sure change with a greater stamp can't end the doubt, because it may come from the other side of a partition.
//! 2. All of a wrong era.
//! 3. A change whose date lies in the future of a later step, or of the present.
//! 4. A jump ahead over the time, unless a sure date lies within that jump. Then only a node whose machine was paused has seen it.
//!
//! A time is also refused if the clocks have shown it during a fault of kind 2 or 3, because the user may have read it from them.
//!
//! **The bound.** Sure dates are off by half of the allowed skew at most, and the order may be broken by the other half, the *slack*. So
//! a cut has each change that was made more than the skew before the time, and none that was made more than the skew after it.
//!
//! Caveats:
//! - A time on which the clocks agree counts as right until a later step shows otherwise. So if most clocks are wrong, or the only one is,
//!   the fault must begin and end while a node runs. Otherwise its dates may count as sure. So may those of a fault of a few
//!   seconds that lasts for over an hour.
//! - While stamps are ahead of the time, they keep the order of changes only among nodes that hear each other. And a transaction that is
//!   released late then counts for the time of its release.

use std::time::Duration;

use super::cut::stamp_at;
use super::eras::{Doubt, Era};
use super::page::Page;
use super::search::Goal;
use crate::canary::{self, Canary};
use crate::ring::histories::ClockStep;
use crate::types::time::{WallMs, millis};
use crate::version::hlc::Stamp;

/// What is known about the clocks, besides the dates of the changes.
#[derive(Debug, Clone, Copy)]
pub struct ClockFacts<'a> {
    pub steps: &'a [ClockStep],
    /// Those of all keyspaces that are restored together.
    pub doubts: &'a [Doubt],
    /// The setting `clock.max_skew_ms`.
    pub skew: Duration,
    /// All changes were made by this time.
    pub now: WallMs,
}

impl ClockFacts<'_> {
    pub fn slack_ms(&self) -> u64 {
        millis(self.skew) / 2
    }
}

/// Why a time is not sure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    #[error("the cluster can't tell which changes came before that time")]
    Unknown,
    #[error("the cluster's time has jumped over that time")]
    Skipped,
    #[error("the cluster's clocks have shown that time twice")]
    Twice,
}

/// A time that is refused, and the next ones that are worth a try. `placing.rs` tries them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unsure {
    pub fault: Fault,
    pub earlier: WallMs,
    /// `None` if the fault has not ended.
    pub later: Option<WallMs>,
}

/// An era, and what is unsure in it.
#[derive(Debug, Clone)]
struct Evidence {
    era: Era,
    /// Kind 1 begins at this stamp.
    doubted_from: Option<Stamp>,
    /// A later date is of kind 3.
    over_by: WallMs,
    /// The least stamp and the earliest date among its changes of kind 2 or 3.
    misdated_from: Option<Stamp>,
    first_wrong_date: Option<WallMs>,
}

impl Evidence {
    fn believes(&self, date: WallMs) -> bool {
        !self.era.is_wrong && date <= self.over_by
    }

    /// From this stamp to its end, the era counts as unsure.
    fn unsure_from(&self) -> Option<Stamp> {
        if self.era.is_wrong {
            return Some(self.era.begin.stamp.next());
        }
        self.doubted_from.into_iter().chain(self.misdated_from).min()
    }
}

/// Judges one time. It takes changes in any order, and more than once. It needs either all of them, or the pages at its
/// [`Dating::goals`].
#[derive(Debug, Clone)]
pub struct Dating {
    at: WallMs,
    slack_ms: u64,
    /// The oldest era first.
    evidence: Vec<Evidence>,
    /// The greatest stamp and the latest date among the sure changes up to the time.
    reached: Stamp,
    latest: WallMs,
    /// The first sure change after the time.
    next: Option<(Stamp, WallMs)>,
    /// The cut must have this stamp, and must stay below that one. Only dates beyond the slack count for these.
    needed: Stamp,
    barred: Option<Stamp>,
}

fn lower<T: Ord>(least: &mut Option<T>, value: T) {
    *least = least.take().into_iter().chain([value]).min();
}

fn plus(time: WallMs, ms: u64) -> WallMs {
    WallMs(time.0.saturating_add(ms))
}

impl Dating {
    pub fn new(at: WallMs, facts: ClockFacts<'_>) -> Dating {
        let slack_ms = facts.slack_ms();
        let doubts: &[Doubt] = if canary::is_on(Canary::DoubtedDateCounts) { &[] } else { facts.doubts };
        let mut evidence = Vec::new();
        let mut over_by = plus(facts.now, millis(facts.skew));
        for mut era in Era::all(facts.steps).into_iter().rev() {
            era.is_wrong &= !canary::is_on(Canary::WrongEraCounts);
            let doubted_from = era.doubted_from(doubts);
            evidence.push(Evidence {
                era,
                doubted_from,
                over_by,
                misdated_from: None,
                first_wrong_date: None,
            });
            if !era.is_wrong {
                over_by = over_by.min(plus(era.begin.to, slack_ms));
            }
        }
        evidence.reverse();
        let none = Stamp::default();
        let mut dating = Dating {
            at,
            slack_ms,
            evidence,
            reached: none,
            latest: WallMs(0),
            next: None,
            needed: none,
            barred: None,
        };
        dating.see_steps();
        dating
    }

    /// The stamps above a step come after both its dates. Those up to it come before the date at which it was noted.
    fn see_steps(&mut self) {
        for pair in self.evidence.windows(2) {
            let (before, after) = (&pair[0], &pair[1]);
            let ClockStep { stamp, from, to } = after.era.begin;
            if after.believes(to) && to <= self.at {
                self.reached = stamp;
                self.needed = stamp;
                self.latest = self.latest.max(to);
            } else if after.believes(to) || (before.believes(from) && self.at <= from) {
                // A step does not prove that the clocks have shown a time, so it gets the date 0, which lies within no jump. The first
                // change after the step can have the same stamp, and with this date the step still sorts before that change.
                lower(&mut self.next, (stamp.next(), WallMs(0)));
                lower(&mut self.barred, stamp.next());
            }
        }
    }

    /// Takes one change.
    pub fn see(&mut self, date: WallMs, stamp: Stamp) {
        // A stamp is never behind the clock that it was drawn from. So this changes only the date of a transaction that was released late.
        let date = date.min(stamp.wall());
        let index = self.evidence.partition_point(|evidence| evidence.era.is_over_at(stamp));
        let evidence = &mut self.evidence[index];
        if evidence.doubted_from.is_some_and(|first| first <= stamp) {
            return;
        }
        if !evidence.believes(date) {
            lower(&mut evidence.misdated_from, stamp);
            lower(&mut evidence.first_wrong_date, date);
        } else if date <= self.at {
            self.reached = self.reached.max(stamp);
            self.latest = self.latest.max(date);
            if plus(date, self.slack_ms) <= self.at {
                self.needed = self.needed.max(stamp);
            }
        } else {
            lower(&mut self.next, (stamp, date));
            if date > plus(self.at, self.slack_ms) {
                lower(&mut self.barred, stamp);
            }
        }
    }

    /// Takes the beginning of a window. If the first change in it is in doubt, no other date before that change is sure.
    pub fn see_beginning(&mut self, date: WallMs, stamp: Stamp) {
        if self.evidence.iter().any(|evidence| evidence.doubted_from.is_some()) {
            self.see(date, stamp);
        }
    }

    /// Takes the changes of a page. A page that comes before a goal also stands for all earlier ones.
    pub fn see_page(&mut self, page: &Page, is_before: Option<Goal>) {
        for (_, change) in &page.changes {
            self.see(change.date.wall(), change.new.stamp);
        }
        // The greatest date of a page says nothing about the changes of other eras.
        if matches!(is_before, Some(Goal::Beyond { era, .. }) if era == page.era && era < page.greatest_stamp)
        {
            self.see(page.greatest_wall, page.greatest_stamp);
        }
    }

    /// The places in each shard at which the dates pass `time`, or stop to be sure. The pages on both sides of each are needed.
    pub fn goals(&self, time: WallMs) -> Vec<Goal> {
        let goal = |Evidence { era, doubted_from, .. }: &Evidence| {
            let first_beyond = doubted_from.or(era.end.map(|end| end.stamp.next()));
            Goal::Beyond { era: era.begin.stamp, wall: time, stamp: first_beyond.unwrap_or(Stamp(u64::MAX)) }
        };
        self.evidence.iter().filter(|evidence| evidence.era.reaches(self.at)).map(goal).collect()
    }

    /// The further times whose goals are needed, once those of the time itself were seen. There are none unless stamps were ahead of the
    /// time, because the cut then has no change with a date beyond the slack. They may also have been ahead before a jump ahead was noted.
    pub fn further_times(&self) -> Vec<WallMs> {
        let last = plus(self.at, self.slack_ms);
        let ends_in_jump_ahead = |Evidence { era, .. }: &Evidence| {
            era.reaches(self.at) && era.end.is_some_and(|end| end.from < end.to)
        };
        if self.reached.wall() <= last && !self.evidence.iter().any(ends_in_jump_ahead) {
            return Vec::new();
        }
        vec![WallMs(self.at.0.saturating_sub(self.slack_ms)), last]
    }

    /// The greatest stamp that a restore to the time has.
    pub fn cut(&self) -> Result<Stamp, Unsure> {
        let mut barred = self.barred;
        for evidence in &self.evidence {
            self.check_shown_once(evidence)?;
            if evidence.era.end.is_some_and(|end| end.stamp <= self.needed) {
                continue;
            }
            if self.is_skipped(evidence.era) {
                return Err(self.between_sure_dates(Fault::Skipped));
            }
            let Some(first) = evidence.unsure_from() else { continue };
            let follows_next = self.next.is_some_and(|(next, _)| next <= first);
            let follows_latest = self.reached < first && self.at <= plus(self.latest, self.slack_ms);
            if !follows_next && !follows_latest {
                return Err(self.between_sure_dates(Fault::Unknown));
            }
            lower(&mut barred, first);
        }
        let most = barred.map_or(Stamp(u64::MAX), |barred| Stamp(barred.0.saturating_sub(1)));
        if most < self.needed {
            return Err(Unsure { fault: Fault::Unknown, earlier: self.at, later: Some(self.at) });
        }
        Ok(stamp_at(self.at, self.reached).min(most))
    }

    fn check_shown_once(&self, evidence: &Evidence) -> Result<(), Unsure> {
        let (Some(mut first), Some(end)) = (evidence.first_wrong_date, evidence.era.end) else {
            return Ok(());
        };
        let mut last = end.from;
        // When the clocks jump ahead, say from 10:00 to 12:00, they don't all jump at the same moment. A node whose clock is still
        // right can then make a change with the date 09:59, but with a stamp from after the jump.
        if let Some(jump) = self.last_jump_before(evidence.era)
            && jump.from < jump.to
        {
            let skew_ms = 2 * self.slack_ms;
            let jump_begins = plus(jump.from, skew_ms);
            if self.at <= jump_begins {
                // A restore to a time between 09:59 and 10:00 would miss that change, so these times are refused.
                last = last.min(jump_begins);
            } else {
                // No clock has shown the times between 10:00 and 12:00. They can be restored when they have really passed.
                first = first.max(WallMs(jump.to.0.saturating_sub(skew_ms)));
            }
        }
        if (first..=last).contains(&self.at) {
            let earlier = WallMs(first.0.saturating_sub(1));
            return Err(Unsure { fault: Fault::Twice, earlier, later: Some(plus(last, 1)) });
        }
        Ok(())
    }

    /// The last step that has changed the time, at the beginning of this era or earlier. Some steps change no time: they only note
    /// that the nodes agree on the time again.
    fn last_jump_before(&self, era: Era) -> Option<ClockStep> {
        let steps = self.evidence.iter().map(|evidence| evidence.era.begin);
        steps.rev().find(|step| step.stamp <= era.begin.stamp && step.from != step.to)
    }

    /// Kind 4, for the step that ends this era.
    fn is_skipped(&self, era: Era) -> bool {
        let Some(ClockStep { from, to, .. }) = era.end else { return false };
        let is_within = |date: WallMs| plus(from, self.slack_ms) < date && plus(date, self.slack_ms) < to;
        let was_shown = is_within(self.latest) || self.next.is_some_and(|(_, date)| is_within(date));
        !era.is_wrong && from < self.at && self.at < to && !was_shown
    }

    /// Refuses the time, and suggests the sure dates on both sides of it.
    fn between_sure_dates(&self, fault: Fault) -> Unsure {
        let sure_end =
            |evidence: &Evidence| Some(evidence.era.end?.from).filter(|from| evidence.believes(*from));
        let sure_begin =
            |evidence: &Evidence| Some(evidence.era.begin.to).filter(|to| evidence.believes(*to));
        let earlier = self.evidence.iter().filter_map(sure_end).filter(|from| *from < self.at);
        let later = self.evidence.iter().filter_map(sure_begin).filter(|to| *to > self.at);
        Unsure { fault, earlier: earlier.fold(self.latest, WallMs::max), later: later.min() }
    }
}
