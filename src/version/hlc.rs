//! The hybrid logical clock that gives each version its stamp (Kulkarni et al. 2014).
//!
//! A stamp has 64 bits: 48 for the milliseconds and 16 for a counter. The clock follows the node's wall
//! clock, and also every stamp that it gets to see, however far in the future that is. So a new version
//! always gets a greater stamp than the version that it replaces, even if a node once had a wrong wall clock.
//! Stamps in the future do no harm, because they only order versions. Code that needs the time of day, for a
//! time to live or a grace, reads the wall clock instead.
//!
//! An earlier version of this clock refused stamps from far in the future. A key that was written while a
//! wall clock was two hours fast could then be neither written nor deleted for two hours (known failure F17).
//!
//! Invariants:
//! 1. Each stamp that is issued is greater than all stamps that were issued or observed before.
//! 2. Each issued stamp is less than the *bound* that the clock returned last. So is each observed stamp,
//!    after [`Hlc::lease`] was called. The caller stores the bound before (or together with) the version that
//!    needs it, and a restarted clock begins at its stored bound. So stamps keep growing over a restart
//!    (known failure F13).
//!
//! The clock believes the stamps of the cluster's own nodes. A stamp that comes from a client must be checked
//! first, with [`Hlc::check`].

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::types::limits::CLOCK_LEASE;
use crate::types::time::WallMs;

/// A point in hybrid logical time: `milliseconds << 16 | counter`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Stamp(pub u64);

const COUNTER_BITS: u32 = 16;
/// The greatest wall-clock time that is used for stamps, in the year 6429. Half of all stamps are greater
/// than that. So there is always a next stamp, even if a wall clock shows the greatest possible time.
const LAST_WALL: WallMs = WallMs(u64::MAX >> (COUNTER_BITS + 1));

impl Stamp {
    /// The first stamp that belongs to this millisecond.
    pub fn at(wall: WallMs) -> Stamp {
        Stamp(wall.min(LAST_WALL).0 << COUNTER_BITS)
    }

    /// The milliseconds of the stamp.
    pub fn wall(self) -> WallMs {
        WallMs(self.0 >> COUNTER_BITS)
    }

    /// The next greater stamp.
    pub fn next(self) -> Stamp {
        Stamp(self.0.saturating_add(1))
    }
}

impl fmt::Debug for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0 >> COUNTER_BITS, self.0 & 0xffff)
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A client sent a stamp that is further in the future than any stamp of this cluster can be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("stamp {stamp} is {ahead_ms} ms ahead of this node's clock, over the limit of {limit_ms} ms")]
pub struct TooFarAhead {
    /// The stamp that the client sent.
    pub stamp: Stamp,
    /// How far the stamp is ahead of this node's clock, in milliseconds.
    pub ahead_ms: u64,
    /// How far a stamp may be ahead, in milliseconds. This is the setting `clock.max_skew_ms`.
    pub limit_ms: u64,
}

/// The hybrid logical clock of a node.
#[derive(Debug, Clone)]
pub struct Hlc {
    last: Stamp,
    bound: Stamp,
    /// The greatest bound that was forgotten. The next one must not be less, because other nodes may know the stored one.
    forgotten: Stamp,
    max_skew_ms: u64,
}

/// A new stamp, and the bound that must be durable before the stamp leaves the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Issued {
    /// The new stamp.
    pub stamp: Stamp,
    /// A new bound (the clock stays below it until it returns a greater one), to be stored before or together
    /// with the version that has the stamp. `None` if the stored bound is still greater than the stamp.
    pub new_bound: Option<Stamp>,
}

impl Hlc {
    /// A clock that begins at the bound that the node stored last (`Stamp(0)` for a new node). `max_skew` is
    /// the allowed difference between the nodes' wall clocks.
    pub fn new(durable_bound: Stamp, max_skew: Duration) -> Hlc {
        let max_skew_ms = u64::try_from(max_skew.as_millis()).unwrap_or(u64::MAX);
        Hlc { last: durable_bound, bound: durable_bound, forgotten: Stamp::default(), max_skew_ms }
    }

    /// The allowed difference between the nodes' wall clocks, in milliseconds.
    pub fn max_skew_ms(&self) -> u64 {
        self.max_skew_ms
    }

    /// The greatest stamp that was issued or observed.
    pub fn last(&self) -> Stamp {
        self.last
    }

    /// The bound that the clock returned last. All issued stamps are less than it.
    pub fn bound(&self) -> Stamp {
        self.bound
    }

