//! `quoral history show`, `list` and `keep`, and the histories in `keyspace` and `status`.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};

use quoral::clock::{Clock as _, SystemClock};
use quoral::proto::HistoryPosition;
use quoral::wire::history_cursor;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::dropped::faketime;
use super::{objects, started};
use crate::cluster::{BINARY, Cluster, READY_WITHIN, cli, eventually, in_one_line, said, wait_for_end};
use crate::feed::quoral;

/// The cursor in the last note of a command.
fn cursor_in(text: &str) -> String {
    let (_, rest) = text.rsplit_once("go on with --from ").unwrap_or_else(|| panic!("no cursor: {text}"));
    rest.trim_end().to_owned()
}

/// The lines of changes, without their times.
fn changes(text: &str) -> Vec<&str> {
    text.lines().filter_map(|line| Some(line.split_once("Z\t")?.1)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_write_is_shown_at_once_with_both_values() {
    let (cluster, _client, shop) = started(1).await;
    let run = |command: &str| quoral(&cluster, 0, command);
    for value in [&b"\x1b[2J"[..], b"two\twords", b"\xff"] {
        shop.put("a", value).await.expect("a put");
    }
    shop.delete("a").await.expect("a delete");
    let text = run("history show shop");
    let expected = [
        "put\ta\t\t\\(absent)\t\\x1b[2J",
        "put\ta\t\t\\x1b[2J\ttwo\\twords",
        "put\ta\t\ttwo\\twords\t\\xff",
        "del\ta\t\t\\xff\t\\(absent)",
    ];
    assert_eq!(changes(&text), expected);

    run("put --keyspace shop b --sort row 1 --ttl 1h");
    let later = run(&format!("history show shop --from {}", cursor_in(&text)));
    let [put] = changes(&later)[..] else { panic!("{later}") };
    assert!(put.starts_with("put\tb\trow\t\\(absent)\t1\\(expires "), "{put}");
    assert_eq!(changes(&run("history show shop b --from 10m")), [put]);
    assert_eq!(changes(&run("history show shop YQ== --b64")), expected);
    for nothing in ["--from now", "c"] {
        assert_eq!(changes(&run(&format!("history show shop {nothing}"))), [""; 0]);
    }
    assert!(run("history show shop --from 30d").contains("the history begins at"));

    let lines = objects(&run("history show shop a --cursors -o json"));
    assert!(lines[0]["cursor"].is_string() && lines[lines.len() - 1]["cursor"].is_string(), "{lines:?}");
    let of_changes = Vec::from_iter(lines.iter().filter(|line| line["key"] == "a"));
    let [_, _, third, deleted] = of_changes[..] else { panic!("{lines:?}") };
    assert_eq!((&third["old"]["value"], &third["new"]["value_b64"]), (&json!("two\twords"), &json!("/w==")));
    assert_eq!((&deleted["old"], &deleted["new"]), (&third["new"], &Value::Null));
    assert!(third["sequence_number"].as_str() < deleted["sequence_number"].as_str());
    assert!(deleted["origin"] == "client" && deleted["stamp"].is_string() && deleted["time_ms"].is_u64());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cursors_neither_lose_nor_repeat_a_change_of_any_shard() {
    let (cluster, _client, shop) = started(1).await;
    for number in 0..36 {
        shop.put(format!("k{}", number % 12), number.to_string()).await.expect("a put");
    }
    let mut values: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut from = "start".to_owned();
    for count in [7, 7, 7, 7, 7, 1, 0] {
        let text = quoral(&cluster, 0, &format!("history show shop --limit 7 --from {from}"));
        assert_eq!(changes(&text).len(), count, "{text}");
        for line in changes(&text) {
            let fields = Vec::from_iter(line.split('\t'));
            values.entry(fields[1].into()).or_default().push(fields[4].into());
        }
        from = cursor_in(&text);
    }
    let of_key = |key: u32| (format!("k{key}"), [key, key + 12, key + 24].map(|n| n.to_string()).into());
    assert_eq!(values, BTreeMap::from_iter((0..12).map(of_key)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_lead_to_the_next_step() {
    let (cluster, _client, shop) = started(1).await;
    let fails = |exit, command: &str, part: &str| {
        let text = quoral(&cluster, exit, command);
        assert!(text.contains(part) && !text.contains("go on with"), "{command}: {text}");
    };
    quoral(&cluster, 0, "keyspace create plain --conflicts cas");
    fails(2, "history show plain", "quoral keyspace update plain --history");
    fails(2, "history show default", "only a `cas` keyspace");
    fails(3, "history show absent", "no keyspace");
    fails(2, "history show @history-1", "keyspace");
    fails(2, "keyspace update default --history", "needs a `cas` keyspace");
    fails(2, "keyspace update plain --history --shards 3", "power of two");
    fails(2, "keyspace update plain --shards 2", "--history");
    fails(2, "keyspace update shop --history --shards 2", "has 4 until it ends");
    fails(2, "keyspace update shop --history --no-history", "--no-history");
    fails(2, "history keep 59m", "from 1h to 35d");
    fails(2, "history keep 36d", "from 1h to 35d");
    fails(2, "history keep 1h --keyspace shop", "all keyspaces have the same window");
    fails(2, "--keyspace shop history show a", "the first argument");

    shop.put("a", "1").await.expect("a put");
    let cursor = cursor_in(&quoral(&cluster, 0, "history show shop"));
    for bad in ["", "yesterday", "600", "2027-01-05T14:02:59", &cursor[..cursor.len() - 1]] {
        fails(2, &format!("history show shop --from={bad}"), "must be start, now, a time");
    }
    fails(2, "history show shop --from 2999-01-01T00:00:00Z", "check the time zone");
    fails(
        2,
        "history restore shop --as x --at \u{feff}2020-01-01T00:00:00Z\r",
        "can be restored to a time from",
    );
    let of_key = cursor_in(&quoral(&cluster, 0, "history show shop a"));
    fails(2, &format!("history show shop --from {of_key}"), "the cursor of one key");
    // Some of these keys are in the shard of `a`.
    for key in 0..8 {
        fails(2, &format!("history show shop {key} --from {of_key}"), "only with that same key");
    }
    quoral(&cluster, 0, &format!("history show shop a --from {of_key}"));
    fails(2, &format!("history show plain --from {cursor}"), "another keyspace");
    let changed = |change: fn(HistoryPosition) -> HistoryPosition| {
        let positions = history_cursor::read(&cursor).expect("a cursor").positions.into_iter().map(change);
        format!("history show shop --from {}", history_cursor::write(&Vec::from_iter(positions), b""))
    };
    fails(2, &changed(|at| HistoryPosition { page: at.page + 9, ..at }), "beyond the end");
    fails(2, &changed(|at| HistoryPosition { created_ms: at.created_ms - 1, ..at }), "in another cluster");
    quoral(&cluster, 0, &changed(|at| HistoryPosition { created_ms: 0, ..at }));
    // The first map began no log. So this one looks as if it was dropped.
    fails(8, &changed(|at| HistoryPosition { log: 1, ..at }), "no longer has");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_history_outlives_its_keyspace_and_tells_a_consumer_of_its_end() {
    let (cluster, _client, shop) = started(1).await;
    let run = |command: &str| quoral(&cluster, 0, command);
    let cursor = cursor_in(&run("history show shop"));
    shop.put("a", "1").await.expect("a put");
    assert!(quoral(&cluster, 2, "history keep 1h").contains("add --yes to confirm"));
    run("history keep 2h --yes");
    assert!(run("history keep 3d").contains("of all keyspaces are kept for 3d; the window was 2h"));
    if let Some(library) = faketime() {
        // The clock of this command is behind, so a recent time is in its future.
        let mut command = Command::new(BINARY);
        command.args(["history", "show", "shop", "--from", &SystemClock::default().wall().utc()]).env_clear();
        command.envs([("LD_PRELOAD", library.as_str()), ("FAKETIME", "-5h"), ("QUORAL_KEYSPACE", "other")]);
        command.env("QUORAL_ENDPOINTS", cluster.nodes[0].client.to_string()).env("QUORAL_TIMEOUT", "15s");
        let output = command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1").output().expect("quoral runs");
        assert!(output.status.success(), "{}", said(&output));
    }
    let listed = objects(&run("history list -o json")).remove(0);
    let history = &listed["histories"][0];
    assert_eq!((&listed["window_ms"], &history["state"]), (&json!(259_200_000), &json!("open")));
    assert_eq!(objects(&run("keyspace show shop -o json"))[0]["history"]["uses"], json!(["history"]));
    assert!(run("status").contains("histories keep changes for 3d"));
    for command in ["keyspace list", "status --wide", "status -o json", "history list"] {
        assert!(!run(command).contains("@history"), "{command}");
    }

    assert!(run("history restore shop --as copy").contains("there is no history of copy yet"));
    assert!(run("keyspace drop shop --yes").contains("frees no space yet"));
    let shows_the_end = |options: &str| {
        let text = quoral(&cluster, 8, &format!("history show shop {options}"));
        assert!(changes(&text).len() == 1 && text.contains("the history ends here"), "{text}");
        assert!(!text.contains("go on with"), "{text}");
    };
    shows_the_end("--from start");
    shows_the_end("--limit 1");

    let start = history["start_cursor"].as_str().expect("a cursor");
    run("keyspace create shop --conflicts cas");
    let text = quoral(&cluster, 2, "history show shop");
    assert!(text.contains("keyspace update shop --history") && text.contains(start), "{text}");
    run("keyspace update shop --history --shards 2");
    for command in ["history list", "history show shop --from 10m"] {
        let text = run(command);
        assert!(changes(&text).is_empty() && text.contains(&format!("show shop --from {start}")), "{text}");
    }
    for from in [cursor.clone(), format!("{cursor} --follow"), start.into(), format!("{start} a")] {
        shows_the_end(&format!("--from {from}"));
    }
    assert!(!run("keyspace update shop --no-history").contains("HISTORY"));
}

/// `history show --follow`. It would outlive its cluster, so it is killed when it is dropped.
struct Following {
    child: Child,
    lines: Receiver<String>,
}

impl Following {
    fn start(cluster: &Cluster) -> Following {
        // `history show` asks the first node for the addresses of the others. A new node can be ready before it knows all addresses.
        eventually(READY_WITHIN, || {
            let status = said(&cli(&cluster.clients(&[0]), &["status", "-o", "json"]).0);
            let knows_all = cluster.all_clients().iter().all(|at| status.contains(&format!("\"{at}\"")));
            if knows_all { Ok(()) } else { Err(status) }
        });
        let mut child = Command::new(BINARY)
            .args(["history", "show", "shop", "--follow", "--timeout", "30s", "--endpoints"])
            .arg(cluster.nodes[0].client.to_string())
            .env_clear()
            .stdout(Stdio::piped())
            .spawn()
            .expect("quoral starts");
        let printed = BufReader::new(child.stdout.take().expect("a pipe")).lines();
        let (sender, lines) = channel();
        std::thread::spawn(move || printed.map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Following { child, lines }
    }

    fn next_change(&mut self) -> String {
        changes(&self.lines.recv_timeout(READY_WITHIN).expect("a line")).concat()
    }
}

impl Drop for Following {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "CI runs it: ./check tests"]
async fn a_follower_outlasts_its_node_and_an_enabling_names_it() {
    let (mut cluster, _client, shop) = started(3).await;
    quoral(&cluster, 0, "keyspace create late --conflicts cas");
    shop.put("a", "1").await.expect("a put");
    let mut following = Following::start(&cluster);
    assert_eq!(following.next_change(), "put\ta\t\t\\(absent)\t1");
    cluster.nodes[0].kill();
    shop.put("a", "2").await.expect("a put");
    assert_eq!(following.next_change(), "put\ta\t\t1\t2");
    kill_process(Pid::from_child(&following.child), Signal::INT).expect("it runs");
    assert!(wait_for_end(&mut following.child, READY_WITHIN).expect("it ends").success());

    assert!(quoral(&cluster, 0, "keyspace update late --history").contains("enabling"));
    let shows = |cluster: &Cluster, command: &str, part: &str| {
        eventually(READY_WITHIN, || {
            let text = in_one_line(&quoral(cluster, 0, command));
            if text.contains(part) { Ok(()) } else { Err(text) }
        });
    };
    let name = &cluster.nodes[0].name;
    shows(&cluster, "status", &format!("the history of late is being switched on, and waits for {name}"));
    assert!(quoral(&cluster, 2, "history restore late --as x").contains("still being switched on"));
    cluster.nodes[0].start();
    cluster.wait_ready();
    shows(&cluster, "history list", "late open");
}
