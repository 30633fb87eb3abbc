//! A process whose disk was replaced, or whose node was removed, stops serving when it returns.

use std::time::Duration;

use rustix::process::Signal;

use crate::cluster::{Cluster, Node, cli, eventually, free_ports, said};
use crate::members::{commit, json, newcomer, wait_until_staged};

const WITHIN: Duration = Duration::from_secs(60);

fn assert_ends(node: &mut Node) {
    let status = node.ended(WITHIN);
    assert_eq!(status.and_then(|status| status.code()), Some(1), "{}", node.log_tail(20));
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn f12_an_old_process_that_outlives_its_replacement_stops_for_good() {
    let mut cluster = Cluster::start(3);
    json(&cluster.clients(&[2]), &["put", "k", "old", "--w", "all"]);
    cluster.nodes[2].freeze();
    let mut new = Node::new(cluster.dir.path().join("new"), "n3", &cluster.nodes[2].id, free_ports(3));
    new.configure("", &format!("join = [\"{}\"]\n", cluster.nodes[0].peer));
    new.start();
    new.wait_ready();
    json(&[new.client], &["put", "k", "new", "--w", "all"]);

    cluster.nodes[2].signal(Signal::CONT);
    assert_ends(&mut cluster.nodes[2]);
    new.wait_ready();
    let found = json(&[new.client], &["get", "k", "--r", "one"]);
    assert_eq!(found["siblings"][0]["value"], "new");

    // Gossip may have stopped the old process before a peer has refused it.
    new.kill();
    cluster.nodes[2].start();
    assert_ends(&mut cluster.nodes[2]);

    // No node is left to refuse the directory.
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes[2].start();
    assert_ends(&mut cluster.nodes[2]);
    let log = cluster.nodes[2].log_tail(1);
    assert!(log.contains("may never serve again") && log.contains("it is retired"), "{log}");
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_node_that_has_left_is_unhealthy_and_gives_way_to_a_newcomer_with_its_id() {
    let mut cluster = Cluster::start(4);
    let rest = cluster.clients(&[0, 1, 2]);
    json(&rest, &["cluster", "leave", "n4"]);
    commit(&rest);
    eventually(WITHIN, || {
        let (output, _) = cli(&cluster.clients(&[3]), &["health"]);
        if output.status.code() == Some(5) { Ok(()) } else { Err(said(&output)) }
    });

    let mut new = newcomer(&cluster, "n4", &cluster.nodes[3].id);
    new.start();
    wait_until_staged(&rest, "n4");
    commit(&rest);
    assert_ends(&mut cluster.nodes[3]);
    new.wait_ready();
}
