//! Limits the connections of a port, and decides which connection is closed when there is no permit for a new
//! one.
//!
//! Each connection needs one of the files that the process may have open. The storage needs such files, too,
//! so connections without a limit would stop the node.
//!
//! Rules:
//! 1. A port has at most as many connections as it has permits. If their number falls, no connection is closed for that.
//! 2. A connection is *on trial* until its server keeps it ([`ConnectionPermit::keep`]). The server does so
//!    when the other end has shown that it speaks the protocol of the port.
//! 3. When all permits are taken, the oldest connection on trial is closed, and the new one gets its permit. If
//!    there is none on trial, the new connection is closed. So connections that send nothing can't shut out
//!    those that do.
//! 4. Connections that are closed because there is no permit are counted. The log has a line when this begins,
//!    not for each of them.
//! 5. A port that requires logins keeps a connection only after its login, and has few permits for those on trial. When
//!    these are taken, a new connection waits until the oldest one has had `FAIR_TRIAL`. So many honest clients that
//!    come at once don't close each other's connections.
//! 6. The TLS handshake and the check for a wrong port run in a task of their own, so a slow client holds up no other one.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use super::permit::{ConnectionPermit, Trials};
use super::tls::Tls;
use super::transport::{Connection, Listener, Stream};
use super::{balancer, wrong_port};
use crate::telemetry::process::{Port, PortLabels, ProcessMetrics};
use crate::types::limits::{HTTP_IDLE, LOGIN_WITHIN, STRANGER_CONNECTIONS};

/// How long a port pauses after the operating system could not accept a connection. Without it, a lasting
/// failure would keep a CPU busy.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// If no connection was refused for this long, the log reports the next refusal again.
const QUIET: Duration = Duration::from_secs(60);
/// The most accepted connections that wait for their server.
const ACCEPTED: usize = 16;
/// The time that a connection has for its login while others wait, and how often they look whether it has logged in.
const FAIR_TRIAL: Duration = Duration::from_millis(500);
const TRIAL_TICK: Duration = Duration::from_millis(2);

/// A listener with a limited number of permits for connections. Accepting a connection never returns an error.
pub struct BoundedListener {
    listener: Box<dyn Listener>,
    port: Port,
    permits: Arc<Semaphore>,
    limit: usize,
    /// It is asked for each new connection.
    wanted_limit: Box<dyn Fn() -> usize + Send + Sync>,
    requires_logins: bool,
    trials: Arc<Mutex<Trials>>,
    metrics: ProcessMetrics,
    refused_at: Option<Instant>,
    failed_at: Option<Instant>,
}

impl BoundedListener {
    /// Accepts the connections of `listener`, at most as many at a time as `limit` says.
    pub fn new(
        listener: Box<dyn Listener>,
        port: Port,
        limit: impl Fn() -> usize + Send + Sync + 'static,
        metrics: &ProcessMetrics,
    ) -> BoundedListener {
        let mut bounded = BoundedListener {
            listener,
            port,
            permits: Arc::new(Semaphore::new(0)),
            limit: 0,
            wanted_limit: Box::new(limit),
            requires_logins: false,
            trials: Arc::default(),
            metrics: metrics.clone(),
            refused_at: None,
            failed_at: None,
        };
        bounded.follow_limit();
        bounded
    }

    /// Permits that are in use can't be taken away, so a later call does that.
    fn follow_limit(&mut self) {
        let wanted = (self.wanted_limit)();
        self.permits.add_permits(wanted.saturating_sub(self.limit));
        self.limit = self.limit.max(wanted);
        self.limit -= self.permits.forget_permits(self.limit - wanted);
        let shown = self.metrics.connections_limit.get_or_create(&PortLabels { port: self.port });
        shown.set(i64::try_from(wanted).unwrap_or(i64::MAX));
    }

    /// The same port, for a server that keeps a connection only after its login.
    pub fn requiring_logins(self) -> BoundedListener {
        BoundedListener { requires_logins: true, ..self }
    }

