//! Keeps the busiest keys and the slowest requests of one node, in slots of time that expire one by one.
//!
//! On a busy node most requests take no lock here: keys are sampled, and an atomic says how slow a request must be. Slow requests
//! are not sampled. Requests that end just while a slot changes may be judged by the old one.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::report::{Busy, Report, SlowRequest, Subject};
use super::sketch::{Load, Sketch};
use crate::types::ids::KeyspaceId;
use crate::types::limits::{KEYSPACES_MAX, TOP_COUNTED_KEYS, TOP_REPORTED, TOP_ROWS};
use crate::types::time::Mono;

const SLOT_MICROS: u64 = 15_000_000;
/// Rates cover a minute, with the slot that has only begun.
const BUSY_SLOTS: u64 = 4;
/// Slow requests are kept for five minutes.
const SLOW_SLOTS: u64 = 20;
/// So many requests of each slot are all counted, so that a quiet node misses no key.
const UNSAMPLED: u64 = 1_024;
/// After those, one request is counted for this many.
const SAMPLE: u64 = 32;

#[derive(Debug, Default)]
struct Counts {
    keyspaces: Sketch<KeyspaceId, KEYSPACES_MAX>,
    keys: Sketch<Subject, TOP_COUNTED_KEYS>,
}

#[derive(Debug, Default)]
struct TopSlot {
    number: u64,
    counts: Counts,
    /// The slowest first, each with the time of its end.
    slowest: Vec<(Mono, SlowRequest)>,
}

/// The requests of one node in the last minutes.
#[derive(Debug, Default)]
pub struct Recorder {
    /// The oldest first.
    slots: Mutex<VecDeque<TopSlot>>,
    /// When the newest slot ends, by the monotonic clock.
    slot_end: AtomicU64,
    /// How many requests the newest slot has seen.
    requests: AtomicU64,
    /// A shorter request is not among the slowest of the newest slot.
    slow_micros: AtomicU64,
}

impl Recorder {
    /// Begins a new slot if it is time for that.
    fn advance(&self, now: Mono) {
        if now.0 < self.slot_end.load(Relaxed) {
            return;
        }
        let number = now.0 / SLOT_MICROS;
        let mut slots = self.slots.lock();
        if slots.back().is_some_and(|newest| newest.number >= number) {
            return;
        }
        slots.retain(|slot| slot.number + SLOW_SLOTS > number);
        for slot in slots.iter_mut().filter(|slot| slot.number + BUSY_SLOTS <= number) {
            slot.counts = Counts::default();
        }
        slots.push_back(TopSlot { number, ..TopSlot::default() });
        self.requests.store(0, Relaxed);
        self.slow_micros.store(0, Relaxed);
        self.slot_end.store((number + 1) * SLOT_MICROS, Relaxed);
    }

    /// Counts a request that ends now. `subject` is called only if it is sampled, and may decline.
    pub fn count(&self, now: Mono, is_write: bool, subject: impl FnOnce() -> Option<Subject>) {
        self.advance(now);
        let weight = match self.requests.fetch_add(1, Relaxed) {
            0..UNSAMPLED => 1,
            // A fixed stride would always hit the same keys of a client that goes round a few.
            nth if SmallRng::seed_from_u64(nth).random::<u64>().is_multiple_of(SAMPLE) => SAMPLE,
            _ => return,
        };
        let Some(subject) = subject() else { return };
        let load =
            if is_write { Load { reads: 0, writes: weight } } else { Load { reads: weight, writes: 0 } };
        if let Some(TopSlot { counts, .. }) = self.slots.lock().back_mut() {
            counts.keyspaces.add(subject.keyspace, load);
            if !subject.partition_key.is_empty() {
                counts.keys.add(subject, load);
            }
        }
    }

