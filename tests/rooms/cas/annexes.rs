//! What the coordinator of a busy key puts into the annexes of its versions, and what it keeps in them.

use std::collections::VecDeque;
use std::sync::Arc;

use std::time::Duration;

use quoral::machine::Machine as _;
use quoral::quorum::cas::messages::{Arrival, CommandId, Effect, Event, Plan, Response};
use quoral::quorum::cas::proposer::Proposer;
use quoral::quorum::tally::Tally;
use quoral::types::ids::{NodeId, RequestId};
use quoral::types::limits::{ANNEX_BYTES, CAS_AWAKENING, CAS_BATCH, CAS_RECEIPTS_UNDECIDED, CAS_TAKEOVER};
use quoral::types::time::{ClockReading, Mono, WallMs, WallRange};
use quoral::version::cas::annex::{Annex, Topic};
use quoral::version::cas::command::{Addition, CasWrite, Command, CommandResult, Mutation};
use quoral::version::cas::draft::Moment;
use quoral::version::cas::outbox::Logging;
use quoral::version::cas::receipts::{Attempt, Obstacle, Outcome};
use quoral::version::cas::version::CasVersion;
use quoral::version::hlc::Stamp;

use super::*;

/// The id is also the time of the write.
fn write(mutation: Mutation, id: u64) -> CasWrite {
    let attempt = Attempt { id: RequestId(id.into()), id_time: Some(WallMs(id)), is_first: true };
    CasWrite { mutation, condition: None, ttl_ms: None, attempt }
}

fn add(id: u64) -> CasWrite {
    write(Mutation::Add(Addition { amount: 1, min: None, max: None }), id)
}

fn repeat(mut write: CasWrite) -> CasWrite {
    write.attempt.is_first = false;
    write
}

/// A key whose replicas answer at once.
#[derive(Default)]
struct Key {
    machine: Proposer,
    process: u64,
    now: Mono,
    ballots: u64,
    version: Option<Arc<CasVersion>>,
    /// Whether only one of the replicas shows the version in its promise.
    is_on_minority: bool,
    is_usual_coordinator: bool,
    annexes: Vec<Annex>,
}

impl Key {
    /// Submits the writes together. Returns the results in the order of the answers.
    fn run(&mut self, writes: impl IntoIterator<Item = CasWrite>) -> Vec<CommandResult> {
        let submit =
            |write| Event::Submit(CommandId(0), Command::Write(write), Arrival::Usual, Mono(u64::MAX));
        let mut events = VecDeque::from_iter(writes.into_iter().map(submit));
        let mut results = Vec::new();
        while let Some(event) = events.pop_front().or_else(|| self.begin()) {
            let mut effects = Vec::new();
            self.machine.checked_step(self.now, event, &mut effects);
            for effect in effects {
                let heard = |poll, node, response| Event::Heard(poll, NodeId(node), Some(response));
                match effect {
                    Effect::Prepare(poll, _) => {
                        let second = if self.is_on_minority { None } else { self.version.clone() };
                        events.push_back(heard(poll, 1, Response::Promised(self.version.clone())));
                        events.push_back(heard(poll, 2, Response::Promised(second)));
                    }
                    Effect::Accept(poll, version, annex) => {
                        self.version = Some(version);
                        self.annexes.push(annex);
                        events.extend([1, 2].map(|node| heard(poll, node, Response::Accepted)));
                    }
                    Effect::PrepareOwn(..) | Effect::AcceptQuickly(..) | Effect::AcceptOwn(_) => {
                        unreachable!("no plan is quick")
                    }
                    Effect::Yield(..) => unreachable!("no command is a guest"),
                    Effect::Decided => {}
                    Effect::Answer(_, answer) => results.push(answer.expect("it is decided").result),
                }
            }
        }
        self.machine = Proposer::new(self.machine.take_head_start());
        results
    }

    fn begin(&mut self) -> Option<Event> {
        self.ballots += 1;
        let mono = ClockReading { process: Nonce(self.process), at: self.now };
        let plan = Plan {
            ballot: ballot(self.ballots),
            low_water: BallotNumber(0),
            has_room: true,
            quick: None,
            is_usual_coordinator: self.is_usual_coordinator,
            distance: Duration::ZERO,
            logging: Logging::UNKNOWN,
            voters: Tally::new([1, 2, 3].map(NodeId), 2),
            moment: Moment { wall: WallRange::exact(WallMs(1)), stamp: Stamp(1), mono },
            random: 0,
        };
        self.machine.wants_plan().then_some(Event::Begin(plan))
    }

    fn outcome(&mut self, write: CasWrite) -> Result<Outcome, Obstacle> {
        self.run([write])[0].outcome
    }

    fn annexed(&self, topic: Topic) -> Option<CommandResult> {
        self.annexes.iter().find_map(|annex| annex.find(topic))
    }

    fn annexed_outcome(&self, write: &CasWrite) -> Option<CommandResult> {
        self.annexed(Topic::outcome_of(write.attempt.id, write.fingerprint()))
    }
}

