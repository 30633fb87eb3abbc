//! One attempt of a request: what the code that sends it gets from the client's retry loop.

use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Request, Response};

use crate::copies::Copies;
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::identity::KnownCluster;
use crate::proto::cluster_client::ClusterClient;
use crate::proto::feed_client::FeedClient;
use crate::proto::histories_client::HistoriesClient;
use crate::proto::indexes_client::IndexesClient;
use crate::proto::kv_client::KvClient;
use crate::proto::{self, session_request, session_response};
use crate::streams::{self, StreamError, Streams};

/// The largest message that the servers send or take.
const MESSAGE_BYTES_MAX: usize = 1 << 30;

/// An `async fn` is compiled again in each crate that awaits it, with the optimization of that crate. So large or hot ones stand
/// behind a function that returns this, and is neither generic nor inlined.
pub(crate) type Boxed<'a, T, E = Error> = Pin<Box<dyn Future<Output = Result<T, E>> + Send + 'a>>;

/// Sends one attempt of any kind of request. The answer goes to an [`AnswerSlot`].
pub(crate) type SendAttempt<'a> = &'a (dyn Fn(Attempt) -> Boxed<'a, (), StreamError> + Sync);

/// Holds the answer of a request, so that the retry loop need not know its type, and is compiled only once.
pub(crate) struct AnswerSlot<T>(Mutex<Option<T>>);

impl<T: Send> AnswerSlot<T> {
    pub fn new() -> AnswerSlot<T> {
        AnswerSlot(Mutex::new(None))
    }

    pub fn fill<'a, E: Into<StreamError>>(
        &'a self,
        sent: impl Future<Output = Result<Response<T>, E>> + Send + 'a,
    ) -> Boxed<'a, (), StreamError> {
        Box::pin(sent.map(|outcome| {
            let answer = outcome.map_err(E::into)?.into_inner();
            *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(answer);
            Ok(())
        }))
    }

    /// May be called once, after an attempt has succeeded.
    pub fn take(&self) -> T {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take().expect("an attempt has succeeded")
    }
}

/// One attempt to send a request: the connection to use, and the time for the answer. [`Client::call`](crate::Client::call)
/// makes it.
pub struct Attempt {
    /// The connection to the chosen node.
    pub channel: Channel,
    /// The time that the node should be given for its answer. It is a little less than the request has left.
    pub timeout: Duration,
    pub(crate) endpoint: Arc<Endpoint>,
    /// Distinguishes this connection from earlier and later ones to the same address.
    pub(crate) connection_number: u64,
    pub(crate) history: History,
    pub(crate) known_cluster: KnownCluster,
}

/// What came before an attempt.
#[derive(Clone, Copy)]
pub(crate) struct History {
    /// The time of the request's first attempt.
    pub(crate) began: Instant,
    /// Whether this is the first attempt of a write with a request id. Then no other one follows for a while.
    pub(crate) is_alone: bool,
    /// Whether all earlier attempts have ended, and were surely not applied.
    pub(crate) is_first: bool,
}

impl Attempt {
    /// [`Attempt::timeout`] in milliseconds, for the field `timeout_ms` of a request. At least 1, since 0
    /// would mean the server's default.
    pub fn timeout_ms(&self) -> u64 {
        millis(self.timeout).max(1)
    }

    /// Wraps a message in a request that has the client's token, and names its cluster, so that a node of another cluster
    /// refuses it.
    ///
    /// The client has checked the node behind [`Attempt::channel`] already. A bare message is therefore safe too, unless a
    /// proxy spreads the calls of one connection over several nodes. But it has no token.
    pub fn request<T>(&self, message: T) -> Request<T> {
        self.endpoint.login.sign(self.known_cluster.request(message))
    }

    /// When the request began, by the clock of the node. `None` if it is unknown, or if there was another attempt.
    pub(crate) fn first_sent(&self) -> Option<proto::ClockReading> {
        self.endpoint.clock_at(self.connection_number, self.history.began).filter(|_| self.history.is_alone)
    }

    /// For the field `age_ms` of a write. `None` if another copy of the write may have been sent earlier.
    pub(crate) fn age_ms(&self, copies: &Copies) -> Option<u64> {
        copies.are_none().then(|| millis(self.history.began.elapsed()))
    }

    /// For the field `first_attempt` of a write. If that were wrongly true, a `cas` key could apply the write twice.
    pub(crate) fn is_first(&self, copies: &Copies) -> bool {
        self.history.is_first && copies.are_none()
    }

    /// Sends the request that `request` makes on the stream to the chosen node.
    pub(crate) async fn on_stream(
        self,
        streams: &Streams,
        request: impl FnOnce(&Attempt) -> session_request::Request,
    ) -> Result<Response<session_response::Outcome>, StreamError> {
        let stream = streams.to(&self.endpoint, self.connection_number, &self.known_cluster, || self.kv());
        Ok(self.answered(stream.send(request(&self)).await?))
    }

    /// Does the same as [`Attempt::on_stream`], but makes a call if the stream is crowded or not allowed. So slow requests
    /// hold up no others, and an overloaded node can refuse what is too much.
    pub(crate) async fn on_stream_or_call(
        self,
        streams: &Streams,
        request: impl Fn(&Attempt) -> session_request::Request,
    ) -> Result<Response<session_response::Outcome>, StreamError> {
        let stream = streams.to(&self.endpoint, self.connection_number, &self.known_cluster, || self.kv());
        match stream.send_unless_crowded(request(&self)).await {
            Ok(Some(outcome)) => return Ok(self.answered(outcome)),
            // A stream that was accepted may have delivered the request. Then the call would be a second attempt.
            Err(error) if !error.forbids_streams() || stream.was_accepted() => return Err(error),
            Ok(None) | Err(_) => {}
        }
        self.by_call(request).await
    }

    /// Sends the request that `request` makes as a gRPC call of its own.
    pub(crate) async fn by_call(
        self,
        request: impl Fn(&Attempt) -> session_request::Request,
    ) -> Result<Response<session_response::Outcome>, StreamError> {
        let call = streams::call(self.kv(), &self.known_cluster, &self.endpoint.login, request(&self));
        let outcome = Box::pin(call).await;
        Ok(self.answered(outcome.map_err(StreamError::Call)?))
    }

    /// Notes the clock of the node that an answer has brought.
    fn answered(&self, outcome: session_response::Outcome) -> Response<session_response::Outcome> {
        let clock = match &outcome {
            session_response::Outcome::Put(put) => put.clock,
            session_response::Outcome::Delete(delete) => delete.clock,
            _ => None,
        };
        self.endpoint.note_clock(self.connection_number, clock);
        Response::new(outcome)
    }

    /// The generated client of the `Kv` service, on this connection.
    pub fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// The generated client of the `Feed` service, on this connection.
    pub fn feed(&self) -> FeedClient<Channel> {
        FeedClient::new(self.channel.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// The generated client of the `Indexes` service, on this connection.
    pub fn indexes(&self) -> IndexesClient<Channel> {
        IndexesClient::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// The generated client of the `Histories` service, on this connection.
    pub fn histories(&self) -> HistoriesClient<Channel> {
        HistoriesClient::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// The generated client of the `Cluster` service, on this connection.
    pub fn cluster(&self) -> ClusterClient<Channel> {
        ClusterClient::new(self.channel.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }
}

/// A duration in whole milliseconds, as messages carry it.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
