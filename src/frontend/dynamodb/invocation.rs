//! Recognizes the attempts of one call of an AWS SDK by its headers, so that they take effect once (`src/version/cas/retry.rs`).
//!
//! The id covers the operation and the body, so a header that is used again never suppresses another request. The guard adds the user.
//! All writes of a call share the id, because each item has its own receipts. So a call must not write one item twice.

use axum::http::{HeaderMap, header};
use bytes::Bytes;

use super::call::parsing;
use super::signature::text;
use crate::api::{Invocation, Sending};
use crate::types::hash;
use crate::types::ids::{IdReuse, RequestId};

const INVOCATION_ID: &str = "amz-sdk-invocation-id";
/// Like `ttl=20260131T235959Z; attempt=2; max=3`.
const ATTEMPT: &str = "amz-sdk-request";
/// The SDK for PHP has other headers.
const PHP_INVOCATION_ID: &str = "aws-sdk-invocation-id";
/// The number of retries so far and the last pause, like `1/50`.
const PHP_RETRIES: &str = "aws-sdk-retry";
/// How `User-Agent` names the SDKs that draw their ids from a generator which a fork or a snapshot copies. That is true of both
/// versions for Java. A retry could get the outcome of another call, and its write would be lost. So each attempt is applied, as at Amazon.
const SDKS_WITH_REPEATING_IDS: [&str; 4] =
    ["aws-sdk-cpp/", "aws-sdk-java/", "aws-sdk-kotlin/", "aws-sdk-rust/"];
/// Some versions of this SDK count attempts from 0 and others from 1, so `attempt=1` may be a retry. Its ids never repeat.
const RUBY_SDK: &str = "aws-sdk-ruby";

fn is_sent_by(headers: &HeaderMap, sdks: &[&str]) -> bool {
    // A program can put any bytes of its own before the name of the SDK.
    let agents = headers.get_all(header::USER_AGENT).iter();
    let mut agents = agents.map(|agent| String::from_utf8_lossy(agent.as_bytes()));
    agents.any(|agent| sdks.iter().any(|sdk| agent.contains(sdk)))
}

fn may_repeat_ids(headers: &HeaderMap) -> bool {
    is_sent_by(headers, &SDKS_WITH_REPEATING_IDS)
}

/// An SDK fills in a missing `ClientRequestToken`, and one whose ids can repeat may repeat that too. So its token counts only for ten
/// minutes, as at Amazon.
pub fn token_reuse(headers: &HeaderMap) -> IdReuse {
    if may_repeat_ids(headers) { IdReuse::ByAnyRequest } else { IdReuse::ByOtherRequest }
}

/// Whether the client says that it has sent this call before.
pub fn sending(headers: &HeaderMap) -> Sending {
    let attempt = text(headers, ATTEMPT).split(';').find_map(|part| part.trim().strip_prefix("attempt="));
    let retries = text(headers, PHP_RETRIES).split('/').next();
    let number = |digits: Option<&str>| digits.and_then(|digits| digits.parse::<u32>().ok());
    match (number(attempt), number(retries)) {
        (Some(2..), _) | (_, Some(1..)) => Sending::Retry,
        (Some(1), _) | (_, Some(0)) if !is_sent_by(headers, &[RUBY_SDK]) => Sending::First,
        _ => Sending::Unknown,
    }
}

/// `None` if the client does not name its calls, or may give two of them the same name.
pub async fn of(headers: &HeaderMap, operation: &str, body: &Bytes) -> Option<Invocation> {
    if may_repeat_ids(headers) {
        return None;
    }
    let names = [text(headers, INVOCATION_ID), text(headers, PHP_INVOCATION_ID)];
    let name = names.into_iter().find(|name| !name.is_empty())?;
    // No header contains a line end, so the parts can't run into each other.
    let head = format!("{name}\n{operation}\n");
    let body = body.clone();
    let hash =
        parsing(body.len(), move || hash::Hasher::new().update(head.as_bytes()).update(&body).finish());
    Some(Invocation { id: RequestId(u128::from_be_bytes(hash.await)), sending: sending(headers) })
}
