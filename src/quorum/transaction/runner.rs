//! Runs one request for a transaction.
//!
//! Invariants:
//! 1. A step asks for one call or one round of holds at most. The machine has ended after a step that asks for neither, unless its
//!    event was [`Event::Doubt`].
//! 2. By then it has given exactly one answer.
//! 3. An attempt that has dropped a hold never commits, and the next one has another number.

use std::ops::Range;

use super::bans::Ban;
use super::ledger::{Call, CallResult, Entry, Outcomes, Participant, Recorded, State, Swap};
use super::messages::{Answer, Effect, Event, HoldState, Plan};
use super::rounds::Rounds;
use crate::machine::Machine;
use crate::types::error::Applied;
use crate::types::ids::IdReuse;
use crate::types::time::Mono;
use crate::version::cas::holder::{Holder, Release, RunBy};
use crate::version::cas::receipts::Outcome;
use crate::version::hlc::Stamp;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Phase {
    Starting,
    Holding(Range<usize>),
    /// It swaps the record until that has a decision, or a ban of this attempt.
    Deciding,
    /// It releases the keys of an old commit, whose record it then replaces.
    Clearing(Recorded),
    /// It gives this answer, unless the record shows that of an earlier attempt.
    Looking(Answer),
    /// It tells of the commit when its keys are released. They are those of another attempt unless `is_own`.
    Applying {
        outcomes: Outcomes,
        is_own: bool,
    },
    Dropping,
    /// The result of the last call does not matter. If that fails, a background job does the rest.
    Leaving,
}

/// What the runner knows about its present attempt.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct Progress {
    holds: Vec<HoldState>,
    has_amended: bool,
    /// Whether a decision of this attempt may still arrive.
    is_in_doubt: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Runner {
    plan: Plan,
    /// That of the present attempt, with the decision that it wants to record. It has no bans.
    entry: Entry,
    progress: Progress,
    rounds: Rounds,
    phase: Phase,
    is_answered: bool,
}

impl Runner {
    pub fn new(plan: Plan) -> Runner {
        plan.check();
        let entry = plan.entry.clone();
        let rounds = Rounds::new(entry.keys.len());
        Runner {
            plan,
            entry,
            progress: Progress::default(),
            rounds,
            phase: Phase::Starting,
            is_answered: false,
        }
    }

    fn run_by(&self) -> RunBy {
        let Entry { runner, began, timeout, .. } = self.entry;
        RunBy { node: runner, process: self.plan.process, began, timeout }
    }

    fn holder(&self) -> Holder {
        Holder { token: self.plan.token, attempt: self.entry.attempt, run_by: Some(self.run_by()) }
    }

    fn call(&mut self, phase: Phase, call: Call, effects: &mut Vec<Effect>) {
        self.phase = phase;
        effects.push(Effect::Call(call));
    }

    fn answer(&mut self, answer: Answer, effects: &mut Vec<Effect>) {
        assert!(!std::mem::replace(&mut self.is_answered, true), "a request has one answer");
        effects.push(Effect::Answer(answer));
    }

    /// Begins the next attempt, unless the client has its answer.
    fn begin(&mut self, now: Mono, is_in_order: bool, effects: &mut Vec<Effect>) {
        if self.is_answered {
            return;
        }
        // The changes were computed from values that are no longer held.
        if self.progress.has_amended || !self.plan.advance(now, &mut self.entry) {
            return self.answer(Answer::Failed(Applied::No), effects);
        }
        let holds = vec![HoldState::Wanted; self.entry.keys.len()];
        self.progress = Progress { holds, ..Progress::default() };
        self.ask(if is_in_order { self.rounds.at(0) } else { self.rounds.widest() }, effects);
    }

    fn ask(&mut self, positions: Range<usize>, effects: &mut Vec<Effect>) {
        effects.push(Effect::Ask {
            positions: positions.clone(),
            holder: self.holder(),
            waits: positions.len() == 1,
        });
        self.phase = Phase::Holding(positions);
    }

    /// Decides the attempt, ends it, or asks for the next keys.
    fn weigh_holds(&mut self, effects: &mut Vec<Effect>) {
        let Progress { holds, has_amended, .. } = &self.progress;
        let outcomes: Outcomes = holds.iter().map(|hold| hold.outcome()).collect();
        if outcomes.iter().flatten().any(|outcome| !outcome.has_effect()) {
            return match self.entry.is_named && self.plan.id_reuse == IdReuse::Never {
                true => self.decide(State::Refused(outcomes), Stamp::default(), effects),
                false => self.give_up(Answer::Refused(outcomes), effects),
            };
        }
        if holds.iter().any(|hold| matches!(hold, HoldState::Failed(_))) {
            return self.give_up(Answer::Failed(Applied::No), effects);
        }
        let is_stuck = |next: usize| holds[next..].iter().any(|hold| *hold != HoldState::Wanted);
        match holds.iter().position(|hold| !hold.is_held()) {
            // Rules 10 and 11.
            Some(next) if *has_amended || is_stuck(next) => self.drop_holds(effects),
            Some(next) => self.ask(self.rounds.at(next), effects),
            None if self.plan.is_amended && !has_amended => {
                self.phase = Phase::Holding(0..holds.len());
                self.progress.has_amended = true;
                effects.push(Effect::Amend(self.holder()));
            }
            None => {
                let (outcomes, stamp) = with_commit_stamp(holds);
                self.decide(State::Committed(outcomes), stamp, effects);
            }
        }
    }

