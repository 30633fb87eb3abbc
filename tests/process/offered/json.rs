//! Observes the JSON fields and the exit codes of the command line, by running each verb that prints JSON.
//!
//! Verbs for keys and keyspaces ask a real node, and those with `--data-dir` read its directory. Verbs that show the state of a
//! cluster ask the real node and a [`Mock`]. A field is seen only if a command here makes it appear with a value other than null.

use std::ffi::OsStr;
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use quoral::storage::{Batch, Storage as _, disk, schema};
use quoral::types::ids::{KeyspaceId, PartitionId};
use quoral::types::key::Key;
use quoral_client::{Attempt, Client, Op, proto};
use rustix::process::Signal;
use serde_json::Value;

use super::mock::Mock;
use super::{Facts, assert_still_offered};
use crate::cluster::{BINARY, Cluster, eventually, run, said, wait_for_end};

const ENDS_WITHIN: Duration = Duration::from_secs(30);

/// A key of text, and one of bytes that are not UTF-8. JSON has the parts of the second under other names.
const KEYS: [&str; 2] = ["key --sort sort", "0xff --sort 0xff"];
/// Rows with these keys.
const ROWS: &str = r#"{"key":"key","sort":"sort","value":"text","expires_at_ms":99999999999999}
{"key_b64":"/w==","sort_b64":"/w==","value_b64":"/w=="}
"#;

/// A DynamoDB table whose sort key is a number.
const SCHEMA: &str = r#"{"id":"1","created_ms":1,"indexes":[],"is_protected":false,"capacity":{},"tags":{},
    "key":{"partition":{"name":"pk","kind":"string"},"sort":{"name":"sk","kind":"number"}}}"#;

/// Adds the path and the type of each value in `value`. The paths are those of jq, after `path`.
pub fn add_paths(facts: &mut Facts, path: &str, value: &Value) {
    let kind = match value {
        Value::Null => return,
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "float",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(values) => {
            values.iter().for_each(|value| add_paths(facts, &format!("{path}[]"), value));
            "array"
        }
        Value::Object(fields) => {
            fields.iter().for_each(|(name, value)| add_paths(facts, &format!("{path}.{name}"), value));
            "object"
        }
    };
    if path.contains('.') {
        facts.insert(format!("{path}: {kind}"));
    }
}

fn parse(output: &Output) -> Vec<Value> {
    let values = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    let values: Vec<Value> = values.collect::<Result<_, _>>().unwrap_or_default();
    assert!(!values.is_empty(), "no JSON: {}", said(output));
    values
}

/// The lines that a command prints with `-o json`.
pub fn answers(arguments: &[&str]) -> Vec<Value> {
    parse(&run(&[arguments, &["-o", "json"]].concat(), ENDS_WITHIN).0)
}

/// Runs commands, and collects what they show.
#[derive(Default)]
struct Observer {
    /// The option that says where commands go: `--endpoints` or `--data-dir`, with its value.
    target: String,
    fields: Facts,
    exit_codes: Facts,
}

impl Observer {
    fn ask(&mut self, address: SocketAddr) {
        self.target = format!("--endpoints={address}");
    }

    /// The word `0xff` stands for that byte.
    fn run(&self, line: &str) -> Output {
        let words = shlex::split(line).expect("a command line");
        let words = words.iter().map(|word| if word == "0xff" { &[0xff] } else { word.as_bytes() });
        let mut command = Command::new(BINARY);
        command.args(words.map(OsStr::from_bytes)).arg(&self.target).env_clear().stdin(Stdio::null());
        // The output is short enough for the buffers of the pipes.
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("quoral starts");
        if wait_for_end(&mut child, ENDS_WITHIN).is_none() {
            child.kill().expect("killed");
        }
        let output = child.wait_with_output().expect("its output");
        assert!(output.status.code().is_some(), "`quoral {line}` did not end: {}", said(&output));
        output
    }

    /// Notes the fields of a command's answer, and returns its first line.
    fn json(&mut self, verb: &str, arguments: &str) -> Value {
        let mut lines = parse(&self.run(&format!("{verb} {arguments} -o json")));
        assert!(lines.iter().all(|line| line.get("error").is_none()), "{verb} {arguments}: {lines:?}");
        let offline = if self.target.starts_with("--data-dir") { " --data-dir" } else { "" };
        lines.iter().for_each(|line| add_paths(&mut self.fields, &format!("{verb}{offline} "), line));
        lines.swap_remove(0)
    }

