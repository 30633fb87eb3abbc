//! Blind writes on the real engine. Two nodes have far more data than cache. The third reads before each write, so its trees are exact.

use std::time::Duration;

use quoral::proto::{self, batch_item};
use rustix::process::Signal;

use crate::client;
use crate::cluster::{Cluster, eventually};
use crate::repair::metric;
use crate::repair_bytes::{assert_equal, batches};

const KEYS: u32 = 3_000;
const SMALL_CACHES: &str = "[storage]\ncache_bytes = 1048576\nstamp_cache_bytes = 0\n";
const WITHIN: Duration = Duration::from_secs(60);

/// Writes 12 MB that don't compress to all three replicas.
async fn write_all_keys(cluster: &Cluster) {
    let put = |number: u32| {
        let mut value = vec![0; 4_000];
        blake3::Hasher::new().update(&number.to_be_bytes()).finalize_xof().fill(&mut value);
        batch_item::Request::Put(proto::PutRequest {
            key: client::bytes(number.to_string()),
            value: value.into(),
            acks: Some(proto::put_request::Acks::W(3)),
            ..Default::default()
        })
    };
    batches(&cluster.all_clients(), 0..KEYS, put).await;
}

/// Overwrites all keys until both small nodes have made many blind writes.
async fn overwrite_blindly(cluster: &Cluster) {
    let counts = || {
        [0, 1].map(|node| metric(&cluster.nodes[node], "quoral_repair_blind_writes_total").expect("a metric"))
    };
    let before = counts();
    for _ in 0..20 {
        write_all_keys(cluster).await;
        if counts().into_iter().zip(before).all(|(now, before)| now >= before + 200) {
            return;
        }
    }
    panic!("too few writes were blind: {:?}", counts());
}

fn assert_exact_trees(cluster: &Cluster) {
    for node in &cluster.nodes {
        eventually(WITHIN, || {
            let state =
                (metric(node, "quoral_repair_tree_items")?, metric(node, "quoral_repair_tree_rebuilds")?);
            if state == (KEYS.into(), 0) { Ok(()) } else { Err(format!("records and rebuilds: {state:?}")) }
        });
    }
    assert_equal(cluster.nodes[0].client, "default");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "CI runs it: ./check tests"]
async fn trees_become_exact_after_blind_writes_also_after_a_crash_or_a_stop() {
    let mut cluster = Cluster::made(3);
    for node in &cluster.nodes[..2] {
        node.configure("", &format!("{}{SMALL_CACHES}", cluster.bootstrap()));
    }
    cluster.start_all();
    client::wait_for_all(&cluster.all_clients(), 3).await;
    write_all_keys(&cluster).await;
    overwrite_blindly(&cluster).await;
    assert_exact_trees(&cluster);

    overwrite_blindly(&cluster).await;
    cluster.nodes[0].kill();
    cluster.nodes[1].signal(Signal::TERM);
    assert!(cluster.nodes[1].ended(WITHIN).is_some_and(|status| status.success()));
    for node in &mut cluster.nodes[..2] {
        node.start();
    }
    cluster.wait_ready();
    client::wait_for_all(&cluster.all_clients(), 3).await;
    assert_exact_trees(&cluster);
    cluster.check();
}
