//! The bytes that a connection has received while its client reads no replies.
//!
//! Many clients send a whole pipeline before they read. If the node stopped reading because too many replies wait, both sides would
//! wait for each other.
//!
//! Rules:
//! 1. Bytes leave in the order of their arrival, and before any that are still in the socket.
//! 2. Admission counts them as arriving. When it has no more room and nothing else moves for [`STUCK_AFTER`], the connection is told,
//!    and refuses the rest of the pipeline.
//!
//! The last refusal is sent a second after the others, and all commands that arrive until then are refused too. On a slow network, the end of
//! the pipeline can arrive later than that, and is then run.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut as _, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::time::sleep;

use crate::frontend::admission::{AdmittedCall, ClientBytes};

const CHUNK_BYTES: usize = 64 << 10;
/// A client that reads while it sends needs no backlog, so one begins only when nothing has moved for this long.
const BEGINS_AFTER: Duration = Duration::from_millis(100);
/// A client may have paused only for a moment, and must not get errors for that.
const STUCK_AFTER: Duration = Duration::from_secs(3);

/// What came of waiting for input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Received {
    Bytes,
    /// The client has closed its side, and all its bytes were taken.
    End,
    /// The backlog is full, and the client reads nothing.
    Stuck,
}

/// Holds input that the connection can't take yet. Its futures lose no bytes when they are dropped.
pub struct Backlog {
    account: Arc<AdmittedCall>,
    chunks: VecDeque<(Vec<u8>, ClientBytes)>,
    is_closed: bool,
}

impl Backlog {
    /// `account` counts the bytes.
    pub fn new(account: Arc<AdmittedCall>) -> Backlog {
        Backlog { account, chunks: VecDeque::new(), is_closed: false }
    }

    /// Whether the next bytes are those of the socket.
    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// Moves the next bytes into `input`, from the backlog or else from the socket.
    pub async fn take(&mut self, reader: &mut (impl AsyncRead + Unpin), input: &mut BytesMut) -> Received {
        if !self.chunks.is_empty() {
            // Nothing else would interrupt the parsing of a large backlog.
            tokio::task::yield_now().await;
        }
        if let Some((chunk, _counted)) = self.chunks.pop_front() {
            input.extend_from_slice(&chunk);
        } else if self.is_closed || matches!(reader.read_buf(input).await, Ok(0) | Err(_)) {
            return Received::End;
        }
        Received::Bytes
    }

    /// Moves bytes from the socket into the backlog. The caller must drop the future whenever something else happens.
    pub async fn fill(&mut self, reader: &mut (impl AsyncRead + Unpin)) -> Received {
        if self.is_closed {
            return std::future::pending().await;
        }
        if self.chunks.is_empty() {
            sleep(BEGINS_AFTER).await;
        }
        if self.chunks.back().is_none_or(|(chunk, _)| chunk.len() == CHUNK_BYTES) {
            let Some(counted) = self.account.arrive(CHUNK_BYTES) else {
                sleep(STUCK_AFTER).await;
                return Received::Stuck;
            };
            self.chunks.push_back((Vec::with_capacity(CHUNK_BYTES), counted));
        }
        let (chunk, _) = self.chunks.back_mut().expect("the last chunk has room");
        let room = CHUNK_BYTES - chunk.len();
        self.is_closed = matches!(reader.read_buf(&mut chunk.limit(room)).await, Ok(0) | Err(_));
        Received::Bytes
    }
}
