//! The client port: answers the calls of clients, and refuses calls over the limit.
//!
//! Rules:
//! 1. If admission (`src/frontend/admission.rs`) does not accept a call, the task that reads the connection
//!    refuses it immediately, without starting a task for it. So a refusal costs much less than an accepted
//!    call, and never waits behind accepted calls.
//! 2. The refusals of one turn of that task are sent together.
//! 3. Each accepted call has its own task, which ends early if the client cancels the call.
//! 4. If the message of a call is not complete when the time of the call is up, the call is refused, and
//!    nothing was begun. Session streams have no time limit.
//! 5. If a client reads nothing of what waits for it for [`TAKEN_WITHIN`], the call or stream is ended, so
//!    that other clients can use the memory that it occupies on this node.
//! 6. If a connection does not answer a ping, it is closed, and its calls end. A connection that does not
//!    begin to speak HTTP/2 is closed, too. `src/net/connections.rs` limits the number of connections.
//! 7. A request that is no gRPC call gets an HTTP error. A call with more messages than its method takes is refused, and
//!    nothing was begun.
//! 8. While a large message arrives, the client gets heartbeats (`proto/src/liveness.rs`).

use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Ping, PingPong, Reason, RecvStream, SendStream};
use http_body::{Body as _, Frame, SizeHint};
use smallvec::SmallVec;
use tokio::time::{Instant, Sleep};
use tokio_stream::{Stream, StreamExt as _};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tonic::metadata::MetadataMap;
use tonic::transport::server::Connected as _;
use tower::Service;

use super::direct::{DirectAnswer, DirectCall, DirectCalls, HEAD_BYTES, Method};
use super::goaway::GoAway;
use super::{convert, malformed};
use crate::api::HeldBytes;
use crate::frontend::admission::{AdmittedCall, CallAdmission, ClientBytes};
use crate::net::transport::Connection;
use crate::proto::liveness::LiveSocket;
use crate::types::error::{Cause, Failure, Invalid};
use crate::types::limits::{RETRY_DELAY, TAKEN_WITHIN, VALUE_BYTES_MAX};

/// The most streams of one connection at a time.
const STREAMS: u32 = 4_096;
/// The flow-control windows: the most bytes that may be on their way to this node on one stream, and on one
/// connection.
const STREAM_WINDOW: u32 = 2 << 20;
const CONNECTION_WINDOW: u32 = 16 << 20;
/// Limits the small HTTP/2 frames of a connection that have arrived and were not read yet. A frame that is
/// shorter than 256 bytes counts with the difference. The limit has room for as many requests of 36 bytes as
/// fit into the window. If a connection exceeds the limit, it is closed.
const FRAMES_BUDGET: usize = 128 << 20;
/// How many bytes of an answer a stream buffers for sending. These bytes no longer count as unread by the
/// client.
const SEND_BUFFER: usize = 16 << 10;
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
/// When the bytes of arriving messages are counted, one message counts with at most this many. Longer
/// messages are refused when they are read.
const MESSAGE_COUNTED: usize = 2 * VALUE_BYTES_MAX;
/// How long the HTTP/2 handshake may take.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(10);
/// The most bytes of headers that one call may have.
const HEADERS_BYTES: u32 = 16 << 10;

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
    mut connections: impl Stream<Item = io::Result<Connection>> + Unpin,
    services: Services<impl GrpcService, impl DirectCalls>,
    call_admission: Arc<CallAdmission>,
    keep_alive: KeepAlive,
    go_away: GoAway,
) {
    let services = Arc::new(services);
    while let Some(connection) = connections.next().await {
        let Ok(connection) = connection else { continue };
        let services = services.clone();
        let call_admission = call_admission.clone();
        let go_away = go_away.clone();
        tokio::spawn(async move {
            if let Err(error) = serve_one(connection, services, call_admission, keep_alive, go_away).await {
                tracing::debug!(%error, "a client's connection ended");
            }
        });
    }
}

