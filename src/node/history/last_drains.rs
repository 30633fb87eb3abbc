//! Files the last changes of dropped keyspaces whose logs have no further use, and closes those logs (`src/ring/endings.rs`).
//!
//! The node that leads the maps does the work. It tries again until it succeeds, unless disks are full. The keyspace may
//! have been dropped to make room then, so its records go, and the log keeps its gap.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::History;
use crate::node::consensus::Consensus;
use crate::node::host::log_pace::LogPace;
use crate::ring::layout::ClusterMap;
use crate::types::error::{Cause, Failure};
use crate::types::ids::LogId;

/// The time for one drain.
const DRAIN_WITHIN: Duration = Duration::from_secs(2);
const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// How many logs are drained at a time.
const LOGS_AT_ONCE: usize = 16;

fn awaiting(map: &ClusterMap) -> Vec<LogId> {
    map.modes.histories.open_logs().filter(|(_, log)| log.awaits_drain()).map(|(id, _)| id).collect()
}

impl History {
    /// Runs for as long as the node does.
    pub(super) async fn run_last_drains(self: Arc<Self>) {
        let Consensus { maps, links, .. } = &*self.consensus;
        let mut changes = maps.watch();
        let mut pace = LogPace::default();
        while changes.wait_for(|map| !awaiting(map).is_empty()).await.is_ok() {
            let map = maps.current();
            if maps.leads(links) && self.coordinator.admission.check_serving().is_ok() {
                // A replica that does not know of the drop could take a write after the drain has asked it.
                maps.tell_all(links, &map).await;
                for ids in awaiting(&map).chunks(LOGS_AT_ONCE) {
                    let drains = Vec::from_iter(ids.iter().map(|id| Box::pin(self.drain_last(*id))));
                    if let Some(failure) = join_all(drains).await.into_iter().find_map(Result::err)
                        && pace.is_due(self.coordinator.clock.mono())
                    {
                        let problem = failure.problem();
                        tracing::warn!(
                            problem,
                            "a dropped keyspace is kept until its last changes are filed"
                        );
                    }
                }
            }
            let _ = tokio::time::timeout(LOOK_AGAIN, changes.changed()).await;
        }
    }

    async fn drain_last(self: &Arc<Self>, id: LogId) -> Result<(), Failure> {
        let Consensus { maps, links, .. } = &*self.consensus;
        let is_drained = match self.drain(id, None, self.coordinator.clock.mono() + DRAIN_WITHIN).await {
            Ok(_) => true,
            Err(Failure { cause: Cause::DiskFull(_), .. }) => false,
            Err(failure) => return Err(failure),
        };
        maps.change(links, |map, _| map.after_last_drain(id, is_drained).map_err(Failure::from)).await
    }
}
