//! The link to one other node: one connection with one stream of peer requests. Answers are matched to requests
//! by id.
//!
//! The caller gives the link a request and a *waiter* that gets the answer: a function or a mailbox. While the link is down
//! or full, it refuses the request at once, and the other node has surely not seen the request. If the link breaks,
//! the waiter of each open request gets an error. Then the other node may or may not have carried out the
//! request.
//!
//! The link uses no timer to collect several requests. A message with all requests that wait is sent when
//! the message before it has left (`link/outbox.rs`).
//!
//! Invariants:
//! 1. The waiter of each request that the link has accepted is told exactly once: the answer, or
//!    an error when the link ends (known failure F28).
//! 2. At most `LINK_OPS` requests with about `LINK_BYTES` bytes are open.

mod outbox;
mod vigil;
mod waiter;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::time::Instant;
use tokio_stream::StreamExt;
use tonic::body::Body;
use tonic::codegen::http::Request;
use tonic::transport::{Channel, Endpoint};
use tower::util::MapRequest;

use self::outbox::{Envelope, OperationStream, Outbox};
pub use self::vigil::{PATIENCE, Vigil};
use self::waiter::{End, Waiter};
pub use self::waiter::{Heard, NoAnswer};
use super::messages::PeerRequest;
use super::messages::frames::{self, Head};
use super::messages::hello::{Hello, HelloRefusal, Preamble, Welcome};
use super::messages::offers::Offer;
use super::messages::records::FetchAnswer;
use super::messages::status::Ping;
use super::{buffers, checksum};
use crate::canary::{self, Canary};
use crate::mailbox::Mailbox;
use crate::net::transport::{Connection, Network};
use crate::proto::liveness::LiveSocket;
use crate::proto::{self, operation, peer_client::PeerClient};
use crate::quorum::consent;
use crate::quorum::distance::RoundTrips;
use crate::quorum::silence::{Judgement, Silence};
use crate::replica::fetch::Have;
use crate::ring::release::{Disagreement, ReleaseLevel};
use crate::ring::transition::owners_version::OwnersVersion;
use crate::types::ids::NodeId;
use crate::types::limits::{LINK_BYTES, LINK_OPS, MESSAGE_BYTES_MAX};
use crate::types::time::Mono;
use crate::version::hlc::Stamp;

/// No request in a frame has more bytes than this besides its key and its value.
const ENTRY_BYTES: usize = 192;
/// How long a node waits for the answer to its greeting, and for the start of a stream. The other node may
/// sync its disk before it answers.
const OPEN_WITHIN: Duration = Duration::from_secs(10);

/// Why the link has refused a request. The other node has surely not seen it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotSent {
    /// There is no connection to the other node.
    #[error("there is no connection to it")]
    Down,
    /// Too many requests, or too many bytes of them, have no answer yet.
    #[error("too much waits to be sent to it")]
    Full,
}

struct OpenRequest {
    waiter: Waiter,
    bytes: usize,
}

/// The requests that wait for an answer.
#[derive(Default)]
struct InFlight {
    requests: BTreeMap<u64, OpenRequest>,
    silence: Silence,
    round_trips: RoundTrips,
}

struct Shared {
    /// When the link was made.
    made: Instant,
    up: AtomicBool,
    /// Whether new requests are refused although there is a connection.
    is_paused: AtomicBool,
    /// Whether gossip suspects the other node, or calls it dead.
    is_suspected: AtomicBool,
    vigil: Arc<Vigil>,
    /// The number of the connection, which grows each time. A request that was queued for an earlier
    /// connection is not sent on a later one.
    epoch: AtomicU64,
    next_id: AtomicU64,
    bytes: AtomicUsize,
    in_flight: Mutex<InFlight>,
    outbox: Arc<Mutex<Outbox>>,
}

/// The link to one other node, for callers that send requests. It is cheap to clone.
#[derive(Clone)]
pub struct PeerLink {
    shared: Arc<Shared>,
}

/// Provides what this node says about itself in each message to another node.
pub trait Introduction: Send + Sync + 'static {
    /// The preamble for a message that is sent now. It has the id of this node and its clocks.
    fn preamble(&self) -> Preamble;
    /// Returns an error if this node has no protocol in common with a node whose release has this level.
    fn agree(&self, theirs: ReleaseLevel) -> Result<(), Disagreement>;

    /// Takes note of what `peer` has said. It is called before other threads can see that the link is up.
    fn welcomed(&self, _peer: NodeId, _welcome: &Welcome) {}
}

