//! Tests of retries, failover, budgets and deadlines, against fake nodes that fail on demand.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::fake::{Fault, Node, Shared, failure, lock, set_faults, shared, unavailable, unsure};
use futures_util::TryStreamExt as _;
use quoral_client::{
    Applied, Builder, Client, Code, Conflict, Entry, Error, Found, Keyspace, Op, Reached, RetryPolicy, Scan,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tonic::{Response, Status};
use tonic_types::StatusExt as _;

/// Fake nodes that share their data.
async fn nodes(count: usize) -> (Shared, Vec<Node>) {
    let shared = shared();
    let mut nodes = Vec::new();
    for _ in 0..count {
        nodes.push(Node::start(&shared).await);
    }
    (shared, nodes)
}

/// Slow answers cause no second request, because the tests count the requests, and the machine may be busy.
fn builder(nodes: &[Node]) -> Builder {
    let endpoints = nodes.iter().map(|node| node.address.to_string());
    Client::builder().endpoints(endpoints).timeout(Duration::from_secs(5)).hedge_after(None)
}

fn keys(builder: Builder) -> Keyspace {
    builder.connect_lazy().expect("addresses").keyspace("default")
}

/// Makes the first `count` requests of the kind `verb` fail.
fn fail_first(
    shared: &Shared,
    verb: &'static str,
    count: u32,
    mut fault: impl FnMut() -> Fault + Send + 'static,
) {
    let mut left = count;
    set_faults(shared, move |op| {
        let fails = op == verb && left > 0;
        left -= u32::from(fails);
        fails.then(&mut fault)
    });
}

/// How many requests of the kind `verb` have arrived at the nodes.
fn arrived(shared: &Shared, verb: &str) -> usize {
    lock(shared).log.iter().filter(|(op, _)| op == verb).count()
}

#[tokio::test]
async fn a_write_that_was_surely_not_applied_is_sent_again() {
    let (shared, nodes) = nodes(2).await;
    fail_first(&shared, "put", 2, || Fault::Before(unavailable()));
    let done = keys(builder(&nodes)).put("k", "v").unnamed().await.expect("the third attempt succeeds");
    assert_eq!((done.attempts, arrived(&shared, "put")), (3, 3));
}

#[tokio::test]
async fn a_write_in_doubt_is_sent_again_only_with_a_request_id() {
    let (shared, nodes) = nodes(2).await;
    let keys = keys(builder(&nodes));
    fail_first(&shared, "put", 1, || Fault::After(unsure()));
    let done = keys.put("k", "v").await.expect("the second attempt is answered");
    assert_eq!(done.attempts, 2);
    let id = lock(&shared).last_put.clone().expect("a put").request_id;
    assert_eq!(id.len(), 16);

    fail_first(&shared, "put", 1, || Fault::After(unsure()));
    let error = keys.put("k", "v").unnamed().await.expect_err("in doubt");
    assert_eq!((error.applied, error.code, error.attempts), (Applied::Maybe, Code::DeadlineExceeded, 1));
    assert_eq!((error.required, error.received), (2, 1));
    assert!(lock(&shared).last_put.clone().expect("a put").request_id.is_empty());

    fail_first(&shared, "del", 1, || Fault::After(Status::unavailable("the connection broke")));
    assert_eq!(keys.delete("k").await.expect("it has a request id").attempts, 2);
}

#[tokio::test]
async fn a_write_stays_in_doubt_when_later_attempts_are_refused() {
    let (shared, nodes) = nodes(1).await;
    let mut puts = 0;
    set_faults(&shared, move |op| {
        puts += u32::from(op == "put");
        let fault = || if puts == 1 { Fault::After(unsure()) } else { Fault::Before(unavailable()) };
        (op == "put").then(fault)
    });
    let policy = RetryPolicy { attempts: 3, backoff: Duration::from_millis(1), ..RetryPolicy::default() };
    let error = keys(builder(&nodes).retries(policy)).put("k", "v").await.expect_err("refused in the end");
    assert_eq!((error.applied, error.attempts), (Applied::Maybe, 3));
}

#[tokio::test]
async fn a_transaction_is_sent_again_with_its_id_and_stays_in_doubt() {
    let (shared, nodes) = nodes(2).await;
    let policy = RetryPolicy { attempts: 3, ..RetryPolicy::default() };
    let keys = keys(builder(&nodes).retries(policy).request_ids(false));
    let held = || failure(Code::Unavailable, "held", quoral_proto::Applied::No, 0, 0);
    let mut faults = [held(), unsure(), held()].into_iter().map(Fault::Before);
    set_faults(&shared, move |op| if op == "transact" { faults.next() } else { None });
    let transaction = keys.transact().delete("k");
    let error = transaction.clone().await.expect_err("three failures");
    assert_eq!((error.applied, error.attempts), (Applied::Maybe, 3));
    assert_eq!(transaction.await.expect("an answer").attempts, 1);
    let ids = lock(&shared).put_ids.clone();
    assert!(ids[0].len() == 16 && ids == vec![ids[0].clone(); 4], "{ids:?}");
}

#[tokio::test]
async fn an_invalid_request_is_sent_once() {
    let (shared, nodes) = nodes(2).await;
    let client = builder(&nodes).connect_lazy().expect("addresses");
    let error = client.keyspace("nowhere").put("k", "v").await.expect_err("there is no such keyspace");
    assert_eq!((error.code, error.applied, error.reached), (Code::NotFound, Applied::No, Reached::Node));
    assert_eq!(arrived(&shared, "put"), 1);
}

#[tokio::test]
async fn a_client_that_never_retries_sends_once() {
    let (shared, nodes) = nodes(2).await;
    let keys = keys(builder(&nodes).retries(RetryPolicy::NEVER).routing(false));
    fail_first(&shared, "get", 1, || Fault::Before(unavailable()));
    let error = keys.get("k").await.expect_err("refused");
    assert_eq!((error.attempts, arrived(&shared, "get")), (1, 1));
}

#[tokio::test]
async fn an_overloaded_node_gets_the_pause_that_it_asks_for() {
    let (shared, nodes) = nodes(1).await;
    let busy = || {
        let delay = tonic_types::ErrorDetails::with_retry_info(Some(Duration::from_millis(300)));
        Status::with_error_details(Code::ResourceExhausted, "busy", delay)
    };
    fail_first(&shared, "put", 1, move || Fault::Before(busy()));
    let began = Instant::now();
    let done = keys(builder(&nodes)).put("k", "v").unnamed().await.expect("the second attempt succeeds");
    assert_eq!(done.attempts, 2);
    assert!(began.elapsed() >= Duration::from_millis(300));
}

#[tokio::test]
async fn the_budget_limits_retries_when_everything_fails() {
    let (shared, nodes) = nodes(3).await;
    set_faults(&shared, |op| (op == "get").then(|| Fault::Before(unavailable())));
    let policy = RetryPolicy { backoff: Duration::from_micros(1), ..RetryPolicy::default() };
    let keys = keys(builder(&nodes).retries(policy).retry_budget(0.1, 10));
    for _ in 0..200 {
        keys.get("k").await.expect_err("refused");
    }
    let all = arrived(&shared, "get");
    // The budget has 10 retries at first and earns 20. The client's own requests earn a little too.
    assert!((200..=200 + 10 + 20 + 2).contains(&all), "{all} for 200 requests");
}

/// To the client, an error without details looks like a broken connection. A proxy in front of overloaded nodes may send such errors.
#[tokio::test]
async fn a_request_gets_at_most_one_free_retry_when_all_connections_break() {
    let (shared, nodes) = nodes(3).await;
    set_faults(&shared, |op| (op == "get").then(|| Fault::Before(Status::unavailable("reset"))));
    let keys = keys(builder(&nodes).streams(false).routing(false).retry_budget(0.0, 0));
    let error = keys.get("k").await.expect_err("all connections break");
    assert_eq!((error.reached, error.attempts, arrived(&shared, "get")), (Reached::Connection, 2, 2));
}

#[tokio::test]
async fn retries_end_at_the_deadline() {
    let (shared, nodes) = nodes(2).await;
    set_faults(&shared, |op| (op == "get").then(|| Fault::Before(unavailable())));
    let policy = RetryPolicy { attempts: 1_000, ..RetryPolicy::default() };
    let keys = keys(builder(&nodes).retries(policy));
    let began = Instant::now();
    let error = keys.get("k").timeout(Duration::from_millis(500)).await.expect_err("refused");
    assert!(began.elapsed() < Duration::from_millis(900), "{:?}", began.elapsed());
    assert!(error.attempts > 1, "{error:?}");
    assert_eq!((error.code, error.required), (Code::Unavailable, 2), "the error is that of the node");
}

#[tokio::test]
async fn a_write_to_a_silent_node_ends_in_doubt_at_its_deadline() {
    // This listener accepts connections and never answers.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = silent.local_addr().expect("bound").to_string();
    let builder = Client::builder().endpoints([address]).routing(false);
    let began = Instant::now();
    let put = keys(builder).put("k", "v").unnamed().timeout(Duration::from_millis(300));
    let error = put.await.expect_err("there is no answer");
    assert!(began.elapsed() < Duration::from_millis(700), "{:?}", began.elapsed());
    assert_eq!((error.applied, error.reached), (Applied::Maybe, Reached::Connection));
}

/// A second node could not answer in the remaining time. If it applied the write, the caller would not learn that.
#[tokio::test]
async fn no_hedge_begins_just_before_the_deadline() {
    let (shared, nodes) = nodes(2).await;
    lock(&shared).stalls_streams = true;
    let builder = builder(&nodes).routing(false).hedge_after(Some(Duration::from_millis(260)));
    let error = keys(builder).put("k", "v").timeout(Duration::from_millis(300)).await.expect_err("no answer");
    assert_eq!(error.attempts, 1);
}

/// The deadline is too short for the client to notice that the connection to the silent node is dead.
#[tokio::test]
async fn another_node_answers_for_a_silent_one() {
    let (shared, nodes) = nodes(1).await;
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let silent = silent.local_addr().map(|address| (address, silent)).expect("bound");
    let endpoints = [silent.0.to_string(), nodes[0].address.to_string()];
    let builder = Client::builder().endpoints(endpoints).routing(false).in_order(true);
    let keys = keys(builder.timeout(Duration::from_millis(800)));
    let done = keys.put("k", "v").await.expect("the second node answers");
    assert_eq!((done.attempts, arrived(&shared, "put")), (2, 1));
    keys.put("k", "v").unnamed().await.expect("the silent node is avoided");
    assert_eq!(keys.get("k").await.expect("answered").values().count(), 1);
}

#[tokio::test]
async fn a_dead_endpoint_uses_up_no_budget() {
    let (shared, mut nodes) = nodes(3).await;
    let keys = keys(builder(&nodes).retry_budget(0.0, 2));
    keys.put("k", "v").await.expect("all nodes are up");
    nodes[0].kill();
    nodes[1].kill();
    for _ in 0..20 {
        // A request may find two connections broken, and the second one costs a retry. Later
        // connections are refused, which costs nothing.
        keys.get("k").await.expect("one node is up");
    }
    assert_eq!(arrived(&shared, "get"), 20);
    nodes[2].kill();
    let began = Instant::now();
    let error = keys.get("k").timeout(Duration::from_secs(1)).await.expect_err("all nodes are down");
    assert_eq!((error.code, error.applied), (Code::Unavailable, Applied::No));
    assert!(began.elapsed() < Duration::from_secs(2));
    nodes[1].restart().await;
    keys.get("k").await.expect("one node is up again");
}

#[tokio::test]
async fn an_update_merges_all_values() {
    let (shared, nodes) = nodes(2).await;
    let carts = builder(&nodes).connect_lazy().expect("addresses").keyspace("carts");
    carts.put("cart", "milk").await.expect("put");
    carts.put("cart", "eggs").await.expect("put");
    let found = carts.get("cart").await.expect("get");
    assert_eq!(found.one(), Err(Conflict { siblings: 2 }));
    fail_first(&shared, "put", 1, || Fault::Before(unavailable()));
    let join = |found: &Found| {
        let mut items: Vec<&[u8]> = found.values().map(|value| &value[..]).collect();
        items.sort_unstable();
        items.join(&b' ')
    };
    carts.update("cart", join).await.expect("update");
    let found = carts.get("cart").await.expect("get");
    assert_eq!(found.one().expect("merged").map(|value| &value[..]), Some(b"eggs milk".as_slice()));
}

#[tokio::test]
async fn a_scan_continues_after_a_broken_page() {
    let (shared, nodes) = nodes(2).await;
    let keys = keys(builder(&nodes));
    for n in 0..40 {
        keys.put(("room", format!("{n:02}")), format!("{n}")).await.expect("put");
    }
    let pages = Arc::new(AtomicU32::new(0));
    let count = pages.clone();
    set_faults(&shared, move |op| {
        let breaks = op == "page" && count.fetch_add(1, Ordering::Relaxed) % 3 == 1;
        breaks.then(|| Fault::Before(Status::unavailable("broken")))
    });
    let sorts = async |scan: Scan| -> Result<Vec<u32>, Error> {
        let number =
            |entry: Entry| String::from_utf8_lossy(&entry.key.sort).parse::<u32>().expect("a number");
        scan.entries().map_ok(number).try_collect().await
    };
    assert_eq!(sorts(keys.scan_key("room")).await, Ok((0..40).collect()));
    assert_eq!(sorts(keys.scan_key("room").limit(20)).await, Ok((0..20).collect()));
    assert_eq!(sorts(keys.scan_key("room").reverse().limit(10)).await, Ok((30..40).rev().collect()));
    assert_eq!(sorts(keys.scan()).await.expect("all").len(), 40);
    assert!(pages.load(Ordering::Relaxed) > 9, "some pages were broken");
    let mut first = keys.scan_key("room").limit(7).pages();
    let page = first.next().await.expect("no error").expect("a page");
    assert_eq!(first.next().await, Ok(None), "the limit is reached");
    assert_eq!(sorts(keys.scan_key("room").cursor(page.cursor)).await, Ok((7..40).collect()));
}

#[tokio::test]
async fn an_invalid_endpoint_is_refused_at_once() {
    for bad in [vec![], vec!["nowhere"]] {
        let error = Client::builder().endpoints(bad).connect_lazy().map(|_| ()).expect_err("refused");
        assert_eq!((error.code, error.applied), (Code::InvalidArgument, Applied::No));
    }
}

/// A proxy in front of a node, like a load balancer. It can forget its connections: from then on it drops
/// everything that arrives on them, and neither end is told.
struct Balancer {
    address: std::net::SocketAddr,
    /// The flag of the present connections, set when they are forgotten. Later connections get a new flag.
    forgotten: Arc<Mutex<Arc<AtomicBool>>>,
}

impl Balancer {
    async fn before(node: &Node) -> Balancer {
        let node = node.address;
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        let forgotten: Arc<Mutex<Arc<AtomicBool>>> = Arc::default();
        let current = forgotten.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let node = TcpStream::connect(node).await.expect("the node is up");
                let forgotten = current.lock().expect("whole").clone();
                let (from_client, to_client) = client.into_split();
                let (from_node, to_node) = node.into_split();
                tokio::spawn(carry(from_client, to_node, forgotten.clone()));
                tokio::spawn(carry(from_node, to_client, forgotten));
            }
        });
        Balancer { address, forgotten }
    }

    fn forget(&self) {
        std::mem::take(&mut *self.forgotten.lock().expect("whole")).store(true, Ordering::Relaxed);
    }
}

