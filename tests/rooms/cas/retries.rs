//! The attempts of one call of an AWS SDK, in each order, on a key that may drop its receipts at any moment.

use quoral::types::ids::RequestId;
use quoral::types::limits::{ANNEX_LIFE, CAS_RETRIES, CAS_SDK_RECEIPTS};
use quoral::types::time::{ClockReading, Mono, WallMs, WallRange, millis};
use quoral::version::cas::annex::{Annex, Topic};
use quoral::version::cas::command::{Addition, CasWrite, Command, CommandResult, Mutation, number_in};
use quoral::version::cas::draft::{Draft, Footing, Moment};
use quoral::version::cas::holder::Release;
use quoral::version::cas::receipts::{Attempt, Obstacle, Outcome};
use quoral::version::cas::retry::{self, Next};
use quoral::version::cas::version::CasVersion;
use quoral::version::hlc::Stamp;

use super::*;

/// The first attempt of a call that adds one.
fn call(id: u128, now: WallMs) -> CasWrite {
    let mutation = Mutation::Add(Addition { amount: 1, min: None, max: None });
    // The last four bytes of a hash don't tell calls apart.
    let hash = RequestId(id << 32 | 9);
    CasWrite { mutation, condition: None, ttl_ms: None, attempt: Attempt::of_sdk(hash, now) }
}

/// From level 15 on, each first attempt of a call has an id of its own.
fn first_attempt(number: u32) -> Attempt {
    call(1, WallMs(0)).attempt.with_own_id(number)
}

fn write_as(attempt: Attempt) -> Command {
    Command::Write(CasWrite { attempt, ..call(0, WallMs(0)) })
}

#[derive(Clone, Default)]
struct Key {
    version: Option<CasVersion>,
    annex: Annex,
    now: WallMs,
}

impl Key {
    fn run(&mut self, command: &Command) -> CommandResult {
        let mono = ClockReading { process: Nonce(1), at: Mono(self.now.0 * 1_000) };
        let moment = Moment { wall: WallRange::exact(self.now), stamp: Stamp(1), mono };
        let mut draft = Draft::new(self.version.as_ref(), moment);
        let result = draft.run(command, None);
        if draft.is_changed() {
            self.annex.outcomes.extend(draft.split_off_annex(Footing::Settled).outcomes);
            self.version = Some(draft.finish(ballot(1)));
        }
        result
    }

    /// Has the effect of many other writes.
    fn drop_receipts(&mut self) {
        if let Some(version) = &mut self.version {
            self.annex.outcomes.extend(version.receipts.trim_at(self.now, 0, 0));
        }
    }

    fn count(&self) -> i64 {
        number_in(self.version.as_ref().and_then(|version| version.register.value())).expect("a number")
    }
}

/// The next step of an attempt.
#[derive(Clone)]
enum Step {
    Recall(RequestId),
    LookUp(RequestId, CommandResult),
    Write(Attempt),
}

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    None,
    /// A recall leaves no bar.
    NoBar,
    NoAnnex,
}

/// Takes a step, and returns the next one. All answers of retries must be the outcome of the one write.
fn take(key: &mut Key, step: Step, fault: Fault) -> Result<Option<Step>, &'static str> {
    let write = call(1, WallMs(0));
    let answer = match step {
        Step::Recall(id) if fault == Fault::NoBar => {
            return Ok(Some(Step::LookUp(id, key.clone().run(&Command::Recall(id)))));
        }
        Step::Recall(id) => return Ok(Some(Step::LookUp(id, key.run(&Command::Recall(id))))),
        Step::LookUp(id, mut recalled) => {
            if recalled.outcome == Err(Obstacle::Forgotten) && fault != Fault::NoAnnex {
                let topic = Topic::outcome_of(id, write.fingerprint());
                recalled = key.annex.find(topic).unwrap_or(recalled);
            }
            match retry::next(id, recalled) {
                Next::Write(attempt) => return Ok(Some(Step::Write(attempt))),
                Next::Answer(result) => result.outcome,
            }
        }
        Step::Write(attempt) => match key.run(&Command::Write(CasWrite { attempt, ..write })).outcome {
            // The SDK has given up on its first attempt.
            Err(Obstacle::Forgotten) if attempt.id_time.is_some() => return Ok(None),
            outcome => outcome,
        },
    };
    match answer {
        Ok(Outcome::Applied { sum: 1, .. }) if key.count() == 1 => Ok(None),
        Ok(_) => Err("twice"),
        Err(_) => Err("refused"),
    }
}

/// Tries each order of the steps, with and without a drop of the receipts before each. Returns the number of orders.
fn explore(key: &Key, attempts: &[Step], fault: Fault) -> Result<u64, &'static str> {
    let mut dropped = key.clone();
    dropped.drop_receipts();
    let keys = if dropped.version == key.version { vec![key] } else { vec![key, &dropped] };
    let mut orders = u64::from(attempts.is_empty());
    for key in keys {
        for at in 0..attempts.len() {
            let mut key = key.clone();
            let mut rest = attempts.to_vec();
            let next = take(&mut key, rest.remove(at), fault)?;
            rest.extend(next);
            orders += explore(&key, &rest, fault)?;
        }
    }
    Ok(orders)
}

