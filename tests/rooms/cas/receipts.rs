//! Receipts stop a second effect for ten minutes, and take a bounded amount of room.

use std::collections::BTreeMap;

use quoral::types::ids::RequestId;
use quoral::types::limits::{
    CAS_BATCH, CAS_PINNED_RECEIPTS, CAS_RECEIPT_VERSIONS, CAS_RECEIPTS, REQUEST_MEMORY,
};
use quoral::types::time::{ClockReading, Mono, WallMs};
use quoral::version::cas::receipts::{Attempt, Obstacle, Outcome, Receipts};
use quoral::version::hlc::Stamp;

use super::*;

const FINGERPRINT: [u8; 4] = [0; 4];
const MEMORY_MS: u64 = REQUEST_MEMORY.as_secs() * 1_000;

/// The monotonic clocks of two processes are a day apart.
fn clock(process: u64, now_ms: u64) -> ClockReading {
    ClockReading { process: Nonce(process), at: Mono((process * 86_400_000 + now_ms) * 1_000) }
}

fn applied(stamp: u64) -> Outcome {
    Outcome::Applied { stamp: Stamp(stamp), sum: 0 }
}

/// Up to three attempts of each write, which arrive in any order within ten minutes. The clocks of the clients are up to an hour wrong.
fn arrivals(random: &mut StdRng) -> Vec<(u64, Attempt)> {
    let mut arrivals = Vec::new();
    let skew = pick(random, &[0, 3_600_000]);
    for id in 0..300 {
        let made = random.random_range(0..3 * MEMORY_MS);
        let id_time = random.random_bool(0.9).then(|| WallMs(made + random.random_range(0..=skew)));
        for attempt in 0..random.random_range(1..=3) {
            let delay = pick(random, &[0, 0, 100, 20_000, MEMORY_MS]);
            arrivals.push((made + delay, Attempt { id: RequestId(id), id_time, is_first: attempt == 0 }));
        }
    }
    arrivals.sort_by_key(|(at, _)| *at);
    arrivals
}

#[test]
fn no_write_is_judged_again_within_ten_minutes() {
    let mut remembered = 0;
    let mut forgotten = 0;
    for (seed, mut random) in seeds(30) {
        let mut receipts = Receipts::default();
        let mut final_outcomes = BTreeMap::new();
        let kept = pick(&mut random, &[0, 3, CAS_RECEIPTS]);
        let rival = pick(&mut random, &[0.0, 0.1]);
        for (now, attempt) in arrivals(&mut random) {
            receipts = receipts.next(clock(random.random_bool(rival).into(), now));
            let is_timed_first = attempt.is_first && attempt.id_time.is_some();
            let Ok(found) = receipts.find(attempt, FINGERPRINT, None) else {
                assert!(
                    !attempt.is_first && attempt.id_time.is_some(),
                    "seed {seed}: {attempt:?} is refused"
                );
                forgotten += 1;
                continue;
            };
            assert_eq!(found, final_outcomes.get(&attempt.id).copied(), "seed {seed}");
            if found.is_some() {
                assert_eq!(receipts.find(attempt, [1; 4], None), Err(Obstacle::IdTaken), "seed {seed}");
                remembered += 1;
                continue;
            }
            let outcome = pick(&mut random, &[applied(now), applied(now), Outcome::Unchanged]);
            receipts.add(attempt, FINGERPRINT, outcome);
            receipts.trim_at(WallMs(0), kept, random.random_range(0..=CAS_RECEIPT_VERSIONS));
            // Whoever repeats a write does not believe the "unchanged" of its first attempt.
            if outcome != Outcome::Unchanged || !is_timed_first {
                final_outcomes.insert(attempt.id, outcome);
            }
        }
    }
    assert!(remembered > 100 && forgotten > 100, "{remembered} and {forgotten} repeats prove little");
}

#[test]
fn a_busy_key_keeps_a_bounded_number_of_receipts_and_none_after_ten_minutes() {
    for (seed, mut random) in seeds(2) {
        let mut receipts = Receipts::default();
        let mut taken = Vec::new();
        for _ in 0..30 {
            receipts = receipts.next(clock(0, 0));
            for _ in 0..CAS_BATCH {
                let id_time = random.random_bool(0.4).then_some(WallMs(1));
                let attempt = Attempt { id: RequestId(random.random()), id_time, is_first: true };
                match receipts.find(attempt, FINGERPRINT, None) {
                    Ok(None) => taken.extend(
                        receipts
                            .add(attempt, FINGERPRINT, applied(1))
                            .then_some((attempt, receipts.serial())),
                    ),
                    other => {
                        assert_eq!((other, id_time), (Err(Obstacle::TooManyPinned), None), "seed {seed}")
                    }
                }
            }
            receipts.trim_at(WallMs(0), CAS_RECEIPTS, CAS_RECEIPT_VERSIONS);
        }
        let found: Vec<_> = taken
            .iter()
            .map(|(attempt, serial)| receipts.find(*attempt, FINGERPRINT, Some(*serial)))
            .collect();
        assert!(!found.contains(&Ok(None)), "seed {seed}: the retry of a coordinator would count twice");
        let most = CAS_PINNED_RECEIPTS + CAS_RECEIPTS.max(CAS_BATCH * CAS_RECEIPT_VERSIONS as usize);
        assert!(taken.len() > most && found.iter().flatten().count() <= most, "seed {seed}");
        assert_eq!(receipts.next(clock(0, MEMORY_MS)).pinned(), CAS_PINNED_RECEIPTS, "seed {seed}");
        let later = receipts.next(clock(0, MEMORY_MS + 1));
        assert!(
            taken
                .iter()
                .all(|(attempt, serial)| later.find(*attempt, FINGERPRINT, Some(*serial)) == Ok(None)),
            "seed {seed}"
        );
    }
}
