//! Counts the requests of clients that a node has finished, by the time that they took.
//!
//! `status --watch` reads these counts from all nodes. From the difference between two answers it computes the rates and
//! latencies of the time between them. Counts of several nodes can be added, which gives the latencies of the whole
//! cluster. The histograms of `/metrics` can't be read back, and their steps are wider.
//!
//! Each step of the scale is 19% longer than the one before, so a latency that is read from it is wrong by at most 9%.

use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::encoding::EncodeLabelValue;
use serde::{Deserialize, Serialize};

/// The kind of a client's request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, EncodeLabelValue)]
pub enum Verb {
    Put,
    Get,
    Delete,
    Scan,
    Batch,
}

/// How a client's request ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, EncodeLabelValue)]
pub enum RequestOutcome {
    Ok,
    Invalid,
    Unavailable,
    TooFewAcks,
    Overloaded,
    Other,
}

/// The upper end of the first step of the scale, in microseconds. `proto/quoral/v1/cluster.proto` names it too.
const FIRST_MICROS: f64 = 16.0;
/// The time doubles in this many steps.
const STEPS_TO_DOUBLE: f64 = 4.0;
/// The number of steps. The last one begins at about four minutes, and has all longer requests.
pub(super) const STEPS: usize = 97;

/// Numbers of requests, by the time that they took.
type Counts = [AtomicU64; STEPS];

/// Counts the requests of one node.
#[derive(Debug)]
pub struct Finished {
    writes: Counts,
    reads: Counts,
    failed: AtomicU64,
}

/// The counts of a node at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinishedRequests {
    /// Successful puts and deletes, by the time that they took. Zeros at the end are left out.
    pub writes: Vec<u64>,
    /// Successful gets, by the time that they took. Zeros at the end are left out.
    pub reads: Vec<u64>,
    /// Puts, deletes and gets that failed, except those in which the client asked for something invalid.
    pub failed: u64,
}

impl Default for Finished {
    fn default() -> Finished {
        let counts = || std::array::from_fn(|_| AtomicU64::new(0));
        Finished { writes: counts(), reads: counts(), failed: AtomicU64::new(0) }
    }
}

impl Finished {
    /// Counts a request that took `micros`. Scans are left out, because their times depend on their lengths. Batches are
    /// left out too, because each of their items is counted.
    pub fn count(&self, verb: Verb, outcome: RequestOutcome, micros: u64) {
        let counts = match verb {
            Verb::Put | Verb::Delete => &self.writes,
            Verb::Get => &self.reads,
            Verb::Scan | Verb::Batch => return,
        };
        let counter = match outcome {
            RequestOutcome::Ok => &counts[step(micros)],
            RequestOutcome::Invalid => return,
            _ => &self.failed,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// The counts since the node was started.
    pub fn counts(&self) -> FinishedRequests {
        let read = |counts: &Counts| {
            let mut counts: Vec<u64> = counts.iter().map(|count| count.load(Ordering::Relaxed)).collect();
            counts.truncate(counts.iter().rposition(|count| *count > 0).map_or(0, |last| last + 1));
            counts
        };
        FinishedRequests {
            writes: read(&self.writes),
            reads: read(&self.reads),
            failed: self.failed.load(Ordering::Relaxed),
        }
    }
}

/// The step of the scale to which a time belongs.
#[allow(clippy::cast_precision_loss, reason = "microseconds, far below 2^52")]
#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a logarithm, 0 or more")]
fn step(micros: u64) -> usize {
    let doublings = (micros as f64 / FIRST_MICROS).log2();
    if doublings < 0.0 { 0 } else { ((doublings * STEPS_TO_DOUBLE) as usize + 1).min(STEPS - 1) }
}

/// The time in microseconds in which this share of the requests was finished: 0.5 gives the median. `None` if there were
/// no requests.
#[allow(clippy::cast_precision_loss, reason = "the result is not exact anyway")]
pub fn quantile(counts: &[u64], share: f64) -> Option<f64> {
    let total = counts.iter().copied().fold(0, u64::saturating_add);
    let mut left = total as f64 * share;
    let found = counts.iter().position(|count| {
        left -= *count as f64;
        *count > 0 && left <= 0.0
    });
    // The middle of the step, on the logarithmic scale.
    found.map(|step| FIRST_MICROS * ((step as f64 - 0.5) / STEPS_TO_DOUBLE).exp2())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_back_with_a_small_error() {
        for micros in [16, 17, 100, 999, 1_000, 65_536, 3_000_000, 200_000_000] {
            let finished = Finished::default();
            finished.count(Verb::Get, RequestOutcome::Ok, micros);
            let read = quantile(&finished.counts().reads, 0.5).expect("a request");
            assert!((read / micros as f64 - 1.0).abs() < 0.1, "{micros} was read as {read}");
        }
        assert_eq!([0, 15, 16, u64::MAX].map(step), [0, 0, 1, STEPS - 1]);
    }

    #[test]
    fn quantiles_are_those_of_the_sorted_times() {
        // 98 short requests, one of middle length and a long one.
        let counts = [0, 98, 0, 1, 0, 0, 1];
        let step_of = |share| quantile(&counts, share).map(|micros| step(micros as u64));
        let found = [0.0, 0.5, 0.98, 0.99, 1.0].map(step_of);
        assert_eq!(found, [Some(1), Some(1), Some(1), Some(3), Some(6)]);
        assert_eq!((quantile(&[], 0.5), quantile(&[0, 0], 0.5)), (None, None));
    }

    #[test]
    fn only_puts_deletes_and_gets_count() {
        let finished = Finished::default();
        for verb in [Verb::Put, Verb::Delete, Verb::Get, Verb::Scan, Verb::Batch] {
            for outcome in [RequestOutcome::Ok, RequestOutcome::Invalid, RequestOutcome::Overloaded] {
                finished.count(verb, outcome, 20);
            }
        }
        let expected = FinishedRequests { writes: vec![0, 0, 2], reads: vec![0, 0, 1], failed: 3 };
        assert_eq!(finished.counts(), expected);
    }
}
