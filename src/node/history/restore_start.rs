//! Begins a restore: chooses its cut, notes where its logs are read from, and has the cluster map decide that.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use parking_lot::Mutex;

use super::History;
use crate::api::history::Start;
use crate::api::restore::{RestoreError, RestoreRequest, RestoreView};
use crate::history::cut::{is_in_doubt, stamp_at};
use crate::history::search::Goal;
use crate::node::consensus::Consensus;
use crate::ring::layout::ClusterMap;
use crate::ring::new_restore::Outset;
use crate::types::error::Invalid;
use crate::types::ids::LogId;
use crate::types::log_position::Shard;
use crate::types::time::{Mono, WallMs};
use crate::version::hlc::Stamp;

/// The time for the drains and searches before a restore begins.
const BEGINS_WITHIN: Duration = Duration::from_secs(30);

impl History {
    /// Returns the restore as it began, or the running one that the request repeats.
    pub async fn begin_restore(
        self: &Arc<Self>,
        request: &RestoreRequest,
    ) -> Result<RestoreView, RestoreError> {
        let Consensus { maps, links, .. } = &*self.consensus;
        let running = |map: &ClusterMap| RestoreView::of(map, map.restore_like(request)?);
        let map = maps.newest(links).await;
        if let Some(view) = running(&map) {
            return Ok(view);
        }
        let outset = self.outset(&map, request).await?;
        // A small restore may have left the map by the time that `change` returns.
        let view = Mutex::new(None);
        let begin = |map: &ClusterMap, _: bool| -> Result<Option<ClusterMap>, RestoreError> {
            let next = if running(map).is_some() { None } else { Some(map.with_restore(request, &outset)?) };
            *view.lock() = running(next.as_ref().unwrap_or(map));
            Ok(next)
        };
        maps.change(links, begin).await?;
        Ok(view.into_inner().expect("a map that begins a restore has it"))
    }

    async fn outset(
        self: &Arc<Self>,
        map: &ClusterMap,
        request: &RestoreRequest,
    ) -> Result<Outset, RestoreError> {
        let clock = &self.coordinator.clock;
        let now = clock.wall_range().latest;
        let deadline = clock.mono() + BEGINS_WITHIN;
        let logs = map.logs_to_restore(request, now)?;
        let mut cut = stamp_at(request.at.unwrap_or(now), Stamp::default());
        for (id, log) in &logs {
            self.drain(*id, None, deadline).await?;
            let searches =
                Vec::from_iter(log.all_shards().map(|shard| self.reached(*id, shard, request.at, deadline)));
            let reached = try_join_all(searches).await?;
            cut = reached.into_iter().chain(map.modes.histories.earliest(log)).fold(cut, Stamp::max);
        }
        let mut starts = BTreeMap::new();
        for (id, log) in &logs {
            let seeks = Vec::from_iter(
                log.all_shards().map(|shard| self.seek(*id, shard, Start::Above(cut), deadline)),
            );
            starts.insert(*id, try_join_all(seeks).await?);
        }
        Ok(Outset { now, cut, starts })
    }

    /// The greatest stamp that a shard had filed by the time `at`, or by now.
    async fn reached(
        &self,
        log: LogId,
        shard: Shard,
        at: Option<WallMs>,
        deadline: Mono,
    ) -> Result<Stamp, RestoreError> {
        let goal = at.map_or(Goal::End, |at| Goal::WallFrom(WallMs(at.0.saturating_add(1))));
        let place = self.find_page(log, shard, goal, deadline).await?;
        let before = place.before.map(|(_, page)| page.greatest_stamp).unwrap_or_default();
        let Some(at) = at else { return Ok(before) };
        let page = self.read_page(log, shard, place.page, deadline).await?;
        let now = self.coordinator.clock.wall_range().latest;
        if let Some(ahead) =
            page.as_ref().map(|page| page.greatest_wall).filter(|next| is_in_doubt(*next, now))
        {
            let problem = format!(
                "is {}, but a clock was wrong: the history has a change dated {}, and can't tell what came before your time. \
                 Restore to an earlier time, without a time, or from a backup. To mend this for later times, switch the history off and on",
                at.utc(),
                ahead.utc()
            );
            return Err(Invalid::new("at", problem).into());
        }
        let changes = page.into_iter().flat_map(|page| page.changes).map(|(_, change)| change);
        Ok(changes.filter(|change| change.wall <= at).map(|change| change.new.stamp).fold(before, Stamp::max))
    }
}
