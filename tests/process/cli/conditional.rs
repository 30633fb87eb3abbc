//! The verbs for `cas` keyspaces, on a real node.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde_json::{Value, json};

use crate::cluster::{BINARY, Cluster, READY_WITHIN, cli, eventually, said, wait_for_end};

/// A node with the `cas` keyspace `shop`.
struct Shop(Cluster);

impl Shop {
    fn new() -> Shop {
        let shop = Shop(Cluster::start(1));
        shop.run(0, "keyspace create shop --conflicts cas");
        shop
    }

    /// Checks the exit code, and returns stdout and stderr.
    #[track_caller]
    fn run(&self, exit: i32, line: &str) -> String {
        let words = shlex::split(&format!("--keyspace shop {line}")).expect("a command line");
        let (output, _) = cli(&self.0.all_clients(), &words.iter().map(String::as_str).collect::<Vec<_>>());
        assert_eq!(output.status.code(), Some(exit), "{line}: {}", said(&output));
        said(&output).trim_end().to_owned()
    }

    fn json(&self, exit: i32, line: &str) -> Value {
        serde_json::from_str(&self.run(exit, &format!("{line} -o json"))).expect("JSON")
    }

    /// Runs a script under the lock `l`. Returns the holder, and the first line that the script prints.
    fn hold(&self, ttl: &str, script: &str) -> (Child, String) {
        let mut holder = Command::new(BINARY)
            .args(["--endpoints", &self.0.nodes[0].client.to_string(), "--keyspace", "shop"])
            .args(["lock", "l", "--ttl", ttl, "--wait", "60s", "--", "sh", "-c", script])
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("quoral starts");
        let line = BufReader::new(holder.stdout.take().expect("piped")).lines().next();
        (holder, line.expect("a line").expect("text"))
    }
}

/// Waits until the holder and the process `pid` have ended. Returns the holder's exit code.
fn both_end(mut holder: Child, pid: &str) -> Option<i32> {
    let status = wait_for_end(&mut holder, READY_WITHIN).expect("the holder ends");
    eventually(READY_WITHIN, || match std::fs::read_to_string(format!("/proc/{pid}/stat")) {
        Ok(stat) if !stat.contains(") Z ") => Err(format!("it still runs: {stat}")),
        _ => Ok(()),
    });
    status.code()
}

#[test]
fn a_get_can_touch_and_the_rows_of_a_key_are_counted_expired_and_deleted() {
    let shop = Shop::new();
    for sort in ["a1", "a2", "b1"] {
        shop.run(0, &format!("put k {sort} --sort {sort}"));
    }
    let stored = |sort: &str| shop.json(0, &format!("get k --sort {sort}"))["siblings"].take();
    assert_eq!(shop.run(0, "touch k --all-sorts --prefix a --ttl 1h"), "2");
    assert!(stored("a2")[0]["expires_at_ms"].is_u64() && stored("b1")[0]["expires_at_ms"].is_null());
    assert_eq!(shop.run(0, "get k --sort b1 --touch 1h"), "b1");
    assert!(stored("b1")[0]["expires_at_ms"].is_u64());
    let touched = shop.json(0, "get k --sort b1 --touch 2h");
    assert_eq!(touched, json!({"key": "k", "sort": "b1", "found": true, "siblings": stored("b1")}));
    shop.run(3, "get k --touch 1h");
    for line in [
        "del k --prefix a",
        "del k --prefix a --sort a1",
        "del k --all-sorts --sort a1",
        "del k --all-sorts --if-value a1",
        "del k --all-sorts --w all",
        "del '' --all-sorts",
        "touch k --all-sorts",
        "get k --touch 0s",
    ] {
        shop.run(2, line);
    }
    assert_eq!(shop.run(0, "scan k --count --start a2"), "2");
    assert_eq!(shop.json(0, "del aw== --all-sorts --prefix YQ== --b64"), json!({"count": 2}));
    assert_eq!(shop.json(0, "scan --count"), json!({"count": 1}));
}

