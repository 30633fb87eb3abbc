//! Lets all code that works for a request add to its timeline (`src/telemetry/top/timeline.rs`).
//!
//! The trace is a task-local value, so the functions between a request's entrance and its waits need not pass it on. A new task
//! does not inherit it, and must be given a clone.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::telemetry::top::timeline::{Stage, Timeline};
use crate::types::time::Mono;

tokio::task_local! {
    static CURRENT: Trace;
}

/// The shared timeline of one request. The default records nothing, and is what background jobs get.
#[derive(Clone, Default)]
pub struct Trace(Option<Arc<Mutex<Timeline>>>);

impl Trace {
    /// The trace of a new request.
    pub fn start() -> Trace {
        Trace(Some(Arc::default()))
    }

    /// The trace of the request for which the caller works.
    pub fn current() -> Trace {
        CURRENT.try_with(Trace::clone).unwrap_or_default()
    }

    /// Makes this the current trace while `work` runs. Pass a pinned reference, so that a large future is not copied.
    pub fn follow<F: Future + Unpin>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), work)
    }

    /// Calls `edit` under the lock of the timeline, if there is one.
    pub fn with<T>(&self, edit: impl FnOnce(&mut Timeline) -> T) -> Option<T> {
        Some(edit(&mut self.0.as_ref()?.lock()))
    }

    /// See [`Timeline::begin`].
    pub fn begin(&self, stage: Stage, now: Mono) {
        self.with(|timeline| timeline.begin(stage, now));
    }

    /// See [`Timeline::end`].
    pub fn end(&self, stage: Stage, now: Mono, is_answered: bool) {
        self.with(|timeline| timeline.end(stage, now, is_answered));
    }

    /// See [`Timeline::stop`].
    pub fn stop(&self, now: Mono) {
        self.with(|timeline| timeline.stop(now));
    }
}
