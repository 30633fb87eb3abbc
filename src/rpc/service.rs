//! `quoral.v1.Peer`: answers the requests of other nodes.
//!
//! The call `Exchange` reads messages with many requests. Each request is answered as soon as its result is
//! known. A message carries all answers that wait when the message before it has been sent. A stream may have
//! at most `LINK_OPS` open requests. Further ones are refused at once.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::StreamExt;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::transport::Server;
use tonic::{Code, Request, Response, Status, Streaming};
use tower::layer::util::{Identity, Stack};
use tower::util::MapResponseLayer;

use super::messages::frames::{self, BadFrame};
use super::messages::hello::{Hello, HelloRefusal, PeerClocks, Welcome, founding_of, sender_of};
use super::messages::maps::{Decree, Newcomer, newcomer_of, reply_to_wire};
use super::messages::owners::owners_of;
use super::messages::{AnswerSlot, Asked, PeerRefusal, Reason, Sent};
use super::suspensions::{Suspension, Suspensions};
use super::{buffers, checksum};
use crate::net::gathering::Gathering;
use crate::net::transport::{BoxFuture, ConnectInfo};
use crate::proto::operation::Kind;
use crate::proto::{self, answer, peer_codec, peer_server::Peer, peer_server::PeerServer};
use crate::ring::aside::Completeness;
use crate::ring::decree::Reply;
use crate::ring::release::{Disagreement, ReleaseLevel};
use crate::ring::transition::owners_version::OwnersVersion;
use crate::types::ids::{FoundingId, LayoutVersion, MapVersion, NodeId, Nonce};
use crate::types::limits::{ENVELOPE_BYTES, ENVELOPE_OPS, LINK_OPS, MESSAGE_BYTES_MAX};
use crate::types::time::Mono;
use crate::version::hlc::Stamp;

/// A usual vote with its id has no more bytes than this.
const VOTE_BYTES: usize = 40;

/// What this node knows about the sender of a request.
#[derive(Debug, Clone, Copy)]
pub struct Sender {
    /// The node that has sent the request.
    pub node: NodeId,
    /// Names the present process of that node.
    pub nonce: Nonce,
    /// The founding id in its cluster map. The first map has none.
    pub founding: Option<FoundingId>,
    /// The layout version that the request is based on.
    pub layout_version: LayoutVersion,
    /// The version of the partition's owners that the request is based on. `None` if it does not say one.
    pub owners: Option<OwnersVersion>,
    /// The time by the sender's monotonic clock when it sent the message.
    pub sent: Mono,
    /// The present time by the sender's monotonic clock, as far as this node knows it.
    pub now: Mono,
    /// Until when the sender waits for the answer, by its monotonic clock. `None` if the request does not
    /// say it.
    pub until: Option<Mono>,
    /// The last suspension of the sender's machine, if the request carries a write.
    pub suspension: Option<Suspension>,
}

impl Sender {
    /// Whether the request comes too late: the sender no longer waits for the answer, or the message was on
    /// its way for longer than `age_max`, or its write may have waited that long in a suspended machine.
    pub fn is_late(&self, age_max: Duration) -> bool {
        let age = Duration::from_micros(self.now.micros_since(self.sent));
        let is_outdated =
            |until| self.suspension.is_some_and(|last| last.outdates(self.sent, self.now, until, age_max));
        self.until.is_some_and(|until| self.now > until || is_outdated(until)) || age > age_max
    }

    /// How long the sender will still wait for the answer; `None` if the request does not say it.
    pub fn patience(&self) -> Option<Duration> {
        self.until.map(|until| Duration::from_micros(until.micros_since(self.now)))
    }
}

