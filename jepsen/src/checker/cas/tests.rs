//! Compares the search with one that takes no shortcuts, on random histories of a key that sometimes misbehaves.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::model::{State, Step};
use super::order::Linearizable;
use crate::checker::expiry::WrongClocks;
use crate::checker::{Checker as _, Draft, Valid};
use crate::edn::Edn;
use crate::history::{History, Kind};

type Fields = Vec<(&'static str, Edn)>;

#[derive(Clone, Copy, Default)]
struct Key {
    value: Option<i64>,
    stamp: i64,
    expires: bool,
}

impl Key {
    /// Returns the fields of the request, and those of its answer.
    fn write(&mut self, f: &str, input: i64, rng: &mut StdRng) -> (Fields, Fields) {
        let (mut asked, holds) = match rng.random_range(0..3) {
            0 if f == "add" => (Vec::new(), true),
            _ if f == "add" => (vec![("max", Edn::Int(4))], self.value.unwrap_or(0) + input <= 4),
            0 => (vec![("if-absent", Edn::Bool(true))], self.value.is_none()),
            1 => (vec![("if-value", Edn::Int(1))], self.value == Some(1)),
            _ => (Vec::new(), true),
        };
        let mut told = vec![("applied", Edn::Bool(holds))];
        if holds {
            let base = self.value.filter(|_| f == "add").unwrap_or(0);
            *self = Key {
                value: (f != "delete").then_some(base + input),
                stamp: self.stamp + 1,
                expires: f == "write" && input == 3,
            };
        }
        asked.extend((f == "write" && input == 3).then_some(("ttl-ms", Edn::Int(1))));
        told.extend(self.value.map(|value| (if holds { "sum" } else { "found" }, Edn::Int(value))));
        told.extend((holds || self.value.is_some()).then_some(("stamp", Edn::Int(self.stamp))));
        (asked, told)
    }
}

/// `forgets` is the share of operations whose effect the key loses.
fn history(rng: &mut StdRng, keys: u64, rounds: u64, unanswered: f64, forgets: f64) -> History {
    let mut draft = Draft::new();
    let mut process = 0;
    for number in 0..keys {
        let mut key = Key::default();
        for _ in 0..rounds {
            let mut open = Vec::new();
            for _ in 0..rng.random_range(1..=3) {
                process += 1;
                let f = ["read", "write", "delete", "add"][rng.random_range(0..4)];
                let input =
                    if f == "write" || f == "add" { Edn::Int(rng.random_range(1..=3)) } else { Edn::Nil };
                draft.invoke(process, f, number, input.clone());
                open.insert(rng.random_range(0..=open.len()), (process, f, input));
            }
            for (process, f, input) in open {
                if key.expires && rng.random_bool(0.5) {
                    key = Key { stamp: key.stamp + 1, ..Key::default() };
                }
                if f == "read" {
                    draft.ok(
                        process,
                        key.value.map_or(Edn::Nil, Edn::Int),
                        &[("stamp", Edn::Int(key.stamp))],
                    );
                    continue;
                }
                let before = key;
                let (asked, told) = key.write(f, input.as_int().unwrap_or(0), rng);
                let is_lost = rng.random_bool(unanswered);
                match is_lost {
                    true => draft.complete(process, Kind::Info, input, &asked),
                    false => draft.ok(process, input, &[asked, told].concat()),
                };
                if rng.random_bool(if is_lost { 0.5 } else { forgets }) {
                    key = before;
                }
            }
        }
    }
    draft.history()
}

fn has_order(state: &State, left: &[Step]) -> bool {
    let clocks = WrongClocks::default();
    let sure = left.iter().map(|step| step.op).filter(|op| op.outcome != Kind::Info);
    let Some(due) = sure.min_by_key(|op| op.end) else { return true };
    let can_be_next = |at: usize| {
        let next = state.after(&left[at], &clocks).filter(|_| left[at].op.begin < due.end);
        next.is_some_and(|next| has_order(&next, &[&left[..at], &left[at + 1..]].concat()))
    };
    (0..left.len()).any(can_be_next)
        || state.expired(due.ended, &clocks).is_some_and(|next| has_order(&next, left))
}

#[test]
fn the_shortcuts_change_no_verdict() {
    let mut rejected = 0;
    for seed in 0..3_000 {
        let history = history(&mut StdRng::seed_from_u64(seed), 1, 4, 0.3, 0.3);
        let operations = history.operations();
        let steps: Vec<Step> = operations.iter().flat_map(Step::all_of).collect();
        let is_rejected = Linearizable.check(&history).valid == Valid::No;
        assert_eq!(is_rejected, !has_order(&State::ABSENT, &steps), "seed {seed}:\n{}", history.to_edn());
        rejected += usize::from(is_rejected);
    }
    assert!((500..2_500).contains(&rejected), "{rejected}");
}

#[test]
fn long_histories_of_a_correct_key_are_accepted() {
    let verdict = Linearizable.check(&history(&mut StdRng::seed_from_u64(1), 40, 100, 0.05, 0.0));
    assert_eq!(verdict.valid, Valid::Yes, "{verdict:?}");
}
