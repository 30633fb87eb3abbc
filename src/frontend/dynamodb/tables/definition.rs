//! The parameters that `CreateTable` and `UpdateTable` share.

use crate::dynamodb::error::{BadInput, echo};
use crate::dynamodb::keys::KeySchema;
use crate::dynamodb::limits::{GLOBAL_INDEXES, LOCAL_INDEXES, PROJECTED_ATTRIBUTES};
use crate::dynamodb::table::{Capacity, Table, TableIndex, Units};
use crate::frontend::dynamodb::fields::{Field, Fields, violation};
use crate::types::attribute::{KeyAttribute, ScalarType};

const DEFINITIONS_MAX: usize = 2 * (1 + GLOBAL_INDEXES + LOCAL_INDEXES);
/// Amazon allows so many attributes in the key of a global index.
const KEY_ELEMENTS_MAX: usize = 8;

/// The names of a parameter that has [`Units`], and of its two members.
pub struct UnitNames {
    pub parameter: &'static str,
    pub read: &'static str,
    pub write: &'static str,
}

pub const PROVISIONED: UnitNames =
    UnitNames { parameter: "ProvisionedThroughput", read: "ReadCapacityUnits", write: "WriteCapacityUnits" };
pub const ON_DEMAND: UnitNames =
    UnitNames { parameter: "OnDemandThroughput", read: "MaxReadRequestUnits", write: "MaxWriteRequestUnits" };
pub const WARM: UnitNames =
    UnitNames { parameter: "WarmThroughput", read: "ReadUnitsPerSecond", write: "WriteUnitsPerSecond" };

/// What is `None` was not given.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Settings {
    /// Whether the billing mode is `PROVISIONED`.
    pub is_provisioned: Option<bool>,
    pub capacity: Capacity,
    pub is_protected: Option<bool>,
    pub class: Option<&'static str>,
}

impl Settings {
    pub fn read(fields: &mut Fields<'_>) -> Result<Settings, BadInput> {
        refuse_left_out(fields)?;
        let [billing, class] = fields.choices([
            ("BillingMode", &["PROVISIONED", "PAY_PER_REQUEST"]),
            ("TableClass", &["STANDARD", "STANDARD_INFREQUENT_ACCESS"]),
        ])?;
        Ok(Settings {
            is_provisioned: billing.map(|mode| mode == "PROVISIONED"),
            capacity: capacity(fields)?,
            is_protected: fields.optional("DeletionProtectionEnabled", Field::flag)?,
            class,
        })
    }
}

/// A feature that is left out may be switched off, because tools send that with each table.
fn refuse_left_out(fields: &mut Fields<'_>) -> Result<(), BadInput> {
    let mut is_on = |parameter, switch, details: &[&'static str]| {
        let Some(field) = fields.take(parameter) else { return Ok(false) };
        field.object(|fields| {
            for detail in details {
                fields.take(detail);
            }
            Ok(fields.optional(switch, Field::flag)? == Some(true))
        })
    };
    let what = if is_on("StreamSpecification", "StreamEnabled", &["StreamViewType"])? {
        "StreamEnabled: after `quoral keyspace update TABLE --feed`, `quoral watch --keyspace TABLE` shows the changes of a table"
    } else if is_on("SSESpecification", "Enabled", &["SSEType", "KMSMasterKeyId"])? {
        "SSESpecification: encrypt the disks of the nodes"
    } else if fields.has("ResourcePolicy") {
        "ResourcePolicy: in a cluster with a key, `quoral user grant` gives rights on a table"
    } else if fields.has("ReplicaUpdates") {
        "ReplicaUpdates: a table lives in one cluster, whose nodes may be in several zones"
    } else {
        return Ok(());
    };
    Err(BadInput::new(format!("Quoral does not support {what}")))
}

fn units(fields: &mut Fields<'_>, names: &UnitNames, least: i64) -> Result<Option<Units>, BadInput> {
    let Some(field) = fields.take(names.parameter) else { return Ok(None) };
    field.object(|fields| {
        let mut number = |name| fields.optional(name, |field| field.integer(least..=i64::MAX));
        Ok(Some(Units { read: number(names.read)?, write: number(names.write)? }))
    })
}

pub fn capacity(fields: &mut Fields<'_>) -> Result<Capacity, BadInput> {
    let provisioned = units(fields, &PROVISIONED, 1)?;
    if provisioned.is_some_and(|units| units.read.is_none() || units.write.is_none()) {
        return Err(BadInput::parameter("ReadCapacityUnits and WriteCapacityUnits must both be specified"));
    }
    // A maximum of -1 means none.
    Ok(Capacity { provisioned, on_demand: units(fields, &ON_DEMAND, -1)?, warm: units(fields, &WARM, 1)? })
}

