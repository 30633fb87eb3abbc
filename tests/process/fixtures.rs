//! The data directories that each release has left open whole: with every record, hint and request id.
//!
//! `tests/process/fixtures/make` makes them with the program of a release, and says what is in them. The tests expect the
//! answers that this program gave. `upgrades.rs` has the fixture of level 1. Levels 4 to 6 have none for the engines,
//! because they change none of these bytes. [`users`], [`cas`], [`feed`], [`index`], [`dynamodb`], [`transactions`], [`history`],
//! [`quotas`] and [`retired`] have what they add.
//!
//! Why the age of a fixture does not matter:
//! 1. A node remembers request ids for ten minutes from its start, whenever they were stored.
//! 2. A hint that is older than `hints.window_ms` is accepted by a node that has purged nothing since. The tests make the window
//!    so short that the hints are that old from the first day.
//! 3. A tombstone is purged only after two confirmations that are ten minutes apart, and no test runs that long.
//! 4. The window of a history counts only the time in which nodes run, and a start after a long pause is no step of the clocks.

mod cas;
pub mod dynamodb;
mod feed;
mod formats;
mod history;
mod index;
mod levels;
mod quotas;
mod retired;
mod tables;
mod transactions;
mod users;

use std::process::Command;
use std::time::Duration;

use quoral::effort::effort;
use quoral::ring::release::ReleaseLevel;
use serde::Deserialize;
use serde_json::Value;

use crate::cluster::{Cluster, Node, cli, eventually, said};
use crate::repair::metric;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/process/fixtures");
const WITHIN: Duration = Duration::from_secs(60);
/// Anti-entropy is off, because it would bring a node what it has failed to read from its own files.
const SETTINGS: &str = "[repair]\ninterval_ms = 0\n[hints]\nwindow_ms = 1\n";

/// A command of `quoral`, and the JSON lines that the release of the fixture has printed for it.
#[derive(Deserialize)]
struct Exchange {
    arguments: Vec<String>,
    answer: Vec<Value>,
}

/// The nodes of a fixture, which are not started yet.
struct Fixture {
    name: String,
    cluster: Cluster,
}

fn level_of(name: &str) -> ReleaseLevel {
    ReleaseLevel(name.split('-').nth(1).and_then(|level| level.parse().ok()).expect("a name has its level"))
}

/// The fixtures of a kind, the newest first. A release that brings a new level must add its own, or this panics.
fn fixtures(kind: &str) -> impl Iterator<Item = Fixture> {
    let files =
        std::fs::read_dir(FOLDER).expect("a folder").map(|entry| entry.expect("an entry").file_name());
    let names = files.filter_map(|file| Some(file.to_str()?.strip_suffix(".tar.gz")?.to_owned()));
    let mut names: Vec<String> = names.filter(|name| name.ends_with(kind)).collect();
    names.sort_by_key(|name| (level_of(name), name.clone()));
    // `cargo test` opens one fixture of each level.
    names.dedup_by(|a, b| effort(level_of(a) == level_of(b), false));
    // Levels 4 to 6 change no bytes of the engines.
    let older: &[_] = match kind {
        "users" => &[4, 5, 6],
        "cas" => &[5, 6],
        "feed" => &[6],
        "index" | "dynamodb" | "extended" | "transactions" | "history" | "kept" | "quotas" | "retired" => &[],
        _ => &[3],
    };
    let each_from = match kind {
        "index" => 8,
        "dynamodb" => 12,
        "transactions" => 13,
        "extended" | "history" => 14,
        "kept" | "quotas" => 15,
        "retired" => 16,
        _ => 7,
    };
    for level in older.iter().copied().chain(each_from..=ReleaseLevel::NEWEST.0) {
        let start = format!("level-{level}-");
        assert!(names.iter().any(|name| name.starts_with(&start)), "no {start}*{kind}: run {FOLDER}/make");
    }
    let nodes = match kind {
        "lsm" | "sled" | "retired" => 3,
        "history" | "quotas" => 2,
        _ => 1,
    };
    names.into_iter().rev().map(move |name| Fixture::unpack(name, nodes))
}

