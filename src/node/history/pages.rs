//! Reads, finds and writes pages. They are ordinary keys of their volumes, so all reads here are linearizable.
//!
//! What is no longer kept fails as [`Cause::FeedGap`], and is never taken for an absent page.

use std::sync::Arc;

use super::History;
use crate::history::page::{Page, key_of};
use crate::history::search::{Goal, Place, Search};
use crate::node::consensus::Consensus;
use crate::ring::histories::LogState;
use crate::ring::layout::ClusterMap;
use crate::ring::route::Route;
use crate::types::error::{Cause, Failure};
use crate::types::ids::LogId;
use crate::types::key::Key;
use crate::types::log_position::{PageId, Shard, VolumeNumber};
use crate::types::time::Mono;
use crate::version::cas::command::{CasWrite, Command, Mutation, Precondition};
use crate::version::cas::receipts::Outcome;
use crate::version::large;

pub fn no_longer_kept() -> Failure {
    let text =
        "the history no longer has these changes, because they are older than its window or were discarded";
    Failure::with_text(Cause::FeedGap(text.into()), text)
}

pub(super) fn outdated_map() -> Failure {
    Failure::with_text(Cause::Unavailable, "this node does not have the newest cluster map yet")
}

fn is_dropped(map: &ClusterMap, volume: VolumeNumber) -> bool {
    let histories = &map.modes.histories;
    volume <= histories.newest_volume && !histories.volumes.contains_key(&volume)
}

impl History {
    /// `None` if the page is not written yet. It is a plain get, so a reader that waits for a page does not compete with the filer.
    pub async fn read_page(
        &self,
        log: LogId,
        shard: Shard,
        page: PageId,
        deadline: Mono,
    ) -> Result<Option<Page>, Failure> {
        let key = key_of(log, shard, page);
        let route = self.route_in(page.volume, &key).await?;
        let read = self.read_decided(&route, &key, deadline).await;
        if is_dropped(&self.consensus.maps.current(), page.volume) {
            return Err(no_longer_kept());
        }
        let page = read?.value().map(|bytes| large::sharing(bytes, || Page::decode(bytes))).transpose();
        let page = page.map_err(|bad| Failure::early(Cause::Storage(bad.to_string())))?;
        Ok(page.inspect(|page| self.dated.lock().include(page)))
    }

    /// `None` if the shard has no page that is still kept.
    pub async fn last_page(
        &self,
        log: LogId,
        shard: Shard,
        deadline: Mono,
    ) -> Result<Option<(PageId, Page)>, Failure> {
        Ok(self.find_page(log, shard, Goal::End, deadline).await?.before)
    }

    /// The first page that reaches the goal, or else the first absent one. Of the page before it, the result has only the outline.
    pub async fn find_page(
        &self,
        log: LogId,
        shard: Shard,
        goal: Goal,
        deadline: Mono,
    ) -> Result<Place, Failure> {
        self.find_page_from(log, shard, None, goal, deadline).await
    }

    /// The same, but it does not look before `known`, which must have been written.
    pub(super) async fn find_page_from(
        &self,
        id: LogId,
        shard: Shard,
        known: Option<PageId>,
        goal: Goal,
        deadline: Mono,
    ) -> Result<Place, Failure> {
        let map = self.map_where(|map| map.version.0 >= id.0).await?;
        let histories = &map.modes.histories;
        let log = histories.logs.get(&id).ok_or_else(no_longer_kept)?;
        let newest = match log.state {
            LogState::Closed { last_volume } => last_volume,
            LogState::Enabling | LogState::Open { .. } => histories.newest_volume,
        };
        let start = histories.start_of(log);
        let mut search = Search::new(goal, known.map_or(start, |known| known.max(start)), newest);
        while let Some(page) = search.wanted() {
            search.learn(page, self.read_page(id, shard, page, deadline).await?.map(Page::outline));
        }
        Ok(search.finish())
    }

    /// Writes a page if it is absent, and returns whether this very write has done so. After a failure it may still be written.
    pub(super) async fn append(
        &self,
        log: LogId,
        shard: Shard,
        id: PageId,
        page: Page,
        deadline: Mono,
    ) -> Result<bool, Failure> {
        let key = key_of(log, shard, id);
        let route = self.route_in(id.volume, &key).await?;
        self.dated.lock().include(&page);
        let write = CasWrite {
            mutation: Mutation::Put(page.encode()),
            condition: Some(Precondition::Absent),
            ttl_ms: None,
            attempt: self.consensus.new_attempt(deadline),
        };
        drop(page);
        let decision = self.consensus.run(&route, &key, Command::Write(write), deadline).await?;
        Ok(matches!(decision.result.outcome, Ok(Outcome::Applied { .. })))
    }

    pub(super) async fn delete_page(
        &self,
        log: LogId,
        shard: Shard,
        id: PageId,
        deadline: Mono,
    ) -> Result<(), Failure> {
        let key = key_of(log, shard, id);
        let route = self.route_in(id.volume, &key).await?;
        let attempt = self.consensus.new_attempt(deadline);
        let write = CasWrite { mutation: Mutation::Delete, condition: None, ttl_ms: None, attempt };
        self.consensus.run(&route, &key, Command::Write(write), deadline).await.map(drop)
    }

    async fn route_in(&self, volume: VolumeNumber, key: &Key) -> Result<Route, Failure> {
        let map = self.map_where(|map| map.modes.histories.newest_volume >= volume).await?;
        let keyspace = map.modes.histories.volumes.get(&volume).ok_or_else(no_longer_kept)?.keyspace;
        Route::of_key(map, keyspace, key.partition_key()).ok_or_else(no_longer_kept)
    }

    /// The current map, or a newer one from another node if this one is too old.
    pub(super) async fn map_where(
        &self,
        is_new_enough: impl Fn(&ClusterMap) -> bool + Send + Sync,
    ) -> Result<Arc<ClusterMap>, Failure> {
        let Consensus { maps, links, .. } = &*self.consensus;
        let mut map = maps.current();
        if !is_new_enough(&map) {
            map = Box::pin(maps.newest(links)).await;
        }
        if is_new_enough(&map) { Ok(map) } else { Err(outdated_map()) }
    }
}
