//! What moves on the sockets of an endpoint. It tells a slow link from a silent node.
//!
//! A second copy of a large message would halve the speed of the first. So while one is on its way, a request is hedged only
//! after a longer time without any byte from the node. A node sends heartbeats while it receives (`liveness.rs` of the protos).

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

/// A read of so many bytes has brought a part of an answer, and not only pings or heartbeats.
const ANSWER_PART_BYTES: usize = 512;
/// A large message has stopped after this time without a byte from the node. Three heartbeats fit into it.
const STOPPED_AFTER: Duration = Duration::from_millis(450);

/// The latest events on the connections to one endpoint.
#[derive(Debug, Default)]
pub struct Traffic(Mutex<Latest>);

#[derive(Debug, Default)]
struct Latest {
    byte: Option<Instant>,
    answer_part: Option<Instant>,
}

impl Traffic {
    fn latest(&self) -> MutexGuard<'_, Latest> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note_read(&self, bytes: usize) {
        let now = Some(Instant::now());
        let mut latest = self.latest();
        latest.byte = now;
        if bytes >= ANSWER_PART_BYTES {
            latest.answer_part = now;
        }
    }

    /// Whether a large message may still be moving, in either direction, for a request that was `sent` then, and perhaps `is_large`.
    /// `answered_at` is the time of the node's last whole answer.
    pub fn is_moving(
        &self,
        sent: Instant,
        is_large: bool,
        answered_at: Option<Instant>,
        now: Instant,
    ) -> bool {
        let latest = self.latest();
        let is_recent = |at: Option<Instant>| now < at.map_or(sent, |at| at.max(sent)) + STOPPED_AFTER;
        let is_sending = is_large && is_recent(latest.byte);
        let is_receiving = latest.answer_part > answered_at.max(Some(sent)) && is_recent(latest.answer_part);
        is_sending || is_receiving
    }
}

/// A socket that notes its reads.
pub struct Metered<S> {
    pub socket: S,
    pub traffic: Arc<Traffic>,
    /// It shows which protocol the other end speaks.
    pub first_byte: Arc<OnceLock<u8>>,
}

impl<S: AsyncRead + Unpin> AsyncRead for Metered<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let outcome = Pin::new(&mut self.socket).poll_read(cx, buffer);
        if buffer.filled().len() > before {
            self.first_byte.get_or_init(|| buffer.filled()[before]);
            self.traffic.note_read(buffer.filled().len() - before);
        }
        outcome
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Metered<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn a_large_request_moves_while_heartbeats_come() {
        let (traffic, sent) = (Traffic::default(), Instant::now());
        let is_moving = || traffic.is_moving(sent, true, None, Instant::now());
        assert!(!traffic.is_moving(sent, false, None, sent));
        for _ in 0..3 {
            advance(STOPPED_AFTER / 2).await;
            assert!(is_moving());
            traffic.note_read(9);
        }
        advance(STOPPED_AFTER).await;
        assert!(!is_moving());
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_moves_until_it_is_whole_or_stops() {
        let (traffic, sent) = (Traffic::default(), Instant::now());
        let is_moving = |answered_at| traffic.is_moving(sent, false, answered_at, Instant::now());
        advance(STOPPED_AFTER).await;
        traffic.note_read(17);
        assert!(!is_moving(None), "the answer to a ping");
        traffic.note_read(ANSWER_PART_BYTES);
        assert!(is_moving(None) && !is_moving(Some(Instant::now())));
        advance(STOPPED_AFTER).await;
        assert!(!is_moving(None));
    }
}
