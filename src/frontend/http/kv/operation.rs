//! `POST` to one key: the writes that bring no value. The parameter `op` names them, because all of the path is the key.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};

use super::answer;
use super::call::HttpCall;
use super::etag;
use super::headers::{self, CONTEXT, EXPIRES_AT, TYPE, context_text};
use super::key::{failed_condition, no_value, not_a_condition};
use crate::api::{ConditionalDone, Idempotency, Operation, WriteRequest};
use crate::frontend::admission::hold_written;
use crate::frontend::http::problem::Problem;
use crate::types::error::Invalid;
use crate::types::key::Key;
use crate::types::policy::Conflicts;
use crate::version::cas::command::Addition;
use crate::version::hlc::Stamp;

pub const PARAMETERS: &[&str] = &["op", "amount", "min", "max", "sort", "b64", "ttl", "timeout"];

fn operation(call: &HttpCall) -> Result<Operation, Invalid> {
    let condition = etag::precondition(&call.headers)?;
    let number = |name| call.query.parsed::<i64>(name, "a whole number of 64 bits");
    let gets_value = match call.query.text("op")? {
        Some("add") => {
            let amount = number("amount")?.unwrap_or(1);
            let addition = Addition { amount, min: number("min")?, max: number("max")? };
            return Ok(Operation::Add { addition, condition });
        }
        Some("touch") => false,
        Some("get-and-touch") => true,
        _ => return Err(Invalid::new("op", "must be add, touch or get-and-touch; PUT writes a value")),
    };
    match ["amount", "min", "max"].into_iter().find(|name| call.query.bytes(name).is_some()) {
        Some(name) => Err(Invalid::new(name, "is only a parameter of op=add")),
        None => Ok(Operation::Touch { condition, gets_value }),
    }
}

/// A request with a body is refused. Otherwise an add would ignore an amount in the body, and add 1.
pub async fn run(call: HttpCall, key: Key, has_body: bool) -> Result<Response, Problem> {
    let operation = operation(&call)?;
    if has_body {
        return Err(Invalid::new("body", "must be empty, because the parameters belong into the URL").into());
    }
    let has_condition = operation.condition().is_some();
    if !has_condition && call.headers.contains_key(CONTEXT) {
        return Err(not_a_condition());
    }
    let request_id = headers::request_id(&call.headers)?;
    let request = WriteRequest {
        idempotency: Idempotency::of(request_id),
        ..call.write_request(key, operation.clone())?
    };
    let request = request.validate(call.node.value_limit())?;
    let admitted = call.admit(None)?;
    let done = call.node.write(&call.caller, request).await?;
    let held = hold_written(&*call.node, &admitted, &done)?;
    let ConditionalDone { applied, current, number, reply: _ } = *done.conditional.unwrap_or_default();
    let tag = |stamp| etag::of(Some(Conflicts::Cas), stamp, &[]);
    let written = [(header::ETAG, tag(Stamp(done.stamp)))];
    Ok(match (operation, applied, current) {
        (Operation::Add { addition, .. }, false, current) if addition.min.or(addition.max).is_some() => {
            let or = if has_condition { "the condition does not hold, or " } else { "" };
            let why = format!("{or}the sum would be out of bounds: the number is {number}");
            let there = current.map(|live| [(header::ETAG, tag(live.stamp))]);
            (there, Problem::new(StatusCode::PRECONDITION_FAILED, why)).into_response()
        }
        (_, false, current) if has_condition => failed_condition(current.map(|live| tag(live.stamp))),
        (Operation::Add { .. }, true, _) => {
            (written, answer::unread(answer::VALUE_TYPE, number.to_string().into(), ())).into_response()
        }
        (Operation::Touch { gets_value: false, .. }, true, _) => {
            (written, StatusCode::NO_CONTENT).into_response()
        }
        (_, true, Some(live)) => {
            let expiry = live.expires_at.map(|at| [(EXPIRES_AT, at.0)]);
            let collection = live.kind.collection().map(|name| [(TYPE, name)]);
            let value = answer::unread(answer::VALUE_TYPE, live.value, held);
            ([(header::ETAG, tag(live.stamp))], expiry, collection, value).into_response()
        }
        // The header tells this 404 from that of an unknown keyspace.
        _ => ([(CONTEXT, context_text(&[]))], no_value()).into_response(),
    })
}
