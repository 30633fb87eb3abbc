//! Fills the stamp cache after a start. `src/replica/stamp_warm_up.rs` says why, and reads the records.
//!
//! The records are not read by the commit thread, so no write waits for these reads. A write may wait a moment while the stamps
//! of one step are added to the cache.
//!
//! The warm-up stops when it has read eight times `storage.stamp_cache_bytes` of records.

use std::time::Duration;

use super::Committer;
use crate::node::host::env::CommitMode;
use crate::replica::stamp_warm_up::{WarmUp, WarmUpStep};

/// The pause between two steps. It leaves processor time and the disk to the requests of clients.
const REST: Duration = Duration::from_millis(2);

/// Fills the stamp cache from the stored records. Then it waits for ever, because the tasks of a node must not end.
pub async fn run(committer: Committer, mode: CommitMode) {
    let stamps = &committer.writer().stamps;
    let mut next = WarmUp::begin(stamps.lock().most_bytes());
    let mut first_error = None;
    while let Some(progress) = next.take().filter(|_| !stamps.lock().is_warm) {
        // This must come before the read. Otherwise the cache could get a version that a write has just replaced.
        stamps.lock().begin_step();
        let reader = committer.clone();
        let step = mode.run_apart(move || progress.step(reader.storage())).await;
        let WarmUpStep { versions, error, rest } = step.unwrap_or_default();
        stamps.lock().end_step(&versions);
        (next, first_error) = (rest, first_error.or(error));
        tokio::time::sleep(REST).await;
    }
    stamps.lock().is_warm = true;
    match first_error {
        None => tracing::debug!("the stamp cache is filled"),
        Some(error) => {
            tracing::warn!(%error, "some records could not be read, so the stamp cache lacks their keys")
        }
    }
    std::future::pending().await
}
