//! The calls for the history of a keyspace as bare gRPC calls, so that each one can go through another node.

use std::time::Duration;

use quoral_client::proto::{self, HistoryPosition, HistoryShards, ReadHistoryResponse};
use quoral_client::{Attempt, Error, Op};

use super::Client;

const WITHIN: Duration = Duration::from_secs(5);

fn all_shards(keyspace: &str) -> Option<HistoryShards> {
    Some(HistoryShards { keyspace: keyspace.into(), ..Default::default() })
}

impl Client {
    /// The oldest position of each shard.
    pub async fn seek_history(&self, node: usize, keyspace: &str) -> Result<Vec<HistoryPosition>, Error> {
        let send = |attempt: Attempt| async move {
            let timeout_ms = attempt.timeout_ms();
            let request = proto::SeekHistoryRequest { shards: all_shards(keyspace), start: None, timeout_ms };
            attempt.histories().seek_history(attempt.request(request)).await
        };
        Ok(self.nodes[node].call_within(Op::Read, WITHIN, send).await?.positions)
    }

    /// Waits until all acknowledged writes can be read.
    pub async fn drain_history(&self, node: usize, keyspace: &str) -> Result<(), Error> {
        let send = |attempt: Attempt| async move {
            let request =
                proto::DrainHistoryRequest { shards: all_shards(keyspace), timeout_ms: attempt.timeout_ms() };
            attempt.histories().drain_history(attempt.request(request)).await
        };
        self.nodes[node].call_within(Op::Read, WITHIN, send).await.map(drop)
    }

    /// The next changes of one shard. A `limit` of 0 asks for as many as fit.
    pub async fn read_history(
        &self,
        node: usize,
        from: HistoryPosition,
        limit: u32,
    ) -> Result<ReadHistoryResponse, Error> {
        let send = |attempt: Attempt| async move {
            let timeout_ms = attempt.timeout_ms();
            let request =
                proto::ReadHistoryRequest { from: Some(from), limit, timeout_ms, ..Default::default() };
            attempt.histories().read_history(attempt.request(request)).await
        };
        self.nodes[node].call_within(Op::Read, WITHIN, send).await
    }
}
