//! The answer of `top` as a protobuf message, and as the JSON that the command line and the page share.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::api::top::TopView;
use crate::proto;
use crate::ring::layout::ClusterMap;
use crate::telemetry::top::largest::Large;
use crate::telemetry::top::report::{Busy, SlowRequest};
use crate::telemetry::top::timeline::{Stage, Wait};
use crate::types::ids::KeyspaceId;

/// Gives the nodes and keyspaces of a view their names.
pub fn response(view: TopView) -> proto::TopResponse {
    let TopView { report, largest, missing, map } = view;
    let busy = |Busy { subject, reads, writes }| proto::RequestRate {
        keyspace: keyspace_name(&map, subject.keyspace),
        key: subject.partition_key.into(),
        key_hidden: subject.is_hidden,
        reads_per_second: reads,
        writes_per_second: writes,
    };
    let large = |Large { subject, rows, bytes }| proto::LargeKey {
        keyspace: keyspace_name(&map, subject.keyspace),
        key: subject.partition_key.into(),
        sort: subject.sort_key.into(),
        key_hidden: subject.is_hidden,
        rows,
        bytes,
    };
    let missing_node = |(node, problem)| proto::MissingNode { node: map.name_of(node), problem };
    proto::TopResponse {
        keyspaces: report.keyspaces.into_iter().map(busy).collect(),
        keys: report.keys.into_iter().map(busy).collect(),
        slowest: report.slowest.into_iter().map(|request| slow(&map, request)).collect(),
        missing: missing.into_iter().map(missing_node).collect(),
        largest_keys: largest.partition_keys.into_iter().map(large).collect(),
        largest_values: largest.rows.into_iter().map(large).collect(),
    }
}

fn keyspace_name(map: &ClusterMap, id: KeyspaceId) -> String {
    map.keyspace_by_id(id).map(|keyspace| keyspace.name.clone()).unwrap_or_default()
}

fn slow(map: &ClusterMap, request: SlowRequest) -> proto::SlowRequest {
    let node = map.name_of(request.node);
    let culprit = request.culprit().map(|stage| match stage {
        Stage::Queue => format!("queue of {node}"),
        Stage::Disk => format!("disk of {node}"),
        Stage::Replica(other) => format!("replica {}", map.name_of(other)),
        Stage::Coordinator(other) => format!("coordinator {}", map.name_of(other)),
    });
    let mut slow = proto::SlowRequest {
        verb: request.verb,
        keyspace: keyspace_name(map, request.subject.keyspace),
        key: request.subject.partition_key.into(),
        sort: request.subject.sort_key.into(),
        key_hidden: request.subject.is_hidden,
        node,
        forwarded_by: request.forwarded_by.map(|other| map.name_of(other)),
        outcome: request.outcome,
        ago_ms: request.ago_micros / 1_000,
        took_us: request.micros,
        culprit,
        ..Default::default()
    };
    for Wait { stage, micros, is_answered } in request.waits {
        let at = |other| proto::NodeWait { node: map.name_of(other), took_us: micros, answered: is_answered };
        match stage {
            Stage::Queue => slow.queue_us = micros,
            Stage::Disk => slow.disk_us = micros,
            Stage::Replica(other) => slow.replicas.push(at(other)),
            Stage::Coordinator(other) => slow.forwarded_to.push(at(other)),
        }
    }
    slow.replicas.sort_by(|a, b| a.node.cmp(&b.node));
    slow
}

/// The fields have the names of the message. An empty or hidden key is left out.
pub fn to_json(top: &proto::TopResponse) -> Value {
    let keyspace = |row: &proto::RequestRate| {
        json!({
            "keyspace": row.keyspace,
            "reads_per_second": row.reads_per_second,
            "writes_per_second": row.writes_per_second,
        })
    };
    let key = |row: &proto::RequestRate| with_key(keyspace(row), &row.key, &[], row.key_hidden);
    let wait =
        |at: &proto::NodeWait| json!({"node": at.node, "took_us": at.took_us, "answered": at.answered});
    let slow = |row: &proto::SlowRequest| {
        let object = json!({
            "verb": row.verb,
            "keyspace": row.keyspace,
            "node": row.node,
            "outcome": row.outcome,
            "ago_ms": row.ago_ms,
            "took_us": row.took_us,
            "queue_us": row.queue_us,
            "disk_us": row.disk_us,
            "replicas": Value::from_iter(row.replicas.iter().map(wait)),
            "forwarded_to": Value::from_iter(row.forwarded_to.iter().map(wait)),
            "forwarded_by": row.forwarded_by,
            "culprit": row.culprit,
        });
        with_key(object, &row.key, &row.sort, row.key_hidden)
    };
    let large = |row: &proto::LargeKey| {
        let object = json!({"keyspace": row.keyspace, "rows": row.rows, "bytes": row.bytes});
        with_key(object, &row.key, &row.sort, row.key_hidden)
    };
    let missing = |row: &proto::MissingNode| json!({"node": row.node, "problem": row.problem});
    json!({
        "keyspaces": Value::from_iter(top.keyspaces.iter().map(keyspace)),
        "keys": Value::from_iter(top.keys.iter().map(key)),
        "slowest": Value::from_iter(top.slowest.iter().map(slow)),
        "largest_keys": Value::from_iter(top.largest_keys.iter().map(large)),
        "largest_values": Value::from_iter(top.largest_values.iter().map(large)),
        "missing": Value::from_iter(top.missing.iter().map(missing)),
    })
}

fn with_key(mut object: Value, key: &[u8], sort: &[u8], is_hidden: bool) -> Value {
    for (name, bytes) in [("key", key), ("sort", sort)] {
        match str::from_utf8(bytes) {
            Ok("") => {}
            Ok(text) => object[name] = text.into(),
            Err(_) => object[format!("{name}_b64")] = STANDARD.encode(bytes).into(),
        }
    }
    object["key_hidden"] = is_hidden.into();
    object
}
