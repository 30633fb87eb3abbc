//! One connection to a node, and the check that this node belongs to the client's cluster.
//!
//! A tonic channel reconnects by itself when its socket was closed, and a node of another cluster may listen at the address
//! by then. That node would serve calls that don't name their cluster. So a channel gets one socket only, and the
//! endpoint makes a new connection, with a new check, in its place.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};
use tonic::codegen::http::Uri;
use tonic::codegen::{BoxFuture, Service, StdError};
use tonic::transport::{self, Channel};
use tonic::{Code, Request, Status};

use crate::credentials::Login;
use crate::error::{Error, Reached, is_denied_by_node};
use crate::identity::KnownCluster;
use crate::op::Op;
use crate::proto::cluster_client::ClusterClient;
use crate::proto::liveness::{LiveSocket, Patience};
use crate::proto::{IdentifyRequest, IdentifyResponse};
use crate::tls::WHICH_PORT;
use crate::traffic::{Metered, Traffic};

/// The time to wait for one connection, unless half of the silence limit is longer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A connection that is silent for this long gets a ping.
pub const PING_AFTER: Duration = Duration::from_millis(450);
/// The default and the least silence limit. So a node that has stopped without closing its connections is noticed within a second.
pub const SILENCE_LIMIT: Duration = Duration::from_millis(900);
/// A node that has no founding id yet is asked again after this time. Otherwise a client that was started together with its
/// cluster would never learn that id.
const CHECK_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// One connection to an endpoint. Clones share it.
#[derive(Debug, Clone)]
pub struct Connection {
    /// The HTTP/2 connection. Many requests share it.
    pub channel: Channel,
    /// A number that distinguishes this connection from earlier and later ones to the same endpoint, which sets it.
    pub number: u64,
    state: Arc<State>,
}

#[derive(Debug, Default)]
struct State {
    login: Arc<Login>,
    /// Whether the channel has asked for a second socket.
    is_closed: AtomicBool,
    /// Whether the check has passed, and need not be repeated.
    is_checked: AtomicBool,
    has_failed_check: AtomicBool,
    first_byte: Arc<OnceLock<u8>>,
    /// When the last check ended, and how. It is locked during a check, so all requests that wait get its outcome.
    last_check: Mutex<Option<(Instant, Result<(), Error>)>>,
}

impl Connection {
    /// Connects. The future is boxed, because the body of an async function is otherwise compiled again in each crate that
    /// uses it. With this one that would be all of HTTP/2.
    ///
    /// `host` is the name that the certificate of the node must have. The connection fails after a silence of `silence_limit`.
    pub(crate) fn open(
        transport: transport::Endpoint,
        host: String,
        login: Arc<Login>,
        traffic: Arc<Traffic>,
        silence_limit: Duration,
    ) -> BoxFuture<Connection, transport::Error> {
        Box::pin(async move {
            let mut tcp = HttpConnector::new();
            tcp.set_nodelay(true);
            tcp.set_connect_timeout(Some(CONNECT_TIMEOUT.max(silence_limit / 2)));
            let patience = Patience { ping_after: PING_AFTER, answer_within: silence_limit - PING_AFTER };
            let state = Arc::new(State { login, ..State::default() });
            let connector = OneSocket { tcp: Some(tcp), host, traffic, patience, state: state.clone() };
            Ok(Connection { channel: transport.connect_with_connector(connector).await?, number: 0, state })
        })
    }

    /// Whether further requests may try this connection.
    pub fn is_usable(&self) -> bool {
        !self.state.is_closed.load(Ordering::Acquire) && !self.state.has_failed_check.load(Ordering::Acquire)
    }

    /// Whether a call failed with `error` only because the socket had been closed. Nothing was sent then, and the node may
    /// well take a new connection.
    pub fn was_closed(&self, error: &Error) -> bool {
        error.reached == Reached::Nobody && self.state.is_closed.load(Ordering::Acquire)
    }

    /// The error for each request, if the other end has answered in another protocol. HTTP/2 begins with a zero.
    pub fn wrong_port(&self, address: &str) -> Option<Error> {
        let protocol = match self.state.first_byte.get()? {
            b'H' => "HTTP/1, like a node's HTTP and DynamoDB ports or a proxy without a node",
            b'-' => "the Redis protocol",
            _ => return None,
        };
        Some(Error::unreachable(format!(
            "{address}: this port speaks {protocol}, and not gRPC. {WHICH_PORT}"
        )))
    }

    /// Whether [`Connection::check`] has passed, and need not be called again.
    pub fn is_checked(&self) -> bool {
        self.state.is_checked.load(Ordering::Acquire)
    }

