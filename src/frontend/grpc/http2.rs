//! The client port: answers the calls of clients, and refuses calls over the limit.
//!
//! Rules:
//! 1. If admission (`src/frontend/admission.rs`) does not accept a call, the task that reads the connection
//!    refuses it immediately, without starting a task for it. So a refusal costs much less than an accepted
//!    call, and never waits behind accepted calls.
//! 2. The refusals of one turn of that task are sent together.
//! 3. Each accepted call has its own task, which ends early if the client cancels the call.
//! 4. If the message of a call is not complete when the time of the call is up, the call is refused, and
//!    nothing was begun. Session streams have no time limit, and the records of another site have [`MESSAGE_AGE_MAX`].
//! 5. If a client does not read the next piece of an answer within [`TAKEN_WITHIN`], the call or stream is ended, so
//!    that other clients can use the memory that it occupies on this node.
//! 6. If a connection does not answer a ping, it is closed, and its calls end. A connection that does not
//!    begin to speak HTTP/2 is closed, too. `src/net/connections.rs` limits the number of connections.
//! 7. A request that is no gRPC call gets an HTTP error. A call with more messages than its method takes is refused, and
//!    nothing was begun.
//! 8. While a large message arrives, the client gets heartbeats (`proto/src/liveness.rs`).
//! 9. A call without a valid login is refused like one over the limit. [`super::login`] has the limits for strangers.

use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Ping, PingPong, Reason, RecvStream, SendStream};
use http_body::Body as _;
use tokio::time::{Instant, Sleep, timeout};
use tokio_stream::{Stream, StreamExt as _};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tonic::transport::server::Connected as _;
use tower::Service;

use super::call::Call;
use super::convert;
use super::direct::{DirectAnswer, DirectCall, DirectCalls, Method};
use super::goaway::GoAway;
use super::incoming::{Incoming, ReadAhead};
use super::login::{Disposition, HEALTH, LoginCheck};
use crate::api::HeldBytes;
use crate::api::guard::Guard;
use crate::frontend::admission::{AdmittedCall, CallAdmission, ClientId, Reads, overloaded};
use crate::net::gathering::gathering;
use crate::net::transport::Connection;
use crate::proto::liveness::LiveSocket;
use crate::types::error::{Cause, Failure};
use crate::types::limits::{MESSAGE_AGE_MAX, TAKEN_WITHIN, TIMEOUT_MAX};

const SESSION: &str = "/quoral.v1.Kv/Session";
const SITE_IMPORT: &str = "/quoral.v1.Sites/ImportFromSite";
/// The most streams of one connection at a time.
const STREAMS: u32 = 4_096;
/// The flow-control windows: the most bytes that may be on their way to this node on one stream, and on one
/// connection.
const STREAM_WINDOW: u32 = 2 << 20;
const CONNECTION_WINDOW: u32 = 16 << 20;
/// The window of a connection until it has logged in. HTTP/2 allows no smaller one.
const STRANGER_WINDOW: u32 = 65_535;
/// Limits the small HTTP/2 frames of a connection that have arrived and were not read yet. A frame that is
/// shorter than 256 bytes counts with the difference. The limit has room for as many requests of 36 bytes as
/// fit into the window. If a connection exceeds the limit, it is closed.
const FRAMES_BUDGET: usize = 128 << 20;
/// How many bytes of an answer a stream buffers for sending. These bytes no longer count as unread by the
/// client.
const SEND_BUFFER: usize = 16 << 10;
/// The most bytes of an answer that are passed to h2 at a time. Smaller pieces would need more wake-ups and system calls.
const PIECE_BYTES: usize = 128 << 10;
/// How many refused calls of a connection are remembered, and for how long. Frames that still arrive for them
/// are ignored.
const REFUSED_STREAMS: usize = 4 * STREAMS as usize;
const REFUSED_FOR: Duration = Duration::from_secs(5);
/// The most calls of a connection that may be cancelled before this node has seen them. With more, the connection is
/// closed as a flood ("rapid reset", CVE-2023-44487). An honest client cancels all its calls at once when this node was slow and
/// other nodes have answered, so the default of h2, which is 20, is too low.
const CANCELLED_UNREAD: usize = STREAMS as usize;
/// The most frames that a connection may send in its life for calls that are no longer remembered. If there
/// are more, the connection is closed.
const STRAY_FRAMES: usize = 1 << 20;
/// The most bytes of headers that one call may have.
const HEADERS_BYTES: u32 = 16 << 10;

