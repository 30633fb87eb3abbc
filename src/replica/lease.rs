//! Tells a shard until when it may make a version. `src/quorum/lease.rs` moves that time while the job waits in the queue.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::types::time::Mono;

/// All clones have the same time. At first it never comes.
#[derive(Debug, Clone)]
pub struct LeaseEnd(Arc<AtomicU64>);

impl Default for LeaseEnd {
    fn default() -> LeaseEnd {
        LeaseEnd(Arc::new(AtomicU64::new(u64::MAX)))
    }
}

impl LeaseEnd {
    /// The new time may be earlier or later than the old one.
    pub fn set(&self, end: Mono) {
        self.0.store(end.0, Ordering::Relaxed);
    }

    /// Whether it is too late to make the version.
    pub fn has_come(&self, now: Mono) -> bool {
        now.0 >= self.0.load(Ordering::Relaxed)
    }
}
