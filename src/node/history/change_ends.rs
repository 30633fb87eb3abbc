//! Finds where the changes of shards end: in a volume that is about to be dropped (`src/ring/dropped_ends.rs`), and in a closed stream.

use std::ops::Range;
use std::time::Duration;

use super::History;
use crate::history::look_back::{LookBack, Wanted};
use crate::history::search::{Goal, Search};
use crate::ring::histories::{Log, LogState};
use crate::ring::layout::ClusterMap;
use crate::types::change_ends::{ChangeEnds, DroppedEnds};
use crate::types::error::Failure;
use crate::types::ids::LogId;
use crate::types::limits::{DROPPED_ENDS_MAX, TIMEOUT_DEFAULT};
use crate::types::log_position::{LogPosition, PageId, Shard, VolumeNumber};
use crate::types::time::Mono;

/// After this time, a volume is dropped without the other ends. A full disk may be waiting for that drop.
const SEARCHES_WITHIN: Duration = Duration::from_secs(30);

impl History {
    /// The ends for the map that drops the `oldest` volume of `map`.
    pub(super) async fn ends_before_drop(&self, map: &ClusterMap, oldest: VolumeNumber) -> DroppedEnds {
        let histories = &map.modes.histories;
        let mut found = DroppedEnds { before: oldest.next(), ..DroppedEnds::default() };
        let [start, end] = [oldest, oldest.next()].map(PageId::first_of).map(LogPosition::start_of);
        let outlives_volume = |log: &Log| match log.state {
            LogState::Enabling | LogState::Open { .. } => true,
            LogState::Closed { last_volume } => last_volume > oldest && !log.is_discarded(),
        };
        let logs =
            histories.logs.iter().filter(|(_, log)| log.first_volume <= oldest && outlives_volume(log));
        let mut shards = Vec::new();
        for (id, log) in logs {
            for shard in log.all_shards() {
                shards.push((*id, shard, histories.dropped_ends_of(*id, log, shard)));
            }
        }
        shards.truncate(DROPPED_ENDS_MAX);
        let clock = &self.coordinator.clock;
        let give_up_at = clock.mono() + SEARCHES_WITHIN;
        for (id, shard, earlier) in shards {
            if clock.mono() >= give_up_at {
                break;
            }
            let searched = self.look_back(id, shard, start..end, clock.mono() + TIMEOUT_DEFAULT).await;
            let ends = searched.unwrap_or(ChangeEnds::at(end));
            found.logs.entry(id).or_default().push(ends.or_earlier(start, earlier));
        }
        found
    }

    /// `part` must be kept.
    pub(super) async fn look_back(
        &self,
        log: LogId,
        shard: Shard,
        part: Range<LogPosition>,
        deadline: Mono,
    ) -> Result<ChangeEnds, Failure> {
        let mut back = LookBack::new(part);
        while let Some(wanted) = back.wanted() {
            let id = match wanted {
                Wanted::Page(id) => id,
                Wanted::Seal(volume) => self.find_seal(log, shard, volume, deadline).await?,
            };
            match self.cached_page(log, shard, id, deadline).await? {
                Some(page) if page.is_seal || wanted == Wanted::Page(id) => back.learn(id, &page),
                // The volume has no seal, so further changes may still come.
                Some(_) | None => break,
            }
        }
        Ok(back.finish())
    }

    /// The seal of a volume, or else its first absent page.
    async fn find_seal(
        &self,
        log: LogId,
        shard: Shard,
        volume: VolumeNumber,
        deadline: Mono,
    ) -> Result<PageId, Failure> {
        let mut search = Search::new(Goal::Seal, PageId::first_of(volume), volume);
        while let Some(page) = search.wanted() {
            search.learn(page, self.read_page(log, shard, page, deadline).await?);
        }
        Ok(search.finish().page)
    }
}
