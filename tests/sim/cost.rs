//! What a put and a get cost on a cluster of three nodes: memory allocations and instructions of all nodes and the client
//! together. They are counted, not timed, because the same seed always does the same. So another program on the machine changes
//! nothing, and a slower put or get is noticed at once.
//!
//! Allocations are counted here. Instructions need valgrind: `tests/instructions` runs [`some_requests`] in it.

use std::time::Duration;

use bytes::Bytes;
use quoral::proto::cluster_client::ClusterClient;
use quoral::proto::{CreateKeyspaceRequest, GetRequest, PutRequest, ScanRequest, StatusRequest};

use crate::client::{Ask, Client};
use crate::cluster::{Cluster, Setup, Weather};
use crate::keyspaces::channel;

const WEATHER: Weather = Weather { latency_min: 1, latency_max: 1, random_order: false, tick_ms: 1 };
/// The counted number may differ from the committed one by 5 %.
const SLACK: f64 = 0.05;
/// The requests use this many keys in turn.
const KEYS: u64 = 10;
/// The size of a large value.
const LARGE_BYTES: usize = 64 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Request {
    Put,
    /// A put with a request id that the client has chosen.
    NamedPut,
    /// A get of a key that does not exist.
    Get,
    /// A get of a key that has a value.
    FoundGet,
}

/// Sends requests to a new cluster, one after the other. Returns how many allocations they needed.
fn send(request: Request, count: u64) -> u64 {
    let mut cluster = Cluster::new(Setup::plain(1, &[0, 0, 0], WEATHER));
    cluster.until_ready(10_000);
    let names = cluster.node_names();
    let recorder = cluster.recorder.clone();
    let space = cluster.setup.spaces[0].clone();
    cluster.client("client", async move {
        let mut client = Client::new(1, &names, Duration::from_millis(200), recorder);
        for number in 0..count {
            let ask = Ask {
                node: 0,
                space: space.clone(),
                key: format!("k{}", number % KEYS),
                timeout_ms: 2_000,
                level: None,
            };
            let is_done = match request {
                Request::Put => client.put(&ask).await,
                Request::NamedPut => client.put_named(&ask, &[0], false).await,
                // Each key is written once, before its first get.
                Request::FoundGet if number < KEYS => client.put(&ask).await,
                Request::Get | Request::FoundGet => client.get(&ask).await,
            };
            assert!(is_done, "{request:?} {number} failed");
        }
    });
    allocation_counter::measure(|| cluster.run_clients()).count_total
}

/// What one request needs, without the start of the cluster.
fn allocations(request: Request) -> f64 {
    let (few, many) = (100, 300);
    (send(request, many) - send(request, few)) as f64 / (many - few) as f64
}

/// Each row says what was counted, and has the count and the committed number. A failure lists all rows that differ.
fn assert_near(rows: &[(&str, f64, f64)]) {
    let differing: Vec<String> = rows
        .iter()
        .filter(|(_, counted, committed)| (counted / committed - 1.0).abs() > SLACK)
        .map(|(what, counted, committed)| {
            format!("{what}: {counted:.1} were counted, and {committed} are committed.")
        })
        .collect();
    assert!(
        differing.is_empty(),
        "{}\nIf there is a good reason for that, change the number here, and say so in the commit",
        differing.join("\n")
    );
}

#[test]
fn a_put_needs_as_many_allocations_as_before() {
    apart!();
    assert_near(&[
        ("allocations of a put", allocations(Request::Put), 229.0),
        ("allocations of a put with a request id", allocations(Request::NamedPut), 353.0),
    ]);
}

#[test]
fn a_get_needs_as_many_allocations_as_before() {
    apart!();
    assert_near(&[
        ("allocations of a get", allocations(Request::Get), 112.0),
        ("allocations of a get that finds a value", allocations(Request::FoundGet), 123.0),
    ]);
}

