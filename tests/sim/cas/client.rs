//! Sends requests over gRPC, by the rules for request ids in `proto/quoral/v1/kv.proto`, and records each attempt.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quoral::proto::batch_item::Request as Message;
use quoral::proto::batch_status::Outcome;
use quoral::proto::precondition::Kind;
use quoral::proto::{self, kv_client::KvClient};
use quoral::types::error::Applied;
use quoral_cli::cli::output::{CliError, Op as CallKind};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::history::{Action, Answer, Condition, Found, History, Request};
use crate::clock::{EPOCH_MS, now_ms};
use crate::keyspaces::channel;

pub const KEYSPACE: &str = "tickets";
/// Within a tick the hosts run one after the other, so their clocks can differ by this much.
pub const TICK_MS: u64 = 5;
/// How much longer than its deadline a request is waited for.
const PATIENCE_MS: u64 = 150;

/// The request id of an attempt.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Id {
    None,
    /// A timed id, with `first_attempt`.
    First,
    /// The same id without it.
    Repeat,
    /// An id without a time, as a user may choose it.
    Chosen,
}

/// Clones share their history and their connections.
#[derive(Clone)]
pub struct Client {
    pub history: Rc<RefCell<History>>,
    pub timeout_ms: u64,
    channels: Rc<RefCell<BTreeMap<usize, Channel>>>,
}

impl Client {
    pub fn new(timeout_ms: u64) -> Client {
        Client { history: Rc::default(), timeout_ms, channels: Rc::default() }
    }

    pub fn with_timeout(&self, timeout_ms: u64) -> Client {
        Client { timeout_ms, ..self.clone() }
    }

    /// A simulated connection that has lost a message is broken for good.
    pub fn disconnect(&self) {
        self.channels.borrow_mut().clear();
    }

    pub fn begin(&self, request: Request) -> usize {
        // A node that runs later in this tick can get the request at the first millisecond of the tick.
        self.history.borrow_mut().begin(now_ms() / TICK_MS * TICK_MS, request)
    }

    fn record(&self, operation: usize, node: usize, answer: Answer) {
        self.history.borrow_mut().end_attempt(now_ms(), operation, node, answer);
    }

    pub async fn once(&self, node: usize, request: Request) -> Answer {
        self.attempt(self.begin(request), node, Id::First).await
    }

    pub async fn attempt(&self, operation: usize, node: usize, id: Id) -> Answer {
        let answer = self.send(operation, node, id).await;
        self.record(operation, node, answer.clone());
        answer
    }

    /// Sends a write through two nodes at once.
    pub async fn hedge(&self, operation: usize, node: usize, other: usize) {
        let first = async {
            let answer = match self.send(operation, node, Id::First).await {
                Answer::Unchanged(_) => {
                    Answer::Refused(Code::Ok, "unchanged, but the hedge may apply".into())
                }
                answer => answer,
            };
            self.record(operation, node, answer);
        };
        tokio::join!(first, self.attempt(operation, other, Id::Repeat));
    }

    pub async fn batch(&self, node: usize, requests: Vec<Request>) {
        let operations: Vec<usize> = requests.into_iter().map(|request| self.begin(request)).collect();
        let item =
            |operation: &usize| proto::BatchItem { request: Some(self.message(*operation, Id::First)) };
        let items = operations.iter().map(item).collect();
        let batch = proto::BatchRequest { items, timeout_ms: self.timeout_ms, ..Default::default() };
        let answers = match self.call(node, async |mut kv| kv.batch(batch).await).await {
            Ok(done) => {
                done.into_inner().statuses.into_iter().filter_map(|one| one.outcome).map(answer_of).collect()
            }
            Err(error) => vec![error; operations.len()],
        };
        assert_eq!(answers.len(), operations.len(), "each item has one outcome");
        operations
            .into_iter()
            .zip(answers)
            .for_each(|(operation, answer)| self.record(operation, node, answer));
    }

    /// Records a read of each key. For several keys it scans the whole keyspace.
    pub async fn scan(&self, node: usize, keys: &[String]) {
        let operations: Vec<usize> =
            keys.iter().map(|key| self.begin(Request::new(key, Action::Scan))).collect();
        let key = if let [only] = keys { only.clone().into() } else { Bytes::new() };
        let scan = proto::ScanRequest {
            keyspace: KEYSPACE.into(),
            key,
            timeout_ms: self.timeout_ms,
            ..Default::default()
        };
        let read = self.call(node, async |mut kv| {
            let mut pages = kv.scan(scan).await?.into_inner();
            let mut entries = BTreeMap::new();
            while let Some(page) = pages.message().await? {
                entries
                    .extend(page.entries.iter().map(|entry| (entry.key.clone(), found(&entry.siblings[0]))));
            }
            Ok(entries)
        });
        let read = read.await;
        for (operation, key) in operations.into_iter().zip(keys) {
            let answer = read.as_ref().map(|entries| Answer::Read(entries.get(key.as_bytes()).copied()));
            self.record(operation, node, answer.unwrap_or_else(Answer::clone));
        }
    }

    async fn send(&self, operation: usize, node: usize, id: Id) -> Answer {
        let outcome = self.call(node, async |mut kv| {
            Ok(match self.message(operation, id) {
                Message::Get(get) => Outcome::Get(kv.get(get).await?.into_inner()),
                Message::Put(put) => Outcome::Put(kv.put(put).await?.into_inner()),
                Message::Delete(delete) => Outcome::Delete(kv.delete(delete).await?.into_inner()),
                Message::PutIf(put) => Outcome::Conditional(kv.put_if(put).await?.into_inner()),
                Message::DeleteIf(delete) => Outcome::Conditional(kv.delete_if(delete).await?.into_inner()),
                Message::Add(add) => Outcome::Conditional(kv.add(add).await?.into_inner()),
                Message::Touch(touch) => Outcome::Conditional(kv.touch(touch).await?.into_inner()),
            })
        });
        Box::pin(outcome).await.map_or_else(|error| error, answer_of)
    }

