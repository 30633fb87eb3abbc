//! Reads the changes of a shard, and finds positions in it. The callers check rights.
//!
//! Invariants:
//! 1. A reader never passes an absent page. So the end of a shard is the start of its first absent page, and stays a valid position
//!    whatever is written there, also a seal or an empty page.
//! 2. A position beyond the end is refused. Otherwise its reader would silently miss the changes before it.
//! 3. A poll at the end costs one get of an absent key, while the last page is in the cache.
//! 4. A position in a dropped volume is refused, unless it lies behind all dropped changes (`src/ring/dropped_ends.rs`).

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::join_all;

use super::History;
use super::pages::{no_longer_kept, outdated_map};
use crate::api::history::{HistoryPage, HistoryRead, Start, change_bytes};
use crate::history::eras::Era;
use crate::history::page::Page;
use crate::history::search::Goal;
use crate::ring::histories::Log;
use crate::ring::layout::ClusterMap;
use crate::types::change_ends::resume;
use crate::types::error::{Failure, Invalid};
use crate::types::ids::LogId;
use crate::types::limits::{PAGES_AT_ONCE, SCAN_PAGE_BYTES};
use crate::types::log_position::{LogPosition, PageId, Shard};
use crate::types::time::Mono;
use crate::version::cas::outbox::Change;

fn beyond_the_end() -> Failure {
    Invalid::new("position", "lies beyond the end of its shard, or was never given for it").into()
}

/// The log as `map` has it. It must have the shard.
pub(super) fn log_in(map: &ClusterMap, id: LogId, shard: Option<Shard>) -> Result<&Log, Failure> {
    let log =
        map.modes.histories.logs.get(&id).filter(|log| !log.is_discarded()).ok_or_else(no_longer_kept)?;
    match shard {
        Some(Shard(number)) if number >= log.shards => {
            let problem = format!("is {number}, but the history has {} shards, counted from 0", log.shards);
            Err(Invalid::new("shard", problem).into())
        }
        Some(_) | None => Ok(log),
    }
}

/// An answer that is being filled.
struct Answer<'a> {
    request: &'a HistoryRead,
    page: HistoryPage,
    bytes: usize,
    /// The pages that it has passed, and the size of their changes, wanted or not.
    passed_pages: usize,
    passed_bytes: usize,
}

impl Answer<'_> {
    fn is_full(&self) -> bool {
        self.page.changes.len() >= self.request.most.max(1) || self.bytes >= SCAN_PAGE_BYTES
    }

    fn has_reached_until(&self) -> bool {
        self.request.until.is_some_and(|until| self.page.next >= until)
    }

    /// The next pages that are worth getting at once: at most a quarter as many as it has passed, because they may be absent, and
    /// about one answer's worth of bytes.
    fn pages_ahead(&self) -> Vec<PageId> {
        let fitting = SCAN_PAGE_BYTES.saturating_mul(self.passed_pages) / self.passed_bytes.max(1);
        let count = (self.passed_pages / 4).min(fitting).min(PAGES_AT_ONCE);
        let first = self.page.next.page;
        let pages = (first.number..u32::MAX).take(count).map(|number| PageId { number, ..first });
        pages.filter(|id| self.request.until.is_none_or(|until| LogPosition::start_of(*id) < until)).collect()
    }

    /// Takes as much as it may from the page of its next position.
    fn take(&mut self, page: &Page) -> Result<(), Failure> {
        let LogPosition { page: id, place } = self.page.next;
        for (key, change) in page.changes.get(place as usize..).ok_or_else(beyond_the_end)? {
            if self.is_full() || self.has_reached_until() {
                return Ok(());
            }
            self.passed_bytes += change_bytes(key, change);
            if self.request.partition_key.as_ref().is_none_or(|wanted| wanted == key.partition_key()) {
                self.bytes += change_bytes(key, change);
                self.page.changes.push((self.page.next, key.clone(), change.clone()));
            }
            self.page.next.place += 1;
        }
        self.page.next = LogPosition::start_of(page.next(id));
        self.passed_pages += 1;
        Ok(())
    }
}

impl History {
    /// A map that is no older than the log. It lacks the log only if that is no longer kept.
    ///
    /// A consumer gives up after a refusal, so none may follow from slow peers, or from a disk that can't store their map.
    pub async fn map_for(&self, log: LogId) -> Result<Arc<ClusterMap>, Failure> {
        let is_new_enough = |map: &ClusterMap| map.version.0 >= log.0;
        if let Ok(map) = self.map_where(is_new_enough).await {
            return Ok(map);
        }
        let unknown = || Invalid::new("log", format!("is {log}, but the cluster has never had this history"));
        Ok(Some(self.decided_map().await?).filter(|map| is_new_enough(map)).ok_or_else(unknown)?)
    }

