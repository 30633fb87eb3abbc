//! Changes the uses of a keyspace's history in the cluster map. The first use begins a log, and the end of the last one closes it.
//!
//! A running restore keeps the log of its source open, so that nothing but a discard can end it.
//!
//! An update that the map already has changes nothing. So a proposal in doubt is recognised (`src/ring/keyspaces.rs`).

use std::sync::Arc;
use std::time::Duration;

use super::histories::{Histories, HistoryUpdate, Log, LogState, Stream, StreamEnd, StreamUpdate};
use super::layout::{ClusterMap, KeyspaceError};
use crate::types::error::Invalid;
use crate::types::hash;
use crate::types::ids::{KeyspaceId, LogId, PartitionId};
use crate::types::limits::{HISTORY_SHARDS, HISTORY_SHARDS_MAX, NODES_PER_SHARD};
use crate::types::log_position::{LogPosition, Shard, VolumeNumber};
use crate::types::policy::{Conflicts, Keyspace};
use crate::types::time::{WallMs, millis};
use crate::version::hlc::Stamp;

impl HistoryUpdate {
    fn begins_a_use(&self) -> bool {
        self.wanted == Some(true)
            || matches!(self.recovery, Some(Some(_)))
            || matches!(self.stream, Some(StreamUpdate::Begin { .. }))
    }
}

impl Log {
    /// Ends all uses.
    fn close(&mut self, last_volume: VolumeNumber) {
        self.is_wanted = false;
        self.recovery = None;
        self.end_stream();
        self.state = LogState::Closed { last_volume };
        self.fate = None;
    }

    /// Lets an open stream end with the log.
    pub(super) fn end_stream(&mut self) {
        if let Some(stream) = self.streams.last_mut() {
            stream.ended.get_or_insert_default();
        }
    }

    /// Refuses positions that were found for another log.
    fn check_positions(&self, positions: &[LogPosition]) -> Result<(), Invalid> {
        let is_own = |position: &LogPosition| position.page.volume >= self.first_volume;
        if positions.len() == usize::from(self.shards) && positions.iter().all(is_own) {
            return Ok(());
        }
        Err(Invalid::new("history", format!("of {:?} was changed in the meantime; try again", self.name)))
    }
}

impl Histories {
    /// Closes the log of a keyspace that is dropped.
    pub(super) fn close_log_of(&mut self, keyspace: KeyspaceId) {
        for log in self.logs.values_mut().filter(|log| log.keyspace == keyspace && !log.is_closed()) {
            log.close(self.newest_volume);
        }
    }

    /// The label for a new stream of a table. It is above the earlier ones, even if the clock was set back.
    fn next_label(&self, name: &str, now: WallMs) -> WallMs {
        let streams = self.logs.values().filter(|log| log.name == name).flat_map(|log| &log.streams);
        streams.map(|stream| WallMs(stream.created.0.saturating_add(1))).fold(now, WallMs::max)
    }
}

impl ClusterMap {
    /// One node files each shard, so a larger cluster gets more of them. Only a stream does, because its consumers ask for its shards.
    fn stream_shards(&self, keyspace: KeyspaceId) -> u16 {
        // At Amazon the stream of a small table has one shard, and some consumers read no other.
        if self.modes.tables.get(&keyspace).is_some_and(|table| table.capacity.fits_one_partition()) {
            return 1;
        }
        let wanted = (self.layout.members.len() / NODES_PER_SHARD).max(HISTORY_SHARDS.into());
        let most = self.partitions.count().min(HISTORY_SHARDS_MAX.into());
        1 << wanted.ilog2().min(most.ilog2())
    }

    /// The partition whose owners file a shard. A hash picks it, so that the histories of many keyspaces use all nodes.
    pub fn filing_partition(&self, log: &Log, shard: Shard) -> PartitionId {
        let own = log.partitions_of(self.partitions, shard);
        let mut hasher = hash::Hasher::new();
        hasher.update(&log.keyspace.0.to_be_bytes()).update(&shard.0.to_be_bytes());
        let offset =
            usize::from(u16::from_be_bytes(hasher.finish())) % (usize::from(own.end().0 - own.start().0) + 1);
        PartitionId(own.start().0 + offset as u16)
    }

