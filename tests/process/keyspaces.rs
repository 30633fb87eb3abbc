//! Keyspaces that are changed, dropped and created again by the command line, on real disks.

use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;

use crate::client;
use crate::cluster::{BINARY, Cluster, cli, eventually, said, wait_for_end};

fn code(at: &[SocketAddr], arguments: &[&str]) -> (i32, String) {
    let (output, _) = cli(at, arguments);
    (output.status.code().expect("not killed"), said(&output))
}

fn json(at: SocketAddr, arguments: &[&str]) -> Value {
    let (output, _) = cli(&[at], &[arguments, &["-o", "json"]].concat());
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("no JSON: {}", said(&output)))
}

/// Starts a command of `quoral`, and does not wait for it.
fn begin(at: SocketAddr, arguments: &[&str]) -> Child {
    Command::new(BINARY)
        .args(["--endpoints", &at.to_string()])
        .args(arguments)
        .env_clear()
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("quoral starts")
}

fn exit_code(child: &mut Child) -> i32 {
    let status = wait_for_end(child, Duration::from_secs(20)).expect("it ends");
    status.code().expect("not killed")
}

/// F23: two clients create one name at the same time, one of them through a node that is cut off. One
/// succeeds, and the other gets an error.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f23_of_two_creations_at_once_one_wins() {
    let mut cluster = Cluster::start(3);
    let clients = cluster.all_clients();
    client::wait_for_all(&clients, 3).await;
    // A stopped node accepts connections and does not answer, as if it was cut off. When it continues, it
    // still has the old cluster map.
    cluster.nodes[2].signal(Signal::STOP);
    let mut late = begin(clients[2], &["keyspace", "create", "carts", "--conflicts", "siblings"]);
    // This request must be sent before the other one is answered. The test can't see that, so it waits.
    std::thread::sleep(Duration::from_millis(300));
    let (first, told) = code(&clients[..1], &["keyspace", "create", "carts"]);
    assert_eq!(first, 0, "{told}");
    cluster.nodes[2].signal(Signal::CONT);
    // On a slow machine the node may be stopped for longer than a client waits for a sign of life. Then the client can't
    // know the outcome, and exits with 6.
    let late = exit_code(&mut late);
    assert!([4, 6].contains(&late), "{late}");
    for at in &clients {
        eventually(Duration::from_secs(10), || {
            let shown = json(*at, &["keyspace", "show", "carts"]);
            if shown["conflicts"] == "lww" { Ok(()) } else { Err(format!("{at}: {shown}")) }
        });
    }
    // Many clients create one name at once through all nodes. One succeeds, and each of the others gets an
    // error.
    for round in 0..3 {
        let name = format!("race{round}");
        let create = ["keyspace", "create", name.as_str()];
        let mut racers: Vec<Child> = (0..6).map(|at| begin(clients[at % 3], &create)).collect();
        let mut codes: Vec<i32> = racers.iter_mut().map(exit_code).collect();
        codes.sort_unstable();
        assert_eq!(codes, [0, 4, 4, 4, 4, 4]);
    }
    cluster.check();
}

#[test]
fn a_keyspace_is_changed_and_dropped_by_the_command_line() {
    let mut cluster = Cluster::start(3);
    let at = cluster.nodes[0].client;
    let said_with = |arguments: &[&str], wanted: i32| {
        let (code, text) = code(&[at], arguments);
        assert_eq!(code, wanted, "{arguments:?}: {text}");
        text
    };
    said_with(&["keyspace", "create", "carts", "--ttl", "1h"], 0);
    let made = json(at, &["keyspace", "show", "carts"]);
    let update = ["keyspace", "update", "carts", "--r", "1", "--w", "3", "--sloppy", "true", "--ttl", "none"];
    let changed = json(at, &update);
    assert_eq!(changed["id"], made["id"]);
    assert_eq!(
        (&changed["r"], &changed["w"], &changed["n"], &changed["sloppy"], &changed["ttl_ms"]),
        (&1.into(), &3.into(), &3.into(), &true.into(), &Value::Null)
    );
    said_with(&["keyspace", "update", "default", "--r", "3"], 0);
    // An error names the field, the limit and the value. Nothing is changed.
    for (arguments, parts) in [
        (&["keyspace", "update", "carts", "--r", "4"][..], &["r", "4", "3"][..]),
        (&["keyspace", "update", "carts", "--w", "70000"], &["w", "70000", "15"]),
        (&["keyspace", "update", "carts"], &["--r"]),
        (&["keyspace", "update", "carts", "--ttl", "0s"], &["ttl", "1ms"]),
        (&["keyspace", "update", "a/b", "--r", "1"], &["name", "a/b"]),
        (&["keyspace", "drop", "default", "--yes"], &["name", "default"]),
        (&["keyspace", "drop", "carts"], &["carts", "--yes"]),
    ] {
        let text = said_with(arguments, 2);
        assert!(parts.iter().all(|part| text.contains(part)), "{arguments:?}: {text}");
    }
    assert_eq!(json(at, &["keyspace", "show", "carts"]), changed);
    // Exit code 3 means that there is no such keyspace, and 4 that another change was faster.
    let missing = said_with(&["keyspace", "update", "none", "--r", "1"], 3);
    assert!(missing.contains("none"), "{missing}");
    said_with(&["keyspace", "drop", "none"], 3);
    let version = json(at, &["keyspace", "list"])["map_version"].as_u64().expect("a number");
    let now = version.to_string();
    let before = (version - 1).to_string();
    let late = said_with(&["keyspace", "update", "carts", "--r", "2", "--if-version", &before], 4);
    assert!(late.contains(&now) && late.contains(&before), "{late}");
    said_with(&["keyspace", "drop", "carts", "--if-version", &before, "--yes"], 4);
    said_with(&["keyspace", "update", "carts", "--r", "2", "--if-version", &now], 0);
    let dropped = json(at, &["keyspace", "drop", "carts", "--yes"]);
    assert_eq!((&dropped["dropped"]["id"], &dropped["map_version"]), (&made["id"], &(version + 2).into()));
    said_with(&["keyspace", "show", "carts"], 3);
    let text = said_with(&["get", "k", "--keyspace", "carts"], 1);
    assert!(text.contains("there is no keyspace \"carts\""), "{text}");
    said_with(&["keyspace", "create", "carts"], 0);
    assert!(json(at, &["keyspace", "show", "carts"])["id"].as_u64() > made["id"].as_u64());
    cluster.check();
}
