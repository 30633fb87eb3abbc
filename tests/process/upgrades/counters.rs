//! A load of `cas` writes and transactions through gRPC, HTTP, Redis and DynamoDB, in which no request may fail.
//!
//! Each task counts up a few keys of its own, and so knows the answer to each request. A write that is lost, or applied twice, gives
//! the next one a wrong answer. The Rust client repeats a request by itself. A request to the other ports goes on to the next node
//! only if the test restarts the one that was asked.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use quoral_client::{Action, Client, Keyspace};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::WITHIN;
use crate::cluster::{Cluster, Node};
use crate::redis;

/// The keys of a task. This has no factor in common with the number of nodes, so each key is written through each node.
const KEYS: u64 = 8;
const NO_NODE: usize = usize::MAX;

#[derive(Debug, Clone, Copy)]
enum Kind {
    GrpcAdd,
    GrpcTransaction,
    HttpAdd,
    HttpTransaction,
    RedisIncr,
    RedisMulti,
    DynamoUpdate,
    DynamoTransaction,
}

const KINDS: [Kind; 8] = [
    Kind::GrpcAdd,
    Kind::GrpcTransaction,
    Kind::HttpAdd,
    Kind::HttpTransaction,
    Kind::RedisIncr,
    Kind::RedisMulti,
    Kind::DynamoUpdate,
    Kind::DynamoTransaction,
];

fn dynamodb_port(node: &Node) -> SocketAddr {
    SocketAddr::new(node.client.ip(), node.client.port() + 4)
}

/// The sections of the configuration that turn on Redis, DynamoDB and the HTTP API.
pub fn sections(node: &Node) -> String {
    let (redis, dynamodb) = (redis::section(node), dynamodb_port(node));
    format!("{redis}[dynamodb]\nlisten = \"{dynamodb}\"\n[http]\napi = true\n")
}

/// Sends a request after which the node closes the connection, and returns all that it has answered.
async fn exchange(at: SocketAddr, request: &str) -> String {
    let mut answer = String::new();
    let talk = async {
        let mut stream = TcpStream::connect(at).await?;
        stream.write_all(request.as_bytes()).await?;
        stream.read_to_string(&mut answer).await
    };
    let ended = timeout(WITHIN, talk).await;
    if answer.is_empty() { format!("{ended:?}") } else { answer }
}

fn http_request(path: &str, id: &str, body: &str) -> String {
    let headers = format!("host: localhost\r\nidempotency-key: {id}\r\ncontent-length: {}", body.len());
    format!("POST {path} HTTP/1.1\r\nconnection: close\r\n{headers}\r\n\r\n{body}")
}

fn dynamodb_request(operation: &str, body: &Value) -> String {
    let body = body.to_string();
    let headers = format!("x-amz-target: DynamoDB_20120810.{operation}\r\ncontent-length: {}", body.len());
    format!("POST / HTTP/1.1\r\nconnection: close\r\n{headers}\r\n\r\n{body}")
}

/// An update that succeeds only if it is the one that brings the item to `count`.
fn update(key: &str, count: i64) -> Value {
    json!({
        "TableName": "Counters",
        "Key": { "id": { "S": key } },
        "UpdateExpression": "ADD n :one",
        "ConditionExpression": "n = :before OR (attribute_not_exists(n) AND :one > :before)",
        "ExpressionAttributeValues": { ":one": { "N": "1" }, ":before": { "N": (count - 1).to_string() } },
    })
}

struct Shared {
    keyspace: Keyspace,
    http: Vec<SocketAddr>,
    redis: Vec<SocketAddr>,
    dynamodb: Vec<SocketAddr>,
    /// The node that the test restarts, or [`NO_NODE`].
    restarted: AtomicUsize,
    /// The successful requests of each of [`KINDS`].
    done: [AtomicU64; KINDS.len()],
    stop: AtomicBool,
}

impl Shared {
    /// Asks one node after the other, from the one of this `step` on, until an answer has `expected` in it.
    async fn ask(&self, ports: &[SocketAddr], step: u64, request: &str, expected: &str) {
        for node in (0..ports.len()).cycle().skip(step as usize % ports.len()) {
            let was_restarted = self.restarted.load(Ordering::Acquire) == node;
            let answer = exchange(ports[node], request).await;
            if answer.contains(expected) {
                return;
            }
            let is_excused = was_restarted || self.restarted.load(Ordering::Acquire) == node;
            assert!(is_excused, "n{} has answered {answer:?} to {request:?}, and not {expected:?}", node + 1);
        }
    }