    fn decide(&mut self, state: State, stamp: Stamp, effects: &mut Vec<Effect>) {
        self.entry.state = state;
        self.entry.commit_stamp = Some(stamp);
        self.record(None, effects);
    }

    fn record(&mut self, replaces: Option<Recorded>, effects: &mut Vec<Effect>) {
        let (replaces, bans) = replaces.map(|found| (found.stamp, found.entry.bans)).unzip();
        let entry = Entry { bans: bans.unwrap_or_default(), ..self.entry.clone() };
        self.call(Phase::Deciding, Call::Swap(Swap { replaces, entry }), effects);
    }

    fn commit_may_arrive(&self) -> bool {
        self.progress.is_in_doubt && matches!(self.entry.state, State::Committed(_))
    }

    /// Whether the record has the answer to this request, or belongs to another one.
    fn must_yield_to(&self, found: &Entry) -> bool {
        match found.state {
            State::Aborted => false,
            State::Open => found.fingerprint != self.entry.fingerprint,
            State::Committed(_) | State::Refused(_) => !self.plan.may_replace(found, &self.entry),
        }
    }

    /// Goes on from the record as it is after a swap.
    fn hear_decision(&mut self, found: Recorded, effects: &mut Vec<Effect>) {
        let entry = &found.entry;
        if entry.decides(self.entry.attempt) {
            return self.release_own(found.entry, effects);
        }
        let is_banned = entry.has_banned(self.entry.attempt);
        match self.must_yield_to(entry) {
            // Rule 12.
            true if self.commit_may_arrive() && !is_banned => {
                self.call(Phase::Deciding, found.ban(Ban::of(self.entry.attempt, self.run_by())), effects)
            }
            true => self.tell_earlier(found.entry, effects),
            false if is_banned => self.drop_holds(effects),
            false => match entry.unreleased(self.plan.token) {
                Some((keys, release)) => {
                    self.call(Phase::Clearing(found), Call::Release(keys, release), effects)
                }
                None => self.record(Some(found), effects),
            },
        }
    }

    fn release_own(&mut self, decided: Entry, effects: &mut Vec<Effect>) {
        self.retire(effects);
        let call = Call::Release(self.own_keys(), decided.release(self.plan.token));
        match decided.state {
            State::Committed(outcomes) if self.plan.awaits_releases => {
                return self.call(Phase::Applying { outcomes, is_own: true }, call, effects);
            }
            State::Committed(outcomes) => self.answer(Answer::Committed(outcomes), effects),
            State::Refused(outcomes) => self.answer(Answer::Refused(outcomes), effects),
            State::Open | State::Aborted => unreachable!("the attempt is decided"),
        }
        self.call(Phase::Leaving, call, effects);
    }

    /// Tells what the record of an earlier attempt says.
    fn tell_earlier(&mut self, earlier: Entry, effects: &mut Vec<Effect>) {
        // No index lists the values in the holds of an attempt that has opened its record.
        let must_release = self.plan.awaits_releases || earlier.commit_stamp.is_none();
        let unreleased = earlier.unreleased(self.plan.token).filter(|_| must_release);
        let is_repeat =
            earlier.fingerprint == self.entry.fingerprint && (earlier.is_named || self.entry.is_named);
        let answer = match (earlier.state, unreleased) {
            _ if !is_repeat => Answer::IdTaken,
            (State::Committed(outcomes), Some((keys, release))) => {
                return self.call(
                    Phase::Applying { outcomes, is_own: false },
                    Call::Release(keys, release),
                    effects,
                );
            }
            (State::Committed(outcomes), None) => Answer::Committed(outcomes),
            (State::Refused(outcomes), _) => Answer::Refused(outcomes),
            (State::Open | State::Aborted, _) => {
                unreachable!("a runner replaces such a record of its own request")
            }
        };
        self.conclude(answer, effects);
    }

    /// Ends the request without a decision of its own (rule 4).
    fn give_up(&mut self, answer: Answer, effects: &mut Vec<Effect>) {
        if self.entry.is_named {
            self.call(Phase::Looking(answer), Call::Read, effects);
        } else {
            self.conclude(answer, effects);
        }
    }

