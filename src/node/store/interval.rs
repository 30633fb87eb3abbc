//! Syncs the storage at intervals, for a node with `durability = "interval"`. Such a node acknowledges writes
//! before they are synced. After a power cut it may have lost the writes since the last sync.

use super::Committer;
use crate::node::host::env::CommitMode;

/// Syncs every 200 ms. Returns when a sync fails; then the node acknowledges nothing any more.
pub async fn sync_at_intervals(committer: Committer, mode: CommitMode) {
    let mut ticks = tokio::time::interval(std::time::Duration::from_millis(200));
    loop {
        ticks.tick().await;
        let storage = committer.writer().storage.clone();
        let synced = match mode {
            // The threads of background jobs have a lower priority, which would widen what a power cut can lose.
            CommitMode::Thread => tokio::task::spawn_blocking(move || storage.sync()).await,
            CommitMode::Inline => Ok(storage.sync()),
        };
        if !matches!(synced, Ok(Ok(()))) {
            committer.writer().fail(format!("a sync failed: {synced:?}"));
            return;
        }
    }
}