async fn serve_one(
    connection: Connection,
    services: Arc<Services<impl GrpcService, impl DirectCalls>>,
    call_admission: Arc<CallAdmission>,
    keep_alive: KeepAlive,
    go_away: GoAway,
) -> Result<(), h2::Error> {
    let info = connection.connect_info();
    let handshake = h2::server::Builder::new()
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_concurrent_streams(STREAMS)
        .max_header_list_size(HEADERS_BYTES)
        .max_send_buffer_size(SEND_BUFFER)
        .max_concurrent_reset_streams(REFUSED_STREAMS)
        .max_pending_accept_reset_streams(CANCELLED_UNREAD)
        .reset_stream_duration(REFUSED_FOR)
        .max_local_error_reset_streams(Some(STRAY_FRAMES))
        .data_frame_budget(FRAMES_BUDGET)
        .handshake::<_, Bytes>(LiveSocket::new(connection, None));
    let handshake = tokio::time::timeout(HANDSHAKE_WITHIN, handshake).await;
    let mut client = handshake.map_err(|_| Reason::SETTINGS_TIMEOUT)??;
    info.keep();
    let mut pulse = client.ping_pong().map(|pings| Pulse::new(pings, keep_alive));
    let mut refused: Vec<SendResponse<Bytes>> = Vec::new();
    let mut open = go_away.open();
    let mut must_go_away = pin!(open.must_go_away());
    let mut is_going_away = false;
    poll_fn(move |cx| {
        if !is_going_away && must_go_away.as_mut().poll(cx).is_ready() {
            is_going_away = true;
            client.graceful_shutdown();
        }
        loop {
            match client.poll_accept(cx) {
                Poll::Ready(Some(call)) => {
                    let (request, mut respond) = call?;
                    if let Some(error) = malformed::not_grpc(&request) {
                        let _ = respond.send_response(error, true);
                        continue;
                    }
                    match call_admission.let_in(info.peer, request.uri().path()) {
                        Ok(entered) => {
                            tokio::spawn(answer(services.clone(), request, respond, entered));
                        }
                        Err(_) => refused.push(respond),
                    }
                }
                Poll::Ready(None) => return Poll::Ready(Ok(())),
                Poll::Pending if refused.is_empty() => break,
                Poll::Pending => {
                    for mut respond in refused.drain(..) {
                        // If the client has cancelled the call, it needs no answer.
                        let _ = respond.send_response(call_admission.refusal(), true);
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
    entered: Arc<AdmittedCall>,
) {
    if let Err(refusal) = (services.check)(request.headers()) {
        let _ = respond.send_response(refusal.into_http::<()>(), true);
        return;
    }
    // This time limit is only for messages that have not arrived. When the message is complete, the handler
    // itself ends the call in time.
    let is_stream = request.uri().path() == "/quoral.v1.Kv/Session";
    let arrive_by = (!is_stream).then(|| Instant::now() + convert::time_to_arrive(request.headers()));
    let mut read_ahead = ReadAhead::new();
    let mut call = None;
    if let Some(method) = Method::of(request.uri().path(), request.headers()) {
        call = tokio::select! {
            biased;
            call = read_direct(method, request.body_mut(), &mut read_ahead) => call,
            () = sleep_until(arrive_by) => return refuse_late(respond),
        };
    }
    let Some(call) = call else {
        // The future of `answer_by_tonic` is large, so it is put in a box. Otherwise the task of each direct call would
        // reserve memory for it, although a direct call does not use it.
        let service = services.all.clone();
        return Box::pin(answer_by_tonic(service, request, read_ahead, arrive_by, respond, entered)).await;
    };
    // The errors of h2 are ignored here. They mean that the client has cancelled the call or closed the connection.
    let _ = request.body_mut().flow_control().release_capacity(read_ahead[0].len());
    drop(read_ahead);
    let metadata = MetadataMap::from_headers(std::mem::take(request.headers_mut()));
    let answer = tokio::select! {
        biased;
        _ = poll_fn(|cx| respond.poll_reset(cx)) => return,
        answer = services.direct.run(call, &metadata, &entered) => answer,
    };
    let _ = match answer {
        Ok(answer) => send_direct(answer, respond).await,
        Err(status) => respond.send_response(status.into_http::<()>(), true).map(drop),
    };
}

/// The first pieces (HTTP/2 data frames) of the body of a call. They were read to see whether it is a direct call.
type ReadAhead = SmallVec<[Bytes; 2]>;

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
    mut service: impl GrpcService,
    request: Request<RecvStream>,
    read_ahead: ReadAhead,
    arrive_by: Option<Instant>,
    mut respond: SendResponse<Bytes>,
    entered: Arc<AdmittedCall>,
) {
    let is_here = Arc::new(AtomicBool::new(request.body().is_end_stream()));
    let late = async {
        sleep_until(arrive_by.filter(|_| !is_here.load(Ordering::Relaxed))).await;
        if is_here.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
    };
    let path = request.uri().path();
    let takes_many = path == "/quoral.v1.Kv/Session" || path.starts_with("/grpc.reflection.");
    let mut request = request.map(|stream| {
        Body::new(Incoming::new(stream, read_ahead, takes_many, entered.clone(), is_here.clone()))
    });
    request.extensions_mut().insert(entered.clone());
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
        let _ = send_body(body, stream).await;
    }
}

/// Sends the body of an answer to the client, as fast as the client reads it.
async fn send_body(mut body: Body, mut stream: SendStream<Bytes>) -> Result<(), h2::Error> {
    loop {
        let frame = poll_fn(|cx| match stream.poll_reset(cx) {
            Poll::Ready(reset) => Poll::Ready(Err(reset)),
            Poll::Pending => Pin::new(&mut body).poll_frame(cx).map(Ok),
        });
        let frame = match frame.await {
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

async fn send_data(mut data: Bytes, stream: &mut SendStream<Bytes>) -> Result<(), h2::Error> {
    while !data.is_empty() {
        stream.reserve_capacity(data.len());
        if stream.capacity() >= data.len() {
            return stream.send_data(data, false);
        }
        let room = poll_fn(|cx| match stream.poll_reset(cx) {
            Poll::Ready(Ok(reason)) => Poll::Ready(Some(Err(reason.into()))),
            Poll::Ready(Err(error)) => Poll::Ready(Some(Err(error))),
            Poll::Pending => stream.poll_capacity(cx),
        });
        let Ok(room) = tokio::time::timeout(TAKEN_WITHIN, room).await else {
            stream.send_reset(Reason::CANCEL);
            return Err(Reason::CANCEL.into());
        };
        let Some(room) = room else { return Err(Reason::CANCEL.into()) };
        stream.send_data(data.split_to(room?.min(data.len())), false)?;
    }
    Ok(())
}

/// The body of a call, as it arrives from the client.
struct Incoming {
    stream: RecvStream,
    /// What was already read from `stream`, and was not passed on yet.
    read_ahead: ReadAhead,
    entered: Arc<AdmittedCall>,
    frames: Frames,
    /// Whether the method takes more than one message. If not, tonic would run the first one and silently drop the others.
    takes_many: bool,
    /// Holds the count of the bytes of the message that is arriving.
    arriving: Option<ClientBytes>,
    /// Set to true when the whole body of the call has arrived.
    is_here: Arc<AtomicBool>,
}

/// Finds where the messages of a call begin and end.
#[derive(Debug, Default)]
struct Frames {
    head: [u8; HEAD_BYTES],
    /// How many bytes of the current head have arrived.
    have: usize,
    /// How many bytes of the current message have not arrived yet.
    left: usize,
    /// How many heads have arrived.
    messages: u64,
}

impl Frames {
    /// Reads the next bytes of the call. If a message begins in these bytes and does not end in them, returns
    /// the length of that message.
    fn read(&mut self, mut data: &[u8]) -> Option<usize> {
        let mut begun = None;
        loop {
            let rest = data.len().min(self.left);
            (self.left, data) = (self.left - rest, &data[rest..]);
            if self.left > 0 {
                return begun;
            }
            begun = None;
            if data.is_empty() {
                return None;
            }
            let more = data.len().min(HEAD_BYTES - self.have);
            self.head[self.have..self.have + more].copy_from_slice(&data[..more]);
            (self.have, data) = (self.have + more, &data[more..]);
            if self.have == HEAD_BYTES {
                let [_, length @ ..] = self.head;
                self.left = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
                (self.have, begun) = (0, Some(self.left));
                self.messages += 1;
            }
        }
    }
}

impl Incoming {
    fn new(
        stream: RecvStream,
        read_ahead: ReadAhead,
        takes_many: bool,
        entered: Arc<AdmittedCall>,
        is_here: Arc<AtomicBool>,
    ) -> Incoming {
        Incoming {
            stream,
            read_ahead,
            entered,
            frames: Frames::default(),
            takes_many,
            arriving: None,
            is_here,
        }
    }

    /// Counts the bytes of the message that is arriving, if there is one.
    fn count(&mut self, data: &[u8]) -> Result<(), Status> {
        let begun = self.frames.read(data);
        if self.frames.messages > 1 && !self.takes_many {
            let invalid =
                Invalid::new("message", "the call has more than one, but its method takes exactly one");
            return Err(convert::status(&invalid.into()));
        }
        if begun.is_some() || self.frames.left == 0 {
            self.arriving = None;
        }
        // If the message is longer than the limit, its handler refuses it.
        if let Some(length) = begun.map(|length| length.min(MESSAGE_COUNTED)) {
            let overloaded = || convert::status(&Failure::early(Cause::Overloaded(RETRY_DELAY)));
            self.arriving = Some(self.entered.arrive(length).ok_or_else(overloaded)?);
        }
        Ok(())
    }
}

impl http_body::Body for Incoming {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let broken = |error: h2::Error| Status::from_error(error.into());
        let this = &mut *self;
        let data = match this.read_ahead.is_empty() {
            true => ready!(this.stream.poll_data(cx)),
            false => Some(Ok(this.read_ahead.remove(0))),
        };
        if let Some(data) = data {
            let data = data.map_err(broken)?;
            this.count(&data)?;
            // The data has been read, so the client may send the same number of bytes again.
            this.stream.flow_control().release_capacity(data.len()).map_err(broken)?;
            this.is_here.store(this.stream.is_end_stream(), Ordering::Relaxed);
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }
        let trailers = ready!(this.stream.poll_trailers(cx)).map_err(broken)?;
        this.is_here.store(true, Ordering::Relaxed);
        Poll::Ready(trailers.map(|trailers| Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.read_ahead.is_empty() && self.stream.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::default()
    }
}

#[cfg(test)]
#[path = "http2_tests.rs"]
mod tests;
