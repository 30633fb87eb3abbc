//! The description of a table. Item counts and sizes are estimates.
//!
//! Caveat: a node that has not sampled an index yet, or has none of the table's items, shows the table's numbers for that index.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::definition::{ON_DEMAND, PROVISIONED, UnitNames, WARM};
use super::encryption;
use crate::dynamodb::index_key::IndexKey;
use crate::dynamodb::table::{Capacity, TableIndex, Units};
use crate::frontend::dynamodb::answer::{Answer, seconds};
use crate::frontend::dynamodb::call::{Call, KnownTable};
use crate::frontend::dynamodb::error::{ApiError, ErrorType};
use crate::frontend::dynamodb::streams::names::{StreamName, view_name};
use crate::security::login::{Need, Target};
use crate::types::sizes::KeyspaceSize;

/// Amazon's warm throughput of a new table. Terraform waits until a description has one.
const DEFAULT_WARM: Units = Units { read: Some(12_000), write: Some(4_000) };

/// What the nodes know of a table beyond its schema.
#[derive(Default)]
struct State {
    /// The names of the indexes that can't be queried yet.
    building: BTreeSet<String>,
    size: KeyspaceSize,
    index_sizes: BTreeMap<String, KeyspaceSize>,
}

/// Finds the newest schema. If the table is missing, the error has its name, as Amazon's has for operations on tables.
pub async fn find(call: &Call, name: &str) -> Result<KnownTable, ApiError> {
    call.newest_table(name).await.map_err(|error| match error.kind {
        ErrorType::ResourceNotFound => {
            error.kind.with(format!("Requested resource not found: Table: {name} not found"))
        }
        _ => error,
    })
}

/// `DescribeTable`. A waiter that polls several nodes must not see an older schema after a newer one.
pub async fn describe(name: String, call: Call) -> Result<Answer, ApiError> {
    let table = find(&call, &name).await?;
    table.check_restore()?;
    Ok(Answer::of("Table", of(&call, &table).await))
}

/// The names of the indexes that are still being created. One that was declared with its table needs no build.
pub async fn building(call: &Call, table: &KnownTable) -> BTreeSet<String> {
    if !table.schema.indexes.iter().any(|index| index.is_added) {
        return BTreeSet::new();
    }
    let mut building = call.node.building_indexes(table.map.clone(), table.id).await;
    building.retain(|name| table.schema.index(name).is_some_and(|index| index.is_added));
    building
}

pub async fn of(call: &Call, table: &KnownTable) -> Value {
    let (building, size) = tokio::join!(building(call, table), visible_size(call, table));
    let is_creating = table.is_restoring()
        || table.schema.indexes.iter().any(|index| !index.is_added && building.contains(&index.name));
    let state = State { building, size, index_sizes: call.node.index_sizes(table.id, size) };
    let status = if is_creating {
        "CREATING"
    } else if table.open_stream().is_some() && table.is_enabling() {
        "UPDATING"
    } else {
        "ACTIVE"
    };
    with_status(call, table, status, &state)
}

/// The size tells of the items of all users. So it is zero unless the caller may read the whole table, or has the right `monitor`.
async fn visible_size(call: &Call, table: &KnownTable) -> KeyspaceSize {
    let read_all = Need::Read(Target { keyspace: Some(table.id), partition_key: &[] });
    let may_see = call
        .node
        .guard()
        .identify(&table.map, &call.caller)
        .is_ok_and(|who| who.may(read_all) || who.may(Need::Monitor));
    if may_see { call.node.size_of(table.id).await } else { KeyspaceSize::default() }
}

pub fn of_deleted(call: &Call, table: &KnownTable) -> Value {
    with_status(call, table, "DELETING", &State::default())
}