/// Answers the requests of other nodes. The node implements this trait, and the service calls it.
pub trait PeerHandler: Send + Sync + 'static {
    /// Decides whether a node that greets this one is accepted. If the greeting could not be decoded, the
    /// argument is the refusal that the other node must get.
    fn hello(&self, hello: Result<Hello, HelloRefusal>) -> BoxFuture<'_, Welcome>;
    /// Whether another node was accepted after a greeting. `nonce` names the run of its process.
    fn accepts(&self, node: NodeId, nonce: Nonce) -> bool;
    /// Whether an accepted process is still the present one of its node. If not, its stream must end.
    fn is_present(&self, node: NodeId, nonce: Nonce) -> bool;
    /// Must be called at the first request in the stream of an accepted node. It proves that the link is up at that node too.
    fn called_by(&self, node: NodeId);
    /// Must be called when the stream of an accepted node has ended.
    fn gone(&self, node: NodeId, nonce: Nonce);
    /// Notes the clocks of another node. Returns the present time by that node's monotonic clock.
    fn observe_clock(&self, from: NodeId, clocks: PeerClocks) -> Mono;
    /// The present stamp of this node's hybrid logical clock.
    fn clock(&self) -> Stamp;
    /// The most bytes that a value in a forwarded write may have.
    fn value_limit(&self) -> usize;
    /// Returns a refusal if this node does not answer requests of this sender now. `is_ping` says that the
    /// request only asks whether this node answers at all.
    fn check(&self, from: &Sender, is_ping: bool) -> Result<(), PeerRefusal>;
    /// Answers a request of another node. The answer may be sent after this function has returned.
    fn answer(&self, from: Sender, request: Asked);
    /// This node's cluster map in its encoded form, if it is newer than the version `have`. Returns an error if a
    /// release of this level can't read it.
    fn pull_map(&self, have: MapVersion, level: ReleaseLevel) -> Result<Option<Vec<u8>>, Disagreement>;
    /// The name of the cluster. Empty if this node does not know it.
    fn cluster_name(&self) -> String;
    /// The id of this node, and whether a damaged node can rely on its data.
    fn completeness(&self) -> (NodeId, Completeness);
    /// Handles a step of the vote on the next cluster map: votes, or learns the map that was decided.
    fn decree(&self, decree: Decree) -> BoxFuture<'_, Result<Reply, PeerRefusal>>;
    /// Stages a node that is no member yet as a new one.
    fn join(&self, newcomer: Newcomer) -> BoxFuture<'_, Result<(), PeerRefusal>>;
}

/// The name of the service in health checks.
pub const SERVICE: &str = "quoral.v1.Peer";

/// The gRPC service through which other nodes ask the node `node`.
pub struct PeerService<H> {
    node: Arc<H>,
    started: Instant,
    suspensions: Arc<Mutex<Suspensions>>,
}

type Shrink = fn(http::Response<Body>) -> http::Response<Body>;

/// The settings of HTTP/2 on the port for nodes. Its connections must be [`super::link::watched`].
pub fn builder() -> Server<Stack<MapResponseLayer<Shrink>, Identity>> {
    let shrink: Shrink = |response| response.map(buffers::shrinking);
    Server::builder()
        .initial_stream_window_size(8 << 20)
        .initial_connection_window_size(16 << 20)
        .max_concurrent_streams(4_096)
        .layer(MapResponseLayer::new(shrink))
}

/// Makes the gRPC server that passes requests to `node`.
pub fn server<H: PeerHandler>(node: Arc<H>) -> PeerServer<PeerService<H>> {
    PeerServer::new(PeerService { node, started: Instant::now(), suspensions: Arc::default() })
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// Exists as long as the stream of an accepted node. When this object is dropped, the handler learns that the
/// stream has ended, even after a panic. Otherwise this node would refuse the other node after a restart,
/// because the old process would still seem to be alive.
struct Linked<H: PeerHandler> {
    handler: Arc<H>,
    id: NodeId,
    nonce: Nonce,
}

impl<H: PeerHandler> Drop for Linked<H> {
    fn drop(&mut self) {
        self.handler.gone(self.id, self.nonce);
    }
}

/// The stream of messages with answers. Each message gets all answers that wait when it is sent.
struct AnswerStream<H> {
    answers: mpsc::UnboundedReceiver<Sent>,
    /// The first answer of the next message.
    first: Option<Sent>,
    gathering: Gathering,
    node: Arc<H>,
}

impl<H: PeerHandler> AnswerStream<H> {
    /// Makes a message of the answers that wait, as far as they fit.
    fn message(&mut self) -> proto::Answers {
        let mut answers = Vec::new();
        let mut frame = Vec::new();
        let mut bytes = 0;
        let mut room = ENVELOPE_OPS.min(1 + self.answers.len());
        while room > 0
            && bytes < ENVELOPE_BYTES
            && let Some(sent) = self.first.take().or_else(|| self.answers.try_recv().ok())
        {
            match sent {
                Sent::Answer(answer) => {
                    bytes += answer_bytes(&answer);
                    if answers.is_empty() {
                        answers.reserve(room);
                    }
                    answers.push(answer);
                }
                Sent::Vote(id, vote) => {
                    frame.reserve(room * VOTE_BYTES);
                    frames::add_vote(&mut frame, id, vote);
                }
            }
            room -= 1;
        }
        let checksum = checksum::of_answers(&answers, &frame);
        proto::Answers { clock: self.node.clock().0, answers, checksum, frame: frame.into() }
    }
}

impl<H: PeerHandler> futures_core::Stream for AnswerStream<H> {
    type Item = Result<proto::Answers, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.first.is_none() {
            let Some(first) = ready!(self.answers.poll_recv(cx)) else { return Poll::Ready(None) };
            self.first = Some(first);
        }
        ready!(self.gathering.poll(cx));
        Poll::Ready(Some(Ok(self.message())))
    }
}

