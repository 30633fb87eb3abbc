//! Remembers that requests of clients have just failed, so that `status` can say what clients meet.
//!
//! Most of the verdict follows from which nodes are up and complete. That misses each cause that nobody has thought of, and those
//! that concern single keys. `src/node/requests/tracked.rs` decides which failures are the cluster's fault.
//!
//! A node keeps one *series* of reads and one of writes. A series ends after [`FAILURES_FADE`] without a failure.
//! Successes don't end it, because they may be for other keys. Neither readiness nor `quoral health` looks at it.
//!
//! A series *lasts*, and changes the exit code of `status`, once it has at least five failures on one node, over five seconds or more.
//! A failure does not count if the client may have caused it, for example by overload, a conflict, a timeout under a second, or a
//! quorum above that of the keyspace.

use std::time::Duration;

use parking_lot::Mutex;

use crate::types::limits::FAILURES_FADE;
use crate::types::time::Mono;

/// An error can name many replicas. Its beginning is enough here.
const PROBLEM_CHARS: usize = 300;

/// A series of failures, as a node reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecentFailures {
    pub count: u64,
    pub first_ago: Duration,
    pub last_ago: Duration,
    /// The keyspace and the error of the last failure.
    pub keyspace: String,
    pub problem: String,
}

#[derive(Debug)]
struct Series {
    count: u64,
    first: Mono,
    last: Mono,
    keyspace: String,
    problem: String,
}

impl Series {
    fn goes_on(&self, now: Mono) -> bool {
        now < self.last + FAILURES_FADE
    }
}

/// The latest failures of one kind of requests.
#[derive(Debug, Default)]
pub struct Failures(Mutex<Option<Series>>);

impl Failures {
    pub fn note(&self, now: Mono, keyspace: &str, problem: &str) {
        let keyspace = keyspace.to_owned();
        let problem = problem.chars().take(PROBLEM_CHARS).collect();
        let mut series = self.0.lock();
        let earlier = series.as_ref().filter(|earlier| earlier.goes_on(now));
        let (count, first) = earlier.map_or((1, now), |earlier| (earlier.count + 1, earlier.first));
        *series = Some(Series { count, first, last: now, keyspace, problem });
    }

    /// `None` if no series goes on.
    pub fn recent(&self, now: Mono) -> Option<RecentFailures> {
        let series = self.0.lock();
        let series = series.as_ref().filter(|series| series.goes_on(now))?;
        Some(RecentFailures {
            count: series.count,
            first_ago: Duration::from_micros(now.micros_since(series.first)),
            last_ago: Duration::from_micros(now.micros_since(series.last)),
            keyspace: series.keyspace.clone(),
            problem: series.problem.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_has_the_last_error_and_ends_by_itself() {
        let at = |seconds: u64| Mono(seconds * 1_000_000);
        let failures = Failures::default();
        let told = |now| failures.recent(at(now)).map(|of| (of.count, of.first_ago.as_secs(), of.problem));
        failures.note(at(0), "carts", "early");
        failures.note(at(9), "carts", &"é".repeat(1_000));
        assert_eq!(told(18), Some((2, 18, "é".repeat(PROBLEM_CHARS))));
        assert_eq!(told(19), None);
        failures.note(at(19), "carts", "late");
        assert_eq!(told(20), Some((1, 1, "late".into())));
    }
}
