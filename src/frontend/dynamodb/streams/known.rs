//! A stream as one cluster map has it, and the part of each shard that belongs to it.

use super::names::{StreamName, shard_id};
use crate::api::history::{HistoryPage, HistoryRead, Start};
use crate::dynamodb::error::{BadInput, echo};
use crate::frontend::dynamodb::call::Call;
use crate::frontend::dynamodb::error::{ApiError, ErrorType};
use crate::ring::histories::{Log, LogState, Stream};
use crate::ring::layout::ClusterMap;
use crate::types::change_ends::resume;
use crate::types::ids::LogId;
use crate::types::limits::TIMEOUT_DEFAULT;
use crate::types::log_position::{LogPosition, PageId, Shard};

pub struct KnownStream {
    pub name: StreamName,
    pub id: LogId,
    pub log: Log,
    pub stream: Stream,
    /// What the log had before this position was dropped.
    oldest: LogPosition,
    /// Where the dropped records of each shard end.
    dropped: Vec<LogPosition>,
}

impl KnownStream {
    fn find(map: &ClusterMap, name: &StreamName) -> Option<KnownStream> {
        let histories = &map.modes.histories;
        histories.logs.iter().filter(|(_, log)| log.name == name.table).find_map(|(id, log)| {
            let stream = log.streams.iter().find(|stream| StreamName::of(&log.name, stream) == *name)?;
            let dropped = log.all_shards().map(|shard| histories.dropped_ends_of(*id, log, shard).records);
            Some(KnownStream {
                name: name.clone(),
                id: *id,
                log: log.clone(),
                stream: stream.clone(),
                oldest: LogPosition::start_of(histories.start_of(log)),
                dropped: dropped.collect(),
            })
        })
    }

    /// Finds a stream in this node's map if it is there. That is enough for a consumer that polls.
    pub async fn of(call: &Call, name: &StreamName) -> Result<KnownStream, ApiError> {
        let map = call.node.map();
        let Some(known) = KnownStream::find(&map, name) else { return KnownStream::newest(call, name).await };
        call.node.guard().know_table(&map, &call.caller, call.operation, &name.table)?;
        Ok(known)
    }

    pub async fn newest(call: &Call, name: &StreamName) -> Result<KnownStream, ApiError> {
        KnownStream::in_map(call, &*call.newest_map().await?, name)
    }

    fn in_map(call: &Call, map: &ClusterMap, name: &StreamName) -> Result<KnownStream, ApiError> {
        call.node.guard().know_table(map, &call.caller, call.operation, &name.table)?;
        KnownStream::find(map, name).ok_or_else(|| {
            let StreamName { table, label } = name;
            let text = format!("Requested resource not found: Stream: {} of {table} not found", echo(label));
            ErrorType::ResourceNotFound.with(text)
        })
    }