/// Copies bytes until the connection is forgotten.
async fn carry(mut source: OwnedReadHalf, mut sink: OwnedWriteHalf, forgotten: Arc<AtomicBool>) {
    let mut buffer = vec![0; 65_536];
    while let Ok(read @ 1..) = source.read(&mut buffer).await {
        if !forgotten.load(Ordering::Relaxed) && sink.write_all(&buffer[..read]).await.is_err() {
            return;
        }
    }
    // The sockets stay open, so that neither end learns that the proxy no longer forwards anything.
    std::future::pending::<()>().await;
}

#[tokio::test]
async fn a_forgotten_connection_is_replaced() {
    let (_, nodes) = nodes(1).await;
    let balancer = Balancer::before(&nodes[0]).await;
    let client = Client::builder().endpoints([balancer.address.to_string()]).routing(false);
    let client = client.timeout(Duration::from_secs(10)).connect_lazy().expect("an address");
    let keys = client.keyspace("default");
    let pipeline = client.pipeline();
    keys.put("k", "v").await.expect("stored");
    pipeline.get(pipeline.keyspace("default").get("k")).await.expect("found");
    for _ in 0..2 {
        balancer.forget();
        let began = Instant::now();
        assert!(!keys.get("k").await.expect("within the time of one request").is_empty());
        pipeline.get(pipeline.keyspace("default").get("k")).await.expect("on a stream too");
        assert!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
    }
}

