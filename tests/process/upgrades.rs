//! Upgrades to a newer release: old and new nodes in one cluster, data directories of older releases, and old releases
//! that meet newer data.

mod counters;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quoral::node::config::Config;
use quoral::node::host::datadir::DataDir;
use quoral::node::lifecycle::bootstrap_map;
use quoral::proto::{self, operation::Kind, peer_client::PeerClient};
use quoral::ring::release::ReleaseLevel;
use rustix::process::Signal;
use serde_json::Value;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use self::counters::Counters;
use crate::client::{MARGIN, channel};
use crate::cluster::{BINARY, Cluster, Node, cli, copy_dir, eventually, free_ports, in_one_line, said};
use crate::load::{Load, Plan, Report, missing};
use crate::releases::{last_release, run};

const WITHIN: Duration = Duration::from_secs(60);
/// How long all nodes must run the newer release before the level rises.
const SETTLE: &str = "[upgrade]\nsettle_ms = 1000\n";

/// All files below a directory, with their content.
fn content(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            files.extend(content(&path));
        } else {
            files.insert(path.clone(), fs::read(&path).expect("a file"));
        }
    }
    files
}

fn json(at: &[SocketAddr], arguments: &[&str]) -> Result<Value, String> {
    let (output, _) = cli(at, &[arguments, &["-o", "json"]].concat());
    if !output.status.success() {
        return Err(said(&output));
    }
    serde_json::from_slice(&output.stdout).map_err(|error| error.to_string())
}

/// Stops a node as an operator does, if it runs, and starts it with another binary.
fn restart(node: &mut Node, binary: &Path, more: &str, bootstrap: &str) {
    if node.is_running() {
        node.signal(Signal::TERM);
        let ended = node.ended(WITHIN);
        assert!(ended.is_some_and(|status| status.success()), "{}", node.log_tail(20));
    }
    node.configure(more, bootstrap);
    let log = File::options().append(true).create(true).open(&node.log).expect("a log");
    node.start_as(Command::new(binary), log.into());
}

/// Asserts that a binary refuses the data directory of a stopped node with an error that has this text, and that it
/// changes nothing there.
fn assert_refused(node: &mut Node, binary: &Path, bootstrap: &str, text: &str) {
    let before = content(&node.data());
    restart(node, binary, "", bootstrap);
    let ended = node.ended(WITHIN);
    assert_eq!(ended.and_then(|status| status.code()), Some(1), "{}", node.log_tail(20));
    assert!(node.log_tail(3).contains(text), "{}", node.log_tail(20));
    assert!(before == content(&node.data()), "the data directory has changed");
}

fn wait_for_level(all: &[SocketAddr], level: u32) {
    eventually(WITHIN, || {
        let levels: Vec<Value> = all.iter().map(|at| json(&[*at], &["status"])).collect::<Result<_, _>>()?;
        let has_it = |status: &Value| status["release_level"] == level && status["upgrade"].is_null();
        if levels.iter().all(has_it) { Ok(()) } else { Err(format!("{levels:?}")) }
    });
}

async fn wait_for_requests(load: &Load, counters: &mut Counters) {
    counters.wait_for_round().await;
    load.wait_for(20).await;
}

/// Three nodes get this release one by one while clients read and write through all four interfaces. One of
/// them goes back in between. When all run this release, the cluster has the newest level.
async fn upgrade(old: &Path) -> (Cluster, Report) {
    let new = Path::new(BINARY);
    let old_level = ReleaseLevel::OLDEST.0;
    let mut cluster = Cluster::made(3);
    let bootstrap = cluster.bootstrap();
    let all = cluster.all_clients();
    let restart_with = |node: &mut Node, binary: &Path| {
        restart(node, binary, &(counters::sections(node) + SETTLE), &bootstrap);
    };
    cluster.nodes.iter_mut().for_each(|node| restart_with(node, old));
    cluster.wait_ready();
    wait_for_level(&all, old_level);
    let mut counters = Counters::start(&cluster).await;
    let deadline = Duration::from_secs(2);
    // A transaction waits in the queues of the nodes many times. Beside many puts it would miss its deadline
    // on a small machine.
    let load =
        Load::start(Plan { endpoints: all.clone(), writers: 2, readers: 1, deadline, name: "a".into() });
    wait_for_requests(&load, &mut counters).await;

    for (at, binary) in [(0, new), (1, new), (1, old), (1, new), (2, new)] {
        counters.excuse(Some(at));
        restart_with(&mut cluster.nodes[at], binary);
        cluster.nodes[at].wait_ready();
        let (health, _) = cli(&all, &["health", "--all", "--wait", "15s"]);
        assert!(health.status.success(), "{}", said(&health));
        counters.excuse(None);
        wait_for_requests(&load, &mut counters).await;
        if at < 2 {
            eventually(WITHIN, || {
                let status = json(&all[..1], &["status"])?;
                assert_eq!(status["release_level"], old_level, "{status}");
                let waits = status["upgrade"].as_str().unwrap_or_default();
                if waits.contains("n3 must follow") { Ok(()) } else { Err(status.to_string()) }
            });
        }
    }
    wait_for_level(&all, ReleaseLevel::NEWEST.0);
    wait_for_requests(&load, &mut counters).await;
    counters.stop().await;
    let report = load.stop().await;
    println!(
        "{} acknowledged of {} requests, slowest {:?}, longest pause put {:?}, get {:?}, {:?}",
        report.acknowledged.len(),
        report.attempts,
        report.slowest,
        report.put_gap.0,
        report.get_gap.0,
        report.errors
    );
    assert!(report.missed.is_empty(), "reads that missed acknowledged writes: {:#?}", report.missed);
    assert_eq!(report.unknown + report.refused, 0, "two nodes suffice for each write: {:?}", report.errors);
    assert!(report.slowest <= deadline + MARGIN + report.machine_stall, "{:?}", report.slowest);
    (cluster, report)
}

