//! Gathers everything that the page shows about a cluster, except keys. `assets/types.js` describes the result.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::shared::lifetime;
use crate::api::guard::AsMonitor;
use crate::api::page::PageHandler;
use crate::api::{ClusterHandler, HistoryHandler, NodeWorkersView};
use crate::frontend::grpc::cluster::status_of;
use crate::frontend::grpc::plan::staged_change;
use crate::proto;
use crate::report::status::json::{proved, to_json};
use crate::report::status::{notes, verdict};
use crate::ring::layout::{ClusterMap, DEFAULT_KEYSPACE, Member};
use crate::ring::preflist::homes;
use crate::telemetry::finished::quantile;
use crate::telemetry::history::{ClusterHistory, HistorySlot, SLOT_MS};
use crate::telemetry::workers::WorkReport;
use crate::types::ids::NodeId;
use crate::types::policy::Keyspace;
use crate::types::time::millis;

/// More segments would be thinner than two pixels.
const RING_SEGMENTS: usize = 256;

/// Asks all nodes. `history` has what earlier calls have gathered.
pub async fn gather(
    node: &(impl ClusterHandler + HistoryHandler + PageHandler),
    by: AsMonitor,
    history: &mut ClusterHistory,
) -> Value {
    let (status, workers, disks, ()) = tokio::join!(
        status_of(node, by),
        node.workers(by, None, None),
        node.disks(by),
        node.extend_history(by, history)
    );
    let map = node.map();
    let details = |view: &NodeWorkersView| {
        let details = json!({
            "disk": disks.get(&view.node).map(|disk| json!({ "size": disk.size, "free": disk.free })),
            "requests": history.latest(view.node).map(point),
            "jobs": view.workers.iter().filter(|job| job.state != "idle").map(job).collect::<Value>(),
        });
        (view.node.to_string(), details)
    };
    let shown = map.keyspaces.iter().filter(|keyspace| !keyspace.is_volume());
    let staged = map.plans.staged.iter().map(|change| staged_change(&map, change));
    let notes = notes::by_topic(&status).into_iter().filter(|(_, lines)| !lines.is_empty());
    let proofs = || status.proved_ms.iter().filter_map(|at_ms| proved(*at_ms));
    let unproved = status.proved_ms.iter().filter(|at_ms| **at_ms == 1).count();
    let hour = history.sums().iter().map(|(number, slot)| json!([(number + 1) * SLOT_MS, point(slot)]));
    // `json!` would copy each of these large parts.
    Value::from_iter([
        ("verdict", verdict::text(&status).into()),
        ("notes", notes.map(|(topic, lines)| (topic, lines.lines().collect::<Value>())).collect()),
        ("status", to_json(&status, false)),
        ("now_ms", status.now_ms.into()),
        ("refresh_ms", json!(lifetime(&map).as_millis())),
        ("details", workers.iter().map(details).collect()),
        ("policies", shown.map(|of| (of.name.clone(), policy(&map, of))).collect()),
        (
            "staged",
            staged.map(|of| json!({ "name": of.name, "change": of.change, "detail": of.detail })).collect(),
        ),
        ("ring", ring(&map, &status)),
        ("proofs", json!({ "proved": proofs().count(), "unproved": unproved, "oldest_ms": proofs().min() })),
        ("slot_ms", SLOT_MS.into()),
        ("hour", hour.collect()),
    ])
}

fn job(job: &WorkReport) -> Value {
    let WorkReport { work, state, done, left, unit, reason, backlog, .. } = job;
    json!({
        "work": work,
        "state": state,
        "done": done,
        "left": left,
        "unit": unit,
        "reason": reason,
        "backlog_ms": backlog.map(|backlog| millis(backlog.oldest)),
    })
}

fn policy(map: &ClusterMap, keyspace: &Keyspace) -> Value {
    let table = map.modes.tables.get(&keyspace.id).map(|table| {
        let indexes = Vec::from_iter(table.indexes.iter().map(|index| &index.name));
        json!({ "ttl_attribute": table.ttl_attribute, "indexes": indexes })
    });
    json!({
        "conflicts": keyspace.conflicts.to_string(),
        "n": keyspace.n,
        "r": keyspace.r,
        "w": keyspace.w,
        "sloppy": keyspace.sloppy,
        "ttl_ms": keyspace.ttl_ms,
        "feed": map.modes.feeds.contains_key(&keyspace.id),
        "internal": keyspace.is_internal(),
        "table": table,
    })
}

/// Rates are per second, and latencies are in microseconds.
fn point(HistorySlot { finished, hints, away }: &HistorySlot) -> Value {
    let rate =
        |counts: &[u64]| counts.iter().fold(0.0, |sum, count| sum + *count as f64) * 1e3 / SLOT_MS as f64;
    let time = |counts: &[u64], share| quantile(counts, share).map(f64::round);
    json!({
        "reads": rate(&finished.reads),
        "read_p50": time(&finished.reads, 0.5),
        "read_p99": time(&finished.reads, 0.99),
        "writes": rate(&finished.writes),
        "write_p50": time(&finished.writes, 0.5),
        "write_p99": time(&finished.writes, 0.99),
        "failed": rate(&[finished.failed]),
        "hints": hints,
        "away": away,
    })
}

/// The partitions of the keyspace `default`. Each has a grade: 0 if all its replicas are up, 1 if enough are for `r` and `w`, and
/// otherwise 2. A segment shows the worst of its partitions, whose owners are indexes into the nodes of `status`.
fn ring(map: &ClusterMap, status: &proto::StatusResponse) -> Value {
    let positions: BTreeMap<&str, usize> = status.nodes.iter().map(|node| &*node.node_id).zip(0..).collect();
    let position = |member: &Member| Some((member.id, *positions.get(&*member.id.to_string())?));
    let positions: BTreeMap<NodeId, usize> = map.layout.members.iter().filter_map(position).collect();
    let is_up = |at: &&usize| verdict::is_up(&status.nodes[**at]) && status.nodes[**at].problem.is_empty();
    let mut graded = Vec::new();
    if let Some(keyspace) = map.keyspace(DEFAULT_KEYSPACE) {
        graded.extend(map.partitions.all().map(|partition| {
            let homes = homes(map, keyspace, partition);
            let owners: Vec<usize> = homes.iter().filter_map(|id| positions.get(id).copied()).collect();
            let grade = match owners.iter().filter(is_up).count() {
                up if up == owners.len() => 0,
                up if up >= usize::from(keyspace.r.max(keyspace.w)) => 1,
                _ => 2,
            };
            (grade, owners)
        }));
    }
    let counts = [0, 1, 2].map(|wanted| graded.iter().filter(|(grade, _)| *grade == wanted).count());
    let segments = graded.chunks(graded.len().div_ceil(RING_SEGMENTS).max(1));
    json!({ "counts": counts, "segments": segments.filter_map(|all| all.iter().max()).collect::<Vec<_>>() })
}
