//! `UpdateTable`.

use std::collections::BTreeSet;

use super::definition::{self, Settings};
use super::uses::UseChange;
use super::{change, description, encryption, key_schema};
use crate::dynamodb::error::BadInput;
use crate::dynamodb::limits::GLOBAL_INDEXES;
use crate::dynamodb::table::{Capacity, Encryption, Table, TableIndex};
use crate::frontend::dynamodb::answer::Answer;
use crate::frontend::dynamodb::call::Call;
use crate::frontend::dynamodb::error::{ApiError, ErrorType};
use crate::frontend::dynamodb::fields::Fields;
use crate::types::attribute::KeyAttribute;

pub struct UpdateTable {
    name: String,
    settings: Settings,
    /// `Some(None)` switches it off.
    encryption: Option<Option<Encryption>>,
    index_updates: Vec<IndexUpdate>,
    is_strict: bool,
}

enum IndexUpdate {
    Create(TableIndex),
    Update(String, Capacity),
    Delete(String),
}

fn global_index(table: &Table, name: &str) -> Result<usize, ApiError> {
    let found = table.indexes.iter().position(|index| index.name == name && !index.is_local);
    found.ok_or_else(|| {
        ErrorType::ResourceNotFound.with(format!("Requested resource not found: Global index {name}"))
    })
}

impl IndexUpdate {
    fn read(fields: &mut Fields<'_>, definitions: &[KeyAttribute]) -> Result<IndexUpdate, BadInput> {
        let name = |fields: &mut Fields<'_>| fields.required("IndexName")?.name();
        match (fields.take("Create"), fields.take("Update"), fields.take("Delete")) {
            (Some(create), None, None) => {
                definition::index(create, definitions, false).map(IndexUpdate::Create)
            }
            (None, Some(update), None) => {
                update.object(|fields| Ok(IndexUpdate::Update(name(fields)?, definition::capacity(fields)?)))
            }
            (None, None, Some(delete)) => delete.object(name).map(IndexUpdate::Delete),
            _ => Err(BadInput::parameter(
                "A GlobalSecondaryIndexUpdate needs exactly one of Create, Update and Delete",
            )),
        }
    }

    fn name(&self) -> &str {
        match self {
            IndexUpdate::Create(TableIndex { name, .. })
            | IndexUpdate::Update(name, _)
            | IndexUpdate::Delete(name) => name,
        }
    }

    fn apply(&self, table: &mut Table) -> Result<(), ApiError> {
        match self {
            IndexUpdate::Create(index) if table.index(&index.name).is_some() => {
                return Err(BadInput::new("Attempting to create an index which already exists").into());
            }
            IndexUpdate::Create(index) => table.indexes.push(TableIndex { is_added: true, ..index.clone() }),
            IndexUpdate::Update(name, capacity) => {
                let at = global_index(table, name)?;
                definition::merge(&mut table.indexes[at].capacity, *capacity);
            }
            IndexUpdate::Delete(name) => drop(table.indexes.remove(global_index(table, name)?)),
        }
        Ok(())
    }
}

impl UpdateTable {
    pub fn read(fields: &mut Fields<'_>) -> Result<UpdateTable, BadInput> {
        let name = fields.table_name()?;
        let definitions =
            fields.optional("AttributeDefinitions", key_schema::definitions)?.unwrap_or_default();
        let members = fields.rest().len();
        let settings = Settings::read(fields)?;
        let index_updates = match fields.take("GlobalSecondaryIndexUpdates") {
            Some(list) => list.list(0..=2 * GLOBAL_INDEXES, |field| {
                field.object(|fields| IndexUpdate::read(fields, &definitions))
            })?,
            None => Vec::new(),
        };
        let mut names = BTreeSet::new();
        if fields.is_strict
            && let Some(twice) = index_updates.iter().map(IndexUpdate::name).find(|name| !names.insert(*name))
        {
            return Err(BadInput::parameter(format!(
                "Only one global secondary index update per index is allowed simultaneously. Index: {twice}"
            )));
        }
        let encryption = fields.optional("SSESpecification", encryption::read)?;
        fields.refuse_left_out()?;
        if fields.rest().len() == members {
            return Err(BadInput::new(
                "At least one of ProvisionedThroughput, BillingMode, UpdateStreamEnabled, GlobalSecondaryIndexUpdates or SSESpecification \
                 or ReplicaUpdates is required",
            ));
        }
        Ok(UpdateTable { name, settings, encryption, index_updates, is_strict: fields.is_strict })
    }

    fn apply(&self, table: &mut Table) -> Result<(), ApiError> {
        let before = table.clone();
        let Settings { is_provisioned, capacity, is_protected, class, stream } = self.settings;
        let is_provisioned = definition::set_billing(table, is_provisioned, capacity);
        table.is_protected = is_protected.unwrap_or(table.is_protected);
        table.class = class.map(str::to_owned).or(table.class.take());
        if let Some(encryption) = &self.encryption {
            table.encryption.clone_from(encryption);
        }
        for update in &self.index_updates {
            update.apply(table)?;
        }
        definition::check_billing(table, is_provisioned)?;
        if capacity.provisioned.is_some() && stream.is_none() && *table == before {
            let text = "The provisioned throughput for the table will not change. The requested value equals the current value.";
            return Err(BadInput::new(text).into());
        }
        Ok(())
    }

    pub async fn run(self, call: Call) -> Result<Answer, ApiError> {
        encryption::check(&call, self.encryption.as_ref().and_then(Option::as_ref))?;
        let created_or_deleted =
            self.index_updates.iter().filter(|update| !matches!(update, IndexUpdate::Update(..)));
        if self.is_strict && created_or_deleted.count() > 1 {
            return Err(ErrorType::LimitExceeded.with(
                "Subscriber limit exceeded: Only 1 online index can be created or deleted simultaneously per table",
            ));
        }
        let stream = self.settings.stream.map(UseChange::Stream);
        let table = change::update(&call, &self.name, stream, |table| self.apply(table)).await?;
        Ok(Answer::of("TableDescription", description::of(&call, &table).await))
    }
}