    /// Keeps a request that ends now, if it is among the slowest. Only then is `request` called, which may decline.
    pub fn keep_if_slow(&self, now: Mono, micros: u64, request: impl FnOnce() -> Option<SlowRequest>) {
        self.advance(now);
        if micros >= self.slow_micros.load(Relaxed)
            && let Some(request) = request()
            && let Some(TopSlot { slowest, .. }) = self.slots.lock().back_mut()
        {
            slowest.insert(slowest.partition_point(|(_, other)| other.micros >= micros), (now, request));
            slowest.truncate(TOP_ROWS);
            self.slow_micros.store(slowest.get(TOP_ROWS - 1).map_or(0, |(_, last)| last.micros + 1), Relaxed);
        }
    }

    /// The monotonic clock begins with the process, so the rates of a young node are those since its start.
    pub fn report(&self, now: Mono) -> Report {
        self.advance(now);
        let since = Mono((now.0 / SLOT_MICROS).saturating_sub(BUSY_SLOTS - 1) * SLOT_MICROS);
        let seconds = (now.micros_since(since) as f64 / 1e6).max(1.0);
        let busy = |subject, load: Load| Busy {
            subject,
            reads: load.reads as f64 / seconds,
            writes: load.writes as f64 / seconds,
        };
        let mut report = Report::default();
        for TopSlot { counts, slowest, .. } in self.slots.lock().iter() {
            let keyspaces = counts.keyspaces.counts();
            report.keyspaces.extend(keyspaces.map(|(id, load)| busy(Subject::new(*id, &[], &[]), load)));
            report.keys.extend(counts.keys.counts().map(|(key, load)| busy(key.clone(), load)));
            for (at, request) in slowest {
                report.slowest.push(SlowRequest { ago_micros: now.micros_since(*at), ..request.clone() });
            }
        }
        report.ranked(TOP_REPORTED, TOP_ROWS)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::telemetry::top::report::tests::slow;

    #[test]
    fn sampling_finds_a_hot_key_that_comes_in_step_with_it_and_forgets_it_after_a_minute() {
        let recorder = Recorder::default();
        let key = |number: u64| Subject::new(KeyspaceId(1), &number.to_be_bytes(), b"");
        // For 10 s there are 32 000 requests in a second. 1 000 of them write the hot key, and all other keys are read once.
        for nth in 0..320_000 {
            let is_hot = nth % SAMPLE == 7;
            recorder.count(Mono(nth * 31), is_hot, || Some(key(if is_hot { 7 } else { nth })));
        }
        let Report { keys, keyspaces, .. } = recorder.report(Mono(10_000_000));
        assert_eq!((&keys[0].subject, keys[0].reads), (&key(7), 0.0));
        assert!((850.0..1_150.0).contains(&keys[0].writes), "{:?}", keys[0]);
        assert!(keys[1..].iter().all(|cold| cold.reads < 4.0));
        assert!((30_000.0..32_000.0).contains(&keyspaces[0].reads), "{keyspaces:?}");
        assert_eq!(recorder.report(Mono(59_000_000)).keys[0].subject, key(7));
        assert_eq!(recorder.report(Mono(60_000_000)), Report::default());
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn exactly_the_slowest_of_the_last_slots_are_reported(
            requests in vec((prop_oneof![40 => 0..1_000_u64, 1 => 0..8 * SLOT_MICROS], 0..500_u64), 0..1_000),
        ) {
            let recorder = Recorder::default();
            let mut now = Mono(0);
            let mut all = Vec::new();
            for (pause, micros) in requests {
                now.0 += pause;
                recorder.keep_if_slow(now, micros, || Some(slow(micros)));
                all.push((micros, now.0 / SLOT_MICROS));
                let slots = recorder.slots.lock();
                prop_assert!(slots.len() as u64 <= SLOW_SLOTS && slots.iter().all(|slot| slot.slowest.len() <= TOP_ROWS));
            }
            all.retain(|(_, slot)| now.0 / SLOT_MICROS - slot < SLOW_SLOTS);
            all.sort_unstable();
            let expected: Vec<_> = all.iter().rev().take(TOP_ROWS).map(|(micros, _)| *micros).collect();
            let reported: Vec<_> = recorder.report(now).slowest.iter().map(|request| request.micros).collect();
            prop_assert_eq!(reported, expected);
        }
    }
}
