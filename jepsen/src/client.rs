//! A client of Quoral that reports exactly what it knows of each request.
//!
//! It uses one `quoral-client` for each node, with retries, routing and request ids turned off. So each
//! request is sent once, to the chosen node, and the history records what that one request did.
//!
//! There are three kinds of answers: the operation took effect, it certainly did not, or its outcome is
//! unknown. A read changes nothing, so a read without an answer counts as one that did not take effect.

mod answer;
pub mod cas;
pub mod dynamodb;
mod feed;
mod history;
mod index;
pub mod redis;
pub mod servers;
pub mod table;
mod transactions;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quoral_client::{
    Attempt, Context, Credentials, Error, Keyspace, Op, Outcome, RequestId, RetryPolicy, Session, Stamp,
    Written, proto,
};

pub use answer::Answer;
use answer::PATIENCE;

/// An acknowledged write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wrote {
    /// The context that covers the written value and what it replaced.
    pub context: Bytes,
    /// The stamp of the written version.
    pub stamp: u64,
    /// The session's token after this write. Empty without a session.
    pub session: Bytes,
}

/// What a read found.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Found {
    /// The concurrent values, each with its stamp.
    pub siblings: Vec<(Bytes, u64)>,
    /// The stamp of the tombstone, if there is no value. Gets in a batch don't have it.
    pub tombstone: Option<u64>,
    /// The context that covers these values.
    pub context: Bytes,
    /// When the first of the values expires, in milliseconds since 1970. `None` if none does.
    pub expires: Option<u64>,
    /// The session's token after this read. Empty without a session.
    pub session: Bytes,
}

/// The parts that all requests about a key have in common.
#[derive(Debug, Clone, Default)]
pub struct Params {
    /// The name of the keyspace.
    pub keyspace: String,
    /// The name of the key.
    pub key: String,
    /// `r` for a read, `w` for a write. With `None` the keyspace decides.
    pub level: Option<u32>,
    /// Whether a get asks only the home replicas, even in a sloppy keyspace.
    pub homes_only: bool,
    /// The time after which the node must give up.
    pub timeout: Duration,
    /// The token of the session, if the request belongs to one. A new session has an empty token.
    pub session: Option<Bytes>,
    /// The time to live of a written value. With `None` the keyspace decides.
    pub ttl: Option<Duration>,
}

/// One item of a batch: a key, and the value to write, or `None` for a read.
pub type Item = (String, Option<Bytes>);

/// What the answer to a batch says of one item.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Status {
    /// The outcome of a write.
    Wrote(Answer<Wrote>),
    /// The outcome of a read.
    Found(Answer<Found>),
    /// The answer says nothing of this item.
    Missing,
}

/// One client for each node.
#[derive(Debug, Clone)]
pub struct Client {
    nodes: Vec<quoral_client::Client>,
    /// These create and drop keyspaces, which the user of `nodes` may not do.
    admins: Vec<quoral_client::Client>,
    /// The nodes that may be used now.
    pub targets: Targets,
    /// The nodes' Redis or DynamoDB ports, if they have any.
    pub servers: servers::Servers,
    /// Whether the keyspace of the workload is a DynamoDB table, which takes only items.
    pub has_table: bool,
}

/// The nodes that clients use. Clones share the setting.
///
/// Usually these are all nodes that belong to the cluster and have been ready. A nemesis can let all clients use one of
/// them only.
#[derive(Debug, Clone, Default)]
pub struct Targets(Arc<Mutex<Choice>>);

#[derive(Debug, Default)]
struct Choice {
    nodes: Vec<usize>,
    only: Option<usize>,
}

impl Targets {
    fn lock(&self) -> MutexGuard<'_, Choice> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes all clients use one of these nodes.
    pub fn set(&self, nodes: Vec<usize>) {
        self.lock().nodes = nodes;
    }

    /// Makes all clients use this node only, or any of the nodes again.
    pub fn set_only(&self, node: Option<usize>) {
        self.lock().only = node;
    }

