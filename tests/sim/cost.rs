//! What a put and a get cost on a cluster of three nodes: memory allocations and instructions of all nodes and the client
//! together. They are counted, not timed, because the same seed always does the same. So another program on the machine changes
//! nothing, and a slower put or get is noticed at once.
//!
//! Allocations are counted here. Instructions need valgrind: `tests/instructions` runs [`some_requests`] in it.

use std::time::Duration;

use crate::client::{Ask, Client};
use crate::cluster::{Cluster, Setup, Weather};

const WEATHER: Weather = Weather { latency_min: 1, latency_max: 1, random_order: false, tick_ms: 1 };
/// The counted number may differ from the committed one by 5 %.
const SLACK: f64 = 0.05;
/// The requests use this many keys in turn.
const KEYS: u64 = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Request {
    Put,
    /// A put with a request id. This client does not route it, so for most keys it is forwarded to another node.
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

fn assert_near(request: Request, committed: f64) {
    let counted = allocations(request);
    assert!(
        (counted / committed - 1.0).abs() <= SLACK,
        "a {request:?} needs {counted:.1} allocations, and {committed} are committed. If there is a good reason for that, \
         change the number here, and say so in the commit"
    );
}

#[test]
fn a_put_needs_as_many_allocations_as_before() {
    assert_near(Request::Put, 227.0);
    assert_near(Request::NamedPut, 415.0);
}

#[test]
fn a_get_needs_as_many_allocations_as_before() {
    assert_near(Request::Get, 137.0);
    assert_near(Request::FoundGet, 156.0);
}

/// `QUORAL_REQUESTS=put:100` sends a hundred puts.
#[test]
fn some_requests() {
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