/// The answer to calls over the limit, which is built only once.
static OVERLOADED: LazyLock<Response<()>> = LazyLock::new(|| convert::status(&overloaded()).into_http());

/// How often a client is pinged, and how long it may take to answer.
#[derive(Debug, Clone, Copy)]
pub struct KeepAlive {
    /// The time between two pings to a client.
    pub interval: Duration,
    /// The longest time that a client has to answer a ping.
    pub timeout: Duration,
}

/// What answers the calls of clients.
pub struct Services<S, D> {
    /// Answers any call.
    pub all: S,
    /// Answers the calls that need not go through `all` (see [`super::direct`]).
    pub direct: D,
    /// Sees each call before either of them (see [`super::identity`]).
    pub check: HeaderCheck,
    /// Checks the login of each call before anything else is done for it.
    pub guard: Arc<Guard>,
}

/// Refuses a call because of its headers.
pub type HeaderCheck = Box<dyn Fn(&HeaderMap) -> Result<(), Status> + Send + Sync>;

/// A gRPC service as tonic makes it.
pub trait GrpcService:
    Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send>
    + Clone
    + Send
    + Sync
    + 'static
{
}

impl<S> GrpcService for S where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send>
        + Clone
        + Send
        + Sync
        + 'static
{
}

/// Serves the client connections that the stream `incoming` delivers, until that stream ends.
pub async fn serve(
    mut connections: impl Stream<Item = Connection> + Unpin,
    services: Services<impl GrpcService, impl DirectCalls>,
    call_admission: Arc<CallAdmission>,
    keep_alive: KeepAlive,
    go_away: GoAway,
) {
    let services = Arc::new(services);
    while let Some(connection) = connections.next().await {
        let services = services.clone();
        let call_admission = call_admission.clone();
        let go_away = go_away.clone();
        tokio::spawn(async move {
            let serving = serve_one(connection, services, call_admission, keep_alive, go_away);
            if let Err(error) = gathering(serving).await {
                tracing::debug!(target: "quoral::frontend::grpc::http2", %error, "a client's connection ended");
            }
        });
    }
}

fn builder(window: u32) -> h2::server::Builder {
    let mut builder = h2::server::Builder::new();
    builder
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(window)
        .max_concurrent_streams(STREAMS)
        .max_header_list_size(HEADERS_BYTES)
        .max_send_buffer_size(SEND_BUFFER)
        .max_concurrent_reset_streams(REFUSED_STREAMS)
        .max_pending_accept_reset_streams(CANCELLED_UNREAD)
        .reset_stream_duration(REFUSED_FOR)
        .max_local_error_reset_streams(Some(STRAY_FRAMES))
        .data_frame_budget(FRAMES_BUDGET);
    builder
}

/// Asks admission about a call to this path. Only queries, reads of histories and calls of the service `Kv` count against the limit on calls.
fn let_in(call_admission: &Arc<CallAdmission>, client: ClientId, path: &str) -> Option<Arc<AdmittedCall>> {
    let reads = match path.strip_prefix("/quoral.v1.Kv/") {
        None if matches!(path, "/quoral.v1.Indexes/Query" | "/quoral.v1.Histories/ReadHistory") => {
            Some(Reads::Scan)
        }
        None | Some("Session") => return Some(call_admission.enter_stream(client)),
        Some("Get") => Some(Reads::Get),
        Some("Batch" | "TransactGet") => Some(Reads::Batch),
        Some("Scan") => Some(Reads::Scan),
        Some(_) => None,
    };
    call_admission.enter(client, reads)
}

