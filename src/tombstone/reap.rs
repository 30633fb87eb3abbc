//! Purges some dead records of one tree: rules 4 and 5 of `src/tombstone/mod.rs`. The first of their home replicas leads.
//!
//! The leader asks each voter once, itself too. A record that a voter lacks is sent to it, and is late there. So it stays until a later
//! pass. The leader deletes its own copies last. If anything fails before that, a later pass starts again from these copies.
//!
//! Invariant: all voters have agreed to each record that is purged.

use std::collections::{BTreeMap, BTreeSet};

use crate::machine::Machine;
use crate::types::ids::NodeId;
use crate::types::time::Mono;

/// What a voter says about one record. Each answer is better than the one before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Verdict {
    /// It has no record, another version, or one that can't be read.
    Lacks,
    /// It has not held the record for a whole probation.
    Late,
    Agrees,
    /// It agrees, and has voted for this version of a `cas` key under the present owners.
    Voted,
}

/// What can happen while a node leads a purge. Records are numbered from 0.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Event {
    Start,
    /// A voter has sent a verdict for each record.
    Judged(NodeId, Vec<Verdict>),
    /// None of this voter's probations covers the records yet.
    NotYet(NodeId),
    /// The fence stands on all voters.
    Fenced,
    /// A voter has purged this many records: those that had not changed.
    Purged(NodeId, usize),
    /// A voter did not answer, or refused to take part.
    Failed(NodeId),
}

/// What the machine asks its driver to do.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Effect {
    /// Ask a voter about all records.
    Ask(NodeId),
    /// Send these records to a voter that lacks them. No answer is needed.
    Push(NodeId, BTreeSet<usize>),
    /// Have a coordinator decide these `cas` records, for a later pass. No answer is needed.
    Settle(BTreeSet<usize>),
    /// End all rounds that may have seen older versions of these `cas` records.
    Fence(BTreeSet<usize>),
    /// Have a voter purge these records.
    Purge(NodeId, BTreeSet<usize>),
    Finish(Outcome),
}

/// How a purge has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Outcome {
    /// All voters have answered, and the leader has purged this many records.
    Purged(usize),
    /// The probation of a voter is not over, so younger records of the tree must wait too.
    TooEarly,
    WaitsFor(NodeId),
}

/// Who takes part in a purge.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Plan {
    pub me: NodeId,
    /// All nodes that own or copy the partition, the leader too.
    pub voters: BTreeSet<NodeId>,
    /// In a `cas` keyspace, the home replicas. A majority of their votes decides a version.
    pub deciders: Option<BTreeSet<NodeId>>,
    pub records: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Phase {
    Asking(BTreeMap<NodeId, Vec<Verdict>>),
    Fencing,
    /// These voters have yet to purge.
    Purging(BTreeSet<NodeId>),
    Over,
}

/// The state machine of the node that leads the purge.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Reap {
    plan: Plan,
    phase: Phase,
    /// The records to purge, once all voters have answered.
    doomed: BTreeSet<usize>,
}

impl Reap {
    pub fn new(plan: Plan) -> Reap {
        Reap { plan, phase: Phase::Asking(BTreeMap::new()), doomed: BTreeSet::new() }
    }

    fn finish(&mut self, outcome: Outcome, effects: &mut Vec<Effect>) {
        self.phase = Phase::Over;
        effects.push(Effect::Finish(outcome));
    }

    fn decide(&mut self, verdicts: &BTreeMap<NodeId, Vec<Verdict>>, effects: &mut Vec<Effect>) {
        let records = || 0..self.plan.records;
        let own = &verdicts[&self.plan.me];
        for (node, theirs) in verdicts {
            let lacking = BTreeSet::from_iter(
                records().filter(|at| theirs[*at] == Verdict::Lacks && own[*at] != Verdict::Lacks),
            );
            if !lacking.is_empty() {
                effects.push(Effect::Push(*node, lacking));
            }
        }
        let is_agreed = |at: &usize| verdicts.values().all(|theirs| theirs[*at] >= Verdict::Agrees);
        let is_decided = |at: &usize| {
            self.plan.deciders.as_ref().is_none_or(|homes| {
                let votes = verdicts
                    .iter()
                    .filter(|(node, theirs)| homes.contains(node) && theirs[*at] == Verdict::Voted);
                2 * votes.count() > homes.len()
            })
        };
        let (doomed, undecided): (BTreeSet<usize>, BTreeSet<usize>) =
            records().filter(is_agreed).partition(is_decided);
        self.doomed = doomed;
        if !undecided.is_empty() {
            effects.push(Effect::Settle(undecided));
        }
        if self.doomed.is_empty() {
            self.finish(Outcome::Purged(0), effects);
        } else if self.plan.deciders.is_some() {
            self.phase = Phase::Fencing;
            effects.push(Effect::Fence(self.doomed.clone()));
        } else {
            self.purge(effects);
        }
    }

    fn purge(&mut self, effects: &mut Vec<Effect>) {
        let mut others = self.plan.voters.clone();
        others.remove(&self.plan.me);
        if others.is_empty() {
            effects.push(Effect::Purge(self.plan.me, self.doomed.clone()));
        }
        effects.extend(others.iter().map(|node| Effect::Purge(*node, self.doomed.clone())));
        self.phase = Phase::Purging(others);
    }
}

impl Machine for Reap {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, _: Mono, event: Event, effects: &mut Vec<Effect>) {
        match (&mut self.phase, event) {
            (Phase::Over, _) => {}
            (_, Event::Start) => effects.extend(self.plan.voters.iter().map(|node| Effect::Ask(*node))),
            (Phase::Asking(verdicts), Event::Judged(node, theirs)) => {
                assert!(
                    self.plan.voters.contains(&node) && theirs.len() == self.plan.records,
                    "this was not asked"
                );
                verdicts.insert(node, theirs);
                if verdicts.len() == self.plan.voters.len() {
                    let verdicts = std::mem::take(verdicts);
                    self.decide(&verdicts, effects);
                }
            }
            (Phase::Fencing, Event::Fenced) => self.purge(effects),
            (Phase::Purging(_), Event::Purged(node, purged)) if node == self.plan.me => {
                self.finish(Outcome::Purged(purged), effects);
            }
            (Phase::Purging(others), Event::Purged(node, _)) => {
                if others.remove(&node) && others.is_empty() {
                    effects.push(Effect::Purge(self.plan.me, self.doomed.clone()));
                }
            }
            (_, Event::NotYet(_)) => self.finish(Outcome::TooEarly, effects),
            // Some voters may have purged the records already. They get them back, and purge them again in a later pass.
            (_, Event::Failed(node)) => self.finish(Outcome::WaitsFor(node), effects),
            (_, Event::Judged(..) | Event::Fenced | Event::Purged(..)) => {}
        }
    }

    fn check_invariants(&self) {
        assert!(
            self.plan.voters.contains(&self.plan.me),
            "a node leads the purge of a tree that it does not have"
        );
        let has_begun = matches!(self.phase, Phase::Fencing | Phase::Purging(_));
        assert!(!has_begun || !self.doomed.is_empty(), "something is purged that nobody has agreed to");
    }
}

#[cfg(test)]
#[path = "reap_model.rs"]
mod model;
