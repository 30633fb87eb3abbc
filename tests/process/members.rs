//! Nodes join a running cluster and leave it, while clients write.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use quoral::types::limits::SMALL_TREE_BYTES;
use rustix::process::Signal;
use serde_json::Value;

use super::cluster::{Cluster, Node, cli, eventually, free_ports, run, said};

const WITHIN: Duration = Duration::from_secs(120);

/// Runs a command with `-o json`, which must succeed, and returns its answer.
pub fn json(at: &[SocketAddr], arguments: &[&str]) -> Value {
    let (output, _) = cli(at, &[arguments, &["-o", "json"]].concat());
    assert!(output.status.success(), "{}", said(&output));
    serde_json::from_slice(&output.stdout).expect("JSON")
}

/// Commits the staged changes, and waits until all data has moved.
pub fn commit(at: &[SocketAddr]) {
    let plan = json(at, &["cluster", "plan"]);
    let endpoints: Vec<String> = at.iter().map(ToString::to_string).collect();
    let (endpoints, version) = (endpoints.join(","), plan["version"].to_string());
    let commit = ["--endpoints", &endpoints, "cluster", "commit", "--yes", "--version", &version];
    let (output, _) = run(&commit, WITHIN);
    assert!(output.status.success(), "{}", said(&output));
}

/// A node that is not started yet, and that will join the cluster.
pub fn newcomer(cluster: &Cluster, name: &str, id: &str) -> Node {
    let node = Node::new(cluster.dir.path().join(id), name, id, free_ports(3));
    node.configure("", &format!("join = [\"{}\"]\n", cluster.nodes[0].peer));
    node
}

/// Waits until a node is staged as a new member.
pub fn wait_until_staged(at: &[SocketAddr], name: &str) {
    eventually(WITHIN, || {
        let plan = json(at, &["cluster", "plan"]);
        let staged = plan["staged"].as_array().into_iter().flatten().any(|staged| staged["name"] == name);
        if staged { Ok(()) } else { Err(plan.to_string()) }
    });
}

/// Writes new keys until `stop` is set. Returns those that were acknowledged, with their values.
fn write(at: Vec<SocketAddr>, stop: Arc<AtomicBool>) -> thread::JoinHandle<BTreeMap<String, String>> {
    thread::spawn(move || {
        let mut acknowledged = BTreeMap::new();
        for number in 0.. {
            if stop.load(Ordering::Relaxed) {
                break;
            }
            let (key, value) = (format!("key-{}", number % 200), number.to_string());
            let (output, _) = cli(&at, &["put", &key, &value]);
            if output.status.success() {
                acknowledged.insert(key, value);
            } else {
                // It may still be applied later, so the value of this key is not known.
                acknowledged.remove(&key);
            }
        }
        acknowledged
    })
}

