//! `ExecuteStatement`.

use super::select::Paging;
use super::source::Source;
use super::statement::{Select, Statement, Verb, Write};
use super::token::{Fingerprint, foreign_token};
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
    table: String,
    work: Work,
}

enum Work {
    Select(Select, Paging),
    Write { write: Write, item_on_failure: bool, capacity: Option<CapacityDetail> },
}

impl Execute {
    pub fn read(fields: &mut Fields<'_>) -> Result<Execute, BadInput> {
        let [capacity, on_failure] = fields.choices([CapacityDetail::PARAMETER, ON_FAILURE])?;
        let capacity = CapacityDetail::of(capacity);
        let limit = fields.optional("Limit", |field| field.integer(1..=i64::MAX))?;
        let token = fields.optional("NextToken", |field| field.short_text(NEXT_TOKEN_CHARS))?;
        // Some libraries send this with writes too.
        let is_consistent = fields.optional("ConsistentRead", Field::flag)?.unwrap_or(false);
        let Statement { table, verb } = Source::read(fields)?.parse()?;
        let work = match verb {
            Verb::Select(select) => {
                let start = token.map(|token| Fingerprint::of(&table, &select).key_in(&token)).transpose()?;
                let limit = limit.map_or(u64::MAX, i64::unsigned_abs);
                Work::Select(select, Paging { start, limit, is_consistent, capacity })
            }
            Verb::Write(_) if token.is_some() => return Err(foreign_token()),
            Verb::Write(write) => {
                Work::Write { write, item_on_failure: on_failure == Some("ALL_OLD"), capacity }
            }
        };
        Ok(Execute { table, work })
    }

    pub fn reads(&self) -> Option<Reads> {
        matches!(self.work, Work::Select(..)).then_some(Reads::Scan)
    }

    pub async fn run(self, call: Call) -> Result<Answer, ApiError> {
        let (write, item_on_failure, capacity) = match self.work {
            Work::Select(select, paging) => return select.run(&call, &self.table, paging).await,
            Work::Write { write, item_on_failure, capacity } => (write, item_on_failure, capacity),
        };
        let table = call.table(&self.table).await?;
        let prepared = write.prepare(&call, &table, item_on_failure, capacity.is_some())?;
        let written = prepared.send(&call).await?;
        let mut items = Array::default();
        if let Some(attributes) = &written.attributes {
            items.push(attributes);
        }
        let mut answer = Answer::default();
        answer.add_json("Items", &items.close());
        if let Some(detail) = capacity {
            answer.add("ConsumedCapacity", detail.consumed(&table.name, written.units));
        }
        Ok(answer)
    }
}
