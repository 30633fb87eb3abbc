//! Keeps the journals within their size, and deletes those of feeds that are off. It never waits for a reader.

use std::sync::Arc;
use std::time::Duration;

use crate::node::config::StorageConfig;
use crate::node::store::Committer;
use crate::replica::journal::{self, Head, Heads};
use crate::telemetry::metrics::Metrics;
use crate::types::error::Cause;
use crate::types::ids::MapVersion;

const PAUSE: Duration = Duration::from_secs(1);

/// Runs for as long as the node does.
pub async fn trim_journals(committer: Committer, config: StorageConfig, metrics: Arc<Metrics>) {
    let mut tails = Heads::new();
    while !committer.has_failed() {
        tokio::time::sleep(PAUSE).await;
        let budget = config.journal_budget(committer.storage().disk_space().map(|disk| disk.size));
        match pass(&committer, budget, &mut tails).await {
            Ok(bytes) => drop(metrics.journal_bytes.set(bytes)),
            Err(cause) => tracing::warn!(?cause, "the journals can't be trimmed now"),
        }
    }
}

/// Returns the size that is left.
async fn pass(committer: &Committer, budget: u64, tails: &mut Heads) -> Result<u64, Cause> {
    let (map, heads) = committer.with_copies(|copies| (copies.map().clone(), copies.journals.clone()));
    for (feed, head) in &heads {
        // After a crash, a journal can be newer than the stored map.
        let is_on = *feed > map.version || map.modes.feeds.values().any(|since| since == feed);
        // For a feed that is on, this only finds the first row.
        if tails.get(feed).is_none_or(|tail| !is_on && tail.position < head.position) {
            trim(committer, *feed, tails, *head, is_on.then_some(u64::MAX)).await?;
        }
    }
    let size = |tails: &Heads, feed: &MapVersion| heads[feed].offset.saturating_sub(tails[feed].offset);
    let share = journal::fair_share(heads.keys().map(|feed| size(tails, feed)).collect(), budget);
    for (feed, head) in &heads {
        if size(tails, feed) > share {
            trim(committer, *feed, tails, *head, Some(share)).await?;
        }
    }
    Ok(heads.keys().map(|feed| size(tails, feed)).sum())
}

async fn trim(
    committer: &Committer,
    feed: MapVersion,
    tails: &mut Heads,
    head: Head,
    keep: Option<u64>,
) -> Result<(), Cause> {
    loop {
        let tail = tails.get(&feed).copied().unwrap_or_default();
        let step =
            committer.read_in_background(move |_, storage| journal::trim(storage, feed, tail, head, keep));
        let (batch, tail) = step.await.map_err(|error| Cause::Storage(error.to_string()))?;
        if batch.is_empty() {
            tails.insert(feed, tail);
            return Ok(());
        }
        committer.write_patiently(batch).await?;
        tails.insert(feed, tail);
    }
}