/// A node joins, another one is killed while the data moves, and a third one leaves. No acknowledged write is lost.
#[test]
#[ignore = "CI runs it: ./check tests"]
fn nodes_join_and_leave_while_clients_write() {
    let mut cluster = Cluster::start(3);
    let stop = Arc::new(AtomicBool::new(false));
    let writer = write(cluster.clients(&[1, 2]), stop.clone());

    let mut fourth = newcomer(&cluster, "n4", "00000000000000a4");
    fourth.start();
    let all = cluster.all_clients();
    wait_until_staged(&all, "n4");
    let (output, _) = cli(&all, &["cluster", "commit", "--version", "2"]);
    assert_eq!(output.status.code(), Some(4), "{}", said(&output));
    for part in ["n1 proposed map 3: n4 is staged to join", "quoral cluster plan"] {
        assert!(said(&output).contains(part), "{}", said(&output));
    }

    let killed = thread::scope(|scope| {
        let committing = scope.spawn(|| commit(&all));
        eventually(WITHIN, || {
            let transfers = json(&all, &["transfers"]);
            if transfers["change"].is_null() { Err("nothing moves yet") } else { Ok(()) }
                .map_err(String::from)
        });
        cluster.nodes[1].kill();
        cluster.nodes[1].start();
        committing.join()
    });
    killed.expect("the change is complete");
    fourth.wait_ready();
    cluster.nodes.push(fourth);

    let (output, _) = cli(&all, &["cluster", "leave", "n1"]);
    assert!(output.status.success(), "{}", said(&output));
    commit(&cluster.clients(&[1, 2, 3]));
    eventually(WITHIN, || match cluster.nodes[0].ready() {
        Err(why) if why.contains("has left the cluster") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    cluster.nodes[0].kill();
    stop.store(true, Ordering::Relaxed);
    let acknowledged = writer.join().expect("the writer");

    let status = json(&cluster.clients(&[3]), &["status"]);
    let names: Vec<&str> =
        status["nodes"].as_array().into_iter().flatten().filter_map(|node| node["name"].as_str()).collect();
    assert_eq!(names, ["n2", "n3", "n4"]);
    assert!(acknowledged.len() > 10, "only {} keys were written", acknowledged.len());
    for (key, value) in acknowledged {
        let found = json(&cluster.clients(&[3]), &["get", &key]);
        assert!(found.to_string().contains(&format!("\"{value}\"")), "{key} had {value}, now {found}");
    }
    cluster.nodes[1..].iter_mut().for_each(|node| {
        node.check_log();
        assert!(node.is_running(), "{} has ended", node.name);
    });
}

/// The id of a removed node can't be used again, and a second node with a name that is taken is refused.
#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_removed_node_stays_out() {
    let mut cluster = Cluster::start(4);
    let rest = cluster.clients(&[0, 1, 2]);
    cluster.nodes[3].kill();
    let (output, _) = cli(&rest, &["cluster", "remove", "n4"]);
    assert!(output.status.success(), "{}", said(&output));
    commit(&rest);
    cluster.nodes[3].start();
    let ended = cluster.nodes[3].ended(WITHIN);
    assert!(ended.is_some_and(|status| !status.success()), "{}", cluster.nodes[3].log_tail(20));
    assert!(cluster.nodes[3].log_text().contains("was removed from this cluster for good"));

    let mut again = newcomer(&cluster, "n3", "00000000000000b3");
    again.start();
    assert!(again.ended(WITHIN).is_some_and(|status| !status.success()), "{}", again.log_tail(20));
    assert!(again.log_text().contains("another node is called \"n3\""), "{}", again.log_tail(20));
    assert!(!again.data().exists(), "a refused start leaves nothing behind");
}

#[test]
fn a_node_that_joined_without_an_id_is_told_its_id_when_it_has_lost_its_disk() {
    let cluster = Cluster::start(1);
    let first = cluster.all_clients();
    let mut node = newcomer(&cluster, "n2", "none");
    let file = std::fs::read_to_string(&node.config).expect("a configuration");
    std::fs::write(&node.config, file.replace("id = \"none\"\n", "")).expect("written");
    node.start();
    wait_until_staged(&first, "n2");
    commit(&first);
    node.wait_ready();

    node.kill();
    std::fs::remove_dir_all(node.data()).expect("removed");
    node.start();
    assert_eq!(node.ended(WITHIN).and_then(|status| status.code()), Some(1));
    let error = node.log_tail(1);
    let (_, setting) = error.split_once("set node.").unwrap_or_else(|| panic!("no advice: {error}"));
    std::fs::write(&node.config, file.replace("id = \"none\"", setting)).expect("written");
    node.start();
    node.wait_ready();
}

#[test]
fn a_first_start_on_a_port_that_is_taken_makes_no_data_directory() {
    let mut cluster = Cluster::made(1);
    let node = &mut cluster.nodes[0];
    let _taken = std::net::TcpListener::bind(node.peer).expect("a free port");
    node.start();
    assert_eq!(node.ended(WITHIN).and_then(|status| status.code()), Some(1));
    assert!(node.log_tail(1).contains("listen.peer: can't listen"), "{}", node.log_tail(20));
    assert!(!node.data().exists());
}

/// A cluster of one node grows to three, and then keeps each key on all of them.
#[test]
fn one_node_grows_to_three_with_three_replicas() {
    let mut cluster = Cluster::start(1);
    let first = cluster.all_clients();
    for number in 0..20 {
        let (output, _) = cli(&first, &["put", &format!("key-{number}"), &number.to_string()]);
        assert!(output.status.success(), "{}", said(&output));
    }
    // Its partition is too large to be copied with the small ones.
    let large = "v".repeat(2 * SMALL_TREE_BYTES);
    json(&first, &["put", "large", &large]);
    for (name, id) in [("n2", "00000000000000a2"), ("n3", "00000000000000a3")] {
        let mut node = newcomer(&cluster, name, id);
        node.start();
        wait_until_staged(&first, name);
        cluster.nodes.push(node);
    }
    let plan = json(&first, &["cluster", "plan"]);
    assert_eq!(plan["staged"][2]["detail"], "3, r = 2, w = 2", "{plan}");
    commit(&first);
    cluster.wait_ready();
    cluster.nodes[0].kill();
    for number in 0..20 {
        let found = json(&cluster.clients(&[1, 2]), &["get", &format!("key-{number}")]);
        assert!(found.to_string().contains(&format!("\"{number}\"")), "{found}");
    }
    assert!(json(&cluster.clients(&[1, 2]), &["get", "large"]).to_string().contains(&large));
}

/// A node that was stopped while others joined has never heard of them. It fetches the new map all the same.
#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_node_that_missed_a_join_follows() {
    let mut cluster = Cluster::start(3);
    cluster.nodes[2].kill();
    let rest = cluster.clients(&[0, 1]);
    // The id is the greatest, so that the third node prefers this one when it looks for the newest map.
    let mut fourth = newcomer(&cluster, "n4", "ffffffffffffffff");
    fourth.start();
    wait_until_staged(&rest, "n4");
    commit(&rest);
    cluster.nodes[2].start();
    cluster.nodes[2].wait_ready();
    let version = json(&rest, &["cluster", "plan"])["version"].clone();
    eventually(WITHIN, || {
        let known = json(&cluster.clients(&[2]), &["cluster", "plan"])["version"].clone();
        if known == version { Ok(()) } else { Err(format!("it knows map {known}, not {version}")) }
    });
    assert!(fourth.is_running());
}

