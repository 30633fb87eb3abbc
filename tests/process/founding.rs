//! The first node of a cluster loses its disk, while the cluster lives on in a node that has joined.

use std::net::SocketAddr;
use std::time::Duration;

use super::cluster::{Cluster, Node, cli, eventually, free_ports, http_get, in_one_line, listed, run, said};
use super::members::{commit, newcomer, wait_until_staged};

const WITHIN: Duration = Duration::from_secs(60);
/// On a busy machine the greeting of a member may take longer than the default. The greeting ends the wait.
const FOUNDING_WAIT_MS: u64 = 120_000;

/// Runs a command, which must succeed, and returns its stdout.
fn ok(at: SocketAddr, command: &str) -> String {
    let (output, _) = cli(&[at], &command.split(' ').collect::<Vec<_>>());
    assert!(output.status.success(), "{command}: {}", said(&output));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// A founder and a node that has joined, each with every key of `default`. The second keyspace is `users`, and is empty.
fn grown() -> Cluster {
    let mut cluster = Cluster::start(1);
    let first = cluster.nodes[0].client;
    let mut joiner = newcomer(&cluster, "j1", "00000000000000b1");
    joiner.start();
    wait_until_staged(&[first], "j1");
    cluster.nodes.push(joiner);
    ok(first, "cluster replicas default 2");
    commit(&[first]);
    cluster.wait_ready();
    ok(first, "keyspace create users");
    ok(first, "put greeting hello --w all");
    cluster
}

fn lose_disk(node: &mut Node) {
    node.kill();
    std::fs::remove_dir_all(node.data()).expect("removed");
}

/// Waits until the node has the greeting. It must never say that there is none.
fn wait_for_greeting(node: &Node) {
    eventually(WITHIN, || {
        let (output, _) = cli(&[node.client], &["--timeout", "1s", "get", "greeting", "--r", "1"]);
        assert_ne!(output.status.code(), Some(3), "{} has founded the cluster again", node.name);
        if output.stdout == b"hello" { Ok(()) } else { Err(said(&output)) }
    });
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn the_only_founder_gets_its_cluster_back() {
    let mut cluster = grown();
    let founder = &mut cluster.nodes[0];
    lose_disk(founder);
    founder.founding_wait_ms = FOUNDING_WAIT_MS;
    founder.start();
    wait_for_greeting(founder);
    cluster.check();
}

/// Waits until the node says this about its wait. It must never be ready.
fn wait_for_reason(node: &Node, reason: &str) {
    eventually(WITHIN, || {
        let (status, why) = http_get(node.http, "/readyz")?;
        assert_ne!(status, 200, "it has founded a cluster");
        if why.contains(reason) { Ok(()) } else { Err(why) }
    });
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_founder_that_starts_first_on_an_empty_disk_waits_for_its_cluster() {
    let mut cluster = grown();
    let [founder, joiner] = &mut cluster.nodes[..] else { panic!("two nodes") };
    joiner.kill();
    // The second start finds a data directory, but one that has never served.
    for stop in [lose_disk, Node::kill] {
        stop(founder);
        founder.start();
        wait_for_reason(founder, "and founds none");
    }
    assert!(founder.log_text().contains(&format!("delete {}", founder.note().display())));
    let status = in_one_line(&said(&cli(&[founder.client], &["status"]).0));
    assert!(status.contains("Start the other nodes"), "{status}");
    assert!(!["one replica", "votes of", "has level"].iter().any(|claim| status.contains(claim)), "{status}");
    joiner.start();
    wait_for_greeting(founder);
}

/// As in a container, the nodes listen on all addresses, and have no place for a note.
#[test]
fn nodes_that_cannot_note_their_cluster_found_one_on_request() {
    let mut cluster = Cluster::made(2);
    let bootstrap = format!("note_file = \"missing/note\"\n{}", cluster.bootstrap());
    for node in &mut cluster.nodes {
        let peer = node.peer;
        node.configure(&format!("advertise_peer = \"{peer}\"\n[security]\nmode = \"off\""), &bootstrap);
        let text = std::fs::read_to_string(&node.config).expect("a configuration");
        let text = text.replace("\npeer = \"127.0.0.1", "\npeer = \"0.0.0.0");
        std::fs::write(&node.config, text).expect("written");
        node.start();
    }
    cluster.nodes.iter().for_each(|node| wait_for_reason(node, "quoral init"));
    let data = cluster.nodes[0].data();
    let init = || run(&["init", data.to_str().expect("UTF-8")], WITHIN).0.status.code();
    assert_eq!(init(), Some(0));
    cluster.wait_ready();
    ok(cluster.nodes[1].client, "put greeting hello --w all");
    assert_eq!(init(), Some(4));

    // The request has gone with the disk.
    cluster.nodes.iter_mut().for_each(lose_disk);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.nodes.iter().for_each(|node| wait_for_reason(node, "quoral init"));
    let first = &mut cluster.nodes[0];
    first.kill();
    let text = std::fs::read_to_string(&first.config).expect("a configuration");
    std::fs::write(&first.config, text + "new_cluster = true\n").expect("written");
    first.start();
    cluster.wait_ready();
}

/// No member can greet the founder, because it has another address.
#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_founder_that_knows_the_id_of_its_cluster_founds_none() {
    let mut cluster = grown();
    let [founder, joiner] = &mut cluster.nodes[..] else { panic!("two nodes") };
    let status: serde_json::Value = serde_json::from_str(&ok(joiner.client, "status -o json")).expect("JSON");
    let id = format!("cluster_id = {}\n", status["cluster_id"]);
    lose_disk(founder);
    founder.peer.set_port(free_ports(1));
    let list = listed(&founder.id, &founder.name, founder.peer);
    founder.configure("", &format!("{id}partitions = 32\nnodes = [\n{list}]\n"));
    founder.start();
    wait_for_reason(founder, "replace bootstrap.nodes by bootstrap.join");

    founder.kill();
    founder.configure("", &format!("{id}join = [\"{}\"]\n", joiner.peer));
    founder.start();
    wait_for_greeting(founder);
    founder.wait_ready();
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_second_founding_stops_and_keeps_its_records_to_itself() {
    let mut cluster = grown();
    let [founder, joiner] = &mut cluster.nodes[..] else { panic!("two nodes") };
    joiner.kill();
    // Its whole machine is set up anew.
    founder.kill();
    founder.forget_cluster();
    founder.start();
    founder.wait_ready();
    // This keyspace gets the id that `users` has in the first founding.
    ok(founder.client, "keyspace create orders");
    ok(founder.client, "--keyspace orders put order paid");

    joiner.start();
    for start in 1..=2 {
        assert_eq!(founder.ended(WITHIN).and_then(|status| status.code()), Some(1));
        assert!(founder.log_tail(1).contains("A cluster was founded twice"), "{}", founder.log_tail(1));
        assert_eq!(founder.log_text().matches("this node takes requests").count(), 2, "start {start}");
        if start == 1 {
            founder.start();
        }
    }

    // The steps of docs/trouble.md: the directory is moved away, and can be read at another address.
    let mut aside = Node::new(founder.dir.join("aside"), &founder.name, &founder.id, free_ports(3));
    std::fs::rename(founder.data(), aside.data()).expect("moved");
    let list = listed(&aside.id, &aside.name, aside.peer);
    aside.configure("", &format!("partitions = 32\nnodes = [\n{list}]\n"));
    aside.start();
    founder.founding_wait_ms = FOUNDING_WAIT_MS;
    founder.start();
    wait_for_greeting(founder);
    joiner.wait_ready();
    let users = eventually(WITHIN, || {
        let (output, _) = cli(&[joiner.client], &["--keyspace", "users", "dump"]);
        if output.status.success() { Ok(output.stdout) } else { Err(said(&output)) }
    });
    assert_eq!(users, b"");
    aside.wait_ready();
    assert_eq!(ok(aside.client, "--keyspace orders get order"), "paid");
}

#[test]
fn a_crash_before_the_founding_costs_no_vote_but_a_later_one_is_noticed() {
    let mut cluster = Cluster::made(3);
    for node in &cluster.nodes {
        let text = std::fs::read_to_string(&node.config).expect("a configuration");
        let text = text.replace("[node]\n", "[node]\ndurability = \"interval\"\n");
        std::fs::write(&node.config, text).expect("written");
    }
    let waiting = &mut cluster.nodes[..2];
    waiting.iter_mut().for_each(Node::start);
    for node in waiting.iter() {
        eventually(
            WITHIN,
            || if node.log_text().contains("link up") { Ok(()) } else { Err(node.log_tail(5)) },
        );
    }
    waiting.iter_mut().for_each(Node::kill);
    cluster.start_all();
    ok(cluster.nodes[0].client, "put greeting hello --w all");

    let crashed = &mut cluster.nodes[0];
    let loss = "not everything was synced";
    assert!(!crashed.log_text().contains(loss));
    crashed.kill();
    crashed.start();
    crashed.wait_ready();
    assert!(crashed.log_text().contains(loss));
}
