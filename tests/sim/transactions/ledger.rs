//! For how long the ledger keeps the record of a finished transaction. Long ticks make the ten minutes cheap.

use std::time::Duration;

use quoral::proto::cluster_client::ClusterClient;
use quoral::proto::kv_client::KvClient;
use quoral::proto::{self, TransactAction, transact_action::Kind};
use quoral::replica::stored;
use quoral::telemetry::workers::Work;
use quoral::types::limits::REQUEST_MEMORY;
use quoral::types::time::millis;
use quoral::version::cas::version::Register;

use super::stored::registers;
use crate::cas::client::KEYSPACE;
use crate::cas::stage::{Stage, setup};
use crate::check::state::holding;
use crate::cluster::{Cluster, Setup, Weather};
use crate::keyspaces::channel;
use crate::operator::Operator;
use crate::upkeep::{Purge, Upkeep};

async fn transact() -> proto::TransactResponse {
    let put = Kind::Put(proto::TransactPut { value: "v".into(), ..Default::default() });
    let action =
        |key: &'static str| TransactAction { key: key.into(), kind: Some(put.clone()), ..Default::default() };
    let request = proto::TransactRequest {
        keyspace: KEYSPACE.into(),
        actions: vec![action("a"), action("b")],
        timeout_ms: 5_000,
        request_id: vec![7; 16].into(),
    };
    KvClient::new(channel("n1")).transact(request).await.expect("the node runs").into_inner()
}

#[test]
fn an_expired_record_answers_repeats_and_is_purged_soon_after_ten_minutes() {
    apart!();
    let weather = Weather { latency_min: 1, latency_max: 1, random_order: false, tick_ms: 100 };
    let purge = Some(Purge { grace_ms: 5_000, age_ms: 4_000 });
    let upkeep = Upkeep { window_ms: Some(0), purge, ..Upkeep::USUAL };
    let mut cluster = Cluster::new(Setup { weather, upkeep, ..setup(1, 1, 1) });
    cluster.until_ready(10_000);
    let operator = Operator::new(&mut cluster);
    let first = operator.run(&mut cluster, transact());
    let ten_minutes_later = cluster.now_ms() + millis(REQUEST_MEMORY);
    cluster.run_for(60_000);
    assert_eq!(operator.run(&mut cluster, transact()), first);
    let node = cluster.hosts[0].service().expect("the node runs");
    let status = node.coordinator.metrics.workers.status(Work::Tombstones);
    assert!(
        status.left == 0 && status.backlog.oldest < Duration::from_secs(5),
        "it is not due yet: {status:?}"
    );
    // No client of a simulation may run for ten minutes.
    drop(operator);

    cluster.run_for(ten_minutes_later - cluster.now_ms());
    assert_eq!(holding(&*cluster.hosts[0].storage).len(), 3, "two keys and the record");
    cluster.run_for(120_000);
    assert_eq!(holding(&*cluster.hosts[0].storage).len(), 2);
}

#[test]
fn a_request_id_is_free_again_when_its_keyspace_was_dropped() {
    apart!();
    let mut stage = Stage::new(setup(1, 1, 1));
    let first = stage.operator.run(&mut stage.cluster, transact());
    stage.operator.run(&mut stage.cluster, async {
        let mut cluster = ClusterClient::new(channel("n1"));
        cluster
            .drop_keyspace(proto::DropKeyspaceRequest { name: KEYSPACE.into(), ..Default::default() })
            .await
            .unwrap();
        let request = proto::CreateKeyspaceRequest {
            name: KEYSPACE.into(),
            conflicts: "cas".into(),
            ..Default::default()
        };
        cluster.create_keyspace(request).await.unwrap();
    });
    let second = stage.operator.run(&mut stage.cluster, transact());
    assert!(second.applied && second != first);
}

#[test]
fn the_purge_releases_the_keys_of_a_commit_before_it_removes_the_record() {
    apart!();
    let weather = Weather { latency_min: 1, latency_max: 1, random_order: false, tick_ms: 100 };
    let purge = Some(Purge { grace_ms: 5_000, age_ms: 4_000 });
    let upkeep = Upkeep { window_ms: Some(0), purge, ..Upkeep::USUAL };
    let mut stage = Stage::new(Setup { weather, upkeep, sync_ms: 400, ..setup(1, 1, 1) });
    assert!(stage.operator.run(&mut stage.cluster, transact()).applied);
    stage.cluster.crash(0, Cluster::LOSES_ALL, false);
    stage.cluster.bounce(0);
    stage.wait_out(Stage::unconnected).unwrap();
    // As on a replica that has got the holds as copies.
    stage.service(0).coordinator.consensus.acceptor.voter.held.lock().0.clear();
    stage.cluster.run_for(10_000);
    assert_eq!(registers(&stage, 0, KEYSPACE).iter().filter_map(Register::holder).count(), 2);

    let Stage { mut cluster, operator, .. } = stage;
    // No client of a simulation may run for ten minutes.
    drop(operator);
    cluster.run_for(millis(REQUEST_MEMORY) + 120_000);
    let storage = &*cluster.hosts[0].storage;
    let has_value = |key: &Vec<u8>| stored::load(storage, key).unwrap().unwrap().record.has_value();
    assert_eq!(Vec::from_iter(holding(storage).keys().map(has_value)), [true, true]);
}