    /// The nodes that clients may use now. A single node that has left the cluster no longer counts.
    #[must_use]
    pub fn now(&self) -> Vec<usize> {
        let choice = self.lock();
        match choice.only.filter(|only| choice.nodes.contains(only)) {
            Some(only) => vec![only],
            None => choice.nodes.clone(),
        }
    }
}

/// One client for each of these endpoints, which sends each request once. It connects when it is first used.
pub fn for_each_node(
    endpoints: &[String],
    credentials: &Credentials,
) -> Result<Vec<quoral_client::Client>, Error> {
    let builder = quoral_client::Client::builder()
        .credentials(credentials.clone())
        .retries(RetryPolicy::NEVER)
        .routing(false)
        .request_ids(false)
        .answer_margin(PATIENCE);
    endpoints.iter().map(|endpoint| builder.clone().endpoints([endpoint]).connect_lazy()).collect()
}

impl Client {
    /// Makes clients for the nodes at these endpoints. They connect when they are first used.
    pub fn new(endpoints: &[String], user: &Credentials, admin: &Credentials) -> Result<Client, Error> {
        let nodes = for_each_node(endpoints, user)?;
        let admins = for_each_node(endpoints, admin)?;
        let targets = Targets::default();
        targets.set((0..endpoints.len()).collect());
        Ok(Client { nodes, admins, targets, servers: servers::Servers::default(), has_table: false })
    }

    fn keys(&self, node: usize, params: &Params) -> (Keyspace, Option<Session>) {
        let node = &self.nodes[node];
        let session = params.session.clone().map(|token| node.session_from(token));
        let keys = match &session {
            Some(session) => session.keyspace(params.keyspace.as_str()),
            None => node.keyspace(params.keyspace.as_str()),
        };
        (keys, session)
    }

    /// Writes a value through a node.
    pub async fn put(&mut self, node: usize, params: &Params, value: Bytes, context: Bytes) -> Answer<Wrote> {
        self.put_as(node, params, value, context, None).await
    }

    /// Writes a value through a node, with a request id if `id` is given.
    pub async fn put_as(
        &mut self,
        node: usize,
        params: &Params,
        value: Bytes,
        context: Bytes,
        id: Option<[u8; 16]>,
    ) -> Answer<Wrote> {
        let (keys, session) = self.keys(node, params);
        let mut put = keys.put(params.key.as_str(), value).context(context);
        if let Some(id) = id {
            put = put.request_id(RequestId(id));
        }
        if let Some(ttl) = params.ttl {
            put = put.ttl(ttl);
        }
        let put = put.timeout(params.timeout + PATIENCE);
        let answer = match params.level {
            Some(w) => put.w(w).await,
            None => put.await,
        };
        write_answer(answer, token(session).await)
    }

    /// Sends a put as a bare gRPC call, so that the caller chooses the fields about attempts. `params` gives it the key and the timeout.
    pub async fn put_bare(
        &self,
        node: usize,
        params: &Params,
        put: proto::PutRequest,
    ) -> Answer<proto::PutResponse> {
        let put =
            proto::PutRequest { keyspace: params.keyspace.clone(), key: params.key.clone().into(), ..put };
        let send = |attempt: Attempt| {
            let put = proto::PutRequest { timeout_ms: attempt.timeout_ms(), ..put.clone() };
            async move { attempt.kv().put(attempt.request(put)).await }
        };
        call_answer(self.nodes[node].call_within(Op::Write, params.timeout + PATIENCE, send).await)
    }

    /// Writes a tombstone through a node.
    pub async fn delete(&mut self, node: usize, params: &Params, context: Bytes) -> Answer<Wrote> {
        let (keys, session) = self.keys(node, params);
        let delete = keys.delete(params.key.as_str()).context(context).timeout(params.timeout + PATIENCE);
        let answer = match params.level {
            Some(w) => delete.w(w).await,
            None => delete.await,
        };
        write_answer(answer, token(session).await)
    }

