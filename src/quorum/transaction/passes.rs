//! Decides how often a read-only transaction reads its keys before it locks them with holds (rule 8 of `mod.rs`). Each round of reads
//! is a *pass*. These decisions affect speed, but not correctness.
//!
//! The value beside a hold is about to change, so the condition of the client's next write would fail. So the read waits a moment for
//! the holds that it meets. A pass that has waited does not count, because it has let the writer go first.

use std::time::Duration;

use crate::types::limits::{SNAPSHOT_PATIENCE, SNAPSHOT_PAUSE_MAX, SNAPSHOT_PAUSE_MIN};
use crate::types::time::Mono;

/// The passes of one request over its keys.
#[derive(Debug)]
pub struct Passes {
    began: Mono,
    patience: Duration,
    left: usize,
    /// Whether the present pass has waited for a hold.
    has_paused: bool,
}

impl Passes {
    /// The request may make `count` passes that don't wait.
    pub fn new(count: usize, began: Mono, deadline: Mono) -> Passes {
        // Most of a short timeout is kept for the passes, and for the holds that may follow them.
        let patience = SNAPSHOT_PATIENCE.min(Duration::from_micros(deadline.micros_since(began)) / 10);
        Passes { began, patience, left: count, has_paused: false }
    }

    /// How long to pause before a held key is read again. `None` if the read must follow rule 7 now.
    pub fn pause_for_hold(&mut self, now: Mono) -> Option<Duration> {
        let waited = Duration::from_micros(now.micros_since(self.began));
        let pause = waited.clamp(SNAPSHOT_PAUSE_MIN, SNAPSHOT_PAUSE_MAX);
        if waited + pause > self.patience {
            return None;
        }
        self.has_paused = true;
        Some(pause)
    }

    /// Notes a pass that has given no snapshot. Returns whether another one may follow.
    pub fn may_repeat(&mut self) -> bool {
        if !std::mem::take(&mut self.has_paused) {
            self.left = self.left.saturating_sub(1);
        }
        self.left > 0
    }
}