/// Why a connection to another node ended, or could not be made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// The connection could not be made, or it broke.
    #[error("{0}")]
    Broken(String),
    /// The other node refuses this node.
    #[error("refused: {}", .0.reason)]
    Refused(HelloRefusal),
    /// The address leads to the wrong node, as a name does for a while after pods have swapped their IP addresses. That node's
    /// refusal says nothing about this one.
    #[error("another node answers there, with the id {0}")]
    Stranger(NodeId),
    /// The process that answers does not have the present data of its node (`src/ring/disks.rs`).
    #[error("the process there runs on an outdated data directory")]
    Outdated,
}

impl LinkError {
    /// The innermost cause of an error. The errors around it only say that a call has failed.
    pub fn broken(error: &(dyn std::error::Error + 'static)) -> LinkError {
        let causes = std::iter::successors(Some(error), |error| error.source());
        let cause = causes.last().unwrap_or(error).to_string();
        // rustls has a long text for a socket that just ends. HTTP/2 notices by itself if a message was cut short.
        // Only the text tells this error from others of the kind `UnexpectedEof`.
        LinkError::Broken(if cause.contains("close_notify") {
            "the connection was closed".into()
        } else {
            cause
        })
    }
}

/// Makes a link without a connection.
pub fn new_link(vigil: Arc<Vigil>) -> PeerLink {
    let shared = Shared {
        made: Instant::now(),
        up: AtomicBool::new(false),
        is_paused: AtomicBool::new(false),
        is_suspected: AtomicBool::new(false),
        vigil,
        epoch: AtomicU64::new(0),
        next_id: AtomicU64::new(1),
        bytes: AtomicUsize::new(0),
        in_flight: Mutex::default(),
        outbox: Arc::default(),
    };
    PeerLink { shared: Arc::new(shared) }
}

/// About how many bytes an operation (a request as a message) has.
fn operation_bytes(operation: &proto::Operation) -> usize {
    let body = match &operation.kind {
        Some(operation::Kind::Store(store)) => store.record.len(),
        Some(
            operation::Kind::Accept(body)
            | operation::Kind::AcceptAnnexed(body)
            | operation::Kind::Propose(body)
            | operation::Kind::ProposeAs(body),
        ) => body.len(),
        Some(operation::Kind::Forward(forward)) => prost::Message::encoded_len(forward),
        _ => 0,
    };
    64 + operation.key.len() + operation.sort.len() + body
}

impl Shared {
    /// The time since the link was made.
    fn now(&self) -> Mono {
        Mono(0) + self.made.elapsed()
    }
}

impl PeerLink {
    /// Whether there is a connection to the other node.
    pub fn is_up(&self) -> bool {
        self.shared.up.load(Ordering::Acquire) && !self.shared.is_paused.load(Ordering::Acquire)
    }

    /// The number of the present connection. It changes when the link connects again.
    pub fn connection(&self) -> u64 {
        self.shared.epoch.load(Ordering::Relaxed)
    }

    /// A paused link counts as down, but its open requests are still answered. So its connection can end without a loss.
    pub fn set_paused(&self, is_paused: bool) {
        self.shared.is_paused.store(is_paused, Ordering::Release);
    }

    pub fn set_suspected(&self, is_suspected: bool) {
        self.shared.is_suspected.store(is_suspected, Ordering::Relaxed);
    }

    pub fn is_suspected(&self) -> bool {
        self.shared.is_suspected.load(Ordering::Relaxed)
    }

    /// Makes a [`channel`] for this link, whose pings slow down while the link is idle.
    pub fn channel(&self, network: Arc<dyn Network>, address: &str) -> Result<Channel, LinkError> {
        let link = self.clone();
        channel_pinging(network, address, move || {
            let is_awaited = !link.is_up() || link.is_suspected() || link.in_flight() > 0;
            if is_awaited { PATIENCE.ping_after } else { link.shared.vigil.ping_after() }
        })
    }

    /// Sends a request to the other node. `heard` is called with the answer, or with the reason why there is
    /// none. If this function returns an error, `heard` is never called. After the time `until`, by this
    /// node's monotonic clock, the other node no longer carries out the request.
    pub fn ask<Q: PeerRequest>(
        &self,
        request: Q,
        until: Option<Mono>,
        heard: impl FnOnce(Heard<Q::Answer>) + Send + 'static,
    ) -> Result<(), NotSent> {
        let context = request.context();
        let mut operation = request.into_wire();
        operation.until_us = until.map_or(0, |until| until.0);
        let waiter = Waiter::function::<Q>(context, operation.encoded_len(), heard);
        self.send_operation(operation, waiter)
    }

