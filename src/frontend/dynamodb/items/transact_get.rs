//! `TransactGetItems`.

use super::get::{GetOptions, read_key};
use super::transaction::{self, Consumed};
use crate::api::transaction::{NamedKey, TransactGetRequest};
use crate::dynamodb::error::BadInput;
use crate::dynamodb::value::Item;
use crate::frontend::dynamodb::answer::{Answer, Array, CapacityDetail};
use crate::frontend::dynamodb::call::Call;
use crate::frontend::dynamodb::error::ApiError;
use crate::frontend::dynamodb::fields::{Field, Fields};
use crate::types::limits::{TIMEOUT_DEFAULT, TRANSACTION_KEYS};

pub struct TransactGet {
    pub gets: Vec<Get>,
    pub capacity: Option<CapacityDetail>,
}

pub struct Get {
    pub table: String,
    pub key: Item,
    pub options: GetOptions,
}

impl Get {
    fn read(field: Field<'_>, capacity: Option<CapacityDetail>) -> Result<Get, BadInput> {
        field.object(|fields| fields.required("Get"))?.object(|fields| {
            Ok(Get {
                table: fields.table_name()?,
                key: read_key(fields.required("Key")?)?,
                options: GetOptions::consistent(fields, capacity)?,
            })
        })
    }
}

impl TransactGet {
    pub fn read(fields: &mut Fields<'_>) -> Result<TransactGet, BadInput> {
        let [capacity] = fields.choices([CapacityDetail::PARAMETER])?;
        let capacity = CapacityDetail::of(capacity);
        let gets = fields
            .required("TransactItems")?
            .list(1..=TRANSACTION_KEYS, |field| Get::read(field, capacity))?;
        Ok(TransactGet { gets, capacity })
    }

    pub async fn run(self, call: Call) -> Result<Answer, ApiError> {
        let mut tables = Vec::new();
        let mut keys = Vec::new();
        for get in &self.gets {
            let table = call.table(&get.table).await?;
            get.options.check(&table.schema)?;
            keys.push(
                table
                    .schema
                    .key
                    .key_named(&get.key)
                    .map(|key| NamedKey { keyspace: table.name.clone(), key }),
            );
            tables.push(table);
        }
        let keys = transaction::all_valid(keys)?;
        transaction::check_distinct(keys.iter())?;
        let request = TransactGetRequest { keys, timeout: TIMEOUT_DEFAULT }.validate()?;
        let read = call.node.transact_get(&call.caller, request).await;
        let registers = read.map_err(|failure| transaction::error_of(failure, tables.len()))?;
        for table in &tables {
            call.check_same(table)?;
        }

        let mut responses = Array::default();
        let mut consumed = Consumed::default();
        for (get, register) in self.gets.into_iter().zip(registers) {
            let found = get.options.project(register.value().cloned()).await?;
            let mut response = Answer::default();
            if let Some(json) = &found.json {
                response.add_json("Item", json);
            }
            responses.push(&response.close());
            consumed.add(get.table, found.units);
        }
        let mut answer = Answer::default();
        answer.add_json("Responses", &responses.close());
        if let Some(detail) = self.capacity {
            answer.add("ConsumedCapacity", consumed.report(detail, "ReadCapacityUnits"));
        }
        Ok(answer)
    }
}
