//! Tells a dead HTTP/2 connection from one that is busy on a slow network.
//!
//! The answer to a ping does not tell them apart: the ping and its answer wait behind all data that was sent before them.
//! So pings only keep an idle connection talking, and these rules decide:
//!
//! 1. Every byte that arrives shows that the other end is alive. So does a write that had to wait and goes on.
//! 2. An end that keeps receiving and has nothing to send sends a *heartbeat*: an empty frame of an unknown type, which every
//!    implementation must ignore (RFC 9113, section 5.5). So the sender of a large message hears that it arrives.
//! 3. A connection without a sign of life for the time of its [`Patience`] fails.
//!
//! hyper pings at an interval that is fixed for the life of a connection. If that must change, the socket sends the pings itself
//! ([`LiveSocket::pinging`]). The crate h2 ignores their answers, with a warning under the target [`PONG_WARNINGS`].
//!
//! A heartbeat or a ping must not land inside another frame. The crate h2 flushes only after whole frames, so they are written only
//! between a flush and the next write.
//!
//! Caveat: HTTP/2 proxies send no heartbeats. A message to them must arrive within the patience.

use std::future::Future as _;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// The timeout to give hyper for its pings. It is so long that the rules of this file decide first.
pub const PING_TIMEOUT: Duration = Duration::from_secs(3_600);
/// The head of a frame without content, flags or a stream. No standard uses its type.
const HEARTBEAT: [u8; 9] = [0, 0, 0, 0xf1, 0, 0, 0, 0, 0];
/// A frame of the type PING with its eight bytes (RFC 9113, section 6.7).
const PING: [u8; 17] = [0, 0, 8, 6, 0, 0, 0, 0, 0, b'l', b'i', b'v', b'e', b'n', b'e', b's', b's'];
/// The log of a program that uses [`LiveSocket::pinging`] should leave out this target.
pub const PONG_WARNINGS: &str = "h2::proto::ping_pong";
/// A heartbeat is sent when bytes have arrived for this long, and nothing was sent. Several fit into each patience.
const HEARTBEAT_AFTER: Duration = Duration::from_millis(150);
/// The most bytes that are read while a write waits. h2 does not read then, if it has a ping or its answer to send.
const READ_AHEAD_BYTES: usize = 64 << 10;

/// How long the other end may be silent: the sum of both times.
#[derive(Debug, Clone, Copy)]
pub struct Patience {
    /// After this much silence hyper sends a ping. It must be given the same time as its interval.
    pub ping_after: Duration,
    /// This time begins when the silence is noticed, so a process that stood still itself does not blame the other end.
    pub answer_within: Duration,
}

/// The socket of an HTTP/2 connection, which follows the rules at the top of this file.
pub struct LiveSocket<S> {
    socket: S,
    watchdog: Option<Watchdog>,
    /// When the first bytes arrived that came after the last write.
    unanswered_since: Option<Instant>,
    /// Whether anything was written. The first frame of a connection must be its settings.
    has_written: bool,
    is_between_frames: bool,
    is_write_waiting: bool,
    /// What is left of a heartbeat or a ping that the socket took only in part.
    heartbeat_rest: &'static [u8],
    read_ahead: BytesMut,
}

struct Watchdog {
    patience: Patience,
    alive_at: Instant,
    /// Whether [`Patience::answer_within`] has begun.
    is_in_doubt: bool,
    /// Replaces [`Patience::ping_after`] if the socket sends the pings. It is asked as often as that time passes.
    ping_after: Option<Box<dyn Fn() -> Duration + Send + Sync>>,
    is_ping_due: bool,
    /// It is set again only when it has run out, which is cheaper than at each read.
    timer: Pin<Box<Sleep>>,
}

