//! Ends what the runner of a transaction has left: one hold that was met, or all holds of an opened record and that record.
//!
//! Its first event is the result of a [`Call::Read`]. Each event has exactly one effect. If a call fails, the driver drops the machine.

use std::time::Duration;

use super::bans::Ban;
use super::ledger::{Call, CallResult, Participant, Recorded, State};
use crate::machine::Machine;
use crate::types::ids::{NodeId, Nodes};
use crate::types::limits::HOLD_PATIENCE;
use crate::types::time::{Mono, WallMs};
use crate::version::cas::holder::{AttemptId, Holder, Release, RunBy, Token};

/// A hold that a request or a job has met.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct MetHold {
    pub key: Participant,
    pub holder: Holder,
    /// False for a read, which can use the old value.
    pub may_abort: bool,
    pub now: WallMs,
    /// The nodes that don't answer, or have restarted since this hold. Their attempts are aborted at once.
    pub away: Nodes,
}

impl MetHold {
    fn is_overdue(&self, runner: NodeId, began: WallMs) -> bool {
        // A runner whose clock is ahead must not block the key for longer.
        let age = Duration::from_millis(self.now.0.abs_diff(began.0));
        self.may_abort && (age >= HOLD_PATIENCE || self.away.contains(&runner))
    }

    fn release(&self, release: Release) -> Effect {
        Effect::Call(Call::Release(vec![self.key.clone()], release))
    }

    /// Rule 1.
    fn free(&self, run_by: RunBy, found: Option<Recorded>) -> Effect {
        let Holder { token, attempt, .. } = self.holder;
        match found {
            Some(Recorded { entry, .. }) if entry.decides(attempt) || entry.has_banned(attempt) => {
                let committed = entry.unreleased(token).filter(|_| entry.attempt == attempt);
                self.release(committed.map_or(Release::dropping(self.holder), |(_, release)| release))
            }
            _ if !self.is_overdue(run_by.node, run_by.began) => Effect::End(Ending::Uncommitted),
            Some(found) => Effect::Call(found.ban(Ban::of(attempt, run_by))),
            None => Effect::Call(Call::first_ban(attempt, run_by)),
        }
    }

    /// For the hold of an attempt that has opened its record.
    fn free_opened(&self, found: Option<Recorded>) -> Effect {
        match found.filter(|found| found.entry.attempt == self.holder.attempt) {
            Some(found) if found.entry.state == State::Open => {
                match self.is_overdue(found.entry.runner, found.entry.began) {
                    true => Effect::Call(found.abort()),
                    false => Effect::End(Ending::Uncommitted),
                }
            }
            Some(found) if !found.entry.is_finished() => self.release(found.entry.release(self.holder.token)),
            // All holds that count were released, so this one is gone or has come too late.
            Some(_) | None => self.release(Release::dropping(self.holder)),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Goal {
    Key(MetHold),
    /// The whole transaction, which has opened its record and has been unfinished for at least this long.
    All(Duration),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Ending {
    Done,
    /// The attempt had not committed when its record was read, and gets more time.
    Uncommitted,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    Call(Call),
    End(Ending),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Finisher {
    token: Token,
    goal: Goal,
    /// The first attempt that it has found. The time of [`Goal::All`] says nothing about a later one.
    attempt: Option<AttemptId>,
    /// The record whose keys are all being released.
    releasing: Option<Recorded>,
}

impl Finisher {
    pub fn new(token: Token, goal: Goal) -> Finisher {
        Finisher { token, goal, attempt: None, releasing: None }
    }

    fn finish_all(&mut self, waited: Duration, found: Option<Recorded>) -> Effect {
        let Some(found) = found.filter(|found| found.entry.needs_finishing()) else {
            return Effect::End(Ending::Done);
        };
        if *self.attempt.get_or_insert(found.entry.attempt) != found.entry.attempt {
            return Effect::End(Ending::Done);
        }
        // Until its timeout the attempt may still run, and a hold without an answer may still arrive.
        if waited < found.entry.timeout && !matches!(found.entry.state, State::Committed(_)) {
            return Effect::End(Ending::Uncommitted);
        }
        if found.entry.state == State::Open {
            return Effect::Call(found.abort());
        }
        let entry = &self.releasing.insert(found).entry;
        Effect::Call(Call::Release(entry.keys.clone(), entry.release(self.token)))
    }
}

impl Machine for Finisher {
    type Event = CallResult;
    type Effect = Effect;

    fn step(&mut self, _: Mono, event: CallResult, effects: &mut Vec<Effect>) {
        effects.push(match (event, &self.goal) {
            (CallResult::Found(found), Goal::Key(met)) => match met.holder.run_by {
                Some(run_by) => met.free(run_by, found),
                None => met.free_opened(found),
            },
            (CallResult::Found(found), Goal::All(waited)) => self.finish_all(*waited, found),
            (CallResult::Released, _) => match self.releasing.take() {
                Some(released) => Effect::Call(released.finish()),
                None => Effect::End(Ending::Done),
            },
        });
    }

    fn check_invariants(&self) {
        assert!(
            self.releasing.is_none() || matches!(self.goal, Goal::All(_)),
            "a record would end before its holds"
        );
    }
}