    fn send_operation(&self, operation: proto::Operation, waiter: Waiter) -> Result<(), NotSent> {
        self.send(operation_bytes(&operation), waiter, |id, envelope| {
            envelope.operations.push(proto::Operation { id, ..operation });
        })
    }

    /// Does the same as [`PeerLink::ask`] for an offer. The cluster must have a level with frames.
    pub fn offer(
        &self,
        offer: &Offer,
        owners: OwnersVersion,
        until: Option<Mono>,
        mailbox: Mailbox<Result<consent::Answer, NoAnswer>>,
    ) -> Result<(), NotSent> {
        let value = offer.version.as_ref().map_or(0, |version| version.value.len());
        let bytes = ENTRY_BYTES + offer.storage_key.len() + value;
        self.send(bytes, Waiter::Vote(mailbox), |id, envelope| {
            frames::add_offer(envelope.frame(bytes), Head::new(id, owners, until), offer);
        })
    }

    /// Does the same as [`PeerLink::ask`] for a [`frames::Read`]. The cluster must have a level with frames.
    pub fn read(
        &self,
        storage_key: &Bytes,
        have: Option<Have>,
        owners: OwnersVersion,
        mailbox: Mailbox<Result<FetchAnswer, NoAnswer>>,
    ) -> Result<(), NotSent> {
        let bytes = ENTRY_BYTES + storage_key.len();
        self.send(bytes, Waiter::Record(mailbox), |id, envelope| {
            frames::add_read(envelope.frame(bytes), Head::new(id, owners, None), storage_key, have);
        })
    }

    /// Accepts a request of about `bytes` bytes, if there is room. `add` gets its id, and must write it into the message.
    fn send(
        &self,
        bytes: usize,
        waiter: Waiter,
        add: impl FnOnce(u64, &mut Envelope),
    ) -> Result<(), NotSent> {
        let id = self.shared.next_id.fetch_add(1, Ordering::Relaxed);
        let mut in_flight = self.shared.in_flight.lock();
        // The state of the connection is checked under the lock. So if the connection breaks, either the
        // request is refused now, or `fail_all` finds it and tells its waiter.
        if !self.is_up() {
            return Err(NotSent::Down);
        }
        let queued = self.shared.bytes.load(Ordering::Relaxed);
        if in_flight.requests.len() >= LINK_OPS || (queued > 0 && queued + bytes > LINK_BYTES) {
            return Err(NotSent::Full);
        }
        self.shared.bytes.fetch_add(bytes, Ordering::Relaxed);
        let before = in_flight.requests.insert(id, OpenRequest { waiter, bytes });
        assert!(before.is_none(), "each request has an id of its own");
        let now = self.shared.now();
        in_flight.silence.sent(now);
        // So a silence is known when the first request depends on it.
        let judgement = in_flight.silence.judge(now);
        // The outbox is locked first, so the request can't reach a later connection. Answers need not wait while a large value is copied.
        let mut outbox = self.shared.outbox.lock();
        drop(in_flight);
        add(id, outbox.envelope_for(bytes));
        let waker = outbox.waker.take();
        drop(outbox);
        waker.into_iter().for_each(Waker::wake);
        if judgement == Judgement::Ask {
            self.ping(now);
        }
        Ok(())
    }

    /// Whether the link has nearly as many open requests or bytes as it may have. A write should then not
    /// begin with this node.
    pub fn is_full(&self) -> bool {
        self.in_flight() >= LINK_OPS / 8 * 7
            || self.shared.bytes.load(Ordering::Relaxed) >= LINK_BYTES / 8 * 7
    }

    /// How many requests wait for an answer.
    pub fn in_flight(&self) -> usize {
        self.shared.in_flight.lock().requests.len()
    }

    /// The size of the requests that wait for an answer, in bytes.
    pub fn bytes_in_flight(&self) -> usize {
        self.shared.bytes.load(Ordering::Relaxed)
    }

    /// Whether the other node is silent, although requests wait for its answers. While this is in doubt, the link
    /// asks the node whether it is there, so the caller must look again later.
    pub fn is_silent(&self) -> bool {
        let now = self.shared.now();
        let judgement = self.shared.in_flight.lock().silence.judge(now);
        if judgement == Judgement::Ask {
            self.ping(now);
        }
        judgement == Judgement::Silent
    }

