//! A dropped keyspace is kept for restores, and for nothing else (`src/ring/kept.rs`).

use std::time::Duration;

use futures_util::future::join_all;
use quoral::proto::kv_client::KvClient;
use quoral::proto::{self, transact_action::Kind};
use tonic::Status;

use super::admin::{Scene, kept};
use super::audit::{scan, switch, unfiled};
use crate::cas::client::KEYSPACE;
use crate::cas::stage::Stage;
use crate::cluster::Cluster;
use crate::index::channel;
use crate::transactions::stored::registers;

/// The node that misses the drop.
const STALE: usize = 2;
/// Enough for each node to be the usual coordinator of some.
const KEYS: usize = 8;
const TIMEOUT_MS: u64 = 400;

/// A get, a put, a delete and a transaction, all at once.
async fn use_through_stale_node(key: usize) -> [Result<(), Status>; 4] {
    let keyspace = || KEYSPACE.to_owned();
    let key = || bytes::Bytes::from(key.to_string());
    let timeout_ms = TIMEOUT_MS;
    let get = proto::GetRequest { keyspace: keyspace(), key: key(), timeout_ms, ..Default::default() };
    let value = "stale".into();
    let put = proto::PutRequest { keyspace: keyspace(), key: key(), value, timeout_ms, ..Default::default() };
    let delete = proto::DeleteRequest { keyspace: keyspace(), key: key(), timeout_ms, ..Default::default() };
    let kind = Some(Kind::Delete(proto::TransactDelete {}));
    let actions = vec![proto::TransactAction { key: key(), kind, ..Default::default() }];
    let transact = proto::TransactRequest { keyspace: keyspace(), actions, timeout_ms, ..Default::default() };
    let kv = KvClient::new(channel(STALE));
    let answers = tokio::join!(
        async { kv.clone().get(get).await.map(drop) },
        async { kv.clone().put(put).await.map(drop) },
        async { kv.clone().delete(delete).await.map(drop) },
        async { kv.clone().transact(transact).await.map(drop) },
    );
    answers.into()
}

fn miss_a_drop(mut scene: Scene) {
    scene.put_all(0..KEYS, "first");
    // A node without the ledger would fetch the newest map for its transaction.
    let kind = Some(Kind::Delete(proto::TransactDelete {}));
    let actions = vec![proto::TransactAction { key: "absent".into(), kind, ..Default::default() }];
    let request = proto::TransactRequest { keyspace: KEYSPACE.into(), actions, ..Default::default() };
    scene.run(async { KvClient::new(channel(STALE)).transact(request).await }).expect("there is no fault");
    let first = scene.mark();
    let old_map = scene.stage.service(STALE).maps.current().version;

    scene.stage.cluster.cut_off(STALE);
    let has_link = |stage: &Stage, node: usize| {
        stage.service(STALE).coordinator.links.up(stage.cluster.hosts[node].id).is_some()
    };
    let others = Vec::from_iter((0..scene.stage.cluster.hosts.len()).filter(|node| *node != STALE));
    let until_links_are = |scene: &mut Scene, are_up: bool| {
        let waiting = |stage: &Stage| others.iter().any(|node| has_link(stage, *node) != are_up);
        scene.stage.wait_out(|stage| waiting(stage).then(|| "a link has not changed".into())).unwrap();
    };
    until_links_are(&mut scene, false);
    scene.drop_keyspace();
    scene.create(KEYSPACE);
    scene.put_all(0..2, "second");
    let second = scene.rows();

    // A node uses a map only after it has synced it. So this one reaches the others, and still has its old map.
    scene.stage.cluster.hosts[STALE].storage.set_sync_takes(Duration::from_secs(4));
    scene.stage.cluster.rejoin(STALE);
    until_links_are(&mut scene, true);
    let (of_keys, of_scan) = scene.run(async {
        let scanned = tokio::time::timeout(Duration::from_millis(TIMEOUT_MS), async {
            scan(channel(STALE), KEYSPACE).await
        });
        tokio::join!(join_all((0..KEYS).map(use_through_stale_node)), scanned)
    });
    assert_eq!(
        scene.stage.service(STALE).maps.current().version,
        old_map,
        "the node has caught up too early"
    );
    assert!(!matches!(of_scan, Ok(Ok(_))), "{of_scan:?}");
    assert!(of_keys.iter().flatten().all(Result::is_err), "{of_keys:?}");
    let is_refusal = |status: Status| status.message().contains("was dropped");
    assert!(of_keys.iter().flatten().cloned().any(|answer| answer.is_err_and(is_refusal)), "{of_keys:?}");

    scene.stage.cluster.heal();
    assert_eq!(scene.restore("copy", Some(first.at_ms)), first.rows);
    assert_eq!(scene.rows(), second);
}

