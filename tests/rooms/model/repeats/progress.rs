//! Checks that a write can end. From a given state, no more faults happen, messages arrive in one fixed order, and a timer
//! rings only when no message is on its way.

use super::cluster::{Clock, Cluster, Flaw, Step};
use super::history::Write;
use super::setup::Progress;

/// A put that still runs after so many timers would reach its deadline.
const TIMERS_MAX: usize = 40;

impl Cluster {
    /// What goes wrong if the network is calm from now on.
    pub fn flaw_when_calm(&self) -> Option<(Flaw, Vec<Step>)> {
        let progress = self.setup.progress?;
        let mut calm = self.clone();
        if progress == Progress::AfterDeaths {
            calm.attempts.clear();
        }
        calm.run_out();
        if progress != Progress::OfEachPut {
            // Each node has its turn as the coordinator, in different states.
            let present: Vec<_> = calm.present().collect();
            calm.take(Step::Begin(Write::W, present[self.trail().len() % present.len()], Clock::Behind));
            calm.run_out();
        }
        let must_succeed = if progress == Progress::OfEachPut { 0 } else { calm.attempts.len() - 1 };
        let have_succeeded = calm.attempts[must_succeed..].iter().all(|attempt| attempt.has_succeeded);
        let can_get = calm.quorums().into_iter().any(|group| calm.can_read(group));
        let is_stuck = !have_succeeded || !can_get;
        let flaw = calm.seen_flaw().or(is_stuck.then_some(Flaw::Stuck))?;
        Some((flaw, calm.trail()))
    }

    /// Runs all attempts to their ends.
    fn run_out(&mut self) {
        for _ in 0..TIMERS_MAX {
            while let Some(step) = self.next_message() {
                self.take(step);
            }
            let is_armed = |index: &usize| {
                self.attempts[*index].running.as_ref().is_some_and(|put| put.is_patience_armed)
            };
            let Some(index) = (0..self.attempts.len()).find(is_armed) else { break };
            self.take(Step::Patience(index));
        }
        for index in 0..self.attempts.len() {
            if self.attempts[index].repeats.is_none() {
                continue;
            }
            for group in self.quorums() {
                if self.attempts[index].repeats.is_some() && self.can_repeat(group) {
                    self.take(Step::Repeat(index, group));
                }
            }
        }
    }

    fn next_message(&self) -> Option<Step> {
        self.attempts.iter().enumerate().find_map(|(index, attempt)| {
            if attempt.running.as_ref().is_some_and(|running| !running.votes.is_empty()) {
                return Some(Step::Hear(index, 0));
            }
            attempt.offers.first().map(|(to, _)| Step::Deliver(index, *to))
        })
    }
}