    fn exit(&mut self, situation: &str, line: &str) {
        let code = self.run(line).status.code().expect("no signal");
        self.exit_codes.insert(format!("{situation}: {code}"));
    }

    /// Notes the exit code of a command that fails, and the fields and the gRPC code of its error.
    fn error(&mut self, situation: &str, line: &str) {
        self.exit(situation, line);
        let error = parse(&self.run(&format!("{line} -o json"))).swap_remove(0);
        add_paths(&mut self.fields, "(error) ", &error);
        self.fields
            .insert(format!("(error) {situation}: code {}, applied {}", error["code"], error["applied"]));
    }

    fn keyspaces(&mut self) {
        self.json("keyspace create", "brief --ttl 1h");
        self.json("keyspace update", "brief --ttl 2h");
        self.json("keyspace show", "brief");
        self.json("keyspace list", "");
        self.error("keyspace create, the name is taken", "keyspace create brief --conflicts siblings");
        self.error("keyspace update, another map version", "keyspace update brief --ttl 3h --if-version 999");
        self.error("keyspace drop, without --yes", "keyspace drop brief");
        self.json("keyspace drop", "brief --yes");
        self.error("keyspace show, no such keyspace", "keyspace show brief");
        self.error("get, no such keyspace", "get key --keyspace brief");
        self.error("cluster commit, another map version", "cluster commit --version 999");
    }

    fn keys(&mut self, folder: &Path) {
        for key in KEYS {
            self.json("put", &format!("{key} value"));
            self.json("del", key);
        }
        let rows = folder.join("rows");
        std::fs::write(&rows, ROWS).expect("written");
        self.json("load", &format!("{rows:?}"));
        for key in KEYS {
            for verb in ["get", "explain", "inspect record", "inspect preflist"] {
                self.json(verb, key);
            }
        }
        for (verb, arguments) in [("scan", ""), ("scan", "--limit 1"), ("dump", "")] {
            self.json(verb, arguments);
        }
        // The past of the second version is a range of dots, and that of the fourth is a single dot.
        self.json("keyspace create", "carts --conflicts siblings");
        self.json("put", "cart 1 --keyspace carts");
        self.json("put", "cart 2 --keyspace carts");
        let context = self.json("put", "cart 3 --keyspace carts --blind")["context"].take();
        self.json("put", &format!("cart 4 --keyspace carts --context {context}"));

        self.exit("put, done", "put other value");
        self.exit("get, found", "get other");
        self.exit("get, not found", "get nothing");
        self.exit("get -o json, not found", "get nothing -o json");
        self.exit("get, several siblings", "get cart --keyspace carts");
        self.exit("get --all, several siblings", "get cart --keyspace carts --all");
        self.exit("get -o json, several siblings", "get cart --keyspace carts -o json");
        self.exit("del, not found", "del nothing");
        self.exit("inspect record, not found", "inspect record never");
        self.error("put, an empty key", "put '' value");
        self.error("load, no such file", &format!("load {:?}", folder.join("nothing")));
        self.error("any verb, an unknown option", "status --no-such-option");
        self.exit("any verb, --help", "status --help");
    }

