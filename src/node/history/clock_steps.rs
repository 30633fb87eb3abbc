//! Notes the jumps of the cluster's time in the map, while a history is open. `src/history/lookout.rs` decides when.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::History;
use crate::history::lookout::{Lookout, Reading};
use crate::node::consensus::Consensus;
use crate::ring::histories::ClockStep;
use crate::ring::layout::ClusterMap;
use crate::types::error::Failure;
use crate::types::limits::CLOCK_STEP_MIN;
use crate::types::time::WallMs;

/// A time between a correction of the clocks and the next look can't be restored.
const LOOK_EVERY: Duration = Duration::from_millis(200);

impl History {
    /// Right clocks never differ by this much.
    pub(super) fn clock_tolerance(&self) -> Duration {
        let skew_ms = self.coordinator.committer.with_minter(|minter| minter.clock().max_skew_ms());
        CLOCK_STEP_MIN.max(2 * Duration::from_millis(skew_ms))
    }

    /// `None` while the time is in doubt.
    fn read_clocks(&self) -> Option<Reading> {
        let clock = &self.coordinator.clock;
        let range = clock.wall_range();
        (range.earliest == range.latest).then(|| Reading { mono: clock.mono(), wall: range.believed })
    }

    fn step_from(&self, lookout: &Lookout, map: &ClusterMap, now: Reading) -> Option<WallMs> {
        let dated = *self.dated.lock();
        lookout.step_from(&map.modes.histories, dated, now, self.clock_tolerance())
    }

    /// Runs for as long as the node does.
    pub(super) async fn note_clock_steps(self: Arc<Self>, mut admitted: watch::Receiver<bool>) {
        let Consensus { maps, links, .. } = &*self.consensus;
        let has_logs = |map: &Arc<ClusterMap>| map.modes.histories.open_logs().next().is_some();
        let mut changes = maps.watch();
        let mut lookout = Lookout::default();
        while admitted.wait_for(|admitted| *admitted).await.is_ok()
            && changes.wait_for(has_logs).await.is_ok()
        {
            let map = maps.current();
            let histories = &map.modes.histories;
            // The changes of an era must have stamps above its own.
            links.observe_clock(histories.last_clock_step().stamp);
            if let Some(now) = self.read_clocks() {
                if self.step_from(&lookout, &map, now).is_none() {
                    lookout.accept(histories, now);
                } else {
                    // After a failure, the next look finds the step again.
                    let _ = Box::pin(self.note_clock_step(&lookout)).await;
                }
            }
            tokio::time::sleep(LOOK_EVERY).await;
            if !has_logs(&maps.current()) {
                lookout = Lookout::default();
            }
        }
        std::future::pending().await
    }

    async fn note_clock_step(&self, lookout: &Lookout) -> Result<(), Failure> {
        let Consensus { maps, links, .. } = &*self.consensus;
        // A node that was cut off may have an old map, or be alone with its time.
        maps.of_majority(links).await?;
        let next = |map: &ClusterMap, _: bool| -> Result<Option<ClusterMap>, Failure> {
            let Some(now) = self.read_clocks() else { return Ok(None) };
            let Some(from) = self.step_from(lookout, map, now) else { return Ok(None) };
            let stamp = self.coordinator.committer.with_minter(|minter| minter.clock().last());
            let next = map.with_clock_step(ClockStep { stamp, from, to: now.wall })?;
            links.observe_clock(next.modes.histories.last_clock_step().stamp);
            Ok(Some(next))
        };
        maps.change(links, next).await
    }
}