#[tokio::test]
async fn an_attempt_is_the_first_only_while_no_other_can_have_taken_effect() {
    let (shared, nodes) = nodes(2).await;
    let client = builder(&nodes).connect_lazy().expect("addresses");
    let keys = client.keyspace("default");
    let is_first = async |put: quoral_client::Put, is_piped| {
        if is_piped { client.pipeline().put(put).await } else { put.await }.expect("put");
        lock(&shared).last_put.clone().expect("a put").first_attempt
    };
    for is_piped in [false, true] {
        assert!(is_first(keys.put("k", "v"), is_piped).await);
        fail_first(&shared, "put", 1, || Fault::Before(unavailable()));
        assert!(is_first(keys.put("k", "v"), is_piped).await);
        fail_first(&shared, "put", 1, || Fault::After(unsure()));
        assert!(!is_first(keys.put("k", "v"), is_piped).await);
        assert!(!is_first(keys.put("k", "v").request_id(quoral_client::RequestId::random()), is_piped).await);
        let put = keys.put("k", "v");
        assert!(!is_first(put.clone(), is_piped).await && !is_first(put, is_piped).await);
    }
    keys.delete("k").await.expect("delete");
    let delete = lock(&shared).last_delete.clone().expect("a delete");
    assert!(delete.first_attempt && delete.request_id.starts_with(&[0x51, 0xC5]));
}

