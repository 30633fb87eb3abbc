//! `ExecuteTransaction`, which becomes a `TransactGetItems` or a `TransactWriteItems`.

use super::source::Source;
use super::statement::{Select, Statement, Verb, Write};
use crate::dynamodb::error::BadInput;
use crate::dynamodb::write::Returned;
use crate::frontend::admission::Reads;
use crate::frontend::dynamodb::answer::{Answer, CapacityDetail};
use crate::frontend::dynamodb::call::Call;
use crate::frontend::dynamodb::error::ApiError;
use crate::frontend::dynamodb::fields::Fields;
use crate::frontend::dynamodb::items::transact_get::{Get, TransactGet};
use crate::frontend::dynamodb::items::transact_write::{Entry, Size, TransactWrite, read_token};
use crate::frontend::dynamodb::items::write::ON_FAILURE;
use crate::types::ids::RequestId;
use crate::types::limits::TRANSACTION_KEYS;

/// One of the two lists is empty.
pub struct ExecuteTransaction {
    selects: Vec<Member<Select>>,
    writes: Vec<Member<Write>>,
    request_id: Option<RequestId>,
    capacity: Option<CapacityDetail>,
}

struct Member<T> {
    table: String,
    verb: T,
    item_on_failure: bool,
}

/// Names the statement that an error is about.
fn in_statement(at: usize, why: &BadInput) -> BadInput {
    BadInput::new(format!("Validation failed in TransactStatements[{at}]: {why}"))
}

/// Refuses what no transaction can do, and counts the rest.
fn admit(statement: &Statement, size: &mut Size) -> Result<(), BadInput> {
    match &statement.verb {
        Verb::Select(Select { index: Some(_), .. }) => {
            return Err(BadInput::new("Reads on indices are not supported within transactions."));
        }
        Verb::Write(write) if write.returned() != Returned::Nothing => {
            return Err(BadInput::new("RETURNING clause is not supported in ExecuteTransaction."));
        }
        Verb::Write(Write::Insert { size: bytes, .. }) => size.items += bytes,
        Verb::Select(_) | Verb::Write(_) => size.expressions += statement.memory(),
    }
    size.check()
}

impl ExecuteTransaction {
    pub fn read(fields: &mut Fields<'_>) -> Result<ExecuteTransaction, BadInput> {
        let [capacity] = fields.choices([CapacityDetail::PARAMETER])?;
        let request_id = read_token(fields)?;
        let mut selects = Vec::new();
        let mut writes = Vec::new();
        let mut size = Size::default();
        for (at, field) in
            fields.required("TransactStatements")?.list(1..=TRANSACTION_KEYS, Ok)?.into_iter().enumerate()
        {
            let (source, [on_failure]) =
                field.object(|fields| Ok((Source::read(fields)?, fields.choices([ON_FAILURE])?)))?;
            let statement = source.parse().map_err(|why| in_statement(at, &why))?;
            admit(&statement, &mut size).map_err(|why| in_statement(at, &why))?;
            let Statement { table, verb } = statement;
            let item_on_failure = on_failure == Some("ALL_OLD");
            match verb {
                Verb::Select(verb) => selects.push(Member { table, verb, item_on_failure }),
                Verb::Write(verb) => writes.push(Member { table, verb, item_on_failure }),
            }
        }
        if !selects.is_empty() && !writes.is_empty() {
            return Err(BadInput::new(
                "ExecuteTransaction API does not support both read and write operations in the same request.",
            ));
        }
        Ok(ExecuteTransaction { selects, writes, request_id, capacity: CapacityDetail::of(capacity) })
    }

    pub fn reads(&self) -> Option<Reads> {
        self.writes.is_empty().then_some(Reads::Batch)
    }

    pub async fn run(self, call: Call) -> Result<Answer, ApiError> {
        if self.writes.is_empty() { self.get(call).await } else { self.write(call).await }
    }

    async fn get(self, call: Call) -> Result<Answer, ApiError> {
        let needs_key = || {
            BadInput::new(
                "Select statements within ExecuteTransaction must specify the primary key in the where clause.",
            )
        };
        let mut gets = Vec::new();
        for (at, Member { table, verb, .. }) in self.selects.into_iter().enumerate() {
            let schema = call.table(&table).await?.schema;
            let get =
                verb.into_get(&schema.key, true, self.capacity).and_then(|get| get.ok_or_else(needs_key));
            let (key, options) = get.map_err(|why| in_statement(at, &why))?;
            gets.push(Get { table, key, options });
        }
        TransactGet { gets, capacity: self.capacity }.run(call).await
    }

    async fn write(self, call: Call) -> Result<Answer, ApiError> {
        let mut entries = Vec::new();
        for (at, Member { table, verb, item_on_failure }) in self.writes.into_iter().enumerate() {
            let schema = call.table(&table).await?.schema;
            let is_insert = verb.is_insert();
            let (intent, condition) = verb.translate(&schema.key).map_err(|why| in_statement(at, &why))?;
            entries.push(Entry { table, intent, condition, item_on_failure, is_insert });
        }
        let transaction = TransactWrite {
            entries,
            request_id: self.request_id,
            capacity: self.capacity,
            wants_collections: false,
        };
        let mut answer = transaction.run(call).await?;
        answer.add_json("Responses", b"[]");
        Ok(answer)
    }
}
