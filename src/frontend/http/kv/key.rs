//! `GET`, `PUT` and `DELETE` of one key.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use tokio::time::Instant;

use super::answer;
use super::call::HttpCall;
use super::etag;
use super::headers::{self, CONTEXT, EXPIRES_AT, SLOPPY, TYPE, context_text};
use crate::api::valid::Valid;
use crate::api::{Idempotency, Operation, WriteRequest};
use crate::frontend::admission::{Reads, hold};
use crate::frontend::http::problem::Problem;
use crate::types::error::{Cause, Failure, Invalid};
use crate::types::key::Key;
use crate::types::policy::Conflicts;
use crate::version::codec::cover_the_same;
use crate::version::hlc::Stamp;
use crate::version::record::Payload;

pub const GET_PARAMETERS: &[&str] = &["sort", "b64", "r", "sloppy", "timeout"];
pub const PUT_PARAMETERS: &[&str] = &["sort", "b64", "ttl", "keep_ttl", "w", "sloppy", "timeout"];
pub const DELETE_PARAMETERS: &[&str] = &["sort", "b64", "w", "sloppy", "timeout"];

pub async fn get(call: HttpCall, in_path: &str) -> Result<Response, Problem> {
    let key = call.key(in_path)?;
    let request = call.get_request(key.clone())?.validate()?;
    let admitted = call.admit(Some(Reads::Get))?;
    let done = call.node.get(&call.caller, request).await?;
    let found = done.bytes();
    let held = hold(&*call.node, Some(&admitted), found)?;
    let about = ([(CONTEXT, context_text(&done.context))], done.sloppy.then_some([(SLOPPY, "true")]));
    let live = match &done.siblings[..] {
        [live] => live,
        [] if done.sloppy => {
            let why = "no value was found, but too few home replicas have answered (sloppy quorum), so the key may have one";
            return Ok((about, Problem::new(StatusCode::NOT_FOUND, why)).into_response());
        }
        [] => return Ok((about, no_value()).into_response()),
        _ => {
            let all =
                answer::json(&*call.node, found, held, |json| _ = answer::siblings(json, key, done)).await?;
            return Ok((StatusCode::MULTIPLE_CHOICES, about, all).into_response());
        }
    };
    let tag = etag::of(call.conflicts(), live.stamp, &live.value);
    if etag::is_unwanted(&call.headers, &tag) {
        return Ok(failed_condition(Some(tag)));
    }
    let response = match etag::is_cached(&call.headers, &tag) {
        true => StatusCode::NOT_MODIFIED.into_response(),
        false => answer::unread(answer::VALUE_TYPE, live.value.clone(), held),
    };
    let collection = live.kind.collection().map(|name| [(TYPE, name)]);
    Ok(([(header::ETAG, tag)], about, live.expires_at.map(|at| [(EXPIRES_AT, at.0)]), collection, response)
        .into_response())
}

pub async fn write(call: HttpCall, key: Key, payload: Payload) -> Result<Response, Problem> {
    if call.headers.contains_key(TYPE) {
        return Err(Invalid::new(
            TYPE.as_str(),
            "is only for answers: write a collection as a row of a batch",
        )
        .into());
    }
    let context = headers::single(&call.headers, &CONTEXT)?.map(headers::parse_context).transpose()?;
    let condition = etag::precondition(&call.headers)?;
    let request_id = headers::request_id(&call.headers)?;
    let conflicts = call.conflicts();
    let reads_first = conflicts == Some(Conflicts::Siblings) && context.is_none() && condition.is_none();
    let only_seems_conditional =
        conflicts == Some(Conflicts::Cas) && context.is_some() && condition.is_none();
    let operation = match (call.query.flag("keep_ttl")?, condition) {
        (Some(true), Some(condition)) => {
            Operation::If { payload: payload.clone(), condition, keeps_ttl: true }
        }
        (Some(true), None) => {
            let problem = "needs a condition, and so a `cas` keyspace: send the value's ETag in If-Match";
            return Err(Invalid::new("keep_ttl", problem).into());
        }
        (Some(false) | None, condition) => Operation::store(payload.clone(), condition),
    };
    let request = WriteRequest {
        context: context.unwrap_or_default(),
        idempotency: Idempotency::of(request_id),
        ..call.write_request(key, operation)?
    };
    let mut request = request.validate(call.node.value_limit())?;
    if only_seems_conditional {
        // A caller without rights must not learn that the keyspace exists.
        call.node.guard().permit_again(&call.caller, request)?;
        return Err(not_a_condition());
    }
    let _admitted = call.admit(None)?;
    let mut is_read_sloppy = false;
    if reads_first {
        (request, is_read_sloppy) = Box::pin(with_stored_context(&call, request)).await?;
    }
    let read = request.context.clone();
    let mut done = call.node.write(&call.caller, request).await?;
    // A repeat has read anew, so its context would cover values that the write has spared.
    if reads_first
        && request_id.is_some()
        && (payload == Payload::Tombstone || cover_the_same(&read, &done.context))
    {
        done.context.clear();
    }
    if let Some(refused) = done.conditional.filter(|outcome| !outcome.applied) {
        return Ok(failed_condition(
            refused.current.map(|live| etag::of(conflicts, live.stamp, &live.value)),
        ));
    }
    let tag = match payload {
        Payload::Value(value) => Some([(header::ETAG, etag::of(conflicts, Stamp(done.stamp), &value))]),
        Payload::Tombstone => None,
    };
    let sloppy = (done.sloppy || is_read_sloppy).then_some([(SLOPPY, "true")]);
    Ok((tag, [(CONTEXT, context_text(&done.context))], sloppy, StatusCode::NO_CONTENT).into_response())
}

/// Makes a write replace the versions that are there now. The read and the write share one timeout. Also returns whether
/// fallbacks have answered the read.
async fn with_stored_context(
    call: &HttpCall,
    write: Valid<WriteRequest>,
) -> Result<(Valid<WriteRequest>, bool), Failure> {
    // A refusal of the read would tell a caller without rights that the keyspace exists.
    call.node.guard().permit_again(&call.caller, write.clone())?;
    let began = Instant::now();
    let read = call.get_request(write.key.clone())?.validate()?;
    let found = call.node.get(&call.caller, read).await.map_err(|mut failure| {
        if let Cause::Denied(why) = &mut failure.cause {
            *why += ". In a siblings keyspace a write first reads the key. With the header Quoral-Context it does not";
        }
        failure
    })?;
    let timeout = write.timeout.saturating_sub(began.elapsed());
    let write = WriteRequest { context: found.context, timeout, ..write.into_inner() };
    Ok((write.validate(call.node.value_limit())?, found.sloppy))
}

pub fn no_value() -> Problem {
    Problem::new(StatusCode::NOT_FOUND, "the key has no value")
}

pub fn not_a_condition() -> Problem {
    let why = "Quoral-Context: is no condition in a `cas` keyspace: use If-Match or If-None-Match";
    Problem::new(StatusCode::BAD_REQUEST, why)
}

/// `tag` is that of the value which is there.
pub fn failed_condition(tag: Option<String>) -> Response {
    let has =
        tag.as_ref().map_or_else(|| "no value".to_owned(), |tag| format!("a value with the ETag {tag}"));
    let problem = Problem::new(
        StatusCode::PRECONDITION_FAILED,
        format!("the condition does not hold: the key has {has}"),
    );
    (tag.map(|tag| [(header::ETAG, tag)]), problem).into_response()
}