    /// Issues a stamp that is greater than all that were issued or observed before, and greater than `floor`,
    /// which is the stamp of the version that the new one replaces.
    pub fn issue(&mut self, now: WallMs, floor: Stamp) -> Issued {
        let before = self.last.max(floor);
        self.draw(now, floor);
        let new_bound = self.lease();
        // Each stamp must be greater than the one before, or an older version would win. The greatest
        // possible stamp is only reached if a hostile node sends it.
        let is_at_end = self.last == Stamp(u64::MAX);
        assert!(is_at_end || (before < self.last && self.last < self.bound), "a stamp is out of its bounds");
        Issued { stamp: self.last, new_bound }
    }

    /// Like [`Hlc::issue`], but returns no bound. The stamp may be stored only when a stored bound is above it.
    pub fn draw(&mut self, now: WallMs, floor: Stamp) -> Stamp {
        self.last = Stamp::at(now).max(self.last.max(floor).next());
        self.last
    }

    /// Must be called when the last bound could not be stored. Then the clock returns a new bound together
    /// with the next stamp.
    pub fn forget_bound(&mut self) {
        self.forgotten = self.forgotten.max(std::mem::take(&mut self.bound));
    }

    /// Returns a new bound if the stamps that the clock has seen have used up half of the last one, so that it is stored before a
    /// put needs it. The caller must store the new bound before it stores a record with an observed stamp. Otherwise a
    /// restarted node could issue stamps below those of its own records.
    pub fn lease(&mut self) -> Option<Stamp> {
        let lease_ms = u64::try_from(CLOCK_LEASE.as_millis()).unwrap_or(0);
        if self.last.wall().0 + lease_ms / 2 < self.bound.wall().0 {
            return None;
        }
        self.bound = Stamp::at(WallMs(self.last.wall().0 + lease_ms))
            .max(self.last.next())
            .max(self.forgotten.max(self.bound));
        // The greatest possible stamp is only reached if a hostile node sends it.
        let is_at_end = self.last == Stamp(u64::MAX);
        assert!(
            is_at_end || self.last < self.bound,
            "after a restart, the clock would be behind its own records"
        );
        Some(self.bound)
    }

    /// Always returns a new, greater bound, even if the last one is still sufficient.
    pub fn raise_bound(&mut self) -> Stamp {
        self.lease().unwrap_or_else(|| {
            self.bound = self.bound.next();
            self.bound
        })
    }

    /// Returns an error for a stamp that no node can have issued, because it is further ahead of this clock
    /// than the nodes' clocks may differ.
    pub fn check(&self, now: WallMs, stamp: Stamp) -> Result<(), TooFarAhead> {
        let ahead_ms = stamp.wall().0.saturating_sub(now.max(self.last.wall()).0);
        if ahead_ms > self.max_skew_ms {
            return Err(TooFarAhead { stamp, ahead_ms, limit_ms: self.max_skew_ms });
        }
        Ok(())
    }

