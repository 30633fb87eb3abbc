//! One request of a batch or a session, and its outcome. Both contain the same as a separate call for that
//! request.
//!
//! Batches and sessions contain the messages of `Put`, `Get` and `Delete`. Each message is validated by the
//! same functions of [`kv`]. An error is a message, too: it has the same contents as the status of a
//! call and its details.
//!
//! If an item of a batch is malformed, its outcome is an error, and the other items run. The whole batch is
//! refused only if something is wrong with the batch itself.

use std::time::Duration;

use prost::Message as _;

use crate::api::batch::{BatchRequest, Item, ItemDone, ItemOutcome};
use crate::api::valid::{self, Valid, ValidItem};
use crate::proto::{self, batch_item, batch_status, session_request, session_response};
use crate::types::error::{Cause, Failure, Invalid};
use crate::types::limits;
use crate::wire::conditional::{ConditionalMessage, conditional_response};
use crate::wire::failure::{code, failure_detail};
use crate::wire::kv;

// The decoder counts the items of a batch, and its crate can't see the limits of the server.
const _: () = assert!(proto::BATCH_ITEMS == limits::BATCH_ITEMS);

/// A request of any kind, as the client's message contains it.
enum Request {
    Put(proto::PutRequest),
    Get(proto::GetRequest),
    Delete(proto::DeleteRequest),
    Conditional(ConditionalMessage),
}

impl Request {
    /// The keyspace and the timeout, which a batch fills in.
    fn inherited(&mut self) -> Option<(&mut String, &mut u64)> {
        match self {
            Request::Put(put) => Some((&mut put.keyspace, &mut put.timeout_ms)),
            Request::Get(get) => Some((&mut get.keyspace, &mut get.timeout_ms)),
            Request::Delete(delete) => Some((&mut delete.keyspace, &mut delete.timeout_ms)),
            Request::Conditional(message) => message.inherited(),
        }
    }
}

fn validate(request: Request, of_call: Option<Duration>, value_limit: usize) -> Result<ValidItem, Failure> {
    let item = match request {
        Request::Put(put) => kv::put_request(put, of_call, value_limit).map(Item::Write),
        Request::Get(get) => kv::get_request(get, of_call).map(Item::Get),
        Request::Delete(delete) => kv::delete_request(delete, of_call).map(Item::Write),
        Request::Conditional(message) => message.request(of_call, value_limit).map(Item::Write),
    };
    Ok(item?)
}

fn missing() -> Failure {
    Invalid::new("request", "is missing: must be a put, a get or a delete, or a conditional write").into()
}

/// Validates a batch, and each of its items.
pub fn batch_request(
    message: proto::BatchRequest,
    of_call: Option<Duration>,
    value_limit: usize,
) -> Result<Valid<BatchRequest>, Failure> {
    let bytes = message.encoded_len();
    let proto::BatchRequest { keyspace, items, timeout_ms } = message;
    valid::check_batch_size(items.len(), bytes)?;
    // The name is validated before it is copied to the items, because an invalid one may have megabytes.
    let keyspace = valid::keyspace(keyspace);
    let one = |item: proto::BatchItem| {
        let mut request = match item.request.ok_or_else(missing)? {
            batch_item::Request::Put(put) => Request::Put(put),
            batch_item::Request::Get(get) => Request::Get(get),
            batch_item::Request::Delete(delete) => Request::Delete(delete),
            batch_item::Request::PutIf(message) => Request::Conditional(ConditionalMessage::PutIf(message)),
            batch_item::Request::DeleteIf(message) => {
                Request::Conditional(ConditionalMessage::DeleteIf(message))
            }
            batch_item::Request::Add(message) => Request::Conditional(ConditionalMessage::Add(message)),
            batch_item::Request::Touch(message) => Request::Conditional(ConditionalMessage::Touch(message)),
        };
        if let Some((of_item, item_timeout_ms)) = request.inherited() {
            if of_item.is_empty() {
                *of_item = keyspace.clone()?;
            }
            if *item_timeout_ms == 0 {
                *item_timeout_ms = timeout_ms;
            }
        }
        validate(request, of_call, value_limit)
    };
    Ok(BatchRequest::of(items.into_iter().map(one).collect(), valid::timeout(timeout_ms, of_call))?)
}

/// Validates a message of a session.
pub fn session_item(
    request: Option<session_request::Request>,
    value_limit: usize,
) -> Result<ValidItem, Failure> {
    let request = match request.ok_or_else(missing)? {
        session_request::Request::Put(put) => Request::Put(put),
        session_request::Request::Get(get) => Request::Get(get),
        session_request::Request::Delete(delete) => Request::Delete(delete),
        session_request::Request::PutIf(message) => Request::Conditional(ConditionalMessage::PutIf(message)),
        session_request::Request::DeleteIf(message) => {
            Request::Conditional(ConditionalMessage::DeleteIf(message))
        }
        session_request::Request::Add(message) => Request::Conditional(ConditionalMessage::Add(message)),
        session_request::Request::Touch(message) => Request::Conditional(ConditionalMessage::Touch(message)),
    };
    // The stream of a session has no deadline. Each request on it has its own.
    validate(request, None, value_limit)
}

