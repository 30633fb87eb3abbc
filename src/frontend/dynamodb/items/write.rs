//! `PutItem`, `UpdateItem` and `DeleteItem`.

use std::sync::Arc;

use bytes::Bytes;

use super::get::read_key;
use crate::api::valid::Valid;
use crate::api::{Idempotency, Operation, WriteRequest};
use crate::dynamodb::condition::Condition;
use crate::dynamodb::error::BadInput;
use crate::dynamodb::index_value::Origin;
use crate::dynamodb::table::Table;
use crate::dynamodb::update::Update;
use crate::dynamodb::value::Item;
use crate::dynamodb::write::{Change, ItemReply, ItemUpdate, ItemWrite, Returned, Wanted};
use crate::frontend::dynamodb::answer::{Answer, CapacityDetail};
use crate::frontend::dynamodb::call::{Call, KnownTable};
use crate::frontend::dynamodb::error::{ApiError, ErrorType};
use crate::frontend::dynamodb::expression::{Expressions, Kind, check_key_paths};
use crate::frontend::dynamodb::fields::{Field, Fields};
use crate::types::key::Key;
use crate::types::limits::TIMEOUT_DEFAULT;
use crate::version::cas::program_reply::ProgramReply;

pub const COLLECTION_METRICS: (&str, &[&str]) = ("ReturnItemCollectionMetrics", &["SIZE", "NONE"]);
pub const ON_FAILURE: (&str, &[&str]) = ("ReturnValuesOnConditionCheckFailure", &["ALL_OLD", "NONE"]);
pub const CONDITION_FAILED: &str = "The conditional request failed";
pub const DUPLICATE_ITEM: &str = "Duplicate primary key exists in table";

/// A write that was not yet checked against the schema of its table.
pub enum Intent {
    /// `outline` has all that a schema looks at.
    Put {
        json: Bytes,
        outline: Item,
    },
    Delete {
        key: Item,
    },
    Update {
        key: Item,
        update: Update,
        is_strict: bool,
    },
    Check {
        key: Item,
    },
}

pub struct WriteItem {
    options: Options,
    intent: Intent,
    condition: Option<Condition>,
}

struct Options {
    table: String,
    wanted: Wanted,
    capacity: Option<CapacityDetail>,
    wants_collection: bool,
}

pub struct Written {
    pub attributes: Option<Bytes>,
    pub units: f64,
}

/// Refuses an update that is wrong for each item of the table.
fn check_update(update: &Update, schema: &Table) -> Result<(), BadInput> {
    if let Some(name) = schema.key.names().find(|name| update.touches(name)) {
        return Err(BadInput::parameter(format!(
            "Cannot update attribute {name}. This attribute is part of the key"
        )));
    }
    for index in &schema.indexes {
        let constants =
            index.key.names().filter_map(|name| Some((name.to_owned(), update.constant(name)?.clone())));
        index
            .key
            .check_indexable(&Vec::from_iter(constants).into(), Origin::Constant { index: &index.name })?;
    }
    Ok(())
}

impl Intent {
    pub fn put(item: Field<'_>) -> Result<Intent, BadInput> {
        Intent::of_item(item.item()?)
    }

    pub fn of_item(item: Item) -> Result<Intent, BadInput> {
        Ok(Intent::Put { json: item.to_stored()?, outline: item.into_outline() })
    }

    pub fn delete(key: Field<'_>) -> Result<Intent, BadInput> {
        Ok(Intent::Delete { key: read_key(key)? })
    }

    /// The member `ItemCollectionMetrics`, which only a table with a local index has. Programs watch it because Amazon limits a
    /// collection to 10 GB. There is no such limit here, so the size is not measured.
    pub fn collection_metrics(&self, schema: &Table) -> Option<Vec<u8>> {
        if !schema.indexes.iter().any(|index| index.is_local) {
            return None;
        }
        let key = match self {
            Intent::Put { outline: key, .. } | Intent::Delete { key } | Intent::Update { key, .. } => key,
            Intent::Check { .. } => return None,
        };
        let mut metrics = Answer::of("SizeEstimateRangeGB", [0.0, 1.0]);
        metrics.add_json("ItemCollectionKey", &key.only([schema.key.partition.name.as_str()]).to_json());
        Some(metrics.close())
    }

    pub fn check(self, schema: &Table) -> Result<(Key, Change), BadInput> {
        match self {
            Intent::Put { json, outline } => Ok((schema.admit(&outline)?, Change::Put(json))),
            Intent::Delete { key } => Ok((schema.key.key_named(&key)?, Change::Delete)),
            Intent::Check { key } => Ok((schema.key.key_named(&key)?, Change::Keep)),
            Intent::Update { key, update, is_strict } => {
                schema.key.key_named(&key)?;
                check_update(&update, schema)?;
                if is_strict {
                    check_key_paths(schema, update.paths())?;
                }
                let index_keys = schema.indexes.iter().flat_map(|index| index.key.pairs());
                let index_keys =
                    index_keys.filter(|key| key.names().any(|name| update.touches(name))).collect();
                let initial = if update.ignores_missing_item() { None } else { Some(key.to_json()) };
                Ok((schema.admit(&key)?, Change::Update(ItemUpdate { update, initial, index_keys })))
            }
        }
    }

