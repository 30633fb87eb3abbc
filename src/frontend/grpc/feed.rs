//! `quoral.v1.Feed`: turns messages into validated requests, and streams the changes.
//!
//! The next round of a watcher begins only when its client has room. So one that never reads costs two messages of memory, and no work.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_core::Stream;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::call::{Call, split};
use super::convert;
use crate::api::feed::{CatchUpPage, CatchUpRequest, ImportRequest, KeyChange, WatchPage, WatchRequest};
use crate::api::{FeedHandler, HeldBytes, ScanEntry, Watching, valid};
use crate::frontend::admission::hold;
use crate::proto::{self, feed_server::Feed};
use crate::quorum::transaction::ledger::Participant;
use crate::quorum::whole::census::Verdict;
use crate::types::error::{Failure, Invalid};
use crate::types::ids::KeyspaceId;
use crate::types::key::Key;
use crate::types::time::WallMs;
use crate::wire::kv::sibling;

/// The gRPC service of one node.
pub struct FeedService<H>(pub Arc<H>);

fn change(change: KeyChange) -> proto::Change {
    let of = |key: Key| proto::Change {
        key: key.partition_key().clone(),
        sort: key.sort_key().clone(),
        ..Default::default()
    };
    match change {
        KeyChange::Whole(key, record) => proto::Change { record, ..of(key) },
        KeyChange::Values(ScanEntry { key, siblings, context }) => {
            proto::Change { siblings: siblings.into_iter().map(sibling).collect(), context, ..of(key) }
        }
    }
}

fn response(page: WatchPage) -> proto::WatchResponse {
    proto::WatchResponse {
        changes: page.changes.into_iter().map(change).collect(),
        cursor: page.cursor,
        mark_ms: page.mark.map_or(0, |mark| mark.0),
        scanned: page.is_scanned,
        partitions_left: u32::try_from(page.partitions_left).unwrap_or(u32::MAX),
        read_at_ms: page.read_at.0,
    }
}

fn catch_up_response(CatchUpPage { cursor, records, finding }: CatchUpPage) -> proto::CatchUpResponse {
    let key = |Participant { keyspace, key }| proto::CatchUpKey {
        keyspace_id: keyspace.0,
        key: key.partition_key().clone(),
        sort: key.sort_key().clone(),
    };
    let state = match finding.as_ref().map(|finding| finding.verdict) {
        Some(Verdict::Behind) => proto::CatchUpState::Behind,
        Some(Verdict::Quiet) => proto::CatchUpState::Quiet,
        Some(Verdict::Lost) => proto::CatchUpState::Lost,
        None => proto::CatchUpState::Unused,
    };
    let record = |(read, record)| proto::CatchUpRecord { key: Some(key(read)), record };
    proto::CatchUpResponse {
        cursor,
        records: records.into_iter().map(record).collect(),
        noted: finding.into_iter().flat_map(|finding| finding.keys).map(key).collect(),
        state: state.into(),
    }
}

pub(super) fn keyed(records: Vec<proto::WholeRecord>) -> Result<Vec<(Key, Bytes)>, Status> {
    let records = records.into_iter().map(|one| Ok((Key::new(one.key, one.sort)?, one.record)));
    records.collect::<Result<_, Invalid>>().map_err(convert::invalid)
}

async fn send_pages<H: FeedHandler>(
    node: Arc<H>,
    call: Call,
    mut watching: Box<dyn Watching>,
    send: mpsc::Sender<Result<(WatchPage, HeldBytes), Failure>>,
) {
    while let Ok(room) = send.reserve().await
        && let Some(page) = watching.next().await.transpose()
    {
        let page = page.and_then(|page| {
            let held = hold(&*node, Some(&call.admitted), page.changes.iter().map(KeyChange::bytes).sum())?;
            Ok((page, held))
        });
        let has_failed = page.is_err();
        room.send(page);
        if has_failed {
            return;
        }
    }
}

#[tonic::async_trait]
impl<H: FeedHandler> Feed for FeedService<H> {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<proto::WatchResponse, Status>> + Send>>;

    async fn watch(
        &self,
        request: Request<proto::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let (call, proto::WatchRequest { keyspace, key, begin, cursor, whole, scan_only, hashed }) =
            split(request)?;
        let unknown = |_| {
            convert::invalid(Invalid::new("begin", format!("is {begin}, which this release does not know")))
        };
        let from_start = proto::WatchFrom::try_from(begin).map_err(unknown)? == proto::WatchFrom::Start;
        let partition_key = Some(key).filter(|key| !key.is_empty());
        let request = WatchRequest { keyspace, partition_key, from_start, cursor, whole, scan_only, hashed };
        let watching = self.0.watch(&call.caller, request.validate().map_err(convert::invalid)?).await;
        let (send, receive) = mpsc::channel(1);
        tokio::spawn(send_pages(self.0.clone(), call, watching.map_err(|f| convert::status(&f))?, send));
        let mut on_its_way = None;
        Ok(Response::new(Box::pin(ReceiverStream::new(receive).map(move |page| {
            let (page, held) = page.map_err(|f| convert::status(&f))?;
            on_its_way.replace(held);
            Ok(response(page))
        }))))
    }

    async fn import(
        &self,
        request: Request<proto::ImportRequest>,
    ) -> Result<Response<proto::ImportResponse>, Status> {
        let (call, proto::ImportRequest { keyspace, records, restoring }) = split(request)?;
        let by = self.0.guard().admin(&call.caller, "import").map_err(|f| convert::status(&f))?;
        let records = keyed(records)?;
        let request = ImportRequest { keyspace, restoring, records, timeout: valid::timeout(0, call.time) };
        self.0
            .import(by, request.validate().map_err(convert::invalid)?)
            .await
            .map_err(|f| convert::status(&f))?;
        Ok(Response::new(proto::ImportResponse {}))
    }

    async fn confirm_backup(
        &self,
        request: Request<proto::ConfirmBackupRequest>,
    ) -> Result<Response<proto::ConfirmBackupResponse>, Status> {
        let (call, proto::ConfirmBackupRequest { keyspace, keyspace_id, mark_ms }) = split(request)?;
        let keyspace = valid::keyspace(keyspace).map_err(convert::invalid)?;
        let by = self
            .0
            .guard()
            .backup(&call.caller, &keyspace, KeyspaceId(keyspace_id))
            .map_err(|f| convert::status(&f))?;
        self.0.confirm_backup(by, WallMs(mark_ms)).await.map_err(|f| convert::status(&f))?;
        Ok(Response::new(proto::ConfirmBackupResponse {}))
    }

    async fn catch_up(
        &self,
        request: Request<proto::CatchUpRequest>,
    ) -> Result<Response<proto::CatchUpResponse>, Status> {
        let (call, proto::CatchUpRequest { keyspace_ids, cursor, read, pause, end }) = split(request)?;
        let key = |one: proto::CatchUpKey| {
            Ok(Participant { keyspace: KeyspaceId(one.keyspace_id), key: Key::new(one.key, one.sort)? })
        };
        let read = read.into_iter().map(key).collect::<Result<_, Invalid>>().map_err(convert::invalid)?;
        let keyspaces = keyspace_ids.into_iter().map(KeyspaceId).collect();
        let request = CatchUpRequest { keyspaces, cursor, read, pause, end };
        let page = self.0.catch_up(&call.caller, request.validate().map_err(convert::invalid)?).await;
        Ok(Response::new(catch_up_response(page.map_err(|f| convert::status(&f))?)))
    }
}
