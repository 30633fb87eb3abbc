//! `RestoreTableToPointInTime`. It creates the new table closed, and a job of the nodes fills and opens it.
//!
//! As at Amazon, the new table gets the present indexes, capacity and encryption of its source, but no tags, TTL, stream or recovery.
//! Unlike at Amazon, the source may be a deleted table. Amazon makes a backup of its last state instead.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::definition::{self, ON_DEMAND, PROVISIONED, UnitNames};
use super::recovery::naming_table;
use super::{create, description, encryption};
use crate::api::restore::{RestoreError, RestoreOf, RestoreRequest};
use crate::dynamodb::error::BadInput;
use crate::dynamodb::limits::{GLOBAL_INDEXES, LOCAL_INDEXES};
use crate::dynamodb::table::{Capacity, Encryption, Table};
use crate::frontend::dynamodb::answer::Answer;
use crate::frontend::dynamodb::call::{Call, KnownTable};
use crate::frontend::dynamodb::error::{ApiError, ErrorType};
use crate::frontend::dynamodb::fields::{Field, Fields, table_name};
use crate::types::time::WallMs;

pub struct RestoreTable {
    source: String,
    target: String,
    /// `None` means the latest time.
    at: Option<WallMs>,
    is_provisioned: Option<bool>,
    capacity: Capacity,
    /// `Some(None)` switches it off.
    encryption: Option<Option<Encryption>>,
    /// The JSON of each index to keep. It can be read only with the types of the source's attributes.
    global_indexes: Option<Vec<String>>,
    local_indexes: Option<Vec<String>>,
}

fn object_json(field: Field<'_>) -> Result<String, BadInput> {
    let json = field.json;
    field.object(|_| Ok(json.to_owned()))
}

fn read_source(fields: &mut Fields<'_>) -> Result<String, BadInput> {
    let by_arn = fields.optional("SourceTableArn", |field| table_name(&field.text()?))?;
    match (fields.optional("SourceTableName", Field::name)?, by_arn) {
        (Some(name), None) | (None, Some(name)) => Ok(name),
        _ => Err(BadInput::parameter("Exactly one of SourceTableName and SourceTableArn must be specified")),
    }
}

fn read_time(fields: &mut Fields<'_>) -> Result<Option<WallMs>, BadInput> {
    let at = fields.optional("RestoreDateTime", Field::time)?;
    if fields.optional("UseLatestRestorableTime", Field::flag)?.unwrap_or(false) == at.is_some() {
        return Err(BadInput::parameter(
            "Exactly one of RestoreDateTime and UseLatestRestorableTime must be specified",
        ));
    }
    Ok(at)
}

/// Replaces the local or the global indexes of `table`. Each of `kept` must have the name and the key of one in `source`.
fn keep_indexes(table: &mut Table, source: &Table, kept: &[String], is_local: bool) -> Result<(), BadInput> {
    let definitions = Vec::from_iter(source.key_attributes().into_iter().cloned());
    table.indexes.retain(|index| index.is_local != is_local);
    for json in kept {
        let mut index = definition::index(Field::body(json.as_bytes())?, &definitions, is_local)?;
        let known = source.index(&index.name).filter(|old| old.key == index.key && old.is_local == is_local);
        let Some(known) = known else {
            return Err(BadInput::parameter(format!(
                "Index {} does not match a secondary index of the source table",
                index.name
            )));
        };
        if table.capacity.provisioned.is_some() {
            index.capacity.provisioned = index.capacity.provisioned.or(known.capacity.provisioned);
        }
        table.indexes.push(index);
    }
    Ok(())
}

fn refusal(error: RestoreError) -> ApiError {
    match error {
        RestoreError::Outside { keyspace, at, times } => ErrorType::InvalidRestoreTime
            .with(format!("Table {keyspace} can be restored to a time {times}, but not to {}", at.utc())),
        RestoreError::NoHistory { keyspace, .. } => ErrorType::PointInTimeRecoveryUnavailable
            .with(format!("Point in time recovery has no restorable times yet for table {keyspace}")),
        RestoreError::Exists(name) => {
            ErrorType::TableAlreadyExists.with(format!("Table already exists: {name}"))
        }
        RestoreError::Running { target, .. } => {
            ErrorType::TableInUse.with(format!("Table is being restored: {target}"))
        }
        RestoreError::Unknown(name) | RestoreError::Dropped(name) => {
            ErrorType::TableNotFound.with(format!("Table not found: {name}"))
        }
        RestoreError::Invalid(invalid) => ErrorType::Validation.with(invalid.to_string()),
        RestoreError::Failed(failure) => failure.into(),
    }
}

