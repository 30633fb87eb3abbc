//! `quoral.v1.Histories`: turns messages into validated requests.

use std::sync::Arc;
use std::time::Duration;

use tonic::{Request, Response, Status};

use super::call::split;
use super::cluster::change_status;
use super::convert;
use crate::api::HistoryHandler;
use crate::api::history::{Discard, FoundLog, HistoryPage, HistoryRead, Start};
use crate::api::valid::{self, Valid};
use crate::frontend::admission::hold;
use crate::proto::seek_history_request::Start as ToldStart;
use crate::proto::{self, histories_server::Histories};
use crate::security::login::Caller;
use crate::types::error::{Failure, Invalid};
use crate::types::ids::LogId;
use crate::types::key::check_partition_key;
use crate::types::log_position::{LogPosition, Shard};
use crate::types::policy::check_long_name;
use crate::types::time::{WallMs, millis};
use crate::version::hlc::Stamp;
use crate::wire::history::{
    change, check_origin, clock_step, histories_status, info, position, read_position, read_shard,
};

/// The gRPC service of one node.
pub struct HistoryService<H>(pub Arc<H>);

/// Validates a read, except for the checks that need the history.
pub fn read_request(
    message: proto::ReadHistoryRequest,
    of_call: Option<Duration>,
) -> Result<Valid<HistoryRead>, Invalid> {
    let proto::ReadHistoryRequest { from, until, key, limit, timeout_ms } = message;
    let from = from.filter(|from| from.log > 0);
    let from = from.ok_or_else(|| Invalid::new("from", "must be a position that a node has told"))?;
    if until.is_some_and(|until| (until.log, until.shard) != (from.log, from.shard)) {
        return Err(Invalid::new("until", "must be in the same history and shard as `from`"));
    }
    HistoryRead {
        log: LogId(from.log),
        shard: read_shard("from", from)?,
        from: read_position(from),
        until: until.map(read_position),
        partition_key: Some(key).filter(|key| !key.is_empty()),
        most: if limit == 0 { usize::MAX } else { limit as usize },
        timeout: valid::timeout(timeout_ms, of_call),
    }
    .validate()
}

fn positions(found: &FoundLog, shards: Vec<Shard>, all: Vec<LogPosition>) -> proto::HistoryPositions {
    proto::HistoryPositions {
        history: Some(info(&found.map.modes.histories, found.id, &found.log)),
        positions: shards.into_iter().zip(all).map(|(shard, at)| position(found, shard, at)).collect(),
        clock_steps: found.map.modes.histories.clock_steps.iter().copied().map(clock_step).collect(),
        max_skew_ms: millis(found.clock_skew),
    }
}

impl<H: HistoryHandler> HistoryService<H> {
    async fn choose(
        &self,
        caller: &Caller,
        told: Option<proto::HistoryShards>,
    ) -> Result<(FoundLog, Vec<Shard>), Failure> {
        let proto::HistoryShards { keyspace, log, key } = told.unwrap_or_default();
        let keyspace = valid::keyspace(keyspace)?;
        let key = Some(key).filter(|key| !key.is_empty());
        if let Some(key) = &key {
            check_partition_key(key)?;
        }
        let found = self.0.find_history(caller, &keyspace, (log > 0).then_some(LogId(log))).await?;
        let shards = found.shards(key.as_deref());
        Ok((found, shards))
    }
}

#[tonic::async_trait]
impl<H: HistoryHandler> Histories for HistoryService<H> {
    async fn seek_history(
        &self,
        request: Request<proto::SeekHistoryRequest>,
    ) -> Result<Response<proto::HistoryPositions>, Status> {
        let (call, proto::SeekHistoryRequest { shards, start, timeout_ms }) = split(request)?;
        let start = match start {
            None | Some(ToldStart::End(false)) => Start::Oldest,
            Some(ToldStart::End(true)) => Start::End,
            Some(ToldStart::TimeMs(time)) => Start::Time(WallMs(time)),
            Some(ToldStart::AboveStamp(stamp)) => Start::Above(Stamp(stamp)),
        };
        let timeout = valid::timeout(timeout_ms, call.time);
        let (found, shards) = self.choose(&call.caller, shards).await.map_err(|f| convert::status(&f))?;
        let all = seek_all(&*self.0, &call.caller, found.id, &shards, start, timeout).await;
        Ok(Response::new(positions(&found, shards, all.map_err(|f| convert::status(&f))?)))
    }

