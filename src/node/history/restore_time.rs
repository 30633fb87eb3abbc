//! Finds the cut for the time of a restore. It reads the pages by which `src/history/dating.rs` decides.

use futures_util::future::try_join_all;
use parking_lot::Mutex;

use super::History;
use crate::api::restore::RestoreError;
use crate::history::dating::{ClockFacts, Dating};
use crate::history::placing::Placing;
use crate::history::search::Goal;
use crate::ring::histories::Log;
use crate::ring::layout::ClusterMap;
use crate::types::error::{Failure, Invalid};
use crate::types::ids::LogId;
use crate::types::log_position::Shard;
use crate::types::time::{Mono, WallMs};
use crate::version::hlc::Stamp;

/// While stamps are ahead of the time, only a change itself tells its date, and it may have been filed after later ones. So a restore
/// then reads this many pages from each goal on. If they cover little time, the other changes in them place the cut well enough.
const PAGES_WHILE_AHEAD: usize = 8;

impl History {
    /// The logs must have been drained.
    pub(super) async fn cut_at(
        &self,
        map: &ClusterMap,
        logs: &[(LogId, &Log)],
        at: WallMs,
        deadline: Mono,
    ) -> Result<Stamp, RestoreError> {
        let mut doubts = Vec::new();
        for (id, log) in logs {
            let searches = Vec::from_iter(log.all_shards().map(|shard| self.last_page(*id, shard, deadline)));
            for (_, page) in try_join_all(searches).await?.into_iter().flatten() {
                doubts.extend(page.doubts);
            }
        }
        let histories = &map.modes.histories;
        let now = self.coordinator.clock.wall_range().latest;
        let facts =
            ClockFacts { steps: &histories.clock_steps, doubts: &doubts, skew: self.clock_skew(), now };
        let beginnings =
            logs.iter().filter_map(|(_, log)| histories.earliest_time(log).zip(histories.earliest(log)));
        let (earliest, first_stamp) = beginnings.max().unwrap_or_default();
        // A later time would mean the keyspace that has taken the name.
        let replaced = logs.iter().filter_map(|(_, log)| log.dropped()).filter(|dropped| dropped.is_replaced);
        let latest = replaced.map(|dropped| dropped.at).fold(now, WallMs::min);
        let mut placing = Placing::new(at, earliest..=latest, facts.slack_ms());
        while let Some(time) = placing.wanted() {
            let dating = Mutex::new(Dating::new(time, facts));
            dating.lock().see_beginning(earliest, first_stamp);
            self.show_pages(&dating, logs, time, 1, deadline).await?;
            let further_times = dating.lock().further_times();
            for further in further_times {
                self.show_pages(&dating, logs, further, PAGES_WHILE_AHEAD, deadline).await?;
            }
            placing.learn(time, dating.into_inner().cut());
        }
        Ok(placing
            .finish()
            .map_err(|refusal| Invalid::new("at", format!("is {}, but {refusal}", at.utc())))?)
    }

    /// Shows the pages at the goals of one time, in all shards.
    async fn show_pages(
        &self,
        dating: &Mutex<Dating>,
        logs: &[(LogId, &Log)],
        time: WallMs,
        count: usize,
        deadline: Mono,
    ) -> Result<(), Failure> {
        let goals = dating.lock().goals(time);
        for goal in goals {
            for (id, log) in logs {
                let show = |shard| self.show_pages_at(dating, *id, shard, goal, count, deadline);
                let shows = Vec::from_iter(log.all_shards().map(show));
                try_join_all(shows).await?;
            }
        }
        Ok(())
    }

    /// Shows the last page before a goal, and `count` pages from the goal on.
    async fn show_pages_at(
        &self,
        dating: &Mutex<Dating>,
        log: LogId,
        shard: Shard,
        goal: Goal,
        count: usize,
        deadline: Mono,
    ) -> Result<(), Failure> {
        let place = self.find_page(log, shard, goal, deadline).await?;
        if let Some((_, page)) = place.before {
            dating.lock().see_page(&page, Some(goal));
        }
        let mut id = place.page;
        for _ in 0..count {
            let Some(page) = self.read_page(log, shard, id, deadline).await? else { break };
            dating.lock().see_page(&page, None);
            id = page.next(id);
        }
        Ok(())
    }
}
