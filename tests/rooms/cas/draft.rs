//! Drafts against a plain reference, and the stored form of the versions that they make.

use std::collections::HashSet;
use std::sync::Arc;

use quoral::types::hash;
use quoral::types::ids::RequestId;
use quoral::types::time::{ClockReading, Mono, WallMs, WallRange};
use quoral::version::cas::command::{Addition, CasWrite, Command, Mutation, Precondition};
use quoral::version::cas::draft::{Draft, Moment};
use quoral::version::cas::receipts::{Attempt, Outcome};
use quoral::version::cas::version::{CasVersion, Register};
use quoral::version::codec::{decode_record, encode_record};
use quoral::version::hlc::Stamp;
use quoral::version::record::Record;

use super::*;

const VALUES: [&[u8]; 8] =
    [b"0", b"-3", b" 5\n", b"", b"1.5", b"\xff", b"9223372036854775807", b"9223372036854775808"];

/// A key on a single machine.
#[derive(Debug, Default, PartialEq)]
struct Reference {
    value: Option<Vec<u8>>,
    expires_at: Option<u64>,
    stamp: Stamp,
}

impl Reference {
    fn of(register: &Register) -> Reference {
        let value = register.value().map(|value| value.to_vec());
        Reference { value, expires_at: register.expires_at.map(|at| at.0), stamp: register.stamp }
    }

    fn set(&mut self, now: Moment, value: Option<Vec<u8>>, expires_at: Option<u64>) {
        *self = Reference { value, expires_at, stamp: Stamp(self.stamp.0 + 1).max(now.stamp) };
    }

    fn sum(&self, addition: Addition) -> Result<i64, Outcome> {
        let text = String::from_utf8_lossy(self.value.as_deref().unwrap_or(b"0"));
        let old: i64 = text.trim().parse().or(Err(Outcome::NotANumber))?;
        let sum = i64::try_from(i128::from(old) + i128::from(addition.amount)).or(Err(Outcome::Overflow))?;
        let bounds = addition.min.unwrap_or(i64::MIN)..=addition.max.unwrap_or(i64::MAX);
        if bounds.contains(&sum) { Ok(sum) } else { Err(Outcome::Unchanged) }
    }

    fn write(&mut self, now: Moment, write: &CasWrite) -> Outcome {
        match (&write.condition, &self.value) {
            (None, _) | (Some(Precondition::Absent), None) => {}
            (Some(Precondition::Stamp(stamp)), Some(_)) if *stamp == self.stamp => {}
            (Some(Precondition::Value(wanted)), Some(value)) if wanted == value => {}
            _ => return Outcome::Unchanged,
        }
        let keeps_expiry =
            self.value.is_some() && matches!(write.mutation, Mutation::Update(_) | Mutation::Add(_));
        let expires_at =
            if keeps_expiry { self.expires_at } else { write.ttl_ms.map(|ttl| now.wall.latest.0 + ttl) };
        let mut sum = 0;
        match &write.mutation {
            Mutation::Put(value) | Mutation::Update(value) => self.set(now, Some(value.to_vec()), expires_at),
            Mutation::Delete => self.set(now, None, None),
            Mutation::Check | Mutation::Get | Mutation::PutUntil(..) => {
                unreachable!("this model has no transactions")
            }
            Mutation::PutTyped(..) | Mutation::Redis(_) | Mutation::Item(_) => {
                unreachable!("this model has only plain bytes")
            }
            Mutation::Touch | Mutation::GetAndTouch if self.value.is_none() => return Outcome::Unchanged,
            Mutation::Touch => self.set(now, self.value.clone(), expires_at),
            Mutation::GetAndTouch => {
                sum = i64::from_be_bytes(hash::of(self.value.as_deref().expect("it is there")));
                self.set(now, self.value.clone(), expires_at);
            }
            Mutation::Add(addition) => {
                sum = match self.sum(*addition) {
                    Ok(sum) => sum,
                    Err(outcome) => return outcome,
                };
                self.set(now, Some(sum.to_string().into()), expires_at);
            }
        }
        Outcome::Applied { stamp: self.stamp, sum }
    }
}

