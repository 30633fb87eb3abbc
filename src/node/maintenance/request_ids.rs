//! Forgets the outcomes of requests whose time is over (see `src/replica/requests.rs`).

use std::time::Duration;

use crate::node::store::Committer;
use crate::types::limits::COMMIT_GROUP;

/// The most entries that are deleted at once. It is more than a group of writes can add meanwhile.
const FORGET_AT_ONCE: usize = 2 * COMMIT_GROUP;
/// How often the job looks for old entries.
const FORGET_EVERY: Duration = Duration::from_secs(1);

/// Forgets old request ids, for as long as the node runs.
pub async fn forget_requests(committer: Committer) {
    let mut ticks = tokio::time::interval(FORGET_EVERY);
    loop {
        ticks.tick().await;
        loop {
            match committer.forget_requests(FORGET_AT_ONCE).await {
                Ok(true) => {}
                Ok(false) => break,
                Err(cause) => {
                    tracing::debug!(?cause, "old request ids can't be forgotten now");
                    break;
                }
            }
        }
    }
}