async fn serve_one(
    connection: Connection,
    services: Arc<Services<impl GrpcService, impl DirectCalls>>,
    call_admission: Arc<CallAdmission>,
    keep_alive: KeepAlive,
    go_away: GoAway,
) -> Result<(), h2::Error> {
    let mut logins = LoginCheck::new(services.guard.clone(), connection.connect_info());
    let window = if logins.is_stranger() { STRANGER_WINDOW } else { CONNECTION_WINDOW };
    let handshake = builder(window).handshake::<_, Bytes>(LiveSocket::new(connection, None));
    let handshake = tokio::time::timeout_at(logins.login_by(), handshake).await;
    let mut client = handshake.map_err(|_| Reason::SETTINGS_TIMEOUT)??;
    logins.has_spoken();
    let mut pulse = client.ping_pong().map(|pings| Pulse::new(pings, keep_alive));
    let mut refused: Vec<SendResponse<Bytes>> = Vec::new();
    let mut open = go_away.open();
    let mut must_go_away = pin!(open.must_go_away());
    let mut is_going_away = false;
    poll_fn(move |cx| {
        loop {
            let disposition = logins.poll_disposition(cx);
            if disposition == Disposition::Closed {
                return Poll::Ready(Err(Reason::ENHANCE_YOUR_CALM.into()));
            }
            if !is_going_away
                && (disposition == Disposition::Leaves || must_go_away.as_mut().poll(cx).is_ready())
            {
                is_going_away = true;
                client.graceful_shutdown();
            }
            match client.poll_accept(cx) {
                Poll::Ready(Some(call)) => {
                    let (request, mut respond) = call?;
                    let was_stranger = logins.is_stranger();
                    let caller = match logins.enter(&request) {
                        Ok(caller) => caller,
                        Err(refusal) => {
                            if !refusal.status().is_success() {
                                tokio::spawn(timeout(REFUSED_FOR, discard(request.into_body())));
                            }
                            let _ = respond.send_response(*refusal, true);
                            continue;
                        }
                    };
                    if was_stranger && !logins.is_stranger() {
                        client.set_target_window_size(CONNECTION_WINDOW);
                    }
                    match let_in(&call_admission, ClientId::of_connection(&caller), request.uri().path()) {
                        Some(admitted) => {
                            let call =
                                Call { caller, time: convert::time_of_call(request.headers()), admitted };
                            tokio::spawn(answer(services.clone(), request, respond, call));
                        }
                        None => refused.push(respond),
                    }
                }
                Poll::Ready(None) => return Poll::Ready(Ok(())),
                Poll::Pending if refused.is_empty() => break,
                Poll::Pending => {
                    for mut respond in refused.drain(..) {
                        // If the client has cancelled the call, it needs no answer.
                        let _ = respond.send_response(OVERLOADED.clone(), true);
                    }
                }
            }
        }
        match pulse.as_mut().map(|pulse| pulse.poll(cx)) {
            Some(Poll::Ready(())) => Poll::Ready(Err(Reason::NO_ERROR.into())),
            _ => Poll::Pending,
        }
    })
    .await
}

/// Reads the body of a request that is no gRPC call. If it were dropped earlier, h2 would reset the stream, and curl would then
/// report that in place of the answer.
async fn discard(mut body: RecvStream) {
    while let Some(Ok(piece)) = body.data().await {
        let _ = body.flow_control().release_capacity(piece.len());
    }
}

/// Pings a client regularly, to notice when the connection is dead.
struct Pulse {
    pings: PingPong,
    keep_alive: KeepAlive,
    timer: Pin<Box<Sleep>>,
    is_asked: bool,
}

impl Pulse {
    fn new(pings: PingPong, keep_alive: KeepAlive) -> Pulse {
        Pulse { pings, keep_alive, timer: Box::pin(tokio::time::sleep(keep_alive.interval)), is_asked: false }
    }

    /// Finishes when the client has not answered a ping in time, so its connection counts as dead.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            if self.is_asked {
                match self.pings.poll_pong(cx) {
                    Poll::Ready(Ok(_)) => {
                        self.is_asked = false;
                        self.timer.as_mut().reset(Instant::now() + self.keep_alive.interval);
                    }
                    Poll::Ready(Err(_)) => return Poll::Ready(()),
                    Poll::Pending => {}
                }
            }
            ready!(self.timer.as_mut().poll(cx));
            if self.is_asked || self.pings.send_ping(Ping::opaque()).is_err() {
                return Poll::Ready(());
            }
            self.is_asked = true;
            self.timer.as_mut().reset(Instant::now() + self.keep_alive.timeout);
        }
    }
}

