//! Nodes that start with a wall clock that is wrong by hours. All keys can still be read and written.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quoral::proto::kv_client::KvClient;
use quoral::proto::{GetRequest, PutRequest};
use quoral::rpc::link;
use quoral::version::hlc::Stamp;

use crate::check::check;
use crate::client::{Ask, Client};
use crate::cluster::{Cluster, Setup, Weather};
use crate::history::{Op, Outcome};
use crate::net::SimNetwork;

const HOUR: u64 = 3_600_000;
const WEATHER: Weather = Weather { latency_min: 1, latency_max: 5, random_order: false, tick_ms: 1 };

/// Reads and writes ten keys of each keyspace through a node. Every request must succeed.
fn use_all_keys(cluster: &mut Cluster, name: &str, node: usize) {
    let names = cluster.node_names();
    let spaces = cluster.setup.spaces.clone();
    let recorder = cluster.recorder.clone();
    cluster.client(name, async move {
        let mut client = Client::new(0, &names, Duration::from_millis(200), recorder);
        for turn in 0..20_usize {
            let ask = Ask {
                node,
                space: spaces[turn % 2].clone(),
                key: format!("k{}", turn / 2),
                timeout_ms: 1_000,
                level: None,
            };
            client.get(&ask).await;
            client.put(&ask).await;
        }
    });
    cluster.run_clients();
}

fn assert_all_done(ops: &[Op]) {
    let is_done = |op: &&Op| matches!(op.outcome, Outcome::Wrote(_) | Outcome::Read(..));
    let failed: Vec<String> = ops.iter().filter(|op| !is_done(op)).map(ToString::to_string).collect();
    assert_eq!(failed, Vec::<String>::new());
    assert_eq!(check(ops), Vec::new());
}

/// One machine starts before its clock is set. Clients write at once through its node, and then through
/// another node.
#[test]
fn f17_a_node_that_starts_hours_ahead_leaves_every_key_writable() {
    apart!();
    let mut cluster = Cluster::new(Setup::plain(3, &[0, 0, 0], WEATHER));
    cluster.until_ready(10_000);
    use_all_keys(&mut cluster, "before", 0);
    cluster.crash(0, 1, false);
    cluster.hosts[0].offset.store(2 * HOUR, Ordering::Relaxed);
    cluster.bounce(0);
    cluster.until_ready(10_000);
    use_all_keys(&mut cluster, "ahead", 0);
    use_all_keys(&mut cluster, "through another node", 1);
    let ops = cluster.recorder.ops();
    assert_all_done(&ops);
    let newest = ops.iter().filter_map(|op| match op.outcome {
        Outcome::Wrote(stamp) => Some(Stamp(stamp).wall().0),
        _ => None,
    });
    let newest = newest.max().expect("some writes succeeded");
    let now = crate::clock::EPOCH_MS + cluster.now_ms();
    assert!(
        newest < now + HOUR,
        "the node should use the time of the others, but its stamp is {newest}, now {now}"
    );
}

/// All clocks are a day ahead. They are set right while no node runs.
#[test]
fn f17_clocks_that_were_a_day_ahead_leave_every_key_writable() {
    apart!();
    let mut cluster = Cluster::new(Setup::plain(4, &[24 * HOUR; 3], WEATHER));
    cluster.until_ready(10_000);
    use_all_keys(&mut cluster, "ahead", 0);
    for host in 0..3 {
        cluster.crash(host, 1, false);
        cluster.hosts[host].offset.store(0, Ordering::Relaxed);
    }
    for host in 0..3 {
        cluster.bounce(host);
    }
    cluster.until_ready(10_000);
    use_all_keys(&mut cluster, "right", 1);
    assert_all_done(&cluster.recorder.ops());
}

/// A node starts hours ahead or behind. It must not treat a live value as expired, nor give a new value too
/// short a life.
#[test]
fn a_node_that_starts_with_a_wrong_clock_expires_nothing_too_early() {
    apart!();
    let right = 10 * HOUR;
    for wrong in [right + 2 * HOUR, right - 2 * HOUR] {
        let mut cluster = Cluster::new(Setup::plain(5, &[right; 3], WEATHER));
        cluster.until_ready(10_000);
        let use_node = |cluster: &mut Cluster, name: &'static str, node: &'static str, put: bool| {
            cluster.client(name, async move {
                let network = Arc::new(SimNetwork::default());
                let channel = link::channel(network, &format!("{node}:7400")).expect("an address");
                let mut kv = KvClient::new(channel);
                for key in ["before", "at its start"] {
                    let key = bytes::Bytes::from_static(key.as_bytes());
                    if put && (key == "before") == (name == "before") {
                        let value = bytes::Bytes::from_static(b"living");
                        let hour =
                            PutRequest { key: key.clone(), value, ttl_ms: HOUR, ..PutRequest::default() };
                        kv.put(hour).await.expect("accepted");
                    }
                    let is_written = name != "before" || key == "before";
                    let got = kv.get(GetRequest { key, ..GetRequest::default() }).await.expect("read");
                    assert_eq!(got.get_ref().found, is_written, "{name}, through {node}");
                }
            });
            cluster.run_clients();
        };
        use_node(&mut cluster, "before", "n2", true);
        cluster.crash(0, 1, false);
        cluster.hosts[0].offset.store(wrong, Ordering::Relaxed);
        cluster.bounce(0);
        cluster.until_ready(10_000);
        use_node(&mut cluster, "through the one that started", "n1", true);
        use_node(&mut cluster, "through another", "n2", false);
    }
}
