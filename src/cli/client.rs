//! The client that all verbs (the commands of `quoral`) use: it sends one request to the first endpoint that
//! takes it, within one deadline.
//!
//! It wraps `quoral-client`, which decides what may be sent again, where and when. Two settings differ from
//! those for programs: only the endpoints that the user gave are asked, in their order, and the call ends as
//! soon as each of them has refused. A person at a terminal prefers a quick error to a long wait.
//!
//! Invariants:
//! 1. An [`Op::Write`] is sent again only after an error which says that it was surely not applied.
//! 2. If any attempt may have been applied, the final error says so, whatever the later attempts said.
//! 3. A call ends at its deadline. The server gets an earlier deadline, in the header `grpc-timeout`.
//! 4. The endpoints are tried again from the first one only if a connection broke in the last round. If all
//!    of them answered or refused the connection, the call ends. Every attempt after the first has enough
//!    time for an answer.
//! 5. All clients of one command share a [`KnownCluster`], so the whole command stays in one cluster.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use quoral_client::{Attempt, Credentials, KnownCluster, RetryPolicy};
use tokio::time::Instant;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::output::{CliError, Exit, Op};
use crate::proto::cluster_client::ClusterClient;
use crate::proto::histories_client::HistoriesClient;
use crate::proto::kv_client::KvClient;
use crate::proto::restores_client::RestoresClient;
use crate::proto::users_client::UsersClient;
use crate::types::error::Applied;
use crate::types::limits;

/// What all clients of one command share.
#[derive(Debug, Clone, Default)]
pub struct Access {
    /// The cluster in which the command stays.
    pub known_cluster: KnownCluster,
    /// They have been read already, so no client fails because of them when it is made.
    pub credentials: Credentials,
    /// See [`quoral_client::Builder::silence_limit`]. Zero gives the default.
    pub silence_limit: Duration,
}

impl Access {
    /// A `quoral-client` with the retries of a program.
    pub fn builder(&self) -> quoral_client::Builder {
        quoral_client::Client::builder()
            .known_cluster(self.known_cluster.clone())
            .credentials(self.credentials.clone())
            .silence_limit(self.silence_limit)
    }
}

/// When the caller stops waiting.
#[derive(Debug, Clone, Copy)]
pub struct Deadline(Instant);

/// An interceptor of the generated clients. It tells the node the time that is left, the client's cluster and its token.
#[derive(Debug, Clone)]
pub struct Metadata {
    deadline: Deadline,
    client: quoral_client::Client,
}

impl Interceptor for Metadata {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.set_timeout(self.deadline.left());
        self.client.add_to(request.metadata_mut());
        Ok(request)
    }
}

impl Deadline {
    /// Makes the deadline that is `timeout` from now.
    pub fn after(timeout: Duration) -> Deadline {
        Deadline(Instant::now() + timeout)
    }

    /// The time that is left until the deadline. It is never zero, because some servers understand a
    /// `grpc-timeout` of zero as no limit.
    pub fn left(self) -> Duration {
        self.0.saturating_duration_since(Instant::now()).max(Duration::from_millis(1))
    }
}

/// The generated client of the `Kv` service, with a deadline.
pub type Kv = KvClient<InterceptedService<Channel, Metadata>>;
/// The generated client of the `Cluster` service, with a deadline.
pub type Cluster = ClusterClient<InterceptedService<Channel, Metadata>>;
/// The generated client of the `Users` service, with a deadline.
pub type Users = UsersClient<InterceptedService<Channel, Metadata>>;
/// The generated client of the `Restores` service, with a deadline.
pub type Restores = RestoresClient<InterceptedService<Channel, Metadata>>;
/// The generated client of the `Histories` service, with a deadline.
pub type Histories = HistoriesClient<InterceptedService<Channel, Metadata>>;

/// A generated client that [`Client::call_with`] can make.
pub trait Service {
    fn on(channel: Channel, metadata: Metadata) -> Self;
}

impl Service for Users {
    fn on(channel: Channel, metadata: Metadata) -> Users {
        UsersClient::with_interceptor(channel, metadata).max_decoding_message_size(limits::MESSAGE_BYTES_MAX)
    }
}

impl Service for Restores {
    fn on(channel: Channel, metadata: Metadata) -> Restores {
        RestoresClient::with_interceptor(channel, metadata)
    }
}

impl Service for Histories {
    fn on(channel: Channel, metadata: Metadata) -> Histories {
        HistoriesClient::with_interceptor(channel, metadata)
            .max_decoding_message_size(limits::MESSAGE_BYTES_MAX)
    }
}

/// The retries of a verb: a request is tried again until every endpoint has refused it.
const RETRIES: RetryPolicy = RetryPolicy {
    attempts: u32::MAX,
    backoff: Duration::from_millis(20),
    backoff_max: Duration::from_millis(50),
    persist: false,
};
/// How many retries can be saved up; each request adds one. The number is large because `load` has many
/// requests in progress when a node dies, and `RETRIES` already keeps each round short.
const RETRIES_SAVED: u32 = 10_000;

