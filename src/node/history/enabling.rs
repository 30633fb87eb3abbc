//! Opens the log of a keyspace that had data before it (rule 11). The node that leads does that (`src/node/cluster/maps.rs`).
//!
//! 1. All members take the map with the log. From then on, each new round adds its changes to the outbox.
//! 2. A fence ends the older rounds. So each version without its entries is on a disk now, or will never be.
//! 3. A scan of all copies decides each key in which they differ. So none of those versions can take effect later.
//! 4. A majority builds the hidden index. Until then drains fail, so a restore would fail, and a backup would save no changes.
//! 5. The window begins above all stamps that the scan has met.
//!
//! The scan asks only the owners. So it waits while the ring changes, and while a former owner still has a copy to hand on.
//!
//! Caveat: the progress is not stored. If another node begins to lead, it begins again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use super::History;
use crate::node::consensus::Consensus;
use crate::node::host::log_pace::LogPace;
use crate::ring::histories::{Log, LogState};
use crate::ring::layout::ClusterMap;
use crate::ring::route::Route;
use crate::rpc::messages::owners::AskCopies;
use crate::types::error::{Cause, Failure};
use crate::types::ids::{LayoutVersion, LogId, NodeId, PartitionId};
use crate::types::limits::{ENABLING_REST, TIMEOUT_DEFAULT};
use crate::version::hlc::Stamp;

const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// How many logs take a step at a time. They take turns, so a small keyspace does not wait for the end of a large one.
const STEPS_AT_ONCE: usize = 4;
/// A log that has waited for this long is worth a warning.
const PATIENCE: Duration = Duration::from_secs(60);

/// How far one log is.
#[derive(Debug, Default)]
struct Progress {
    /// The layout under which steps 1 and 2 were made.
    fenced: Option<LayoutVersion>,
    /// The partitions below this one are scanned.
    partition: u32,
    /// The last key that is scanned in the next one.
    after: Option<Bytes>,
    greatest_stamp: Stamp,
}

/// Imports are no changes, so the log of a keyspace waits for the end of its restore.
fn is_due(map: &ClusterMap, log: &Log) -> bool {
    log.state == LogState::Enabling && !map.modes.restoring.contains_key(&log.keyspace)
}

fn due_logs(map: &ClusterMap) -> Vec<LogId> {
    map.modes.histories.open_logs().filter(|(_, log)| is_due(map, log)).map(|(id, _)| id).collect()
}

fn waiting(problem: String) -> Failure {
    Failure::with_text(Cause::Unavailable, problem)
}

impl History {
    /// The members without which a log can't open, and which don't answer this node.
    pub fn waits_for(&self, log: &Log) -> Vec<NodeId> {
        let map = self.consensus.maps.current();
        if !is_due(&map, log) {
            return Vec::new();
        }
        map.layout.members.iter().map(|member| member.id).filter(|id| !self.consensus.answers(*id)).collect()
    }

    /// Runs for as long as the node does.
    pub(super) async fn enable_logs(self: Arc<Self>, mut admitted: watch::Receiver<bool>) {
        let Consensus { maps, links, .. } = &*self.consensus;
        let mut changes = maps.watch();
        let turns = Arc::new(Semaphore::new(STEPS_AT_ONCE));
        // Each task ends by itself when its log is no longer due, or this node no longer leads.
        let mut tasks = JoinSet::new();
        let mut running = BTreeMap::new();
        while admitted.wait_for(|admitted| *admitted).await.is_ok()
            && changes.wait_for(|map| !due_logs(map).is_empty()).await.is_ok()
        {
            while let Some(ended) = tasks.try_join_next_with_id() {
                let task = match ended {
                    Ok((task, ())) => task,
                    Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                    Err(error) => error.id(),
                };
                running.retain(|_, known| *known != task);
            }
            if maps.leads(links) {
                for id in due_logs(&maps.current()) {
                    let open = || tasks.spawn(self.clone().enable_log(id, turns.clone())).id();
                    running.entry(id).or_insert_with(open);
                }
            }
            let _ = tokio::time::timeout(LOOK_AGAIN, changes.changed()).await;
        }
        std::future::pending().await
    }

