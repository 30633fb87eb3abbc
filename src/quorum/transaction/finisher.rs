//! Ends what the runner of a transaction has left: one hold that a request has met, or all holds and the record.
//!
//! Its first event is the result of a [`Call::Read`]. Each event has exactly one effect. If a call fails, the driver drops the machine.

use std::time::Duration;

use super::ledger::{Call, CallResult, Participant, Recorded, State};
use crate::machine::Machine;
use crate::types::ids::Nodes;
use crate::types::limits::HOLD_PATIENCE;
use crate::types::time::{Mono, WallMs};
use crate::version::cas::holder::{AttemptId, Holder, Release, Token};

/// A hold that a request has met.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct MetHold {
    pub key: Participant,
    pub attempt: AttemptId,
    /// A read never aborts an attempt, because it can use the old value.
    pub is_read: bool,
    pub now: WallMs,
    /// The nodes that don't answer. Their attempts are aborted at once.
    pub away: Nodes,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Goal {
    Key(MetHold),
    /// The whole transaction, which has been unfinished for at least this long.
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

    fn free_key(&self, met: &MetHold, found: Option<Recorded>) -> Effect {
        let release = match found.filter(|found| found.entry.attempt == met.attempt) {
            Some(found) if found.entry.state == State::Open => {
                // A runner whose clock is ahead must not block the key for longer.
                let age = Duration::from_millis(met.now.0.abs_diff(found.entry.began.0));
                let is_overdue = age >= HOLD_PATIENCE || met.away.contains(&found.entry.runner);
                return if is_overdue && !met.is_read {
                    Effect::Call(found.abort())
                } else {
                    Effect::End(Ending::Uncommitted)
                };
            }
            Some(found) if !found.entry.is_finished() => found.entry.release(self.token),
            // All holds that count were released, so this one is gone or has come too late.
            Some(_) | None => {
                Release { holder: Holder { token: self.token, attempt: met.attempt }, applies: false }
            }
        };
        Effect::Call(Call::Release(vec![met.key.clone()], release))
    }

    fn finish_all(&mut self, waited: Duration, found: Option<Recorded>) -> Effect {
        let Some(found) = found.filter(|found| !found.entry.is_finished()) else {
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
            (CallResult::Found(found), Goal::Key(met)) => self.free_key(met, found),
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