    /// Reads a key through a node.
    pub async fn get(&mut self, node: usize, params: &Params) -> Answer<Found> {
        let (keys, session) = self.keys(node, params);
        let mut get = keys.get(params.key.as_str()).timeout(params.timeout + PATIENCE);
        if params.homes_only {
            get = get.sloppy(false);
        }
        let answer = match params.level {
            Some(r) => get.r(r).with_tombstone_stamp().await,
            None => get.with_tombstone_stamp().await,
        };
        read_answer(answer, token(session).await)
    }

    /// Drops a keyspace through a node.
    pub async fn drop_keyspace(&mut self, node: usize, params: &Params) -> Answer<()> {
        let request = proto::DropKeyspaceRequest { name: params.keyspace.clone(), ..Default::default() };
        let send = |attempt: Attempt| {
            let request = request.clone();
            async move { attempt.cluster().drop_keyspace(attempt.request(request)).await }
        };
        let dropped = self.admins[node].call_within(Op::Write, params.timeout + PATIENCE, send).await;
        call_answer(dropped.map(|_| ()))
    }

    /// Creates a keyspace with three replicas and `r = w = 2` through a node. Returns the keyspace's id.
    pub async fn create_keyspace(&mut self, node: usize, params: &Params, conflicts: &str) -> Answer<u32> {
        let name = params.keyspace.clone();
        let conflicts = conflicts.to_owned();
        let request =
            proto::CreateKeyspaceRequest { name, conflicts, n: 3, r: 2, w: 2, ..Default::default() };
        let send = |attempt: Attempt| {
            let request = request.clone();
            async move { attempt.cluster().create_keyspace(attempt.request(request)).await }
        };
        let made = self.admins[node].call_within(Op::Write, params.timeout + PATIENCE, send).await;
        call_answer(made.map(|made| made.keyspace.map_or(0, |keyspace| keyspace.id)))
    }

    /// Asks a node for the id of a keyspace. `None` if the node knows no keyspace with this name.
    pub async fn keyspace_id(&mut self, node: usize, params: &Params) -> Answer<Option<u32>> {
        let list = |attempt: Attempt| async move {
            attempt.cluster().list_keyspaces(attempt.request(proto::ListKeyspacesRequest {})).await
        };
        match self.nodes[node].call_within(Op::Read, params.timeout + PATIENCE, list).await {
            Ok(listed) => {
                let own = listed.keyspaces.iter().find(|keyspace| keyspace.name == params.keyspace);
                Answer::Ok(own.map(|keyspace| keyspace.id))
            }
            Err(error) => Answer::Fail(words(&error)),
        }
    }

    /// Sends a batch through a node, and returns a status for each item. Only the keyspace and the timeout of
    /// `params` are used.
    pub async fn batch(&mut self, node: usize, params: &Params, items: &[Item]) -> Vec<Status> {
        let keys = self.nodes[node].keyspace(params.keyspace.as_str());
        let mut batch = keys.batch().timeout(params.timeout + PATIENCE);
        for (key, value) in items {
            batch = match value {
                Some(value) => batch.put(key.as_str(), value.clone()),
                None => batch.get(key.as_str()),
            };
        }
        let answers = batch.await;
        let status = |at: usize| match &answers {
            Ok(answers) => match answers.get(at) {
                Some(Ok(Outcome::Written(written))) => {
                    Status::Wrote(write_answer(Ok(written.clone()), Bytes::new()))
                }
                Some(Ok(Outcome::Found(found))) => {
                    Status::Found(read_answer(Ok((found.clone(), None)), Bytes::new()))
                }
                Some(Err(error)) => failed(items[at].1.is_some(), error),
                None => Status::Missing,
            },
            // The whole batch failed, and so did each item.
            Err(error) => failed(items[at].1.is_some(), error),
        };
        (0..items.len()).map(status).collect()
    }
}