async fn assert_nothing_is_missing(cluster: &mut Cluster, report: &Report) {
    for node in &cluster.nodes {
        let missing = missing(node.client, &report.acknowledged, 2).await;
        assert!(missing.is_empty(), "through {}: {missing:#?}", node.name);
    }
    cluster.check();
}

/// When the level has risen, the old release is refused.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: ./check upgrade runs it"]
async fn a_cluster_of_the_last_release_is_upgraded_while_it_serves() {
    let Some(old) = last_release() else { return };
    let (mut cluster, report) = upgrade(&old).await;
    let new = Path::new(BINARY);
    let bootstrap = cluster.bootstrap();

    let node = &mut cluster.nodes[2];
    node.signal(Signal::TERM);
    assert!(node.ended(WITHIN).is_some(), "{}", node.log_tail(20));
    assert_refused(node, &old, &bootstrap, "was written by a newer release");
    restart(node, new, "", &bootstrap);
    node.wait_ready();

    let mut newcomer = Node::new(cluster.dir.path().join("n4"), "n4", "00000000000000a4", free_ports(3));
    restart(&mut newcomer, &old, "", &format!("join = [\"{}\"]\n", cluster.nodes[0].peer));
    eventually(WITHIN, || match newcomer.log_text().contains("start the node with a newer release") {
        true => Ok(()),
        false => Err(newcomer.log_tail(20)),
    });
    assert!(!newcomer.data().exists(), "the cluster can't take this release, so nothing is stored");
    assert_nothing_is_missing(&mut cluster, &report).await;
}

/// A release that is older than the data says so, and changes nothing. Here this release is the older one.
#[test]
fn a_data_directory_of_a_newer_release_is_refused_and_left_alone() {
    let mut cluster = Cluster::start(1);
    let bootstrap = cluster.bootstrap();
    let node = &mut cluster.nodes[0];
    node.signal(Signal::TERM);
    assert!(node.ended(WITHIN).is_some(), "{}", node.log_tail(20));
    let identity = node.data().join("identity.toml");
    let whole = fs::read_to_string(&identity).expect("an identity");
    let level = format!("level = {}\n", ReleaseLevel::NEWEST);
    for (newer, text) in [
        ("format = 3\nlevel = 99\n", "was written by a newer release (level 99)"),
        ("format = 9\n", "was written by a newer release (format 9)"),
    ] {
        fs::write(&identity, whole.replace(&level, "").replace("format = 3\n", newer)).expect("written");
        assert_refused(node, Path::new(BINARY), &bootstrap, text);
    }
    fs::write(&identity, whole).expect("written");
    node.start();
    node.wait_ready();
}

