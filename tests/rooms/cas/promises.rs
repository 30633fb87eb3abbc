//! Promises against a replica that forgets nothing. All ballots are of one epoch, because the partition copy refuses
//! the others (rule 9).

use quoral::replica::promises::{KeyHash, Promised, Promises};
use quoral::types::limits::{CAS_PROMISE_LIFE, CAS_PROMISES};
use quoral::types::time::Mono;

use super::*;

#[test]
fn nothing_below_a_promise_is_accepted_whatever_is_forgotten() {
    let keys = [b"a", b"b", b"c"].map(|key| KeyHash::of(key));
    let mut accepted = 0;
    for (seed, mut random) in seeds(200) {
        let mut promises = Promises::default();
        let mut bound = BallotNumber(0);
        let mut promised = [None::<CasBallot>; 3];
        let mut stored = [None; 3];
        let mut now = Mono(0);
        for _ in 0..300 {
            let key = random.random_range(0..keys.len());
            let near = pick(&mut random, &[promised[key].unwrap_or(ballot(0)).number, promises.low_water()]);
            let number = near.0.saturating_add_signed(random.random_range(-2..5));
            let ballot = CasBallot {
                process: Nonce(random.random_range(0..2)),
                sequel: random.random_range(0..2),
                ..ballot(number)
            };
            match random.random_range(0..20) {
                0 => promises = Promises::new(bound),
                1 => assert!(promises.fence(ballot.number) >= ballot.number, "seed {seed}"),
                2..5 => now = now + CAS_PROMISE_LIFE,
                5..12 => {
                    let Ok(when) = promises.promise(now, keys[key], ballot) else { continue };
                    if when == Promised::AfterCommit {
                        bound = promises.wanted_bound().unwrap_or(bound);
                        promises.bound_is_stored(bound);
                    }
                    promised[key] = promised[key].max(Some(ballot));
                }
                _ => {
                    let is_allowed = Some(ballot) >= promised[key].max(stored[key])
                        && ballot.number > promises.low_water();
                    assert_eq!(
                        promises.begin_accept(keys[key], ballot, stored[key]).is_ok(),
                        is_allowed,
                        "seed {seed}"
                    );
                    // The storage refuses some writes.
                    let written = (is_allowed && random.random_bool(0.8)).then_some(ballot);
                    promises.end_accept(keys[key], written);
                    stored[key] = written.or(stored[key]);
                    accepted += usize::from(is_allowed);
                }
            }
        }
    }
    assert!(accepted > 1_000, "{accepted} votes prove little");
}

#[test]
fn a_flood_of_promises_takes_bounded_memory_and_all_are_kept() {
    let numbers = 1..=3 * CAS_PROMISES as u64;
    let key = |number: u64| KeyHash::of(&number.to_be_bytes());
    let mut promises = Promises::default();
    for number in numbers.clone() {
        assert!(promises.promise(Mono(0), key(number), ballot(number)).is_ok());
        assert!(promises.count() <= 2 * CAS_PROMISES);
    }
    for number in numbers.step_by(7) {
        let just_below = CasBallot { process: Nonce(0), ..ballot(number) };
        assert!(promises.begin_accept(key(number), just_below, None).is_err(), "promise {number} is broken");
    }
}