fn with_status(call: &Call, table: &KnownTable, status: &str, state: &State) -> Value {
    let schema = &table.schema;
    let arn = call.table_arn(&table.name);
    let definitions = schema.key_attributes().into_iter();
    let definitions =
        definitions.map(|key| json!({ "AttributeName": key.name, "AttributeType": key.kind.name() }));
    let billing = if schema.capacity.provisioned.is_some() { "PROVISIONED" } else { "PAY_PER_REQUEST" };
    let mut description = json!({
        "TableName": table.name,
        "TableArn": arn,
        "TableId": schema.id,
        "TableStatus": status,
        "CreationDateTime": seconds(schema.created_ms),
        "AttributeDefinitions": Value::from_iter(definitions),
        "KeySchema": key_schema(&schema.search_key(None)),
        "BillingModeSummary": { "BillingMode": billing },
        "DeletionProtectionEnabled": schema.is_protected,
        "ItemCount": state.size.live_rows,
        "TableSizeBytes": state.size.live_bytes,
    });
    add_capacity(&mut description, schema.capacity);
    add_history(&mut description, call, table);
    if let Some(class) = &schema.class {
        description["TableClassSummary"] = json!({ "TableClass": class });
    }
    if let Some(encryption) = encryption::describe(call, schema.encryption.as_ref()) {
        description["SSEDescription"] = encryption;
    }
    for (member, is_local) in [("LocalSecondaryIndexes", true), ("GlobalSecondaryIndexes", false)] {
        let indexes = schema.indexes.iter().filter(|index| index.is_local == is_local);
        let indexes = Vec::from_iter(indexes.map(|index| of_index(index, &arn, state)));
        if !indexes.is_empty() {
            description[member] = indexes.into();
        }
    }
    description
}

/// The latest stream is named also after it was switched off, for as long as it is kept. A restore is named only while it runs.
fn add_history(description: &mut Value, call: &Call, table: &KnownTable) {
    let histories = &table.map.modes.histories;
    let logs = histories.logs.values().filter(|log| log.keyspace == table.id);
    if let Some(latest) = logs.flat_map(|log| &log.streams).next_back() {
        let name = StreamName::of(&table.name, latest);
        description["LatestStreamArn"] = name.arn(call).into();
        description["LatestStreamLabel"] = name.label.into();
    }
    if let Some(stream) = table.open_stream() {
        description["StreamSpecification"] =
            json!({ "StreamEnabled": true, "StreamViewType": view_name(stream.view) });
    }
    for restore in table.map.modes.restores.values() {
        let Some(part) = restore.parts.get(&table.id) else { continue };
        description["RestoreSummary"] = json!({
            "SourceTableArn": call.table_arn(&part.source),
            "RestoreDateTime": seconds(restore.at),
            "RestoreInProgress": true,
        });
    }
}

fn of_index(index: &TableIndex, table_arn: &str, state: &State) -> Value {
    let is_building = state.building.contains(&index.name);
    // Without a sample, the best guess is that a complete index has all items.
    let sampled = state.index_sizes.get(&index.name).copied();
    let size = if is_building { KeyspaceSize::default() } else { sampled.unwrap_or(state.size) };
    let projection = match &index.projected {
        None => json!({ "ProjectionType": "ALL" }),
        Some(others) if others.is_empty() => json!({ "ProjectionType": "KEYS_ONLY" }),
        Some(others) => json!({ "ProjectionType": "INCLUDE", "NonKeyAttributes": others }),
    };
    let mut description = json!({
        "IndexName": index.name,
        "IndexArn": format!("{table_arn}/index/{}", index.name),
        "KeySchema": key_schema(&index.key),
        "Projection": projection,
        "ItemCount": size.live_rows,
        "IndexSizeBytes": size.live_bytes,
    });
    if !index.is_local {
        description["IndexStatus"] = if is_building { "CREATING" } else { "ACTIVE" }.into();
        add_capacity(&mut description, index.capacity);
    }
    if index.is_added && is_building {
        description["Backfilling"] = true.into();
    }
    description
}

pub fn key_schema(key: &IndexKey) -> Value {
    let elements =
        key.names().zip(key.partition.iter().map(|_| "HASH").chain(key.sort.iter().map(|_| "RANGE")));
    elements.map(|(name, kind)| json!({ "AttributeName": name, "KeyType": kind })).collect()
}

fn add_capacity(description: &mut Value, capacity: Capacity) {
    let mut add = |names: UnitNames, units: Units| {
        for (member, number) in [(names.read, units.read), (names.write, units.write)] {
            if let Some(number) = number {
                description[names.parameter][member] = number.into();
            }
        }
    };
    add(PROVISIONED, capacity.provisioned.unwrap_or(Units { read: Some(0), write: Some(0) }));
    add(ON_DEMAND, capacity.on_demand.unwrap_or_default());
    add(WARM, capacity.warm.or(capacity.provisioned).unwrap_or(DEFAULT_WARM));
    description[PROVISIONED.parameter]["NumberOfDecreasesToday"] = 0.into();
    description[WARM.parameter]["Status"] = "ACTIVE".into();
}
