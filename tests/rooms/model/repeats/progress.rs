//! Checks that a write can end, and that gets work again. From a given state, no more faults happen, messages arrive in one fixed order, and a timer
//! rings only when no message is on its way.

use quoral::quorum::recall::Memory;
use quoral::version::hlc::Stamp;

use super::cluster::{Clock, Cluster, Flaw, Step};
use super::history::Write;
use super::replica::{Replica, Version};
use super::setup::{Group, Node, Progress, Rule};

/// A put that still runs after so many timers would reach its deadline.
const TIMERS_MAX: usize = 40;
/// How often each replica tries to unhide its version.
const ROUNDS: usize = 2;

impl Cluster {
    /// What goes wrong if the network is calm from now on.
    pub fn flaw_when_calm(&self) -> Option<(Flaw, Vec<Step>)> {
        let progress = self.setup.progress?;
        let mut calm = self.clone();
        if progress == Progress::OfGets {
            calm.unhide_all();
            let is_hidden = calm.present().any(|node| calm.replicas[node].is_hiding());
            let is_stuck = is_hidden && !calm.is_undecidable();
            let flaw = calm.seen_flaw().or(is_stuck.then_some(Flaw::Stuck))?;
            return Some((flaw, calm.trail()));
        }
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

    /// Lets all coordinators die, and all refills end. Then each replica does what `src/node/requests/unhide.rs` does.
    fn unhide_all(&mut self) {
        self.attempts.clear();
        self.returned = None;
        // Each node has its turn as the first one, in different states.
        let mut present: Vec<Node> = self.present().collect();
        let first = self.trail().len() % present.len();
        present.rotate_left(first);
        for node in self.present() {
            for source in self.replicas[node].lacks {
                self.take(Step::Refill(node, source));
            }
        }
        // The write-back of a client's get may be the first copy that a replica hides.
        if let Some(group) = self.quorums().into_iter().find(|group| self.can_read(*group)) {
            self.take(Step::Get(group));
        }
        for node in present.repeat(ROUNDS) {
            if self.replicas[node].is_hiding() && self.setup.keeps(Rule::NewestIsSpread) {
                self.spread_newest();
            }
            if self.replicas[node].is_hiding() {
                self.get_or_rescue(node);
            }
        }
    }

    fn newest(&self) -> Option<Version> {
        self.present().filter_map(|node| self.replicas[node].record).max()
    }

    fn spread_newest(&mut self) {
        let newest = self.newest();
        let Some(place) = self.stored.iter().position(|version| Some(*version) == newest) else { return };
        for node in self.present() {
            if self.replicas[node].record < newest {
                self.take(Step::Copy(node, place));
            }
        }
    }

    fn get_or_rescue(&mut self, node: Node) {
        if let Some(group) = self.quorums().into_iter().find(|group| self.can_read(*group)) {
            self.take(Step::Get(group));
            if self.can_unhide(node) {
                self.take(Step::Unhide(node));
            }
        } else if self.setup.keeps(Rule::HiddenIsRescued) {
            self.take(Step::Rescue(node, Clock::Behind));
            self.run_out();
            let index = self.attempts.len() - 1;
            if self.can_uncover(index) && self.setup.keeps(Rule::FinalStampIsUncovered) {
                self.take(Step::Uncover(index));
            }
        }
    }

    fn present_with(&self, test: impl Fn(&Replica) -> bool) -> Group {
        self.present().filter(|node| test(&self.replicas[*node])).fold(Group::NONE, Group::with)
    }

    /// Whether the caveats of `src/quorum/rescue.rs` apply: an owner is away or has no past, and the others are no majority that has counted
    /// either nothing or the newest version. If all owners are there and remember `W`, there is no excuse.
    fn is_undecidable(&self) -> bool {
        let id = Write::W as usize;
        let trusted = self.present_with(|replica| replica.memory[id] == Memory::Whole);
        let counting = |stamp: Option<Stamp>| self.present_with(|replica| replica.known[id].counted == stamp);
        let (first, second) = self.lists();
        let agree_on = |stamp| Group(counting(stamp).0 & trusted.0).is_majority_of(first);
        let can_keep = agree_on(self.newest().map(|version| version.stamp));
        let can_replace = agree_on(None) && second.is_none_or(|second| counting(None).is_majority_of(second));
        trusted != self.owners() && !can_keep && !can_replace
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