    async fn enable_log(self: Arc<Self>, id: LogId, turns: Arc<Semaphore>) {
        let Consensus { maps, links, .. } = &*self.consensus;
        let clock = &self.coordinator.clock;
        let mut progress = Progress::default();
        let mut pace = LogPace::default();
        let mut went_on = clock.mono();
        while maps.leads(links) {
            let turn = turns.acquire().await;
            let map = maps.current();
            let Some(log) = map.modes.histories.logs.get(&id).filter(|log| is_due(&map, log)) else { return };
            let began = clock.mono();
            let stepped = Box::pin(self.enable_further(&map, id, log, &mut progress)).await;
            drop(turn);
            let now = clock.mono();
            if let Err(failure) = stepped {
                if went_on + PATIENCE <= now && pace.is_due(now) {
                    let problem = failure.problem();
                    tracing::warn!(keyspace = log.name, problem, "the history can't be switched on yet");
                }
                tokio::time::sleep(LOOK_AGAIN).await;
                continue;
            }
            went_on = now;
            let took = Duration::from_micros(now.micros_since(began));
            tokio::time::sleep(self.coordinator.admission.load().rest(took, ENABLING_REST)).await;
        }
    }

    /// Sets the fence, scans one page, or opens the log.
    async fn enable_further(
        &self,
        map: &Arc<ClusterMap>,
        id: LogId,
        log: &Log,
        progress: &mut Progress,
    ) -> Result<(), Failure> {
        let Consensus { maps, links, .. } = &*self.consensus;
        let clock = &self.coordinator.clock;
        let deadline = clock.mono() + TIMEOUT_DEFAULT;
        if progress.partition == map.partitions.count() {
            self.check_drainable(map, id, log, deadline).await?;
            // If the time is in doubt, the window must not begin before the history did.
            let now = clock.wall_range().latest;
            let since = progress.greatest_stamp.max(Stamp::at(clock.wall()));
            return maps
                .change(links, |map, _| map.with_open_log(id, since, now).map_err(Failure::from))
                .await;
        }
        if map.plans.change.is_some() {
            return Err(waiting("the ring is being changed".into()));
        }
        if progress.fenced != Some(map.layout.version) {
            self.fence_all(map).await?;
            progress.fenced = Some(map.layout.version);
            return Ok(());
        }
        let route =
            Route::of_key(map.clone(), log.keyspace, &[]).expect("the map has the keyspace of an open log");
        // The number is below the count of partitions, so it fits.
        let route = route.in_partition(PartitionId(progress.partition as u16));
        let page = self.coordinator.unify_page(&route, progress.after.clone(), deadline).await?;
        progress.greatest_stamp = progress.greatest_stamp.max(page.greatest_stamp);
        progress.partition += u32::from(page.after.is_none());
        progress.after = page.after;
        Ok(())
    }

    /// Steps 1 and 2.
    async fn fence_all(&self, map: &ClusterMap) -> Result<(), Failure> {
        let Consensus { maps, links, .. } = &*self.consensus;
        let members = Vec::from_iter(map.layout.members.iter().map(|member| member.id));
        let silent = |node: NodeId| waiting(format!("{} does not answer", map.name_of(node)));
        let check = |node: NodeId| async move {
            let outdated = if node == maps.me {
                maps.committer.with_copies(|copies| copies.outdated() > 0)
            } else {
                let answer = links.ask(node, AskCopies(Vec::new()), TIMEOUT_DEFAULT).await;
                answer.map_err(|_| silent(node))?.outdated > 0
            };
            if outdated {
                return Err(waiting(format!("{} still hands on former partitions", map.name_of(node))));
            }
            Ok(())
        };
        join_all(members.iter().copied().map(check)).await.into_iter().collect::<Result<(), _>>()?;
        if let Some(behind) = maps.tell_all(links, map).await.first() {
            return Err(silent(*behind));
        }
        let fenced = self.consensus.fence().await;
        members.into_iter().find(|node| !fenced.contains(node)).map_or(Ok(()), |node| Err(silent(node)))
    }
}