    fn conclude(&mut self, answer: Answer, effects: &mut Vec<Effect>) {
        self.answer(answer, effects);
        self.drop_holds(effects);
    }

    /// The keys that the present attempt may hold. A failed amendment leaves the first hold.
    fn own_keys(&self) -> Vec<Participant> {
        let may_be_held =
            |hold: &HoldState| self.progress.has_amended || hold.is_held() || hold.is_in_doubt();
        let keys = self.entry.keys.iter().zip(&self.progress.holds);
        keys.filter(|(_, hold)| may_be_held(hold)).map(|(key, _)| key.clone()).collect()
    }

    fn drop_holds(&mut self, effects: &mut Vec<Effect>) {
        self.retire(effects);
        self.call(Phase::Dropping, Call::Release(self.own_keys(), Release::dropping(self.holder())), effects);
    }

    /// Rule 13. The present attempt must have sent its last decision.
    fn retire(&self, effects: &mut Vec<Effect>) {
        if !self.progress.is_in_doubt {
            effects.push(Effect::Retire(self.holder()));
        }
    }
}

/// Rule 15. All keys must be held.
fn with_commit_stamp(holds: &[HoldState]) -> (Outcomes, Stamp) {
    let told = |hold: &HoldState| if let HoldState::Judged(_, stamp) = hold { Some(*stamp) } else { None };
    let commit = holds.iter().filter_map(told).max().unwrap_or_default().next();
    let stamped = |outcome| match outcome {
        // The outcome of a check has no stamp.
        Outcome::Applied { stamp, sum } if stamp != Stamp::default() => {
            Outcome::Applied { stamp: commit, sum }
        }
        other => other,
    };
    (holds.iter().map(|hold| hold.outcome().map(stamped)).collect(), commit)
}

impl Machine for Runner {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Mono, event: Event, effects: &mut Vec<Effect>) {
        if event == Event::Doubt {
            self.progress.is_in_doubt |= self.phase == Phase::Deciding;
            return;
        }
        match (std::mem::replace(&mut self.phase, Phase::Leaving), event) {
            (Phase::Starting, Event::Start) => self.begin(now, self.plan.is_amended, effects),
            (Phase::Holding(positions), Event::Asked(states)) => {
                if let Some(busy) = states.iter().position(|hold| !hold.is_held()) {
                    self.rounds.note_busy(positions.start + busy);
                }
                self.progress.holds[positions].copy_from_slice(&states);
                self.weigh_holds(effects);
            }
            (Phase::Deciding, Event::Called(Some(CallResult::Found(found)))) => match found {
                Some(found) => self.hear_decision(found, effects),
                None => self.record(None, effects),
            },
            (Phase::Clearing(old), Event::Called(Some(_))) => self.record(Some(old), effects),
            (Phase::Deciding | Phase::Clearing(_), Event::Called(_)) if self.commit_may_arrive() => {
                self.answer(Answer::Failed(Applied::Maybe), effects);
            }
            (Phase::Looking(answer), Event::Called(Some(CallResult::Found(found)))) => {
                match found.filter(|found| self.must_yield_to(&found.entry)) {
                    Some(earlier) => self.tell_earlier(earlier.entry, effects),
                    None => self.conclude(answer, effects),
                }
            }
            (Phase::Deciding | Phase::Clearing(_) | Phase::Looking(_), Event::Called(_)) => {
                self.conclude(Answer::Failed(Applied::No), effects);
            }
            (Phase::Applying { outcomes, is_own }, Event::Called(released)) => {
                let answer = released.map_or(Answer::Failed(Applied::Maybe), |_| Answer::Committed(outcomes));
                if is_own { self.answer(answer, effects) } else { self.conclude(answer, effects) }
            }
            (Phase::Dropping, Event::Called(_)) => self.begin(now, true, effects),
            (Phase::Leaving, Event::Called(_)) => {}
            (phase, event) => unreachable!("{event:?} answers nothing that {phase:?} has asked"),
        }
    }

    fn check_invariants(&self) {
        let Progress { holds, has_amended, .. } = &self.progress;
        match &self.phase {
            Phase::Deciding if matches!(self.entry.state, State::Committed(_)) => {
                assert!(
                    holds.iter().all(|hold| hold.is_held()),
                    "a part of the transaction would be applied"
                );
                assert_eq!(*has_amended, self.plan.is_amended, "the commit would lack its changes");
                assert!(!self.is_answered, "the client has heard that nothing was applied");
            }
            Phase::Holding(positions) if !has_amended => {
                assert!(
                    !holds[positions.start..].iter().any(|hold| hold.is_held()),
                    "there could be a deadlock"
                );
            }
            Phase::Leaving => assert!(self.is_answered, "the client would wait until its deadline"),
            _ => {}
        }
    }
}
