//! Frees the disk space of deleted data in the background. `src/storage/sled/compact.rs` does the work, in
//! small steps.

use std::collections::BTreeSet;
use std::future;
use std::sync::Arc;
use std::time::Duration;

use crate::node::host::env::{Clock, in_background};
use crate::storage::StorageError;
use crate::storage::disk::DiskStorage;
use crate::storage::sled::compact::CompactionStep;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::workers::Work;

/// The pause when there is nothing to compact, and the pause after a failure.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_FAILED: Duration = Duration::from_mins(1);
/// The pause when the disk has no room for a compaction. It is short because other programs may free space at
/// any time.
const PAUSE_FULL: Duration = Duration::from_secs(10);
/// After each step the compactor pauses for this many times the duration of the step.
const REST_TIMES: u32 = 3;

/// Compacts the log of the storage engine when it has at least `least` bytes, or never if `least` is 0. Does
/// not return.
pub async fn run(clock: Arc<dyn Clock>, storage: Arc<DiskStorage>, least: u64, metrics: Arc<Metrics>) {
    let workers = &metrics.workers;
    if least == 0 {
        workers.off(Work::Compaction, "storage.compact_bytes");
        future::pending::<()>().await;
    }
    loop {
        let engine = storage.clone();
        let began = clock.mono();
        let pause = match in_background(move || engine.engine().compact(began, least)).await {
            Ok(Ok(CompactionStep::Idle)) => {
                workers.idle(Work::Compaction, None);
                PAUSE
            }
            Ok(Ok(CompactionStep::More)) => {
                workers.running(Work::Compaction, 0, 0);
                Duration::from_micros(clock.mono().micros_since(began)) * REST_TIMES
            }
            Ok(Ok(CompactionStep::Compacted(before, after))) => {
                tracing::info!(before, after, "the log of the storage engine was compacted");
                metrics.compactions.inc();
                metrics.compacted_bytes.inc_by(before.saturating_sub(after));
                workers.idle(Work::Compaction, Some(clock.wall()));
                PAUSE
            }
            // `disks.rs` has already logged that the disk is full.
            Ok(Err(StorageError::Full)) => {
                workers.waiting(Work::Compaction, 0, "the disk has no room for it", BTreeSet::new());
                PAUSE_FULL
            }
            Ok(Err(error)) => {
                tracing::warn!(%error, "the log of the storage engine can't be compacted now");
                workers.failed(Work::Compaction);
                PAUSE_FAILED
            }
            // If the step panicked, this task panics too, and the node stops.
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => return,
            },
        };
        metrics.live_bytes.set(storage.engine().live_bytes());
        tokio::time::sleep(pause).await;
    }
}