/// A node that waits for an operator can be stopped. When it is started again, it is still staged under the same id. It
/// can't be sent to another cluster, and refuses one with another name than its configuration says.
#[test]
fn a_node_that_waits_to_join_can_be_stopped() {
    let cluster = Cluster::start(1);
    let at = cluster.all_clients();
    let mut node = newcomer(&cluster, "n2", "00000000000000a2");
    node.start();
    wait_until_staged(&at, "n2");
    assert_eq!(json(&at, &["cluster", "plan"])["warnings"], Value::Array(Vec::new()));
    node.signal(Signal::TERM);
    assert!(node.ended(WITHIN).is_some_and(|status| status.success()), "{}", node.log_tail(20));
    let warnings = json(&at, &["cluster", "plan"])["warnings"].to_string();
    assert!(warnings.contains(&format!("n2 does not answer at {}", node.peer)), "{warnings}");

    let other = Cluster::start(1);
    node.configure("", &format!("join = [\"{}\"]\n", other.nodes[0].peer));
    node.start();
    assert!(node.ended(WITHIN).is_some_and(|status| !status.success()), "{}", node.log_tail(20));
    assert!(node.log_text().contains("node.data_dir was made for cluster"), "{}", node.log_tail(20));

    let join = format!("join = [\"{}\"]\n", cluster.nodes[0].peer);
    node.configure("", &format!("cluster = \"other\"\n{join}"));
    node.start();
    assert!(node.ended(WITHIN).is_some_and(|status| !status.success()), "{}", node.log_tail(20));
    assert!(node.log_text().contains("belongs to the cluster \"quoral\""), "{}", node.log_tail(20));

    node.configure("", &join);
    node.start();
    commit(&at);
    node.wait_ready();
}

