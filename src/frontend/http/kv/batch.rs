//! `POST` to a keyspace: a batch. Its items are the rows of `dump`, which may also have the fields `op` and `context`.
//!
//! As in gRPC, a bad row fails alone, and nothing is read before a put. So the rows that `dump` has written for the siblings of
//! one key become siblings again.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use serde::de::IgnoredAny;
use serde_json::Deserializer;
use serde_json::value::RawValue;

use super::answer;
use super::call::HttpCall;
use super::headers::{self, context_text};
use super::json::Json;
use crate::api::batch::{BatchRequest, Item, ItemDone, ItemOutcome};
use crate::api::valid::{Valid, ValidItem};
use crate::api::{Operation, WriteRequest};
use crate::frontend::admission::{Reads, hold_batch};
use crate::frontend::http::problem::Problem;
use crate::text::escape::excerpt;
use crate::text::rows::{self, BYTE_ORDER_MARK};
use crate::types::error::{Cause, Failure, Invalid};
use crate::types::ids::RequestId;
use crate::types::key::Key;
use crate::types::limits::BATCH_ITEMS;

pub const PARAMETERS: &[&str] = &["ttl", "r", "w", "sloppy", "timeout"];

pub async fn run(call: Arc<HttpCall>, json: Bytes) -> Result<Response, Problem> {
    let admitted = call.admit(Some(Reads::Batch))?;
    let for_parser = call.clone();
    let request = answer::json_work(json.len(), move || batch_request(&for_parser, &json)).await??;
    let keys: Vec<_> = request.items.iter().map(|item| Some(item.as_ref().ok()?.place().1.clone())).collect();
    let mut outcomes = call.node.batch(&call.caller, request).await?;
    // A mistyped keyspace must not look like a success.
    if let Some(Err(failure)) = outcomes.first()
        && matches!(failure.own_cause(), Some(Cause::UnknownKeyspace(_)))
        && outcomes.iter().all(|outcome| outcome.as_ref().err() == Some(failure))
    {
        return Err(failure.clone().into());
    }
    let held = hold_batch(&*call.node, &admitted, &mut outcomes)?;
    let found = outcomes.iter().flatten().map(ItemDone::bytes).sum();
    let failed = outcomes.iter().filter(|outcome| outcome.is_err()).count();
    let results = answer::json(&*call.node, found, held, move |json| {
        json.raw(r#""failed":"#).value(&failed);
        json.raw(r#","results":"#).array(keys.into_iter().zip(outcomes), row_result);
    });
    let status = if failed == 0 { StatusCode::OK } else { StatusCode::MULTI_STATUS };
    Ok((status, results.await?).into_response())
}

fn batch_request(call: &HttpCall, json: &[u8]) -> Result<Valid<BatchRequest>, Invalid> {
    headers::refuse_those_of_one_key(&call.headers, "a batch")?;
    // A malformed parameter refuses the batch, and not only the rows that use it.
    call.level("r").and(call.level("w")).and(call.query.flag("sloppy")).and(call.query.millis("ttl"))?;
    let id = headers::request_id(&call.headers)?;
    let id_of_row = |at: usize| id.map(|id| headers::hashed_id(&format!("{id}\n{at}")));
    let items = split(json, BATCH_ITEMS)?
        .into_iter()
        .enumerate()
        .map(|(at, row)| item(call, row.get(), id_of_row(at)));
    BatchRequest::of(items.collect(), call.timeout()?)
}

/// The rows of a JSON array, or of objects that follow each other. They are counted first, which takes no memory.
pub fn split(json: &[u8], rows_max: usize) -> Result<Vec<&RawValue>, Invalid> {
    let json = json.strip_prefix(BYTE_ORDER_MARK).unwrap_or(json);
    let malformed = |error: serde_json::Error| Invalid::new("body", format!("is not JSON: {error}"));
    let check = |count| Invalid::check_max("body", count, rows_max, "rows");
    match json.trim_ascii_start().first() {
        Some(b'[') => {
            check(serde_json::from_slice::<Vec<IgnoredAny>>(json).map_err(malformed)?.len())?;
            serde_json::from_slice(json).map_err(malformed)
        }
        Some(b'{') => {
            check(Deserializer::from_slice(json).into_iter::<IgnoredAny>().map_while(Result::ok).count())?;
            Deserializer::from_slice(json).into_iter().collect::<Result<_, _>>().map_err(malformed)
        }
        _ => {
            Err(Invalid::new("body", "must be rows in UTF-8: a JSON array of objects, or one object a line"))
        }
    }
}

fn item(call: &HttpCall, json: &str, request_id: Option<RequestId>) -> Result<ValidItem, Failure> {
    let (row, [op, context]) =
        rows::parse_with(json, ["op", "context"], |[op, _]| matches!(op.as_deref(), None | Some("put")))?;
    let mut request = match op.as_deref().unwrap_or("put") {
        "get" => return Ok(Item::Get(call.get_request(row.key)?.validate()?)),
        "delete" => WriteRequest { ttl_ms: None, ..call.write_request(row.key, Operation::Delete)? },
        "put" => {
            let operation = match row.kind.collection() {
                Some(_) => Operation::Typed { kind: row.kind, value: row.value, condition: None },
                None => Operation::Put(row.value),
            };
            let put = call.write_request(row.key, operation)?;
            let left = row.expires_at_ms.map(|at| at.saturating_sub((call.node.guard().now)().believed.0));
            if left == Some(0) {
                return Err(Invalid::new("expires_at_ms", "has passed").into());
            }
            WriteRequest { ttl_ms: left.or(put.ttl_ms), ..put }
        }
        other => {
            return Err(Invalid::new(
                "op",
                format!("is \"{}\", must be put, get or delete", excerpt(other.as_bytes())),
            )
            .into());
        }
    };
    request.idempotency.request_id = request_id;
    request.context = context.as_deref().map(headers::parse_context).transpose()?.unwrap_or_default();
    Ok(Item::Write(request.validate(call.node.value_limit())?))
}

/// The status of a result is the one that a request for this row alone would get.
fn row_result(json: &mut Json, (key, outcome): (Option<Key>, ItemOutcome)) {
    let sloppy = match outcome {
        Ok(ItemDone::Get(done)) => {
            let status = match done.siblings.len() {
                0 => 404,
                1 => 200,
                _ => 300,
            };
            let sloppy = done.sloppy;
            json.raw(r#"{"status":"#).value(&status).raw(",");
            answer::siblings(json, key.expect("only valid items run"), done);
            sloppy
        }
        Ok(ItemDone::Put(done) | ItemDone::Delete(done) | ItemDone::Conditional(done)) => {
            json.raw(r#"{"status":204,"context":"#).value(&context_text(&done.context));
            done.sloppy
        }
        Err(failure) => {
            json.value(&Problem::from(failure));
            return;
        }
    };
    json.raw(r#","sloppy":"#).value(&sloppy).raw("}");
}