/// Runs one call of a client, and sends the answer.
async fn answer(
    services: Arc<Services<impl GrpcService, impl DirectCalls>>,
    mut request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    call: Call,
) {
    if let Err(refusal) = (services.check)(request.headers()) {
        let _ = respond.send_response(refusal.into_http::<()>(), true);
        return;
    }
    // This time limit is only for messages that have not arrived. When the message is complete, the handler
    // itself ends the call in time.
    let arrive_by = match request.uri().path() {
        SESSION => None,
        // A large record can take minutes to cross the network between two sites. Only callers with the right
        // `monitor`, which every mirror has, get this much time, because an incomplete message occupies memory.
        SITE_IMPORT if services.guard.may_monitor(&call.caller) => Some(Instant::now() + MESSAGE_AGE_MAX),
        _ => Some(Instant::now() + call.time.unwrap_or(TIMEOUT_MAX)),
    };
    let mut read_ahead = ReadAhead::new();
    let mut message = None;
    if let Some(method) = Method::of(request.uri().path(), request.headers()) {
        message = tokio::select! {
            biased;
            message = read_direct(method, request.body_mut(), &mut read_ahead) => message,
            () = sleep_until(arrive_by) => return refuse_late(respond),
        };
    }
    let Some(message) = message else {
        // The future of `answer_by_tonic` is large, so it is put in a box. Otherwise the task of each direct call would
        // reserve memory for it, although a direct call does not use it.
        return Box::pin(answer_by_tonic(&services, request, read_ahead, arrive_by, respond, call)).await;
    };
    // The errors of h2 are ignored here. They mean that the client has cancelled the call or closed the connection.
    let _ = request.body_mut().flow_control().release_capacity(read_ahead[0].len());
    drop(read_ahead);
    let answer = tokio::select! {
        biased;
        _ = poll_fn(|cx| respond.poll_reset(cx)) => return,
        answer = services.direct.run(&call, message) => answer,
    };
    let _ = match answer {
        Ok(answer) => send_direct(answer, respond).await,
        Err(status) => respond.send_response(status.into_http::<()>(), true).map(drop),
    };
}

/// Reads the message of a direct call. Returns `None` as soon as it is clear that the call is not one: its first piece is not a
/// whole message, or more follows. All pieces that were read are added to `read_ahead`.
async fn read_direct(
    method: Method,
    stream: &mut RecvStream,
    read_ahead: &mut ReadAhead,
) -> Option<DirectCall> {
    let mut call = None;
    // The stream returns its error again when tonic reads it.
    while let Some(piece) = stream.data().await.transpose().ok()? {
        // Many clients end a body with an empty piece.
        if !piece.is_empty() {
            call = read_ahead.is_empty().then(|| method.decode(&piece)).flatten();
            read_ahead.push(piece);
            call.as_ref()?;
        }
    }
    call.filter(|_| stream.is_end_stream())
}

/// Waits until a time. Without one it waits for ever.
async fn sleep_until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time).await,
        None => std::future::pending().await,
    }
}

/// Refuses a call whose message has not arrived in time.
fn refuse_late(mut respond: SendResponse<Bytes>) {
    let refused = convert::status(&Failure::early(Cause::NotArrived));
    let _ = respond.send_response(refused.into_http::<()>(), true);
}

/// Sends the answer to a direct call, as fast as the client reads it.
async fn send_direct(answer: DirectAnswer, mut respond: SendResponse<Bytes>) -> Result<(), h2::Error> {
    let DirectAnswer { body, held: _held } = answer;
    let mut stream = respond.send_response(DirectAnswer::headers(), false)?;
    send_data(body, &mut stream).await?;
    stream.send_trailers(DirectAnswer::trailers())
}

