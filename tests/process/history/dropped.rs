//! What each front end says of changes that have left the window. libfaketime lets all clocks of the node jump, also the monotonic one.

use std::path::Path;
use std::process::Command;

use quoral::proto::ReadHistoryRequest;
use quoral::proto::histories_client::HistoriesClient;
use quoral::wire::history_cursor;
use serde_json::{Value, json};
use tonic::Code;

use super::objects;
use crate::client::{assert_refused, channel};
use crate::cluster::{BINARY, Cluster, READY_WITHIN, eventually, http_get};
use crate::feed::quoral;
use crate::fixtures::dynamodb::call;
use crate::redis::port_of;

/// The file is replaced in one step, because the node reads it for each look at a clock.
pub fn set_clocks(cluster: &Cluster, days_ahead: u32) {
    let new = cluster.dir.path().join("new clock");
    std::fs::write(&new, format!("+{days_ahead}d\n")).expect("written");
    std::fs::rename(new, cluster.dir.path().join("clock")).expect("renamed");
}

/// The path of the library. Without it, the test says that it is skipped.
pub fn faketime() -> Option<String> {
    let library = format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH);
    if Path::new(&library).exists() {
        return Some(library);
    }
    let _ = std::io::Write::write_all(&mut std::io::stderr(), b"SKIPPED: this test needs libfaketime\n");
    None
}

pub fn start(library: &str, variables: &[&str]) -> Cluster {
    let mut cluster = Cluster::made(1);
    set_clocks(&cluster, 0);
    let node = &cluster.nodes[0];
    let settings = format!("[http]\napi = true\n[dynamodb]\nlisten = \"{}\"\n", port_of(node));
    node.configure(&settings, &cluster.bootstrap());
    let log = std::fs::File::create(&node.log).expect("a log");
    let mut command = Command::new("/usr/bin/env");
    command
        .args(["QUORAL_BOOTSTRAP_FOUNDING_WAIT_MS=0", "FAKETIME_NO_CACHE=1", "NO_FAKE_STAT=1"])
        .args(variables);
    command.arg(format!("FAKETIME_TIMESTAMP_FILE={}", cluster.dir.path().join("clock").display()));
    command.args([&format!("LD_PRELOAD={library}"), BINARY]);
    cluster.nodes[0].start_as(command, log.into());
    cluster.wait_ready();
    cluster
}