impl Watchdog {
    /// Finishes when the connection counts as dead.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        loop {
            ready!(self.timer.as_mut().poll(cx));
            if self.is_in_doubt {
                return Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, "keep-alive timed out"));
            }
            let now = Instant::now();
            let doubt_at =
                self.alive_at + self.ping_after.as_ref().map_or(self.patience.ping_after, |after| after());
            self.is_in_doubt = now >= doubt_at;
            self.is_ping_due = self.is_in_doubt && self.ping_after.is_some();
            self.timer.as_mut().reset(if self.is_in_doubt {
                now + self.patience.answer_within
            } else {
                doubt_at.min(now + self.patience.ping_after)
            });
        }
    }

    fn note_life(&mut self, now: Instant) {
        self.alive_at = now;
        if std::mem::take(&mut self.is_in_doubt) {
            self.timer.as_mut().reset(now + self.patience.ping_after);
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> LiveSocket<S> {
    /// Without a `patience` the socket only sends heartbeats, and never fails because of silence.
    pub fn new(socket: S, patience: Option<Patience>) -> LiveSocket<S> {
        let watchdog = |patience: Patience| Watchdog {
            patience,
            alive_at: Instant::now(),
            is_in_doubt: false,
            ping_after: None,
            is_ping_due: false,
            timer: Box::pin(sleep(patience.ping_after)),
        };
        LiveSocket {
            socket,
            watchdog: patience.map(watchdog),
            unanswered_since: None,
            has_written: false,
            is_between_frames: false,
            is_write_waiting: false,
            heartbeat_rest: &[],
            read_ahead: BytesMut::new(),
        }
    }

    /// A socket that sends the pings itself, after the silence that `ping_after` allows at that moment. hyper must send none.
    pub fn pinging(
        socket: S,
        patience: Patience,
        ping_after: impl Fn() -> Duration + Send + Sync + 'static,
    ) -> LiveSocket<S> {
        let mut live = LiveSocket::new(socket, Some(patience));
        if let Some(watchdog) = &mut live.watchdog {
            watchdog.ping_after = Some(Box::new(ping_after));
        }
        live
    }

    fn ping_if_due(&mut self, cx: &mut Context<'_>) {
        if !self.is_between_frames {
            return;
        }
        if self.heartbeat_rest.is_empty()
            && self.watchdog.as_mut().is_some_and(|watchdog| std::mem::take(&mut watchdog.is_ping_due))
        {
            self.heartbeat_rest = &PING;
        }
        // A full socket gets the rest later, and a broken one fails at the next read or write.
        let _ = self.poll_heartbeat(cx);
    }

    fn note_life(&mut self, now: Instant) {
        if let Some(watchdog) = &mut self.watchdog {
            watchdog.note_life(now);
        }
    }

    /// The outcome of a read or write that has to wait.
    fn poll_dead<T>(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        self.watchdog.as_mut().map_or(Poll::Pending, |watchdog| watchdog.poll(cx).map(Err))
    }

    fn heartbeat_if_due(&mut self, cx: &mut Context<'_>, now: Instant) {
        let is_due = now - *self.unanswered_since.get_or_insert(now) >= HEARTBEAT_AFTER;
        if is_due && self.is_between_frames {
            self.unanswered_since = None;
            if self.heartbeat_rest.is_empty() {
                self.heartbeat_rest = &HEARTBEAT;
            }
            // A full socket needs no heartbeat, and a broken one fails at the next read or write.
            let _ = self.poll_heartbeat(cx);
        }
    }

    fn poll_heartbeat(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.heartbeat_rest.is_empty() {
            match ready!(Pin::new(&mut self.socket).poll_write(cx, self.heartbeat_rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.heartbeat_rest = &self.heartbeat_rest[written..],
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut S>, &mut Context<'_>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        self.is_between_frames = false;
        if self.poll_heartbeat(cx)?.is_ready()
            && let Poll::Ready(written) = write(Pin::new(&mut self.socket), cx)?
        {
            self.has_written = true;
            self.unanswered_since = None;
            if std::mem::take(&mut self.is_write_waiting) {
                self.note_life(Instant::now());
            }
            return Poll::Ready(Ok(written));
        }
        self.poll_blocked(cx)
    }

    /// The outcome of a write or flush that has to wait.
    fn poll_blocked<T>(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        self.is_write_waiting = true;
        if self.watchdog.is_some() {
            self.read_while_writing(cx)?;
        }
        self.poll_dead(cx)
    }

    fn read_while_writing(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let mut bytes = [0; 4 << 10];
        while self.read_ahead.len() < READ_AHEAD_BYTES {
            let mut buffer = ReadBuf::new(&mut bytes);
            if Pin::new(&mut self.socket).poll_read(cx, &mut buffer)?.is_pending()
                || buffer.filled().is_empty()
            {
                break;
            }
            self.read_ahead.extend_from_slice(buffer.filled());
            self.note_life(Instant::now());
            // The socket will not announce these bytes again.
            cx.waker().wake_by_ref();
        }
        Ok(())
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for LiveSocket<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if !this.read_ahead.is_empty() {
            let length = this.read_ahead.len().min(buffer.remaining());
            buffer.put_slice(&this.read_ahead[..length]);
            this.read_ahead.advance(length);
            return Poll::Ready(Ok(()));
        }
        if Pin::new(&mut this.socket).poll_read(cx, buffer)?.is_pending() {
            let dead = this.poll_dead(cx);
            this.ping_if_due(cx);
            return dead;
        }
        let now = Instant::now();
        this.note_life(now);
        this.heartbeat_if_due(cx, now);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for LiveSocket<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().poll_send(cx, |socket, cx| socket.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().poll_send(cx, |socket, cx| socket.poll_write_vectored(cx, parts))
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_between_frames = self.has_written;
        // TLS takes a write into its own buffer, so it is the flush that waits for a full socket.
        if Pin::new(&mut self.socket).poll_flush(cx)?.is_pending() {
            return self.poll_blocked(cx);
        }
        self.ping_if_due(cx);
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_between_frames = false;
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
