//! One client thread: it sends requests, and records each operation in the history.
//!
//! In a history a process does one operation at a time, and must not be used again after an operation with an
//! unknown outcome. So after such an operation the thread continues as another process, whose number is the
//! thread's number plus a multiple of the number of threads.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quoral_client::proto::ClockReading;
use rand::RngExt as _;
use rand::rngs::StdRng;
use serde_json::Value;
use tokio::time::Instant;

use super::cas::memory::CasMemory;
use crate::client::redis::Reply;
use crate::client::servers::Connections;
use crate::client::{Answer, Client, Found, Item, Params, Status, Wrote};
use crate::edn::Edn;
use crate::history::{Kind, Process};
use crate::recorder::{Extra, Recorder};

/// What a client knows of a key.
#[derive(Debug, Clone, Default)]
pub struct Memory {
    /// The context of the last answer about the key.
    pub context: Bytes,
    /// The values that this context covers.
    pub seen: Vec<u64>,
}

/// What a client has added to a counter and subtracted from it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Total {
    /// The sum of the additions.
    pub added: u64,
    /// The sum of the subtractions.
    pub subtracted: u64,
}

/// One client thread.
pub struct Worker {
    /// The number of this thread, from 0.
    pub thread: u64,
    /// Decides which operations the thread does.
    pub rng: StdRng,
    /// What the thread knows of each key.
    pub memory: BTreeMap<u64, Memory>,
    /// The thread's own total in each counter, by key.
    pub totals: BTreeMap<u64, Total>,
    /// The token of the current session, if there is one.
    pub session: Option<Bytes>,
    /// How many sessions the thread has begun.
    pub sessions: u64,
    /// The time to live of values that the thread writes. With `None` the keyspace decides.
    pub ttl: Option<Duration>,
    pub(super) cas: CasMemory,
    /// The clock of each node as it was in an answer, and when that answer came.
    pub(super) clocks: BTreeMap<usize, (ClockReading, Instant)>,
    pub(super) client: Client,
    connections: Connections,
    recorder: Recorder,
    keyspace: String,
    timeout: Duration,
    /// The thread's current process number in the history.
    process: u64,
    /// More process numbers: one for each item of a batch, because the items run at the same time.
    lanes: Vec<u64>,
    /// How many threads there are.
    threads: u64,
    /// The node that gets the requests.
    pub(super) node: usize,
}

/// Tells the keys of the history from those of audits and probes.
pub const KEY_PREFIX: &str = "key-";
/// The distance between the process numbers of two lanes. It is greater than any number of unknown outcomes.
const LANE: u64 = 1 << 32;
/// One of this many values is large.
const LARGE_EVERY: u64 = 16;
/// The size of a large value in bytes. It is so large that the engine `sled` stores it in a file of its own,
/// and that a full disk is noticed soon.
const LARGE: usize = 20_000;
/// How long it may take to create or drop a keyspace.
const ADMIN: Duration = Duration::from_secs(3);

impl Worker {
    /// The thread with the number `thread` of `threads`, which works in `keyspace`.
    pub fn new(
        client: Client,
        recorder: Recorder,
        keyspace: String,
        timeout: Duration,
        thread: u64,
        threads: u64,
        rng: StdRng,
    ) -> Worker {
        let targets = client.targets.now();
        let node = targets[usize::try_from(thread).unwrap_or(0) % targets.len()];
        Worker {
            thread,
            rng,
            memory: BTreeMap::new(),
            totals: BTreeMap::new(),
            session: None,
            sessions: 0,
            ttl: None,
            cas: CasMemory::default(),
            clocks: BTreeMap::new(),
            client,
            connections: Connections::default(),
            recorder,
            keyspace,
            timeout,
            process: thread,
            lanes: Vec::new(),
            threads,
            node,
        }
    }

    /// Sometimes chooses another node for the next requests. Always does so if the present one may not be used any
    /// more.
    pub fn wander(&mut self) {
        if self.rng.random_bool(0.3) || !self.client.targets.now().contains(&self.node) {
            self.hop();
        }
    }

    /// Chooses a random node for the next requests.
    pub fn hop(&mut self) {
        self.node = self.any_node();
    }

    pub(super) fn any_node(&mut self) -> usize {
        let targets = self.client.targets.now();
        targets[self.rng.random_range(0..targets.len())]
    }

    /// The nodes that may be used now.
    pub fn nodes(&self) -> Vec<usize> {
        self.client.targets.now()
    }

