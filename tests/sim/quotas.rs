//! Clients write at full speed to keyspaces with quotas, on five nodes of which none has all the data.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use quoral::proto::cluster_client::ClusterClient;
use quoral::proto::indexes_client::IndexesClient;
use quoral::proto::kv_client::KvClient;
use quoral::proto::{self, CreateKeyspaceRequest};
use quoral::storage::span::Span;
use quoral::storage::{Storage, schema};
use tonic::{Code, Status};

use crate::cluster::{Cluster, Setup, Weather};
use crate::keyspaces::channel;
use crate::owners::step_until;

const MIB: u64 = 1 << 20;
const QUOTA: u64 = 8 * MIB;
const VALUE: usize = 100_000;
/// The writers use these nodes, so each may add its allowance of 1 MiB and one more write.
const NODES: [&str; 2] = ["n1", "n2"];
const OVERSHOOT: u64 = NODES.len() as u64 * (MIB + VALUE as u64);

fn run<T: 'static>(cluster: &mut Cluster, client: impl Future<Output = T> + 'static) -> T {
    let result = Rc::new(Cell::new(None));
    let cell = result.clone();
    cluster.client(&format!("client{}", cluster.now_ms()), async move { cell.set(Some(client.await)) });
    while !cluster.step() {}
    result.take().expect("the client has ended")
}

/// Five nodes with the keyspace `logs`, which has the quota.
fn cluster_with(logs: CreateKeyspaceRequest) -> Cluster {
    let weather = Weather { latency_min: 1, latency_max: 1, random_order: false, tick_ms: 2 };
    let mut cluster = Cluster::new(Setup::plain(1, &[0; 5], weather));
    cluster.until_ready(10_000);
    cluster.is_watched = false;
    let request = CreateKeyspaceRequest { name: "logs".into(), quota_bytes: QUOTA, ..logs };
    run(&mut cluster, async { ClusterClient::new(channel("n1")).create_keyspace(request).await }).unwrap();
    cluster.run_for(1_000);
    cluster
}

/// All rows have one partition key, which is the worst skew.
fn row(number: usize) -> proto::PutRequest {
    let (sort, value) = (number.to_string().into(), vec![7; VALUE].into());
    proto::PutRequest { keyspace: "logs".into(), key: "all".into(), sort, value, ..Default::default() }
}

/// Puts rows with 32 writers. Returns how many were stored, and an error that has stopped a writer, `RESOURCE_EXHAUSTED` if any.
fn write(
    cluster: &mut Cluster,
    numbers: Range<usize>,
    row: fn(usize) -> proto::PutRequest,
) -> (u64, Option<Status>) {
    run(cluster, async move {
        let stored = Cell::new(0);
        let clients = NODES.map(|node| KvClient::new(channel(node)));
        let writer = async |first: usize| {
            let mut client = clients[first % NODES.len()].clone();
            for number in numbers.clone().skip(first).step_by(32) {
                client.put(row(number)).await?;
                stored.set(stored.get() + 1);
            }
            Ok(())
        };
        let ends: Vec<Result<(), Status>> = join_all((0..32).map(writer)).await;
        let errors = ends.into_iter().filter_map(Result::err);
        (stored.get(), errors.max_by_key(|error| error.code() == Code::ResourceExhausted))
    })
}

/// Writes until the quota refuses it, and returns the number of rows.
fn fill(cluster: &mut Cluster, row: fn(usize) -> proto::PutRequest) -> u64 {
    let (stored, refusal) = write(cluster, 0..100_000, row);
    let refusal = refusal.expect("the quota ends the writes");
    assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
    assert!(refusal.message().contains("\"logs\" has reached its quota of 8MiB"), "{refusal}");
    stored
}

/// The keyspace as the node shows it, after the replicas had three rounds to correct their guesses, and it has measured again.
fn shown(cluster: &mut Cluster, node: &'static str) -> proto::KeyspaceInfo {
    cluster.run_for(26_000);
    let list =
        async move { ClusterClient::new(channel(node)).list_keyspaces(proto::ListKeyspacesRequest {}).await };
    let keyspaces = run(cluster, list).unwrap().into_inner().keyspaces;
    keyspaces.into_iter().find(|keyspace| keyspace.name == "logs").unwrap()
}

fn used(cluster: &mut Cluster, node: &'static str) -> u64 {
    shown(cluster, node).quota_used_bytes
}