/// Writes large values under one partition key, and reads the first by gets and by scans. Returns how many bytes were allocated.
fn bytes_for_large_values(puts: u64, gets: u64, scans: u64) -> u64 {
    let mut cluster = Cluster::new(Setup::plain(1, &[0, 0, 0], WEATHER));
    cluster.until_ready(10_000);
    let names = cluster.node_names();
    let recorder = cluster.recorder.clone();
    let keyspace = cluster.setup.spaces[0].name.clone();
    cluster.client("client", async move {
        let mut kv = Client::new(1, &names, Duration::ZERO, recorder).kv_of(0);
        let (key, value) = (Bytes::from("k"), Bytes::from(vec![7; LARGE_BYTES]));
        let get = GetRequest { keyspace: keyspace.clone(), key: key.clone(), ..Default::default() };
        let scan =
            ScanRequest { keyspace: keyspace.clone(), key: key.clone(), limit: 1, ..Default::default() };
        let put = PutRequest { keyspace, key, value, ..Default::default() };
        for number in 0..puts {
            let sort = vec![0; (number % KEYS) as usize].into();
            kv.put(PutRequest { sort, ..put.clone() }).await.expect("a put");
        }
        for _ in 0..gets {
            let found = kv.get(get.clone()).await.expect("a get").into_inner();
            assert_eq!(found.siblings.len(), 1);
        }
        for _ in 0..scans {
            let page = kv.scan(scan.clone()).await.expect("a scan").into_inner().message().await;
            assert_eq!(page.expect("no error").expect("a page").entries.len(), 1);
        }
    });
    allocation_counter::measure(|| cluster.run_clients()).bytes_total
}

/// Copies are counted as the bytes that are allocated, divided by the size of the value. That includes the copies of the client, and
/// of the simulated network and storage. The second replica of a get sends only the answer that it has the same version.
#[test]
fn a_large_value_is_copied_as_often_as_before() {
    apart!();
    let (few, many) = (10, 50);
    let base = bytes_for_large_values(few, few, few);
    let copies = |bytes: u64| (bytes - base) as f64 / (many - few) as f64 / LARGE_BYTES as f64;
    assert_near(&[
        ("copies of a large put", copies(bytes_for_large_values(many, few, few)), 17.8),
        ("copies of a large get", copies(bytes_for_large_values(few, many, few)), 7.0),
        ("copies of a scan for one row", copies(bytes_for_large_values(few, few, many)), 13.8),
    ]);
}

/// `QUORAL_REQUESTS=put:100` sends a hundred puts.
#[test]
fn some_requests() {
    apart!();
    let text = std::env::var("QUORAL_REQUESTS").unwrap_or("get:1".into());
    let (request, count) = text.split_once(':').expect("REQUEST:COUNT");
    let request = match request {
        "put" => Request::Put,
        "named_put" => Request::NamedPut,
        "get" => Request::Get,
        "found_get" => Request::FoundGet,
        other => panic!("{other} is no kind of request"),
    };
    send(request, count.parse().expect("a number"));
}

/// The allocations for one status of four nodes with this many more keyspaces, while one node is down.
fn allocations_of_a_status(keyspaces: u64) -> u64 {
    let mut cluster = Cluster::new(Setup::plain(1, &[0, 0, 0, 0], WEATHER));
    cluster.until_ready(10_000);
    let names = cluster.node_names();
    let name = names[0].clone();
    cluster.client("operator", async move {
        let mut node = ClusterClient::new(channel(&name));
        for number in 0..keyspaces {
            let request = CreateKeyspaceRequest { name: format!("space{number}"), ..Default::default() };
            node.create_keyspace(request).await.expect("a keyspace");
        }
    });
    cluster.run_clients();
    cluster.crash(1, 0, false);
    cluster.run_for(1_000);
    cluster.client("watcher", async move {
        ClusterClient::new(channel(&names[0])).status(StatusRequest {}).await.expect("a status");
    });
    allocation_counter::measure(|| cluster.run_clients()).count_total
}

/// Each client asks for the status again and again, so a node must not look at each partition of each keyspace for it.
#[test]
fn the_work_for_a_status_does_not_grow_with_keyspaces_times_partitions() {
    apart!();
    let (keyspaces, partitions) = (40, 16);
    let more = allocations_of_a_status(keyspaces).saturating_sub(allocations_of_a_status(0));
    assert!(more < keyspaces * partitions, "{more} more allocations with {keyspaces} more keyspaces");
}