fn failed(is_write: bool, error: &Error) -> Status {
    match is_write {
        true => Status::Wrote(write_answer(Err(error.clone()), Bytes::new())),
        false => Status::Found(read_answer(Err(error.clone()), Bytes::new())),
    }
}

async fn token(session: Option<Session>) -> Bytes {
    match session {
        Some(session) => session.token().await,
        None => Bytes::new(),
    }
}

pub(crate) fn words(error: &Error) -> String {
    format!("{:?}: {error}", error.code)
}

fn call_answer<T>(answer: Result<T, Error>) -> Answer<T> {
    match answer {
        Ok(done) => Answer::Ok(done),
        Err(error) if error.surely_not_applied() => Answer::Fail(words(&error)),
        Err(error) => Answer::Info(words(&error)),
    }
}

fn write_answer(answer: Result<Written, Error>, session: Bytes) -> Answer<Wrote> {
    match answer {
        Ok(Written { context, stamp: Stamp(stamp), attempts, .. }) => {
            // If the client had sent the request again, the history would have one operation for two
            // requests.
            assert_eq!(attempts, 1, "the client has sent a write again");
            Answer::Ok(Wrote { context: Context::into(context), stamp, session })
        }
        Err(error) if error.surely_not_applied() => Answer::Fail(words(&error)),
        Err(error) => Answer::Info(words(&error)),
    }
}

fn read_answer(
    answer: Result<(quoral_client::Found, Option<Stamp>), Error>,
    session: Bytes,
) -> Answer<Found> {
    match answer {
        Ok((found, tombstone)) => {
            let expires = found.siblings.iter().filter_map(|sibling| sibling.expires_at).min();
            let since = expires.and_then(|at| at.duration_since(std::time::UNIX_EPOCH).ok());
            let siblings = found.siblings.into_iter().map(|sibling| (sibling.value, sibling.stamp.0));
            Answer::Ok(Found {
                siblings: siblings.collect(),
                tombstone: tombstone.map(|stamp| stamp.0),
                context: found.context.into(),
                expires: since.and_then(|since| u64::try_from(since.as_millis()).ok()),
                session,
            })
        }
        Err(error) => Answer::Fail(words(&error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn put(endpoint: std::net::SocketAddr, timeout: Duration) -> Answer<Wrote> {
        let plain = Credentials::new();
        let mut client = Client::new(&[format!("http://{endpoint}")], &plain, &plain).expect("an address");
        let params = Params { keyspace: "default".into(), key: "k".into(), timeout, ..Params::default() };
        client.put(0, &params, Bytes::from_static(b"1"), Bytes::new()).await
    }

    #[tokio::test]
    async fn a_connection_that_is_refused_applied_nothing() {
        // A port on which nothing listens, because this listener is dropped at once.
        let free = std::net::TcpListener::bind("127.0.0.1:0").expect("a port").local_addr().expect("bound");
        let answer = put(free, Duration::from_secs(2)).await;
        assert!(matches!(answer, Answer::Fail(_)), "{answer:?}");
    }

    #[tokio::test]
    async fn nobody_knows_what_became_of_a_write_that_was_sent() {
        // This server accepts connections. First it never answers, and later it closes them.
        let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = server.local_addr().expect("bound");
        let silent = put(address, Duration::from_millis(100)).await;
        assert!(matches!(silent, Answer::Info(_)), "{silent:?}");
        let hangs_up = tokio::spawn(async move {
            // The connection of the first request is still waiting to be accepted.
            loop {
                let (mut connection, _) = server.accept().await.expect("a connection");
                // The connection closes after the first bytes of the request have arrived.
                let mut bytes = vec![0; 1 << 10];
                let _ = tokio::io::AsyncReadExt::read(&mut connection, &mut bytes).await;
            }
        });
        let broken = put(address, Duration::from_secs(5)).await;
        assert!(matches!(broken, Answer::Info(_)), "{broken:?}");
        hangs_up.abort();
    }
}
