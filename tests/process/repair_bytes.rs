//! How many bytes each kind of repair sends when it is the only one: anti-entropy, hints or reads.
//!
//! There are five nodes. A partition separates two of them from the other three, and each side writes one key
//! in a hundred. While one side writes, the nodes of the other side are dead. The side that has written is
//! killed before the other side starts. So nothing passes between the sides, and each keeps only durable
//! data.
//!
//! `QUORAL_REPAIR_KEYS` sets the number of keys (default 6,000, the goal is 100,000). `QUORAL_EQUAL_KEYS`
//! sets it for the test of equal replicas (default 2,000, the goal is 1,000,000).

use std::net::SocketAddr;
use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quoral::antientropy::exchange::SETTLE;
use quoral::proto::{self, batch_item, batch_status};
use quoral::types::ids::NodeId;
use quoral::version::codec::encode_record;
use quoral::version::hlc::Stamp;
use quoral::version::record::{LwwVersion, Payload, Record};
use serde_json::Value;

use crate::client::{self, kv};
use crate::cluster::{Cluster, Node, cli, eventually, run, said};
use crate::repair::metric;
use crate::repair_now::{links, number};

const NODES: u16 = 5;
/// Keys in each tree. This is the number when 100,000 keys are in 256 partitions.
const TREE: u32 = 390;
const VALUE: usize = 100;
/// Requests in each batch.
const BATCH: u32 = 500;

const NO_HINTS: &str = "[hints]\nwindow_ms = 0\n";
const NO_READ_REPAIR: &str = "[repair]\nread_repair = false\ninterval_ms = 0\n";
const NO_SCHEDULE: &str = "[repair]\ninterval_ms = 0\n";

fn keys_of(variable: &str, usual: u32) -> u32 {
    std::env::var(variable).ok().map_or(usual, |keys| keys.parse().expect("a number"))
}

fn key(n: u32) -> String {
    format!("key {n:07}")
}

/// 100 random bytes, which do not compress.
fn value(seed: &str, n: u32) -> Bytes {
    let words =
        [0, 1, 2, 3].map(|part: u8| *blake3::hash(format!("{seed} {n} {part}").as_bytes()).as_bytes());
    words.concat()[..VALUE].to_vec().into()
}

/// The bytes of one record that differs: its key, and the record as it is stored.
fn record_bytes() -> u64 {
    let payload = Payload::Value(value("x", 1));
    let version = LwwVersion {
        stamp: Stamp(u64::MAX >> 1),
        node: NodeId(0xa1),
        payload,
        expires_at: None,
        request: None,
    };
    let record = encode_record(&Record::Lww(version));
    u64::try_from(key(1).len() + record.len()).expect("small")
}

/// Runs a request for each key, in batches that are spread over some nodes. All must succeed. What a busy
/// node refuses is sent again after the delay that the node asks for.
pub async fn batches(
    at: &[SocketAddr],
    keys: Range<u32>,
    request: impl Fn(u32) -> batch_item::Request + Clone + Send + 'static,
) {
    let batches: Vec<(SocketAddr, Vec<u32>)> = (at.iter().copied().cycle())
        .zip(keys.clone().step_by(BATCH as usize))
        .map(|(at, from)| (at, (from..(from + BATCH).min(keys.end)).collect()))
        .collect();
    let done = client::for_each(batches, 4, move |(at, mut keys)| {
        let request = request.clone();
        async move {
            while !keys.is_empty() {
                let item = |n: &u32| proto::BatchItem { request: Some(request(*n)) };
                let items = keys.iter().map(item).collect();
                let batch = proto::BatchRequest { items, timeout_ms: 60_000, ..Default::default() };
                let answer = match kv(at).batch(batch).await {
                    Ok(answer) => answer.into_inner(),
                    Err(status) if status.code() == tonic::Code::ResourceExhausted => {
                        tokio::time::sleep(Duration::from_millis(100)).await;
                        continue;
                    }
                    Err(status) => panic!("a batch: {status:?}"),
                };
                let mut again = Vec::new();
                let mut wait = 0;
                for (n, status) in keys.into_iter().zip(answer.statuses) {
                    match status.outcome {
                        Some(batch_status::Outcome::Error(error)) if error.retry_delay_ms > 0 => {
                            again.push(n);
                            wait = error.retry_delay_ms.max(wait);
                        }
                        Some(batch_status::Outcome::Error(error)) => panic!("{}: {error:?}", key(n)),
                        _ => {}
                    }
                }
                keys = again;
                tokio::time::sleep(Duration::from_millis(wait)).await;
            }
        }
    });
    done.await;
}

