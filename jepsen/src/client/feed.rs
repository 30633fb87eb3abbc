//! `Watch` as a bare gRPC call, so that the caller chooses the node and sees each message.

use std::time::Duration;

use bytes::Bytes;
use quoral_client::proto::{WatchFrom, WatchRequest, WatchResponse};
use quoral_client::{Attempt, Op};
use tonic::{Status, Streaming};

use super::Client;

const OPENS_WITHIN: Duration = Duration::from_secs(5);

impl Client {
    /// Opens a stream through a node. With an empty cursor it begins with a scan.
    pub async fn watch(
        &self,
        node: usize,
        keyspace: &str,
        cursor: &Bytes,
    ) -> Result<Streaming<WatchResponse>, Status> {
        let send = |attempt: Attempt| async move {
            let request = WatchRequest {
                keyspace: keyspace.into(),
                begin: WatchFrom::Start.into(),
                cursor: cursor.clone(),
                ..Default::default()
            };
            attempt.feed().watch(attempt.request(request)).await
        };
        let opened = self.nodes[node].call_within(Op::Read, OPENS_WITHIN, send).await;
        opened.map_err(|error| Status::new(error.code, error.to_string()))
    }
}
