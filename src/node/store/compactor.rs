//! Compacts the files of the storage engine in the background. The engine does the work, in small steps.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::node::host::env::{Clock, in_background};
use crate::storage::StorageError;
use crate::storage::disk::DiskStorage;
use crate::storage::engine::CompactionStep;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::workers::Work;
use crate::types::backlog::Backlog;

/// The pause when there is nothing to compact, and the pause after a failure.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_FAILED: Duration = Duration::from_mins(1);
/// The pause when the disk has no room for a compaction. It is short because other programs may free space at
/// any time.
const PAUSE_FULL: Duration = Duration::from_secs(3);
/// How often the engine is offered the deletes that wait in the commit log.
const OFFER_EVERY: Duration = Duration::from_secs(10);
/// After each step the compactor pauses for this many times the duration of the step.
const REST_TIMES: u32 = 3;
/// A step seems very long if the process or the disk has stood still. Runs would pile up during a rest of that length.
const REST_MAX: Duration = Duration::from_secs(5);

/// Compacts for as long as the node runs. The space of deleted data is freed when the engine has at least `least` bytes, or
/// when the disk is full. If `least` is 0, it is freed only on a full disk.
///
/// The backlog is the time for which the compaction has not kept up. A merge that takes hours is none, as long as it does keep up.
pub async fn run(clock: Arc<dyn Clock>, storage: Arc<DiskStorage>, least: u64, metrics: Arc<Metrics>) {
    let workers = &metrics.workers;
    let least = if least == 0 { u64::MAX } else { least };
    let mut offer_at = clock.mono() + OFFER_EVERY;
    let mut behind_since = None;
    loop {
        let engine = storage.clone();
        let began = clock.mono();
        let offers = began >= offer_at;
        if offers {
            offer_at = began + OFFER_EVERY;
        }
        let step = in_background(move || {
            if offers {
                engine.freeze_deletes(began, least)?;
            }
            engine.engine().compact(began, least)
        });
        let step = step.await;
        let now = clock.mono();
        behind_since = match step {
            Ok(Ok(CompactionStep::Behind)) => behind_since.or(Some(began)),
            // The merge that has ended may have interrupted one that is still behind.
            Ok(Ok(CompactionStep::Compacted(..))) => behind_since,
            _ => None,
        };
        let behind = Duration::from_micros(behind_since.map_or(0, |since| now.micros_since(since)));
        let overdue = storage.engine().overdue(now);
        let took = Duration::from_micros(now.micros_since(began));
        let rest = if overdue.is_zero() { REST_MAX.min(took * REST_TIMES) } else { Duration::ZERO };
        let pause = match step {
            Ok(Ok(CompactionStep::Idle)) => {
                workers.idle(Work::Compaction, None);
                PAUSE
            }
            Ok(Ok(CompactionStep::More)) => {
                workers.running(Work::Compaction, 0, 0);
                rest
            }
            Ok(Ok(CompactionStep::Behind)) => {
                workers.running(Work::Compaction, 0, 0);
                Duration::ZERO
            }
            Ok(Ok(CompactionStep::Compacted(before, after))) => {
                tracing::debug!(before, after, "files of the storage engine were compacted");
                metrics.compactions.inc();
                metrics.compacted_bytes.inc_by(before.saturating_sub(after));
                workers.idle(Work::Compaction, Some(clock.wall()));
                rest
            }
            // `disks.rs` has already logged that the disk is full.
            Ok(Err(StorageError::Full)) => {
                workers.waiting(Work::Compaction, 0, "the disk has no room for it", BTreeSet::new());
                PAUSE_FULL
            }
            Ok(Err(error)) => {
                tracing::warn!(%error, "the files of the storage engine can't be compacted now");
                workers.failed(Work::Compaction);
                // The next step salvages the damaged table.
                if matches!(error, StorageError::Corrupt(_)) { PAUSE } else { PAUSE_FAILED }
            }
            // If the step panicked, this task panics too, and the node stops.
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => return,
            },
        };
        workers.backlog(Work::Compaction, Backlog::of(behind.max(overdue)));
        metrics.live_bytes.set(storage.engine().live_bytes());
        tokio::time::sleep(pause).await;
    }
}