/// The table and its global indexes must have a provisioned throughput exactly if that is the billing mode.
pub fn check_billing(table: &Table, is_provisioned: bool) -> Result<(), BadInput> {
    let global = table.indexes.iter().filter(|index| !index.is_local);
    let of_indexes = global.map(|index| (index.capacity, format!(" for index {}", index.name)));
    for (capacity, place) in [(table.capacity, String::new())].into_iter().chain(of_indexes) {
        let problem = match (is_provisioned, capacity.provisioned) {
            (true, None) => {
                "ReadCapacityUnits and WriteCapacityUnits must both be specified when BillingMode is PROVISIONED"
            }
            (false, Some(_)) => {
                "Neither ReadCapacityUnits nor WriteCapacityUnits can be specified when BillingMode is PAY_PER_REQUEST"
            }
            (true, Some(_)) | (false, None) => continue,
        };
        return Err(BadInput::parameter(format!("{problem}{place}")));
    }
    Ok(())
}

pub fn attribute_definitions(field: Field<'_>) -> Result<Vec<KeyAttribute>, BadInput> {
    let definition = |fields: &mut Fields<'_>| {
        let kind = match fields.required("AttributeType")?.choice(&["B", "N", "S"])? {
            "B" => ScalarType::Binary,
            "N" => ScalarType::Number,
            _ => ScalarType::String,
        };
        Ok(KeyAttribute { name: fields.required("AttributeName")?.text()?, kind })
    };
    field.list(0..=DEFINITIONS_MAX, |field| field.object(definition))
}

/// The name and the `KeyType` of each element of a `KeySchema`.
fn key_elements(fields: &mut Fields<'_>) -> Result<Vec<(String, &'static str)>, BadInput> {
    let element = |fields: &mut Fields<'_>| {
        Ok((
            fields.required("AttributeName")?.text()?,
            fields.required("KeyType")?.choice(&["HASH", "RANGE"])?,
        ))
    };
    fields.required("KeySchema")?.list(1..=KEY_ELEMENTS_MAX, |field| field.object(element))
}

fn key_schema(elements: &[(String, &str)], definitions: &[KeyAttribute]) -> Result<KeySchema, BadInput> {
    if elements.len() > definitions.len() {
        return Err(BadInput::new("Invalid KeySchema: Some index key attribute have no definition"));
    }
    let defined = |name: &String| {
        let problem = format!(
            "Some index key attributes are not defined in AttributeDefinitions. Keys: [{}]",
            echo(name)
        );
        definitions.iter().find(|known| known.name == *name).cloned().ok_or(BadInput::parameter(problem))
    };
    match elements {
        [(hash, "HASH")] => Ok(KeySchema { partition: defined(hash)?, sort: None }),
        [(hash, "HASH"), (range, "RANGE")] => {
            Ok(KeySchema { partition: defined(hash)?, sort: Some(defined(range)?) })
        }
        [(_, "RANGE"), ..] => {
            Err(BadInput::new("Invalid KeySchema: The first KeySchemaElement is not a HASH key type"))
        }
        _ => Err(BadInput::new(
            "Invalid KeySchema: Quoral does not support several HASH or RANGE attributes in one key; join them into one attribute",
        )),
    }
}

pub fn table_key(fields: &mut Fields<'_>, definitions: &[KeyAttribute]) -> Result<KeySchema, BadInput> {
    let elements = key_elements(fields)?;
    if elements.len() > 2 {
        let show = |(name, kind): &(String, &str)| {
            format!("KeySchemaElement(attributeName={}, keyType={kind})", echo(name))
        };
        let shown = format!("'[{}]'", Vec::from_iter(elements.iter().map(show)).join(", "));
        return Err(violation(Some(&shown), "keySchema", "Member must have length less than or equal to 2"));
    }
    key_schema(&elements, definitions)
}

fn projected(fields: &mut Fields<'_>) -> Result<Option<Vec<String>>, BadInput> {
    let kind = fields.required("ProjectionType")?.choice(&["ALL", "INCLUDE", "KEYS_ONLY"])?;
    let others =
        fields.optional("NonKeyAttributes", |field| field.list(1..=PROJECTED_ATTRIBUTES, Field::text))?;
    match (kind, others) {
        ("ALL", None) => Ok(None),
        ("KEYS_ONLY", None) => Ok(Some(Vec::new())),
        ("INCLUDE", Some(others)) => Ok(Some(others)),
        (_, None) => {
            Err(BadInput::parameter("ProjectionType is INCLUDE, but NonKeyAttributes is not specified"))
        }
        (_, Some(_)) => {
            Err(BadInput::parameter(format!("ProjectionType is {kind}, but NonKeyAttributes is specified")))
        }
    }
}

pub fn index(field: Field<'_>, definitions: &[KeyAttribute], is_local: bool) -> Result<TableIndex, BadInput> {
    field.object(|fields| {
        Ok(TableIndex {
            name: fields.required("IndexName")?.name()?,
            key: key_schema(&key_elements(fields)?, definitions)?,
            is_local,
            is_added: false,
            projected: fields.required("Projection")?.object(projected)?,
            capacity: if is_local { Capacity::default() } else { capacity(fields)? },
        })
    })
}