impl RestoreTable {
    pub fn read(fields: &mut Fields<'_>) -> Result<RestoreTable, BadInput> {
        let mut indexes =
            |parameter, most: usize| fields.optional(parameter, |list| list.list(0..=most, object_json));
        let global_indexes = indexes("GlobalSecondaryIndexOverride", GLOBAL_INDEXES)?;
        let local_indexes = indexes("LocalSecondaryIndexOverride", LOCAL_INDEXES)?;
        let [billing] = fields.choices([("BillingModeOverride", &["PROVISIONED", "PAY_PER_REQUEST"])])?;
        let provisioned = UnitNames { parameter: "ProvisionedThroughputOverride", ..PROVISIONED };
        let on_demand = UnitNames { parameter: "OnDemandThroughputOverride", ..ON_DEMAND };
        Ok(RestoreTable {
            source: read_source(fields)?,
            target: fields.required("TargetTableName")?.name()?,
            at: read_time(fields)?,
            is_provisioned: billing.map(|mode| mode == "PROVISIONED"),
            capacity: definition::throughput(fields, &provisioned, &on_demand)?,
            encryption: fields.optional("SSESpecificationOverride", encryption::read)?,
            global_indexes,
            local_indexes,
        })
    }

    fn schema(&self, call: &Call, source: &Table) -> Result<Table, BadInput> {
        let created_ms = (call.node.guard().now)().believed;
        let mut table = Table {
            id: create::new_id(call, created_ms),
            created_ms,
            ttl_attribute: None,
            is_protected: false,
            tags: BTreeMap::new(),
            encryption: self.encryption.clone().unwrap_or_else(|| source.encryption.clone()),
            ..source.clone()
        };
        let is_provisioned = definition::set_billing(&mut table, self.is_provisioned, self.capacity);
        for (kept, is_local) in [(&self.local_indexes, true), (&self.global_indexes, false)] {
            if let Some(kept) = kept {
                keep_indexes(&mut table, source, kept, is_local)?;
            }
        }
        for index in &mut table.indexes {
            index.is_added = false;
        }
        table.validate()?;
        definition::check_billing(&table, is_provisioned)?;
        Ok(table)
    }

    pub async fn run(self, call: Call) -> Result<Answer, ApiError> {
        let table = self.begin(&call).await?;
        Ok(Answer::of("TableDescription", description::of(&call, &table).await))
    }

    /// That of the table which had the name at the time of the restore. It may have been deleted since.
    async fn source_schema(&self, call: &Call) -> Result<Table, ApiError> {
        let name = &self.source;
        let map = call.newest_map().await?;
        let now = (call.node.guard().now)().believed;
        let keyspace = map.source_at(name, self.at, now).map_err(refusal)?.map(|keyspace| keyspace.id);
        let log = keyspace.and_then(|id| map.modes.histories.open_log(id)).map(|(_, log)| log);
        if let Some(table) =
            log.filter(|log| log.recovery.is_some()).and_then(|log| map.schema_of(log).table())
        {
            return Ok(table);
        }
        call.newest_table(name).await.map_err(|error| naming_table(name, error))?;
        Err(ErrorType::PointInTimeRecoveryUnavailable
            .with(format!("Point in time recovery is not enabled for table '{name}'")))
    }

    async fn begin(self, call: &Call) -> Result<KnownTable, ApiError> {
        let by = call.admin()?;
        encryption::check(call, self.encryption.as_ref().and_then(Option::as_ref))?;
        let _turn = call.turns.change.lock().await;
        let schema = Arc::new(self.schema(call, &self.source_schema(call).await?)?);
        let RestoreTable { source, target, at, .. } = self;
        let keyspaces = vec![RestoreOf { source, target: target.clone(), table: Some(schema.clone()) }];
        let result = call.node.begin_restore(by, RestoreRequest { at, keyspaces }).await;
        match (KnownTable::find(&call.node.map(), &target), result) {
            (Some(table), _) if table.schema.id == schema.id => Ok(table),
            (_, Err(error)) => Err(refusal(error)),
            (Some(_), Ok(_)) => Err(ErrorType::TableInUse.with(format!("Table is being restored: {target}"))),
            (None, Ok(_)) => Err(ErrorType::InternalServerError
                .with("The table was created, and another request has deleted it")),
        }
    }
}
