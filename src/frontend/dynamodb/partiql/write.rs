//! Translates the statements that write, and `EXISTS`, into writes of one item.

use super::plan::single_key;
use super::statement::{Write, needs_condition, needs_key};
use crate::api::WriteRequest;
use crate::api::valid::Valid;
use crate::dynamodb::condition::{Condition, Operand, Operator, Step, Test};
use crate::dynamodb::error::BadInput;
use crate::dynamodb::keys::KeySchema;
use crate::dynamodb::path::Path;
use crate::dynamodb::write::{Returned, Wanted};
use crate::frontend::dynamodb::call::{Call, KnownTable};
use crate::frontend::dynamodb::error::{ApiError, ErrorType};
use crate::frontend::dynamodb::items::write::{self, DUPLICATE_ITEM, Intent, Written};

/// A write outside a transaction that fits its table.
pub struct Prepared {
    pub request: Valid<WriteRequest>,
    is_insert: bool,
}

fn is_missing(schema: &KeySchema) -> Step {
    let subject = Operand::Path(Path::of(schema.partition.name.as_str()));
    Step::Test(Test { subject, operator: Operator::NotExists, arguments: Vec::new() })
}

impl Write {
    pub(super) fn is_insert(&self) -> bool {
        matches!(self, Write::Insert { .. })
    }

    pub(super) fn returned(&self) -> Returned {
        match self {
            Write::Update { returned, .. } | Write::Delete { returned, .. } => *returned,
            Write::Insert { .. } | Write::Exists { .. } => Returned::Nothing,
        }
    }

    /// The whole clause becomes the condition. It tests the key attributes, so a missing item fails it.
    pub(super) fn translate(self, schema: &KeySchema) -> Result<(Intent, Option<Condition>), BadInput> {
        let has_only_key = |clause: &Condition| clause.tests().count() == schema.attributes().count();
        Ok(match self {
            Write::Insert { json, outline, .. } => {
                (Intent::Put { json, outline }, Some(Condition(vec![is_missing(schema)])))
            }
            Write::Update { update, clause, .. } => {
                let key = single_key(&clause, schema)?.ok_or_else(needs_key)?;
                (Intent::Update { key, update, is_strict: true }, Some(clause))
            }
            Write::Delete { mut clause, .. } => {
                let key = single_key(&clause, schema)?.ok_or_else(needs_key)?;
                if has_only_key(&clause) {
                    return Ok((Intent::Delete { key }, None));
                }
                clause.0.extend([is_missing(schema), Step::Or]);
                (Intent::Delete { key }, Some(clause))
            }
            Write::Exists { clause } => match single_key(&clause, schema)? {
                Some(key) if !has_only_key(&clause) => (Intent::Check { key }, Some(clause)),
                Some(_) | None => return Err(needs_condition()),
            },
        })
    }

    pub(super) fn prepare(
        self,
        call: &Call,
        table: &KnownTable,
        item_on_failure: bool,
        capacity: bool,
    ) -> Result<Prepared, ApiError> {
        if matches!(self, Write::Exists { .. }) {
            return Err(BadInput::new("EXISTS can only be used in ExecuteTransaction write requests.").into());
        }
        let is_insert = self.is_insert();
        let wanted =
            Wanted { attributes: self.returned(), item_on_failure: item_on_failure && !is_insert, capacity };
        let (intent, condition) = self.translate(&table.schema.key)?;
        Ok(Prepared { request: intent.request(call, table, condition, wanted)?, is_insert })
    }
}

impl Prepared {
    pub async fn send(self, call: &Call) -> Result<Written, ApiError> {
        match write::send(call, self.request).await {
            Err(error) if self.is_insert && error.kind == ErrorType::ConditionalCheckFailed => {
                Err(ErrorType::DuplicateItem.with(DUPLICATE_ITEM))
            }
            result => result,
        }
    }
}
