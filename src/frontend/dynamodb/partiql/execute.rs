//! `ExecuteStatement`.

use super::select::{Paging, key_in};
use super::source::Source;
use super::statement::{Statement, Verb};
use crate::dynamodb::error::BadInput;
use crate::frontend::admission::Reads;
use crate::frontend::dynamodb::answer::{Answer, Array, CapacityDetail};
use crate::frontend::dynamodb::call::Call;
use crate::frontend::dynamodb::error::ApiError;
use crate::frontend::dynamodb::fields::{Field, Fields};
use crate::frontend::dynamodb::items::write::ON_FAILURE;

/// Amazon allows a quarter of this. But the key of an index may have many long attributes, and JSON writes some characters as six.
const NEXT_TOKEN_CHARS: usize = 1 << 17;

pub struct Execute {
    statement: Statement,
    paging: Paging,
    item_on_failure: bool,
}

impl Execute {
    pub fn read(fields: &mut Fields<'_>) -> Result<Execute, BadInput> {
        let [capacity, on_failure] = fields.choices([CapacityDetail::PARAMETER, ON_FAILURE])?;
        let limit = fields.optional("Limit", |field| field.integer(1..=i64::MAX))?;
        let token = fields.optional("NextToken", |field| field.short_text(NEXT_TOKEN_CHARS))?;
        let mut source = Source::read(fields)?;
        let statement = source.parse()?;
        // Only a `SELECT` gets a token, so one beside a write is refused here.
        let start = token.map(|token| key_in(&token, &source.text)).transpose()?;
        let paging = Paging {
            text: source.text,
            start,
            limit: limit.map_or(u64::MAX, i64::unsigned_abs),
            // Some libraries send this with writes too.
            is_consistent: fields.optional("ConsistentRead", Field::flag)?.unwrap_or(false),
            capacity: CapacityDetail::of(capacity),
        };
        Ok(Execute { statement, paging, item_on_failure: on_failure == Some("ALL_OLD") })
    }

    pub fn reads(&self) -> Option<Reads> {
        self.statement.is_select().then_some(Reads::Scan)
    }

    pub async fn run(self, call: Call) -> Result<Answer, ApiError> {
        let Execute { statement: Statement { table, verb }, paging, item_on_failure } = self;
        let write = match verb {
            Verb::Select(select) => return select.page(&call, &table, paging).await,
            Verb::Write(write) => write,
        };
        let table = call.table(&table).await?;
        let prepared = write.prepare(&call, &table, item_on_failure, paging.capacity.is_some())?;
        let written = prepared.send(&call).await?;
        let mut items = Array::default();
        if let Some(attributes) = &written.attributes {
            items.push(attributes);
        }
        let mut answer = Answer::default();
        answer.add_json("Items", &items.close());
        if let Some(detail) = paging.capacity {
            answer.add("ConsumedCapacity", detail.consumed(&table.name, written.units));
        }
        Ok(answer)
    }
}