#[test]
fn a_node_that_has_missed_a_drop_neither_writes_nor_reads_the_kept_keyspace() {
    apart!();
    miss_a_drop(Scene::new());
}

/// The first change of the owners gives each partition a version of its own.
#[test]
fn a_node_that_has_missed_a_drop_is_refused_after_a_join_too() {
    apart!();
    let mut scene = Scene::new();
    scene.add_node();
    miss_a_drop(scene);
}

#[test]
fn changes_that_are_not_filed_at_the_drop_are_restored() {
    apart!();
    let (mut scene, good) = Scene::with_accident();
    // Full disks take deletes, but no page for them.
    scene.fill_disks(3);
    scene.delete(0, "0").expect("it fits into the reserve");
    let last = scene.rows();
    let hidden = scene.drop_keyspace();
    assert!(unfiled(&scene.stage, &hidden).is_some(), "the delete was filed before the drop");

    scene.stage.cluster.heal();
    assert_eq!(scene.restore("good", Some(good.at_ms)), good.rows);
    assert_eq!(scene.restore("last", None), last);
}

#[test]
fn a_restore_outlives_the_end_of_its_history_and_the_drop_of_its_source() {
    apart!();
    let (mut scene, good) = Scene::with_accident();
    scene.begin_stuck_restore("copy", good.at_ms);
    scene.run(async { switch(channel(0), KEYSPACE, false).await }).expect("the map fits into the reserve");
    let hidden = scene.drop_keyspace();
    let restores = &scene.stage.cluster.newest_map().modes.restores;
    let mut parts = restores.values().flat_map(|restore| restore.parts.values());
    assert_eq!(parts.next().map(|part| part.copied_items), Some(0), "the restore has not waited");
    let records = registers(&scene.stage, 0, &hidden);
    assert!(records.iter().any(|record| record.value().is_some()), "{records:?}");

    scene.stage.cluster.heal();
    assert_eq!(scene.restored("copy"), good.rows);
    assert_eq!(kept(&scene.stage.cluster, KEYSPACE), None, "only the restore has needed the records");
}

#[test]
fn a_kept_keyspace_survives_a_join_and_a_lost_disk() {
    apart!();
    let (mut scene, good) = Scene::with_accident();
    let hidden = scene.drop_keyspace();
    scene.add_node();
    scene.stage.cluster.crash(1, Cluster::LOSES_ALL, false);
    scene.stage.cluster.lose_disk(1);
    scene.stage.cluster.heal();
    scene.stage.wait_out(|stage| stage.unfilled().or_else(|| stage.unequal())).expect("the disk is refilled");
    for node in [1, 3] {
        assert!(!registers(&scene.stage, node, &hidden).is_empty(), "n{} has no records", node + 1);
    }

    // Now each majority has the new node or the refilled one.
    scene.stage.cluster.crash(2, Cluster::LOSES_ALL, false);
    scene.stage.wait_out(Stage::unconnected).expect("the others notice the crash");
    assert_eq!(scene.restore("copy", Some(good.at_ms)), good.rows);
}

#[test]
fn a_request_id_is_free_again_when_its_keyspace_is_only_kept() {
    apart!();
    let mut scene = Scene::new();
    let transact = |scene: &mut Scene| {
        let kind = Some(Kind::Put(proto::TransactPut { value: "1".into(), ..Default::default() }));
        let request = proto::TransactRequest {
            keyspace: KEYSPACE.into(),
            actions: vec![proto::TransactAction { key: "key".into(), kind, ..Default::default() }],
            request_id: vec![7; 16].into(),
            ..Default::default()
        };
        scene.run(async { KvClient::new(channel(0)).transact(request).await }).expect("the id is free");
        assert_eq!(scene.rows().len(), 1);
    };
    transact(&mut scene);
    scene.drop_keyspace();
    scene.create(KEYSPACE);
    transact(&mut scene);
}
