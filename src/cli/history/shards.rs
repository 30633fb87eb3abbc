//! Reads the shards of a history, for `history show` and for backups. A position that is no longer kept gives
//! [`Exit::Gap`](crate::cli::output::Exit::Gap).

use crate::cli::client::{Client, Histories};
use crate::cli::output::{CliError, Op};
use crate::proto::seek_history_request::Start;
use crate::proto::{
    DrainHistoryRequest, HistoryChange, HistoryPosition, HistoryPositions, HistoryShards, ReadHistoryRequest,
    ReadHistoryResponse, SeekHistoryRequest,
};

/// Without `start`, it finds the oldest change of each shard.
pub async fn seek(
    client: &Client,
    shards: HistoryShards,
    start: Option<Start>,
) -> Result<HistoryPositions, CliError> {
    let request = SeekHistoryRequest { shards: Some(shards), start, timeout_ms: 0 };
    let send = |mut histories: Histories, request| async move { histories.seek_history(request).await };
    client.call_with(Op::Read, request, send).await
}

/// Returns the end of each shard, before which are all writes that were acknowledged before the call.
pub async fn drain(client: &Client, shards: HistoryShards) -> Result<HistoryPositions, CliError> {
    let request = DrainHistoryRequest { shards: Some(shards), timeout_ms: 0 };
    let send = |mut histories: Histories, request| async move { histories.drain_history(request).await };
    client.call_with(Op::Read, request, send).await
}

pub async fn read(client: &Client, request: ReadHistoryRequest) -> Result<ReadHistoryResponse, CliError> {
    let send = |mut histories: Histories, request| async move { histories.read_history(request).await };
    client.call_with(Op::Read, request, send).await
}

/// Reads one shard to its end, or up to a position.
#[derive(Debug, Clone)]
pub struct ShardReader {
    request: ReadHistoryRequest,
    is_at_end: bool,
}

impl ShardReader {
    pub fn new(from: HistoryPosition, until: Option<HistoryPosition>) -> ShardReader {
        let request = ReadHistoryRequest { from: Some(from), until, ..Default::default() };
        ShardReader { request, is_at_end: false }
    }

    /// The position after all changes that it has returned.
    pub fn position(&self) -> HistoryPosition {
        self.request.from.unwrap_or_default()
    }

    /// The next changes, which may be none. `None` at the end. After an error it can be called again.
    pub async fn next(&mut self, client: &Client) -> Result<Option<Vec<HistoryChange>>, CliError> {
        if self.is_at_end {
            return Ok(None);
        }
        let answer = read(client, self.request.clone()).await?;
        self.request.from = answer.next;
        self.is_at_end = answer.at_end;
        Ok(Some(answer.changes))
    }
}
