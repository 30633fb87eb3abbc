//! How the JSON of `give-up` names a record.

use serde_json::{Map, Value};

use crate::cli::output;
use crate::types::ids::{KeyspaceId, PartitionId};
use crate::types::key::Key;

pub fn place_json(
    (partition, _, key): &(PartitionId, KeyspaceId, Key),
    keyspace: &str,
) -> Map<String, Value> {
    let mut object = Map::new();
    output::insert_bytes(&mut object, "key", key.partition_key());
    if !key.sort_key().is_empty() {
        output::insert_bytes(&mut object, "sort", key.sort_key());
    }
    object.insert("keyspace".into(), keyspace.into());
    object.insert("partition".into(), partition.0.into());
    object
}