    async fn drain_history(
        &self,
        request: Request<proto::DrainHistoryRequest>,
    ) -> Result<Response<proto::HistoryPositions>, Status> {
        let (call, proto::DrainHistoryRequest { shards, timeout_ms }) = split(request)?;
        let timeout = valid::timeout(timeout_ms, call.time);
        let (found, shards) = self.choose(&call.caller, shards).await.map_err(|f| convert::status(&f))?;
        let ends = self.0.drain_history(&call.caller, found.id, only(&shards), timeout).await;
        Ok(Response::new(positions(&found, shards, ends.map_err(|f| convert::status(&f))?)))
    }

    async fn read_history(
        &self,
        request: Request<proto::ReadHistoryRequest>,
    ) -> Result<Response<proto::ReadHistoryResponse>, Status> {
        let (call, message) = split(request)?;
        let from = message.from.unwrap_or_default();
        let request = read_request(message, call.time).map_err(convert::invalid)?;
        let (log, shard) = (request.log, request.shard);
        let page = self.0.read_history(&call.caller, request).await.and_then(HistoryPage::reporting_gap);
        let page = page.map_err(|f| convert::status(&f))?;
        let found =
            self.0.find_history(&call.caller, "", Some(log)).await.map_err(|f| convert::status(&f))?;
        check_origin("from", from, found.log.created).map_err(convert::invalid)?;
        let held = hold(&*self.0, Some(&call.admitted), page.bytes()).map_err(|f| convert::status(&f))?;
        let changes =
            page.changes.into_iter().map(|(at, key, one)| change(position(&found, shard, at), &key, one));
        let mut response = Response::new(proto::ReadHistoryResponse {
            changes: changes.collect(),
            next: Some(position(&found, shard, page.next)),
            at_end: page.is_at_end,
            closed: page.is_closed,
        });
        response.extensions_mut().insert(held);
        Ok(response)
    }

    async fn list_histories(
        &self,
        request: Request<proto::ListHistoriesRequest>,
    ) -> Result<Response<proto::HistoriesStatus>, Status> {
        let (call, _) = split(request)?;
        let by = self.0.guard().monitor(&call.caller, "list histories").map_err(|f| convert::status(&f))?;
        let view = self.0.histories(by).await;
        Ok(Response::new(histories_status(&self.0.guard().map(), view)))
    }

    async fn keep_history(
        &self,
        request: Request<proto::KeepHistoryRequest>,
    ) -> Result<Response<proto::KeepHistoryResponse>, Status> {
        let (call, proto::KeepHistoryRequest { window_ms }) = split(request)?;
        let by = self.0.guard().admin(&call.caller, "keep history").map_err(|f| convert::status(&f))?;
        let kept = self.0.keep_history(by, Duration::from_millis(window_ms)).await;
        Ok(Response::new(proto::KeepHistoryResponse { map_version: kept.map_err(change_status)? }))
    }

    async fn discard_history(
        &self,
        request: Request<proto::DiscardHistoryRequest>,
    ) -> Result<Response<proto::DiscardHistoryResponse>, Status> {
        let (call, proto::DiscardHistoryRequest { keyspace, only_ended, end_restores }) = split(request)?;
        let by = self.0.guard().admin(&call.caller, "discard history").map_err(|f| convert::status(&f))?;
        check_long_name("keyspace", &keyspace).map_err(convert::invalid)?;
        let wish = Discard { keyspace, only_ended, ends_restores: end_restores };
        let discarded = self.0.discard_history(by, wish).await;
        Ok(Response::new(proto::DiscardHistoryResponse { map_version: discarded.map_err(change_status)? }))
    }
}

/// What a drain of the chosen shards must name. They are one or all.
pub fn only(shards: &[Shard]) -> Option<Shard> {
    if let [shard] = shards { Some(*shard) } else { None }
}

/// Searches these shards at the same time.
pub async fn seek_all<H: HistoryHandler + ?Sized>(
    node: &H,
    caller: &Caller,
    log: LogId,
    shards: &[Shard],
    start: Start,
    timeout: Duration,
) -> Result<Vec<LogPosition>, Failure> {
    let mut seeks = Vec::new();
    for shard in shards {
        seeks.push(node.seek_history(caller, log, *shard, start, timeout));
    }
    futures_util::future::try_join_all(seeks).await
}