fn entry_bytes(entries: &[proto::PageEntry]) -> usize {
    entries.iter().map(|entry| entry.suffix.len() + entry.record.len()).sum()
}

/// About how many bytes an answer has.
fn answer_bytes(answer: &proto::Answer) -> usize {
    match &answer.kind {
        Some(answer::Kind::Fetched(proto::Fetched { kind: Some(proto::fetched::Kind::Record(record)) })) => {
            record.len()
        }
        Some(answer::Kind::Page(page) | answer::Kind::Records(page)) => entry_bytes(&page.entries),
        Some(answer::Kind::Transferred(page)) => entry_bytes(&page.entries),
        Some(answer::Kind::Forwarded(_) | answer::Kind::Cas(_) | answer::Kind::Feed(_)) => {
            prost::Message::encoded_len(answer)
        }
        _ => 16,
    }
}

/// Decodes the requests of one message, and passes them to the handler.
fn take_message<H: PeerHandler>(
    linked: &Linked<H>,
    message: proto::Operations,
    answers: &mpsc::UnboundedSender<Sent>,
    under_way: &Arc<AtomicUsize>,
    suspension_at: impl FnOnce(Mono) -> Option<Suspension>,
) -> Result<(), BadFrame> {
    let Linked { handler: node, id, nonce } = linked;
    let clocks = PeerClocks::read(&message);
    let sender = Sender {
        node: *id,
        nonce: *nonce,
        founding: founding_of(message.founding_id),
        layout_version: LayoutVersion(message.layout_version),
        owners: None,
        sent: clocks.clocks.up,
        now: node.observe_clock(*id, clocks),
        until: None,
        suspension: None,
    };
    let suspension = suspension_at(sender.now);
    // Returns the object that answers a request, or refuses the request.
    let admit = |request: u64, from: &Sender, is_ping: bool| {
        let is_over = under_way.fetch_add(1, Ordering::Relaxed) >= LINK_OPS;
        let slot = AnswerSlot::new(request, answers.clone(), under_way.clone());
        let refusal = match is_over {
            true => Some(PeerRefusal::new(Reason::Overloaded, "too many questions of this node are open")),
            false => node.check(from, is_ping).err(),
        };
        let Some(refusal) = refusal else { return Some(slot) };
        slot.refuse(refusal);
        None
    };
    for operation in message.operations {
        let until = (operation.until_us > 0).then_some(Mono(operation.until_us));
        let mut from = Sender { owners: owners_of(&operation), until, ..sender };
        if let Some(Kind::Store(_) | Kind::Forward(_) | Kind::Propose(_) | Kind::ProposeAs(_)) =
            operation.kind
        {
            from.suspension = suspension;
        }
        let is_ping = matches!(operation.kind, Some(Kind::Ping(_)));
        if let Some(slot) = admit(operation.id, &from, is_ping)
            && let Some(request) = Asked::read(operation, slot, node.value_limit())
        {
            node.answer(from, request);
        }
    }
    for (number, entry) in frames::requests(&message.frame).enumerate() {
        // Each request gets an answer, which takes far more memory than the shortest entry.
        let (head, request) = entry.ok().filter(|_| number < peer_codec::ENTRIES).ok_or(BadFrame)?;
        let from = Sender { owners: Some(head.owners), until: head.until(), suspension, ..sender };
        let Some(slot) = admit(head.id, &from, false) else { continue };
        match request {
            Ok(request) => node.answer(from, Asked::of_frame(request, slot)),
            Err(refusal) => slot.refuse(refusal),
        }
    }
    Ok(())
}

/// Makes the gRPC status for a refused call about the cluster map.
fn status_of(refusal: PeerRefusal) -> Status {
    match refusal.reason {
        Reason::BadRequest => Status::invalid_argument(refusal.message),
        Reason::Storage => Status::internal(refusal.message),
        _ => Status::unavailable(refusal.message),
    }
}

#[tonic::async_trait]
impl<H: PeerHandler> Peer for PeerService<H> {
    async fn hello(
        &self,
        request: Request<proto::HelloRequest>,
    ) -> Result<Response<proto::HelloResponse>, Status> {
        let hello = Hello::read(request.get_ref());
        Ok(Response::new(self.node.hello(hello).await.to_wire()))
    }

    type ExchangeStream = Pin<Box<dyn futures_core::Stream<Item = Result<proto::Answers, Status>> + Send>>;

