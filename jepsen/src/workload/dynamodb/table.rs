//! The table of both workloads. An item has its key in the attribute `id`, and its value in `digits`.

use serde_json::{Value, json};

use crate::workload::cas::PURGING;
use crate::workload::keys::Keys;
use crate::workload::settings::Settings;
use crate::workload::worker::Worker;

/// A workload on a table with these global indexes. Each has the partition key `shelf`, and a sort key with the index's own name.
///
/// The runner creates the table by gRPC, as a restore does. So the schema has the format of backups.
pub fn settings(name: &'static str, about: &'static str, keys: Keys, indexes: &[&str]) -> Settings {
    let index = |name| {
        json!({
            "name": name,
            "key": {"partition": {"name": "shelf", "kind": "string"}, "sort": {"name": name, "kind": "number"}},
            "is_local": false,
            "is_added": false,
            "capacity": {},
        })
    };
    let schema = json!({
        "id": name,
        "created_ms": 0,
        "key": {"partition": {"name": "id", "kind": "string"}},
        "indexes": Vec::from_iter(indexes.iter().map(index)),
        "is_protected": false,
        "capacity": {},
        "tags": {},
    });
    let mut settings = Settings { config: PURGING, purges: true, ..Settings::cas(name, about, keys) };
    settings.keyspace.table = schema.to_string();
    settings
}

/// A request that only names an item.
pub fn request_for(worker: &Worker, key: u64) -> Value {
    json!({"Key": {"id": {"S": worker.params(key, None).key}}})
}

/// The value of an item, or 0 if it has none. Nobody writes 0, so the checkers report it.
pub fn value_of(item: &Value) -> u64 {
    item["digits"]["S"].as_str().and_then(|digits| digits.trim_end().parse().ok()).unwrap_or(0)
}
