//! The histories of keyspaces, for `history list`, `keyspace show`, `status` and the page.

use serde_json::{Value, json};

use super::status::words::{how_long, some_of};
use crate::proto::{HistoriesStatus, HistoryInfo};
use crate::text::escape::printable;

/// A shorter lag gets no line of its own, because it passes by itself after a node has stopped.
const LAG_SHOWN_MS: u64 = 10_000;

/// What the cluster map says about a history. The stamp is left out, because only backups need it.
pub fn info_json(of: &HistoryInfo) -> Value {
    json!({
        "log": of.log,
        "state": of.state,
        "shards": of.shards,
        "uses": of.uses,
        "created_ms": of.created_ms,
        "earliest_ms": of.earliest_ms,
        "dropped_ms": of.dropped_ms,
        "discard": Some(&of.discard).filter(|discard| !discard.is_empty()),
    })
}

pub fn to_json(all: &HistoriesStatus) -> Value {
    let one = |of: &HistoryInfo| {
        let mut json = info_json(of);
        json["keyspace"] = json!(of.keyspace);
        json["lag_ms"] = json!(of.lag_ms);
        json["waits_for"] = json!(of.waits_for);
        json
    };
    let histories: Vec<Value> = all.histories.iter().map(one).collect();
    let failed =
        all.failed_restores.iter().map(|of| json!({ "keyspace": of.keyspace, "problem": of.problem }));
    json!({ "window_ms": all.window_ms, "bytes": all.bytes, "histories": histories, "failed_restores": Value::from_iter(failed) })
}

/// A line for each history that is being switched on.
pub fn enabling_lines(all: &HistoriesStatus) -> String {
    let line = |of: &HistoryInfo| {
        let waits = match of.waits_for.is_empty() {
            true => String::new(),
            false => format!(", and waits for {}", some_of(of.waits_for.clone())),
        };
        printable(&format!("the history of {} is being switched on{waits}", of.keyspace)) + "\n"
    };
    all.histories.iter().filter(|of| of.state == "enabling").map(line).collect()
}

/// A line for each history that is far behind its writes.
pub(super) fn lag_lines(all: &HistoriesStatus) -> String {
    let line = |of: &HistoryInfo| {
        format!(
            "the history of {} lags by {}: see \"A history lags\" in docs/trouble.md\n",
            printable(&of.keyspace),
            how_long(of.lag_ms / 1_000)
        )
    };
    all.histories.iter().filter(|of| of.lag_ms >= LAG_SHOWN_MS).map(line).collect()
}
