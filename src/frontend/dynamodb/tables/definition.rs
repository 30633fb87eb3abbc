//! The parameters that the operations which create or change a table share.

use super::key_schema;
use crate::dynamodb::error::BadInput;
use crate::dynamodb::limits::{KEY_NAME_BYTES, PROJECTED_ATTRIBUTES};
use crate::dynamodb::table::{Capacity, Table, TableIndex, Units};
use crate::frontend::dynamodb::fields::{Field, Fields};
use crate::frontend::dynamodb::streams::names::read_specification;
use crate::ring::histories::StreamView;
use crate::types::attribute::KeyAttribute;

/// Amazon's limit on the `NonKeyAttributes` of one index.
const NON_KEY_ATTRIBUTES: usize = 20;
const UNITS_MAX: i64 = 1_000_000_000_000;
/// As a maximum of `OnDemandThroughput`, this means none.
const UNLIMITED: i64 = -1;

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
    /// `Some(None)` switches it off.
    pub stream: Option<Option<StreamView>>,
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
            stream: fields.optional("StreamSpecification", read_specification)?.flatten(),
        })
    }
}

fn refuse_left_out(fields: &Fields<'_>) -> Result<(), BadInput> {
    let what = if fields.has("ResourcePolicy") {
        "ResourcePolicy: in a cluster with a key, `quoral user grant` gives rights on a table"
    } else if fields.has("ReplicaUpdates") {
        "ReplicaUpdates: a table lives in one cluster, whose nodes may be in several zones"
    } else {
        return Ok(());
    };
    Err(BadInput::new(format!("Quoral does not support {what}")))
}

fn units(fields: &mut Fields<'_>, names: &UnitNames, least: i64) -> Result<Option<Units>, BadInput> {
    let UnitNames { parameter, read, write } = *names;
    let Some(field) = fields.take(parameter) else { return Ok(None) };
    let is_strict = fields.is_strict;
    let units = field.object(|fields| {
        let mut number = |name| match fields.optional(name, |field| field.integer(least..=i64::MAX))? {
            Some(number) if is_strict && (number == 0 || number > UNITS_MAX) => {
                Err(BadInput::new(format!("Given value {number} for {name} is out of bounds")))
            }
            number => Ok(number),
        };
        Ok(Units { read: number(read)?, write: number(write)? })
    })?;
    if is_strict && units == Units::default() {
        return Err(BadInput::parameter(format!("{parameter} must have {read}, {write}, or both")));
    }
    Ok(Some(units))
}

/// A capacity without a warm throughput.
pub fn throughput(
    fields: &mut Fields<'_>,
    provisioned: &UnitNames,
    on_demand: &UnitNames,
) -> Result<Capacity, BadInput> {
    let provisioned = units(fields, provisioned, 1)?;
    if provisioned.is_some_and(|units| units.read.is_none() || units.write.is_none()) {
        return Err(BadInput::parameter("ReadCapacityUnits and WriteCapacityUnits must both be specified"));
    }
    Ok(Capacity { provisioned, on_demand: units(fields, on_demand, UNLIMITED)?, warm: None })
}

pub fn capacity(fields: &mut Fields<'_>) -> Result<Capacity, BadInput> {
    let throughput = throughput(fields, &PROVISIONED, &ON_DEMAND)?;
    Ok(Capacity { warm: units(fields, &WARM, 1)?, ..throughput })
}

/// Replaces the numbers that `given` has.
pub fn merge(capacity: &mut Capacity, given: Capacity) {
    let merged = |old: Option<Units>, new: Option<Units>| match (old, new) {
        (Some(old), Some(new)) => Some(Units { read: new.read.or(old.read), write: new.write.or(old.write) }),
        _ => new.or(old),
    };
    capacity.provisioned = merged(capacity.provisioned, given.provisioned);
    capacity.on_demand = merged(capacity.on_demand, given.on_demand);
    capacity.warm = merged(capacity.warm, given.warm);
}

/// Changes the billing mode and the capacity as far as they are given. Returns whether the mode is `PROVISIONED` then.
pub fn set_billing(table: &mut Table, is_provisioned: Option<bool>, capacity: Capacity) -> bool {
    let is_provisioned = is_provisioned.unwrap_or(table.capacity.provisioned.is_some());
    if !is_provisioned {
        table.capacity.provisioned = None;
        for index in &mut table.indexes {
            index.capacity.provisioned = None;
        }
    }
    merge(&mut table.capacity, capacity);
    is_provisioned
}

/// The table and its global indexes must have a provisioned throughput exactly if that is the billing mode.
pub fn check_billing(table: &Table, is_provisioned: bool) -> Result<(), BadInput> {
    let is_wrong = |capacity: Capacity| capacity.provisioned.is_some() != is_provisioned;
    if is_wrong(table.capacity) {
        return Err(BadInput::parameter(if is_provisioned {
            "ReadCapacityUnits and WriteCapacityUnits must both be specified when BillingMode is PROVISIONED"
        } else {
            "Neither ReadCapacityUnits nor WriteCapacityUnits can be specified when BillingMode is PAY_PER_REQUEST"
        }));
    }
    let wrong = table.indexes.iter().find(|index| !index.is_local && is_wrong(index.capacity));
    let Some(TableIndex { name, .. }) = wrong else { return Ok(()) };
    Err(BadInput::parameter(if is_provisioned {
        format!("ProvisionedThroughput must be specified for index: {name}")
    } else {
        format!(
            "ProvisionedThroughput should not be specified for index: {name} when BillingMode is PAY_PER_REQUEST"
        )
    }))
}

fn projected(fields: &mut Fields<'_>) -> Result<Option<Vec<String>>, BadInput> {
    let kind = fields.optional("ProjectionType", |field| field.choice(&["ALL", "INCLUDE", "KEYS_ONLY"]))?;
    let most = if fields.is_strict { NON_KEY_ATTRIBUTES } else { PROJECTED_ATTRIBUTES };
    let others = fields
        .optional("NonKeyAttributes", |field| field.list(1..=most, |name| name.short_text(KEY_NAME_BYTES)))?;
    match (kind, others) {
        (None, _) => Err(BadInput::parameter("Unknown ProjectionType: null")),
        (Some("ALL"), None) => Ok(None),
        (Some("KEYS_ONLY"), None) => Ok(Some(Vec::new())),
        (Some("INCLUDE"), Some(others)) => Ok(Some(others)),
        (Some(_), None) => {
            Err(BadInput::parameter("ProjectionType is INCLUDE, but NonKeyAttributes is not specified"))
        }
        (Some(kind), Some(_)) => {
            Err(BadInput::parameter(format!("ProjectionType is {kind}, but NonKeyAttributes is specified")))
        }
    }
}

pub fn index(field: Field<'_>, definitions: &[KeyAttribute], is_local: bool) -> Result<TableIndex, BadInput> {
    field.object(|fields| {
        Ok(TableIndex {
            name: fields.required("IndexName")?.name()?,
            key: if is_local {
                key_schema::simple(fields, definitions)?.into()
            } else {
                key_schema::global(fields, definitions)?
            },
            is_local,
            is_added: false,
            projected: fields.required("Projection")?.object(projected)?,
            capacity: if is_local { Capacity::default() } else { capacity(fields)? },
        })
    })
}