    /// Fails if the node belongs to another cluster than the `known` one, or does not answer.
    pub async fn check(&self, known: &KnownCluster, address: &str, deadline: Instant) -> Result<(), Error> {
        let check = async {
            let mut last = self.state.last_check.lock().await;
            if let Some((at, outcome)) = &*last
                && (outcome.is_err() || at.elapsed() < CHECK_AGAIN_AFTER)
            {
                return outcome.clone();
            }
            let is_final = match identify(self.channel.clone(), &self.state.login).await {
                Ok(node) => {
                    let is_final = !node.founding_id.is_empty();
                    known.accept(address, node).map(|()| is_final)
                }
                // The request gets its own refusal, unless it is a health check. A node may learn of a new token later.
                Err(status) if is_denied_by_node(&status) => Ok(false),
                // A proxy may allow only the service `Kv`. The client can't tell the cluster then.
                Err(status) if is_forbidden(status.code()) => Ok(true),
                Err(status) => Err(self
                    .wrong_port(address)
                    .unwrap_or_else(|| Error::from_status(address, &status, Op::Read))),
            };
            self.state.is_checked.store(is_final == Ok(true), Ordering::Release);
            self.state.has_failed_check.store(is_final.is_err(), Ordering::Release);
            last.insert((Instant::now(), is_final.map(drop))).1.clone()
        };
        timeout_at(deadline, check).await.unwrap_or_else(|_| Err(Error::no_answer(address, Op::Read)))
    }

    /// Does the same as [`Connection::check`], but also needs an answer if the check has passed before.
    pub async fn probe(&self, known: &KnownCluster, address: &str, deadline: Instant) -> Result<(), Error> {
        if self.state.last_check.try_lock().is_ok_and(|last| last.is_none()) {
            return self.check(known, address, deadline).await;
        }
        match timeout_at(deadline, identify(self.channel.clone(), &self.state.login)).await {
            Ok(Ok(node)) => known.accept(address, node),
            Ok(Err(status)) if is_forbidden(status.code()) => Ok(()),
            Ok(Err(status)) => Err(Error::from_status(address, &status, Op::Read)),
            Err(_) => Err(Error::no_answer(address, Op::Read)),
        }
    }

    /// How long the node takes to answer a probe. `None` if it refuses it, or does not answer within `limit`.
    pub async fn round_trip(&self, limit: Duration) -> Option<Duration> {
        let began = Instant::now();
        timeout_at(began + limit, identify(self.channel.clone(), &self.state.login)).await.ok()?.ok()?;
        Some(began.elapsed())
    }
}

/// Whether a call is not allowed at all, as a proxy in front of the node may decide.
pub fn is_forbidden(code: Code) -> bool {
    matches!(code, Code::Unimplemented | Code::PermissionDenied | Code::Unauthenticated)
}

/// Returns the ids of a node.
async fn identify(channel: Channel, login: &Login) -> Result<IdentifyResponse, Status> {
    let request = login.sign(Request::new(IdentifyRequest {}));
    Ok(ClusterClient::new(channel).identify(request).await?.into_inner())
}

/// A TCP socket, with or without TLS.
trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {}

/// A connector that connects once, and fails after that.
struct OneSocket {
    tcp: Option<HttpConnector>,
    host: String,
    traffic: Arc<Traffic>,
    patience: Patience,
    state: Arc<State>,
}

impl Service<Uri> for OneSocket {
    type Response = TokioIo<LiveSocket<Metered<Box<dyn Socket>>>>;
    type Error = StdError;
    type Future = BoxFuture<Self::Response, StdError>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        self.tcp.as_mut().map_or(Poll::Ready(Ok(())), |tcp| tcp.poll_ready(cx).map_err(Into::into))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let Some(mut tcp) = self.tcp.take() else {
            self.state.is_closed.store(true, Ordering::Release);
            let closed = io::Error::new(io::ErrorKind::NotConnected, "the connection was closed");
            return Box::pin(std::future::ready(Err(closed.into())));
        };
        let connected = tcp.call(uri);
        let host = self.host.clone();
        let traffic = self.traffic.clone();
        let patience = self.patience;
        let login = self.state.login.clone();
        let first_byte = self.state.first_byte.clone();
        Box::pin(async move {
            let tcp = connected.await?.into_inner();
            // TLS lies below the live socket, because heartbeats are frames of HTTP/2.
            let socket: Box<dyn Socket> = match &login.tls {
                Some(tls) => Box::new(tls.connect(&host, tcp).await?),
                None => Box::new(tcp),
            };
            Ok(TokioIo::new(LiveSocket::new(Metered { socket, traffic, first_byte }, Some(patience))))
        })
    }
}