    pub fn status(&self) -> &'static str {
        match self.log.state {
            LogState::Enabling if self.stream.ended.is_none() => "ENABLING",
            LogState::Open { .. } if self.stream.ended.is_none() => "ENABLED",
            LogState::Enabling | LogState::Open { .. } | LogState::Closed { .. } => "DISABLED",
        }
    }

    pub fn shard(&self, id: &str) -> Result<Shard, ApiError> {
        self.log.all_shards().find(|shard| shard_id(&self.stream, *shard) == id).ok_or_else(|| {
            ErrorType::ResourceNotFound
                .with(format!("Requested resource not found: Shard: {} not found", echo(id)))
        })
    }

    fn begin(&self, shard: Shard) -> LogPosition {
        let of_log = LogPosition::start_of(PageId::first_of(self.log.first_volume));
        self.stream.begins.get(usize::from(shard.0)).copied().unwrap_or(of_log)
    }

    /// The first position of the stream that is still kept.
    pub fn horizon(&self, shard: Shard) -> LogPosition {
        self.begin(shard).max(self.oldest)
    }

    /// `None` while the stream is open, and if it ends with its log.
    pub fn end(&self, shard: Shard) -> Option<LogPosition> {
        let end = self.stream.ended.as_ref()?.ends.get(usize::from(shard.0))?;
        Some(self.horizon(shard).max(*end))
    }

    fn dropped_end(&self, shard: Shard) -> LogPosition {
        let of_log = self.dropped.get(usize::from(shard.0)).copied().unwrap_or(self.oldest);
        // The log may have gone on after the stream.
        let of_stream = self.stream.ended.as_ref().and_then(|ended| ended.ends.get(usize::from(shard.0)));
        of_stream.map_or(of_log, |end| of_log.min(*end))
    }

    /// The last record of a shard that is closed, even if it is dropped. If none is known, it is the end of the shard.
    pub async fn last_record(&self, call: &Call, shard: Shard) -> Result<LogPosition, ApiError> {
        let from = self.horizon(shard);
        let until = match self.end(shard) {
            Some(end) => end,
            None => self.seek(call, shard, Start::End).await?,
        };
        // One unreadable page must not keep a consumer from listing the other shards.
        let Ok(mut behind) = self.seek(call, shard, Start::AfterRecords { from, until }).await else {
            return Ok(until);
        };
        if behind == self.oldest {
            behind = self.dropped_end(shard);
        }
        let last = behind.place.checked_sub(1).map(|place| LogPosition { place, ..behind });
        Ok(last.filter(|last| *last >= self.begin(shard)).unwrap_or(until))
    }

    /// The position behind the record that a client has named.
    pub async fn after(
        &self,
        call: &Call,
        shard: Shard,
        record: LogPosition,
    ) -> Result<LogPosition, ApiError> {
        let behind = LogPosition { place: record.place.saturating_add(1), ..record };
        let from = if record < self.oldest { behind } else { record };
        let page = self.read(call, shard, from, 1).await?;
        Ok(match page.changes.first() {
            Some((first, ..)) if *first == record => page.next,
            Some(_) | None => from,
        })
    }

    fn up_to_end(&self, shard: Shard, position: LogPosition) -> LogPosition {
        self.end(shard).map_or(position, |end| end.min(position))
    }

    /// The position of the stream that is nearest to `start`.
    pub async fn seek(&self, call: &Call, shard: Shard, start: Start) -> Result<LogPosition, ApiError> {
        let found = call.node.seek_history(&call.caller, self.id, shard, start, TIMEOUT_DEFAULT).await?;
        Ok(self.up_to_end(shard, found.max(self.horizon(shard))))
    }

    /// Reads from a position that a client has named. It may be just behind the end, because the end is found before the map has it.
    pub async fn read(
        &self,
        call: &Call,
        shard: Shard,
        from: LogPosition,
        most: usize,
    ) -> Result<HistoryPage, ApiError> {
        let page = self.read_up_to_end(call, shard, from, most).await?;
        if page.changes.is_empty() || self.stream.ended.is_some() {
            return Ok(page);
        }
        // Rule 5.
        let decided = KnownStream::in_map(call, &*call.node.decided_map().await?, &self.name)?;
        if decided.stream.ended.is_none() {
            return Ok(page);
        }
        decided.read_up_to_end(call, shard, from, most).await
    }

    async fn read_up_to_end(
        &self,
        call: &Call,
        shard: Shard,
        from: LogPosition,
        most: usize,
    ) -> Result<HistoryPage, ApiError> {
        if shard.0 >= self.log.shards || from < self.begin(shard) {
            let number = from.sequence_number(shard);
            return Err(BadInput::new(format!("The sequence number {number} is not of this stream")).into());
        }
        let request = HistoryRead {
            log: self.id,
            shard,
            from: self.up_to_end(shard, resume(from, self.dropped_end(shard), self.oldest)),
            until: self.end(shard),
            partition_key: None,
            most,
            timeout: TIMEOUT_DEFAULT,
        };
        let mut page = call.node.read_history(&call.caller, request.validate()?).await?;
        page.has_gap |= page.is_closed && self.stream.ended.as_ref().is_some_and(|end| end.has_gap);
        Ok(page)
    }
}
