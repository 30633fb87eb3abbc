//! Lets the web pages of listed origins use the port from a browser (CORS).
//!
//! Rules:
//! 1. A page may read answers, including errors, if its origin is listed or the list has `*`.
//! 2. Only an origin that is listed by name may do without a token. Otherwise `*` would hand an open cluster to each web site that
//!    one of its users visits.
//! 3. Credentials are never allowed, so a browser shows no client certificate on a page's behalf.

use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};

const ANY: &str = "*";
/// SDKs read these to check an answer, to report an error, and to correct their clock.
const EXPOSED: &str = "x-amzn-requestid, x-amz-crc32, date";
/// For how long a browser may remember the answer to a preflight request, in seconds.
const REMEMBERED_SECONDS: u32 = 600;

/// The setting `dynamodb.cors_origins`.
pub struct Origins(pub Vec<String>);

impl Origins {
    fn has(&self, origin: &[u8]) -> bool {
        self.0.iter().any(|listed| listed.as_bytes().eq_ignore_ascii_case(origin))
    }

    /// Whether the request comes from a page that needs a token (rule 2). A browser sends `Origin` with each POST.
    pub(super) fn is_foreign(&self, request: &HeaderMap) -> bool {
        request.get_all(header::ORIGIN).iter().any(|origin| origin == ANY || !self.has(origin.as_bytes()))
    }

    /// The origin of the request, if its page may read the answer (rule 1).
    fn allowed<'a>(&self, request: &'a HeaderMap) -> Option<&'a HeaderValue> {
        request.get(header::ORIGIN).filter(|origin| self.has(origin.as_bytes()) || self.has(ANY.as_bytes()))
    }

    /// Answers the `OPTIONS` with which a browser asks whether it may send a request.
    pub(super) fn preflight(&self, request: &HeaderMap) -> Response {
        if self.allowed(request).is_none() {
            return (StatusCode::FORBIDDEN, "Origin: is not listed in dynamodb.cors_origins\n")
                .into_response();
        }
        let mut answer = HeaderMap::new();
        answer.insert(header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("POST"));
        answer.insert(header::ACCESS_CONTROL_MAX_AGE, REMEMBERED_SECONDS.into());
        // Each SDK has headers of its own.
        if let Some(names) = request.get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
            answer.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
        }
        answer.into_response()
    }

    /// Adds the headers without which a browser hides the answer from the page.
    pub(super) fn reveal(&self, request: &HeaderMap, answer: &mut HeaderMap) {
        if let Some(origin) = self.allowed(request) {
            answer.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
            answer.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(EXPOSED));
            answer.insert(header::VARY, HeaderValue::from_static("origin"));
        }
    }
}
