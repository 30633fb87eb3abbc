//! The Rust client `quoral-client` with real nodes. It finds all nodes, sends requests to the home replicas
//! of a key, and loses or repeats no write when nodes die. Also runs its example, the shopping cart.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::TryStreamExt as _;
use quoral_client::{Applied, Builder, Client, Code, Error, Keyspace, Level, NewKeyspace, Outcome};

use crate::client::{for_each, wait_for_all};
use crate::cluster::{BINARY, Cluster, cli, free_ports, http_get, said};

#[path = "../../client/examples/cart/main.rs"]
mod cart;
mod conditional;
mod rows;

async fn three() -> (Cluster, Vec<SocketAddr>) {
    let cluster = Cluster::start(3);
    let clients = cluster.all_clients();
    wait_for_all(&clients, 3).await;
    (cluster, clients)
}

fn builder(endpoints: &[SocketAddr]) -> Builder {
    let endpoints = endpoints.iter().map(ToString::to_string);
    Client::builder().endpoints(endpoints).timeout(Duration::from_secs(10))
}

async fn connect(endpoints: &[SocketAddr]) -> Client {
    builder(endpoints).connect().await.expect("a cluster")
}

/// How many requests the nodes have forwarded to a home replica.
fn forwarded(cluster: &Cluster) -> f64 {
    let of = |node: &crate::cluster::Node| {
        let (_, page) = http_get(node.http, "/metrics").expect("metrics");
        let line = page.lines().find(|line| line.starts_with("quoral_requests_forwarded_total"));
        line.and_then(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).expect("the metric")
    };
    cluster.nodes.iter().map(of).sum()
}