/// Writes the keys. Each write must be acknowledged by `w` replicas.
async fn puts(at: &[SocketAddr], keyspace: &'static str, keys: Range<u32>, seed: &'static str, w: u32) {
    let put = move |n| {
        batch_item::Request::Put(proto::PutRequest {
            key: client::bytes(key(n)),
            value: value(seed, n),
            keyspace: keyspace.into(),
            acks: Some(proto::put_request::Acks::W(w)),
            ..Default::default()
        })
    };
    batches(at, keys, put).await;
}

/// Runs `quoral repair` for one keyspace. It must finish everything.
fn repair(at: SocketAddr, keyspace: &str) -> Value {
    let arguments =
        ["--endpoints", &at.to_string(), "repair", "--keyspace", keyspace, "--timeout", "280s", "-o", "json"];
    let (output, _) = run(&arguments, Duration::from_secs(300));
    let text = said(&output);
    assert_eq!(output.status.code(), Some(0), "{text}");
    let value: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("no JSON: {text}"));
    assert_eq!((&value["done"], &value["too_new"]), (&value["trees"], &0.into()), "{text}");
    value
}

/// Asserts that all replicas are equal, so that a repair has nothing to do.
pub fn assert_equal(at: SocketAddr, keyspace: &str) -> Value {
    let told = repair(at, keyspace);
    assert_eq!((number(&told, "sent"), &told["equal"]), (0, &told["trees"]), "{told}");
    told
}

fn sum(cluster: &Cluster, name: &str) -> u64 {
    cluster.nodes.iter().map(|node| metric(node, name).expect("a metric")).sum()
}

/// A cluster whose two sides have written separately.
struct Parted {
    cluster: Cluster,
    clients: Vec<SocketAddr>,
    keys: u32,
    /// The number of records that replicas lack. Two nodes lack what the other three wrote, and three nodes
    /// lack what the other two wrote.
    differ: u64,
}

impl Parted {
    /// Starts five equal nodes with the configuration `more`, and lets each side write separately. In the end
    /// only the second side runs. With `hints` the nodes have kept hints for each other.
    async fn new(more: &str, hints: bool) -> Parted {
        let keys = keys_of("QUORAL_REPAIR_KEYS", 6_000);
        let mut cluster = Cluster::made(NODES);
        let partitions = (keys / TREE).next_power_of_two().clamp(16, 256);
        let bootstrap = cluster.bootstrap().replace("partitions = 32", &format!("partitions = {partitions}"));
        cluster.nodes.iter().for_each(|node| node.configure("", &format!("{bootstrap}{more}")));
        cluster.start_all();
        let clients = cluster.all_clients();
        client::wait_for_all(&clients, 3).await;
        (0..5).for_each(|at| links(&cluster, at, 4));
        let (output, _) = cli(&clients[..1], &["keyspace", "create", "five", "--n", "5"]);
        assert_eq!(output.status.code(), Some(0), "{}", said(&output));
        puts(&clients, "five", 0..keys, "both", 5).await;
        assert_equal(clients[0], "five");
        let each = keys / 100;
        for (away, here, from, seed) in [(0..2, 2..5, 0, "right"), (2..5, 0..2, keys / 2, "left")] {
            cluster.nodes[away.clone()].iter_mut().for_each(Node::kill);
            cluster.nodes[here.clone()].iter_mut().for_each(|node| {
                if !node.is_running() {
                    node.start();
                }
            });
            cluster.nodes[here.clone()].iter_mut().for_each(Node::wait_ready);
            here.clone().for_each(|at| links(&cluster, at, here.len() as u64 - 1));
            let stored = || -> u64 {
                let nodes = cluster.nodes[here.clone()].iter();
                nodes.map(|node| metric(node, "quoral_hints_stored_total").expect("a metric")).sum()
            };
            let before = stored();
            let w = u32::try_from(here.len()).expect("small");
            puts(&clients[here.clone()], "five", from..from + each, seed, w).await;
            // Hints are written after the answer to the client.
            let wanted = if hints { u64::from(each) * away.len() as u64 } else { 0 };
            eventually(Duration::from_secs(20), || match stored() - before {
                kept if kept == wanted => Ok(()),
                kept => Err(format!("{kept} of {wanted} hints")),
            });
        }
        Parted { cluster, clients, keys, differ: u64::from(each) * 5 }
    }

    /// Starts the side that was killed last. All processes have been started again since the partition began,
    /// so their metrics count from there.
    fn meet(&mut self) {
        self.cluster.nodes[2..].iter_mut().for_each(Node::start);
        self.cluster.wait_ready();
        (0..5).for_each(|at| links(&self.cluster, at, 4));
        // After a SIGKILL some regions of the trees must be rebuilt.
        eventually(Duration::from_secs(120), || match sum(&self.cluster, "quoral_repair_tree_rebuilds") {
            0 => Ok(()),
            left => Err(format!("{left} regions")),
        });
    }

