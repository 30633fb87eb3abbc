//! A client on a host of its own. It has one gRPC channel to each node, and records every answer.
//!
//! A request carries its deadline. The client itself waits a little longer, so that it notices a node that
//! misses the deadline.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quoral::proto::cluster_client::ClusterClient;
use quoral::proto::kv_client::KvClient;
use quoral::proto::{self, delete_request, get_request, put_request, scan_request};
use quoral::rpc::link;
use quoral::types::error::Applied;
use quoral::types::ids::NodeId;
use quoral::types::key::Position;
use quoral::types::policy::Conflicts;
use quoral::version::codec::{self, ClientContext};
use quoral_cli::cli::output::{CliError, Op as CallKind};
use tokio::time::Instant;
use tonic::Status;
use tonic::transport::Channel;

mod attempts;
mod changes;
mod many;
mod ports;

pub use attempts::Attempts;
pub use many::{Deed, Part};
pub use ports::Port;

use crate::clock::now_ms;
use crate::history::{Action, Creation, Op, Outcome, Recorder, Space, Value};
use crate::net::SimNetwork;

/// How long a client waits until a keyspace is created.
const CREATION: Duration = Duration::from_secs(3);

/// A context, and the values that the client had seen when it got the context.
#[derive(Debug, Clone, Default)]
pub struct Seen {
    context: Bytes,
    values: BTreeSet<Value>,
}

/// Where a request goes, what it is about, and how long it may take.
#[derive(Debug, Clone)]
pub struct Ask {
    /// The index of the node that gets the request.
    pub node: usize,
    /// The keyspace.
    pub space: Arc<Space>,
    /// The key.
    pub key: String,
    /// The deadline, in milliseconds.
    pub timeout_ms: u64,
    /// The number of answers or acknowledgements to wait for. The keyspace's own number if this is not set.
    pub level: Option<u8>,
}

/// A client.
#[derive(Clone)]
pub struct Client {
    /// The time to live of the values that it puts, in milliseconds.
    pub ttl_ms: Option<u64>,
    /// Whether its values are JSON objects with terms for an index, and not bare numbers.
    pub writes_json: bool,
    number: usize,
    channels: Vec<Channel>,
    recorder: Recorder,
    /// How much longer than the deadline the client waits, since messages take time in both directions.
    patience: Duration,
    /// The last context of each key, by keyspace and key.
    seen: BTreeMap<(String, String), Seen>,
    /// The session token, if the client has a session.
    session: Option<Bytes>,
    /// The clock of each node as it was in an answer, and when the answer came.
    clocks: BTreeMap<usize, (proto::ClockReading, Instant)>,
}

impl Client {
    /// A client of these nodes. It connects when it sends the first request.
    pub fn new(number: usize, nodes: &[String], patience: Duration, recorder: Recorder) -> Client {
        let channel = |name: &String| {
            link::channel(Arc::new(SimNetwork::default()), &format!("{name}:7400")).expect("a valid address")
        };
        let channels = nodes.iter().map(channel).collect();
        Client {
            ttl_ms: None,
            writes_json: false,
            number,
            channels,
            recorder,
            patience,
            seen: BTreeMap::new(),
            session: None,
            clocks: BTreeMap::new(),
        }
    }

    fn begin(&self, ask: &Ask, action: Action, covers: BTreeSet<Value>) -> usize {
        let own = if matches!(action, Action::Put(_) | Action::Delete) { ask.space.w } else { ask.space.r };
        self.recorder.begin(Op {
            client: self.number,
            node: ask.node,
            space: ask.space.clone(),
            key: if action == Action::Scan { String::new() } else { ask.key.clone() },
            action,
            level: ask.level.unwrap_or(own),
            named: false,
            batch: None,
            session: (self.session.is_some() && action != Action::Scan).then_some(self.number),
            covers,
            timeout_ms: ask.timeout_ms,
            begin: 0,
            began_ms: now_ms(),
            end: u64::MAX,
            ended_ms: u64::MAX,
            outcome: Outcome::Waiting,
            made_by: None,
            ttl_ms: if matches!(action, Action::Put(_)) { self.ttl_ms } else { None },
            is_sloppy: false,
        })
    }