pub(super) fn any_write(random: &mut StdRng, stamp: Stamp) -> CasWrite {
    let mutation = match random.random_range(0..7) {
        0 => Mutation::Put(pick(random, &VALUES).into()),
        1 => Mutation::Update(pick(random, &VALUES).into()),
        2 => Mutation::Delete,
        3 if random.random() => Mutation::Touch,
        3 => Mutation::GetAndTouch,
        _ => Mutation::Add(Addition {
            amount: pick(random, &[-1, 0, 1, 3, i64::MIN, i64::MAX]),
            min: pick(random, &[None, Some(0)]),
            max: pick(random, &[None, Some(3)]),
        }),
    };
    let condition = match random.random_range(0..6) {
        0 => Some(Precondition::Absent),
        1 => Some(Precondition::Stamp(pick(random, &[stamp, Stamp(stamp.0 ^ 1)]))),
        2 => Some(Precondition::Value(pick(random, &VALUES).into())),
        _ => None,
    };
    let attempt =
        Attempt { id: RequestId(random.random()), id_time: Some(WallMs(random.random())), is_first: true };
    CasWrite { mutation, condition, ttl_ms: pick(random, &[None, Some(1), Some(5)]), attempt }
}

/// The clocks jump back and forth, as those of different coordinators do.
pub(super) fn any_moment(random: &mut StdRng) -> Moment {
    let mono = ClockReading {
        process: Nonce(random.random_range(0..2)),
        at: Mono(random.random_range(0..1_000_000)),
    };
    let mut times = [0; 3].map(|_| WallMs(random.random_range(0..10)));
    times.sort();
    let [earliest, believed, latest] = times;
    let wall =
        if random.random() { WallRange { earliest, believed, latest } } else { WallRange::exact(believed) };
    Moment { wall, stamp: Stamp(random.random_range(1..100)), mono }
}

#[test]
fn a_draft_does_what_a_single_machine_would() {
    let mut kinds_of_outcomes = HashSet::new();
    for (seed, mut random) in seeds(100) {
        let mut reference = Reference::default();
        let mut version: Option<CasVersion> = None;
        for number in 0..40 {
            let now = any_moment(&mut random);
            let before = reference.stamp;
            if reference.expires_at.is_some_and(|at| at <= now.wall.earliest.0) {
                reference.set(now, None, None);
            }
            let mut draft = Draft::new(version.as_ref(), now);
            for _ in 0..random.random_range(0..5) {
                let write = any_write(&mut random, reference.stamp);
                let expected = reference.write(now, &write);
                let tells = expected == Outcome::Unchanged || write.mutation == Mutation::GetAndTouch;
                let result = draft.run(&Command::Write(write), None);
                assert_eq!(result.outcome, Ok(expected), "seed {seed}");
                assert!(tells || result.found == Register::ABSENT, "seed {seed}");
                let read = if tells { result } else { draft.run(&Command::Read, None) };
                assert_eq!(Reference::of(&read.found), reference, "seed {seed}");
                kinds_of_outcomes.insert(std::mem::discriminant(&expected));
            }
            assert_eq!(draft.is_changed(), reference.stamp > before, "seed {seed}");
            if draft.is_changed() {
                let version = version.insert(draft.finish(ballot(number)));
                assert_eq!(Reference::of(&version.register), reference, "seed {seed}");
            }
        }
    }
    assert_eq!(kinds_of_outcomes.len(), 4);
}

#[test]
fn a_record_decodes_to_itself_and_a_part_of_one_does_not_decode() {
    for (seed, mut random) in seeds(10) {
        let mut base: Option<Arc<CasVersion>> = None;
        for _ in 0..30 {
            let mut draft = Draft::new(base.as_deref(), any_moment(&mut random));
            for _ in 0..random.random_range(0..10) {
                let mut write = any_write(&mut random, Stamp(0));
                write.attempt.is_first = random.random_bool(0.9);
                draft.run(&Command::Write(write), None);
            }
            let [epoch, number, process] = random.random();
            let ballot = CasBallot {
                epoch: MapVersion(epoch),
                process: Nonce(process),
                sequel: random.random(),
                ..ballot(number)
            };
            let vote = Record::Cas(base.insert(Arc::new(draft.finish(ballot))).clone());
            let copy = vote.without_vote().expect("a draft makes a vote");
            assert_eq!(vote.digest(), copy.digest(), "seed {seed}: repairs would never end");
            for record in [vote, copy] {
                let bytes = encode_record(&record);
                assert_eq!(decode_record(&bytes).ok(), Some(record), "seed {seed}");
                assert!(decode_record(&bytes[..random.random_range(0..bytes.len())]).is_err(), "seed {seed}");
            }
        }
    }
}
