//! With `cluster.automatic`, nodes join, leave and get their zones without an operator.

use std::net::SocketAddr;
use std::time::Duration;

use super::cluster::{Cluster, Node, cli, eventually, free_ports, run, said};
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