    /// Waits for the next connection that gets a permit.
    pub async fn accept(&mut self) -> Connection {
        loop {
            match self.listener.accept().await {
                Ok(connection) => {
                    self.follow_limit();
                    self.make_room_for_stranger().await;
                    if let Some(permit) = self.acquire().await {
                        return self.seat(connection, permit);
                    }
                }
                // The other end had closed the connection before it was accepted. The next connection may
                // already wait, so there is no pause.
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    if begins(&mut self.failed_at) {
                        let port = self.port;
                        tracing::error!(target: "quoral::net::connections", ?port, %error, "connections can't be accepted now; trying again");
                    }
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Returns the connections whose TLS handshake is done, if the node has a key, and the task that accepts them.
    pub fn into_channel(
        mut self,
        tls: Option<Arc<Tls>>,
    ) -> (mpsc::Receiver<Connection>, impl Future<Output = ()> + Send) {
        let (send, receive) = mpsc::channel(ACCEPTED);
        let accept = async move {
            while !send.is_closed() {
                let connection = self.accept().await;
                let (send, port, tls) = (send.clone(), self.port, tls.clone());
                tokio::spawn(async move {
                    if let Some(connection) = greet(port, tls, connection).await {
                        let _ = send.send(connection).await;
                    }
                });
            }
        };
        (receive, accept)
    }

    async fn make_room_for_stranger(&mut self) {
        if !self.requires_logins {
            return;
        }
        let most = (self.limit / 4).clamp(1, STRANGER_CONNECTIONS);
        loop {
            {
                let mut trials = self.trials.lock();
                let is_full = trials.waiting.len() >= most;
                let Some(oldest) = trials.waiting.first_entry().filter(|_| is_full) else { return };
                if oldest.get().0.elapsed() >= FAIR_TRIAL {
                    self.metrics.connections_refused.get_or_create(&PortLabels { port: self.port }).inc();
                    let _ = oldest.remove().1.send(());
                    return;
                }
            }
            tokio::time::sleep(TRIAL_TICK).await;
        }
    }

    /// A permit for one more connection. `None` if all permits are taken, and no connection may be closed to
    /// make room.
    async fn acquire(&mut self) -> Option<OwnedSemaphorePermit> {
        if let Ok(permit) = self.permits.clone().try_acquire_owned() {
            return Some(permit);
        }
        self.metrics.connections_refused.get_or_create(&PortLabels { port: self.port }).inc();
        if begins(&mut self.refused_at) {
            let port = self.port;
            let limit = self.limit;
            tracing::warn!(target: "quoral::net::connections",
                ?port,
                limit,
                "this port has as many connections as it may have. Each new connection replaces the oldest \
                 one that has made no valid request yet. If there is none, the new one is refused"
            );
        }
        let (_, (_, oldest)) = self.trials.lock().waiting.pop_first()?;
        // An error means that the connection has just ended. In that case its permit is free too.
        let _ = oldest.send(());
        self.permits.clone().acquire_owned().await.ok()
    }

    fn seat(
        &self,
        Connection { stream, caller, .. }: Connection,
        acquired: OwnedSemaphorePermit,
    ) -> Connection {
        let (close, closed) = oneshot::channel();
        let mut trials = self.trials.lock();
        let number = trials.next;
        trials.next += 1;
        let since = Instant::now();
        trials.waiting.insert(number, (since, close));
        drop(trials);
        let open = self.metrics.connections.get_or_create(&PortLabels { port: self.port }).clone();
        open.inc();
        let permit = ConnectionPermit { number, since, trials: self.trials.clone() };
        let has_read = self.requires_logins.then_some(false);
        let seated = Seated {
            stream,
            has_read,
            trial: Trial::Pending(closed),
            permit: permit.clone(),
            open,
            _acquired: acquired,
        };
        Connection { stream: Box::new(seated), caller, permit: Some(permit) }
    }
}

/// Reads what comes before the first request. `None` if the connection has ended, or was refused.
async fn greet(port: Port, tls: Option<Arc<Tls>>, connection: Connection) -> Option<Connection> {
    let (mut connection, behind_balancer) = match port {
        // The server gets the connection only with its first bytes, so its limit for silence applies here.
        Port::Http | Port::Redis | Port::Dynamodb if tls.is_some() => {
            balancer::strip_header(connection, LOGIN_WITHIN).await?
        }
        Port::Http | Port::Dynamodb => balancer::strip_header(connection, HTTP_IDLE).await?,
        Port::Redis => balancer::strip_header(connection, Duration::MAX).await?,
        // In gRPC each connection is a client of its own.
        Port::Client | Port::Peer => (connection, None),
    };
    if let Some(tls) = tls {
        connection = tls.accept(port, connection).await?;
    }
    connection.caller.behind_balancer = behind_balancer;
    wrong_port::check(port, connection).await
}

/// Whether an event should be logged: it is the first one after a pause of at least [`QUIET`]. Remembers the
/// time of this event.
fn begins(last: &mut Option<Instant>) -> bool {
    let now = Instant::now();
    last.replace(now).is_none_or(|last| now - last > QUIET)
}

/// Says whether a connection may be closed to make room for another one.
enum Trial {
    Pending(oneshot::Receiver<()>),
    Kept,
    Closed,
}

/// A connection that has a permit. The permit is free again when this object is dropped.
struct Seated {
    stream: Box<dyn Stream>,
    /// Whether the last poll has read something. `None` if the port does not require logins.
    has_read: Option<bool>,
    trial: Trial,
    permit: ConnectionPermit,
    open: Gauge<i64>,
    _acquired: OwnedSemaphorePermit,
}

impl Drop for Seated {
    fn drop(&mut self) {
        self.permit.keep();
        self.open.dec();
    }
}

impl Seated {
    /// The stream of bytes. `None` if the connection was closed to make room for another one. The task that
    /// uses the stream is woken when that happens.
    fn open(&mut self, cx: &mut Context<'_>) -> io::Result<Pin<&mut Box<dyn Stream>>> {
        if let Trial::Pending(closed) = &mut self.trial {
            self.trial = match Pin::new(closed).poll(cx) {
                Poll::Ready(Ok(())) => Trial::Closed,
                Poll::Ready(Err(_)) => Trial::Kept,
                Poll::Pending => return Ok(Pin::new(&mut self.stream)),
            };
        }
        match self.trial {
            Trial::Closed => Err(io::ErrorKind::ConnectionAborted.into()),
            _ => Ok(Pin::new(&mut self.stream)),
        }
    }
}

impl AsyncRead for Seated {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // HTTP/2 decodes all that it can read before the server sees the first call, and headers grow when they are decoded.
        // So the task of a stranger pauses after each read, and the server can refuse the calls that have come.
        if self.has_read == Some(true) && matches!(self.trial, Trial::Pending(_)) {
            self.has_read = Some(false);
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let read = self.open(cx)?.poll_read(cx, buf);
        self.has_read = self.has_read.map(|_| read.is_ready());
        read
    }
}

impl AsyncWrite for Seated {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.open(cx)?.poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.open(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.open(cx)?.poll_shutdown(cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.open(cx)?.poll_write_vectored(cx, bufs)
    }
}

#[cfg(test)]
#[path = "connections_tests.rs"]
mod tests;
