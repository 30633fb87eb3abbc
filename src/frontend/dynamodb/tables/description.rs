//! The description of a table. Its item count and its size are estimates, and those of its indexes are always 0.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::definition::{ON_DEMAND, PROVISIONED, UnitNames, WARM};
use crate::dynamodb::keys::KeySchema;
use crate::dynamodb::table::{Capacity, TableIndex, Units};
use crate::frontend::dynamodb::answer::Answer;
use crate::frontend::dynamodb::call::{Call, KnownTable};
use crate::frontend::dynamodb::error::ApiError;
use crate::security::login::{Need, Target};
use crate::types::sizes::KeyspaceSize;

/// Amazon's warm throughput of a new table. Terraform waits until a description has one.
const DEFAULT_WARM: Units = Units { read: Some(12_000), write: Some(4_000) };

/// `DescribeTable`. A waiter that polls several nodes must not see an older schema after a newer one.
pub async fn describe(name: String, call: Call) -> Result<Answer, ApiError> {
    let table = call.newest_table(&name).await?;
    Ok(Answer::of("Table", of(&call, &table).await))
}

pub async fn of(call: &Call, table: &KnownTable) -> Value {
    let (building, size) =
        tokio::join!(call.node.building_indexes(table.map.clone(), table.id), visible_size(call, table));
    let is_creating = table.is_restoring()
        || table.schema.indexes.iter().any(|index| !index.is_added && building.contains(&index.name));
    let mut description =
        with_status(call, table, if is_creating { "CREATING" } else { "ACTIVE" }, &building);
    description["ItemCount"] = size.live_rows.into();
    description["TableSizeBytes"] = size.live_bytes.into();
    description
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
    with_status(call, table, "DELETING", &BTreeSet::new())
}

fn with_status(call: &Call, table: &KnownTable, status: &str, building: &BTreeSet<String>) -> Value {
    let schema = &table.schema;
    let arn = format!("arn:aws:dynamodb:{}:000000000000:table/{}", call.region, table.name);
    let definitions = schema.key_attributes().into_iter();
    let definitions =
        definitions.map(|key| json!({ "AttributeName": key.name, "AttributeType": key.kind.name() }));
    let billing = if schema.capacity.provisioned.is_some() { "PROVISIONED" } else { "PAY_PER_REQUEST" };
    let mut description = json!({
        "TableName": table.name,
        "TableArn": arn,
        "TableId": schema.id,
        "TableStatus": status,
        "CreationDateTime": schema.created_ms.0 as f64 / 1_000.0,
        "AttributeDefinitions": Value::from_iter(definitions),
        "KeySchema": key_schema(&schema.key),
        "BillingModeSummary": { "BillingMode": billing },
        "DeletionProtectionEnabled": schema.is_protected,
        "ItemCount": 0,
        "TableSizeBytes": 0,
    });
    add_capacity(&mut description, schema.capacity);
    if let Some(class) = &schema.class {
        description["TableClassSummary"] = json!({ "TableClass": class });
    }
    for (member, is_local) in [("LocalSecondaryIndexes", true), ("GlobalSecondaryIndexes", false)] {
        let indexes = schema.indexes.iter().filter(|index| index.is_local == is_local);
        let indexes =
            Vec::from_iter(indexes.map(|index| of_index(index, &arn, building.contains(&index.name))));
        if !indexes.is_empty() {
            description[member] = indexes.into();
        }
    }
    description
}

fn of_index(index: &TableIndex, table_arn: &str, is_building: bool) -> Value {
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
        "ItemCount": 0,
        "IndexSizeBytes": 0,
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

fn key_schema(key: &KeySchema) -> Value {
    let elements = key.names().zip(["HASH", "RANGE"]);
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
