//! What operators see of dead rows and backlogs, and the writes that a growing backlog slows down.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quoral::proto::cluster_client::ClusterClient;
use quoral::proto::kv_client::KvClient;
use quoral::proto::{self, batch_item, transact_action};
use quoral::telemetry::workers::Work;
use quoral::types::backlog::Backlog;
use tokio::time::Instant;

use crate::cluster::{Cluster, Setup, Weather};
use crate::keyspaces::channel;

const WEATHER: Weather = Weather { latency_min: 1, latency_max: 1, random_order: false, tick_ms: 2 };

fn cluster_of(nodes: usize) -> Cluster {
    let mut setup = Setup::plain(1, &vec![0; nodes], WEATHER);
    setup.spaces.retain(|space| usize::from(space.n) <= nodes);
    let mut cluster = Cluster::new(setup);
    cluster.until_ready(10_000);
    cluster.is_watched = false;
    cluster
}

/// Runs a client, and calls `meanwhile` before each step.
fn run<T: 'static>(
    cluster: &mut Cluster,
    meanwhile: impl Fn(&Cluster),
    client: impl Future<Output = T> + 'static,
) -> T {
    let result = Rc::new(Cell::new(None));
    let cell = result.clone();
    cluster.client(&format!("client{}", cluster.now_ms()), async move { cell.set(Some(client.await)) });
    meanwhile(cluster);
    while !cluster.step() {
        meanwhile(cluster);
    }
    result.take().expect("the client has ended")
}

async fn status_after(node: String, seconds: u64) -> proto::StatusResponse {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    ClusterClient::new(channel(&node)).status(proto::StatusRequest {}).await.expect("a status").into_inner()
}

fn put(key: String) -> proto::PutRequest {
    proto::PutRequest { key: key.into(), value: vec![7; 200].into(), ..Default::default() }
}

fn batch(requests: impl IntoIterator<Item = batch_item::Request>) -> proto::BatchRequest {
    let items = requests.into_iter().map(|request| proto::BatchItem { request: Some(request) });
    proto::BatchRequest { items: items.collect(), ..Default::default() }
}

#[test]
fn status_estimates_live_and_dead_rows_although_no_node_has_all_of_them() {
    apart!();
    let mut cluster = cluster_of(4);
    let node = cluster.hosts[0].name.clone();
    let status = run(&mut cluster, |_| {}, async move {
        let write = |number| match number % 4 {
            0 => batch_item::Request::Delete(proto::DeleteRequest {
                key: format!("k{number}").into(),
                ..Default::default()
            }),
            _ => batch_item::Request::Put(put(format!("k{number}"))),
        };
        KvClient::new(channel(&node)).batch(batch((0..400).map(write))).await.expect("written");
        status_after(node, 6).await
    });
    let size = |name: &str| status.keyspaces.iter().find(|of| of.keyspace == name).and_then(|of| of.size);
    assert_eq!(size("carts"), Some(proto::KeyspaceSize::default()));
    let size = size("default").expect("an estimate");
    assert!(size.live_rows.abs_diff(300) < 40 && size.dead_rows.abs_diff(100) < 40, "{size:?}");
    assert!((size.live_rows + size.dead_rows).abs_diff(400) <= 2, "{size:?}");
    assert!(
        (200..300).contains(&(size.live_bytes / size.live_rows)) && size.dead_bytes < 100 * size.dead_rows,
        "{size:?}"
    );
}

#[test]
fn a_large_partition_key_and_a_rare_large_value_count_and_are_named() {
    apart!();
    let mut cluster = cluster_of(4);
    let node = cluster.hosts[0].name.clone();
    let (status, top) = run(&mut cluster, |_| {}, async move {
        let row = |number: u32| proto::PutRequest {
            sort: number.to_string().into(),
            value: vec![7; 2_000].into(),
            ..put("device:7".into())
        };
        let photo = proto::PutRequest { value: vec![7; 300_000].into(), ..put("photo".into()) };
        let small = (0..400).map(|number| put(format!("k{number}")));
        let puts = small.chain((0..200).map(row)).chain([photo]).map(batch_item::Request::Put);
        KvClient::new(channel(&node)).batch(batch(puts)).await.expect("written");
        let status = status_after(node.clone(), 6).await;
        (
            status,
            ClusterClient::new(channel(&node)).top(proto::TopRequest {}).await.expect("a list").into_inner(),
        )
    });
    let size = status.keyspaces[0].size.expect("an estimate");
    assert!((780_000..860_000).contains(&size.live_bytes), "{size:?}");
    let keys = Vec::from_iter(top.largest_keys.iter().take(2).map(|large| (&large.key[..], large.rows)));
    assert_eq!(keys, [(&b"device:7"[..], 200), (b"photo", 1)]);
    assert_eq!(top.largest_values[0].key, "photo");
}