/// Greets the first node as the second one, with the last release. Then asks whether it is there, with a message
/// that has this checksum. Returns the answers, or `None` if the connection ends without them.
async fn ping(cluster: &Cluster, start: u64, checksum: u32) -> Option<proto::Answers> {
    let [first, second] = &cluster.nodes[..] else { panic!("a cluster of two nodes") };
    let config = Config::load(&first.config).expect("a configuration");
    let hello = proto::HelloRequest {
        protocol_version: 1,
        cluster_id: bootstrap_map(&config).expect("a map").cluster.to_string(),
        node_id: second.id.clone(),
        disk_id: "1".repeat(16),
        nonce: format!("{start:016x}"),
        expected_node_id: first.id.clone(),
        starts: start,
        release_level: ReleaseLevel::OLDEST.0,
        ..Default::default()
    };
    let mut peer = PeerClient::new(channel(first.peer));
    let end = Instant::now() + WITHIN;
    loop {
        // The node may still start, or may not have noticed yet that the connection before has ended.
        match peer.hello(hello.clone()).await.map(tonic::Response::into_inner) {
            Ok(welcome) if welcome.refused.is_empty() => break,
            other => assert!(Instant::now() < end, "{other:?}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis();
    let message = |operations, checksum| proto::Operations {
        node_id: hello.node_id.clone(),
        nonce: hello.nonce.clone(),
        operations,
        wall_ms: u64::try_from(now).expect("a time"),
        believed_ms: u64::try_from(now).expect("a time"),
        up_us: 1,
        checksum,
        ..Default::default()
    };
    let request = proto::Operation { id: 7, kind: Some(Kind::Ping(true)), ..Default::default() };
    // The stream ends when `send` is dropped.
    let (send, messages) = mpsc::channel(2);
    send.send(message(Vec::new(), 0)).await.expect("there is room");
    send.send(message(vec![request], checksum)).await.expect("there is room");
    let mut answers = peer.exchange(ReceiverStream::new(messages)).await.expect("a stream").into_inner();
    answers.message().await.ok().flatten()
}

#[tokio::test]
async fn a_damaged_message_ends_the_connection() {
    let mut cluster = Cluster::made(2);
    cluster.nodes[0].start();
    // The id of the peer request, its keyspace, and the lengths of its empty keys.
    let right = crc32fast::hash(&[&7_u64.to_be_bytes()[..], &[0; 4 + 8 + 8]].concat());
    let of_answer = crc32fast::hash(&7_u64.to_be_bytes());
    for (start, checksum, expected) in
        [(1, right, Some(of_answer)), (2, right ^ 1, None), (3, right, Some(of_answer))]
    {
        let answers = ping(&cluster, start, checksum).await;
        assert_eq!(answers.as_ref().map(|answers| answers.checksum), expected, "{start}: {answers:?}");
        assert!(answers.is_none_or(|answers| answers.answers.len() == 1));
    }
    let log = cluster.nodes[0].log_text();
    assert_eq!(log.matches("a message was damaged on its way").count(), 1, "{log}");
}

/// The data directories of one of two nodes at level 1, each with a hint for the other node. The folder `map-1`
/// has a cluster map of format 1, and `map-2` one of format 2.
const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/process/fixtures/level-1.tar.gz");

#[test]
fn data_directories_of_the_first_level_open() {
    let dir = tempfile::tempdir().expect("a directory");
    run(Command::new("tar").arg("-xzf").arg(FIXTURES).arg("-C").arg(dir.path())).expect("unpacked");
    for name in ["map-1", "map-2"] {
        let mut cluster = Cluster::made(2);
        let node = &mut cluster.nodes[0];
        copy_dir(&dir.path().join(name), &node.data());
        node.start();
        let at = [node.client];
        let get = |arguments: &[&str]| json(&at, &[arguments, &["--r", "1"]].concat());
        // The second node is away, so the first one is never quite ready. But it answers.
        let city = eventually(WITHIN, || get(&["get", "city"]));
        let values = |found: &Value| -> Vec<String> {
            let siblings = found["siblings"].as_array().into_iter().flatten();
            let mut values: Vec<String> =
                siblings.filter_map(|sibling| sibling["value"].as_str()).map(String::from).collect();
            values.sort();
            values
        };
        assert_eq!(values(&city), ["Paris"]);
        for (arguments, expected) in [
            (vec!["get", "list", "--sort", "a"], vec!["one"]),
            (vec!["get", "list", "--sort", "b"], vec!["two"]),
            (vec!["get", "large"], vec![&*"x".repeat(40_000)]),
            (vec!["get", "hinted"], vec![name]),
            (vec!["--keyspace", "carts", "get", "cart"], vec!["apples", "pears"]),
        ] {
            assert_eq!(values(&get(&arguments).expect("found")), expected, "{arguments:?}");
        }
        let (gone, _) = cli(&at, &["get", "gone", "--r", "1"]);
        assert_eq!(gone.status.code(), Some(3), "{}", said(&gone));
        let hints = json(&at, &["hints", "list"]).expect("an answer").to_string();
        assert!(hints.contains("\"hints\":1"), "{hints}");
        let staged = json(&at, &["cluster", "plan"]).expect("an answer")["staged"].to_string();
        assert_eq!(staged.contains("weight"), name == "map-2", "{staged}");
        let (status, _) = cli(&at, &["status", "-o", "json"]);
        assert_eq!(status.status.code(), Some(5), "one of two nodes is down: {}", said(&status));
        let status: Value = serde_json::from_slice(&status.stdout).expect("JSON");
        assert_eq!(status["release_level"], 1, "the level rises only with all nodes");
        let level = DataDir::read_identity(&node.data()).expect("an identity").level;
        assert_eq!(level, ReleaseLevel::NEWEST, "older releases must refuse the directory");
        let text = in_one_line(&said(&cli(&at, &["status"]).0));
        assert!(text.contains("the cluster has level 1, not yet"), "{text}");
        assert!(text.contains("it waits for n2"), "{text}");
    }
}
