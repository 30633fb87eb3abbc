//! The headers that carry contexts and request ids.

use axum::http::{HeaderMap, HeaderName, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;

use crate::text::rows::parse_base64;
use crate::types::error::Invalid;
use crate::types::hash;
use crate::types::ids::RequestId;
use crate::version::codec::NO_VERSIONS;

pub const CONTEXT: HeaderName = HeaderName::from_static("quoral-context");
pub const EXPIRES_AT: HeaderName = HeaderName::from_static("quoral-expires-at-ms");
pub const TYPE: HeaderName = HeaderName::from_static("quoral-type");
pub const SLOPPY: HeaderName = HeaderName::from_static("quoral-sloppy");
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// The context that covers no version. It can't be empty, because curl and many proxies drop an empty header. The write would
/// then replace versions that its client has not seen.
const NONE: &str = "none";

/// The text of a header that may be there only once.
pub fn single<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<&'a str>, Invalid> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (None, _) => Ok(None),
        (Some(value), None) => {
            value.to_str().map(Some).map_err(|_| Invalid::new(name.as_str(), "must be ASCII"))
        }
        (Some(_), Some(_)) => Err(Invalid::new(name.as_str(), "is given twice")),
    }
}

/// `request` names a request for several keys, which would otherwise ignore these headers.
pub fn refuse_those_of_one_key(headers: &HeaderMap, request: &str) -> Result<(), Invalid> {
    for name in [header::IF_MATCH, header::IF_NONE_MATCH, CONTEXT] {
        if headers.contains_key(&name) {
            return Err(Invalid::new(name.as_str(), format!("is for one key, and not for {request}")));
        }
    }
    Ok(())
}

pub fn context_text(context: &[u8]) -> String {
    if context.is_empty() || context == NO_VERSIONS { NONE.into() } else { BASE64.encode(context) }
}

/// Parses a context that was given. An empty one covers nothing.
pub fn parse_context(text: &str) -> Result<Bytes, Invalid> {
    if text == NONE || text.is_empty() {
        Ok(Bytes::from_static(NO_VERSIONS))
    } else {
        parse_base64("context", text).map(Bytes::from)
    }
}

/// A request id that is the same for the same text, on all nodes and in all releases.
pub fn hashed_id(text: &str) -> RequestId {
    RequestId(u128::from_be_bytes(hash::of(text.as_bytes())))
}

/// The id that `Idempotency-Key` gives. 32 hex digits are the id itself, so a write can be repeated by gRPC or the command line.
pub fn request_id(headers: &HeaderMap) -> Result<Option<RequestId>, Invalid> {
    match single(headers, &IDEMPOTENCY_KEY)?.map(|text| text.trim_matches('"')) {
        Some("") => Err(Invalid::new("idempotency-key", "must not be empty")),
        text => Ok(text.map(|text| text.parse().unwrap_or_else(|_| hashed_id(text)))),
    }
}
