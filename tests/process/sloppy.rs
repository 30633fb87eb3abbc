//! Sloppy quorums. A write is accepted while any `w` nodes run, and the answer says that it was sloppy. It
//! can be read at once, and is delivered to its home replicas later.

use std::net::SocketAddr;
use std::time::Duration;

use quoral::proto::{self, cluster_client::ClusterClient};
use serde_json::Value;
use tonic::Code;

use crate::client::{self, assert_refused, bytes, get, get_r, kv, put, values};
use crate::cluster::{Cluster, cli, eventually, said};

pub fn json(at: SocketAddr, arguments: &[&str]) -> Value {
    let (output, _) = cli(&[at], &[arguments, &["-o", "json"]].concat());
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("no JSON: {}", said(&output)))
}

/// The indexes of the home replicas of a key of `default`, in order, and of the other nodes.
pub fn homes(cluster: &Cluster, key: &str) -> (Vec<usize>, Vec<usize>) {
    let told = json(cluster.nodes[0].client, &["explain", key]);
    let replicas = told["replicas"].as_array().expect("replicas").clone();
    let of_role = |role: &str| {
        let ids = replicas.iter().filter(|replica| replica["role"] == role);
        let index = |id: &Value| cluster.nodes.iter().position(|node| id == &node.id).expect("a node");
        ids.map(|replica| index(&replica["node"])).collect::<Vec<_>>()
    };
    (of_role("home"), of_role("fallback"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_home_replicas_a_sloppy_write_is_accepted_and_delivered_later() {
    let mut cluster = Cluster::start(5);
    let clients = cluster.all_clients();
    client::wait_for_all(&clients, 3).await;
    let (home, others) = homes(&cluster, "cart");
    assert_eq!((home.len(), others.len()), (3, 2));
    kv(clients[home[0]]).put(put("cart", "before")).await.expect("all nodes run");
    let before = kv(clients[others[0]]).get(proto::GetRequest { sloppy: Some(true), ..get("cart") }).await;
    assert!(!before.expect("get").into_inner().sloppy, "homes answered");
    for at in &home {
        cluster.nodes[*at].kill();
    }
    // When a strict write is refused, the node has noticed that the home replicas are silent.
    let left: Vec<SocketAddr> = others.iter().map(|at| clients[*at]).collect();
    eventually(Duration::from_secs(10), || {
        let (output, _) = cli(&left[..1], &["put", "cart", "strict"]);
        match output.status.code() {
            Some(5) => Ok(()),
            _ => Err(said(&output)),
        }
    });
    let sloppy = |value: &str| proto::PutRequest { sloppy: Some(true), ..put("cart", value) };
    for (at, value) in [(left[0], "milk"), (left[1], "eggs")] {
        let done = kv(at).put(sloppy(value)).await.expect("two nodes run").into_inner();
        assert!(done.sloppy && done.acks == 2, "{done:?}");
        for from in &left {
            let found = kv(*from).get(proto::GetRequest { sloppy: Some(true), ..get("cart") }).await;
            let found = found.expect("the fallbacks answer").into_inner();
            assert_eq!((values(&found), found.sloppy, found.replies), (vec![bytes(value)], true, 2));
        }
    }
    // A write with a request id is applied once, and the other fallback knows it.
    let named = proto::PutRequest { request_id: bytes([7; 16]), ..sloppy("bread") };
    let first = kv(left[0]).put(named.clone()).await.expect("taken").into_inner();
    assert_eq!(kv(left[1]).put(named.clone()).await.expect("taken").into_inner().stamp, first.stamp);
    let strict = kv(left[0]).get(get("cart")).await.expect_err("no home replica runs");
    assert_refused(&strict, Code::Unavailable, &["0 alive"]);
    let three = proto::PutRequest { acks: Some(proto::put_request::Acks::W(3)), ..sloppy("three") };
    let refused = kv(left[0]).put(three).await.expect_err("only two nodes run");
    assert_refused(&refused, Code::Unavailable, &["3 needed"]);
    let holder = cluster.nodes[others[0]].id.clone();
    let status = json(left[0], &["status"]);
    let nodes = status["nodes"].as_array().expect("nodes");
    let node = nodes.iter().find(|node| node["node_id"] == holder).expect("the fallback");
    assert!(node["only_copies"].as_u64() >= Some(3), "{node}");
    let words = format!(
        "{} keeps {} hints that may be the only copies of sloppy writes",
        node["name"].as_str().expect("a name"),
        node["only_copies"]
    );
    let (status, _) = cli(&left[..1], &["status"]);
    assert!(said(&status).contains(&words), "{}", said(&status));
    let (list, _) = cli(&left[..1], &["hints", "list"]);
    assert!(said(&list).contains("the only copies of sloppy writes for "), "{}", said(&list));
    // Hints survive a restart.
    cluster.nodes[others[0]].kill();
    cluster.nodes[others[0]].start();
    for at in &home {
        cluster.nodes[*at].start();
    }
    cluster.wait_ready();
    client::wait_for_all(&clients, 3).await;
    let (waited, _) = cli(&left[..1], &["hints", "wait", "--timeout", "20s"]);
    assert_eq!(waited.status.code(), Some(0), "{}", said(&waited));
    for at in &home {
        // All home replicas have the same data.
        let found = kv(clients[*at]).get(get_r("cart", 1)).await.expect("get").into_inner();
        assert!(!found.sloppy);
    }
    let found = kv(left[1]).get(get_r("cart", 3)).await.expect("get").into_inner();
    assert_eq!(values(&found), ["bread"]);
    // The old write is sent again through every node, but the later write stays.
    kv(clients[home[0]]).put(put("cart", "butter")).await.expect("all nodes run");
    for at in &clients {
        let again = kv(*at).put(named.clone()).await.expect("it is known").into_inner();
        assert_eq!(again.stamp, first.stamp);
    }
    let found = kv(left[1]).get(get_r("cart", 3)).await.expect("get").into_inner();
    assert_eq!(values(&found), ["butter"]);
    cluster.check();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "CI runs it: ./check tests"]
async fn a_sloppy_keyspace_accepts_writes_on_both_sides() {
    let mut cluster = Cluster::start(4);
    let clients = cluster.all_clients();
    client::wait_for_all(&clients, 3).await;
    let (output, _) = cli(&clients, &["keyspace", "create", "carts", "--conflicts", "siblings", "--sloppy"]);
    assert_eq!(output.status.code(), Some(0), "{}", said(&output));
    for at in &clients {
        let list = ClusterClient::new(client::channel(*at));
        let heard = async || {
            let list = list.clone().list_keyspaces(proto::ListKeyspacesRequest {}).await;
            list.is_ok_and(|list| list.into_inner().keyspaces.iter().any(|k| k.name == "carts" && k.sloppy))
        };
        while !heard().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    let of = |value: &str| proto::PutRequest { keyspace: "carts".into(), ..put("cart", value) };
    let of_get = || proto::GetRequest { keyspace: "carts".into(), ..get("cart") };
    // The nodes of one side are killed, then those of the other. Each side accepts an item.
    for (side, item) in [([0, 1], "milk"), ([2, 3], "eggs")] {
        for at in side {
            cluster.nodes[at].kill();
        }
        let there: Vec<usize> = (0..4).filter(|at| !side.contains(at)).collect();
        for at in &there {
            // Until the node notices that the others are silent, a write may have an unknown outcome and
            // still be applied.
            let end = std::time::Instant::now() + Duration::from_secs(10);
            loop {
                let named = proto::PutRequest { request_id: bytes([there[0] as u8; 16]), ..of(item) };
                match kv(clients[*at]).put(named).await {
                    Ok(done) => break assert!(done.into_inner().acks >= 2),
                    Err(status) => assert!(std::time::Instant::now() < end, "{status:?}"),
                }
            }
        }
        for at in side {
            cluster.nodes[at].start();
        }
        cluster.wait_ready();
        client::wait_for_all(&clients, 3).await;
    }
    let (waited, _) = cli(&clients[..1], &["hints", "wait", "--timeout", "20s"]);
    assert_eq!(waited.status.code(), Some(0), "{}", said(&waited));
    for at in &clients {
        let found = kv(*at).get(of_get()).await.expect("get").into_inner();
        assert_eq!((values(&found), found.sloppy), (vec![bytes("eggs"), bytes("milk")], false));
    }
    cluster.check();
}

/// With as many replicas as nodes, no node can stand in.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_node_accepts_a_sloppy_write_with_a_request_id() {
    let mut cluster = Cluster::start(3);
    let clients = cluster.all_clients();
    client::wait_for_all(&clients, 3).await;
    cluster.nodes[1..].iter_mut().for_each(|node| node.kill());
    eventually(Duration::from_secs(10), || {
        let (output, _) = cli(&clients[..1], &["get", "cart"]);
        if said(&output).contains("1 alive") { Ok(()) } else { Err(said(&output)) }
    });
    let write = |sloppy| proto::PutRequest {
        sloppy: Some(sloppy),
        acks: Some(proto::put_request::Acks::W(1)),
        request_id: bytes([9; 16]),
        ..put("cart", "lonely")
    };
    let refused =
        kv(clients[0]).put(write(false)).await.expect_err("a majority must know of no earlier attempt");
    assert_refused(&refused, Code::Unavailable, &["2 needed, 1 alive"]);
    kv(clients[0]).put(write(true)).await.expect("one node is enough");
    assert_eq!(values(&kv(clients[0]).get(get_r("cart", 1)).await.expect("get").into_inner()), ["lonely"]);
}

/// A sloppy write needs a hint. If no hint may be stored, the write is refused each time that it is sent.
/// Nothing was stored, and its request id is not remembered.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_sloppy_write_is_not_remembered() {
    let mut cluster = Cluster::made(4);
    let bootstrap = cluster.bootstrap();
    let limits = "[hints]\ntarget_bytes = 1\ntotal_bytes = 1\n";
    cluster.nodes.iter().for_each(|node| node.configure("", &format!("{bootstrap}\n{limits}")));
    cluster.start_all();
    let clients = cluster.all_clients();
    client::wait_for_all(&clients, 3).await;
    let (home, others) = homes(&cluster, "cart");
    for at in &home {
        cluster.nodes[*at].kill();
    }
    let left = clients[others[0]];
    eventually(Duration::from_secs(10), || {
        let (output, _) = cli(&[left], &["put", "cart", "strict"]);
        if output.status.code() == Some(5) { Ok(()) } else { Err(said(&output)) }
    });
    let lonely = proto::PutRequest {
        sloppy: Some(true),
        acks: Some(proto::put_request::Acks::W(1)),
        request_id: bytes([9; 16]),
        ..put("cart", "lonely")
    };
    for attempt in 0..3 {
        let refused = kv(left).put(lonely.clone()).await.expect_err("no hint may be kept");
        assert!(client::surely_not_applied(&refused), "attempt {attempt}: {refused:?}");
    }
    for at in &home {
        cluster.nodes[*at].start();
    }
    cluster.wait_ready();
    client::wait_for_all(&clients, 3).await;
    assert!(
        !kv(left).get(get_r("cart", 3)).await.expect("get").into_inner().found,
        "it was surely not applied"
    );
    kv(left).put(lonely).await.expect("now it is accepted");
    cluster.check();
}

#[tokio::test]
async fn a_commit_asks_again_if_a_leaving_node_has_fallen_silent_since_the_plan() {
    let mut cluster = Cluster::start(4);
    client::wait_for_all(&cluster.all_clients(), 3).await;
    let at = cluster.nodes[0].client;
    json(at, &["keyspace", "create", "carts", "--sloppy"]);
    json(at, &["cluster", "leave", "n4"]);
    let version = json(at, &["cluster", "plan"])["version"].to_string();
    cluster.nodes[3].kill();
    let (output, _) = cli(&[at], &["cluster", "commit", "--version", &version]);
    assert_eq!(output.status.code(), Some(2), "{}", said(&output));
    assert!(said(&output).contains("n4 may keep the only copies"), "{}", said(&output));
}
