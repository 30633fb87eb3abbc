//! Shows that a coordinator has not stood still since it asked the other replicas about a request id.
//!
//! Another node takes a write over when its coordinator has been silent for more than [`SILENT_AFTER`]. So the coordinator renews a
//! lease of that length while it waits, and makes no version after the lease has lapsed. A time limit alone can't do this: it must
//! allow for slow disks and distant nodes, and then outlasts the patience of the other node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::types::limits::SILENT_AFTER;
use crate::types::time::Mono;

/// This is much shorter than a lease, so that a late timer on a busy node does not end the lease.
pub const RENEW_EVERY: Duration = Duration::from_millis(10);

/// All clones end at the same time.
#[derive(Debug, Clone)]
pub struct Lease(Arc<AtomicU64>);

impl Lease {
    /// A lease that holds for [`SILENT_AFTER`] from `now`.
    pub fn new(now: Mono) -> Lease {
        Lease(Arc::new(AtomicU64::new((now + SILENT_AFTER).0)))
    }

    /// Whether each renewal up to `now` has come in time.
    pub fn holds(&self, now: Mono) -> bool {
        now.0 < self.0.load(Ordering::Relaxed)
    }

    /// A lease that has lapsed stays lapsed.
    pub fn renew(&self, now: Mono) {
        if self.holds(now) {
            self.0.fetch_max((now + SILENT_AFTER).0, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_outlasts_any_wait_but_no_pause() {
        let mut now = Mono(0);
        let lease = Lease::new(now);
        for _ in 0..1_000 {
            now = now + RENEW_EVERY;
            lease.clone().renew(now);
            assert!(lease.holds(now));
        }
        lease.renew(now + SILENT_AFTER);
        assert!(!lease.holds(now + SILENT_AFTER));
    }
}