/// One node that is not started yet. Its cluster keeps that level for the ten minutes of `upgrade.settle_ms`.
pub fn cluster_of_level_9() -> Cluster {
    Fixture::unpack("level-9-d046e596-index".into(), 1).cluster
}

impl Fixture {
    fn unpack(name: String, nodes: u16) -> Fixture {
        let archive = format!("{FOLDER}/{name}.tar.gz");
        let cluster = Cluster::made(nodes);
        let folder = cluster.dir.path().join("fixture");
        std::fs::create_dir(&folder).expect("a folder");
        let tar = Command::new("tar").args(["-xzf", &archive, "-C"]).arg(&folder).output().expect("tar runs");
        assert!(tar.status.success(), "{}", said(&tar));
        for node in &cluster.nodes {
            std::fs::rename(folder.join(&node.name), node.data()).expect("a data directory");
            node.configure(SETTINGS, &cluster.bootstrap());
        }
        Fixture { name, cluster }
    }

    fn level(&self) -> u32 {
        level_of(&self.name).0
    }

    fn text(&self, file: &str) -> String {
        std::fs::read_to_string(self.cluster.dir.path().join("fixture").join(file)).expect(file)
    }

    fn json(&self, file: &str) -> Value {
        serde_json::from_str(&self.text(file)).expect(file)
    }

    fn exchanges(&self, file: &str) -> Vec<Exchange> {
        let exchanges: Vec<Exchange> =
            self.text(file).lines().map(|line| serde_json::from_str(line).expect(file)).collect();
        assert!(!exchanges.is_empty(), "{}: {file} is empty", self.name);
        exchanges
    }

    /// How many hints `holder` kept when the fixture was made.
    fn hints_of(&self, holder: &Node) -> u64 {
        let logs = self.json("hints.json");
        let logs = logs["hints"].as_array().expect("a list").iter();
        logs.filter(|log| log["holder"] == *holder.id).filter_map(|log| log["hints"].as_u64()).sum()
    }

    /// Asserts that a node answers the reads of a file as the release of the fixture did.
    fn assert_reads(&self, node: &Node, file: &str) {
        for Exchange { arguments, answer } in self.exchanges(file) {
            let got = eventually(WITHIN, || ask(node, &arguments));
            let (got, answer) = (Value::from(got), Value::from(answer));
            assert!(has_all(&got, &answer), "{}, {}: {arguments:?}\n{got}\n{answer}", self.name, node.name);
        }
    }
}

/// Runs a command, and returns the JSON values that it prints. "Not found" is an answer too.
fn ask(node: &Node, arguments: &[impl AsRef<str>]) -> Result<Vec<Value>, String> {
    let arguments: Vec<&str> =
        ["-o", "json"].into_iter().chain(arguments.iter().map(AsRef::as_ref)).collect();
    let (output, _) = cli(&[node.client], &arguments);
    if !matches!(output.status.code(), Some(0 | 3)) {
        return Err(said(&output));
    }
    let values = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    values.collect::<Result<_, _>>().map_err(|error| error.to_string())
}

/// Whether `got` equals `expected`, apart from fields that a later release has added.
fn has_all(got: &Value, expected: &Value) -> bool {
    match (got, expected) {
        (Value::Object(got), Value::Object(expected)) => {
            expected.iter().all(|(name, value)| got.get(name).is_some_and(|got| has_all(got, value)))
        }
        (Value::Array(got), Value::Array(expected)) => {
            got.len() == expected.len() && got.iter().zip(expected).all(|(got, value)| has_all(got, value))
        }
        _ => got == expected,
    }
}

/// Each node runs alone, so no other replica can make up for what it has lost.
fn killed_nodes_have_their_records_and_hints(engine: &str) {
    for mut fixture in fixtures(engine) {
        for at in [0, 1] {
            fixture.cluster.nodes[at].start();
            let node = &fixture.cluster.nodes[at];
            fixture.assert_reads(node, "reads.json");
            let listed = ask(node, &["hints", "list"]).expect("an answer");
            let hints = fixture.hints_of(node);
            assert!(hints > 0, "{}: {} has no hints to test", fixture.name, node.name);
            assert_eq!(listed[0]["hints"][0]["hints"], hints, "{}, {}", fixture.name, node.name);
            fixture.cluster.nodes[at].kill();
        }
    }
}

