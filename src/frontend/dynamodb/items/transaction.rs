//! What the two transaction operations share.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::Value;

use super::write::{CONDITION_FAILED, DUPLICATE_ITEM};
use crate::api::transaction::{self, NamedKey};
use crate::dynamodb::error::BadInput;
use crate::frontend::dynamodb::answer::{Answer, Array, CapacityDetail};
use crate::frontend::dynamodb::error::{ApiError, ErrorType};
use crate::types::error::{Applied, Cause, Failure};

/// One entry of `CancellationReasons`.
#[derive(Clone)]
pub enum Reason {
    None,
    /// With the JSON of the item, if the client has asked for it.
    ConditionFailed(Option<Bytes>),
    DuplicateItem,
    Invalid(String),
    Conflict,
}

/// The error for a transaction that has changed nothing. There is a reason for each item.
pub fn cancelled(reasons: &[Reason]) -> ApiError {
    let mut codes = Vec::new();
    let mut entries = Array::default();
    for reason in reasons {
        let (code, message) = match reason {
            Reason::None => ("None", None),
            Reason::ConditionFailed(_) => ("ConditionalCheckFailed", Some(CONDITION_FAILED)),
            Reason::DuplicateItem => ("DuplicateItem", Some(DUPLICATE_ITEM)),
            Reason::Invalid(why) => ("ValidationError", Some(why.as_str())),
            Reason::Conflict => ("TransactionConflict", Some("Transaction is ongoing for the item")),
        };
        let mut entry = Answer::of("Code", code);
        if let Some(message) = message {
            entry.add("Message", message);
        }
        if let Reason::ConditionFailed(Some(item)) = reason {
            entry.add_json("Item", item);
        }
        entries.push(&entry.close());
        codes.push(code);
    }
    let message = format!(
        "Transaction cancelled, please refer cancellation reasons for specific reasons [{}]",
        codes.join(", ")
    );
    ApiError {
        detail: Some(("CancellationReasons", entries.close().into())),
        ..ErrorType::TransactionCanceled.with(message)
    }
}

/// Cancels the transaction if any item does not match the schema of its table. Any other error is one of the whole request.
pub fn all_valid<T>(checked: Vec<Result<T, BadInput>>) -> Result<Vec<T>, ApiError> {
    if checked.iter().all(Result::is_ok) {
        return Ok(checked.into_iter().flatten().collect());
    }
    let mut errors = checked.iter().filter_map(|item| item.as_ref().err());
    if let Some(error) = errors.find(|error| !matches!(error, BadInput::Mismatch(_))) {
        return Err(error.clone().into());
    }
    let reason = |item: &Result<T, BadInput>| {
        item.as_ref().err().map_or(Reason::None, |why| Reason::Invalid(why.to_string()))
    };
    Err(cancelled(&Vec::from_iter(checked.iter().map(reason))))
}

pub fn check_distinct<'a>(keys: impl Iterator<Item = &'a NamedKey>) -> Result<(), BadInput> {
    transaction::check_distinct("TransactItems", keys)
        .map_err(|_| BadInput::new("Transaction request cannot include multiple operations on one item"))
}

/// The error for the failure of a transaction with this many items.
pub fn error_of(failure: Failure, items: usize) -> ApiError {
    match (failure.applied, &failure.cause) {
        (Applied::No, Cause::Conflict) => cancelled(&vec![Reason::Conflict; items]),
        (Applied::No, Cause::Invalid(invalid)) if invalid.field == "request_id" => {
            ErrorType::IdempotentParameterMismatch
                .with("The ClientRequestToken was used for a request with other parameters")
        }
        _ => failure.into(),
    }
}

/// The capacity units of each table.
#[derive(Default)]
pub struct Consumed(BTreeMap<String, f64>);

impl Consumed {
    /// `units` are those of the same request outside a transaction. Amazon charges twice as many.
    pub fn add(&mut self, table: String, units: f64) {
        *self.0.entry(table).or_default() += 2.0 * units;
    }

    /// The member `ConsumedCapacity`. `kind` is `ReadCapacityUnits` or `WriteCapacityUnits`.
    pub fn report(self, detail: CapacityDetail, kind: &str) -> Vec<Value> {
        let mut tables = Vec::new();
        for (table, units) in self.0 {
            let mut consumed = detail.consumed(&table, units);
            consumed[kind] = units.into();
            tables.push(consumed);
        }
        tables
    }
}
