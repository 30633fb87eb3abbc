//! Notes the steps of the cluster's time in the map, while a history is open. `src/history/lookout.rs` decides when.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::History;
use crate::history::lookout::{Lookout, Reading, Sight};
use crate::node::consensus::Consensus;
use crate::ring::histories::ClockStep;
use crate::ring::layout::ClusterMap;
use crate::types::error::Failure;

/// A time between a correction of the clocks and the next look can't be restored.
const LOOK_EVERY: Duration = Duration::from_millis(200);

impl History {
    /// The setting `clock.max_skew_ms`. A restore to a time is exact within it, or within the default if that is more.
    pub fn clock_skew(&self) -> Duration {
        Duration::from_millis(self.coordinator.committer.with_minter(|minter| minter.clock().max_skew_ms()))
    }

    /// `None` while the time is in doubt.
    fn look_at_clocks(&self, map: &ClusterMap) -> Option<(Reading, Sight)> {
        let clock = &self.coordinator.clock;
        let now = Reading::of(clock.wall_range(), clock.mono())?;
        let dated = *self.dated.lock();
        let mut lookout = self.consensus.lookout.lock();
        lookout.follow_doubts(dated, now.mono);
        Some((now, lookout.look(&map.modes.histories, dated, now)))
    }

    /// Runs for as long as the node does.
    pub(super) async fn note_clock_steps(self: Arc<Self>, mut admitted: watch::Receiver<bool>) {
        let Consensus { maps, lookout, .. } = &*self.consensus;
        let has_logs = |map: &Arc<ClusterMap>| map.modes.histories.open_logs().next().is_some();
        let mut changes = maps.watch();
        while admitted.wait_for(|admitted| *admitted).await.is_ok()
            && changes.wait_for(has_logs).await.is_ok()
        {
            if matches!(self.follow_clocks(), Some(Sight::Step(_))) {
                // After a failure, the next look finds the step again.
                let _ = Box::pin(self.note_clock_step()).await;
                // New dates are in doubt until the lookout has seen the step in the map.
                self.follow_clocks();
            }
            tokio::time::sleep(LOOK_EVERY).await;
            if !has_logs(&maps.current()) {
                let fresh = Lookout::new(self.clock_skew());
                *lookout.lock() = fresh;
            }
        }
        std::future::pending().await
    }

    /// Looks at the clocks, and accepts the reading if it is steady.
    fn follow_clocks(&self) -> Option<Sight> {
        let Consensus { maps, links, lookout, .. } = &*self.consensus;
        let map = maps.current();
        // The changes of an era must have stamps above its own.
        links.observe_clock(map.modes.histories.last_clock_step().stamp);
        let (now, sight) = self.look_at_clocks(&map)?;
        if sight == Sight::Steady {
            lookout.lock().accept(&map.modes.histories, now);
        }
        Some(sight)
    }

    async fn note_clock_step(&self) -> Result<(), Failure> {
        let Consensus { maps, links, .. } = &*self.consensus;
        // A node that was cut off may have an old map, or be alone with its time.
        maps.of_majority(links).await?;
        let next = |map: &ClusterMap, _: bool| -> Result<Option<ClusterMap>, Failure> {
            let Some((now, Sight::Step(from))) = self.look_at_clocks(map) else { return Ok(None) };
            let doubted = self.dated.lock().doubted;
            let known = self.coordinator.committer.with_minter(|minter| minter.clock().last()).max(doubted);
            let next = map.with_clock_step(ClockStep::noted(known, from, now.wall))?;
            links.observe_clock(next.modes.histories.last_clock_step().stamp);
            Ok(Some(next))
        };
        maps.change(links, next).await
    }
}