#[test]
fn a_quota_holds_at_full_speed_through_a_crash_and_deletes_make_room() {
    apart!();
    let mut cluster = cluster_with(CreateKeyspaceRequest::default());
    let bytes = fill(&mut cluster, row) * VALUE as u64;
    assert!((QUOTA * 99 / 100..=QUOTA + OVERSHOOT).contains(&bytes), "{bytes} bytes");
    let other = |number| proto::PutRequest { keyspace: String::new(), ..row(number) };
    assert_eq!(write(&mut cluster, 0..4, other).0, 4, "other keyspaces notice nothing");

    let before = used(&mut cluster, "n1");
    assert!(before.abs_diff(bytes) < bytes / 100, "{before} of {bytes} bytes");
    // Whichever of them has the partition key counts it anew, and the others cover for it meanwhile.
    for host in 2..5 {
        cluster.crash(host, 1, true);
        assert_eq!(write(&mut cluster, 500..501, row).0, 0);
        cluster.bounce(host);
        cluster.until_ready(30_000);
    }
    assert_eq!(used(&mut cluster, "n5"), before);

    run(&mut cluster, async {
        let mut client = KvClient::new(channel("n1"));
        for number in 0..100 {
            let proto::PutRequest { keyspace, key, sort, .. } = row(number);
            client.delete(proto::DeleteRequest { keyspace, key, sort, ..Default::default() }).await.unwrap();
        }
    });
    cluster.run_for(1_000);
    let (stored, error) = write(&mut cluster, 0..8, row);
    assert_eq!(stored, 8, "{error:?} {}", used(&mut cluster, "n1"));
}

#[test]
fn a_full_keyspace_takes_nothing_after_all_nodes_have_crashed() {
    apart!();
    let mut cluster = cluster_with(CreateKeyspaceRequest::default());
    fill(&mut cluster, row);
    (0..5).for_each(|host| cluster.crash(host, 1, false));
    (0..5).for_each(|host| cluster.bounce(host));
    cluster.until_ready(30_000);
    assert_eq!(write(&mut cluster, 500..600, row).0, 0);
}

#[test]
fn lost_disks_are_refilled_above_the_quota() {
    apart!();
    let mut cluster = cluster_with(CreateKeyspaceRequest::default());
    fill(&mut cluster, row);
    let before = used(&mut cluster, "n1");
    // Afterwards each copy has come from a refill.
    for host in 0..5 {
        cluster.crash(host, 1, false);
        cluster.lose_disk(host);
        cluster.bounce(host);
        step_until(&mut cluster, "the refill", 60_000, |cluster| cluster.refilled().is_empty());
    }
    assert_eq!(used(&mut cluster, "n1"), before);
    assert_eq!(write(&mut cluster, 500..600, row).0, 0);
}

#[test]
fn a_keyspace_shows_as_counting_while_no_replica_of_a_partition_answers() {
    apart!();
    let mut cluster = cluster_with(CreateKeyspaceRequest { n: 1, ..Default::default() });
    assert!(!shown(&mut cluster, "n1").quota_counting);
    cluster.crash(4, 1, false);
    assert!(shown(&mut cluster, "n1").quota_counting);
}

#[test]
fn above_the_quota_only_the_repeat_of_a_committed_transaction_is_answered() {
    apart!();
    let mut cluster = cluster_with(CreateKeyspaceRequest { conflicts: "cas".into(), ..Default::default() });
    let put_if_absent = |cluster: &mut Cluster, id: u8| {
        let put = |key: &'static str| proto::TransactAction {
            key: key.into(),
            condition: Some(proto::Precondition { kind: Some(proto::precondition::Kind::Absent(true)) }),
            kind: Some(proto::transact_action::Kind::Put(proto::TransactPut::default())),
            ..Default::default()
        };
        let request = proto::TransactRequest {
            keyspace: "logs".into(),
            actions: vec![put("a"), put("b")],
            request_id: vec![id; 16].into(),
            ..Default::default()
        };
        let answer = run(cluster, async { KvClient::new(channel("n1")).transact(request).await });
        answer.map(|answer| answer.into_inner().applied).map_err(|status| status.code())
    };
    assert_eq!([1, 2].map(|id| put_if_absent(&mut cluster, id)), [Ok(true), Ok(false)]);
    fill(&mut cluster, row);
    assert_eq!([1, 2].map(|id| put_if_absent(&mut cluster, id)), [Ok(true), Err(Code::ResourceExhausted)]);
}