/// n3 was away during the last writes. It is asked alone, and before any read could have repaired it.
fn hints_are_delivered(engine: &str) {
    for mut fixture in fixtures(engine) {
        fixture.cluster.start_all();
        let [n1, n2, n3] = &fixture.cluster.nodes[..] else { panic!("three nodes") };
        let keyspaces = &fixture.json("keyspaces.json")["keyspaces"];
        eventually(WITHIN, || {
            let delivered = [n1, n2].map(|node| metric(node, "quoral_hints_delivered_total").unwrap_or(0));
            let swept = metric(n3, "quoral_swept_records_total")?;
            let has_hints = delivered[0] >= fixture.hints_of(n1) && delivered[1] >= fixture.hints_of(n2);
            match has_hints && swept == 1 {
                true => Ok(()),
                false => Err(format!("{delivered:?} hints delivered, {swept} dropped records deleted")),
            }
        });
        let listed = ask(n3, &["keyspace", "list"]).expect("an answer");
        assert!(has_all(&listed[0]["keyspaces"], keyspaces), "{}: {listed:?}", fixture.name);
        fixture.cluster.nodes[..2].iter_mut().for_each(Node::kill);
        fixture.assert_reads(&fixture.cluster.nodes[2], "reads.json");
        fixture.assert_reads(&fixture.cluster.nodes[2], "sloppy.json");
    }
}

/// The context of an answer has the stamp and the dot of the write. A write that is applied again gets other ones.
fn repeated_writes_get_their_first_answer(engine: &str) {
    for mut fixture in fixtures(engine).take(effort(1, usize::MAX)) {
        fixture.cluster.start_all();
        let node = &fixture.cluster.nodes[0];
        eventually(WITHIN, || ask(node, &["hints", "wait"]));
        for Exchange { arguments, answer } in fixture.exchanges("writes.json") {
            let got = eventually(WITHIN, || ask(node, &arguments));
            assert!(answer[0]["context"].is_string(), "{answer:?}");
            assert_eq!(got[0]["context"], answer[0]["context"], "{}: {arguments:?}", fixture.name);
        }
        fixture.assert_reads(node, "reads.json");
        fixture.cluster.check();
    }
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn killed_nodes_have_their_records_and_hints_with_lsm() {
    killed_nodes_have_their_records_and_hints("lsm");
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn killed_nodes_have_their_records_and_hints_with_sled() {
    killed_nodes_have_their_records_and_hints("sled");
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn hints_are_delivered_with_lsm() {
    hints_are_delivered("lsm");
}

#[test]
#[ignore = "long: ./check full runs it"]
fn hints_are_delivered_with_sled() {
    hints_are_delivered("sled");
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn repeated_writes_get_their_first_answer_with_lsm() {
    repeated_writes_get_their_first_answer("lsm");
}

#[test]
#[ignore = "long: ./check full runs it"]
fn repeated_writes_get_their_first_answer_with_sled() {
    repeated_writes_get_their_first_answer("sled");
}

#[test]
fn an_answer_may_gain_fields_and_nothing_else() {
    let expected = serde_json::json!([{"siblings": [{"stamp": "7"}]}]);
    for (got, is_accepted) in [
        (r#"[{"siblings": [{"stamp": "7", "new": 1}], "new": 1}]"#, true),
        (r#"[{"siblings": [{"stamp": "8"}]}]"#, false),
        (r#"[{"siblings": [{}]}]"#, false),
        (r#"[{"siblings": [{"stamp": "7"}, {"stamp": "8"}]}]"#, false),
        ("[]", false),
    ] {
        assert_eq!(has_all(&serde_json::from_str(got).expect("JSON"), &expected), is_accepted, "{got}");
    }
}
