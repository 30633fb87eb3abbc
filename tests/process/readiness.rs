//! `/readyz` and `status` say what requests really get, and changes of the nodes end or say what they wait for.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::Value;

use crate::client::{self, get_r, kv, put};
use crate::cluster::{Cluster, cli, eventually, in_one_line, said};
use crate::members::{commit, json, newcomer, wait_until_staged};
use crate::refill::lose_disk;
use crate::starts::health;

const WITHIN: Duration = Duration::from_secs(60);
/// Enough keys to have some in each of the 32 partitions.
const KEYS: u32 = 200;

async fn put_all(at: SocketAddr, bytes: usize) {
    let one =
        move |n: u32| async move { kv(at).put(put(format!("key {n}"), "v".repeat(bytes))).await.map(drop) };
    for done in client::for_each((0..KEYS).collect(), 16, one).await {
        done.expect("put");
    }
}

/// How many gets fail. Those that succeed must find their value.
async fn failing_gets(at: SocketAddr) -> usize {
    let one = move |n: u32| async move { kv(at).get(get_r(format!("key {n}"), 2)).await.ok() };
    let answers = client::for_each((0..KEYS).collect(), 16, one).await;
    assert!(
        answers.iter().flatten().all(|answer| answer.get_ref().found),
        "an acknowledged write is missing"
    );
    answers.iter().filter(|answer| answer.is_none()).count()
}

/// The first write of a client has a request id about which the replicas are asked. So has each item of a batch.
async fn put_with_new_clients(at: SocketAddr) {
    let connect = || {
        quoral_client::Client::builder()
            .endpoints([at.to_string()])
            .connect_lazy()
            .expect("a client")
            .keyspace("default")
    };
    connect().put("key 0", "w").await.expect("put");
    let batch = (0..KEYS / 4).fold(connect().batch(), |batch, n| batch.put(format!("key {n}"), "w"));
    for outcome in batch.await.expect("a batch") {
        outcome.expect("put");
    }
}

/// Waits until the text of a command has all these parts. Returns its exit code.
fn says(at: &[SocketAddr], arguments: &[&str], parts: &[&str]) -> Option<i32> {
    eventually(WITHIN, || {
        let output = cli(at, arguments).0;
        let text = in_one_line(&said(&output));
        if parts.iter().all(|part| text.contains(part)) { Ok(output.status.code()) } else { Err(text) }
    })
}

/// Commits the staged changes, and does not wait for their end.
async fn begin_change(at: SocketAddr) {
    use quoral::proto::{ChangeNodesRequest, change_nodes_request::Change, cluster_client::ClusterClient};
    let request = ChangeNodesRequest { if_version: None, change: Some(Change::Commit(7)) };
    ClusterClient::new(client::channel(at)).change_nodes(request).await.expect("the change begins");
}