    /// A request about a key, without its value.
    pub(super) fn params(&self, key: u64, level: Option<u32>) -> Params {
        Params {
            keyspace: self.keyspace.clone(),
            key: name_of(key),
            level,
            homes_only: false,
            timeout: self.timeout,
            session: self.session.clone(),
            ttl: self.ttl,
        }
    }

    /// A value that no client has written before.
    pub fn new_value(&self) -> u64 {
        self.recorder.new_value()
    }

    /// Records that an operation begins.
    pub fn invoke(&self, f: &str, key: u64, value: Edn, extra: &[(&str, Edn)]) {
        self.record_begin(self.process, f, key, value, extra);
    }

    /// Records how the operation ended. After an unknown outcome the thread becomes another process.
    pub fn complete<T>(&mut self, f: &str, key: u64, value: Edn, answer: &Answer<T>, extra: &[(&str, Edn)]) {
        if self.record_end(self.process, f, key, value, answer, extra) == Kind::Info {
            self.process += self.threads;
        }
    }

    /// Records that an operation begins while others of this thread are still running. Operations that run at
    /// the same time have different lanes.
    pub fn invoke_beside(&mut self, lane: usize, f: &str, key: u64, value: Edn, extra: &[(&str, Edn)]) {
        while self.lanes.len() <= lane {
            self.lanes.push(self.thread + LANE * (self.lanes.len() as u64 + 1));
        }
        self.record_begin(self.lanes[lane], f, key, value, extra);
    }

    /// Records how the operation in this lane ended.
    pub fn complete_beside<T>(
        &mut self,
        lane: usize,
        f: &str,
        key: u64,
        value: Edn,
        answer: &Answer<T>,
        extra: &[(&str, Edn)],
    ) {
        if self.record_end(self.lanes[lane], f, key, value, answer, extra) == Kind::Info {
            self.lanes[lane] += self.threads;
        }
    }

    fn record_begin(&self, process: u64, f: &str, key: u64, value: Edn, extra: &[(&str, Edn)]) {
        let mut extra = named(extra);
        extra.insert("node".into(), Edn::Str(format!("n{}", self.node + 1)));
        extra.insert("client".into(), Edn::from(self.thread));
        let value = Edn::Vector(vec![Edn::from(key), value]);
        self.recorder.record(Process::Client(process), Kind::Invoke, f, value, extra);
    }

    fn record_end<T>(
        &self,
        process: u64,
        f: &str,
        key: u64,
        value: Edn,
        answer: &Answer<T>,
        extra: &[(&str, Edn)],
    ) -> Kind {
        let mut extra = named(extra);
        extra.insert("client".into(), Edn::from(self.thread));
        let kind = match answer {
            Answer::Ok(_) => Kind::Ok,
            Answer::Fail(why) | Answer::Info(why) => {
                extra.insert("error".into(), Edn::Str(why.clone()));
                if matches!(answer, Answer::Fail(_)) { Kind::Fail } else { Kind::Info }
            }
        };
        let value = Edn::Vector(vec![Edn::from(key), value]);
        self.recorder.record(Process::Client(process), kind, f, value, extra);
        kind
    }

    /// Writes a value through the current node.
    pub async fn put(&mut self, key: u64, level: Option<u32>, value: Bytes, context: Bytes) -> Answer<Wrote> {
        let params = self.params(key, level);
        self.client.put(self.node, &params, value, context).await
    }

    /// Sends the same write with the same request id two or three times through random nodes, even if an
    /// earlier attempt succeeded. Returns the best of the answers.
    pub async fn put_again(&mut self, key: u64, id: u64, value: Bytes, context: Bytes) -> Answer<Wrote> {
        let params = self.params(key, None);
        let id = Some(u128::from(id).to_be_bytes());
        let mut acked = None;
        let mut unknown = None;
        let mut failed = String::new();
        for _ in 0..self.rng.random_range(2..=3) {
            let node = self.any_node();
            match self.client.put_as(node, &params, value.clone(), context.clone(), id).await {
                Answer::Ok(done) => acked = acked.or(Some(done)),
                Answer::Info(why) => unknown = Some(why),
                Answer::Fail(why) => failed = why,
            }
        }
        match (acked, unknown) {
            (Some(done), _) => Answer::Ok(done),
            (None, Some(why)) => Answer::Info(why),
            (None, None) => Answer::Fail(failed),
        }
    }