    async fn count(&self, kind: Kind, step: u64) {
        let [a, b] = ["a", "b"].map(|side| format!("{kind:?}-{side}{}", step % KEYS));
        let count = (step / KEYS + 1) as i64;
        match kind {
            Kind::GrpcAdd => {
                let added = self.keyspace.add(a, 1).await.expect("an add");
                assert_eq!(added.number, count);
            }
            Kind::GrpcTransaction => {
                let actions = [Action::add(a, 1), Action::add(b, 1)];
                let done = self.keyspace.transact().actions(actions).await.expect("a transaction");
                assert_eq!(Vec::from_iter(done.results.iter().map(|result| result.number)), [count; 2]);
            }
            // The bounds refuse any other sum.
            Kind::HttpAdd => {
                let path = format!("/v1/redis/{a}?op=add&min={count}&max={count}");
                let request = http_request(&path, &format!("add-{step}"), "");
                self.ask(&self.http, step, &request, "HTTP/1.1 200").await;
            }
            Kind::HttpTransaction => {
                let add = |key| json!({ "op": "add", "key": key, "amount": 1, "min": count, "max": count });
                let body = json!([a, b].map(add)).to_string();
                let request = http_request("/v1/redis:transact", &format!("transaction-{step}"), &body);
                self.ask(&self.http, step, &request, "HTTP/1.1 200").await;
            }
            Kind::RedisIncr => {
                self.ask(&self.redis, step, &format!("INCR {a}\r\nQUIT\r\n"), &format!(":{count}\r\n")).await;
            }
            Kind::RedisMulti => {
                let request = format!("MULTI\r\nINCR {a}\r\nINCR {b}\r\nEXEC\r\nQUIT\r\n");
                self.ask(&self.redis, step, &request, &format!("*2\r\n:{count}\r\n:{count}\r\n")).await;
            }
            Kind::DynamoUpdate => {
                let request = dynamodb_request("UpdateItem", &update(&a, count));
                self.ask(&self.dynamodb, step, &request, "HTTP/1.1 200").await;
            }
            Kind::DynamoTransaction => {
                let items = [a, b].map(|key| json!({ "Update": update(&key, count) }));
                let body = json!({ "TransactItems": items, "ClientRequestToken": format!("step-{step}") });
                self.ask(
                    &self.dynamodb,
                    step,
                    &dynamodb_request("TransactWriteItems", &body),
                    "HTTP/1.1 200",
                )
                .await;
            }
        }
    }
}

/// The running load.
pub struct Counters {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

impl Counters {
    /// The nodes must have been started with [`sections`].
    pub async fn start(cluster: &Cluster) -> Counters {
        let dynamodb: Vec<SocketAddr> = cluster.nodes.iter().map(dynamodb_port).collect();
        let table = json!({
            "TableName": "Counters",
            "KeySchema": [{ "AttributeName": "id", "KeyType": "HASH" }],
            "AttributeDefinitions": [{ "AttributeName": "id", "AttributeType": "S" }],
            "BillingMode": "PAY_PER_REQUEST",
        });
        let created = exchange(dynamodb[0], &dynamodb_request("CreateTable", &table)).await;
        assert!(created.starts_with("HTTP/1.1 200"), "{created}");
        // This waits until all nodes have its map, which has the table too.
        redis::create(cluster, "redis");
        let endpoints = cluster.nodes.iter().map(|node| node.client.to_string());
        let client = Client::builder().endpoints(endpoints).connect_lazy().expect("addresses");
        let shared = Arc::new(Shared {
            keyspace: client.keyspace("redis"),
            http: cluster.nodes.iter().map(|node| node.http).collect(),
            redis: cluster.nodes.iter().map(redis::port_of).collect(),
            dynamodb,
            restarted: AtomicUsize::new(NO_NODE),
            done: Default::default(),
            stop: AtomicBool::new(false),
        });
        let mut tasks = JoinSet::new();
        for (at, kind) in KINDS.into_iter().enumerate() {
            let shared = shared.clone();
            tasks.spawn(async move {
                while !shared.stop.load(Ordering::Acquire) {
                    shared.count(kind, shared.done[at].load(Ordering::Acquire)).await;
                    shared.done[at].fetch_add(1, Ordering::AcqRel);
                }
            });
        }
        Counters { shared, tasks }
    }

    /// Names the node that may fail requests from now on.
    pub fn excuse(&self, node: Option<usize>) {
        self.shared.restarted.store(node.unwrap_or(NO_NODE), Ordering::Release);
    }

    fn done(&self) -> [u64; KINDS.len()] {
        self.shared.done.each_ref().map(|done| done.load(Ordering::Acquire))
    }

    /// Waits until each key was written once more. Panics if a request has failed.
    pub async fn wait_for_round(&mut self) {
        let before = self.done();
        let end = Instant::now() + WITHIN;
        while self.done().iter().zip(before).any(|(now, before)| *now <= before + KEYS) {
            if let Some(ended) = self.tasks.try_join_next() {
                ended.expect("no request fails");
            }
            assert!(Instant::now() < end, "{KINDS:?} have only come from {before:?} to {:?}", self.done());
            sleep(Duration::from_millis(5)).await;
        }
    }

    pub async fn stop(mut self) {
        self.shared.stop.store(true, Ordering::Release);
        while let Some(ended) = self.tasks.join_next().await {
            ended.expect("no request fails");
        }
        println!("requests of {KINDS:?}: {:?}", self.done());
    }
}