#[test]
fn a_failed_condition_exits_4_and_shows_what_is_there() {
    let shop = Shop::new();
    assert_eq!(shop.run(0, "put k 'a\x1b[2J' --if-absent"), "");
    let stamp = shop.run(0, "get k --stamp");
    let shown = format!("quoral: k: not applied: the value is \"a\\x1b[2J\", with timestamp {stamp}");
    for line in ["put k b --if-absent", "del k --if-value b", "touch k --ttl 1h --if-stamp 1"] {
        assert_eq!(shop.run(4, line), shown);
        let current = json!({"value": "a\x1b[2J", "stamp": stamp});
        assert_eq!(shop.json(4, line), json!({"key": "k", "sort": "", "applied": false, "current": current}));
    }
    let written = shop.json(0, &format!("put k -1 --ttl 1h --if-stamp {stamp}"));
    let stored = || shop.json(0, "get k")["siblings"][0].take();
    assert_eq!(written["stamp"], stored()["stamp"]);
    let expiry = stored()["expires_at_ms"].as_u64().expect("an expiry");
    shop.run(0, "put k -1 --if-value -1 --keep-ttl");
    assert_eq!(stored()["expires_at_ms"], expiry);
    shop.run(2, "put k -1 --keep-ttl");
    shop.run(0, "touch k --ttl 2h");
    assert!(stored()["expires_at_ms"].as_u64() > Some(expiry + 3_000_000));
    shop.run(0, "del k --if-value -1");
    assert!(shop.run(4, "touch k --ttl 1h").ends_with("the key has no value"));

    assert_eq!(shop.run(0, "add n"), "1");
    assert_eq!(shop.run(0, "add n -3 --min -2 --max -2"), "-2");
    assert!(shop.run(4, "add n -1 --min -2").ends_with("the number is -2"));
    for _ in 0..2 {
        assert_eq!(shop.json(0, &format!("add n 7 --request-id {}", "ab".repeat(16)))["number"], 5);
    }
}

#[test]
fn bad_input_is_named_and_changes_nothing() {
    let shop = Shop::new();
    shop.run(0, "put text hello");
    shop.run(0, "put n 1");
    let before = shop.run(0, "scan -o json");
    for (line, cause) in [
        ("add text", "not a whole decimal number"),
        ("add n 9223372036854775807", "overflow"),
        ("add n 1.5", "must be a whole number"),
        ("add n --min 2 --max 1", "min"),
        ("add n --ttl 0", "at least 1ms"),
        ("touch n", "ttl"),
        ("put n 2 --if-absent --if-value 1", "cannot be used with"),
        ("put n 2 --if-value 1 --blind", "cannot be used with"),
        ("put n 2 --if-stamp ''", "must be a whole number"),
        ("del n --if-value 1 --sloppy", "sloppy"),
        ("put n 2 --if-absent --keyspace default", "--conflicts cas"),
        ("lock l --keyspace default -- true", "--conflicts cas"),
        ("lock l --ttl 5ms -- true", "at least 100ms"),
        ("lock l", "COMMAND"),
    ] {
        let message = shop.run(2, line);
        assert!(message.contains(cause), "{line}: {message}");
    }
    assert_eq!(shop.run(0, "scan -o json"), before);
    shop.run(3, "get n --keyspace default");
}

#[test]
fn load_dump_and_bench_take_a_cas_keyspace() {
    let shop = Shop::new();
    let file = shop.0.dir.path().join("rows");
    std::fs::write(&file, "key,value\na,old\nb,41\na,new\n").expect("written");
    shop.run(0, &format!("load {file:?}"));
    assert_eq!(shop.run(0, "add b"), "42");
    shop.run(0, "bench --workload a --ops 50 --keys 4 --warmup 0");
    let dump = shop.run(0, "dump");
    let rows = dump.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let mut values: Vec<String> = rows.map(|row| row["value"].to_string()).collect();
    values.sort();
    assert_eq!(values, ["\"42\"", "\"new\""]);
}

#[test]
fn lock_passes_on_the_token_the_exit_code_and_signals() {
    let shop = Shop::new();
    let token =
        || shop.run(42, "lock l --wait 0 -- sh -c 'echo $QUORAL_FENCING_TOKEN; exit 42'").parse::<u64>();
    let first = token().expect("a number");
    assert!(token().expect("a number") > first);
    shop.run(128 + 9, "lock l --wait 0 -- sh -c 'kill -9 $$'");
    shop.run(127, "lock l --wait 0 -- no-such-program");
    // A node refuses variables that look like misspelt settings.
    shop.run(0, &format!("lock l --wait 0 -- {BINARY:?} config check {:?}", shop.0.nodes[0].config));

    let (holder, step) = shop.hold("1h", "trap 'exit 9' TERM; sleep 300 & echo $!; wait");
    let refusal = shop.run(4, "lock l --wait 0 -- true");
    assert!(refusal.contains(&format!(":{}:", holder.id())), "{refusal}");
    kill_process(Pid::from_child(&holder), Signal::TERM).expect("it runs");
    assert_eq!(both_end(holder, &step), Some(9));
    shop.run(3, "get l");
}

