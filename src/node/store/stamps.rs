//! Fills the stamp cache after a start. `src/replica/stamp_load.rs` says why, and reads the records.
//!
//! The records are not read by the commit thread. So a slow disk delays only the load, and no write waits for it.

use std::time::Duration;

use super::Committer;
use super::writer::lock;
use crate::node::host::env::CommitMode;
use crate::replica::stamp_load::{StampLoad, StampStep};

/// The pause between two steps. It is longer than a step takes, so requests get most of the processor time.
const REST: Duration = Duration::from_millis(4);

/// Fills the stamp cache from the stored records. Then it waits for ever, because the tasks of a node must not end.
pub async fn load(committer: Committer, mode: CommitMode) {
    let stamps = &committer.writer().stamps;
    let mut next = StampLoad::begin(lock(stamps).most_bytes());
    while let Some(load) = next.take() {
        lock(stamps).begin_step();
        let reader = committer.clone();
        // After an error the load ends. Writes work without the cache too, and the scrub reports damage.
        let read = mode.run_apart(move || load.step(reader.storage())).await.and_then(Result::ok);
        let StampStep { versions, rest } = read.unwrap_or_default();
        lock(stamps).end_step(&versions);
        next = rest;
        tokio::time::sleep(REST).await;
    }
    tracing::debug!("the load of the stamp cache has ended");
    std::future::pending().await
}
