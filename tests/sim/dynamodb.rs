//! DynamoDB tables that change while a node is cut off.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::atomic::Ordering;

use quoral::proto::{UpdateKeyspaceRequest, cluster_client::ClusterClient};
use quoral::replica::index::Progress;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::cluster::{Cluster, Setup, Weather};
use crate::full_disks::{fill, keep_old_map};
use crate::keyspaces::channel;

const TABLE: &str = "orders";

/// The HTTP status and the body.
type Answer = (u16, Value);

/// Returns `None` if the connection fails before the whole answer has come.
pub async fn post(node: &str, operation: &str, body: &str) -> Option<Answer> {
    let mut stream = turmoil::net::TcpStream::connect((node, 8_000)).await.ok()?;
    let is_of_streams = ["DescribeStream", "GetShardIterator", "GetRecords"].contains(&operation);
    let service = if is_of_streams { "DynamoDBStreams" } else { "DynamoDB" };
    let request = format!(
        "POST / HTTP/1.1\r\nHost: {node}\r\nConnection: close\r\nX-Amz-Target: {service}_20120810.{operation}\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.ok()?;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
    Some((status, serde_json::from_str(body).ok()?))
}

/// Sends a request for the table. The cell gets the answer while the cluster runs.
fn send(cluster: &mut Cluster, node: usize, operation: &'static str, mut body: Value) -> Rc<RefCell<Answer>> {
    body["TableName"] = TABLE.into();
    let answer = Rc::<RefCell<Answer>>::default();
    let cell = answer.clone();
    let node = cluster.hosts[node].name.clone();
    cluster.client(&format!("call{}", cluster.now_ms()), async move {
        cell.replace(post(&node, operation, &body.to_string()).await.expect("a whole answer in JSON"));
    });
    answer
}

fn call(cluster: &mut Cluster, node: usize, operation: &'static str, body: Value) -> Answer {
    let answer = send(cluster, node, operation, body);
    cluster.run_clients();
    answer.take()
}

/// A request to the first node that must succeed.
fn done(cluster: &mut Cluster, operation: &'static str, body: Value) -> Value {
    let (status, body) = call(cluster, 0, operation, body);
    assert_eq!(status, 200, "{operation}: {body}");
    body
}

/// The body of `CreateTable`, without the name. The key of the table is the string `id`.
pub fn table_definition() -> Value {
    json!({
        "KeySchema": [{ "AttributeName": "id", "KeyType": "HASH" }],
        "AttributeDefinitions": [{ "AttributeName": "id", "AttributeType": "S" }],
        "BillingMode": "PAY_PER_REQUEST",
    })
}

fn create_table(cluster: &mut Cluster) {
    done(cluster, "CreateTable", table_definition());
}

fn with_table() -> Cluster {
    let weather = Weather { latency_min: 5, latency_max: 10, random_order: false, tick_ms: 2 };
    let mut cluster = Cluster::new(Setup { serves_dynamodb: true, ..Setup::plain(1, &[0; 3], weather) });
    cluster.until_ready(10_000);
    create_table(&mut cluster);
    cluster
}

fn key() -> Value {
    json!({ "id": { "S": "a" } })
}

/// Its stream can't be drained meanwhile, which must not keep the drop from being stored.
#[test]
fn a_table_is_not_deleted_or_created_again_while_two_owners_may_serve_it() {
    apart!();
    let weather = Weather { latency_min: 5, latency_max: 10, random_order: false, tick_ms: 2 };
    let cluster = &mut Cluster::new(Setup { serves_dynamodb: true, ..Setup::plain(1, &[0; 5], weather) });
    cluster.until_ready(10_000);
    let mut table = table_definition();
    table["StreamSpecification"] = json!({ "StreamEnabled": true, "StreamViewType": "KEYS_ONLY" });
    done(cluster, "CreateTable", table);
    cluster.cut_off(3);
    cluster.cut_off(4);
    for (operation, body, expected) in [
        ("DeleteTable", json!({}), 500),
        ("DeleteTable", json!({}), 500),
        ("CreateTable", table_definition(), 503),
    ] {
        let (status, body) = call(cluster, 0, operation, body);
        assert!(status == expected && body.to_string().contains("waits for n4, n5"), "{operation}: {body}");
    }
}

#[test]
fn a_node_that_knows_a_new_table_has_its_index_complete() {
    apart!();
    let cluster = &mut with_table();
    done(cluster, "DeleteTable", json!({}));
    let mut table = table_definition();
    let projection = json!({ "ProjectionType": "ALL" });
    let index = json!({ "IndexName": "by_id", "KeySchema": table["KeySchema"], "Projection": projection });
    table["GlobalSecondaryIndexes"] = json!([index]);
    let answer = send(cluster, 0, "CreateTable", table);
    let (id, partitions) = loop {
        assert!(!cluster.step(), "{answer:?}");
        let map = cluster.maps().remove(0).1;
        if let Some((_, id, _)) = map.modes.all_indexes().find(|(_, _, index)| index.name == "by_id") {
            break (id, map.partitions);
        }
    };
    assert_eq!(Progress::load(&*cluster.hosts[0].storage, id), Ok(Progress::complete(partitions)));
    cluster.run_clients();
    assert_eq!(answer.take().1["TableDescription"]["TableStatus"], "ACTIVE");
}

#[test]
fn a_change_that_was_made_succeeds_although_the_other_nodes_die_at_once() {
    apart!();
    let cluster = &mut with_table();
    let before = cluster.newest_map().version;
    let answer = send(cluster, 0, "UpdateTable", json!({ "DeletionProtectionEnabled": true }));
    while cluster.maps()[0].1.version == before {
        assert!(!cluster.step(), "{answer:?}");
    }
    for node in [1, 2] {
        cluster.crash(node, 0, false);
    }
    cluster.run_clients();
    let (status, body) = answer.take();
    assert_eq!(
        (status, &body["TableDescription"]["DeletionProtectionEnabled"]),
        (200, &json!(true)),
        "{body}"
    );
}

#[test]
fn a_node_that_has_missed_a_replacement_shows_no_old_item_and_asks_for_a_retry() {
    apart!();
    let cluster = &mut with_table();
    done(cluster, "PutItem", json!({ "Item": key() }));
    cluster.cut_off(2);
    done(cluster, "DeleteTable", json!({}));
    create_table(cluster);
    cluster.heal();
    let mut answers = (0..200).map(|_| call(cluster, 2, "GetItem", json!({ "Key": key() })));
    assert_eq!(answers.find(|(status, _)| *status != 503), Some((200, json!({}))));
}

#[test]
fn a_table_is_deleted_although_full_disks_keep_its_stream_from_being_enabled() {
    apart!();
    let cluster = &mut with_table();
    // A full disk stops the build.
    (0..3).for_each(|node| fill(cluster, node));
    let stream = json!({ "StreamEnabled": true, "StreamViewType": "KEYS_ONLY" });
    done(cluster, "UpdateTable", json!({ "StreamSpecification": stream }));
    done(cluster, "DeleteTable", json!({}));
}

/// Returns a cluster whose table has a stream with one shard, and an iterator at its beginning.
fn with_stream() -> (Cluster, Value) {
    let mut cluster = with_table();
    done(&mut cluster, "DeleteTable", json!({}));
    let mut table = table_definition();
    table["BillingMode"] = "PROVISIONED".into();
    table["ProvisionedThroughput"] = json!({ "ReadCapacityUnits": 1, "WriteCapacityUnits": 1 });
    table["StreamSpecification"] = json!({ "StreamEnabled": true, "StreamViewType": "KEYS_ONLY" });
    let arn = done(&mut cluster, "CreateTable", table)["TableDescription"]["LatestStreamArn"].take();
    let described = done(&mut cluster, "DescribeStream", json!({ "StreamArn": arn }));
    let shard = &described["StreamDescription"]["Shards"][0]["ShardId"];
    let start = json!({ "StreamArn": arn, "ShardId": shard, "ShardIteratorType": "TRIM_HORIZON" });
    let iterator = done(&mut cluster, "GetShardIterator", start);
    (cluster, iterator)
}

/// Returns the number of records, and how the stream ends: as `closed`, as `open`, or with the type of an error.
fn read_stream(cluster: &mut Cluster, mut iterator: Value) -> (usize, String) {
    let mut records = 0;
    for _ in 0..5 {
        let (_, page) = call(cluster, 0, "GetRecords", iterator.clone());
        if let Some((_, error)) = page["__type"].as_str().and_then(|name| name.split_once('#')) {
            return (records, error.into());
        }
        records += page["Records"].as_array().expect("a list").len();
        let Some(next) = page.get("NextShardIterator") else { return (records, "closed".into()) };
        iterator["ShardIterator"] = next.clone();
    }
    (records, "open".into())
}

fn keeps_a_table(cluster: &Cluster) -> bool {
    cluster.newest_map().keyspaces.iter().any(|keyspace| keyspace.is_kept())
}

#[test]
fn the_stream_of_a_table_that_is_deleted_under_load_has_each_acknowledged_write() {
    apart!();
    let (mut cluster, iterator) = with_stream();
    let acknowledged = Rc::new(Cell::new(0));
    for writer in 0..6 {
        let node = cluster.hosts[writer % 3].name.clone();
        let acknowledged = acknowledged.clone();
        cluster.client(&format!("writer{writer}"), async move {
            for number in 0.. {
                let put =
                    json!({ "TableName": TABLE, "Item": { "id": { "S": format!("{writer}-{number}") } } });
                let Some((200, _)) = post(&node, "PutItem", &put.to_string()).await else { break };
                acknowledged.set(acknowledged.get() + 1);
            }
        });
    }
    while acknowledged.get() < 10 {
        assert!(!cluster.step());
    }
    done(&mut cluster, "DeleteTable", json!({}));
    assert!(!keeps_a_table(&cluster));
    // The last write of each writer has failed, but may have been applied.
    let (records, end) = read_stream(&mut cluster, iterator);
    assert!(records >= acknowledged.get() && end == "closed", "{records} of {acknowledged:?}, {end}");
}

/// The stream has the put of an item. Its delete fits into the reserve of the full disks, but no page does.
fn end_stream_on_full_disks(has_recovery: bool, operation: &'static str, body: Value) -> (Cluster, Value) {
    let (mut cluster, iterator) = with_stream();
    let recovery = json!({ "PointInTimeRecoveryEnabled": has_recovery });
    done(&mut cluster, "UpdateContinuousBackups", json!({ "PointInTimeRecoverySpecification": recovery }));
    done(&mut cluster, "PutItem", json!({ "Item": key() }));
    assert_eq!(read_stream(&mut cluster, iterator.clone()), (1, "open".into()));
    (0..3).for_each(|node| fill(&cluster, node));
    done(&mut cluster, "DeleteItem", json!({ "Key": key() }));
    done(&mut cluster, operation, body);
    (cluster, iterator)
}

#[test]
fn a_stream_that_ends_on_full_disks_reports_its_gap_after_its_last_record() {
    apart!();
    let disable = || json!({ "StreamSpecification": { "StreamEnabled": false } });
    for (has_recovery, operation, body) in [
        (false, "DeleteTable", json!({})),
        (false, "UpdateTable", disable()),
        (true, "UpdateTable", disable()),
    ] {
        let (mut cluster, iterator) = end_stream_on_full_disks(has_recovery, operation, body);
        assert!(!keeps_a_table(&cluster), "the disks get no room");
        assert_eq!(
            read_stream(&mut cluster, iterator),
            (1, "TrimmedDataAccessException".into()),
            "{operation}"
        );
    }
}

#[test]
fn the_stream_of_a_kept_table_closes_only_after_its_last_record() {
    apart!();
    let (mut cluster, iterator) = end_stream_on_full_disks(true, "DeleteTable", json!({}));
    assert_eq!(read_stream(&mut cluster, iterator.clone()), (1, "open".into()));
    cluster.heal();
    assert_eq!(read_stream(&mut cluster, iterator), (2, "closed".into()));
}

#[test]
fn a_node_that_has_missed_the_end_of_a_stream_gives_no_later_record() {
    apart!();
    let cluster = &mut with_table();
    let node = cluster.hosts[0].name.clone();
    cluster.client("history", async move {
        let name = TABLE.into();
        let request =
            UpdateKeyspaceRequest { name, history: Some(true), history_shards: 1, ..Default::default() };
        ClusterClient::new(channel(&node)).update_keyspace(request).await.expect("a history");
    });
    cluster.run_clients();
    let set_stream = |cluster: &mut Cluster, is_enabled: bool| {
        let specification = json!({ "StreamEnabled": is_enabled, "StreamViewType": "KEYS_ONLY" });
        done(cluster, "UpdateTable", json!({ "StreamSpecification": specification }))
    };
    let arn = set_stream(cluster, true)["TableDescription"]["LatestStreamArn"].take();
    let described = done(cluster, "DescribeStream", json!({ "StreamArn": arn }));
    let shard = &described["StreamDescription"]["Shards"][0]["ShardId"];
    let start = json!({ "StreamArn": arn, "ShardId": shard, "ShardIteratorType": "TRIM_HORIZON" });
    let iterator = done(cluster, "GetShardIterator", start);
    done(cluster, "PutItem", json!({ "Item": key() }));

    keep_old_map(cluster, 2);
    set_stream(cluster, false);
    done(cluster, "PutItem", json!({ "Item": { "id": { "S": "later" } } }));
    cluster.run_for(3_000);
    let (status, refusal) = call(cluster, 2, "GetRecords", iterator.clone());
    assert!(status == 503 && refusal.to_string().contains("the newest cluster map"), "{refusal}");

    cluster.hosts[2].storage.set_capacity(None);
    let (_, page) = call(cluster, 2, "GetRecords", iterator);
    let keys = page["Records"].as_array().into_iter().flatten().map(|record| &record["dynamodb"]["Keys"]);
    assert_eq!((Vec::from_iter(keys), page.get("NextShardIterator")), (vec![&key()], None), "{page}");
}

#[test]
fn a_table_that_is_being_restored_is_not_active_yet() {
    apart!();
    let cluster = &mut with_table();
    let node = cluster.hosts[0].name.clone();
    cluster.client("restore", async move {
        let restoring = Some("backup".into());
        let request = UpdateKeyspaceRequest { name: TABLE.into(), restoring, ..Default::default() };
        ClusterClient::new(channel(&node)).update_keyspace(request).await.expect("closed");
    });
    cluster.run_clients();
    assert_eq!(done(cluster, "DescribeTable", json!({}))["Table"]["TableStatus"], "CREATING");
    done(cluster, "DescribeContinuousBackups", json!({}));
    let (_, error) = call(cluster, 0, "PutItem", json!({ "Item": key() }));
    assert_eq!(error["__type"], "com.amazonaws.dynamodb.v20120810#ResourceNotFoundException");
}

#[test]
fn a_node_that_has_missed_the_end_of_a_ttl_deletes_nothing() {
    apart!();
    const ITEMS: usize = 20;
    const LIFE_SECONDS: u64 = 6;
    let cluster = &mut with_table();
    let set_ttl = |cluster: &mut Cluster, is_enabled: bool| {
        let specification = json!({ "AttributeName": "ends", "Enabled": is_enabled });
        done(cluster, "UpdateTimeToLive", json!({ "TimeToLiveSpecification": specification }));
    };
    set_ttl(cluster, true);
    let created_ms = cluster.newest_map().modes.tables.values().next().expect("a table").created_ms;
    let ends = (created_ms.0 / 1_000 + LIFE_SECONDS).to_string();
    for id in 0..ITEMS {
        done(cluster, "PutItem", json!({ "Item": { "id": { "S": id.to_string() }, "ends": { "N": ends } } }));
    }
    cluster.cut_off(2);
    set_ttl(cluster, false);
    cluster.run_for(LIFE_SECONDS * 1_000);
    cluster.heal();
    cluster.run_for(3_000);
    assert_eq!(done(cluster, "Scan", json!({}))["Count"], ITEMS);

    set_ttl(cluster, true);
    assert!((0..100).any(|_| done(cluster, "Scan", json!({}))["Count"] == 0), "the items were never due");
}

/// The clock of the first node is two hours ahead and outvoted, and then the third node stops.
#[test]
fn one_wrong_clock_deletes_no_item_whichever_nodes_restart() {
    apart!();
    const ITEMS: usize = 20;
    let cluster = &mut with_table();
    let specification = json!({ "AttributeName": "ends", "Enabled": true });
    done(cluster, "UpdateTimeToLive", json!({ "TimeToLiveSpecification": specification }));
    let ends = (crate::clock::EPOCH_MS / 1_000 + 3_600).to_string();
    for id in 0..ITEMS {
        done(cluster, "PutItem", json!({ "Item": { "id": { "S": id.to_string() }, "ends": { "N": ends } } }));
    }
    cluster.hosts[0].offset.store(7_200_000, Ordering::Relaxed);
    cluster.run_for(500);
    cluster.crash(2, 0, false);
    // After this time, the clock of the stopped node does not count any more.
    cluster.run_for(11_000);
    for restarted in [&[][..], &[0], &[1], &[0, 1]] {
        restarted.iter().for_each(|node| cluster.crash(*node, 0, false));
        restarted.iter().for_each(|node| cluster.bounce(*node));
        cluster.run_for(4_000);
        assert_eq!(done(cluster, "Scan", json!({}))["Count"], ITEMS, "after a restart of {restarted:?}");
    }
}