/// The first attempt, its repeat by its node, and two retries.
fn all_orders(first: Attempt, retry: RequestId, fault: Fault) -> Result<u64, &'static str> {
    let repeat = Attempt { is_first: false, ..first };
    let attempts = [Step::Write(first), Step::Write(repeat), Step::Recall(retry), Step::Recall(retry)];
    explore(&Key::default(), &attempts, fault)
}

/// The first attempt at level 14 and at level 15, with the id of the retries. That is the same at both levels.
fn ids() -> [(Attempt, RequestId); 2] {
    let shared = call(1, WallMs(0)).attempt;
    [(shared, shared.id), (shared.with_own_id(7), shared.id)]
}

#[test]
fn a_call_takes_effect_once_and_no_retry_is_refused() {
    for (first, retry) in ids() {
        let orders = all_orders(first, retry, Fault::None).expect("no fault");
        assert!(orders > 1_000, "{orders} orders prove little");
    }
}

#[test]
fn a_call_takes_effect_twice_without_the_bar_or_the_annex() {
    for (first, retry) in ids() {
        assert_eq!(all_orders(first, retry, Fault::NoBar), Err("twice"));
        assert_eq!(all_orders(first, retry, Fault::NoAnnex), Err("twice"));
    }
}

#[test]
fn each_first_attempt_takes_effect_although_their_calls_have_one_hash() {
    let mut key = Key::default();
    let outcomes = [1, 2].map(|number| key.run(&write_as(first_attempt(number))).outcome);
    assert_eq!(key.count(), 2);

    // A node's repeat gets the outcome of its own attempt, and a retry gets the latest one.
    assert_eq!(key.run(&write_as(Attempt { is_first: false, ..first_attempt(1) })).outcome, outcomes[0]);
    assert_eq!(key.run(&Command::Recall(call(1, key.now).attempt.id)).outcome, outcomes[1]);
    key.run(&write_as(first_attempt(3)));
    assert_eq!(key.count(), 3);
}

#[test]
fn the_annex_has_no_outcome_for_another_first_attempt() {
    let mut key = Key::default();
    key.run(&write_as(first_attempt(1)));
    key.drop_receipts();
    let fingerprint = call(0, key.now).fingerprint();
    let is_known =
        |number| key.annex.find(Topic::outcome_of(first_attempt(number).id, fingerprint)).is_some();
    assert_eq!([1, 2].map(is_known), [true, false]);
}

#[test]
fn versions_without_a_write_of_an_sdk_push_no_first_attempt_out() {
    let mut key = Key::default();
    let outcome = key.run(&write_as(first_attempt(1))).outcome;
    for _ in 0..20 {
        key.now.0 += millis(ANNEX_LIFE);
        key.run(&Command::Release(Release::of_nobody()));
    }
    assert_eq!(key.run(&Command::Recall(call(1, key.now).attempt.id)).outcome, outcome);
}

#[test]
fn a_key_keeps_the_receipts_of_its_latest_retries_only() {
    let mut key = Key::default();
    let calls = 2 * CAS_RETRIES as u128;
    for id in 0..calls {
        let write = call(id, key.now);
        let recalled = key.run(&Command::Recall(write.attempt.id));
        let Next::Write(attempt) = retry::next(write.attempt.id, recalled) else { panic!("{id} is new") };
        key.run(&Command::Write(CasWrite { attempt, ..write }));
    }
    for id in calls / 2..calls {
        key.run(&Command::Write(call(id, key.now)));
    }
    assert_eq!(key.count(), calls as i64);
    assert_eq!(key.version.expect("written").receipts.pinned(), CAS_RETRIES);
}

#[test]
fn a_key_that_is_seldom_written_keeps_its_latest_first_attempts_only() {
    let mut key = Key::default();
    for id in 0..20 {
        key.now.0 += millis(ANNEX_LIFE);
        key.run(&Command::Write(call(id, key.now)));
    }
    let is_known =
        |id: &u128| key.clone().run(&Command::Recall(call(*id, key.now).attempt.id)).outcome.is_ok();
    assert_eq!((0..20).filter(is_known).count(), CAS_SDK_RECEIPTS);
}

#[test]
fn a_retry_that_others_have_pushed_out_takes_no_second_effect() {
    let mut key = Key::default();
    let write = call(0, key.now);
    let recall = Command::Recall(write.attempt.id);
    let Next::Write(attempt) = retry::next(write.attempt.id, key.run(&recall)) else { panic!("it is new") };
    let outcome = key.run(&Command::Write(CasWrite { attempt, ..write.clone() })).outcome;
    for other in 1..=CAS_RETRIES as u128 {
        key.run(&Command::Recall(call(other, key.now).attempt.id));
    }
    key.drop_receipts();

    let repeat = CasWrite { attempt: Attempt { is_first: false, ..attempt }, ..write.clone() };
    assert_eq!(key.run(&Command::Write(repeat)).outcome, Err(Obstacle::Forgotten));
    let annexed = key.annex.find(Topic::outcome_of(attempt.id, write.fingerprint()));
    assert_eq!((annexed.map(|found| found.outcome), key.count()), (Some(outcome), 1));
}

#[test]
fn the_id_of_a_client_that_looks_like_that_of_an_sdk_applies_once() {
    let mut write = call(1, WallMs(0));
    write.attempt = Attempt::of_client(write.attempt.id, None, false);
    let command = Command::Write(write);
    let mut key = Key::default();
    let first = key.run(&command).outcome;
    assert!(first.is_ok_and(Outcome::has_effect), "{first:?}");
    assert_eq!(key.run(&command).outcome, first);
}