    async fn call<T>(
        &self,
        ask: &Ask,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Option<Result<T, Status>> {
        let deadline = Duration::from_millis(ask.timeout_ms) + self.patience;
        tokio::time::timeout(deadline, call).await.ok()
    }

    fn kv(&self, ask: &Ask) -> KvClient<Channel> {
        self.kv_of(ask.node)
    }

    /// Returns a gRPC client that talks to the node with this index. Its requests do not appear in the history that the checkers judge.
    pub fn kv_of(&self, node: usize) -> KvClient<Channel> {
        KvClient::new(self.channels[node].clone())
    }

    fn put_message(&self, ask: &Ask, value: Value, context: Bytes) -> proto::PutRequest {
        proto::PutRequest {
            keyspace: ask.space.name.clone(),
            key: Bytes::from(ask.key.clone()),
            value: if self.writes_json { json_of(value) } else { value.to_string() }.into(),
            ttl_ms: self.ttl_ms.unwrap_or(0),
            context,
            acks: ask.level.map(|level| put_request::Acks::W(level.into())),
            timeout_ms: ask.timeout_ms,
            session: self.session.clone(),
            ..Default::default()
        }
    }

    /// The delete is recorded as one of the values that the client has seen. Without a context, the node would delete all that it finds.
    fn delete_message(&self, ask: &Ask, context: Bytes) -> proto::DeleteRequest {
        let has_seen_nothing = context.is_empty() && ask.space.conflicts == Conflicts::Siblings;
        let context = if has_seen_nothing { Bytes::from_static(codec::NO_VERSIONS) } else { context };
        proto::DeleteRequest {
            keyspace: ask.space.name.clone(),
            key: Bytes::from(ask.key.clone()),
            context,
            acks: ask.level.map(|level| delete_request::Acks::W(level.into())),
            timeout_ms: ask.timeout_ms,
            session: self.session.clone(),
            ..Default::default()
        }
    }

    fn get_message(&self, ask: &Ask) -> proto::GetRequest {
        proto::GetRequest {
            keyspace: ask.space.name.clone(),
            key: Bytes::from(ask.key.clone()),
            answers: ask.level.map(|level| get_request::Answers::R(level.into())),
            timeout_ms: ask.timeout_ms,
            session: self.session.clone(),
            ..Default::default()
        }
    }

    /// Begins a new session, or ends the present one.
    pub fn has_session(&mut self, has: bool) {
        self.session = has.then(Bytes::new);
    }

    /// Continues with the contexts of another client, and with its session token if it has one.
    pub fn take_over(&mut self, other: &Client) {
        self.seen = other.seen.clone();
        self.session = other.session.clone().or(self.session.take());
    }

    /// Forgets the context of a key.
    pub fn forget(&mut self, ask: &Ask) {
        self.seen.remove(&place(ask));
    }

    /// Writes a new value with the last context of the key. Returns whether the write was acknowledged.
    pub async fn put(&mut self, ask: &Ask) -> bool {
        let value = self.recorder.new_value();
        let seen = self.seen.get(&place(ask)).cloned().unwrap_or_default();
        let number = self.begin(ask, Action::Put(value), seen.values.clone());
        let request = self.put_message(ask, value, seen.context);
        let mut kv = self.kv(ask);
        let answer = self.call(ask, kv.put(request)).await;
        if matches!(&answer, Some(Ok(done)) if done.get_ref().sloppy) {
            self.recorder.sloppy(number);
        }
        let mut values = seen.values;
        values.insert(value);
        let answer = answer
            .map(|a| a.map(|done| done.into_inner()).map(|done| (done.context, done.stamp, done.session)));
        self.wrote(ask, number, values, answer)
    }

    /// The present time by the clock of a node, if it was heard in the last 10 s.
    fn clock_of(&self, node: usize) -> Option<proto::ClockReading> {
        let (reading, heard) =
            self.clocks.get(&node).filter(|(_, heard)| heard.elapsed() < Duration::from_secs(10))?;
        let later = u64::try_from(heard.elapsed().as_micros()).expect("seconds");
        Some(proto::ClockReading { at_us: reading.at_us + later, ..*reading })
    }

    /// Writes a new value under one request id through `nodes`, either all at once or one after
    /// the other. In the second case one more node is asked after the first acknowledgement. Returns whether
    /// any node acknowledged the write.
    pub async fn put_named(&mut self, ask: &Ask, nodes: &[usize], at_once: bool) -> bool {
        let value = self.recorder.new_value();
        let seen = self.seen.get(&place(ask)).cloned().unwrap_or_default();
        let number = self.begin(ask, Action::Put(value), seen.values.clone());
        self.recorder.named(number);
        let request = proto::PutRequest {
            request_id: Bytes::copy_from_slice(&u128::from(value).to_be_bytes()),
            ..self.put_message(ask, value, seen.context)
        };
        let me = self.clone();
        let attempt = |node: usize, first_sent: Option<proto::ClockReading>| {
            let client = me.clone();
            let ask = Ask { node, ..ask.clone() };
            let request = proto::PutRequest { first_sent, ..request.clone() };
            async move { client.call(&ask, client.kv(&ask).put(request)).await }
        };
        let mut answers = Vec::new();
        if at_once {
            let mut attempts: tokio::task::JoinSet<_> =
                nodes.iter().map(|node| attempt(*node, None)).collect();
            while let Some(answer) = attempts.join_next().await {
                answers.push(answer.expect("no attempt panics"));
            }
        } else {
            // If the client knows the clock of the first node, it says that this is the only attempt for 75 ms.
            let first_sent = nodes.first().and_then(|node| self.clock_of(*node));
            let alone_until = Instant::now() + Duration::from_millis(75);
            for (turn, node) in nodes.iter().enumerate() {
                let was_acked = answers.iter().any(|answer| matches!(answer, Some(Ok(_))));
                let answer = match turn {
                    0 => attempt(*node, first_sent).await,
                    _ => {
                        tokio::time::sleep_until(alone_until).await;
                        attempt(*node, None).await
                    }
                };
                if let Some(Ok(done)) = &answer
                    && let Some(clock) = done.get_ref().clock
                {
                    self.clocks.insert(*node, (clock, Instant::now()));
                }
                answers.push(answer);
                if was_acked {
                    break;
                }
            }
        }
        let acked = answers.iter().position(|answer| matches!(answer, Some(Ok(_))));
        let mut values = seen.values;
        values.insert(value);
        let unsure = answers.iter().position(|answer| match answer {
            Some(Err(status)) => CliError::from_status(status, CallKind::Write).applied == Applied::Maybe,
            _ => true,
        });
        let answer = match (acked, unsure) {
            (Some(at), _) => answers.swap_remove(at),
            // If some attempt had no answer in time, the history must not say that this node missed its
            // deadline, because the operation names only one of the nodes.
            (None, Some(at)) => answers.swap_remove(at).or(Some(Err(Status::deadline_exceeded("no answer")))),
            (None, None) => answers.pop().flatten(),
        };
        let answer = answer
            .map(|a| a.map(|done| done.into_inner()).map(|done| (done.context, done.stamp, done.session)));
        self.wrote(ask, number, values, answer)
    }

    /// Writes a tombstone with the last context of the key. Returns whether the write was acknowledged.
    pub async fn delete(&mut self, ask: &Ask) -> bool {
        let seen = self.seen.get(&place(ask)).cloned().unwrap_or_default();
        let number = self.begin(ask, Action::Delete, seen.values.clone());
        let request = self.delete_message(ask, seen.context);
        let mut kv = self.kv(ask);
        let answer = self.call(ask, kv.delete(request)).await;
        if matches!(&answer, Some(Ok(done)) if done.get_ref().sloppy) {
            self.recorder.sloppy(number);
        }
        let answer = answer
            .map(|a| a.map(|done| done.into_inner()).map(|done| (done.context, done.stamp, done.session)));
        self.wrote(ask, number, seen.values, answer)
    }

    /// Keeps the session token of an answer.
    fn goes_on(&mut self, session: Bytes) {
        if self.session.is_some() {
            self.session = Some(session);
        }
    }

    fn wrote(
        &mut self,
        ask: &Ask,
        number: usize,
        values: BTreeSet<Value>,
        answer: Option<Result<(Bytes, u64, Bytes), Status>>,
    ) -> bool {
        let done = match answer {
            None => Err(Outcome::Late),
            Some(Ok(done)) => Ok(done),
            Some(Err(status)) => Err(not_written(&status)),
        };
        self.settle_write(ask, number, values, done)
    }

    /// Records the end of a write: its context, stamp and session token, or how it failed.
    fn settle_write(
        &mut self,
        ask: &Ask,
        number: usize,
        values: BTreeSet<Value>,
        done: Result<(Bytes, u64, Bytes), Outcome>,
    ) -> bool {
        let outcome = match done {
            Err(outcome) => outcome,
            Ok((context, stamp, session)) => {
                self.goes_on(session);
                let before = self.seen.get(&place(ask)).map(|seen| seen.context.clone()).unwrap_or_default();
                self.recorder.made_by(number, maker(ask, &before, &context));
                self.seen.insert(place(ask), Seen { context, values });
                Outcome::Wrote(stamp)
            }
        };
        let acked = matches!(outcome, Outcome::Wrote(_));
        self.recorder.end(number, now_ms(), outcome);
        acked
    }

    /// Records the end of a get: what it found, or how it failed.
    fn settle_read(&mut self, ask: &Ask, number: usize, done: Result<proto::GetResponse, Outcome>) -> bool {
        let outcome = match done {
            Err(outcome) => outcome,
            Ok(found) => {
                self.goes_on(found.session);
                let values = values_of(&found.siblings);
                let stamp = stamp_of(ask, &found.context);
                let seen = values.iter().map(|(value, _)| *value).collect();
                self.seen.insert(place(ask), Seen { context: found.context, values: seen });
                Outcome::Read(values, Some(stamp))
            }
        };
        let read = matches!(outcome, Outcome::Read(..));
        self.recorder.end(number, now_ms(), outcome);
        read
    }

    /// Reads a key, and remembers its context. Returns whether there was an answer.
    pub async fn get(&mut self, ask: &Ask) -> bool {
        let number = self.begin(ask, Action::Get, BTreeSet::new());
        let request = self.get_message(ask);
        let mut kv = self.kv(ask);
        let done = match self.call(ask, kv.get(request)).await {
            None => Err(Outcome::Late),
            Some(Err(status)) => Err(refused(&status)),
            Some(Ok(found)) => Ok(found.into_inner()),
        };
        self.settle_read(ask, number, done)
    }

    /// Reads the whole keyspace, and records what it found for each of `keys`. Returns whether the scan was
    /// complete.
    pub async fn scan(&mut self, ask: &Ask, keys: &[String]) -> bool {
        let number = self.begin(ask, Action::Scan, BTreeSet::new());
        let request = proto::ScanRequest {
            keyspace: ask.space.name.clone(),
            answers: ask.level.map(|level| scan_request::Answers::R(level.into())),
            timeout_ms: ask.timeout_ms,
            ..Default::default()
        };
        let mut kv = self.kv(ask);
        let mut found: BTreeMap<String, (Vec<(Value, u64)>, u64)> = BTreeMap::new();
        let outcome = match self.call(ask, kv.scan(request)).await {
            None => Outcome::Late,
            Some(Err(status)) => refused(&status),
            Some(Ok(pages)) => {
                let mut pages = pages.into_inner();
                // Each page has the full deadline.
                loop {
                    match self.call(ask, pages.message()).await {
                        None => break Outcome::Late,
                        Some(Err(status)) => break refused(&status),
                        Some(Ok(None)) => break Outcome::Read(Vec::new(), None),
                        Some(Ok(Some(page))) => found.extend(page.entries.iter().map(|entry| {
                            let key = String::from_utf8_lossy(&entry.key).into_owned();
                            let ask = Ask { key: key.clone(), ..ask.clone() };
                            (key, (values_of(&entry.siblings), stamp_of(&ask, &entry.context)))
                        })),
                    }
                }
            }
        };
        let read = matches!(outcome, Outcome::Read(..));
        self.recorder.end(number, now_ms(), outcome);
        if read {
            for key in keys {
                let seen = match found.remove(key) {
                    Some((values, stamp)) => Outcome::Read(values, Some(stamp)),
                    None => Outcome::Read(Vec::new(), None),
                };
                self.recorder.seen(number, key, seen);
            }
        }
        read
    }

    /// Asks for a new keyspace, and records the result.
    pub async fn create(&self, node: usize, space: Space) {
        let request = proto::CreateKeyspaceRequest {
            name: space.name.clone(),
            conflicts: space.conflicts.to_string(),
            n: space.n.into(),
            r: space.r.into(),
            w: space.w.into(),
            sloppy: space.sloppy,
            ..Default::default()
        };
        let mut cluster = ClusterClient::new(self.channels[node].clone());
        let answer = tokio::time::timeout(CREATION, cluster.create_keyspace(request)).await;
        let made = match answer {
            Ok(Ok(response)) => response.into_inner().keyspace.map(|keyspace| keyspace.id),
            _ => None,
        };
        self.recorder.created(Creation { at_ms: now_ms(), space, made });
    }
}

fn not_written(status: &Status) -> Outcome {
    let error = CliError::from_status(status, CallKind::Write);
    match error.applied {
        Applied::No => Outcome::Refused(error.code.into()),
        Applied::Maybe => Outcome::Unknown(error.code.into()),
    }
}

fn refused(status: &Status) -> Outcome {
    Outcome::Refused(CliError::from_status(status, CallKind::Read).code.to_owned())
}

fn place(ask: &Ask) -> (String, String) {
    (ask.space.name.clone(), ask.key.clone())
}

fn values_of(siblings: &[proto::Sibling]) -> Vec<(Value, u64)> {
    let mut values: Vec<(Value, u64)> =
        siblings.iter().map(|sibling| (value_of(&sibling.value), sibling.stamp)).collect();
    values.sort_unstable();
    values
}

/// The terms of a value in the index of `tests/sim/index.rs`. All values have the term 0.
pub fn terms_of(value: Value) -> Vec<u64> {
    vec![0, 1 + value % 3]
}

fn json_of(value: Value) -> String {
    format!(r#"{{"f":{:?},"value":{value}}}"#, terms_of(value))
}

fn value_of(bytes: &[u8]) -> Value {
    let json: serde_json::Value = serde_json::from_slice(bytes).expect("every value is JSON");
    json.get("value").unwrap_or(&json).as_u64().expect("every value has a number")
}

/// The stamp in a context. For a tombstone this is the only place where a client sees the stamp.
fn stamp_of(ask: &Ask, context: &[u8]) -> u64 {
    decoded(ask, context).map_or(0, |context| context.stamp.0)
}

/// The decoded context. `None` if it covers nothing.
fn decoded(ask: &Ask, context: &[u8]) -> Option<ClientContext> {
    let position = Position::of(&ask.space.name, ask.key.as_bytes());
    let decode = || codec::decode_context(context, codec::key_tag(position, b""));
    (!context.is_empty() && context != codec::NO_VERSIONS).then(|| decode().expect("the node's own context"))
}

/// The node that made the new version: its dot is in the context after the write and not in the one before.
/// For `lww` keys this is unknown, because their contexts have stamps instead of dots.
fn maker(ask: &Ask, before: &[u8], after: &[u8]) -> Option<NodeId> {
    let before = decoded(ask, before).map(|context| context.dots).unwrap_or_default();
    let after = decoded(ask, after)?.dots;
    let lines = after.vector().keys().chain(after.dots().iter().map(|dot| &dot.actor));
    lines.into_iter().find(|actor| after.top(actor) > before.top(actor)).map(|actor| actor.node)
}