/// Each jump of three days passes the window. After the first the volume is sealed, and after the next it is dropped.
fn pass_the_window(cluster: &Cluster, path: &str) {
    let mut polls = 0;
    eventually(READY_WITHIN, || {
        let (status, text) = http_get(cluster.nodes[0].http, path)?;
        if status == 410 {
            return Ok(());
        }
        // A jump ends all that is in progress, so the node needs time between two.
        set_clocks(cluster, 3 * (1 + polls / 40));
        polls += 1;
        Err(text)
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_front_end_refuses_a_dropped_position_only_if_its_reader_has_missed_something() {
    let Some(library) = faketime() else { return };
    let cluster = start(&library, &[]);
    let node = &cluster.nodes[0];
    let ask = |operation: &str, body: &Value| call(node, operation, &body.to_string());
    let mut created = ask(
        "CreateTable",
        &json!({
            "TableName": "shop",
            "KeySchema": [{ "AttributeName": "id", "KeyType": "HASH" }],
            "AttributeDefinitions": [{ "AttributeName": "id", "AttributeType": "S" }],
            "ProvisionedThroughput": { "ReadCapacityUnits": 1, "WriteCapacityUnits": 1 },
            "StreamSpecification": { "StreamEnabled": true, "StreamViewType": "KEYS_ONLY" },
        }),
    );
    let arn = created["TableDescription"]["LatestStreamArn"].take();
    let described = ask("DescribeStream", &json!({ "StreamArn": arn }));
    let shard = &described["StreamDescription"]["Shards"][0];
    let horizon =
        json!({ "StreamArn": arn, "ShardId": shard["ShardId"], "ShardIteratorType": "TRIM_HORIZON" });
    let iterator = ask("GetShardIterator", &horizon);
    let put = |id: &str| ask("PutItem", &json!({ "TableName": "shop", "Item": { "id": { "S": id } } }));
    // The second write changes nothing, so it is a change of the history, but no record of the stream.
    assert_eq!([put("old"), put("old")], [json!({}), json!({})]);
    let lines = objects(&quoral(&cluster, 0, "history show shop --cursors -o json"));
    let cursor = lines[0]["cursor"].as_str().expect("the first line is a cursor");
    let old = lines.iter().find_map(|line| line["time_ms"].as_u64()).expect("a change");
    let at_end = lines.iter().rev().find_map(|line| line["cursor"].as_str()).expect("a cursor");
    let first = objects(&quoral(&cluster, 0, "history show shop --cursors --limit 1 -o json"));
    let between = first.iter().rev().find_map(|line| line["cursor"].as_str()).expect("a cursor");
    let mut after_record = horizon.clone();
    after_record["ShardIteratorType"] = "AFTER_SEQUENCE_NUMBER".into();
    after_record["SequenceNumber"] =
        ask("GetRecords", &iterator)["Records"][0]["dynamodb"]["SequenceNumber"].take();

    pass_the_window(&cluster, &format!("/v1/shop:history?cursor={cursor}"));

    for from in [cursor, between] {
        assert!(quoral(&cluster, 8, &format!("history show shop --from {from}")).contains("no longer has"));
    }
    let from = history_cursor::read(cursor).expect("a cursor").positions.pop();
    let read = ReadHistoryRequest { from, ..Default::default() };
    let answer = HistoriesClient::new(channel(node.client)).read_history(read).await;
    assert_refused(&answer.expect_err("it is dropped"), Code::OutOfRange, &["no longer has"]);
    let mut numbered = horizon.clone();
    numbered["ShardIteratorType"] = "AT_SEQUENCE_NUMBER".into();
    numbered["SequenceNumber"] = shard["SequenceNumberRange"]["StartingSequenceNumber"].clone();
    for answer in [ask("GetRecords", &iterator), ask("GetShardIterator", &numbered)] {
        assert!(answer["__type"].to_string().contains("#TrimmedDataAccessException"), "{answer}");
    }

    // A reader that begins anew gets what is kept.
    assert_eq!(ask("GetRecords", &ask("GetShardIterator", &horizon))["Records"], json!([]));
    assert_eq!(put("new"), json!({}));
    let (_, text) = http_get(node.http, &format!("/v1/shop:history?from={}", old - 1)).expect("an answer");
    let page: Value = serde_json::from_str(&text).expect("JSON");
    let keys = page["changes"].as_array().expect("a list").iter().map(|change| &change["key"]);
    assert_eq!(Vec::from_iter(keys), ["new"]);
    assert!(page["begins_ms"].as_u64() >= Some(old), "{page}");

    // So does one that has read all that was dropped.
    assert!(quoral(&cluster, 0, &format!("history show shop --from {at_end}")).contains("\tnew\t"));
    let resumed = ask("GetRecords", &ask("GetShardIterator", &after_record));
    assert_eq!(resumed["Records"][0]["dynamodb"]["Keys"]["id"]["S"], "new", "{resumed}");

    // A closed shard ends at its last record.
    assert_eq!(put("new"), json!({}));
    ask("UpdateTable", &json!({ "TableName": "shop", "StreamSpecification": { "StreamEnabled": false } }));
    let closed = ask("DescribeStream", &json!({ "StreamArn": arn }));
    let range = &closed["StreamDescription"]["Shards"][0]["SequenceNumberRange"];
    assert_eq!(range["EndingSequenceNumber"], resumed["Records"][0]["dynamodb"]["SequenceNumber"]);
}