/// Connections to a cluster. Cloning is cheap: clones share the connections.
#[derive(Debug, Clone)]
pub struct Client {
    inner: quoral_client::Client,
    endpoints: Arc<[String]>,
    access: Access,
    timeout: Duration,
}

/// A `quoral-client` with the retries of a command line. It connects when it is first used.
fn builder(endpoints: &[String], timeout: Duration, access: &Access) -> quoral_client::Builder {
    access
        .builder()
        .streams(false)
        .endpoints(endpoints)
        .timeout(timeout)
        .retries(RETRIES)
        .retry_budget(1.0, RETRIES_SAVED)
}

fn bad_endpoints(error: &quoral_client::Error) -> CliError {
    CliError::usage(format!("--endpoints: {error}"))
}

/// A client that learns the nodes of the cluster and sends each request to a home replica of its key. Verbs
/// that send many requests use it.
pub fn routed(
    endpoints: &[String],
    timeout: Duration,
    access: &Access,
) -> Result<quoral_client::Client, CliError> {
    builder(endpoints, timeout, access).connect_lazy().map_err(|error| bad_endpoints(&error))
}

impl Client {
    /// Makes a client of `endpoints` (each is `host:port`), which connects when it is first used. `timeout`
    /// limits each call.
    pub fn connect(endpoints: &[String], timeout: Duration, access: &Access) -> Result<Client, CliError> {
        let has_port = |name: &str| {
            name.rsplit_once(':').is_some_and(|(h, p)| !h.is_empty() && p.parse::<u16>().is_ok())
        };
        if let Some(bad) = endpoints.iter().find(|name| !has_port(name) || name.contains('/')) {
            return Err(CliError::usage(format!(
                "--endpoints: {bad:?} must be host:port, such as 10.0.0.1:7400"
            )));
        }
        if endpoints.is_empty() {
            return Err(CliError::usage("--endpoints: must have at least one host:port"));
        }
        let inner = builder(endpoints, timeout, access).routing(false).in_order(true).connect_lazy();
        let inner = inner.map_err(|error| bad_endpoints(&error))?;
        Ok(Client { inner, endpoints: endpoints.into(), access: access.clone(), timeout })
    }

    /// The longest time that a call may take.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// For requests that `quoral-client` builds itself. They have the timeout that this client was made with.
    pub fn keyspace(&self, name: &str) -> quoral_client::Keyspace {
        self.inner.keyspace(name)
    }

    /// A [`routed`] client with the same endpoints and login.
    pub fn routed(&self) -> Result<quoral_client::Client, CliError> {
        routed(&self.endpoints, self.timeout, &self.access)
    }

    /// A copy of this client that also discovers and uses the other nodes of the cluster.
    pub fn with_all_nodes(&self) -> Result<Client, CliError> {
        Ok(Client { inner: self.routed()?, ..self.clone() })
    }

    /// Like [`Client::with_all_nodes`], but it knows them when it returns. So it can outlive the node that it has asked first.
    pub async fn knowing_all_nodes(&self) -> Result<Client, CliError> {
        let client = self.with_all_nodes()?;
        client.inner.refresh().await?;
        Ok(client)
    }

    /// The addresses that the user gave, without discovered nodes.
    pub fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// See [`quoral_client::Client::watch_raw`].
    pub fn watch_raw(&self, request: crate::proto::WatchRequest) -> quoral_client::RawWatch {
        self.inner.watch_raw(request)
    }

    /// A copy of this client whose calls take no longer than `longest`.
    pub fn within(&self, longest: Duration) -> Client {
        Client { timeout: self.timeout.min(longest), ..self.clone() }
    }

    /// A `Kv` client on the first endpoint that can be reached, with a deadline of [`Client::timeout`] from
    /// now. It is meant for streams, and for callers that retry by themselves.
    pub async fn kv(&self) -> Result<Kv, CliError> {
        let metadata = self.metadata(self.timeout);
        Ok(kv_client(self.channel().await?, metadata))
    }

    /// A `Cluster` client on the first endpoint that can be reached, with the same deadline as
    /// [`Client::kv`].
    pub async fn cluster(&self) -> Result<Cluster, CliError> {
        let metadata = self.metadata(self.timeout);
        Ok(cluster_client(self.channel().await?, metadata))
    }

    /// The connection to the first endpoint that can be reached. It is meant for streams that set their own
    /// deadlines: a `grpc-timeout` would end a stream that works well. [`Client::request`] makes its requests.
    pub async fn channel(&self) -> Result<Channel, CliError> {
        self.call(Op::Read, |channel, _| async { Ok(Response::new(channel)) }).await
    }