/// The longest simulated time of a request, in milliseconds, if it is sent at various points of a pause.
async fn longest<T>(mut request: impl AsyncFnMut() -> Result<T, tonic::Status>) -> u128 {
    let mut longest = Duration::ZERO;
    for _ in 0..6 {
        tokio::time::sleep(Duration::from_millis(11)).await;
        let began = Instant::now();
        request().await.expect("no request fails");
        longest = longest.max(began.elapsed());
    }
    longest.as_millis()
}

/// The results of [`longest`] for a get, a put, a batch and a transaction.
async fn times(node: String) -> [u128; 4] {
    let mut kv = KvClient::new(channel(&node));
    let get = proto::GetRequest { key: "k".into(), ..Default::default() };
    let kind = Some(transact_action::Kind::Delete(Default::default()));
    let action = |key: &'static str| proto::TransactAction {
        key: key.into(),
        kind: kind.clone(),
        ..Default::default()
    };
    let actions = vec![action("a"), action("b")];
    let transaction = proto::TransactRequest { keyspace: "locks".into(), actions, ..Default::default() };
    kv.transact(transaction.clone()).await.expect("the first transaction");
    [
        longest(async || kv.get(get.clone()).await).await,
        longest(async || kv.put(put("k".into())).await).await,
        longest(async || kv.batch(batch([batch_item::Request::Put(put("k".into()))])).await).await,
        longest(async || kv.transact(transaction.clone()).await).await,
    ]
}

#[test]
fn a_growing_backlog_slows_writes_but_no_reads_and_status_says_why() {
    apart!();
    let cluster = &mut cluster_of(1);
    let node = cluster.hosts[0].name.clone();
    let name = node.clone();
    let before = run(cluster, |_| {}, async move {
        let locks = proto::CreateKeyspaceRequest {
            name: "locks".into(),
            conflicts: "cas".into(),
            ..Default::default()
        };
        ClusterClient::new(channel(&name)).create_keyspace(locks).await.expect("created");
        times(name).await
    });
    // The job seems to do a third of a second's work in each second. Its own reports are overwritten.
    let falls_behind = |is_workable: bool| {
        move |cluster: &Cluster| {
            let oldest = Duration::from_millis(60_000 + cluster.now_ms() * 2 / 3);
            let workable = if is_workable { oldest } else { Duration::ZERO };
            let service = cluster.hosts[0].service().expect("it runs");
            service.coordinator.metrics.workers.backlog(Work::Expiry, Backlog { oldest, workable });
        }
    };
    let trends = |status: proto::StatusResponse| status.nodes[0].trends.clone().expect("trends");

    let waiting = trends(run(cluster, falls_behind(false), status_after(node.clone(), 8)));
    assert_eq!(waiting.write_pause, None);
    assert!(waiting.backlogs.iter().any(|of| of.oldest_ms > 60_000 && of.workable_ms == 0), "{waiting:?}");

    let pause = trends(run(cluster, falls_behind(true), status_after(node.clone(), 30)))
        .write_pause
        .expect("a pause");
    assert!(pause.percent >= 40 && pause.work == Work::Expiry.name(), "{pause:?}");
    let after = run(cluster, falls_behind(true), times(node));
    assert!(after[0] <= before[0] + 2, "{before:?} {after:?}");
    for write in 1..4 {
        assert!((before[write] + 15..before[write] + 80).contains(&after[write]), "{before:?} {after:?}");
    }
}