    fn conditional_writes(&mut self) {
        self.json("keyspace create", "shop --conflicts cas --ttl 1h");
        for (key, value) in KEYS.iter().zip(["text", "0xff"]) {
            for (verb, arguments) in [
                ("add", ""),
                ("add", "--max 0"),
                ("put", &format!("{value} --if-value 1")),
                ("put", "other --if-absent"),
                ("touch", ""),
                ("touch", "--if-stamp 1"),
                ("del", "--if-stamp 1"),
                ("del", &format!("--if-value {value}")),
            ] {
                self.json(verb, &format!("{key} {arguments} --keyspace shop"));
            }
        }
        self.json("add", "rows --keyspace shop");
        for (verb, arguments) in
            [("scan", "--count"), ("touch", "--all-sorts --ttl 1h"), ("del", "--all-sorts")]
        {
            self.json(verb, &format!("rows {arguments} --keyspace shop"));
        }
        self.exit("del --all-sorts, no rows", "del rows --all-sorts --keyspace shop");
        self.exit("get --touch, not found", "get rows --touch 1h --keyspace shop");
        self.exit("put, the condition holds", "put taken text --if-absent --keyspace shop");
        self.exit("put, the condition fails", "put taken text --if-absent --keyspace shop");
        self.exit("del, the condition fails", "del taken --if-value other --keyspace shop");
        self.exit("add, out of bounds", "add nothing --max 0 --keyspace shop");
        self.exit("touch, not found", "touch nothing --keyspace shop");
        self.json("transact", "'add sum' --keyspace shop");
        self.json("transact", "'get sum' --keyspace shop");
        self.exit("transact, a condition fails", "transact 'check sum --if-absent' --keyspace shop");
        self.exit("transact, a key is absent", "transact 'get nothing' --keyspace shop");
        self.error("add, no number", "add taken --keyspace shop");
        self.error("put, a condition in an lww keyspace", "put key value --if-absent");
        let lock = format!("lock taken --wait 0 --keyspace shop {} -- true", self.target);
        self.exit("lock, it is taken", &lock);
    }