    pub async fn call<T>(
        &self,
        node: usize,
        call: impl AsyncFnOnce(KvClient<Channel>) -> Result<T, Status>,
    ) -> Result<T, Answer> {
        let connect = || channel(&format!("n{}", node + 1));
        let kv = KvClient::new(self.channels.borrow_mut().entry(node).or_insert_with(connect).clone());
        let Ok(answer) =
            tokio::time::timeout(Duration::from_millis(self.timeout_ms + PATIENCE_MS), call(kv)).await
        else {
            self.channels.borrow_mut().remove(&node);
            return Err(Answer::Unknown("no answer".into()));
        };
        answer.map_err(|status| {
            let is_refused = CliError::from_status(&status, CallKind::Write).applied == Applied::No;
            error_of(status.code(), status.message().into(), is_refused)
        })
    }

    fn message(&self, index: usize, id: Id) -> Message {
        let operation = &self.history.borrow().operations[index];
        let timed = (0x51C5 << 112) | (u128::from(EPOCH_MS + operation.begin.ms) << 64);
        let request_id = match id {
            Id::None => Bytes::new(),
            Id::First | Id::Repeat => Bytes::copy_from_slice(&(timed | index as u128).to_be_bytes()),
            Id::Chosen => Bytes::copy_from_slice(&(index as u128 + 1).to_be_bytes()),
        };
        let common = proto::PutRequest {
            keyspace: KEYSPACE.into(),
            key: operation.request.key.clone().into(),
            ttl_ms: operation.request.ttl_ms.unwrap_or(0),
            timeout_ms: self.timeout_ms,
            request_id,
            first_attempt: id == Id::First,
            ..Default::default()
        };
        message_of(&operation.request, common)
    }
}

/// `common` has the fields that the kinds of requests share.
fn message_of(request: &Request, common: proto::PutRequest) -> Message {
    let proto::PutRequest { keyspace, key, sort, ttl_ms, timeout_ms, request_id, first_attempt, .. } =
        common.clone();
    let kind = request.condition.map(|condition| match condition {
        Condition::Absent => Kind::Absent(true),
        Condition::Stamp(stamp) => Kind::Stamp(stamp),
        Condition::Value(value) => Kind::Value(value.to_string().into()),
    });
    let condition = kind.map(|kind| proto::Precondition { kind: Some(kind) });
    match request.action {
        Action::Scan => unreachable!("a scan has a call of its own"),
        Action::Get => Message::Get(proto::GetRequest { keyspace, key, timeout_ms, ..Default::default() }),
        Action::Put(value) | Action::Update(value) => {
            let put = proto::PutRequest { value: value.to_string().into(), ..common };
            let keep_ttl = request.action == Action::Update(value);
            match condition {
                None => Message::Put(put),
                Some(_) => Message::PutIf(proto::PutIfRequest { put: Some(put), condition, keep_ttl }),
            }
        }
        Action::Delete => {
            let delete = proto::DeleteRequest {
                keyspace,
                key,
                timeout_ms,
                request_id,
                first_attempt,
                ..Default::default()
            };
            match condition {
                None => Message::Delete(delete),
                Some(_) => Message::DeleteIf(proto::DeleteIfRequest { delete: Some(delete), condition }),
            }
        }
        Action::Add { amount, max } => Message::Add(proto::AddRequest {
            keyspace,
            key,
            sort,
            amount,
            min: None,
            max,
            ttl_ms,
            timeout_ms,
            request_id,
            first_attempt,
        }),
        Action::Touch => Message::Touch(proto::TouchRequest {
            keyspace,
            key,
            sort,
            ttl_ms,
            condition,
            timeout_ms,
            request_id,
            first_attempt,
        }),
    }
}

pub fn found(sibling: &proto::Sibling) -> Found {
    let value = String::from_utf8_lossy(&sibling.value).parse().expect("every value is a number");
    let expires_ms = if sibling.expires_at_ms == 0 { u64::MAX } else { sibling.expires_at_ms - EPOCH_MS };
    Found { value, stamp: sibling.stamp, expires_ms }
}

fn error_of(code: Code, message: String, is_refused: bool) -> Answer {
    assert_ne!(code, Code::InvalidArgument, "all requests are valid: {message}");
    if is_refused { Answer::Refused(code, message) } else { Answer::Unknown(message) }
}

fn answer_of(outcome: Outcome) -> Answer {
    match outcome {
        Outcome::Get(get) => Answer::Read(get.siblings.first().map(found)),
        Outcome::Put(put) => Answer::Applied { stamp: put.stamp, sum: 0 },
        Outcome::Delete(delete) => Answer::Applied { stamp: delete.stamp, sum: 0 },
        Outcome::Conditional(done) if done.applied => Answer::Applied { stamp: done.stamp, sum: done.number },
        Outcome::Conditional(done) => Answer::Unchanged(done.current.as_ref().map(found)),
        Outcome::Error(error) => {
            let is_refused = error.failure.is_some_and(|failure| failure.applied() == proto::Applied::No);
            error_of(Code::from(error.code.cast_signed()), error.message, is_refused)
        }
    }
}
