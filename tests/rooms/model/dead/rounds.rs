//! Drives the autopilot of each node, and votes on the cluster map.
//!
//! A proposal may fail after the voters have accepted it. It then wins against the next one.

use std::sync::Arc;

use quoral::machine::Machine as _;
use quoral::ring::automatic::autopilot::{Effect, Event, Look, Outcome};
use quoral::ring::automatic::dead::Step;
use quoral::ring::layout::ClusterMap;
use quoral::ring::transition::staging::{ClusterEdit, OwnEdit};
use quoral::types::ids::NodeId;
use rand::RngExt as _;

use super::{Flaw, World};

impl World {
    pub(super) fn reaches_majority(&self, me: NodeId) -> bool {
        2 * self.map.voters().filter(|voter| self.reaches(me, *voter)).count() > self.map.voters().count()
    }

    /// Returns whether `next` has won.
    pub(super) fn decide(&mut self, next: ClusterMap) -> bool {
        let accepted = self.accepted.take();
        let has_won = accepted.is_none();
        self.doubter = None;
        self.map = Arc::new(accepted.unwrap_or(next));
        has_won
    }

    /// The edit of a person or a newcomer, who try again later if it fails.
    pub(super) fn edit(&mut self, edit: &ClusterEdit) {
        if let Ok(Some(next)) = self.map.edited(edit, None) {
            self.decide(next);
        }
    }

    fn propose(&mut self, me: NodeId, edit: &ClusterEdit) -> Result<Outcome, Flaw> {
        let Some(next) = self.map.edited(edit, None).map_err(|_| Flaw::Refused)? else {
            return Ok(Outcome::Made);
        };
        let step = match edit {
            ClusterEdit::Own(OwnEdit::Remove(node, _, along)) => {
                let step = Step::Remove(along.clone());
                self.give_up(*node, &step)?;
                Some(step)
            }
            ClusterEdit::Own(OwnEdit::Abort) => Some(Step::Abort),
            ClusterEdit::Own(OwnEdit::Refilled(..)) => Some(Step::Refill),
            _ => None,
        };
        if !self.reaches_majority(me) {
            return Ok(Outcome::InDoubt(self.map.version));
        }
        self.steps.extend(step);
        if !self.is_calm && self.rng.random_bool(0.2) {
            self.accepted.get_or_insert(next);
            self.doubter = Some(me);
            return Ok(Outcome::InDoubt(self.map.version));
        }
        Ok(if self.decide(next) { Outcome::Made } else { Outcome::Refused })
    }

    fn run_hook(&mut self, dead: NodeId) -> Result<Result<(), String>, Flaw> {
        let is_member = self.map.member(dead).is_some();
        if is_member {
            self.give_up(dead, &Step::Refill)?;
        }
        if !self.is_calm && self.rng.random_bool(0.6) {
            return Ok(Err("no machine is free".into()));
        }
        self.empty_disk(dead);
        let back = self.now + 3;
        self.node(dead).starts = back;
        self.node(dead).is_refilled_until = if is_member { back + 5 } else { 0 };
        Ok(Ok(()))
    }

    pub(super) fn round(&mut self, me: NodeId) -> Result<(), Flaw> {
        let mut event = Some(Event::Look(Look {
            map: self.map.clone(),
            leads: self.map.voters().find(|voter| self.reaches(me, *voter)) == Some(me),
            misses_a_node: !self.nodes[&me].absences.is_empty(),
            random: self.rng.random(),
        }));
        let mut must_propose = self.doubter == Some(me);
        while let Some(next) = event.take() {
            let (now, mut effects) = (self.mono(), Vec::new());
            self.node(me).autopilot.checked_step(now, next, &mut effects);
            for effect in effects {
                match effect {
                    Effect::Show(verdicts) => self.node(me).verdicts = Some(verdicts),
                    Effect::GatherFacts => event = Some(Event::Facts(Box::new(self.facts(me)))),
                    Effect::Propose { edit, .. } => {
                        must_propose = false;
                        event = Some(Event::Proposed(self.propose(me, &edit)?));
                    }
                    Effect::RunHook { node, .. } => event = Some(Event::HookEnded(self.run_hook(node)?)),
                    Effect::NoteDoubt(_) | Effect::NoteHookFailure { .. } | Effect::Pause(_) => {}
                }
            }
        }
        if must_propose { Err(Flaw::OpenVote) } else { Ok(()) }
    }
}
