//! Decides how fast anti-entropy works: slowly while it only confirms that replicas are equal, and at full speed while one of them
//! catches up.
//!
//! Rules:
//! 1. A pass *catches up* while it finds records that a replica has missed. These are overdue, because newer ones are left out. Sums that
//!    differ are not enough: writes and purges that are on their way make them differ all the time.
//! 2. A pass that catches up does not rest, and the default rate does not hold for it. Any other rate is the operator's, and holds.
//! 3. A peer is compared as soon as it is back. While some trees are left, more passes follow after pauses that double, up to the
//!    interval. They bring the last writes that it has missed, which were too new for the first pass.

use std::time::Duration;

use crate::types::limits::{EXCHANGE_RECORDS, REPAIR_RATE_DEFAULT};
use crate::types::time::Mono;

/// How long to rest after a request while clients are served.
const REST_BUSY: Duration = Duration::from_millis(5);
/// A pass has caught up when it has found no missed record for this long.
const CAUGHT_UP_AFTER: Duration = Duration::from_secs(1);
/// The first pause of rule 3.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// A page has one record for each this many bytes of the rate. The rest after a larger page could be so long that another node takes
/// over the tree (`engaged.rs`).
const RATE_OF_RECORD: u64 = 4 << 10;
const PAGE_RECORDS_MIN: usize = 4;

/// Whether a pass catches up. The default is that it does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CatchUp {
    since: Mono,
    until: Mono,
}

impl CatchUp {
    /// Notes that missed records are being repaired.
    pub fn note(&mut self, now: Mono) {
        if now >= self.until {
            self.since = now;
        }
        self.until = now + CAUGHT_UP_AFTER;
    }

    /// For how long the pass has been catching up; `None` if it does not.
    pub fn age(self, now: Mono) -> Option<Duration> {
        (now < self.until).then(|| Duration::from_micros(now.micros_since(self.since)))
    }
}

/// How long to rest after messages of this many bytes. `rate` is `repair.rate_bytes`.
pub fn rest(rate: u64, bytes: u64, catches_up: bool, is_busy: bool) -> Duration {
    let by_rate = Duration::from_micros(bytes.saturating_mul(1_000_000) / rate.max(1));
    match catches_up {
        true if rate == REPAIR_RATE_DEFAULT => Duration::ZERO,
        false if is_busy => by_rate.max(REST_BUSY),
        _ => by_rate,
    }
}

/// The most records in a page at this rate.
pub fn page_records(rate: u64) -> usize {
    usize::try_from(rate / RATE_OF_RECORD).unwrap_or(usize::MAX).clamp(PAGE_RECORDS_MIN, EXCHANGE_RECORDS)
}

/// When the next scheduled pass with one peer is due. The default is at once.
#[derive(Debug, Clone, Copy, Default)]
pub struct NextPass {
    due: Mono,
    /// The last pause since the peer is back.
    pause: Duration,
    away_since: Option<Mono>,
}

impl NextPass {
    /// Notes that the peer can't be reached.
    pub fn peer_is_away(&mut self, now: Mono) {
        *self = NextPass { away_since: self.away_since.or(Some(now)), ..NextPass::default() };
    }

    /// For how long the pass has waited for the peer.
    pub fn waited(self, now: Mono) -> Duration {
        self.away_since.map_or(Duration::ZERO, |since| Duration::from_micros(now.micros_since(since)))
    }

    pub fn is_due(self, now: Mono) -> bool {
        now >= self.due
    }

    /// Notes that a pass has ended. `is_done` says that it has left no tree.
    pub fn passed(&mut self, now: Mono, interval: Duration, is_done: bool) {
        let pause = if is_done { interval } else { (2 * self.pause).max(FIRST_PAUSE).min(interval) };
        *self = NextPass { due: now + pause, pause, away_since: None };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_configured_rate_slows_a_pass_that_catches_up() {
        let second = Duration::from_secs(1);
        assert_eq!(rest(REPAIR_RATE_DEFAULT, REPAIR_RATE_DEFAULT, true, true), Duration::ZERO);
        assert_eq!(rest(REPAIR_RATE_DEFAULT, REPAIR_RATE_DEFAULT, false, false), second);
        assert_eq!(rest(REPAIR_RATE_DEFAULT, 1, false, true), REST_BUSY);
        assert_eq!(rest(4_000, 4_000, true, true), second);

        let mut catch_up = CatchUp::default();
        assert_eq!(catch_up.age(Mono(7)), None);
        catch_up.note(Mono(7));
        catch_up.note(Mono(7) + second / 2);
        assert_eq!(catch_up.age(Mono(7) + second), Some(second));
        assert_eq!(catch_up.age(Mono(7) + 2 * second), None);
    }

    #[test]
    fn passes_follow_each_other_quickly_only_after_a_return() {
        let interval = Duration::from_secs(5);
        let now = Mono(9);
        let mut next = NextPass::default();
        for _ in 0..2 {
            assert!(next.is_due(now));
            for (is_done, pause) in [(false, 1), (false, 2), (true, 5), (false, 5)] {
                next.passed(now, interval, is_done);
                assert_eq!(next.due, now + Duration::from_secs(pause));
            }
            next.peer_is_away(now);
            next.peer_is_away(now + interval);
            assert_eq!(next.waited(now + interval), interval);
        }
    }
}
