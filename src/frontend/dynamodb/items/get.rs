//! `GetItem`. Each read asks a majority of the replicas, so `ConsistentRead` only changes the capacity that is reported.

use std::sync::Arc;

use bytes::Bytes;

use crate::api::GetRequest;
use crate::api::valid::Valid;
use crate::dynamodb::condition::Condition;
use crate::dynamodb::error::BadInput;
use crate::dynamodb::limits::{HASH_KEY_BYTES, KEY_ATTRIBUTES, KEY_NAME_BYTES, RANGE_KEY_BYTES};
use crate::dynamodb::table::Table;
use crate::dynamodb::value::Item;
use crate::frontend::dynamodb::answer::{Answer, CapacityDetail, read_units};
use crate::frontend::dynamodb::call::{Call, KnownTable, parsing};
use crate::frontend::dynamodb::error::ApiError;
use crate::frontend::dynamodb::expression::{Expressions, Kind, check_key_paths};
use crate::frontend::dynamodb::fields::{Field, Fields};
use crate::frontend::dynamodb::shape::Shape;
use crate::types::limits::TIMEOUT_DEFAULT;

/// The largest key is the start key of a global index, which has all attributes of that index's key and of the table's.
const KEY_BYTES: usize = (KEY_ATTRIBUTES + 1) * (2 * KEY_NAME_BYTES + HASH_KEY_BYTES + RANGE_KEY_BYTES);

pub struct GetItem {
    table: String,
    key: Item,
    options: GetOptions,
}

/// What a batch says once for all keys of a table.
pub struct GetOptions {
    pub shape: Option<Arc<Shape>>,
    /// An item that fails it counts as missing. Only a statement can have one.
    pub filter: Option<Arc<Condition>>,
    pub is_consistent: bool,
    pub capacity: Option<CapacityDetail>,
    pub is_strict: bool,
}

pub struct Found {
    pub json: Option<Bytes>,
    /// This is right only if the capacity was wanted.
    pub units: f64,
}

/// Reads a key, which is checked against the schema later. Until then a batch must not keep a hundred large items.
pub fn read_key(field: Field<'_>) -> Result<Item, BadInput> {
    let key = field.item()?;
    if key.size() > KEY_BYTES {
        return Err(BadInput::parameter(format!(
            "Size of the key is {} bytes, which no schema allows",
            key.size()
        )));
    }
    Ok(key)
}

pub fn request(table: &KnownTable, key: &Item) -> Result<Valid<GetRequest>, ApiError> {
    let keyspace = table.name.clone();
    let key = table.schema.key.key_named(key)?;
    Ok(GetRequest { keyspace, key, r: None, sloppy: None, session: None, timeout: TIMEOUT_DEFAULT }
        .validate()?)
}

impl GetOptions {
    pub fn read(fields: &mut Fields<'_>, capacity: Option<CapacityDetail>) -> Result<GetOptions, BadInput> {
        let options = GetOptions::consistent(fields, capacity)?;
        Ok(GetOptions {
            is_consistent: fields.optional("ConsistentRead", Field::flag)?.unwrap_or(false),
            ..options
        })
    }

    /// For a request that has no parameter `ConsistentRead`.
    pub fn consistent(
        fields: &mut Fields<'_>,
        capacity: Option<CapacityDetail>,
    ) -> Result<GetOptions, BadInput> {
        let projection = Expressions::read(fields, &[Kind::Projection])?.projection;
        let shape = projection.map(Shape::Projection).map(Arc::new);
        Ok(GetOptions { shape, filter: None, is_consistent: true, capacity, is_strict: fields.is_strict })
    }

    pub fn check(&self, schema: &Table) -> Result<(), BadInput> {
        if !self.is_strict {
            return Ok(());
        }
        check_key_paths(schema, self.shape.iter().flat_map(|shape| shape.paths()))
    }

    pub async fn get(
        &self,
        call: &Call,
        table: &KnownTable,
        request: Valid<GetRequest>,
    ) -> Result<Found, ApiError> {
        let stored = call.node.get(&call.caller, request).await?.siblings.pop().map(|live| live.value);
        call.check_same(table)?;
        self.project(stored).await
    }

    pub async fn project(&self, stored: Option<Bytes>) -> Result<Found, ApiError> {
        let is_consistent = self.is_consistent;
        let stored = match stored {
            Some(stored) if self.shape.is_some() || self.filter.is_some() || self.capacity.is_some() => {
                stored
            }
            json => return Ok(Found { json, units: read_units(0, is_consistent) }),
        };
        let shape = self.shape.clone();
        let filter = self.filter.clone();
        let cost_factor = filter.as_deref().map_or(1, Condition::cost_factor);
        parsing(cost_factor * stored.len(), move || {
            let item = Item::from_json(&stored)?;
            let units = read_units(item.size(), is_consistent);
            if filter.is_some_and(|filter| !filter.holds(&item)) {
                return Ok(Found { json: None, units });
            }
            Ok(Found { json: Some(shape.map_or(stored, |shape| shape.of(&item).to_json())), units })
        })
        .await
    }
}

impl GetItem {
    pub fn read(fields: &mut Fields<'_>) -> Result<GetItem, BadInput> {
        let table = fields.table_name()?;
        let [capacity] = fields.choices([CapacityDetail::PARAMETER])?;
        let key = read_key(fields.required("Key")?)?;
        Ok(GetItem { table, key, options: GetOptions::read(fields, CapacityDetail::of(capacity))? })
    }

    pub async fn run(self, call: Call) -> Result<Answer, ApiError> {
        let table = call.table(&self.table).await?;
        self.options.check(&table.schema)?;
        let found = self.options.get(&call, &table, request(&table, &self.key)?).await?;
        let mut answer = Answer::default();
        if let Some(json) = &found.json {
            answer.add_json("Item", json);
        }
        if let Some(detail) = self.options.capacity {
            answer.add("ConsumedCapacity", detail.consumed(&table.name, found.units));
        }
        Ok(answer)
    }
}