    /// Tells the clock about a stamp from another node. All stamps issued later are greater.
    pub fn observe(&mut self, stamp: Stamp) {
        self.last = self.last.max(stamp);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::limits::CLOCK_SKEW_DEFAULT;
    use proptest::prelude::*;

    const HOUR: u64 = 3_600_000;

    fn clock(bound: Stamp) -> Hlc {
        Hlc::new(bound, CLOCK_SKEW_DEFAULT)
    }

    #[test]
    fn stamps_follow_the_wall_clock_and_never_repeat() {
        let mut c = clock(Stamp(0));
        let a = c.issue(WallMs(1_000), Stamp(0)).stamp;
        let b = c.issue(WallMs(1_000), Stamp(0)).stamp;
        assert_eq!(a, Stamp::at(WallMs(1_000)));
        assert_eq!(b, a.next());
        assert!(c.issue(WallMs(900), Stamp(0)).stamp > b, "the wall clock stepped back, the stamps did not");
    }

    /// Test of the known failure F13: a restarted clock begins above all stamps that it issued before,
    /// whatever the wall clock shows.
    #[test]
    fn f13_the_bound_survives_a_restart() {
        let mut c = clock(Stamp(0));
        let mut durable = Stamp(0);
        let mut last = Stamp(0);
        for ms in [1_000, 1_001, 1_150, 1_199, 1_200, 1_500] {
            let issued = c.issue(WallMs(ms), Stamp(0));
            durable = issued.new_bound.unwrap_or(durable);
            last = issued.stamp;
            assert!(last < durable);
        }
        let mut again = clock(durable);
        assert!(again.issue(WallMs(1_490), Stamp(0)).stamp > last, "the clock stepped back");
    }

    /// Test of the known failure F17: any node that holds a version with a stamp from hours ahead can replace
    /// it at once.
    #[test]
    fn f17_a_version_from_far_ahead_can_be_replaced() {
        let far = Stamp::at(WallMs(2 * HOUR));
        let mut holder = clock(Stamp(0));
        assert_eq!(holder.issue(WallMs(1_000), far).stamp, far.next());
    }

    /// Test of the known failures F13 and F17: a node that stored a stamp from far in the future still issues
    /// greater ones after a restart.
    #[test]
    fn f17_the_bound_is_above_what_was_observed() {
        let far = Stamp::at(WallMs(2 * HOUR));
        let mut c = clock(Stamp(0));
        c.observe(far);
        let bound = c.lease().expect("the old bound is below it");
        assert!(bound > far);
        c.observe(far);
        assert_eq!(c.lease(), None, "the bound is still great enough");
        assert!(clock(bound).issue(WallMs(1_000), Stamp(0)).stamp > far);
    }

    /// If a bound could not be stored, the next bound must not be less than that one.
    /// Other nodes would take a lower bound for the sign of a disk that was replaced by an older copy.
    #[test]
    fn a_bound_after_a_refused_write_is_not_below_the_stored_one() {
        let mut clock = Hlc::new(Stamp(5), Duration::ZERO);
        clock.raise_bound();
        let stored = clock.raise_bound();
        clock.forget_bound();
        clock.forget_bound();
        assert!(clock.lease() >= Some(stored));
    }

    #[test]
    fn a_bound_that_was_not_stored_is_returned_again() {
        let mut c = clock(Stamp(0));
        let first = c.issue(WallMs(HOUR), Stamp(0)).new_bound.expect("the first stamp needs a bound");
        c.forget_bound();
        c.observe(Stamp(5));
        assert_eq!(c.lease(), Some(first));
    }

    /// A client can't move the clock of the cluster forward: a stamp that no node can have issued is refused.
    #[test]
    fn f17_a_client_can_not_name_a_stamp_from_the_future() {
        let mut c = clock(Stamp(0));
        assert_eq!(c.check(WallMs(1_000), Stamp::at(WallMs(1_500))), Ok(()));
        let refused = c.check(WallMs(1_000), Stamp::at(WallMs(1_501))).expect_err("501 ms ahead");
        assert_eq!((refused.ahead_ms, refused.limit_ms), (501, 500));
        c.observe(Stamp::at(WallMs(HOUR)));
        assert_eq!(c.check(WallMs(1_000), Stamp::at(WallMs(HOUR))), Ok(()), "a node issued this stamp");
    }

    /// There is a next stamp even if the wall clock shows the greatest time. At the greatest possible stamp,
    /// the clock does not panic.
    #[test]
    fn stamps_do_not_run_out() {
        let mut c = clock(Stamp(0));
        let mut last = Stamp(0);
        for _ in 0..3 {
            let next = c.issue(WallMs(u64::MAX), Stamp(0)).stamp;
            assert!(next > last && next.0 < u64::MAX / 2 + (1 << 20), "{next}");
            last = next;
        }
        c.observe(Stamp(u64::MAX));
        assert_eq!(c.issue(WallMs(1), Stamp(0)).stamp, Stamp(u64::MAX), "a hostile node sent the last stamp");
    }

    proptest! {
        /// Each stamp that the clock issues is greater than all before it, and less than the bound.
        #[test]
        fn issued_stamps_grow_and_stay_below_the_bound(
            steps in proptest::collection::vec((0u64..5_000, 0u64..10_000, 0u8..3), 1..80)
        ) {
            let mut c = clock(Stamp(0));
            let mut bound = Stamp(0);
            let mut last = Stamp(0);
            for (wall, other, what) in steps {
                let other = Stamp::at(WallMs(other));
                match what {
                    0 => c.observe(other),
                    1 => {
                        c.observe(other);
                        bound = c.lease().unwrap_or(bound);
                        prop_assert!(other < bound);
                    }
                    _ => {
                        let issued = c.issue(WallMs(wall), other);
                        prop_assert!(issued.new_bound.is_none_or(|new| new > bound));
                        bound = issued.new_bound.unwrap_or(bound);
                        prop_assert!(issued.stamp > last.max(other) && issued.stamp < bound);
                        last = issued.stamp;
                    }
                }
            }
        }
    }
}