#[test]
fn each_outcome_of_a_busy_key_is_in_a_receipt_or_in_an_annex() {
    let mut key = Key::default();
    let results = key.run((1..=1_000).map(add));
    assert_eq!(key.outcome(repeat(add(1))), Err(Obstacle::Forgotten));
    for (id, result) in (1..).zip(results) {
        let annexed = key.annexed_outcome(&add(id)).map(|found| found.outcome);
        assert_eq!(annexed.unwrap_or_else(|| key.outcome(repeat(add(id)))), result.outcome, "{id}");
    }
    assert_eq!(key.annexed_outcome(&write(Mutation::Delete, 1)), None, "it is another write");
}

#[test]
fn the_versions_of_a_quiet_key_have_no_annex() {
    let mut key = Key::default();
    for id in 1..100 {
        key.now = Mono(id * 1_000_000);
        key.run([add(id)]);
    }
    assert_eq!(key.outcome(repeat(add(1))), Err(Obstacle::Forgotten));
    assert!(key.annexes.iter().all(Annex::is_empty));
}

#[test]
fn the_receipts_of_an_undecided_version_stay_up_to_a_limit_and_get_into_no_annex() {
    let mut key = Key { is_on_minority: true, ..Key::default() };
    for id in 1..=CAS_RECEIPTS_UNDECIDED as u64 + 1 {
        key.machine = Proposer::default();
        key.run([add(id)]);
    }
    assert!(key.annexes.iter().all(Annex::is_empty));
    assert_eq!(key.outcome(repeat(add(1))), Err(Obstacle::Forgotten));
    assert!(matches!(key.outcome(repeat(add(2))), Ok(Outcome::Applied { sum: 2, .. })));
}

#[test]
fn after_a_takeover_a_busy_key_still_judges_what_was_sent_to_its_former_coordinator() {
    let mut key = Key::default();
    key.run([add(1)]);
    key.machine = Proposer::default();
    key.process += 1;
    for first in (10..510).step_by(10) {
        key.run((first..first + 10).map(add));
    }
    assert!(matches!(key.outcome(repeat(add(2))), Ok(Outcome::Applied { sum: 502, .. })));

    key.now = Mono(0) + CAS_TAKEOVER;
    key.run([add(600)]);
    assert_eq!(key.outcome(repeat(add(3))), Err(Obstacle::Forgotten), "the record is small again");
}

#[test]
fn a_second_takeover_of_a_busy_key_loses_no_outcome() {
    let mut key = Key::default();
    key.run([add(1)]);
    key.machine = Proposer::default();
    key.process += 1;
    key.run((2..2_000).map(add));
    key.machine = Proposer::default();
    key.is_on_minority = true;
    key.run((2_000..2_100).map(add));
    for id in 1..2_100 {
        assert!(key.annexed_outcome(&add(id)).is_some() || key.outcome(repeat(add(id))).is_ok(), "{id}");
    }
}

#[test]
fn a_key_that_returns_to_its_usual_coordinator_soon_has_a_small_record_again() {
    let mut key = Key { is_usual_coordinator: true, ..Key::default() };
    key.run([add(1)]);
    key.machine = Proposer::default();
    key.process += 1;
    for first in (10..510).step_by(10) {
        key.run((first..first + 10).map(add));
    }
    assert!(matches!(key.outcome(repeat(add(2))), Ok(Outcome::Applied { sum: 502, .. })));
    key.now = Mono(0) + CAS_AWAKENING;
    key.run([add(600)]);
    assert_eq!(key.outcome(repeat(add(3))), Err(Obstacle::Forgotten));
}

#[test]
fn writes_with_large_answers_are_spread_over_versions_in_their_order() {
    let mut key = Key::default();
    key.run([write(Mutation::Put(vec![0; ANNEX_BYTES / 4].into()), 0)]);
    let touches = Vec::from_iter((1..=CAS_BATCH as u64 / 4).map(|id| write(Mutation::GetAndTouch, id)));
    let results = key.run(touches.clone());
    assert_eq!((results.len(), key.annexes.len()), (touches.len(), 1 + touches.len() / 4));
    assert!(results.is_sorted_by_key(|result| result.found.stamp));
    for (touch, result) in touches.iter().zip(&results) {
        let topic = Topic::details_of(touch, result.outcome.expect("applied")).expect("it has a value");
        assert!(key.annexed(topic).as_ref() == Some(result));
    }
}

#[test]
fn two_coordinators_that_touch_different_values_use_different_topics() {
    let touch = write(Mutation::GetAndTouch, 2);
    let [one, other] = ["a", "b"].map(|value| {
        let result = Key::default().run([write(Mutation::Put(value.into()), 1), touch.clone()]).remove(1);
        (result.found.stamp, Topic::details_of(&touch, result.outcome.expect("applied")))
    });
    assert!(one.0 == other.0 && one.1 != other.1);
}