    pub fn request(
        self,
        call: &Call,
        table: &KnownTable,
        condition: Option<Condition>,
        wanted: Wanted,
    ) -> Result<Valid<WriteRequest>, ApiError> {
        let (key, change) = self.check(&table.schema)?;
        let request = WriteRequest {
            keyspace: table.name.clone(),
            key,
            operation: Operation::Item(Arc::new(ItemWrite { table: table.id, change, condition, wanted })),
            context: Bytes::new(),
            w: None,
            ttl_ms: None,
            sloppy: None,
            session: None,
            timeout: TIMEOUT_DEFAULT,
            idempotency: Idempotency { invocation: call.invocation, ..Idempotency::default() },
        };
        Ok(request.validate(call.node.value_limit())?)
    }
}

pub fn decoded(reply: Option<ProgramReply>) -> Option<ItemReply> {
    match reply? {
        ProgramReply::Encoded(reply) => ItemReply::decode(&reply),
        ProgramReply::MustSplit => None,
    }
}

pub async fn send(call: &Call, request: Valid<WriteRequest>) -> Result<Written, ApiError> {
    let done = call.node.write(&call.caller, request).await?;
    match decoded(done.conditional.and_then(|done| done.reply)) {
        Some(ItemReply::Applied { attributes, write_units }) => {
            Ok(Written { attributes, units: write_units as f64 })
        }
        Some(ItemReply::ConditionFailed(item)) => {
            let detail = item.map(|json| ("Item", json));
            Err(ApiError { detail, ..ErrorType::ConditionalCheckFailed.with(CONDITION_FAILED) })
        }
        Some(ItemReply::Refused(why)) => Err(ErrorType::Validation.with(why)),
        None => Err(ErrorType::InternalServerError
            .with("The write may have been applied, but no replica still has the values to return")),
    }
}

impl Options {
    fn read(fields: &mut Fields<'_>) -> Result<Options, BadInput> {
        let table = fields.table_name()?;
        let [capacity, collection, returned, on_failure] = fields.choices([
            CapacityDetail::PARAMETER,
            COLLECTION_METRICS,
            ("ReturnValues", &["ALL_NEW", "UPDATED_OLD", "ALL_OLD", "NONE", "UPDATED_NEW"]),
            ON_FAILURE,
        ])?;
        let attributes = match returned {
            Some("ALL_OLD") => Returned::AllOld,
            Some("ALL_NEW") => Returned::AllNew,
            Some("UPDATED_OLD") => Returned::UpdatedOld,
            Some("UPDATED_NEW") => Returned::UpdatedNew,
            _ => Returned::Nothing,
        };
        let capacity = CapacityDetail::of(capacity);
        let wanted = Wanted {
            attributes,
            item_on_failure: on_failure == Some("ALL_OLD"),
            capacity: capacity.is_some(),
        };
        Ok(Options { table, wanted, capacity, wants_collection: collection == Some("SIZE") })
    }
}

impl WriteItem {
    pub fn put(fields: &mut Fields<'_>) -> Result<WriteItem, BadInput> {
        WriteItem::whole(Options::read(fields)?, Intent::put(fields.required("Item")?)?, fields)
    }

    pub fn delete(fields: &mut Fields<'_>) -> Result<WriteItem, BadInput> {
        WriteItem::whole(Options::read(fields)?, Intent::delete(fields.required("Key")?)?, fields)
    }

    /// Completes a put or a delete.
    fn whole(options: Options, intent: Intent, fields: &mut Fields<'_>) -> Result<WriteItem, BadInput> {
        if !matches!(options.wanted.attributes, Returned::Nothing | Returned::AllOld) {
            return Err(BadInput::new("ReturnValues can only be ALL_OLD or NONE"));
        }
        Ok(WriteItem { options, intent, condition: Expressions::read(fields, &[Kind::Condition])?.condition })
    }

    pub fn update(fields: &mut Fields<'_>) -> Result<WriteItem, BadInput> {
        let options = Options::read(fields)?;
        let key = read_key(fields.required("Key")?)?;
        let Expressions { update, condition, .. } =
            Expressions::read(fields, &[Kind::Update, Kind::Condition])?;
        let update = update.unwrap_or_default();
        Ok(WriteItem {
            options,
            intent: Intent::Update { key, update, is_strict: fields.is_strict },
            condition,
        })
    }

    pub async fn run(self, call: Call) -> Result<Answer, ApiError> {
        let WriteItem { options, intent, condition } = self;
        let table = call.table(&options.table).await?;
        let mut answer = Answer::default();
        if options.wants_collection
            && let Some(metrics) = intent.collection_metrics(&table.schema)
        {
            answer.add_json("ItemCollectionMetrics", &metrics);
        }
        let written = send(&call, intent.request(&call, &table, condition, options.wanted)?).await?;
        if let Some(attributes) = &written.attributes {
            answer.add_json("Attributes", attributes);
        }
        if let Some(detail) = options.capacity {
            answer.add("ConsumedCapacity", detail.consumed(&table.name, written.units));
        }
        Ok(answer)
    }
}