    fn tables(&mut self, address: SocketAddr, folder: &Path) {
        let create = |attempt: Attempt| async move {
            let request = proto::CreateKeyspaceRequest {
                name: "Orders".into(),
                conflicts: "cas".into(),
                feed: true,
                history: true,
                table: SCHEMA.into(),
                ..Default::default()
            };
            attempt.cluster().create_keyspace(request).await
        };
        tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
            let client = Client::connect([address.to_string()]).await.expect("a node");
            client.call(Op::Write, create).await.expect("a table");
        });
        let items = folder.join("items");
        std::fs::write(&items, "pk,sk\na,9\n").expect("written");
        self.json("load", &format!("{items:?} --keyspace Orders"));
        for verb in ["get", "explain", "inspect record"] {
            self.json(verb, "a --sort 9 --keyspace Orders");
        }
        self.json("transact", "'get a --sort 9' --keyspace Orders");
        self.json("scan", "--keyspace Orders");
        self.json("watch", "--keyspace Orders --from start --until-mark");
        self.json("history show", "Orders");
    }

    fn collections(&mut self, folder: &Path) {
        let rows = folder.join("list");
        std::fs::write(&rows, r#"{"key":"list","type":"list","value":"\u0001\u0001a"}"#).expect("written");
        self.json("load", &format!("{rows:?} --keyspace shop"));
        for (verb, arguments) in
            [("get", "list"), ("scan", "list"), ("dump", ""), ("put", "list a --if-absent")]
        {
            self.json(verb, &format!("{arguments} --keyspace shop"));
        }
        self.exit("get, a collection", "get list --keyspace shop");
    }

    fn indexes(&mut self) {
        self.json("keyspace create", "indexed --ttl 1h");
        self.json("index create", "by_f --field f --keyspace indexed");
        KEYS.iter()
            .for_each(|key| drop(self.json("put", &format!(r#"{key} '{{"f":1}}' --keyspace indexed"#))));
        eventually(ENDS_WITHIN, || {
            let listed = self.json("index list", "--keyspace indexed");
            if listed["indexes"][0]["built"] == true { Ok(()) } else { Err(listed.to_string()) }
        });
        for arguments in ["", "--limit 1", "--count"] {
            self.json("query", &format!("by_f {arguments} --keyspace indexed"));
        }
        self.exit("query, no rows", "query by_f --eq 2 --keyspace indexed");
        self.error("index create, the name is taken", "index create by_f --field g --keyspace indexed");
        self.json("index drop", "by_f --keyspace indexed");
        self.error("index drop, no such index", "index drop by_f --keyspace indexed");
        self.error("query, no such index", "query by_f --keyspace indexed");
    }

    fn histories(&mut self, folder: &Path) {
        self.json("keyspace create", "kept --conflicts cas --ttl 1h --history");
        let rows = folder.join("kept");
        std::fs::write(&rows, r#"{"key":"list","type":"list","value":"\u0001\u0001a"}"#).expect("written");
        for _ in 0..2 {
            self.json("load", &format!("{rows:?} --keyspace kept"));
            for (key, value) in KEYS.iter().zip(["text", "0xff"]) {
                self.json("put", &format!("{key} {value} --keyspace kept"));
            }
        }
        let cursor = self.json("history show", "kept --cursors")["cursor"].take();
        self.json("history keep", "2d");
        self.json("keyspace show", "kept");
        self.json("keyspace list", "");
        self.json("keyspace update", "kept --history");
        self.error("history show, no history", "history show shop");
        self.error("history show, no such keyspace", "history show nothing");
        self.json("keyspace update", "kept --no-history");
        self.exit("history show, the history has ended", &format!("history show kept --from {cursor}"));
    }

    fn cluster_key(&mut self, folder: &Path) {
        let secrets = format!("{:?}", folder.join("secrets"));
        for verb in ["key init", "key rotate", "key show"] {
            self.json(verb, &secrets);
        }
        self.error("key init, there is a key", &format!("key init {secrets}"));
        self.error("any verb, the node is not trusted", &format!("status --ca-file {secrets}/ca.pem"));
    }

    fn bench(&mut self) {
        // Together these workloads have each kind of operation.
        for workload in ["mixed", "a", "e --rate 100000", "f", "churn"] {
            self.json(
                "bench",
                &format!("--workload {workload} --ops 200 --keys 4 --warmup 0 --value-bytes 1"),
            );
        }
    }

    fn backups(&mut self, dir: &Path) {
        self.json("keyspace create", "watched --feed");
        self.json("put", "key value --keyspace watched --ttl 1h");
        self.json("watch", "--keyspace watched --from start --until-mark");
        let place = format!("{:?} --keyspace watched", dir.join("backups"));
        self.exit("backup list, no backup", &format!("backup list {place}"));
        for verb in ["create", "list", "verify"] {
            self.json(&format!("backup {verb}"), &place);
        }
        self.json("backup restore", &format!("{place} --as restored"));
        self.exit("backup restore, the keyspace exists", &format!("backup restore {place}"));
        let ended = self.json("backup list", &place)["ended"].clone();
        self.json("backup prune", &format!("{place} --keep 1d"));
        self.exit("backup delete, the newest", &format!("backup delete {place} {ended}"));
        self.json("backup delete", &format!("{place} {ended} --newest"));
    }

    fn restores(&mut self) {
        self.json("keyspace create", "logged --conflicts cas --history");
        self.json("history restore", "logged --as earlier");
        self.error("history restore, the target exists", "history restore logged --as earlier");
        self.error("history restore, outside the window", "history restore logged --as other --at 1h");
    }

    /// The verbs that only show the state of a cluster.
    fn state(&mut self) {
        self.json("status", "--partitions");
        self.json("inspect layout", "--partitions");
        for verb in ["hints list", "history list", "workers", "transfers", "cluster plan"] {
            self.json(verb, "");
        }
        self.json("workers run", "scrub");
    }

    fn mocked(&mut self) {
        let mock = Mock::start(&["Put"]);
        self.ask(mock.address);
        self.state();
        self.json("top", "");
        self.json("scan", "* --limit 1");
        self.json("history restore", "");
        self.json("repair", "");
        for verb in ["join", "leave", "remove"] {
            self.json(&format!("cluster {verb}"), "*");
        }
        for verb in ["replace", "weight", "zone", "replicas"] {
            self.json(&format!("cluster {verb}"), "* 2");
        }
        self.json("cluster clear", "");
        self.json("cluster abort", "");
        for verb in ["add", "show", "remove", "token add", "token list"] {
            self.json(&format!("user {verb}"), "*");
        }
        for (verb, arguments) in
            [("list", ""), ("grant", "* --admin"), ("revoke", "* --admin"), ("token revoke", "* 0")]
        {
            self.json(&format!("user {verb}"), arguments);
        }
        self.json("whoami", "");
        self.exit("status, some keys can't be read or written", "status");
        self.exit("repair, some replicas can't be compared", "repair");
        self.exit("workers, no node answers", "workers");
        self.exit("put, the answer is lost", "put key value --blind");

        // `cluster commit` waits until no change is in progress.
        let mock = Mock::start(&["PlanResponse.change"]);
        self.ask(mock.address);
        self.json("cluster commit", "--version 1");
    }

    fn offline(&mut self, data: &Path) {
        self.target = format!("--data-dir={}", data.display());
        self.json("inspect layout", "--partitions");
        self.json("inspect record", "cart --keyspace carts");
        let partitions = KEYS.map(|key| {
            self.json("inspect preflist", key);
            self.json("inspect record", key)["partition"].as_u64().expect("a partition")
        });
        damage(data, partitions);
        for (key, partition) in KEYS.iter().zip(partitions) {
            self.json("inspect record", key);
            self.json("inspect partition", &partition.to_string());
        }
        self.exit("inspect record --data-dir, damaged", &format!("inspect record {}", KEYS[0]));
        self.exit("give-up, without --yes", &format!("give-up {}", KEYS[0]));
        self.json("give-up", "--all --yes");
        self.json("inspect quarantine", "");
        self.exit("give-up, a record is refused", "give-up --all --yes");
        self.exit("inspect quarantine, a record waits", "inspect quarantine");
    }
}

/// Damages the records of [`KEYS`] in the keyspace `default`, whose id is 1. Also stores damaged records of an unknown keyspace, and
/// damaged entries of the quarantine.
fn damage(data: &Path, partitions: [u64; 2]) {
    let keys = [Key::new(b"key".to_vec(), b"sort".to_vec()), Key::new(vec![0xff], vec![0xff])];
    let mut batch = Batch::new();
    for (key, partition) in keys.into_iter().zip(partitions) {
        let key = key.expect("a valid key");
        let partition = PartitionId(partition.try_into().expect("a partition"));
        let unknown = schema::record_key(partition, KeyspaceId(999), &key);
        batch.put(schema::record_key(partition, KeyspaceId(1), &key), b"damaged".to_vec());
        batch.put(schema::quarantine_key(&unknown), b"damaged".to_vec());
        batch.put(unknown, b"damaged".to_vec());
    }
    let storage = disk::open(&data.join("storage"), Default::default()).expect("opened");
    storage.write(&batch).and_then(|()| storage.sync()).expect("written");
}

/// The second answer of `status --watch`, which is the first one with rates.
fn watched_status() -> Value {
    let mock = Mock::start(&[]);
    let mut child = Command::new(BINARY)
        .args(["status", "--watch", "-o", "json", "--endpoints", &mock.address.to_string()])
        .env_clear()
        .stdout(Stdio::piped())
        .spawn()
        .expect("quoral starts");
    let line = BufReader::new(child.stdout.take().expect("piped")).lines().nth(1);
    child.kill().and_then(|()| child.wait()).expect("it ends");
    serde_json::from_str(&line.expect("two lines").expect("text")).expect("JSON")
}

#[test]
fn json_fields_and_exit_codes_stay() {
    let watched = std::thread::spawn(watched_status);
    let mut cluster = Cluster::start(1);
    let node = &mut cluster.nodes[0];
    let mut observer = Observer::default();
    observer.ask(node.client);
    // The fields of `config show` are the configuration keys, which have their own list.
    observer.json("config check", &format!("{:?}", node.config));
    observer.error("config check, a wrong file", &format!("config check {:?}", node.log));
    observer.keyspaces();
    observer.keys(&node.dir);
    observer.conditional_writes();
    observer.collections(&node.dir);
    observer.tables(node.client, &node.dir);
    observer.indexes();
    observer.histories(&node.dir);
    observer.cluster_key(&node.dir);
    observer.bench();
    observer.backups(&node.dir);
    observer.restores();
    observer.state();
    observer.json("inspect partition", "0");
    observer.exit("status, all is well", "status");
    observer.exit("hints wait, no hints", "hints wait");

    node.signal(Signal::TERM);
    let code = node.ended(ENDS_WITHIN).and_then(|status| status.code()).expect("the node stops");
    observer.exit_codes.insert(format!("serve, stopped by SIGTERM: {code}"));
    observer.error("put, no node runs", "put key value --blind");
    observer.offline(&node.data());
    observer.mocked();
    add_paths(&mut observer.fields, "status --watch ", &watched.join().expect("no panic"));

    assert_still_offered("json", &observer.fields);
    assert_still_offered("exit-codes", &observer.exit_codes);
}