    /// The next map, in which all histories keep their changes for `window`. `None` if they do so already.
    pub fn with_history_window(&self, window: Duration) -> Result<Option<ClusterMap>, Invalid> {
        if self.modes.histories.window_ms == Some(millis(window)) {
            return Ok(None);
        }
        let mut next = self.next_version()?;
        next.histories_mut().window_ms = Some(millis(window));
        next.check_histories()?;
        Ok(Some(next))
    }

    /// The next map, in which a log that is `Enabling` is `Open`. `None` if it has another state, or its keyspace is closed.
    pub fn with_open_log(
        &self,
        id: LogId,
        since: Stamp,
        wall: WallMs,
    ) -> Result<Option<ClusterMap>, Invalid> {
        let mut next = self.next_for_upkeep()?;
        let Some(log) = next.histories_mut().logs.get_mut(&id) else { return Ok(None) };
        if log.state != LogState::Enabling || self.modes.restoring.contains_key(&log.keyspace) {
            return Ok(None);
        }
        log.state = LogState::Open { since, wall };
        Ok(Some(next))
    }

    pub(super) fn histories_mut(&mut self) -> &mut Histories {
        &mut Arc::make_mut(&mut self.modes).histories
    }

    /// Closes a log in this map, which is not proposed yet. The records that are kept for it go too.
    pub(super) fn close_log(&mut self, id: LogId) {
        let Some(log) = self.modes.histories.logs.get(&id).filter(|log| !log.is_closed()) else { return };
        let keyspace = log.keyspace;
        if log.dropped().is_some() {
            self.remove_keyspace(keyspace);
        } else {
            self.histories_mut().close_log_of(keyspace);
        }
    }

    /// Ends the logs that nobody needs any more. It must follow each change that ends a use, a restore or a volume.
    pub(super) fn end_unused_logs(&mut self) {
        let histories = &self.modes.histories;
        let is_too_old = |log: &Log| {
            log.dropped().is_some_and(|dropped| !histories.volumes.contains_key(&dropped.last_volume))
        };
        let is_unused = |log: &Log| !log.has_use() && !log.awaits_drain();
        let unused = histories
            .open_logs()
            .filter(|(id, log)| (is_unused(log) || is_too_old(log)) && !self.is_in_restore(*id));
        for (id, is_too_old) in Vec::from_iter(unused.map(|(id, log)| (id, is_too_old(log)))) {
            self.close_log(id);
            if is_too_old {
                self.histories_mut().logs.remove(&id);
            }
        }
        if self.modes.histories.logs.is_empty() {
            for volume in std::mem::take(&mut self.histories_mut().volumes).into_values() {
                self.remove_keyspace(volume.keyspace);
            }
        }
    }

    /// Makes an update in this map, which is not proposed yet, and has the keyspace with its other modes. It must be checked afterwards.
    /// `is_new` says whether this map creates the keyspace.
    pub(super) fn update_history(
        &mut self,
        keyspace: &Keyspace,
        update: &HistoryUpdate,
        is_new: bool,
    ) -> Result<(), KeyspaceError> {
        let (id, mut log) = match self.modes.histories.open_log(keyspace.id) {
            Some((id, log)) => (id, log.clone()),
            None if update.begins_a_use() => self.begin_log(keyspace, update, is_new)?,
            None if update.shards.is_some() => {
                return Err(Invalid::new("shards", "can be given only together with a history").into());
            }
            None => return Ok(()),
        };
        if let Some(shards) = update.shards.filter(|shards| *shards != log.shards) {
            let problem =
                format!("is {shards}, but the history of {:?} has {} until it ends", log.name, log.shards);
            return Err(Invalid::new("shards", problem).into());
        }
        log.is_wanted = update.wanted.unwrap_or(log.is_wanted);
        log.recovery = update.recovery.unwrap_or(log.recovery);
        if let Some(stream) = &update.stream {
            self.update_stream(id, &mut log, stream, update.now)?;
        }
        self.histories_mut().logs.insert(id, log);
        self.end_unused_logs();
        Ok(())
    }

