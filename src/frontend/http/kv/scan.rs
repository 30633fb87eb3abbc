//! `GET` of a keyspace: one page of a scan, or of a query if it names an index.

use std::num::NonZeroU64;

use axum::response::{IntoResponse as _, Response};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;

use super::answer;
use super::call::{HttpCall, base64_in_url};
use super::headers::SLOPPY;
use super::json::Json;
use crate::api::index::QueryRequest;
use crate::api::{ScanEntry, ScanRequest};
use crate::frontend::admission::{Reads, hold};
use crate::frontend::http::problem::Problem;
use crate::quorum::query::Row;
use crate::types::error::Invalid;
use crate::version::entries::Filter;

pub const PARAMETERS: &[&str] = &[
    "index", "eq", "key", "prefix", "start", "end", "reverse", "limit", "cursor", "b64", "r", "sloppy",
    "timeout",
];

pub async fn page(call: HttpCall) -> Result<Response, Problem> {
    if let Some(index) = call.query.text("index")? {
        return query(&call, index).await;
    }
    if call.query.bytes("eq").is_some() {
        return Err(Invalid::new("eq", "needs the parameter index").into());
    }
    let request = ScanRequest {
        keyspace: call.keyspace.clone(),
        // An empty key is refused, so a variable that is not set can't widen the scan to the whole keyspace.
        partition_key: call.key_part("key")?,
        prefix: call.key_part("prefix")?.unwrap_or_default(),
        start: call.key_part("start")?.filter(|start| !start.is_empty()),
        end: call.key_part("end")?.filter(|end| !end.is_empty()),
        limit: call.query.parsed("limit", "a whole number above 0")?.map(NonZeroU64::get),
        reverse: call.query.flag("reverse")?.unwrap_or(false),
        skip_damaged: false,
        cursor: base64_in_url("cursor", &call.query.bytes("cursor").unwrap_or_default())?,
        segment: None,
        r: call.level("r")?,
        sloppy: call.query.flag("sloppy")?,
        timeout: call.timeout()?,
    };
    let request = request.validate()?;
    let admitted = call.admit(Some(Reads::Scan))?;
    let page = call.node.scan_page(&call.caller, request).await?;
    // Each sibling's row repeats the key.
    let bytes =
        |entry: &ScanEntry| entry.bytes() + entry.key.bytes() * entry.siblings.len().saturating_sub(1);
    let found = page.entries.iter().map(bytes).sum();
    let held = hold(&*call.node, Some(&admitted), found)?;
    let sloppy = page.sloppy.then_some([(SLOPPY, "true")]);
    let answer = answer::json(&*call.node, found, held, move |json| {
        json.raw(r#""rows":"#).rows(page.entries.into_iter().map(|entry| (entry.key, entry.siblings)));
        add_cursor(json, page.cursor);
        if page.sloppy {
            json.raw(r#","sloppy":true"#);
        }
    });
    Ok((sloppy, answer.await?).into_response())
}

/// It needs no escapes in a URL.
fn add_cursor(json: &mut Json, cursor: Option<Bytes>) {
    if let Some(cursor) = cursor {
        json.raw(r#","cursor":"#).value(&URL_SAFE_NO_PAD.encode(cursor));
    }
}

async fn query(call: &HttpCall, index: &str) -> Result<Response, Problem> {
    if call.query.flag("sloppy")? == Some(true) {
        return Err(Invalid::new("sloppy", "is not for an index, because fallbacks have none").into());
    }
    let term = |name| call.query.text(name).map(|text| text.map(str::to_owned));
    let request = QueryRequest {
        keyspace: call.keyspace.clone(),
        index: index.into(),
        partition_key: call.key_part("key")?,
        filter: Filter { eq: term("eq")?, prefix: term("prefix")?, start: term("start")?, end: term("end")? },
        limit: call.query.parsed("limit", "a whole number above 0")?.map(NonZeroU64::get),
        reverse: call.query.flag("reverse")?.unwrap_or(false),
        cursor: base64_in_url("cursor", &call.query.bytes("cursor").unwrap_or_default())?,
        of_table: None,
        r: call.level("r")?,
        timeout: call.timeout()?,
    };
    let request = request.validate()?;
    let admitted = call.admit(Some(Reads::Scan))?;
    let page = call.node.query_page(&call.caller, request).await?;
    let bytes = |row: &Row| {
        row.bytes() + (row.key.bytes() + row.term.len()) * row.found.siblings.len().saturating_sub(1)
    };
    let found = page.rows.iter().map(bytes).sum();
    let held = hold(&*call.node, Some(&admitted), found)?;
    let answer = answer::json(&*call.node, found, held, |json| {
        let rows = page.rows.into_iter().flat_map(|Row { term, key, found }| {
            let term = Bytes::from(term);
            found.siblings.into_iter().map(move |live| (key.clone(), live, term.clone()))
        });
        json.raw(r#""rows":"#).array(rows, |json, (key, live, term)| json.row(&key, live, Some(term)));
        add_cursor(json, page.cursor);
    });
    Ok(answer.await?)
}
