//! Tests of pipelines, against fake nodes that fail on demand.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::fake::{Fault, Node, Shared, lock, set_faults, shared, unavailable, unsure};
use futures_util::FutureExt as _;
use futures_util::future::{join, join_all, select_all};
use quoral_client::{Applied, Client, Code, Keyspace, Pipeline};

/// Fake nodes that share their data.
async fn nodes(count: usize) -> (Shared, Vec<Node>) {
    let shared = shared();
    let mut nodes = Vec::new();
    for _ in 0..count {
        nodes.push(Node::start(&shared).await);
    }
    (shared, nodes)
}

fn connect(nodes: &[Node]) -> (Pipeline, Keyspace) {
    let endpoints = nodes.iter().map(|node| node.address.to_string());
    let client = Client::builder().endpoints(endpoints).timeout(Duration::from_secs(10)).hedge_after(None);
    let client = client.retry_budget(1.0, 1_000).connect_lazy().expect("addresses");
    (client.pipeline(), client.keyspace("default"))
}

/// Makes the first request of the kind `verb` fail.
fn fail_first(shared: &Shared, verb: &'static str, fault: fn() -> Fault) {
    let mut is_first = true;
    set_faults(shared, move |op| {
        let fails = op == verb && is_first;
        is_first &= !fails;
        fails.then(fault)
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn each_of_many_requests_has_its_own_answer() {
    let (_shared, nodes) = nodes(2).await;
    let (pipeline, keys) = connect(&nodes);
    let put = |number: u32| pipeline.put(keys.put(format!("k{number}"), format!("v{number}")));
    for done in join_all((0..3_000).map(put)).await {
        assert_eq!(done.expect("taken").attempts, 1);
    }
    let get = |number: u32| pipeline.get(keys.get(format!("k{number}")));
    for (number, found) in join_all((0..3_000).map(get)).await.into_iter().enumerate() {
        let found = found.expect("answered");
        assert_eq!(found.one().expect("one"), Some(&format!("v{number}").into()));
    }
    pipeline.delete(keys.delete("k7")).await.expect("deleted");
    assert!(pipeline.get(keys.get("k7")).await.expect("answered").is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pipeline_retries_like_single_calls() {
    let (shared, nodes) = nodes(2).await;
    let (pipeline, keys) = connect(&nodes);
    fail_first(&shared, "put", || Fault::Before(unavailable()));
    let done =
        pipeline.put(keys.put("k", "v").unnamed()).await.expect("the first attempt was surely not applied");
    assert_eq!(done.attempts, 2);
    fail_first(&shared, "put", || Fault::After(unsure()));
    let error = pipeline.put(keys.put("k", "v").unnamed()).await.expect_err("in doubt");
    assert_eq!((error.applied, error.code, error.attempts), (Applied::Maybe, Code::DeadlineExceeded, 1));
    fail_first(&shared, "put", || Fault::After(unsure()));
    assert_eq!(pipeline.put(keys.put("k", "v")).await.expect("it has a request id").attempts, 2);
    fail_first(&shared, "put", || Fault::After(unsure()));
    assert_eq!(
        pipeline.put(keys.put("k", "v").repeatable()).await.expect("the caller allows it").attempts,
        2
    );
    fail_first(&shared, "get", || Fault::Before(unavailable()));
    assert_eq!(pipeline.get(keys.get("k")).await.expect("a read").attempts, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_survive_a_broken_stream() {
    let (shared, mut nodes) = nodes(2).await;
    let (pipeline, keys) = connect(&nodes);
    // Tells when 500 of the 2 000 requests have arrived.
    let arrived = Arc::new(AtomicU64::new(0));
    let some_arrived = Arc::new(tokio::sync::Notify::new());
    let notify = some_arrived.clone();
    set_faults(&shared, move |_| {
        if arrived.fetch_add(1, Ordering::Relaxed) == 500 {
            notify.notify_one();
        }
        None
    });
    let load = tokio::spawn(async move {
        let put = |number: u32| pipeline.put(keys.put(format!("k{number}"), "v"));
        let done = join_all((0..2_000).map(put)).await;
        let unnamed = pipeline.put(keys.put("last", "v").unnamed()).await;
        (done, unnamed)
    });
    some_arrived.notified().await;
    nodes[0].kill();
    let (done, unnamed) = load.await.expect("no panic");
    let failed: Vec<_> = done.into_iter().filter_map(Result::err).collect();
    assert!(failed.is_empty(), "{} failed, as {:?}", failed.len(), failed[0]);
    unnamed.expect("the other node takes it");
    assert_eq!(lock(&shared).rows.len(), 2_001);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_belongs_to_a_session_is_refused() {
    let (shared, nodes) = nodes(1).await;
    let (pipeline, _) = connect(&nodes);
    let endpoint = nodes[0].address.to_string();
    let client = Client::builder().endpoints([endpoint]).connect_lazy().expect("an address");
    let put = client.session().keyspace("default").put("k", "v");
    let error = pipeline.put(put).await.expect_err("requests of a session are sent one after the other");
    assert_eq!((error.code, error.attempts), (Code::InvalidArgument, 0));
    assert!(lock(&shared).log.iter().all(|(op, _)| op != "put"));
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_pipeline_only_small_repeatable_requests_go_on_a_stream() {
    let (shared, nodes) = nodes(1).await;
    let (_, keys) = connect(&nodes);
    keys.put("k", vec![0; 20_000]).await.expect("taken");
    keys.put("k", "v").unnamed().await.expect("taken");
    assert_eq!(lock(&shared).streamed, 0);
    keys.put("k", "w").await.expect("taken");
    assert_eq!(keys.get("k").await.expect("answered").one().expect("one"), Some(&"w".into()));
    keys.delete("k").await.expect("deleted");
    assert_eq!(lock(&shared).streamed, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_become_calls_where_streams_are_forbidden() {
    let (shared, nodes) = nodes(1).await;
    lock(&shared).forbids_streams = true;
    let (_, keys) = connect(&nodes);
    assert_eq!(keys.put("k", "v").await.expect("taken").attempts, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_requests_on_a_stream_hold_up_no_others() {
    let (shared, nodes) = nodes(1).await;
    lock(&shared).stalls_streams = true;
    let (_, keys) = connect(&nodes);
    let (first, ..) = select_all((0..129).map(|_| keys.get("k").into_future())).await;
    assert_eq!(first.expect("the last one is a call").attempts, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_leave_a_node_that_stands_still_beyond_the_budget() {
    let (frozen, working) = (nodes(1).await, nodes(1).await);
    lock(&frozen.0).stalls_streams = true;
    let endpoints = [&frozen, &working].map(|(_, nodes)| nodes[0].address.to_string());
    let client = Client::builder().endpoints(endpoints).routing(false).in_order(true).retry_budget(0.0, 4);
    let client = client.hedge_after(Some(Duration::from_secs(1))).connect_lazy().expect("addresses");
    let keys = client.keyspace("default");
    keys.put("k", "v").unnamed().await.expect("this call connects to the first node");
    let mut stuck = join_all((0..20).map(|_| keys.get("k").into_future()));
    assert!((&mut stuck).now_or_never().is_none());
    // The budget pays for this request, whose answer shows that the second node works.
    assert_eq!(keys.get("k").await.expect("the working node answers").attempts, 2);
    for found in stuck.await {
        assert_eq!(found.expect("the working node answers").attempts, 2);
    }
}

/// The default budget pays for 100 retries at once.
#[tokio::test(flavor = "multi_thread")]
async fn all_requests_leave_a_node_that_dies_even_if_they_are_more_than_the_budget() {
    let (mut dying, working) = (nodes(1).await, nodes(1).await);
    lock(&dying.0).stalls_streams = true;
    let endpoints = [&dying, &working].map(|(_, nodes)| nodes[0].address.to_string());
    let client = Client::builder().endpoints(endpoints).routing(false).in_order(true).hedge_after(None);
    let client = client.timeout(Duration::from_secs(60)).connect_lazy().expect("addresses");
    let (pipeline, keys) = (client.pipeline(), client.keyspace("default"));
    keys.put("k", "v").unnamed().await.expect("this call connects to the first node");
    let mut stuck = join_all((0..500).map(|number| pipeline.put(keys.put(format!("k{number}"), "v"))));
    // Without this, tokio would let only the first requests begin.
    assert!(tokio::task::unconstrained(&mut stuck).now_or_never().is_none());
    dying.1[0].kill();
    let attempts: Vec<u32> = stuck.await.into_iter().flatten().map(|done| done.attempts).collect();
    assert_eq!(attempts.len(), 500, "the other puts have failed");
    assert_eq!(attempts, [2; 500]);
    assert_eq!(lock(&working.0).rows.len(), 500);
}

/// The first node gets 20 requests, answers one later request, and then stays silent. When the 20 requests have waited for 200 ms,
/// the node has been silent for less than that. So their hedges are not free yet, and the client must decide again later.
#[tokio::test(flavor = "multi_thread")]
async fn requests_leave_a_node_that_falls_silent_after_they_were_sent() {
    let (frozen, working) = (nodes(1).await, nodes(1).await);
    lock(&frozen.0).stalls_streams = true;
    let endpoints = [&frozen, &working].map(|(_, nodes)| nodes[0].address.to_string());
    let client = Client::builder().endpoints(endpoints).routing(false).in_order(true).retry_budget(1.0, 2);
    let client = client.hedge_after(Some(Duration::from_millis(200))).timeout(Duration::from_secs(20));
    let keys = client.connect_lazy().expect("addresses").keyspace("default");
    keys.put("k", "v").unnamed().await.expect("this call connects to the first node");
    let mut stuck = join_all((0..20).map(|_| keys.get("k").into_future()));
    assert!((&mut stuck).now_or_never().is_none());
    keys.put("k", "v").unnamed().await.expect("this call is the last one that the first node answers");
    // This request adds one hedge to the budget. The answer to that hedge shows that the second node works.
    let (stuck, last) = join(stuck, keys.get("k").into_future()).await;
    last.expect("the working node answers");
    for found in stuck {
        assert_eq!(found.expect("the working node answers").attempts, 2);
    }
}