    /// Wraps a message for [`Client::channel`] in a request with the token and the cluster.
    pub fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        self.inner.add_to(request.metadata_mut());
        request
    }

    /// A client for a load generator. It sends each request once, to a node that stores its key. Fails if no endpoint can be
    /// reached.
    pub async fn loader(&self) -> Result<quoral_client::Client, CliError> {
        let client = builder(&self.endpoints, self.timeout, &self.access);
        let client = client.retries(RetryPolicy::NEVER).hedge_after(None);
        let client = client.connect_lazy().map_err(|error| bad_endpoints(&error))?;
        let mut tries_left = self.endpoints.len();
        loop {
            tries_left -= 1;
            // This request is sent once too. After a failure the next one goes to another endpoint.
            match client.refresh().await {
                Ok(()) => return Ok(client),
                Err(error) if tries_left == 0 => return Err(error.into()),
                Err(_) => {}
            }
        }
    }

    /// Sends one request of the `Kv` service. After an error it tries the next endpoint, if `op` allows that.
    ///
    /// ```ignore
    /// let answer = client.call_kv(Op::Read, |mut kv| {
    ///     let request = request.clone();
    ///     async move { kv.get(request).await }
    /// }).await?;
    /// ```
    pub async fn call_kv<T, F, Fut>(&self, op: Op, send: F) -> Result<T, CliError>
    where
        F: Fn(Kv) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        self.call(op, |channel, metadata| send(kv_client(channel, metadata))).await
    }

    /// Sends one request of the `Cluster` service, with the same retries as [`Client::call_kv`].
    pub async fn call_cluster<T, F, Fut>(&self, op: Op, send: F) -> Result<T, CliError>
    where
        F: Fn(Cluster) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        self.call(op, |channel, metadata| send(cluster_client(channel, metadata))).await
    }

    /// Sends a message to the service that `send` takes, with the same retries as [`Client::call_kv`]. Each attempt gets a copy of
    /// the message.
    pub async fn call_with<S, M, T, F, Fut>(&self, op: Op, message: M, send: F) -> Result<T, CliError>
    where
        S: Service,
        M: Clone,
        F: Fn(S, M) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        self.call(op, |channel, metadata| send(S::on(channel, metadata), message.clone())).await
    }

    fn metadata(&self, timeout: Duration) -> Metadata {
        Metadata { deadline: Deadline::after(timeout), client: self.inner.clone() }
    }

    /// Sends one request of any service, with the same retries as [`Client::call_kv`].
    pub async fn call<T, F, Fut>(&self, op: Op, send: F) -> Result<T, CliError>
    where
        F: Fn(Channel, Metadata) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let send = |Attempt { channel, timeout, .. }| send(channel, self.metadata(timeout));
        Ok(self.inner.call_within(op, self.timeout, send).await?)
    }
}

/// The errors of the failed attempts of one request, reduced to the most useful one, and whether any of the
/// attempts may have been applied.
#[derive(Debug, Default)]
pub struct Worst {
    error: Option<CliError>,
    maybe: bool,
}

impl Worst {
    /// Adds the error of another attempt. The answer of a node is more useful than the error of a broken
    /// connection, and that is more useful than the error of a refused one. Of two equally useful errors, the
    /// later one is kept.
    pub fn add(&mut self, error: CliError) {
        self.maybe |= error.applied == Applied::Maybe;
        if self.error.as_ref().is_none_or(|known| error.reached >= known.reached) {
            self.error = Some(error);
        }
    }

    /// Adds the error of an attempt that ran for `took` of the time that the request had `left`. If that is most of it, the error
    /// may only say that the time is up. So it does not replace an equally useful one, which may name the cause.
    pub fn add_timed(&mut self, error: CliError, took: Duration, left: Duration) {
        let earlier = self.error.take_if(|_| took >= left / 2);
        self.add(error);
        if let Some(earlier) = earlier {
            self.add(earlier);
        }
    }

    /// The error for the whole request, with all its attempts.
    pub fn into_error(self) -> CliError {
        let mut error = self.error.unwrap_or_else(|| CliError::new(Exit::Unavailable, "no endpoint"));
        if self.maybe && error.applied == Applied::No {
            error.applied = Applied::Maybe;
            error.exit = Exit::Unknown;
            // What a node says of its own attempt would contradict the rest.
            let what = error.message.strip_suffix("; nothing was applied").unwrap_or(&error.message);
            error.message = format!("{what}; another attempt may have been applied");
        }
        error
    }
}

/// The generated `Kv` client on a channel, with the message limits of Quoral.
pub fn kv_client(channel: Channel, metadata: Metadata) -> Kv {
    KvClient::with_interceptor(channel, metadata)
        .max_decoding_message_size(limits::MESSAGE_BYTES_MAX)
        .max_encoding_message_size(limits::MESSAGE_BYTES_MAX)
}

/// The generated `Cluster` client on a channel, with the message limits of Quoral.
pub fn cluster_client(channel: Channel, metadata: Metadata) -> Cluster {
    ClusterClient::with_interceptor(channel, metadata)
        .max_decoding_message_size(limits::MESSAGE_BYTES_MAX)
        .max_encoding_message_size(limits::MESSAGE_BYTES_MAX)
}

#[cfg(test)]
mod tests;