    /// Asks the other node whether it is there, and notes how long the answer takes.
    fn ping(&self, now: Mono) {
        let shared = self.shared.clone();
        let is_there = move |heard: Heard<()>| {
            if heard.answer.is_ok() {
                let took = Duration::from_micros(shared.now().micros_since(now));
                let mut in_flight = shared.in_flight.lock();
                in_flight.silence.is_there(shared.now(), took);
                in_flight.round_trips.add(took);
            }
        };
        // A link that is full or down needs no further request.
        let _ = self.ask(Ping, None, is_there);
    }

    /// The shortest time that the other node lately took to say that it is there.
    pub fn usual_answer_time(&self) -> Option<Duration> {
        self.shared.in_flight.lock().silence.usual()
    }

    /// See `src/quorum/distance.rs`. While it is unknown, each call measures a round trip, unless that was just done.
    pub fn distance(&self) -> Option<Duration> {
        let distance = self.shared.in_flight.lock().round_trips.distance();
        if distance.is_none() {
            self.is_silent();
        }
        distance
    }

    /// Notes that a message has come, after its answers were handed over.
    fn heard(&self) {
        let mut in_flight = self.shared.in_flight.lock();
        let is_open = !in_flight.requests.is_empty();
        in_flight.silence.heard(self.shared.now(), is_open);
    }

    fn answered(&self, id: u64, end: End) {
        let Some(entry) = self.shared.in_flight.lock().requests.remove(&id) else { return };
        self.release(entry.bytes);
        entry.waiter.tell(end);
    }

    /// Passes on all answers of a message.
    fn take_answers(&self, message: proto::Answers) -> Result<(), LinkError> {
        for answer in message.answers {
            self.answered(answer.id, answer.kind.map_or(End::Lost, End::Answer));
        }
        for vote in frames::votes(&message.frame) {
            let (id, vote) = vote.map_err(|bad| LinkError::broken(&bad))?;
            self.answered(id, End::Vote(vote));
        }
        self.heard();
        Ok(())
    }

    /// Subtracts the bytes of a request that is not open any more.
    fn release(&self, bytes: usize) {
        let before = self.shared.bytes.fetch_sub(bytes, Ordering::Relaxed);
        assert!(before >= bytes, "a request ends twice: the link would seem to be full for ever");
    }

    /// Marks the link as up. From now on it accepts requests.
    fn set_up(&self) {
        let in_flight = self.shared.in_flight.lock();
        assert!(in_flight.requests.is_empty(), "the waiter of a request that was lost was not told");
        let was_up = self.shared.up.swap(true, Ordering::AcqRel);
        assert!(!was_up, "two connections would take the requests of one link");
    }

    /// Marks the link as down, and tells each waiter an error.
    fn fail_all(&self) {
        let mut in_flight = self.shared.in_flight.lock();
        self.shared.up.store(false, Ordering::Release);
        let all = std::mem::take(&mut *in_flight);
        drop(in_flight);
        for entry in all.requests.into_values() {
            if !canary::is_on(Canary::BytesLeaked) {
                self.release(entry.bytes);
            }
            entry.waiter.tell(End::Lost);
        }
    }

    /// Sends the requests of the link to the node that has sent `welcome`, until the connection ends or the
    /// future `cut` does. `up` is called once the link is up. `observe` is called with each clock that the
    /// other node sends.
    pub async fn run(
        &self,
        channel: Channel,
        welcome: Welcome,
        introduction: Arc<dyn Introduction>,
        up: impl FnOnce() + Send,
        observe: impl Fn(Stamp) + Send,
        cut: impl Future<Output = LinkError> + Send,
    ) -> LinkError {
        let result = tokio::select! {
            biased;
            error = cut => Err(error),
            result = self.serve(channel, welcome, introduction, up, observe) => result,
        };
        self.fail_all();
        result.err().unwrap_or_else(|| LinkError::Broken("the peer closed the stream".into()))
    }