async fn put_all(keys: &Keyspace, prefix: &str, count: usize) -> Vec<Result<quoral_client::Written, Error>> {
    let puts = (0..count).map(|n| keys.put(format!("{prefix}{n}"), format!("{n}")).into_future());
    for_each(puts.collect(), 16, |put| put).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_finds_every_node_and_asks_home_replicas() {
    let (mut cluster, clients) = three().await;
    // On a busy machine an answer may take so long that the client would also ask another node.
    let client = builder(&clients[..1]).hedge_after(None).connect().await.expect("a cluster");
    let all: BTreeSet<String> = clients.iter().map(ToString::to_string).collect();
    let end = Instant::now() + Duration::from_secs(20);
    // Gossip brings the address of a node a little later than the node itself.
    while client.endpoints().into_iter().collect::<BTreeSet<_>>() != all {
        assert!(Instant::now() < end, "it knows {:?}", client.endpoints());
        client.refresh().await.expect("the cluster answers");
    }
    let keys = client.keyspace("default");
    let mut round = 0;
    loop {
        let before = forwarded(&cluster);
        for done in put_all(&keys, &format!("{round}-"), 100).await {
            assert_eq!(done.expect("put").attempts, 1);
        }
        // At first the client has one connection. A node that is not the first home replica of a key forwards
        // a write with a request id.
        if forwarded(&cluster) == before {
            break;
        }
        assert!(Instant::now() < end, "writes are still forwarded");
        round += 1;
    }
    cluster.check();
}

/// A node that is not the first home replica of a key forwards its puts. That would be two puts in three if `bench` chose the
/// nodes without regard to the keys.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: ./check full runs it"]
async fn bench_sends_its_puts_to_the_first_home_replica_also_on_streams() {
    let (mut cluster, clients) = three().await;
    // `bench` asks the first node for the addresses of all nodes. So the test waits until that node has learned them by gossip.
    let end = Instant::now() + Duration::from_secs(20);
    loop {
        let client = builder(&clients[..1]).connect_lazy().expect("an address");
        client.refresh().await.expect("the first node answers");
        if client.endpoints().len() == clients.len() {
            break;
        }
        assert!(Instant::now() < end, "it knows {:?}", client.endpoints());
    }
    for way in [&[][..], &["--stream"]] {
        let before = forwarded(&cluster);
        let bench = ["bench", "--workload", "put", "--ops", "600", "--warmup", "0", "--concurrency", "2"];
        let (output, _) = cli(&clients[..1], &[&bench[..], way].concat());
        assert!(output.status.success(), "{}", said(&output));
        // The first puts do not wait until the connections to all nodes are open.
        let forwarded = forwarded(&cluster) - before;
        assert!(forwarded < 200.0, "{forwarded} of 600 puts were forwarded with {way:?}");
    }
    cluster.check();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "CI runs it: ./check tests"]
async fn writes_survive_the_deaths_of_nodes_and_are_applied_once() {
    let (mut cluster, clients) = three().await;
    let client = connect(&clients).await;
    let info = client.ensure_keyspace(NewKeyspace::siblings("carts")).await.expect("a keyspace");
    assert_eq!(client.ensure_keyspace(NewKeyspace::siblings("carts")).await, Ok(info));
    let other = client.ensure_keyspace(NewKeyspace::lww("carts")).await.expect_err("of another policy");
    assert!(other.message.contains("conflicts"), "{other}");
    let carts = client.keyspace("carts");
    let mut retried = 0;
    for round in 0..3 {
        let carts = carts.clone();
        let prefix = format!("{round}-");
        let puts = tokio::spawn(async move { put_all(&carts, &prefix, 400).await });
        // The node is killed while the writes run. If they have already ended, the next round may hit them.
        cluster.nodes[round].kill();
        for done in puts.await.expect("no panic") {
            retried += u32::from(done.expect("two nodes run").attempts > 1);
        }
        cluster.nodes[round].start();
        cluster.wait_ready();
        wait_for_all(&clients, 3).await;
    }
    assert!(retried > 0, "no write was in progress when a node died");
    let entries: Vec<_> = carts.scan().entries().try_collect().await.expect("a scan");
    assert_eq!(entries.len(), 1_200);
    for entry in entries {
        assert_eq!(
            entry.siblings.len(),
            1,
            "a write without a context that was applied twice makes two siblings: {entry:?}"
        );
    }
    cluster.check();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_continues_in_another_client() {
    let mut cluster = Cluster::made(3);
    // Without hints and repairs a node lacks the writes that it missed.
    let bootstrap = format!("{}\n[hints]\nwindow_ms = 0\n[repair]\ninterval_ms = 0\n", cluster.bootstrap());
    cluster.nodes.iter().for_each(|node| node.configure("", &bootstrap));
    cluster.start_all();
    let clients = cluster.all_clients();
    wait_for_all(&clients, 3).await;
    cluster.nodes[2].kill();
    let session = connect(&clients[..2]).await.session();
    let mine = session.keyspace("default");
    for n in 0..20 {
        mine.put(format!("k{n}"), "mine").w(Level::One).await.expect("two nodes run");
    }
    assert_eq!(mine.scan().pages().next().await.expect_err("no session").code, Code::InvalidArgument);
    assert_eq!(mine.batch().get("k").await.expect_err("no session").code, Code::InvalidArgument);
    cluster.nodes[2].start();
    cluster.wait_ready();
    wait_for_all(&clients, 3).await;
    let late = Client::builder().endpoints([clients[2].to_string()]).routing(false);
    let late = late.connect().await.expect("the node runs again");
    let session = late.session_from(session.token().await);
    let plain = late.keyspace("default");
    let mut behind = 0;
    for n in 0..20 {
        let key = format!("k{n}");
        behind += u32::from(plain.get(&key).r(Level::One).await.expect("get").is_empty());
        let found = session.keyspace("default").get(&key).r(Level::One).await.expect("get");
        assert_eq!(found.one().expect("lww").map(|value| &value[..]), Some(b"mine".as_slice()), "{key}");
    }
    assert!(behind > 0, "the restarted node has all writes, so this test shows nothing");
    cluster.check();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_has_an_outcome_for_each_item() {
    let (mut cluster, clients) = three().await;
    // This test counts attempts. So the client must not send a slow request to a second node (a hedge).
    let client = builder(&clients).hedge_after(None).connect().await.expect("a cluster");
    let keys = client.keyspace("default");
    let batch =
        keys.batch().put("a", "1").put(("b", "x"), "2").item(keys.get("a").r(Level::All)).put("", "3");
    let outcomes = batch.delete("c").await.expect("a batch");
    let kinds: Vec<&str> = outcomes
        .iter()
        .map(|outcome| match outcome {
            Ok(Outcome::Written(_)) => "written",
            Ok(Outcome::Found(_)) => "found",
            Err(error) if error.code == Code::InvalidArgument && error.applied == Applied::No => "refused",
            Err(error) => panic!("{error:?}"),
        })
        .collect();
    assert_eq!(kinds, ["written", "written", "found", "refused", "written"]);
    let mut all = BTreeMap::new();
    let mut entries = std::pin::pin!(keys.scan().entries());
    while let Some(entry) = entries.try_next().await.expect("a scan") {
        all.insert((entry.key.partition, entry.key.sort), entry.siblings[0].value.clone());
    }
    assert_eq!(all[&("b".into(), "x".into())], "2");
    // A wrong request is sent only once. (This is tested with all nodes, because with one of them down a
    // second attempt may be needed.)
    let wrong = keys.put("a", "3").w(4).await.expect_err("there are only three replicas");
    assert_eq!((wrong.code, wrong.applied, wrong.attempts), (Code::InvalidArgument, Applied::No, 1));

    cluster.nodes[2].kill();
    let error = keys.put("a", "3").w(Level::All).timeout(Duration::from_secs(4)).await;
    let error = error.expect_err("one node is down");
    assert_eq!(error.required, 3, "{error:?}");
    cluster.nodes[2].start();
    cluster.wait_ready();
    cluster.check();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_get_tells_the_stamp_of_a_tombstone() {
    let (mut cluster, clients) = three().await;
    for streams in [true, false] {
        let client = builder(&clients).streams(streams).connect().await.expect("a cluster");
        let keys = client.keyspace("default");
        let key = format!("streams:{streams}");
        let get = async || {
            let (found, tombstone) = keys.get(&key).with_tombstone_stamp().await.expect("a get");
            (found.siblings.len(), tombstone)
        };
        assert_eq!(get().await, (0, None), "never written");
        keys.put(&key, "1").await.expect("a put");
        assert_eq!(get().await, (1, None));
        let deleted = keys.delete(&key).await.expect("a delete");
        assert_eq!(get().await, (0, Some(deleted.stamp)));
        let put = keys.put(&key, "2").ttl(Duration::from_millis(1)).await.expect("a put");
        let end = Instant::now() + Duration::from_secs(20);
        while get().await != (0, Some(put.stamp)) {
            assert!(Instant::now() < end, "an expired value is a tombstone: {:?}", get().await);
        }
    }

    let client = connect(&clients).await;
    client.ensure_keyspace(NewKeyspace::siblings("carts")).await.expect("a keyspace");
    let carts = client.keyspace("carts");
    let bread = carts.put("cart", "bread").await.expect("a put");
    let milk = carts.put("cart", "milk").await.expect("a put");
    let first = carts.delete("cart").context(bread.context).await.expect("a delete");
    let (found, tombstone) = carts.get("cart").with_tombstone_stamp().await.expect("a get");
    assert_eq!((found.siblings.len(), tombstone), (1, None), "a value beside a tombstone");
    let second = carts.delete("cart").context(milk.context).await.expect("a delete");
    let (found, tombstone) = carts.get("cart").with_tombstone_stamp().await.expect("a get");
    assert_eq!((found.siblings.len(), tombstone), (0, Some(first.stamp.max(second.stamp))));
    cluster.check();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cart_of_the_dynamo_paper_has_what_both_devices_added() {
    let items = cart::run(Path::new(BINARY), free_ports(40)).await.expect("the example runs");
    assert_eq!(items, ["bread", "eggs", "milk"].map(String::from).into());
}

#[tokio::test]
async fn a_delete_without_a_context_deletes_the_siblings_that_are_there() {
    let cluster = Cluster::start(1);
    let client = connect(&cluster.all_clients()).await;
    client.ensure_keyspace(NewKeyspace::siblings("carts").n(1)).await.expect("a keyspace");
    let carts = client.keyspace("carts");
    let keys = ["call", "session", "pipeline", "batch", "empty context", "no id", "own id", "seen nothing"];
    let nothing = carts.get("seen nothing").await.expect("a get").context;
    for (key, value) in keys.into_iter().flat_map(|key| [(key, "bread"), (key, "milk")]) {
        carts.put(key, value).await.expect("a put");
    }
    carts.delete("call").await.expect("a delete");
    client.session().keyspace("carts").delete("session").await.expect("a delete");
    client.pipeline().delete(carts.delete("pipeline")).await.expect("a delete");
    carts.delete("empty context").context(quoral_client::Context::default()).await.expect("a delete");
    let empty = |key: &'static str| carts.delete(key).context(quoral_client::Context::default());
    empty("no id").unnamed().await.expect("a delete");
    let own_id = empty("own id").request_id(quoral_client::RequestId([7; 16]));
    client.pipeline().delete(own_id).await.expect("a delete");
    carts.delete("seen nothing").context(nothing).await.expect("a delete");
    let nowhere = client.keyspace("nowhere").delete("batch");
    let outcomes = carts.batch().item(nowhere).delete("batch").get("batch").await.expect("a batch");
    let codes: Vec<_> =
        outcomes.iter().map(|outcome| outcome.as_ref().err().map(|error| error.code)).collect();
    assert_eq!(codes, [Some(Code::NotFound), None, None]);
    for (key, left) in keys.into_iter().zip([0, 0, 0, 0, 2, 2, 2, 2]) {
        assert_eq!(carts.get(key).await.expect("a get").siblings.len(), left, "{key}");
    }

    // A clone is the same write, so its answer must not cover a later value.
    let delete = carts.delete("call");
    delete.clone().await.expect("a delete");
    carts.put("call", "later").await.expect("a put");
    let again = delete.await.expect("the same delete");
    carts.put("call", "beside it").context(again.context).await.expect("a put");
    assert_eq!(carts.get("call").await.expect("a get").siblings.len(), 2);
}
