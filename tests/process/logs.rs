//! What a real node writes to its log: both formats, repeated lines, and changes of the ring.

use rustix::process::Signal;
use serde_json::Value;

use crate::cluster::{Cluster, READY_WITHIN, cli, eventually};
use crate::members::{commit, newcomer, wait_until_staged};
use crate::repair::metric;

const REPEATED: &str = "link up";

fn two_nodes(format: &str) -> Cluster {
    let cluster = Cluster::made(2);
    cluster.nodes[0].configure(&format!("[log]\nformat = \"{format}\"\n"), &cluster.bootstrap());
    cluster
}

fn await_links(cluster: &Cluster, count: u64) {
    eventually(READY_WITHIN, || match metric(&cluster.nodes[0], "quoral_peer_links")? {
        links if links == count => Ok(()),
        links => Err(format!("{links} links")),
    });
}

/// The whole log of a node whose peer has started six times.
fn log_with_repeats(format: &str) -> String {
    let mut cluster = two_nodes(format);
    cluster.start_all();
    await_links(&cluster, 1);
    for _ in 0..5 {
        cluster.nodes[1].kill();
        await_links(&cluster, 0);
        cluster.nodes[1].start();
        await_links(&cluster, 1);
    }
    let node = &mut cluster.nodes[0];
    node.signal(Signal::TERM);
    assert!(node.ended(READY_WITHIN).is_some());
    node.log_text()
}

fn objects(log: &str) -> Vec<Value> {
    log.lines()
        .map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{line}: {error}")))
        .collect()
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn repeated_lines_are_counted() {
    let log = log_with_repeats("text");
    let (summaries, written): (Vec<&str>, Vec<&str>) =
        log.lines().filter(|line| line.contains(REPEATED)).partition(|line| line.contains(" repeats="));
    assert!(written.len() == 5 && !summaries.is_empty(), "{log}");
    assert!(written[0].contains("Z  INFO quoral::node::peers::links: link up peer=n2"), "{log}");
}

#[test]
fn each_line_of_a_json_log_is_an_object_with_a_time() {
    let log = log_with_repeats("json");
    let lines = objects(&log);
    assert!(lines.iter().all(|line| line["time"].is_string()), "{log}");
    let start = lines.iter().find(|line| line["fields"]["message"] == "starting").expect("a start");
    assert!(start["level"] == "INFO" && start["fields"]["name"] == "n1", "{start}");
    let summary = lines.iter().rfind(|line| line.to_string().contains(REPEATED)).expect("a summary");
    assert!(matches!(summary["repeats"].as_u64(), Some(1..)) && summary["last"].is_string(), "{summary}");
}

#[test]
fn the_error_that_ends_a_node_is_the_last_object() {
    let mut cluster = two_nodes("json");
    let node = &mut cluster.nodes[0];
    std::fs::write(node.data(), "no directory").expect("a file");
    node.start();
    assert_eq!(node.ended(READY_WITHIN).and_then(|status| status.code()), Some(1));
    let last = objects(&node.log_text()).pop().expect("a line");
    assert!(last["level"] == "ERROR" && last["fields"]["message"].to_string().contains("n1/data"), "{last}");
}

#[test]
fn a_change_of_the_ring_has_no_line_for_its_steps() {
    let cluster = Cluster::start(1);
    let mut second = newcomer(&cluster, "n2", "00000000000000a2");
    second.start();
    wait_until_staged(&cluster.all_clients(), "n2");
    commit(&cluster.all_clients());
    let between = eventually(READY_WITHIN, || {
        let log = cluster.nodes[0].log_text();
        let rest = log.split_once("a change of the ring has begun").map_or("", |(_, rest)| rest);
        let between =
            rest.split_once("the change of the ring has ended").map(|(between, _)| between.to_owned());
        between.ok_or(log)
    });
    assert!(!between.contains("new cluster map") && !between.contains("steps="), "{between}");
}

#[test]
fn gossip_names_the_members_and_status_their_engines() {
    let cluster = Cluster::start(2);
    let node = &cluster.nodes[0];
    let has = |text: String, expected: &str| if text.contains(expected) { Ok(()) } else { Err(text) };
    eventually(READY_WITHIN, || has(node.log_text(), "gossip: member changed name=n2 "));
    assert_eq!(has(node.log_text(), "now=alive was=unknown"), Ok(()));

    let status = || serde_json::from_slice::<Value>(&cli(&[node.client], &["status", "-o", "json"]).0.stdout);
    let engine = eventually(READY_WITHIN, || {
        let status = status().map_err(|error| error.to_string())?;
        status["nodes"][1]["engine"].as_str().map(str::to_owned).ok_or_else(|| status.to_string())
    });
    assert_eq!(metric(node, &format!("quoral_storage_info{{engine=\"{engine}\"}}")), Ok(1));
}
