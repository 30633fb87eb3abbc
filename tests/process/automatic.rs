//! With `cluster.automatic`, nodes join, leave, get their zones and are replaced without an operator.

use std::net::SocketAddr;
use std::time::Duration;

use super::cluster::{Cluster, Node, cli, eventually, free_ports, http_get, run, said};
use super::members::json;

const WITHIN: Duration = Duration::from_secs(120);

fn automatic_in(zone: &str) -> String {
    format!("[cluster]\nautomatic = true\ngather_ms = 500\nzones = [\"\", \"{zone}\"]\n")
}

/// Waits until the members have these zones, in the order of their ids, and nothing is staged or moves.
fn wait_for_zones(at: &[SocketAddr], wanted: &[&str]) {
    eventually(WITHIN, || {
        let (output, _) = cli(at, &["status", "-o", "json"]);
        let status: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let zones = status["nodes"].as_array().into_iter().flatten().map(|node| &node["zone"]);
        let is_settled = status["change"].is_null() && status["staged"] == 0;
        if is_settled && zones.eq(wanted) { Ok(()) } else { Err(said(&output)) }
    });
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_node_joins_leaves_and_returns_by_itself() {
    let mut cluster = Cluster::made(3);
    let bootstrap = cluster.bootstrap();
    for (node, zone) in cluster.nodes.iter().zip(["a", "b", "c"]) {
        node.configure(&automatic_in(zone), &bootstrap);
    }
    cluster.start_all();
    let at = cluster.clients(&[0]);
    assert!(cli(&at, &["put", "greeting", "hello"]).0.status.success());
    wait_for_zones(&at, &["a", "b", "c"]);

    let held = json(&at, &["cluster", "hold", "1h"]);
    assert!(held["automatic"].as_str().is_some_and(|text| text.contains("on hold")), "{held}");
    let mut fourth = Node::new(cluster.dir.path().join("n4"), "n4", "00000000000000a4", free_ports(3));
    let join = format!("join = [\"{}\"]\n", cluster.nodes[0].peer);
    fourth.configure(&automatic_in("d"), &join);
    fourth.start();
    super::members::wait_until_staged(&at, "n4");
    assert!(said(&cli(&at, &["transfers"]).0).contains("No change has begun yet"));
    json(&at, &["cluster", "hold", "0"]);
    wait_for_zones(&at, &["a", "b", "c", "d"]);
    fourth.wait_ready();

    let leave =
        |node: &Node| run(&["--endpoints", &node.client.to_string(), "cluster", "leave", "--self"], WITHIN).0;
    let left = leave(&fourth);
    assert!(left.status.success(), "{}", said(&left));
    wait_for_zones(&at, &["a", "b", "c"]);
    let refused = leave(&cluster.nodes[2]);
    assert!(said(&refused).contains("2 would stay") && !refused.status.success(), "{}", said(&refused));

    fourth.kill();
    fourth.configure(&automatic_in("e"), &format!("{join}re{join}"));
    fourth.start();
    wait_for_zones(&at, &["a", "b", "c", "e"]);
    assert!(!fourth.data().join("storage.damaged").exists(), "it had handed everything over");
    let (got, _) = cli(&at, &["get", "greeting", "--r", "3"]);
    assert!(said(&got).contains("hello"), "{}", said(&got));
    assert!(cluster.nodes.iter().any(|node| node.log_text().contains("commit: n4 is staged to leave")));
    cluster.check();
}

fn automatic_line(at: &[SocketAddr]) -> String {
    let status: serde_json::Value =
        serde_json::from_slice(&cli(at, &["status", "-o", "json"]).0.stdout).unwrap_or_default();
    status["automatic"].as_str().unwrap_or_default().to_owned()
}

fn wait_until_it_says(at: &[SocketAddr], wanted: &str) {
    eventually(WITHIN, || {
        Some(automatic_line(at)).filter(|line| line.contains(wanted)).ok_or_else(|| automatic_line(at))
    });
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_dead_node_gets_its_hook_is_removed_and_joins_again() {
    let mut cluster = Cluster::made(4);
    let called = cluster.dir.path().join("called");
    let hook = format!("echo $DEAD_NODE > {}; echo no machine is free >&2; false", called.display());
    let peers = Vec::from_iter(cluster.nodes.iter().map(|node| node.peer.to_string()));
    let bootstrap = format!("{}rejoin = {peers:?}\n", cluster.bootstrap());
    for (node, zone) in cluster.nodes.iter().zip(["a", "b", "c", "d"]) {
        let settings = format!(
            "{}dead_after_ms = \"5s\"\nrefill_hook = {:?}\n",
            automatic_in(zone),
            ["sh", "-c", &hook]
        );
        node.configure(&settings, &bootstrap);
    }
    cluster.start_all();
    let at = cluster.clients(&[0]);
    assert!(cli(&at, &["put", "greeting", "hello"]).0.status.success());
    wait_for_zones(&at, &["a", "b", "c", "d"]);

    json(&at, &["cluster", "hold", "1h"]);
    cluster.nodes[3].kill();
    wait_until_it_says(&at, "remove no dead node for now: there is a hold");
    let has_metric = |node: &Node| {
        http_get(node.http, "/metrics")
            .is_ok_and(|(_, text)| text.contains("quoral_automatic_waits{rule=\"person\"} 1"))
    };
    eventually(WITHIN, || cluster.nodes.iter().any(has_metric).then_some(()).ok_or("no metric".into()));
    json(&at, &["cluster", "hold", "0"]);
    wait_for_zones(&at, &["a", "b", "c"]);
    wait_until_it_says(&at, "no machine is free");
    assert_eq!(std::fs::read_to_string(called).expect("the hook has run").trim(), "n4");
    assert!(cluster.nodes.iter().any(|node| node.log_text().contains("commit: the dead node n4 is removed")));

    // Its directory still says that it is a member.
    cluster.nodes[3].start();
    wait_for_zones(&at, &["a", "b", "c", "d"]);
    assert_eq!(
        automatic_line(&at),
        "the nodes have decided to remove n4, and leave any other dead node alone for 23 h"
    );
    let (got, _) = cli(&at, &["get", "greeting", "--r", "3"]);
    assert!(said(&got).contains("hello"), "{}", said(&got));
    cluster.check();
}
