//! Sends requests and records them. A transaction is sent until its outcome is known, and sometimes once more.
//!
//! 1. The attempts up to the first answer are one operation. It fails only if each of them surely had no effect.
//! 2. All attempts have one request id, so all their answers must be equal.

use std::time::Duration;

use bytes::Bytes;
use quoral_client::proto::{Sibling, TransactAction};
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::operation::{GROUP, Operation, Outcome};
use super::request::{Request, Response};

const RETRIES: usize = 4;
/// The longest pause before another attempt.
const PAUSE_MS: u64 = 200;
/// The shares of transactions that go through two nodes at once, and that are repeated after their answer.
const HEDGED: f64 = 0.1;
const REPEATED: f64 = 0.15;

#[derive(Debug, Clone)]
pub struct Failure {
    pub may_apply: bool,
    pub why: String,
}

pub type Reply = Result<Response, Failure>;

/// One client of the fault suite or of the simulator.
pub trait Sender {
    fn rng(&mut self) -> &mut StdRng;
    fn key_name(&self, key: u64) -> Bytes;
    /// A number that no client has got before.
    fn new_element(&mut self) -> i64;
    /// Begins an attempt through a random node.
    fn attempt(&mut self, request: Request) -> JoinHandle<Reply>;
    /// These two record an operation, and add its times.
    fn begin(&mut self, name: &str, operation: &Operation);
    fn end(&mut self, name: &str, operation: Operation, error: Option<String>);
    /// Makes the run invalid.
    fn report(&mut self, problem: String);
}

/// The numbers in a value. Any other word becomes a number that no checker accepts.
pub fn numbers(value: Option<&Sibling>) -> Vec<i64> {
    let Some(sibling) = value else { return Vec::new() };
    String::from_utf8_lossy(&sibling.value)
        .split(' ')
        .map(|word| word.parse().unwrap_or(i32::MIN.into()))
        .collect()
}

async fn reply_to(attempt: JoinHandle<Reply>) -> Reply {
    attempt.await.expect("no attempt panics")
}

async fn pause(sender: &mut impl Sender, most_ms: u64) {
    let pause_ms = sender.rng().random_range(0..=most_ms);
    sleep(Duration::from_millis(pause_ms)).await;
}

fn record(sender: &mut impl Sender, name: &str, operation: Operation, reply: &Reply) {
    let outcome = match reply {
        Ok(response) if response.is_refused => Outcome::Refused,
        Ok(_) => Outcome::Done,
        Err(failure) if failure.may_apply && !operation.writes.is_empty() => Outcome::Unknown,
        Err(_) => Outcome::Failed,
    };
    let error = reply.as_ref().err().map(|failure| failure.why.clone());
    sender.end(name, Operation { outcome, ..operation }, error);
}

/// Reads keys of one group. A single key gets a plain get.
pub async fn read(sender: &mut impl Sender, keys: &[u64]) -> Option<Vec<Option<Sibling>>> {
    let (name, request) = match keys {
        [key] => ("get", Request::Get(sender.key_name(*key))),
        _ => ("transact-get", Request::TransactGet(keys.iter().map(|key| sender.key_name(*key)).collect())),
    };
    let mut operation = Operation { group: keys[0] / GROUP, ..Operation::default() };
    sender.begin(name, &operation);
    let reply = reply_to(sender.attempt(request)).await;
    if let Ok(response) = &reply {
        assert_eq!(response.values.len(), keys.len(), "each key has a value");
        for (key, value) in keys.iter().zip(&response.values) {
            operation.reads.insert(*key, numbers(value.as_ref()));
        }
    }
    record(sender, name, operation, &reply);
    Some(reply.ok()?.values)
}

/// Sends actions that do what `operation` says. A single one is a plain write, which is sent once.
pub async fn write(sender: &mut impl Sender, operation: Operation, actions: Vec<TransactAction>) {
    if let [action] = &actions[..] {
        sender.begin("write", &operation);
        let reply = reply_to(sender.attempt(Request::Write(action.clone()))).await;
        return record(sender, "write", operation, &reply);
    }
    let request = Request::Transact { actions, id: sender.rng().random() };
    sender.begin("transact", &operation);
    let reply = until_known(sender, &request).await;
    record(sender, "transact", operation, &reply);
    if reply.is_ok() && sender.rng().random_bool(REPEATED) {
        pause(sender, PAUSE_MS).await;
        let repeat = reply_to(sender.attempt(request)).await;
        compare(sender, &reply, &repeat);
    }
}

async fn until_known(sender: &mut impl Sender, request: &Request) -> Reply {
    let first = sender.attempt(request.clone());
    let mut reply = if sender.rng().random_bool(HEDGED) {
        pause(sender, PAUSE_MS / 5).await;
        let hedge = reply_to(sender.attempt(request.clone())).await;
        let first = reply_to(first).await;
        compare(sender, &first, &hedge);
        combine(first, hedge)
    } else {
        reply_to(first).await
    };
    // Some clients give up early, so that the cluster must finish their transactions by itself.
    let retries = sender.rng().random_range(0..=RETRIES);
    for _ in 0..retries {
        if matches!(reply, Err(Failure { may_apply: true, .. })) {
            pause(sender, PAUSE_MS).await;
            reply = combine(reply, reply_to(sender.attempt(request.clone())).await);
        }
    }
    reply
}

/// What a client knows after two attempts.
fn combine(first: Reply, second: Reply) -> Reply {
    match (first, second) {
        (Ok(response), _) | (_, Ok(response)) => Ok(response),
        (Err(first), Err(second)) => Err(if first.may_apply { first } else { second }),
    }
}

fn compare(sender: &mut impl Sender, first: &Reply, second: &Reply) {
    if let (Ok(first), Ok(second)) = (first, second)
        && first != second
    {
        sender.report(format!("one transaction was answered with {first:?}, and with {second:?}"));
    }
}