/// Encodes a failure as a message, with the same contents as the status of a call.
pub fn request_error(failure: &Failure) -> proto::RequestError {
    let retry_delay_ms = match &failure.cause {
        Cause::Overloaded(delay) => u64::try_from(delay.as_millis()).unwrap_or(u64::MAX),
        _ => 0,
    };
    proto::RequestError {
        code: code(failure) as u32,
        message: failure.to_string(),
        failure: Some(failure_detail(failure)),
        retry_delay_ms,
    }
}

/// Encodes the outcomes of a batch as a message.
pub fn batch_response(outcomes: Vec<ItemOutcome>) -> proto::BatchResponse {
    use batch_status::Outcome::{Conditional, Delete, Error, Get, Put};
    let one = |outcome| match outcome {
        Ok(ItemDone::Put(done)) => Put(kv::put_response(done)),
        Ok(ItemDone::Delete(done)) => Delete(kv::delete_response(done)),
        Ok(ItemDone::Conditional(done)) => Conditional(conditional_response(done)),
        Ok(ItemDone::Get(done)) => Get(kv::get_response(done)),
        Err(failure) => Error(request_error(&failure)),
    };
    let statuses = outcomes.into_iter().map(|o| proto::BatchStatus { outcome: Some(one(o)) }).collect();
    proto::BatchResponse { statuses }
}

/// Encodes the outcome of a request in a session as a message.
pub fn session_response(id: u64, outcome: ItemOutcome) -> proto::SessionResponse {
    use session_response::Outcome::{Conditional, Delete, Error, Get, Put};
    let outcome = match outcome {
        Ok(ItemDone::Put(done)) => Put(kv::put_response(done)),
        Ok(ItemDone::Delete(done)) => Delete(kv::delete_response(done)),
        Ok(ItemDone::Conditional(done)) => Conditional(conditional_response(done)),
        Ok(ItemDone::Get(done)) => Get(kv::get_response(done)),
        Err(failure) => Error(request_error(&failure)),
    };
    proto::SessionResponse { id, outcome: Some(outcome) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &'static str, length: usize) -> proto::BatchItem {
        let put = proto::PutRequest { key: key.into(), value: vec![7; length].into(), ..Default::default() };
        proto::BatchItem { request: Some(batch_item::Request::Put(put)) }
    }

    fn check(items: Vec<proto::BatchItem>) -> Result<BatchRequest, Failure> {
        let message = proto::BatchRequest { items, keyspace: "carts".into(), timeout_ms: 700 };
        batch_request(message, None, 1 << 20).map(Valid::into_inner)
    }

    fn refusal(items: Vec<proto::BatchItem>) -> String {
        let failure = check(items).expect_err("a bad batch");
        assert_eq!(code(&failure), tonic::Code::InvalidArgument);
        failure.to_string()
    }

    #[test]
    fn limits_are_exact_and_named() {
        assert_eq!(refusal(vec![]), "items: must have at least 1 item");
        assert_eq!(check(vec![put("k", 1); 1_000]).map(|batch| batch.items.len()), Ok(1_000));
        assert_eq!(refusal(vec![put("k", 1); 1_001]), "items: is 1001 items, over the limit of 1000 items");
        let message = refusal(vec![put("k", 1 << 20); 24]);
        assert!(message.starts_with("items: is 251") && message.ends_with("25165824 bytes"), "{message}");
        assert!(check(vec![put("k", 1 << 20); 23]).is_ok());
    }

    #[test]
    fn an_item_takes_what_it_does_not_name_from_its_batch() {
        let own = proto::GetRequest {
            key: "k".into(),
            keyspace: "own".into(),
            timeout_ms: 30,
            ..Default::default()
        };
        let own = proto::BatchItem { request: Some(batch_item::Request::Get(own)) };
        let batch = check(vec![put("k", 1), own]).expect("valid");
        let told: Vec<(String, u128)> = batch
            .items
            .into_iter()
            .map(|item| {
                let mut item = item.expect("valid");
                (item.place().0.to_owned(), item.timeout_mut().as_millis())
            })
            .collect();
        assert_eq!(told, [("carts".to_owned(), 700), ("own".to_owned(), 30)]);
        assert_eq!(batch.timeout, Duration::from_millis(700));
    }

    #[test]
    fn a_malformed_item_leaves_the_others_alone() {
        let batch =
            check(vec![put("", 1), put("k", (1 << 20) + 1), proto::BatchItem::default(), put("k", 1)]);
        let said: Vec<String> = batch
            .expect("a batch")
            .items
            .iter()
            .map(|item| item.as_ref().map_or_else(ToString::to_string, |_| "valid".into()))
            .collect();
        let parts = ["key: must have", "value: is 1048577", "request: is missing", "valid"];
        assert!(said.iter().zip(parts).all(|(said, part)| said.starts_with(part)), "{said:?}");
    }

    #[test]
    fn a_request_id_is_for_one_key() {
        let named = |key: &'static str, id: u8| {
            let request_id = vec![id; 16].into();
            let put = proto::PutRequest { key: key.into(), request_id, ..Default::default() };
            proto::BatchItem { request: Some(batch_item::Request::Put(put)) }
        };
        let items = vec![named("a", 1), put("b", 1), named("a", 1), named("c", 1), named("c", 2)];
        let said: Vec<Option<String>> = check(items)
            .expect("a batch")
            .items
            .iter()
            .map(|i| i.as_ref().err().map(ToString::to_string))
            .collect();
        let refused = Some("request_id: is that of item 0, which writes another key".to_owned());
        assert_eq!(said, [None, None, None, refused, None]);
    }
}
