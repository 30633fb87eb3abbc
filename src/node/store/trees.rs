//! Keeps the Merkle trees on disk up to date, in the background.
//!
//! Regions that are uncertain after a crash are rebuilt from the records, and regions that have changed are
//! stored. The commit thread only stores them. A background thread reads the records.

use std::sync::Arc;
use std::time::Duration;

use super::Committer;
use super::writer::Writer;
use crate::antientropy::forest::Health;
use crate::antientropy::forest::disk::STORE_AFTER;
use crate::antientropy::rebuild::RebuildStep;
use crate::node::host::env::CommitMode;
use crate::storage::{Batch, StorageError};
use crate::telemetry::metrics::Metrics;
use crate::types::error::Cause;
use crate::types::limits::{COMMIT_QUEUE, REBUILD_RECORDS, STORE_REGIONS};
use crate::types::time::Mono;

/// The pause between two steps while there is something to rebuild, or the log is too long. It leaves processor time and the disk to clients.
const REBUILD_REST: Duration = Duration::from_millis(2);
/// The pause between two steps when there is nothing to rebuild.
const STORE_REST: Duration = Duration::from_millis(500);

/// The most entries of the log that a step deletes. Each job can add one, so this is as many as can wait during a step.
const TRIMMED_ENTRIES: usize = COMMIT_QUEUE;

/// Takes care of the trees as long as the node runs.
pub async fn tend(committer: Committer, metrics: Arc<Metrics>, mode: CommitMode) {
    let mut unfinished = None;
    loop {
        let rest = match committer.tend(false).await {
            Ok(health) => {
                metrics.repair.tree_items.set(health.items);
                metrics.repair.tree_bytes.set(u64::try_from(health.memory).unwrap_or(u64::MAX));
                metrics.repair.tree_rebuilds.set(u64::try_from(health.in_rebuild).unwrap_or(u64::MAX));
                let goes_on = health.in_rebuild > 0 && rebuild(&committer, mode, &mut unfinished).await;
                if (goes_on && !health.is_stalled) || health.is_log_behind {
                    REBUILD_REST
                } else {
                    STORE_REST
                }
            }
            Err(Cause::Overloaded(delay)) => delay,
            Err(_) if committer.has_failed() => return,
            Err(cause) => {
                tracing::warn!(?cause, "the Merkle trees can't be updated now");
                STORE_REST
            }
        };
        tokio::time::sleep(rest).await;
    }
}

/// Returns false after an error.
async fn rebuild(committer: &Committer, mode: CommitMode, unfinished: &mut Option<RebuildStep>) -> bool {
    let committer = committer.clone();
    let step = unfinished.take();
    let rebuilt = mode.run_apart(move || committer.writer().rebuild(step)).await;
    match rebuilt {
        Some(Ok(step)) => *unfinished = step,
        Some(Err(error)) => {
            tracing::warn!(%error, "the Merkle trees can't be updated now");
            return false;
        }
        None => return false,
    }
    true
}

impl Writer {
    /// Continues the rebuild. A step that has met a damaged record is returned, and must be passed in again after a job of the commit
    /// thread. Until then a write may still trust the stamp cache, and would subtract a digest that was never counted.
    pub(super) fn rebuild(
        &self,
        unfinished: Option<RebuildStep>,
    ) -> Result<Option<RebuildStep>, StorageError> {
        let end = |step| self.forest.lock().end_step(self.clock.mono(), step);
        unfinished.map_or(Ok(()), end)?;
        let lost = self.storage.upkeep().map(|upkeep| upkeep.lost()).unwrap_or_default();
        let mut left = REBUILD_RECORDS;
        while left > 0 {
            let Some(mut step) = self.forest.lock().begin_step(&lost) else { break };
            step.read(&*self.storage, |key, value| self.summary_of(key, value), &mut left);
            if step.has_damage {
                return Ok(Some(step));
            }
            end(step)?;
        }
        Ok(None)
    }

    /// Stores some regions, or `all`, and deletes old entries of their log and the trees of dropped keyspaces.
    pub(super) fn tend(&self, all: bool) -> Result<Health, Cause> {
        let mut forest = self.forest.lock();
        let now = self.clock.mono();
        let (before, most) = match all {
            true => (Mono(u64::MAX), usize::MAX),
            false => (now.minus(STORE_AFTER), STORE_REGIONS),
        };
        let (batch, count) = forest.store(before, most);
        // An ordinary store must be one batch with its entries of the log, because the forest does not hear of a part.
        for writes in batch.writes.chunks(2 * STORE_REGIONS) {
            self.write(&Batch { writes: writes.to_vec() })?;
        }
        forest.stored(count);
        let trimmed = forest.trim(TRIMMED_ENTRIES);
        if !trimmed.writes.is_empty() {
            self.write(&trimmed)?;
            forest.trimmed(&trimmed);
        }
        let map = self.map.borrow().clone();
        let gone = forest.forget(|tree| map.has_dropped(tree.keyspace));
        for writes in gone.writes.chunks(STORE_REGIONS) {
            self.write(&Batch { writes: writes.to_vec() })?;
        }
        Ok(Health { is_log_behind: forest.is_log_behind(now), ..forest.health() })
    }
}
