//! Adds, seals and drops volumes. `src/history/rotation.rs` decides when.
//!
//! Each node runs this job, because the one that has run for longest knows best how much time has passed. The node that leads
//! (`src/node/cluster/maps.rs`) comes first, so proposals seldom compete.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::History;
use crate::history::rotation::{self, Due, Stopwatch};
use crate::node::consensus::Consensus;
use crate::node::host::log_pace::LogPace;
use crate::ring::histories::LogState;
use crate::ring::layout::ClusterMap;
use crate::ring::volumes::{Filed, Upkeep};
use crate::types::error::{Cause, Failure};
use crate::types::limits::TIMEOUT_DEFAULT;
use crate::types::log_position::{PageId, VolumeNumber};
use crate::types::time::{WallMs, millis};

/// The pauses grow from the first to the second after each change of the volumes, because a seal usually follows at once.
const LOOK_AGAIN: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(10));
/// How long the other nodes leave a step to the one that leads.
const HEAD_START: Duration = Duration::from_secs(60);

impl History {
    /// Runs for as long as the node does.
    pub(super) async fn rotate_volumes(self: Arc<Self>, mut admitted: watch::Receiver<bool>) {
        let Consensus { maps, links, .. } = &*self.consensus;
        let clock = &self.coordinator.clock;
        let mut changes = maps.watch();
        let mut stopwatch = Stopwatch::default();
        let mut pace = LogPace::default();
        while admitted.wait_for(|admitted| *admitted).await.is_ok()
            && changes.wait_for(|map| !map.modes.histories.volumes.is_empty()).await.is_ok()
        {
            let map = maps.current();
            let elapsed = stopwatch.read(&map.modes.histories, clock.mono());
            let wait = if maps.leads(links) { Duration::ZERO } else { HEAD_START };
            for due in elapsed.checked_sub(wait).map_or_else(Vec::new, |late| rotation::due(&map, late)) {
                match self.keep_up_volumes(&map, due, elapsed).await {
                    Ok(()) => break,
                    // A seal usually takes a moment.
                    Err(failure) if elapsed >= HEAD_START && pace.is_due(clock.mono()) => {
                        let problem = failure.problem();
                        tracing::warn!(?due, problem, "old changes in histories can't be deleted yet");
                    }
                    Err(_) => {}
                }
            }
            if maps.current().version == map.version {
                let _ =
                    tokio::time::timeout(elapsed.clamp(LOOK_AGAIN.0, LOOK_AGAIN.1), changes.changed()).await;
            }
        }
        std::future::pending().await
    }

    /// Does nothing if another node has changed the volumes since `seen`, or if the step is no longer due.
    async fn keep_up_volumes(&self, seen: &ClusterMap, due: Due, elapsed: Duration) -> Result<(), Failure> {
        let Consensus { maps, links, .. } = &*self.consensus;
        let step = match due {
            Due::Seal(number) => {
                let quiet = self.quiet_time(seen, number).await?;
                Upkeep::Seal(number, rotation::age_at_seal(&seen.modes.histories, number, elapsed, quiet))
            }
            Due::Drop(number) => {
                let mut filed = self.filed_up_to(seen, number).await?;
                // A volume is dropped only when its changes are a window old. A later time comes from a wrong clock.
                let now = self.coordinator.clock.wall_range().latest;
                let latest = WallMs(now.0.saturating_sub(millis(seen.modes.histories.window())));
                filed.values_mut().for_each(|(_, wall)| *wall = latest.min(*wall));
                Upkeep::DropOldest(filed)
            }
            Due::Add => Upkeep::Add(self.coordinator.clock.wall()),
            Due::NoteAges => Upkeep::NoteAges,
        };
        let mut ends = None;
        if let Due::Drop(number) = due {
            ends = Some(Box::pin(self.ends_before_drop(seen, number)).await);
        }
        let next = |map: &ClusterMap, _: bool| -> Result<Option<ClusterMap>, Failure> {
            let is_same = map.modes.histories.volumes == seen.modes.histories.volumes;
            if !is_same || !rotation::due(map, elapsed).contains(&due) {
                return Ok(None);
            }
            let mut next = map.after_upkeep(&step, elapsed);
            if let Some(ends) = &ends {
                next = next.map(|next| next.with_dropped_ends(ends.clone()));
            }
            next.map(Some).map_err(|why| Failure::with_text(Cause::Unavailable, why.to_string()))
        };
        Box::pin(maps.change(links, next)).await
    }

    /// How long ago the last change or drop in a volume was made, by the wall clocks. Fails while an open shard has not sealed it.
    async fn quiet_time(&self, map: &ClusterMap, volume: VolumeNumber) -> Result<Duration, Failure> {
        let clock = &self.coordinator.clock;
        let filed = self.filed_up_to(map, volume).await?;
        let mut last = filed.into_values().map(|(_, wall)| wall).max().unwrap_or_default();
        for (id, log) in &map.modes.histories.logs {
            if let Some(dropped) = log.dropped().filter(|dropped| dropped.last_volume == volume) {
                last = last.max(dropped.at);
            }
            let LogState::Closed { last_volume } = log.state else { continue };
            if (log.first_volume..=last_volume).contains(&volume) && !log.is_discarded() {
                for shard in log.all_shards() {
                    let page = self.last_page(*id, shard, clock.mono() + TIMEOUT_DEFAULT).await?;
                    last = page.map_or(last, |(_, page)| page.greatest_wall.max(last));
                }
            }
        }
        Ok(Duration::from_millis(clock.wall_range().earliest.0.saturating_sub(last.0)))
    }

    /// Reads the first page behind a volume in each open shard. Fails if one is not written yet.
    async fn filed_up_to(&self, map: &ClusterMap, volume: VolumeNumber) -> Result<Filed, Failure> {
        let histories = &map.modes.histories;
        let clock = &self.coordinator.clock;
        let behind = PageId::first_of(volume.next());
        let mut filed = Filed::new();
        for (id, log) in histories.open_logs() {
            if log.first_volume > volume {
                continue;
            }
            for shard in log.all_shards() {
                let Some(page) = self.read_page(id, shard, behind, clock.mono() + TIMEOUT_DEFAULT).await?
                else {
                    let problem = format!("shard {shard} of the history of {:?} is not sealed", log.name);
                    return Err(Failure::with_text(Cause::Unavailable, problem));
                };
                let (stamp, wall) = filed.entry(id).or_default();
                *stamp = page.greatest_stamp.max(*stamp);
                *wall = page.greatest_wall.max(*wall);
            }
        }
        Ok(filed)
    }
}