    /// A map that is no older than that of a majority.
    pub async fn decided_map(&self) -> Result<Arc<ClusterMap>, Failure> {
        Box::pin(self.consensus.maps.of_majority(&self.consensus.links)).await.map_err(|_| outdated_map())
    }

    /// Returns the next changes. After a quarter of its time it reads no further page.
    pub async fn read(self: &Arc<Self>, request: &HistoryRead) -> Result<HistoryPage, Failure> {
        let HistoryRead { log: id, shard, from, timeout, .. } = *request;
        let clock = &self.coordinator.clock;
        let deadline = clock.mono() + timeout;
        let answer_at = clock.mono() + timeout / 4;
        // The map is taken first. If the log closes later, the page that was found absent may still be written before that.
        let map = self.map_for(id).await?;
        let log = log_in(&map, id, Some(shard))?;
        let start = map.modes.histories.start_of(log);
        let dropped = map.modes.histories.dropped_ends_of(id, log, shard);
        let from = resume(from, dropped.changes, LogPosition::start_of(start));
        let request = &HistoryRead { from, ..request.clone() };
        let page = HistoryPage {
            changes: Vec::new(),
            next: from,
            is_at_end: false,
            is_closed: false,
            has_gap: false,
        };
        let mut answer = Answer { request, page, bytes: 0, passed_pages: 0, passed_bytes: 0 };
        if !answer.has_reached_until() {
            self.check_volume(request, log, start, deadline).await?;
        }
        while !answer.has_reached_until() {
            let has_moved = answer.page.next != from;
            if has_moved && (answer.is_full() || clock.mono() >= answer_at) {
                return Ok(answer.page);
            }
            self.read_ahead(id, shard, answer.pages_ahead(), deadline).await;
            match self.cached_page(id, shard, answer.page.next.page, deadline).await {
                Ok(Some(page)) => answer.take(&page)?,
                Ok(None) => {
                    if !has_moved && from != LogPosition::start_of(start) {
                        self.check_end(id, shard, from, deadline).await?;
                    }
                    let page = HistoryPage { is_at_end: true, ..answer.page };
                    if log.dropped().is_some() {
                        return Ok(Box::pin(self.end_after_drop(request, page)).await);
                    }
                    return Ok(HistoryPage { is_closed: log.is_closed(), has_gap: log.has_gap, ..page });
                }
                // The next call meets the failure again, if it lasts.
                Err(_) if has_moved => return Ok(answer.page),
                Err(failure) => return Err(failure),
            }
        }
        Ok(HistoryPage { is_at_end: true, is_closed: true, ..answer.page })
    }

    /// The log of a dropped keyspace may still have changes to file. So a shard is closed only if a drain finds
    /// nothing behind `page`. If the drain fails, the reader must ask again.
    async fn end_after_drop(self: &Arc<Self>, request: &HistoryRead, page: HistoryPage) -> HistoryPage {
        let deadline = self.coordinator.clock.mono() + request.timeout / 2;
        let Ok(ends) = self.drain(request.log, Some(request.shard), deadline).await else { return page };
        if ends != [page.next] {
            return HistoryPage { is_at_end: false, ..page };
        }
        // The drain has filed nothing if the log was closed meanwhile.
        let map = self.consensus.maps.current();
        let log = map.modes.histories.logs.get(&request.log);
        HistoryPage { is_closed: true, has_gap: log.is_none_or(|log| log.is_closed() && log.has_gap), ..page }
    }

    /// Gets pages into the cache, unless the first is there. A quiet shard has tiny pages, so one round trip for each would be slow.
    /// It ignores absent pages and failures, because [`History::read`] asks for such a page again when it needs it.
    async fn read_ahead(&self, log: LogId, shard: Shard, pages: Vec<PageId>, deadline: Mono) {
        if pages.len() > 1 && self.page_cache.lock().get((log, shard, pages[0])).is_none() {
            let mut reads = Vec::new();
            for id in pages {
                // A page that is too large for the cache must not stay until the last read has ended.
                reads.push(self.cached_page(log, shard, id, deadline).map(drop));
            }
            join_all(reads).await;
        }
    }

    /// Refuses a position whose volume is dropped, or has never had a part of the log.
    async fn check_volume(
        &self,
        request: &HistoryRead,
        log: &Log,
        start: PageId,
        deadline: Mono,
    ) -> Result<(), Failure> {
        let page = request.from.page;
        if page.volume < log.first_volume {
            return Err(Invalid::new("position", "lies before the beginning of this history").into());
        }
        if page < start {
            return Err(no_longer_kept());
        }
        if self.map_where(|map| map.modes.histories.newest_volume >= page.volume).await.is_ok() {
            return Ok(());
        }
        // The volume may exist although only a dead node knows it. So the end of the shard decides whether the position is wrong.
        // If the shard goes on in an unknown volume, this search fails as unavailable, and the reader tries again.
        let end = self.end_of(request.log, request.shard, deadline).await?;
        if end.page.volume >= page.volume { Ok(()) } else { Err(beyond_the_end()) }
    }