/// Runs a call that is not a direct one, and sends the answer.
async fn answer_by_tonic(
    services: &Services<impl GrpcService, impl DirectCalls>,
    request: Request<RecvStream>,
    read_ahead: ReadAhead,
    arrive_by: Option<Instant>,
    mut respond: SendResponse<Bytes>,
    call: Call,
) {
    let is_here = Arc::new(AtomicBool::new(request.body().is_end_stream()));
    let late = async {
        sleep_until(arrive_by.filter(|_| !is_here.load(Ordering::Relaxed))).await;
        if is_here.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
    };
    let path = request.uri().path();
    // A session ends by itself when its login does, because it must first answer the writes in progress.
    let ends_with_login = path != SESSION && !path.starts_with(HEALTH);
    let takes_many = path == SESSION || path.starts_with("/grpc.reflection.");
    let mut request = request.map(|stream| {
        Body::new(Incoming::new(stream, read_ahead, takes_many, call.admitted.clone(), is_here.clone()))
    });
    request.extensions_mut().insert(call.clone());
    let mut service = services.all.clone();
    let Ok(()) = poll_fn(|cx| service.poll_ready(cx)).await;
    let mut response = tokio::select! {
        biased;
        _ = poll_fn(|cx| respond.poll_reset(cx)) => return,
        Ok(response) = service.call(request) => response,
        () = late => return refuse_late(respond),
    };
    let _held = response.extensions_mut().remove::<HeldBytes>();
    let (head, body) = response.into_parts();
    let is_all = body.is_end_stream();
    // An error means that the client has closed the connection, which needs no report.
    let sent = respond.send_response(Response::from_parts(head, ()), is_all);
    if let Some(stream) = sent.ok().filter(|_| !is_all) {
        let lapse = async {
            if ends_with_login {
                services.guard.lapse(&call.caller).await
            } else {
                std::future::pending().await
            }
        };
        let _ = send_body(body, stream, lapse).await;
    }
}

/// Sends the body of an answer to the client, as fast as the client reads it. `lapse` ends a stream that waits for its next
/// message. It never replaces an answer that is there, which may be that of a change that was made.
async fn send_body(
    mut body: Body,
    mut stream: SendStream<Bytes>,
    lapse: impl Future<Output = Failure>,
) -> Result<(), h2::Error> {
    let mut lapse = pin!(lapse);
    loop {
        let frame = poll_fn(|cx| match stream.poll_reset(cx) {
            Poll::Ready(reset) => Poll::Ready(Err(reset)),
            Poll::Pending => Pin::new(&mut body).poll_frame(cx).map(Ok),
        });
        let frame = tokio::select! {
            biased;
            frame = frame => frame,
            failure = &mut lapse => {
                let mut trailers = HeaderMap::new();
                let _ = convert::status(&failure).add_header(&mut trailers);
                return stream.send_trailers(trailers);
            }
        };
        let frame = match frame {
            Ok(Some(Ok(frame))) => frame,
            Ok(None) => return stream.send_data(Bytes::new(), true),
            Ok(Some(Err(_))) => {
                stream.send_reset(Reason::INTERNAL_ERROR);
                return Ok(());
            }
            Err(reset) => return reset.map(drop),
        };
        match frame.into_data() {
            Ok(data) => send_data(data, &mut stream).await?,
            Err(frame) => {
                if let Ok(trailers) = frame.into_trailers() {
                    return stream.send_trailers(trailers);
                }
            }
        }
    }
}

/// Returns when at most [`SEND_BUFFER`] bytes of `data` are left to send, so the caller can count the rest as unread until then.
async fn send_data(mut data: Bytes, stream: &mut SendStream<Bytes>) -> Result<(), h2::Error> {
    while !data.is_empty() {
        stream.reserve_capacity(data.len());
        if stream.capacity() >= data.len() {
            return stream.send_data(data, false);
        }
        // The last byte is kept back, so that the wait is never for more window than the answer needs.
        let piece = data.split_to((data.len() - 1).min(PIECE_BYTES));
        if !piece.is_empty() {
            stream.send_data(piece, false)?;
        }
        await_room(stream).await?;
    }
    Ok(())
}

/// Waits until the stream could take another byte. Ends the stream if that takes [`TAKEN_WITHIN`].
async fn await_room(stream: &mut SendStream<Bytes>) -> Result<(), h2::Error> {
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        let room = poll_fn(|cx| match stream.poll_reset(cx) {
            Poll::Ready(Ok(reason)) => Poll::Ready(Some(Err(reason.into()))),
            Poll::Ready(Err(error)) => Poll::Ready(Some(Err(error))),
            Poll::Pending => stream.poll_capacity(cx),
        });
        let Ok(room) = timeout(TAKEN_WITHIN, room).await else {
            stream.send_reset(Reason::CANCEL);
            return Err(Reason::CANCEL.into());
        };
        room.ok_or(Reason::CANCEL)??;
    }
    Ok(())
}

#[cfg(test)]
#[path = "http2_tests.rs"]
mod tests;
