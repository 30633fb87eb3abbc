//! A client stays in its cluster even if the other cluster's nodes would serve it.

use std::time::Duration;

use quoral_client::{Applied, Client, RetryPolicy};

use crate::fake::{Node, Shared, lock, shared};

fn cluster(id: &str) -> Shared {
    let shared = shared();
    lock(&shared).cluster_id = id.into();
    shared
}

fn client(nodes: &[&Node]) -> Client {
    let builder = Client::builder().endpoints(nodes.iter().map(|node| node.address.to_string()));
    let retries = RetryPolicy { backoff: Duration::from_micros(100), ..RetryPolicy::default() };
    let builder = builder.routing(false).retries(retries).timeout(Duration::from_secs(30));
    builder.connect_lazy().expect("addresses")
}

/// Kills a node, and starts one of `cluster` at its address.
async fn replace(node: &mut Node, cluster: &Shared) {
    node.kill();
    while tokio::net::TcpListener::bind(node.address).await.is_err() {
        tokio::task::yield_now().await;
    }
    *node = Node::start_at(cluster, node.address).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_another_cluster_at_a_known_address_gets_no_request() {
    let (shop, staging) = (cluster("shop"), cluster("staging"));
    let (mut first, mut second) = (Node::start(&shop).await, Node::start(&shop).await);
    let client = client(&[&first, &second]);
    let keys = client.keyspace("default");
    keys.put("before", "v").await.expect("stored");
    replace(&mut first, &staging).await;
    for number in 0..10 {
        keys.put(format!("after {number}"), "v").await.expect("the second node takes it");
    }
    assert_eq!(lock(&shop).rows.len(), 11);

    second.kill();
    while tokio::net::TcpStream::connect(second.address).await.is_ok() {
        tokio::task::yield_now().await;
    }
    let error = keys.get("before").await.expect_err("no node of its cluster is left");
    assert!(error.is_other_cluster() && error.applied == Applied::No, "{error:?}");
    assert!(error.message.contains("shop") && error.message.contains("staging"), "{error}");
    assert_eq!(lock(&staging).log, []);

    replace(&mut first, &shop).await;
    assert!(!keys.get("before").await.expect("the address is its cluster's again").is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn endpoints_of_two_clusters_lead_into_one_of_them() {
    let (shop, staging) = (cluster("shop"), cluster("staging"));
    let nodes = [Node::start(&shop).await, Node::start(&staging).await];
    let keys = client(&[&nodes[0], &nodes[1]]).keyspace("default");
    let puts = (0..20).map(|number| keys.put(format!("k{number}"), "v").into_future());
    futures_util::future::try_join_all(puts).await.expect("stored");
    let mut rows = [lock(&shop).rows.len(), lock(&staging).rows.len()];
    rows.sort_unstable();
    assert_eq!(rows, [0, 20]);
}