/// A process whose session began outside its namespace, or with init, has the session 0.
#[test]
fn lock_works_in_a_session_without_a_leader() {
    let shop = Shop::new();
    let in_namespace = || {
        let mut unshare = Command::new("unshare");
        unshare.args(["--map-root-user", "--pid", "--fork", "--mount-proc"]);
        unshare
    };
    if !in_namespace().arg("true").output().is_ok_and(|output| output.status.success()) {
        let _ =
            writeln!(std::io::stderr(), "SKIPPED: a lock in a namespace, which this machine does not allow");
        return;
    }
    let output = in_namespace()
        .args([BINARY, "--endpoints", &shop.0.nodes[0].client.to_string(), "--keyspace", "shop"])
        .args(["lock", "l", "--", "sh", "-c", "setsid sleep 300 & exit 7"])
        .output()
        .expect("quoral starts");
    assert_eq!(output.status.code(), Some(7), "{}", said(&output));
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_command_does_not_outlive_its_lock() {
    let shop = Shop::new();
    // This step ignores SIGTERM, and has left its parent and its process group before its id is printed.
    let daemon = "trap '' TERM; echo $(setsid sh -c 'echo $$; exec sleep 300 >&-' &)";
    for kill in [kill_process, kill_process_group] {
        let (holder, step) = shop.hold("3s", &format!("{daemon}; sleep 300"));
        kill(Pid::from_child(&holder), Signal::KILL).expect("it runs");
        both_end(holder, &step);
        shop.run(0, "del l");
    }

    let (holder, step) = shop.hold("3s", &format!("{daemon}; sleep 300"));
    shop.run(0, "del l");
    assert_eq!(both_end(holder, &step), Some(6));

    let (holder, step) = shop.hold("1h", &format!("{daemon}; kill -9 $PPID; sleep 300"));
    assert_eq!(both_end(holder, &step), Some(128 + 9));

    let (holder, step) = shop.hold("3s", &format!("{daemon}; sleep 300"));
    kill_process(Pid::from_child(&holder), Signal::STOP).expect("it runs");
    eventually(READY_WITHIN, || {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", step.trim())).expect("it exists");
        if stat.contains(") T ") { Ok(()) } else { Err(stat) }
    });
    shop.run(0, "lock l -- true");
    kill_process(Pid::from_child(&holder), Signal::CONT).expect("it exists");
    assert_eq!(both_end(holder, &step), Some(6));
}

#[test]
fn the_lock_is_held_until_the_steps_that_a_command_leaves_behind_have_shut_down() {
    let shop = Shop::new();
    let dir = tempfile::tempdir().expect("a directory");
    let log = dir.path().join("log");
    // The shutdown of this step lasts until the test removes its log.
    let shutdown = format!("touch {log:?}; while [ -e {log:?} ]; do sleep 0.05; done; exit");
    let step = format!("trap '{shutdown}' TERM; echo $$; while :; do sleep 0.05; done");
    let (holder, step) =
        shop.hold("1h", &format!("setsid sh -c {} & exit 7", shlex::try_quote(&step).expect("text")));
    eventually(READY_WITHIN, || std::fs::metadata(&log).map(drop).map_err(|error| error.to_string()));
    shop.run(4, "lock l --wait 0 -- true");
    std::fs::remove_file(&log).expect("it exists");
    assert_eq!(both_end(holder, &step), Some(7));

    let (holder, step) = shop.hold("1h", &format!("(sleep 1.5; touch {log:?}) & echo $!"));
    assert_eq!(both_end(holder, &step), Some(0));
    assert!(log.exists(), "a step that is no daemon was not left to end");
    shop.run(3, "get l");
}

#[test]
fn bench_lets_each_session_of_churn_die() {
    let shop = Shop::new();
    for keyspace in ["default", "shop"] {
        let run = |line: &str| {
            let words: Vec<&str> = line.split(' ').chain(["--keyspace", keyspace]).collect();
            let (output, _) = cli(&shop.0.all_clients(), &words);
            assert!(output.status.success(), "{line}: {}", said(&output));
            let values = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
            values.collect::<Result<Vec<Value>, _>>().expect("JSON")
        };
        let rows = || run("dump").into_iter().filter(|row| row["key"].is_string()).collect::<Vec<Value>>();
        let bench = "bench --workload churn --ttl 1h --ops 60 --concurrency 4 --warmup 0 -o json";
        run(bench);
        assert!(rows().is_empty(), "the cleanup has left rows in {keyspace}");

        let report = run(&format!("{bench} --keep")).remove(0);
        assert_eq!((&report["ops"], &report["ttl_ms"]), (&json!(60), &json!(3_600_000)), "{report}");
        let [inserts, renewals, deletes] = ["insert", "renew", "delete"]
            .map(|name| report["latency_us"][name]["count"].as_u64().expect("a count"));
        assert!(inserts > deletes && deletes > 0 && renewals > 0, "{report}");
        let left = rows();
        assert_eq!(left.len() as u64, inserts - deletes, "no request has taken a deleted session");
        assert!(left.iter().all(|row| row["expires_at_ms"].is_u64()), "{left:?}");
    }
}