    async fn serve(
        &self,
        channel: Channel,
        welcome: Welcome,
        introduction: Arc<dyn Introduction>,
        up: impl FnOnce() + Send,
        observe: impl Fn(Stamp) + Send,
    ) -> Result<(), LinkError> {
        let mut client = client(channel);
        introduction.agree(welcome.release.level).map_err(|why| LinkError::Broken(why.to_string()))?;
        let epoch = self.shared.epoch.fetch_add(1, Ordering::Relaxed) + 1;
        let sender = introduction.clone();
        let preamble = Box::new(move || sender.preamble());
        let (stream, _guard) =
            OperationStream::open(&self.shared.outbox, preamble, self.shared.vigil.clone(), epoch);
        let mut answers = answer_to(client.exchange(stream)).await?;
        introduction.welcomed(welcome.node, &welcome);
        self.set_up();
        // This asks the node whether it is there, so that it is known from the beginning how far away it is.
        self.is_silent();
        up();
        loop {
            match answers.next().await {
                Some(Ok(message)) => {
                    if message.checksum != checksum::of_answers(&message.answers, &message.frame) {
                        return Err(LinkError::Broken("an answer was damaged on its way".into()));
                    }
                    observe(Stamp(message.clock));
                    self.take_answers(message)?;
                }
                Some(Err(status)) => return Err(LinkError::broken(&status)),
                None => return Ok(()),
            }
        }
    }
}

type Shrink = fn(Request<Body>) -> Request<Body>;

fn client(channel: Channel) -> PeerClient<MapRequest<Channel, Shrink>> {
    let shrink: Shrink = |request| request.map(buffers::shrinking);
    PeerClient::new(MapRequest::new(channel, shrink))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// Waits for the answer to a gRPC call that opens a link, and fails after a timeout.
///
/// The HTTP library hyper can lose a call that starts while the connection closes. Such a call never ends, so
/// without the timeout the link would stay down. Issue 4122 of hyper describes this race for HTTP/1. Its
/// HTTP/2 client has the same race.
async fn answer_to<T>(call: impl Future<Output = tonic::Result<tonic::Response<T>>>) -> Result<T, LinkError> {
    match tokio::time::timeout(OPEN_WITHIN, call).await {
        Ok(Ok(answer)) => Ok(answer.into_inner()),
        Ok(Err(status)) => Err(LinkError::broken(&status)),
        Err(_) => Err(LinkError::Broken(format!("no answer within {} s", OPEN_WITHIN.as_secs()))),
    }
}

/// Sends a greeting, and returns the answer to it.
pub async fn greet(channel: Channel, hello: Hello) -> Result<Welcome, LinkError> {
    let answer = answer_to(client(channel).hello(hello.to_wire())).await?;
    Welcome::read(answer).ok_or_else(|| LinkError::Broken("the answer to the greeting makes no sense".into()))
}

/// Makes a connection to the port for nodes fail when it is dead, and not when it is only slow.
pub fn watched(connection: Connection, vigil: Arc<Vigil>) -> Connection {
    pinging(connection, move || vigil.ping_after())
}

fn pinging(connection: Connection, after: impl Fn() -> Duration + Send + Sync + 'static) -> Connection {
    Connection { stream: Box::new(LiveSocket::pinging(connection.stream, PATIENCE, after)), ..connection }
}

/// Makes a gRPC channel to `address` over `network`. It sends keep-alive messages several times a second,
/// even while it is idle, so that a dead connection is noticed soon. Its flow-control windows are large, so
/// that one slow operation does not stop the others.
pub fn channel(network: Arc<dyn Network>, address: &str) -> Result<Channel, LinkError> {
    channel_pinging(network, address, || PATIENCE.ping_after)
}

fn channel_pinging(
    network: Arc<dyn Network>,
    address: &str,
    ping_after: impl Fn() -> Duration + Clone + Send + Sync + 'static,
) -> Result<Channel, LinkError> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|e| LinkError::broken(&e))?;
    let endpoint = endpoint
        .connect_timeout(Duration::from_secs(1))
        .initial_stream_window_size(8 << 20)
        .initial_connection_window_size(16 << 20)
        .tcp_nodelay(true);
    let address = address.to_owned();
    let connector = tower::service_fn(move |_: tonic::codegen::http::Uri| {
        let network = network.clone();
        let address = address.clone();
        let ping_after = ping_after.clone();
        async move {
            let connection = network.connect(&address).await?;
            std::io::Result::Ok(hyper_util::rt::TokioIo::new(pinging(connection, ping_after)))
        }
    });
    Ok(endpoint.connect_with_connector_lazy(connector))
}

#[cfg(test)]
#[path = "link_tests.rs"]
pub mod tests;
