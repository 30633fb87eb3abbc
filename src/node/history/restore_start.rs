//! Begins a restore: chooses its cut, notes where its logs are read from, and has the cluster map decide that.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use parking_lot::Mutex;

use super::History;
use crate::api::history::Start;
use crate::api::restore::{RestoreError, RestoreRequest, RestoreView};
use crate::history::cut::stamp_at;
use crate::node::consensus::Consensus;
use crate::ring::histories::Log;
use crate::ring::layout::ClusterMap;
use crate::ring::new_restore::Outset;
use crate::types::error::Failure;
use crate::types::ids::LogId;
use crate::types::time::Mono;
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
        let decided = maps.catch_up(links).await;
        if let Some(view) = running(&maps.current()) {
            return Ok(view);
        }
        let map = decided?;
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
        for (id, _) in &logs {
            self.drain(*id, None, deadline).await?;
        }
        let cut = match request.at {
            Some(at) => self.cut_at(map, &logs, at, deadline).await?,
            // The latest time of a doubt may be hours ahead, and the restore would wait for it.
            None => stamp_at(clock.wall(), self.filed_by_now(&logs, deadline).await?),
        };
        let cut = logs.iter().filter_map(|(_, log)| map.modes.histories.earliest(log)).fold(cut, Stamp::max);
        let mut starts = BTreeMap::new();
        for (id, log) in &logs {
            let seeks = Vec::from_iter(
                log.all_shards().map(|shard| self.seek(*id, shard, Start::Above(cut), deadline)),
            );
            starts.insert(*id, try_join_all(seeks).await?);
        }
        Ok(Outset { now, cut, starts })
    }

    async fn filed_by_now(&self, logs: &[(LogId, &Log)], deadline: Mono) -> Result<Stamp, Failure> {
        let mut filed = Stamp::default();
        for (id, log) in logs {
            let searches = Vec::from_iter(log.all_shards().map(|shard| self.last_page(*id, shard, deadline)));
            for (_, page) in try_join_all(searches).await?.into_iter().flatten() {
                filed = filed.max(page.greatest_stamp);
            }
        }
        Ok(filed)
    }
}