#[test]
fn overwrites_are_never_refused_below_the_quota() {
    apart!();
    let mut cluster = cluster_with(CreateKeyspaceRequest::default());
    let (stored, error) = write(&mut cluster, 0..250, |number| row(number % 80));
    assert_eq!(stored, 250, "{error:?}");
    assert!((QUOTA * 9 / 10..QUOTA).contains(&used(&mut cluster, "n3")));
}

#[test]
fn a_keyspace_can_be_dropped_while_writes_wait_for_its_quota() {
    apart!();
    let mut cluster = cluster_with(CreateKeyspaceRequest::default());
    cluster.client("operator", async {
        tokio::time::sleep(Duration::from_millis(60)).await;
        let request = proto::DropKeyspaceRequest { name: "logs".into(), ..Default::default() };
        ClusterClient::new(channel("n1")).drop_keyspace(request).await.unwrap();
    });
    let (_, error) = write(&mut cluster, 0..100_000, |number| row(number % 40));
    assert!(error.as_ref().is_some_and(|error| error.code() != Code::ResourceExhausted), "{error:?}");
}

#[test]
fn the_history_counts() {
    apart!();
    let logs = CreateKeyspaceRequest { conflicts: "cas".into(), history: true, ..Default::default() };
    let mut cluster = cluster_with(logs);
    fill(&mut cluster, |number| row(number % 32));
    let proto::PutRequest { keyspace, key, sort, .. } = row(0);
    let touch = proto::TouchRequest { keyspace, key, sort, ttl_ms: 3_600_000, ..Default::default() };
    let refusal = run(&mut cluster, async { KvClient::new(channel("n1")).touch(touch).await }).unwrap_err();
    assert!(refusal.message().contains("its history counts too"), "a touch files the value again: {refusal}");
    let used = used(&mut cluster, "n1");
    assert!((QUOTA * 3 / 4..=QUOTA + 2 * OVERSHOOT).contains(&used), "{used} bytes");
}

#[test]
fn an_index_counts() {
    apart!();
    let mut cluster = cluster_with(CreateKeyspaceRequest::default());
    let tagged = |number: usize| {
        let tags = Vec::from_iter((0..20).map(|tag| format!("\"{tag}\"")));
        let value = format!("{{\"tags\":[{}]}}", tags.join(",")).into();
        proto::PutRequest { key: format!("{number:0200}").into(), value, ..row(0) }
    };
    write(&mut cluster, 0..50, tagged);
    let of_rows = used(&mut cluster, "n1");
    let index =
        Some(proto::IndexDefinition { name: "tags".into(), field: "tags".into(), ..Default::default() });
    let request = proto::CreateIndexRequest { keyspace: "logs".into(), index };
    run(&mut cluster, async { IndexesClient::new(channel("n1")).create_index(request).await }).unwrap();
    // Each of the 20 entries of a row has its key of 200 bytes.
    let of_entries = used(&mut cluster, "n1") - of_rows;
    assert!((50 * 20 * 200..50 * 20 * 250).contains(&of_entries), "{of_entries} bytes");
}

fn brief(number: usize) -> proto::PutRequest {
    proto::PutRequest { ttl_ms: 10_000, ..row(number) }
}

#[test]
fn expired_values_stop_counting_and_leave_the_disks_while_a_node_is_away() {
    apart!();
    for conflicts in ["lww", "siblings", "cas"] {
        let mut cluster =
            cluster_with(CreateKeyspaceRequest { conflicts: conflicts.into(), ..Default::default() });
        fill(&mut cluster, brief);
        let largest = |cluster: &Cluster| {
            Vec::from_iter(cluster.hosts.iter().map(|host| largest_record(&*host.storage) > VALUE))
        };
        let away = largest(&cluster).iter().rposition(|has_value| *has_value).unwrap();
        cluster.crash(away, 1, false);
        assert_eq!(used(&mut cluster, "n1"), 0, "{conflicts}");
        assert_eq!(largest(&cluster), Vec::from_iter((0..5).map(|host| host == away)), "{conflicts}");
        cluster.bounce(away);
        step_until(&mut cluster, "the node has caught up", 60_000, |cluster| {
            !largest(cluster).contains(&true)
        });
        cluster.run_for(1_000);
        assert_eq!(write(&mut cluster, 500..508, row).0, 8, "{conflicts}");
    }
}