#[tokio::test]
async fn a_failed_condition_is_not_believed_while_its_hedge_can_take_effect() {
    let (_shared, nodes) = nodes(2).await;
    let keys =
        keys(builder(&nodes).routing(false).streams(false).hedge_after(Some(Duration::from_millis(1))));
    assert!(keys.add("k", 1).await.expect("an answer").applied);
}

#[tokio::test]
async fn no_rows_are_deleted_while_the_policy_is_unknown() {
    let (shared, nodes) = nodes(1).await;
    lock(&shared).forbids_list = true;
    let carts = builder(&nodes).connect_lazy().expect("addresses").keyspace("carts");
    carts.put("k", "v").await.expect("a put");
    let error = carts.scan_key("k").delete_all().await.expect_err("it might be a cas keyspace");
    assert!(error.message.contains("policy") && error.surely_not_applied(), "{error}");
}

/// A reference to a `Cell` is neither `Send` nor `'static`.
#[tokio::test]
async fn a_call_is_retried_even_if_it_cannot_leave_its_thread() {
    let (_shared, nodes) = nodes(1).await;
    let client = builder(&nodes).connect_lazy().expect("addresses");
    let count = &Cell::new(0);
    let send = |_| async move {
        count.set(count.get() + 1);
        if count.get() < 3 { Err(unavailable()) } else { Ok(Response::new(count)) }
    };
    assert_eq!(client.call(Op::Write, send).await.expect("the third attempt succeeds").get(), 3);
}

#[tokio::test]
async fn a_call_that_is_always_busy_ends_at_its_deadline() {
    let (_shared, nodes) = nodes(1).await;
    let client = builder(&nodes).connect().await.expect("a node");
    let send = |_| async {
        loop {
            tokio::task::coop::consume_budget().await;
        }
    };
    let call =
        async move { client.call_within::<(), _, _>(Op::Write, Duration::from_millis(500), send).await };
    let error = tokio::spawn(call).await.expect("no panic").expect_err("no answer");
    assert_eq!((error.code, error.applied, error.attempts), (Code::DeadlineExceeded, Applied::Maybe, 1));
}
