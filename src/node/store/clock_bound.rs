//! Keeps the stored bound of the clock ahead of the time, while this node coordinates puts.
//!
//! An offer leaves the node only when that bound is above its stamp, and the bound is only `CLOCK_LEASE` ahead. So a put after a short
//! pause would wait for a sync here, and then for those of the replicas. Under load the writes renew the bound themselves. Otherwise
//! this costs about seven small syncs in a second, until [`KEPT_FOR`] after the last put.

use std::time::Duration;

use futures_util::FutureExt as _;

use super::Committer;
use crate::storage::Batch;
use crate::types::limits::CLOCK_LEASE;
use crate::types::time::{WallMs, millis};
use crate::version::hlc::Stamp;

const KEPT_FOR: Duration = Duration::from_secs(5);
/// This job renews the bound when less than this is left. Writes do so earlier, so under load it has nothing to do.
const RENEW_BELOW: Duration = Duration::from_millis(80);
const LOOK_EVERY: Duration = Duration::from_millis(30);
const _: () =
    assert!(RENEW_BELOW.as_millis() < CLOCK_LEASE.as_millis() / 2, "the clock would return no new bound");

/// Runs for as long as the node does.
pub async fn keep_ahead(committer: Committer) {
    let clock = committer.writer().clock.clone();
    loop {
        committer.needs_bound.notified().await;
        let mut until = clock.mono() + KEPT_FOR;
        while clock.mono() < until {
            tokio::time::sleep(LOOK_EVERY).await;
            if committer.needs_bound.notified().now_or_never().is_some() {
                until = clock.mono() + KEPT_FOR;
            }
            let now = clock.wall();
            // A bound that is written already needs only its sync, which has begun.
            let bound = committer.with_minter(|minter| minter.clock().bound());
            if bound <= Stamp::at(WallMs(now.0 + millis(RENEW_BELOW))) {
                committer.with_minter(|minter| minter.clock_mut().observe(Stamp::at(now)));
                // Each group of jobs begins with a new bound if one is due. If this fails, the next put stores it.
                let _ = committer.write(Batch::new()).await;
            }
        }
    }
}