    /// Checks the goal: the repair has sent at most three times the bytes of the records that differed, with
    /// their keys. Then all replicas must be equal, and no other kind of repair may have helped.
    fn judge(mut self, path: &str, bytes: u64) {
        let least = self.differ * record_bytes();
        println!(
            "{path}: {} keys, {} records differ at {} bytes each: {bytes} bytes sent, {:.2} times",
            self.keys,
            self.differ,
            record_bytes(),
            bytes as f64 / least as f64
        );
        assert!(bytes <= 3 * least, "{bytes} bytes, the limit is {}", 3 * least);
        assert!(bytes > 0, "nothing was counted");
        let counters = [
            ("hints", "quoral_hints_delivered_total"),
            ("reads", "quoral_read_repair_records_total"),
            ("anti-entropy", "quoral_repair_records_received_total"),
        ];
        for (_, counter) in counters.into_iter().filter(|(of, _)| *of != path) {
            assert_eq!(sum(&self.cluster, counter), 0, "{counter}");
        }
        assert_equal(self.clients[1], "five");
        self.cluster.check();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: ./check full runs it"]
async fn anti_entropy_alone_sends_at_most_three_times_what_differs() {
    let mut parted = Parted::new(&format!("{NO_HINTS}{NO_READ_REPAIR}"), false).await;
    parted.meet();
    // Records that are too new would be left for a second pass.
    let settled = Instant::now() + SETTLE;
    eventually(SETTLE * 2, || if Instant::now() > settled { Ok(()) } else { Err("not settled".into()) });
    let done = repair(parted.clients[0], "five");
    println!("{done}");
    assert_eq!(number(&done, "healed"), parted.differ, "{done}");
    parted.judge("anti-entropy", number(&done, "bytes"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: ./check full runs it"]
async fn hints_alone_send_at_most_three_times_what_differs() {
    let mut parted = Parted::new(NO_READ_REPAIR, true).await;
    parted.meet();
    eventually(Duration::from_secs(120), || match sum(&parted.cluster, "quoral_hints_waiting") {
        0 => Ok(()),
        waiting => Err(format!("{waiting} hints")),
    });
    assert_eq!(sum(&parted.cluster, "quoral_hints_delivered_total"), parted.differ);
    let bytes = sum(&parted.cluster, "quoral_hints_sent_bytes_total");
    parted.judge("hints", bytes);
}

/// Every key is read once from all replicas. The bytes of the reads themselves do not count as repair.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: ./check full runs it"]
async fn reads_alone_send_at_most_three_times_what_differs() {
    let mut parted = Parted::new(&format!("{NO_HINTS}{NO_SCHEDULE}"), false).await;
    parted.meet();
    let get = |n| {
        batch_item::Request::Get(proto::GetRequest {
            keyspace: "five".into(),
            answers: Some(proto::get_request::Answers::R(5)),
            ..client::get(key(n))
        })
    };
    batches(&parted.clients, 0..parted.keys, get).await;
    // A read is answered before all replicas are repaired.
    eventually(Duration::from_secs(20), || match sum(&parted.cluster, "quoral_read_repair_records_total") {
        stored if stored == parted.differ => Ok(()),
        stored => Err(format!("{stored} of {} records", parted.differ)),
    });
    let bytes = sum(&parted.cluster, "quoral_read_repair_bytes_total");
    parted.judge("reads", bytes);
}

/// Two equal replicas need only one message in each direction to know it, whatever the number of keys.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_equal_replicas_prove_it_in_less_than_50_kib() {
    let keys = keys_of("QUORAL_EQUAL_KEYS", 2_000);
    let mut cluster = Cluster::made(2);
    let bootstrap = cluster.bootstrap().replace("partitions = 32", "partitions = 256");
    let more = format!("{NO_HINTS}{NO_READ_REPAIR}");
    cluster.nodes.iter().for_each(|node| node.configure("", &format!("{bootstrap}{more}")));
    cluster.start_all();
    let clients = cluster.all_clients();
    (0..2).for_each(|at| links(&cluster, at, 1));
    let (output, _) = cli(&clients[..1], &["keyspace", "create", "two", "--n", "2"]);
    assert_eq!(output.status.code(), Some(0), "{}", said(&output));
    puts(&clients, "two", 0..keys, "both", 2).await;
    let told = assert_equal(clients[0], "two");
    println!("two equal replicas: {told}");
    assert_eq!((number(&told, "records"), number(&told, "trees")), (keys.into(), 256), "{told}");
    assert!(number(&told, "bytes") < 50 << 10, "{told}");
    cluster.check();
}
