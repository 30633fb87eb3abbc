//! A process that was stopped finds old operations in its buffers. It must not carry them out if their
//! senders have given them up.

use std::time::Duration;

use quoral::proto;
use rustix::process::Signal;
use tonic::Code;

use crate::client::{self, bytes, get_r, kv, put, values};
use crate::cluster::{Cluster, Node, eventually, http_get};
use crate::sloppy::{homes, json};

fn late_operations(node: &Node) -> u64 {
    let (_, metrics) = http_get(node.http, "/metrics").expect("metrics");
    let line = metrics.lines().find_map(|line| line.strip_prefix("quoral_late_operations_total "));
    line.and_then(|number| number.parse().ok()).expect("a number")
}

/// A write is forwarded to a home replica that is stopped, and its sender gives it up. When the replica
/// continues, it must not apply this write, because it would replace a newer one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "CI runs it: ./check tests"]
async fn a_write_that_was_given_up_is_not_applied_later() {
    let mut cluster = Cluster::start(4);
    let clients = cluster.all_clients();
    client::wait_for_all(&clients, 3).await;
    let mut keys = 0..40;
    let mut round = 0;
    while round < 4 {
        let key = format!("cart {}", keys.next().expect("some writes go to the first home replica"));
        let (home, others) = homes(&cluster, &key);
        let asleep = &cluster.nodes[home[0]];
        let awake = clients[home[1]];
        let stranger = clients[others[0]];
        kv(stranger).put(put(&*key, "before")).await.expect("all nodes run");
        let before: Vec<u64> = cluster.nodes.iter().map(late_operations).collect();
        asleep.freeze();
        // A strict write would get a request id, and go on to the next home replica.
        let acks = Some(proto::put_request::Acks::W(1));
        let old = proto::PutRequest { timeout_ms: 300, acks, ..put(&*key, "given up") };
        // On a busy machine the first home replica may seem silent or far, and then another one takes the write.
        let Err(given_up) = kv(stranger).put(old).await else {
            asleep.signal(Signal::CONT);
            client::wait_for_all(&clients, 3).await;
            continue;
        };
        assert_eq!(given_up.code(), Code::DeadlineExceeded, "{given_up:?}");
        kv(awake).put(put(&*key, "after")).await.expect("two of three");
        if round % 2 == 1 {
            // The other nodes also give up the link to the replica.
            eventually(Duration::from_secs(20), || {
                let status = json(awake, &["status"]);
                let nodes = status["nodes"].as_array().expect("nodes").clone();
                let state = |node: &serde_json::Value| node["state"].as_str().map(str::to_owned);
                let one = nodes.iter().find(|node| node["node_id"] == asleep.id.as_str());
                match one.and_then(state).as_deref() {
                    Some("down") => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            });
        }
        asleep.signal(Signal::CONT);
        if round % 2 == 0 {
            eventually(Duration::from_secs(10), || match late_operations(asleep) {
                late if late > before[home[0]] => Ok(()),
                late => Err(format!("{late} late operations")),
            });
        }
        client::wait_for_all(&clients, 3).await;
        let found = kv(stranger).get(get_r(&*key, 3)).await.expect("get").into_inner();
        assert_eq!(values(&found), [bytes("after")], "round {round}");
        round += 1;
    }
    cluster.check();
}
