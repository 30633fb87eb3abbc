//! The messages of conditional writes. Each is decoded as a put or a delete, and then gets its own operation.

use std::time::Duration;

use super::kv;
use crate::api::valid::Valid;
use crate::api::{ConditionalDone, Operation, WriteDone, WriteRequest};
use crate::proto::{self, precondition};
use crate::types::error::Invalid;
use crate::types::value_kind::ValueKind;
use crate::version::cas::command::{Addition, Precondition};
use crate::version::hlc::Stamp;
use crate::version::record::Payload;

/// The message of any of these calls.
#[derive(Debug, Clone, PartialEq)]
pub enum ConditionalMessage {
    PutIf(proto::PutIfRequest),
    DeleteIf(proto::DeleteIfRequest),
    Add(proto::AddRequest),
    Touch(proto::TouchRequest),
    GetAndTouch(proto::TouchRequest),
    PutTyped(proto::PutTypedRequest),
}

/// The `type` with which `PutTyped` loads an item into a DynamoDB table.
pub const ITEM_TYPE: &str = "item";

/// A condition of a newer release has no kind here. It is refused like a missing one, and never ignored.
pub(super) fn precondition(message: Option<proto::Precondition>) -> Result<Precondition, Invalid> {
    match message.and_then(|message| message.kind) {
        Some(precondition::Kind::Absent(true)) => Ok(Precondition::Absent),
        Some(precondition::Kind::Stamp(stamp)) => Ok(Precondition::Stamp(Stamp(stamp))),
        Some(precondition::Kind::Value(value)) => Ok(Precondition::Value(value)),
        Some(precondition::Kind::Absent(false)) | None => {
            Err(Invalid::new("condition", "must be absent = true, a stamp or a value"))
        }
    }
}

impl ConditionalMessage {
    /// The keyspace and the timeout, which a batch fills in. `None` if the message lacks its put or delete.
    pub fn inherited(&mut self) -> Option<(&mut String, &mut u64)> {
        match self {
            ConditionalMessage::PutIf(proto::PutIfRequest { put, .. })
            | ConditionalMessage::PutTyped(proto::PutTypedRequest { put, .. }) => {
                put.as_mut().map(|put| (&mut put.keyspace, &mut put.timeout_ms))
            }
            ConditionalMessage::DeleteIf(message) => {
                message.delete.as_mut().map(|delete| (&mut delete.keyspace, &mut delete.timeout_ms))
            }
            ConditionalMessage::Add(add) => Some((&mut add.keyspace, &mut add.timeout_ms)),
            ConditionalMessage::Touch(touch) | ConditionalMessage::GetAndTouch(touch) => {
                Some((&mut touch.keyspace, &mut touch.timeout_ms))
            }
        }
    }

    /// `of_call` is the time that the call around the message has, if it has a deadline.
    pub fn request(
        self,
        of_call: Option<Duration>,
        value_limit: usize,
    ) -> Result<Valid<WriteRequest>, Invalid> {
        let missing = |field| Invalid::new(field, "is missing");
        let as_put = |put| kv::put_request(put, of_call, value_limit);
        let gets_value = matches!(self, ConditionalMessage::GetAndTouch(_));
        let (write, operation) = match self {
            ConditionalMessage::PutIf(proto::PutIfRequest { put, condition, keep_ttl }) => {
                let put = put.ok_or_else(|| missing("put"))?;
                let payload = Payload::Value(put.value.clone());
                let write = as_put(put)?;
                (write, Operation::If { payload, condition: precondition(condition)?, keeps_ttl: keep_ttl })
            }
            ConditionalMessage::PutTyped(proto::PutTypedRequest { put, r#type }) => {
                let put = put.ok_or_else(|| missing("put"))?;
                let value = put.value.clone();
                let write = as_put(put)?;
                match r#type.as_str() {
                    ITEM_TYPE => (write, Operation::LoadItem(value)),
                    name => {
                        (write, Operation::Typed { kind: ValueKind::named(name)?, value, condition: None })
                    }
                }
            }
            ConditionalMessage::DeleteIf(proto::DeleteIfRequest { delete, condition }) => {
                let write = kv::delete_request(delete.ok_or_else(|| missing("delete"))?, of_call)?;
                (write, Operation::store(Payload::Tombstone, Some(precondition(condition)?)))
            }
            ConditionalMessage::Add(add) => {
                let proto::AddRequest {
                    keyspace,
                    key,
                    sort,
                    ttl_ms,
                    timeout_ms,
                    request_id,
                    first_attempt,
                    ..
                } = add;
                let put = proto::PutRequest {
                    keyspace,
                    key,
                    sort,
                    ttl_ms,
                    timeout_ms,
                    request_id,
                    first_attempt,
                    ..Default::default()
                };
                let addition = Addition { amount: add.amount, min: add.min, max: add.max };
                (as_put(put)?, Operation::Add { addition, condition: None })
            }
            ConditionalMessage::Touch(touch) | ConditionalMessage::GetAndTouch(touch) => {
                let proto::TouchRequest {
                    keyspace,
                    key,
                    sort,
                    ttl_ms,
                    timeout_ms,
                    request_id,
                    first_attempt,
                    ..
                } = touch;
                let put = proto::PutRequest {
                    keyspace,
                    key,
                    sort,
                    ttl_ms,
                    timeout_ms,
                    request_id,
                    first_attempt,
                    ..Default::default()
                };
                let condition = touch.condition.map(|condition| precondition(Some(condition))).transpose()?;
                (as_put(put)?, Operation::Touch { condition, gets_value })
            }
        };
        WriteRequest { operation, ..write.into_inner() }.validate(value_limit)
    }
}

/// Encodes the result of a conditional write as a message.
pub fn conditional_response(done: WriteDone) -> proto::ConditionalResponse {
    let ConditionalDone { applied, current, number, reply: _ } = *done.conditional.unwrap_or_default();
    proto::ConditionalResponse { applied, stamp: done.stamp, current: current.map(kv::sibling), number }
}