    /// Invariant 2, for a position whose page was just found absent.
    async fn check_end(
        &self,
        log: LogId,
        shard: Shard,
        end: LogPosition,
        deadline: Mono,
    ) -> Result<(), Failure> {
        let is_reached = match end.page.number.checked_sub(1) {
            _ if end.place > 0 => false,
            Some(number) => {
                let before = PageId { number, ..end.page };
                let known = self.page_cache.lock().is_seal((log, shard, before));
                match known {
                    Some(is_seal) => !is_seal,
                    None => self
                        .cached_page(log, shard, before, deadline)
                        .await?
                        .is_some_and(|page| !page.is_seal),
                }
            }
            None => self.end_of(log, shard, deadline).await? >= end,
        };
        if is_reached { Ok(()) } else { Err(beyond_the_end()) }
    }

    /// Finds the position at which a reader begins.
    pub async fn seek(
        self: &Arc<Self>,
        log: LogId,
        shard: Shard,
        start: Start,
        deadline: Mono,
    ) -> Result<LogPosition, Failure> {
        let map = self.map_for(log).await?;
        let oldest = map.modes.histories.start_of(log_in(&map, log, Some(shard))?);
        match start {
            Start::Oldest => Ok(LogPosition::start_of(oldest)),
            Start::End => self.end_of(log, shard, deadline).await,
            Start::AfterRecords { from, until } => {
                Ok(Box::pin(self.look_back(log, shard, from..until, deadline)).await?.records)
            }
            Start::Time(time) => {
                let era = Era::for_reader(&map.modes.histories.clock_steps, time);
                let goal = Goal::WallFrom { era: era.begin.stamp, wall: time };
                let found = self.find_page(log, shard, goal, deadline).await?;
                let is_wanted =
                    |change: &Change| change.date.wall() >= time || era.is_over_at(change.new.stamp);
                self.first_in(log, shard, found.page, is_wanted, deadline).await
            }
            Start::Above(stamp) => {
                let found = self.find_page(log, shard, Goal::StampAbove(stamp), deadline).await?;
                // The greatest stamp of a page covers the dropped ones too.
                if found.before.is_none() {
                    let map = self.consensus.maps.current();
                    let known = log_in(&map, log, None)?;
                    let histories = &map.modes.histories;
                    let is_whole = histories.start_of(known).volume == known.first_volume;
                    if !is_whole && histories.earliest(known).is_none_or(|earliest| stamp < earliest) {
                        return Err(no_longer_kept());
                    }
                }
                self.first_in(log, shard, found.page, |change| change.new.stamp > stamp, deadline).await
            }
        }
    }

    /// The start of the shard's first absent page.
    pub(super) async fn end_of(
        &self,
        log: LogId,
        shard: Shard,
        deadline: Mono,
    ) -> Result<LogPosition, Failure> {
        let known = self.page_cache.lock().last_of(log, shard);
        let found = self.find_page_from(log, shard, known, Goal::End, deadline).await?;
        if let Some((id, last)) = found.before {
            self.page_cache.lock().note((log, shard, id), last.is_seal);
        }
        Ok(LogPosition::start_of(found.page))
    }

    /// The position before the first wanted change of a page, or else after all that the page has now.
    async fn first_in(
        &self,
        log: LogId,
        shard: Shard,
        id: PageId,
        is_wanted: impl Fn(&Change) -> bool + Send,
        deadline: Mono,
    ) -> Result<LogPosition, Failure> {
        let Some(page) = self.cached_page(log, shard, id, deadline).await? else {
            return Ok(LogPosition::start_of(id));
        };
        let first = (0..).zip(&page.changes).find(|(_, (_, change))| is_wanted(change));
        Ok(first.map_or(LogPosition::start_of(page.next(id)), |(place, _)| LogPosition { page: id, place }))
    }

    pub(super) async fn cached_page(
        &self,
        log: LogId,
        shard: Shard,
        id: PageId,
        deadline: Mono,
    ) -> Result<Option<Arc<Page>>, Failure> {
        let cached = self.page_cache.lock().get((log, shard, id));
        if cached.is_some() {
            return Ok(cached);
        }
        let page = self.read_page(log, shard, id, deadline).await?;
        Ok(page.map(|page| self.page_cache.lock().keep((log, shard, id), page)))
    }
}