/// The bytes of the largest record on a disk.
fn largest_record(storage: &dyn Storage) -> usize {
    let mut largest = 0;
    let records = Span::of_prefix(&[schema::RECORD_TAG]);
    let (from, to) = records.bounds();
    let mut note = |_: &[u8], value: &[u8]| {
        largest = largest.max(value.len());
        true
    };
    storage.scan(from, to, false, &mut note).unwrap();
    largest
}

#[test]
fn values_that_are_older_than_their_quota_stop_counting_too() {
    apart!();
    let mut cluster = cluster_with(CreateKeyspaceRequest::default());
    let set_quota = |cluster: &mut Cluster, bytes| {
        let request = proto::UpdateKeyspaceRequest {
            name: "logs".into(),
            quota_bytes: Some(bytes),
            ..Default::default()
        };
        run(cluster, async { ClusterClient::new(channel("n1")).update_keyspace(request).await }).unwrap();
        cluster.run_for(2_000);
    };
    set_quota(&mut cluster, 0);
    assert_eq!(write(&mut cluster, 0..20, brief).0, 20);
    set_quota(&mut cluster, QUOTA);
    assert_eq!(used(&mut cluster, "n1"), 0);
}

#[test]
fn deletes_of_absent_keys_end_at_the_ceiling_and_values_can_still_be_deleted() {
    apart!();
    /// The bytes of each partition key and sort key together.
    const KEY: usize = 2_000;
    for conflicts in ["lww", "cas"] {
        let mut cluster =
            cluster_with(CreateKeyspaceRequest { conflicts: conflicts.into(), ..Default::default() });
        let request = proto::UpdateKeyspaceRequest {
            name: "logs".into(),
            quota_bytes: Some(MIB),
            ..Default::default()
        };
        run(&mut cluster, async { ClusterClient::new(channel("n1")).update_keyspace(request).await })
            .unwrap();
        assert_eq!(write(&mut cluster, 0..2, row).0, 2);
        let (deleted, refusal) = run(&mut cluster, async {
            let client = KvClient::new(channel("n1"));
            let delete = async |number: usize| {
                let (key, sort) =
                    (vec![b'k'; KEY / 2].into(), format!("{number:0width$}", width = KEY / 2).into());
                client
                    .clone()
                    .delete(proto::DeleteRequest { keyspace: "logs".into(), key, sort, ..Default::default() })
                    .await
            };
            for first in (0..4 * MIB as usize / KEY).step_by(32) {
                if let Some(refusal) =
                    join_all((first..first + 32).map(&delete)).await.into_iter().find_map(Result::err)
                {
                    return (first, refusal);
                }
            }
            panic!("no delete is refused")
        });
        assert!((MIB * 3 / 2..3 * MIB).contains(&((deleted * KEY) as u64)), "{conflicts}: {deleted}");
        assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
        assert!(
            refusal.message().contains("the dead rows of keyspace \"logs\" have reached the 2MiB"),
            "{refusal}"
        );
        let status = run(&mut cluster, async {
            let mut client = KvClient::new(channel("n1"));
            assert_eq!(client.put(row(2)).await.unwrap_err().code(), Code::ResourceExhausted);
            client.put(row(1)).await.unwrap();
            let proto::PutRequest { keyspace, key, sort, .. } = row(0);
            client.delete(proto::DeleteRequest { keyspace, key, sort, ..Default::default() }).await.unwrap();
            ClusterClient::new(channel("n1")).status(proto::StatusRequest {}).await.unwrap().into_inner()
        });
        assert_eq!(status.full_quotas, ["logs"]);
        assert!(
            matches!(&status.quota_notes[..], [note] if note.contains("dead rows")),
            "{:?}",
            status.quota_notes
        );
        if conflicts == "lww" {
            // No read can tell whether the row exists, and that must not fail a write that needs fewer nodes.
            (1..5).for_each(|node| cluster.cut_off(node));
            cluster.run_for(5_000);
            let acks = Some(proto::put_request::Acks::W(1));
            let alone = proto::PutRequest { acks, sloppy: Some(true), ..row(1) };
            run(&mut cluster, async { KvClient::new(channel("n1")).put(alone).await }).unwrap();
        }
    }
}