/// A refill waits for a home replica that is down, so the test decides when it ends.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "CI runs it: ./check tests"]
async fn a_node_that_is_refilled_is_not_ready_and_status_counts_what_it_lacks() {
    let mut cluster = Cluster::start(4);
    let rest = cluster.clients(&[0, 1]);
    put_all(rest[0], 1).await;
    cluster.nodes[3].signal(rustix::process::Signal::TERM);
    cluster.nodes[3].ended(WITHIN).expect("it stops");
    assert_eq!(says(&rest, &["status"], &["Writes fine, reads fine.", "n4 stopped"]), Some(0));

    lose_disk(&mut cluster, 2);
    cluster.nodes[2].start();
    cluster.nodes[2].wait_serving();
    // Half of the partitions have both n3 and n4 as owners. n3 can't tell which of their writes the lost disk had.
    let parts = ["fail for 16 of 32 partitions.", "bring back n4; wait for the data of n3"];
    assert_eq!(says(&rest, &["status"], &parts), Some(5));
    assert!((1..KEYS as usize).contains(&failing_gets(rest[0]).await));
    let why = cluster.nodes[2].ready().expect_err("some partitions don't count");
    assert!(why.starts_with("refilling:"), "{why}");
    let refilled = cluster.nodes[2].client;
    assert_eq!((health(refilled, "").await, health(refilled, "quoral.v1.Kv").await), (2, 1));

    cluster.nodes[3].start();
    cluster.wait_ready();
    cluster.nodes[0].kill();
    assert_eq!(failing_gets(rest[1]).await, 0);
    put_with_new_clients(rest[1]).await;
    assert_eq!(says(&rest[1..], &["status"], &["Writes fine, reads fine."]), Some(0));

    cluster.nodes[3].kill();
    let parts = ["The cluster map can't be changed.", "3 of 4 nodes, and 2 can vote. Start n1, n4"];
    assert_eq!(says(&rest[1..], &["status"], &parts), Some(5));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: ./check full runs it"]
async fn a_node_that_missed_a_join_catches_up_although_another_owner_is_dead() {
    let mut cluster = Cluster::start(3);
    let third = cluster.clients(&[2]);
    put_all(third[0], 1).await;
    let mut fourth = newcomer(&cluster, "n4", "00000000000000a4");
    fourth.start();
    wait_until_staged(&third, "n4");
    cluster.nodes[0].kill();
    commit(&third);
    cluster.nodes[1].kill();
    cluster.nodes[0].start();
    cluster.nodes[0].wait_ready();
    assert_eq!(failing_gets(third[0]).await, 0);
    put_with_new_clients(third[0]).await;
    json(&third, &["cluster", "remove", "n2"]);
    commit(&third);
    assert_eq!(failing_gets(third[0]).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: ./check full runs it"]
async fn a_replacement_ends_although_the_new_node_loses_its_disk() {
    let mut cluster = Cluster::start(3);
    let rest = cluster.clients(&[0, 1]);
    put_all(rest[0], 1_000).await;
    cluster.nodes[2].kill();
    let mut fourth = newcomer(&cluster, "n4", "00000000000000a4");
    let join = format!("join = [\"{}\"]\n", cluster.nodes[0].peer);
    fourth.configure("", &format!("{join}[repair]\nrate_bytes = 1024\n"));
    fourth.start();
    wait_until_staged(&rest, "n4");
    json(&rest, &["cluster", "replace", "n3", "n4"]);
    begin_change(rest[0]).await;
    fourth.wait_ready();
    fourth.configure("", &join);
    cluster.nodes.push(fourth);
    lose_disk(&mut cluster, 3);
    cluster.nodes[3].start();
    says(&rest, &["transfers"], &["Nothing moves."]);
    cluster.nodes[3].wait_ready();
    cluster.nodes[0].kill();
    assert_eq!(failing_gets(rest[1]).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: ./check full runs it"]
async fn a_reload_lifts_the_limit_of_a_join() {
    let cluster = Cluster::start(3);
    let all = cluster.all_clients();
    put_all(all[0], 5_000).await;
    let mut fourth = newcomer(&cluster, "n4", "00000000000000a4");
    let join = format!("join = [\"{}\"]\n", cluster.nodes[0].peer);
    // At this rate the join would take several minutes.
    fourth.configure("", &format!("{join}[repair]\nrate_bytes = 1024\n"));
    fourth.start();
    wait_until_staged(&all, "n4");
    begin_change(all[0]).await;
    fourth.wait_ready();
    says(&all, &["status"], &["a cluster change is in progress"]);
    fourth.configure("", &join);
    fourth.signal(rustix::process::Signal::HUP);
    says(&all, &["transfers"], &["Nothing moves."]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: ./check full runs it"]
async fn a_removal_names_the_keyspace_that_it_waits_for_and_the_way_out() {
    let mut cluster = Cluster::start(4);
    let rest = cluster.clients(&[0, 1, 2]);
    json(&rest, &["keyspace", "create", "logins", "--r", "1", "--w", "3"]);
    cluster.nodes[3].kill();
    json(&rest, &["cluster", "remove", "n4"]);
    let advice = "quoral keyspace update logins --r 2 --w 2";
    says(&rest, &["cluster", "plan"], &[advice]);
    begin_change(rest[0]).await;
    says(&rest, &["transfers"], &["n4 is down", advice]);
    says(&rest, &["status"], &["(waits: n4 is down)"]);
    let waits_for = &json(&rest, &["transfers"])["change"]["waits_for"][0];
    assert_eq!(waits_for["keyspaces"], Value::from(["logins"]));
    json(&rest, &advice.split(' ').skip(1).collect::<Vec<_>>());
    says(&rest, &["transfers"], &["Nothing moves."]);
}