    async fn exchange(
        &self,
        request: Request<Streaming<proto::Operations>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        let node = self.node.clone();
        let started = self.started;
        let suspensions = self.suspensions.clone();
        let connection = request.extensions().get::<ConnectInfo>().cloned();
        let mut messages = request.into_inner();
        let (send, answers) = mpsc::unbounded_channel();
        let stream =
            AnswerStream { answers, first: None, gathering: Gathering::default(), node: node.clone() };
        tokio::spawn(async move {
            let under_way = Arc::new(AtomicUsize::new(0));
            let mut sender: Option<Linked<H>> = None;
            let mut awaits_ping = true;
            while let Some(message) = messages.next().await {
                let message = match message {
                    Ok(message) => message,
                    Err(status) => {
                        // Only members get a line, so that a stranger can't fill the log.
                        if let Some(Linked { id, .. }) = &sender
                            && status.code() == Code::OutOfRange
                        {
                            tracing::error!(from = %id, error = status.message(), "a message is refused; the connection ends");
                        }
                        break;
                    }
                };
                if sender.is_none() {
                    let Some((id, nonce)) = sender_of(&message) else { break };
                    if !node.accepts(id, nonce) {
                        break;
                    }
                    sender = Some(Linked { handler: node.clone(), id, nonce });
                    if let Some(connection) = &connection {
                        connection.keep();
                    }
                }
                let Some(linked @ Linked { id, nonce, .. }) = &sender else { break };
                if !node.is_present(*id, *nonce) {
                    break;
                }
                if message.checksum != checksum::of_requests(&message.operations, &message.frame) {
                    tracing::error!(from = %id, "a message was damaged on its way; the connection ends");
                    break;
                }
                if awaits_ping && !message.operations.is_empty() {
                    awaits_ping = false;
                    node.called_by(*id);
                }
                let suspension_at =
                    |theirs| suspensions.lock().heard(*id, linked.nonce, theirs, Mono(0) + started.elapsed());
                if let Err(error) = take_message(linked, message, &send, &under_way, suspension_at) {
                    tracing::error!(from = %id, %error, "a message is refused; the connection ends");
                    break;
                }
            }
        });
        Ok(Response::new(Box::pin(stream)))
    }

    async fn pull_map(
        &self,
        request: Request<proto::PullMapRequest>,
    ) -> Result<Response<proto::PullMapResponse>, Status> {
        let proto::PullMapRequest { have_version, release_level, ask_completeness } = request.into_inner();
        let pulled = self.node.pull_map(MapVersion(have_version), ReleaseLevel::of_wire(release_level));
        let map = pulled.map_err(|why| Status::failed_precondition(why.to_string()))?;
        let cluster_name = self.node.cluster_name();
        let own = ask_completeness.then(|| self.node.completeness());
        let node_id = own.as_ref().map(|(node, _)| node.to_string()).unwrap_or_default();
        let incomplete = own.and_then(|(_, completeness)| completeness.err()).unwrap_or_default();
        let map = map.unwrap_or_default().into();
        let release_level = ReleaseLevel::NEWEST.0;
        Ok(Response::new(proto::PullMapResponse { map, cluster_name, node_id, incomplete, release_level }))
    }

    async fn decree(
        &self,
        request: Request<proto::DecreeRequest>,
    ) -> Result<Response<proto::DecreeResponse>, Status> {
        let decree = Decree::read(request.into_inner()).map_err(Status::invalid_argument)?;
        let reply = self.node.decree(decree).await.map_err(status_of)?;
        Ok(Response::new(reply_to_wire(reply)))
    }

    async fn join(
        &self,
        request: Request<proto::JoinRequest>,
    ) -> Result<Response<proto::JoinResponse>, Status> {
        let newcomer = newcomer_of(request.into_inner()).map_err(Status::invalid_argument)?;
        self.node.join(newcomer).await.map_err(status_of)?;
        Ok(Response::new(proto::JoinResponse {}))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_late_when_its_sender_no_longer_waits_or_when_it_is_old() {
        let at = |seconds: u64| Mono(1 + seconds * 1_000_000);
        let from = |sent, now, until: Option<u64>| Sender {
            node: NodeId(1),
            nonce: Nonce(1),
            founding: None,
            layout_version: LayoutVersion(1),
            owners: None,
            sent: at(sent),
            now: at(now),
            until: until.map(at),
            suspension: None,
        };
        let max = Duration::from_secs(600);
        assert!(!from(5, 6, Some(6)).is_late(max) && from(5, 7, Some(6)).is_late(max));
        assert_eq!(from(5, 6, Some(8)).patience(), Some(Duration::from_secs(2)));
        assert!(!from(5, 605, None).is_late(max) && from(5, 606, None).is_late(max));
        assert_eq!(from(5, 6, None).patience(), None);
    }
}