    /// Adds a volume if the log needs one. The caller adds the log.
    fn begin_log(
        &mut self,
        keyspace: &Keyspace,
        update: &HistoryUpdate,
        is_new: bool,
    ) -> Result<(LogId, Log), KeyspaceError> {
        let Keyspace { name, conflicts, .. } = keyspace;
        if *conflicts != Conflicts::Cas {
            let problem = format!(
                "needs a `cas` keyspace, whose writes have one order, but {name:?} is `{conflicts}`. \
                 A feed tells its changed keys: see `quoral watch`"
            );
            return Err(Invalid::new("history", problem).into());
        }
        let id = LogId(self.version.0);
        if self.modes.histories.logs.contains_key(&id) {
            return Err(Invalid::new("history", "can begin for only one keyspace at a time").into());
        }
        if self.modes.histories.logs.is_empty() {
            self.histories_mut().window_ms = Some(millis(self.modes.histories.window()));
        }
        let is_empty = is_new && !self.modes.restoring.contains_key(&keyspace.id);
        let open = LogState::Open { since: Stamp::at(update.now), wall: update.now };
        let usual_shards =
            if update.stream.is_some() { self.stream_shards(keyspace.id) } else { HISTORY_SHARDS };
        let log = Log {
            keyspace: keyspace.id,
            name: name.clone(),
            shards: update.shards.unwrap_or(usual_shards),
            created: update.now,
            first_volume: self.volume_for(keyspace, update.now)?,
            state: if is_empty { open } else { LogState::Enabling },
            is_wanted: false,
            recovery: None,
            streams: Vec::new(),
            fate: None,
            has_gap: false,
        };
        Ok((id, log))
    }

    fn update_stream(
        &self,
        id: LogId,
        log: &mut Log,
        update: &StreamUpdate,
        now: WallMs,
    ) -> Result<(), Invalid> {
        let refuse = |problem: &str| Invalid::new("stream", format!("{:?} {problem}", log.name));
        match (update, log.open_stream()) {
            (StreamUpdate::Begin { view, .. }, Some(open)) if open.view == *view => {}
            (StreamUpdate::Begin { .. }, Some(_)) => return Err(refuse("has a stream with another view")),
            (StreamUpdate::Begin { view, begins }, None) => {
                let table =
                    self.modes.tables.get(&log.keyspace).ok_or_else(|| refuse("is no DynamoDB table"))?;
                let is_new_log = !self.modes.histories.logs.contains_key(&id);
                if !is_new_log {
                    log.check_positions(begins)?;
                }
                let created = self.modes.histories.next_label(&log.name, now);
                let begins = if is_new_log { Vec::new() } else { begins.clone() };
                log.streams.push(Stream {
                    created,
                    view: *view,
                    key: table.key.clone(),
                    begins,
                    ended: None,
                });
            }
            (StreamUpdate::End { .. }, None) => {}
            (StreamUpdate::End { ends, has_gap }, Some(_)) => {
                if !ends.is_empty() || log.is_wanted || log.recovery.is_some() || self.is_in_restore(id) {
                    log.check_positions(ends)?;
                }
                if let Some(stream) = log.streams.last_mut() {
                    let has_gap = *has_gap && self.level.brings().history_gaps;
                    stream.ended = Some(StreamEnd { ends: ends.clone(), has_gap });
                }
            }
        }
        Ok(())
    }

    /// Refuses to close a keyspace for a restore while it has a log, which would miss the imports. `before` is the map before this one.
    pub(super) fn check_closing(&self, before: &ClusterMap, keyspace: &Keyspace) -> Result<(), Invalid> {
        let is_closed = |map: &ClusterMap| map.modes.restoring.contains_key(&keyspace.id);
        let has_log = |map: &ClusterMap| map.modes.histories.open_log(keyspace.id).is_some();
        if is_closed(self) && !is_closed(before) && has_log(self) && has_log(before) {
            let problem = "has a history, which would miss what a restore brings: switch it off, or restore to another name";
            return Err(Invalid::new("keyspace", format!("{:?} {problem}", keyspace.name)));
        }
        Ok(())
    }
}