    /// Deletes a key through the current node.
    pub async fn delete(&mut self, key: u64, level: Option<u32>, context: Bytes) -> Answer<Wrote> {
        let params = self.params(key, level);
        self.client.delete(self.node, &params, context).await
    }

    /// Reads a key through the current node.
    pub async fn get(&mut self, key: u64, level: Option<u32>) -> Answer<Found> {
        let params = self.params(key, level);
        self.client.get(self.node, &params).await
    }

    /// Sends a batch through the current node. Each item has a key, and the value to write or `None` for a
    /// read.
    pub async fn batch(&mut self, items: &[(u64, Option<Bytes>)]) -> Vec<Status> {
        let items: Vec<Item> = items.iter().map(|(key, value)| (name_of(*key), value.clone())).collect();
        let params = self.params(0, None);
        self.client.batch(self.node, &params, &items).await
    }

    /// Sends a pipeline of commands to the Redis port of the current node.
    pub async fn redis(&mut self, commands: &[Vec<&[u8]>]) -> Vec<Answer<Reply>> {
        self.client.servers.redis(&mut self.connections, self.node, commands, self.timeout).await
    }

    /// Sends a request about the table to the DynamoDB port of the current node.
    pub async fn dynamodb(&mut self, operation: &str, request: Value) -> Answer<Value> {
        let params = self.params(0, None);
        self.client.servers.dynamodb(&mut self.connections, self.node, &params, operation, request).await
    }

    /// Drops the keyspace through the current node.
    pub async fn drop_keyspace(&mut self) -> Answer<()> {
        let params = Params { timeout: ADMIN, ..self.params(0, None) };
        self.client.drop_keyspace(self.node, &params).await
    }

    /// Creates the keyspace through the current node. Returns its id.
    pub async fn create_keyspace(&mut self, conflicts: &str) -> Answer<u32> {
        let params = Params { timeout: ADMIN, ..self.params(0, None) };
        self.client.create_keyspace(self.node, &params, conflicts).await
    }

    /// The id of the keyspace that the current node knows under its name, if there is one.
    pub async fn keyspace_id(&mut self) -> Answer<Option<u32>> {
        let params = Params { timeout: Duration::from_millis(300), ..self.params(0, None) };
        self.client.keyspace_id(self.node, &params).await
    }

    /// Sends the next requests to this node.
    pub fn go(&mut self, node: usize) {
        self.node = node;
    }

    /// Reads a key from all home replicas through this node, which also gets the next requests.
    pub async fn get_all(&mut self, key: u64, node: usize) -> Answer<Found> {
        self.go(node);
        let params =
            Params { timeout: Duration::from_secs(10), homes_only: true, ..self.params(key, Some(3)) };
        self.client.get(node, &params).await
    }

    /// Writes a key through the current node, after all final reads. Returns whether the write was
    /// acknowledged.
    pub async fn write_at_end(&mut self, key: u64) -> bool {
        let value = self.new_value();
        self.invoke("final-write", key, Edn::from(value), &[]);
        let params = self.params(key, None);
        let answer = self.client.overwrite(self.node, &params, digits(value)).await;
        self.complete("final-write", key, Edn::from(value), &answer, &[]);
        matches!(answer, Answer::Ok(_))
    }

    /// The fields that mark a final read through the current node.
    pub fn final_fields(&self) -> [(&'static str, Edn); 2] {
        [("final", Edn::Bool(true)), ("replica", Edn::Str(format!("n{}", self.node + 1)))]
    }
}

fn name_of(key: u64) -> String {
    format!("{KEY_PREFIX}{key}")
}

fn named(extra: &[(&str, Edn)]) -> Extra {
    extra.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect()
}

/// A value as it is stored: its digits, followed by many spaces if the value is to be large.
pub fn digits(value: u64) -> Bytes {
    let width = if value.is_multiple_of(LARGE_EVERY) { LARGE } else { 0 };
    format!("{value:<width$}").into()
}

/// Reads a stored value. `None` if it is not a number, and so was not written by a client.
pub fn number(value: &Bytes) -> Option<u64> {
    std::str::from_utf8(value).ok()?.trim_end().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_read_as_it_was_written_whatever_its_size() {
        let sizes: Vec<usize> = (1..=LARGE_EVERY).map(|value| digits(value).len()).collect();
        assert_eq!((sizes[0], sizes.last()), (1, Some(&LARGE)));
        assert!((0..40).all(|value| number(&digits(value)) == Some(value)));
        assert_eq!(number(&Bytes::from_static(b"junk")), None);
    }
}
