//! Runs one request for a transaction in a cluster below level 14, where the record is opened before the holds.
//!
//! Invariants:
//! 1. A step asks for one call or one round of holds at most. The machine has ended after a step that asks for neither.
//! 2. By then it has given exactly one answer.
//! 3. Each try to open the record is a new attempt. So a late release of an earlier one can't drop a hold that counts.

use std::ops::Range;

use super::ledger::{Call, CallResult, Entry, Outcomes, Participant, Recorded, State, Swap};
use super::messages::{Answer, Effect, Event, HoldState, Plan};
use crate::machine::Machine;
use crate::types::error::Applied;
use crate::types::ids::IdReuse;
use crate::types::time::Mono;
use crate::version::cas::holder::{Holder, Release};
use crate::version::hlc::Stamp;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Phase {
    Opening,
    Holding {
        opened: Stamp,
        positions: Range<usize>,
    },
    Deciding {
        commits: bool,
    },
    Releasing(Recorded),
    /// The result of the last call does not matter. If that fails, a background job does the rest.
    Leaving,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct OpeningRunner {
    plan: Plan,
    /// The open entry of the present attempt.
    entry: Entry,
    phase: Phase,
    holds: Vec<HoldState>,
    /// Whether an attempt of this runner was open before.
    has_opened: bool,
    /// Whether it has tried to abort another runner of the same request, which may still go on and commit.
    has_taken_over: bool,
    /// A refusal that is not recorded. It is told after the releases, so that the next try of the client does not meet these holds.
    refusal: Option<Outcomes>,
    is_answered: bool,
}

impl OpeningRunner {
    pub fn new(plan: Plan) -> OpeningRunner {
        plan.check();
        let entry = plan.entry.clone();
        OpeningRunner {
            plan,
            entry,
            phase: Phase::Opening,
            holds: Vec::new(),
            has_opened: false,
            has_taken_over: false,
            refusal: None,
            is_answered: false,
        }
    }

    fn holder(&self) -> Holder {
        Holder::named(self.plan.token, self.entry.attempt)
    }

    fn call(&mut self, phase: Phase, call: Call, effects: &mut Vec<Effect>) {
        self.phase = phase;
        effects.push(Effect::Call(call));
    }

    /// Only the first answer counts.
    fn answer(&mut self, answer: Answer, effects: &mut Vec<Effect>) {
        let answer = match answer {
            Answer::Failed(_) if self.has_taken_over => Answer::Failed(Applied::Maybe),
            other => other,
        };
        if !std::mem::replace(&mut self.is_answered, true) {
            effects.push(Effect::Answer(answer));
        }
    }

    fn open(&mut self, now: Mono, replaces: Option<Recorded>, effects: &mut Vec<Effect>) {
        if !self.plan.advance(now, &mut self.entry) {
            return self.answer(Answer::Failed(Applied::No), effects);
        }
        let (replaces, bans) = replaces.map(|found| (found.stamp, found.entry.bans)).unzip();
        self.entry.bans = bans.unwrap_or_default();
        self.holds = vec![HoldState::Wanted; self.entry.keys.len()];
        self.call(Phase::Opening, Call::Swap(Swap { replaces, entry: self.entry.clone() }), effects);
    }

    /// Goes on from the record that this runner has found before it holds anything.
    fn meet(&mut self, now: Mono, found: Recorded, effects: &mut Vec<Effect>) {
        let entry = &found.entry;
        let is_foreign = entry.fingerprint != self.entry.fingerprint;
        let is_reusable = entry.is_finished() && self.plan.may_replace(entry, &self.entry);
        match entry.state {
            State::Aborted if entry.is_finished() => self.open(now, Some(found), effects),
            State::Aborted => self.release(entry.keys.clone(), found, effects),
            _ if is_reusable => self.open(now, Some(found), effects),
            _ if is_foreign => self.answer(Answer::IdTaken, effects),
            State::Open if entry.attempt == self.entry.attempt => {
                let is_in_order = std::mem::replace(&mut self.has_opened, true);
                let count = if is_in_order { 1 } else { self.holds.len() };
                self.ask(found.stamp, 0..count, effects);
            }
            // Two runners of one request must not abort each other again and again.
            State::Open if self.has_opened || self.has_taken_over => {
                self.answer(Answer::Failed(Applied::Maybe), effects)
            }
            State::Open => {
                self.has_taken_over = true;
                self.call(Phase::Opening, found.abort(), effects);
            }
            State::Committed(_) | State::Refused(_) => self.release(entry.keys.clone(), found, effects),
        }
    }

    fn ask(&mut self, opened: Stamp, positions: Range<usize>, effects: &mut Vec<Effect>) {
        effects.push(Effect::Ask {
            positions: positions.clone(),
            holder: self.holder(),
            waits: positions.len() == 1,
        });
        self.phase = Phase::Holding { opened, positions };
    }

    /// Decides the attempt, or waits for the next key.
    fn weigh_holds(&mut self, opened: Stamp, effects: &mut Vec<Effect>) {
        let outcomes: Outcomes = self.holds.iter().map(|hold| hold.outcome()).collect();
        let is_refused = outcomes.iter().flatten().any(|outcome| !outcome.has_effect());
        let state = if is_refused && self.plan.id_reuse == IdReuse::Never {
            State::Refused(outcomes)
        } else if is_refused {
            self.refusal = Some(outcomes);
            State::Aborted
        } else if self.holds.iter().any(|hold| matches!(hold, HoldState::Crossed | HoldState::Failed(_))) {
            // Only this runner can commit the attempt, so the client need not wait for the abort.
            self.answer(Answer::Failed(Applied::No), effects);
            State::Aborted
        } else {
            match self.holds.iter().position(|hold| !hold.is_held()) {
                None => State::Committed(outcomes),
                // Rule 10.
                Some(next) if self.holds[next..].iter().any(|hold| hold.is_held()) => State::Aborted,
                Some(next) => return self.ask(opened, next..next + 1, effects),
            }
        };
        let commits = matches!(state, State::Committed(_));
        let swap = Swap { replaces: Some(opened), entry: Entry { state, ..self.entry.clone() } };
        self.call(Phase::Deciding { commits }, Call::Swap(swap), effects);
    }

    /// The keys that the present attempt may hold.
    fn own_keys(&self) -> Vec<Participant> {
        let keys = self.entry.keys.iter().zip(&self.holds);
        keys.filter(|(_, hold)| hold.is_held() || hold.is_in_doubt()).map(|(key, _)| key.clone()).collect()
    }

    fn release(&mut self, keys: Vec<Participant>, decided: Recorded, effects: &mut Vec<Effect>) {
        let release = decided.entry.release(self.plan.token);
        self.call(Phase::Releasing(decided), Call::Release(keys, release), effects);
    }

    fn conclude(&mut self, now: Mono, decided: Recorded, is_released: bool, effects: &mut Vec<Effect>) {
        // A hold without an answer may arrive after its release. The record then stays unfinished, so that the key is released again.
        let is_clean = is_released && !self.holds.iter().any(|hold| hold.is_in_doubt());
        let answer = match &decided.entry.state {
            State::Committed(outcomes) if is_released => Answer::Committed(outcomes.clone()),
            State::Committed(_) => Answer::Failed(Applied::Maybe),
            State::Refused(outcomes) => Answer::Refused(outcomes.clone()),
            State::Aborted if let Some(outcomes) = &self.refusal => Answer::Refused(outcomes.clone()),
            State::Aborted if is_clean && !self.is_answered => {
                return self.open(now, Some(decided), effects);
            }
            State::Aborted => Answer::Failed(Applied::No),
            State::Open => unreachable!("only a decided attempt is released"),
        };
        self.answer(answer, effects);
        if is_clean && !decided.entry.is_finished() {
            self.call(Phase::Leaving, decided.finish(), effects);
        }
    }

    fn hear_decision(&mut self, commits: bool, result: Option<CallResult>, effects: &mut Vec<Effect>) {
        let applied = match result {
            Some(CallResult::Found(Some(found)))
                if found.entry.attempt == self.entry.attempt && found.entry.state != State::Open =>
            {
                return self.release(self.own_keys(), found, effects);
            }
            None if commits => return self.answer(Answer::Failed(Applied::Maybe), effects),
            None => Applied::No,
            // A repeat has taken over, or others have finished this attempt and its record is gone.
            Some(_) => Applied::Maybe,
        };
        self.answer(Answer::Failed(applied), effects);
        let release = Release::dropping(self.holder());
        self.call(Phase::Leaving, Call::Release(self.own_keys(), release), effects);
    }
}

impl Machine for OpeningRunner {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Mono, event: Event, effects: &mut Vec<Effect>) {
        // Each swap names the record that it replaces, so a late one changes nothing that counts.
        if event == Event::Doubt {
            return;
        }
        match (std::mem::replace(&mut self.phase, Phase::Leaving), event) {
            (Phase::Opening, Event::Start) => self.open(now, None, effects),
            (Phase::Opening, Event::Called(Some(CallResult::Found(found)))) => match found {
                Some(found) => self.meet(now, found, effects),
                None => self.open(now, None, effects),
            },
            (Phase::Opening, Event::Called(_)) => self.answer(Answer::Failed(Applied::No), effects),
            (Phase::Holding { opened, positions }, Event::Asked(states)) => {
                self.holds[positions].copy_from_slice(&states);
                self.weigh_holds(opened, effects);
            }
            (Phase::Deciding { commits }, Event::Called(result)) => {
                self.hear_decision(commits, result, effects)
            }
            (Phase::Releasing(decided), Event::Called(result)) => {
                self.conclude(now, decided, result.is_some(), effects);
            }
            (Phase::Leaving, Event::Called(_)) => {}
            (phase, event) => unreachable!("{event:?} answers nothing that {phase:?} has asked"),
        }
    }

    fn check_invariants(&self) {
        match &self.phase {
            Phase::Deciding { commits: true } => {
                assert!(
                    self.holds.iter().all(|hold| hold.is_held()),
                    "a part of the transaction would be applied"
                );
                assert!(!self.is_answered, "the client has heard that nothing was applied");
            }
            Phase::Holding { positions, .. } => {
                assert!(
                    !self.holds[positions.start..].iter().any(|hold| hold.is_held()),
                    "there could be a deadlock"
                );
            }
            Phase::Leaving => assert!(self.is_answered, "the client would wait until its deadline"),
            Phase::Opening | Phase::Deciding { .. } | Phase::Releasing(_) => {}
        }
    }
}