/// A node that has data of its own can't join another cluster. Its log says why, and what to do.
#[test]
fn a_node_with_data_of_its_own_does_not_join() {
    let (cluster, mut other) = (Cluster::start(1), Cluster::start(1));
    let node = &mut other.nodes[0];
    node.kill();
    node.configure("", &format!("join = [\"{}\"]\n", cluster.nodes[0].peer));
    node.start();
    node.wait_ready();
    let warning = eventually(WITHIN, || {
        let log = node.log_text();
        log.lines().find(|line| line.contains("bootstrap.join has no effect")).map(str::to_owned).ok_or(log)
    });
    let data = node.data().display().to_string();
    for part in [&*cluster.nodes[0].peer.to_string(), &data, "start the node again"] {
        assert!(warning.contains(part), "{warning}");
    }
}

/// A keyspace should get more replicas, but one of the nodes that should have them is gone for good.
#[test]
#[ignore = "long: ./check full runs it"]
fn a_keyspace_gets_its_old_number_of_replicas_back() {
    let mut cluster = Cluster::start(5);
    let rest = cluster.clients(&[0, 1, 2, 3]);
    for number in 0..20 {
        let (output, _) = cli(&rest, &["put", &format!("key-{number}"), &number.to_string()]);
        assert!(output.status.success(), "{}", said(&output));
    }
    cluster.nodes[4].kill();
    let (output, _) = cli(&rest, &["cluster", "replicas", "default", "4"]);
    assert!(output.status.success(), "{}", said(&output));
    thread::scope(|scope| {
        let endpoints = rest.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        let commit = ["--endpoints", &endpoints, "cluster", "commit", "--version", "3"].map(str::to_owned);
        let committing = scope.spawn(move || run(&commit.each_ref().map(String::as_str), WITHIN).0);
        eventually(WITHIN, || {
            let transfers = json(&rest, &["transfers"]);
            let change = &transfers["change"];
            let moved = change["moved"].as_u64().is_some_and(|moved| moved > 0);
            let waits = change["waits_for"][0]["to_own"] == change["partitions"];
            if moved && waits { Ok(()) } else { Err(transfers.to_string()) }
        });
        let (output, _) = cli(&rest, &["cluster", "abort"]);
        assert!(output.status.success(), "{}", said(&output));
        let output = committing.join().expect("it ends");
        assert_eq!(output.status.code(), Some(1), "{}", said(&output));
        assert!(said(&output).contains("the change was aborted"), "{}", said(&output));
    });
    let keyspaces = json(&rest, &["keyspace", "list"]);
    assert_eq!(keyspaces["keyspaces"][0]["n"], 3, "{keyspaces}");
    for number in 0..20 {
        let found = json(&rest, &["get", &format!("key-{number}")]);
        assert!(found.to_string().contains(&format!("\"{number}\"")), "{found}");
    }
    cluster.nodes[..4].iter().for_each(Node::check_log);
}

/// The lost zone has half of the nodes, so the new node finds no majority of the others.
#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_new_node_takes_the_place_of_the_largest_zone() {
    let mut cluster = Cluster::start(4);
    let mut fifth = newcomer(&cluster, "n5", "00000000000000a5");
    let survivors = cluster.clients(&[0, 1]);
    for (node, zone) in [("n1", "a"), ("n2", "b"), ("n3", "c"), ("n4", "c")] {
        json(&survivors, &["cluster", "zone", node, zone]);
    }
    commit(&survivors);
    json(&survivors, &["put", "cart", "bread"]);
    cluster.nodes[2..].iter_mut().for_each(Node::kill);

    fifth.start();
    wait_until_staged(&survivors, "n5");
    for node in ["n3", "n4"] {
        json(&survivors, &["cluster", "remove", node]);
    }
    commit(&survivors);
    fifth.wait_ready();
    let (output, _) = cli(&[fifth.client], &["get", "cart", "--r", "all"]);
    assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), "bread", "{}", said(&output));
}
