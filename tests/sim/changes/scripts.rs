//! Short scenarios about one key with a history.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use quoral::history::page::key_of;
use quoral::proto::kv_client::KvClient;
use quoral::proto::{self, transact_action::Kind};
use quoral::ring::route::Route;
use quoral::types::error::Applied;
use quoral::types::limits::OUTBOX_BYTES;
use quoral::types::log_position::VolumeNumber;
use quoral_cli::cli::output::{CliError, Op};
use tonic::{Code, Status};

use super::audit::Audit;
use super::checker::Write;
use super::run::write_of;
use crate::cas::client::KEYSPACE;
use crate::cas::history::{Action, Request};
use crate::cas::run::Totals;
use crate::cas::stage::{Stage, setup};
use crate::cluster::Cluster;
use crate::index::channel;

/// Three such values fill an outbox.
const VALUE_BYTES: usize = OUTBOX_BYTES / 2;
const TIMEOUT_MS: u64 = 1_000;

/// A cluster whose keyspace has a history, and whose replicas become equal soon.
pub(super) fn stage_with_history(nodes: usize) -> (Stage, Audit) {
    let mut setup = setup(1, nodes, 3);
    setup.upkeep.interval_ms = 1_500;
    let mut stage = Stage::new(setup);
    let audit = Audit::new(KEYSPACE, false);
    audit.open(&mut stage).expect("there is no fault");
    (stage, audit)
}

/// A key, and two hosts without which it has a majority, but the first page of its shard has none.
fn key_and_keepers_of_its_page(stage: &Stage) -> (Bytes, Vec<usize>) {
    let map = Arc::new(stage.cluster.newest_map());
    let (id, log) = map.modes.histories.newest_log_named(KEYSPACE).expect("it is open");
    let page = map.modes.histories.start_of(log);
    let volume = map.volume(page.volume).expect("it is not dropped");
    let route = |keyspace: &str, key: &[u8]| Route::find(map.clone(), keyspace, key).expect("it exists");
    let with_keepers = |number: u32| {
        let key = Bytes::from(number.to_string());
        let own = route(KEYSPACE, &key);
        let page_key = key_of(id, log.shard_of(map.partitions, own.partition), page);
        let keepers = route(&volume.name, page_key.partition_key()).homes[..2].to_vec();
        let hosts = keepers.iter().map(|node| node.0 as usize - 1).collect();
        keepers.iter().any(|node| !own.homes.contains(node)).then_some((key, hosts))
    };
    (0..100).find_map(with_keepers).expect("five nodes have different owners")
}

fn put(key: &Bytes, bytes: usize) -> proto::PutRequest {
    let value = vec![b'7'; bytes].into();
    proto::PutRequest {
        keyspace: KEYSPACE.into(),
        key: key.clone(),
        value,
        timeout_ms: TIMEOUT_MS,
        ..Default::default()
    }
}

fn send_put(stage: &mut Stage, node: usize, request: proto::PutRequest) -> Result<(), Status> {
    stage
        .operator
        .run(&mut stage.cluster, async move { KvClient::new(channel(node)).put(request).await.map(drop) })
}

#[test]
fn a_full_outbox_throttles_writes_and_transactions_until_its_pages_have_a_majority() {
    apart!();
    let (mut stage, audit) = stage_with_history(5);
    let (key, keepers) = key_and_keepers_of_its_page(&stage);
    for host in &keepers {
        stage.cluster.crash(*host, Cluster::LOSES_ALL, false);
    }
    stage.wait_out(Stage::unconnected).expect("the others notice the crashes");
    let node = (0..5).find(|node| !keepers.contains(node)).expect("three nodes run");
    for _ in 0..3 {
        send_put(&mut stage, node, put(&key, VALUE_BYTES)).expect("the outbox has room");
    }

    let began_ms = stage.cluster.now_ms();
    let of_put = send_put(&mut stage, node, put(&key, 1));
    assert!(stage.cluster.now_ms() - began_ms > TIMEOUT_MS / 2, "the write has not waited");
    let action = |key: Bytes| proto::TransactAction {
        key,
        kind: Some(Kind::Put(proto::TransactPut { value: "1".into(), ..Default::default() })),
        ..Default::default()
    };
    let request = proto::TransactRequest {
        keyspace: KEYSPACE.into(),
        actions: vec![action(key.clone())],
        timeout_ms: TIMEOUT_MS,
        ..Default::default()
    };
    let transact = async move { KvClient::new(channel(node)).transact(request).await.map(drop) };
    for result in [of_put, stage.operator.run(&mut stage.cluster, transact)] {
        let status = result.expect_err("the outbox is full");
        let applied = CliError::from_status(&status, Op::Write).applied;
        assert_eq!((status.code(), applied), (Code::ResourceExhausted, Applied::No), "{status}");
        assert!(status.message().contains("history"), "{status}");
    }
    assert_eq!(stage.service(node).coordinator.metrics.history.throttled_writes.get(), 2);

    stage.cluster.heal();
    stage.wait_out(Stage::unconnected).expect("the nodes start");
    let patient = proto::PutRequest { timeout_ms: 10_000, ..put(&key, 2) };
    send_put(&mut stage, node, patient).expect("a trim makes room");
    let logged =
        audit.judge(&mut stage, None, &mut Totals::default()).unwrap_or_else(|why| panic!("{why:.2000}"));
    let sizes =
        logged.changes.iter().filter_map(|change| Some(change.new.as_ref()?.value.as_ref()?.value.len()));
    assert_eq!(Vec::from_iter(sizes), [VALUE_BYTES, VALUE_BYTES, VALUE_BYTES, 2]);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn the_window_has_each_write_while_volumes_come_and_go() {
    apart!();
    let (mut stage, audit) = stage_with_history(3);
    stage.cluster.hosts[0].wanted_volumes.store(7, Ordering::Relaxed);
    while stage.cluster.newest_map().volume(VolumeNumber(1)).is_some() {
        let node = stage.client.history.borrow().operations.len() % 3;
        stage.ask(node, Request::new("count", Action::Add { amount: 1, max: None }));
        stage.cluster.run_for(100);
    }
    stage.cluster.hosts[0].wanted_volumes.store(0, Ordering::Relaxed);
    // A step that was begun may still drop a volume.
    stage.cluster.run_for(10_000);
    let writes: Vec<Write> = stage.client.history.borrow().operations.iter().filter_map(write_of).collect();
    let logged =
        audit.judge(&mut stage, Some(&writes), &mut Totals::default()).unwrap_or_else(|why| panic!("{why}"));
    assert!(
        (1..writes.len()).contains(&logged.changes.len()),
        "{} of {}",
        logged.changes.len(),
        writes.len()
    );
}
