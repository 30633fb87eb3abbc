//! `CreateTable`.

use std::sync::Arc;

use super::definition::{self, Settings};
use super::{description, encryption, key_schema, tags};
use crate::api::{CreateKeyspaceError, NewKeyspaceRequest};
use crate::dynamodb::error::BadInput;
use crate::dynamodb::limits::{GLOBAL_INDEXES, LOCAL_INDEXES};
use crate::dynamodb::table::{Table, TableIndex};
use crate::frontend::dynamodb::answer::Answer;
use crate::frontend::dynamodb::call::{Call, KnownTable};
use crate::frontend::dynamodb::error::{ApiError, ErrorType};
use crate::frontend::dynamodb::fields::Fields;
use crate::ring::histories::{HistoryUpdate, StreamUpdate, StreamView};
use crate::ring::modes::ModesUpdate;
use crate::types::attribute::KeyAttribute;
use crate::types::hash;
use crate::types::policy::Conflicts;
use crate::types::time::WallMs;

pub struct CreateTable {
    name: String,
    /// It has no id and no time yet.
    table: Table,
    stream: Option<StreamView>,
}

/// A UUID that differs from that of any other request, because a connection has one request at a time.
pub(super) fn new_id(call: &Call, now: WallMs) -> String {
    let unique = format!("{} {} {}", call.caller.address, now.0, call.node.map().version);
    let hex = format!("{:032x}", u128::from_be_bytes(hash::of(unique.as_bytes())));
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

fn read_indexes(
    fields: &mut Fields<'_>,
    definitions: &[KeyAttribute],
    is_local: bool,
) -> Result<Vec<TableIndex>, BadInput> {
    let (parameter, most) = if is_local {
        ("LocalSecondaryIndexes", LOCAL_INDEXES)
    } else {
        ("GlobalSecondaryIndexes", GLOBAL_INDEXES)
    };
    let Some(list) = fields.take(parameter) else { return Ok(Vec::new()) };
    // A list that is too long gives one index too many, which the validation of the table refuses.
    let indexes = list.first_elements(most)?;
    if indexes.is_empty() {
        return Err(BadInput::parameter(format!("List of {parameter} is empty")));
    }
    indexes.into_iter().map(|field| definition::index(field, definitions, is_local)).collect()
}

impl CreateTable {
    pub fn read(fields: &mut Fields<'_>) -> Result<CreateTable, BadInput> {
        if !fields.has("TableName") {
            return Err(BadInput::new(
                "The parameter 'TableName' is required but was not present in the request",
            ));
        }
        let name = fields.table_name()?;
        let settings = Settings::read(fields)?;
        let definitions = key_schema::definitions(fields.required("AttributeDefinitions")?)?;
        let key = key_schema::simple(fields, &definitions)?;
        let mut indexes = read_indexes(fields, &definitions, true)?;
        indexes.extend(read_indexes(fields, &definitions, false)?);
        let table = Table {
            id: String::new(),
            created_ms: WallMs(0),
            key,
            indexes,
            ttl_attribute: None,
            is_protected: settings.is_protected.unwrap_or(false),
            capacity: settings.capacity,
            class: settings.class.map(str::to_owned),
            tags: fields.optional("Tags", tags::read)?.unwrap_or_default(),
            encryption: fields.optional("SSESpecification", encryption::read)?.flatten(),
        };
        table.validate()?;
        key_schema::check_all_used(&definitions, &table)?;
        definition::check_billing(&table, settings.is_provisioned.unwrap_or(true))?;
        Ok(CreateTable { name, table, stream: settings.stream.flatten() })
    }

    pub async fn run(self, call: Call) -> Result<Answer, ApiError> {
        let table = self.create(&call).await?;
        Ok(Answer::of("TableDescription", description::of(&call, &table).await))
    }

    async fn create(self, call: &Call) -> Result<KnownTable, ApiError> {
        let CreateTable { name, table, stream } = self;
        let by = call.admin()?;
        encryption::check(call, table.encryption.as_ref())?;
        let _turn = call.turns.change.lock().await;
        // A table of this name may just have been deleted through another node.
        call.newest_map().await?;
        let created_ms = (call.node.guard().now)().believed;
        let schema = Arc::new(Table { id: new_id(call, created_ms), created_ms, ..table });
        let history = stream.map(|view| HistoryUpdate {
            now: created_ms,
            stream: Some(StreamUpdate::Begin { view, begins: Vec::new() }),
            ..HistoryUpdate::default()
        });
        let request = NewKeyspaceRequest {
            name: name.clone(),
            conflicts: Conflicts::Cas,
            n: None,
            r: None,
            w: None,
            sloppy: false,
            ttl_ms: None,
            modes: ModesUpdate { table: Some(schema.clone()), history, ..ModesUpdate::default() },
        };
        let result = call.node.create_keyspace(by, request).await;
        let in_use =
            |what: &str| Err(ErrorType::ResourceInUse.with(format!("{what} already exists: {name}")));
        match (KnownTable::find(&call.node.map(), &name), result) {
            (Some(table), _) if table.schema.id == schema.id => Ok(table),
            (_, Ok(_)) => Err(ErrorType::InternalServerError
                .with("The table was created, and another request has deleted it")),
            (Some(_), _) => in_use("Table"),
            (None, Err(CreateKeyspaceError::Exists(_))) => in_use("A keyspace that is not a table"),
            (None, Err(CreateKeyspaceError::Invalid(invalid))) => Err(invalid.into()),
            (None, Err(CreateKeyspaceError::Failed(failure))) => Err(failure.into()),
        }
    }
}
