//! Reads and writes keys by HTTP. `openapi.json` describes the routes, and docs/http.md shows them.
//!
//! Each request becomes a validated one of `api`, so rights, the audit log and metrics are those of gRPC.
//!
//! Rules:
//! 1. The login, the origin and the announced length are checked before any of the body is read.
//! 2. A request counts as a call only when its body is complete, so slow senders don't use up the limit on calls.
//! 3. A write runs in a task of its own, so it goes on to its end when its connection does not.
//! 4. No path is normalized. All after the keyspace is the key, with its slashes and dots.

pub(crate) mod answer;
mod batch;
mod call;
mod etag;
mod headers;
mod history;
mod indexes;
mod json;
mod key;
mod operation;
mod scan;
mod transaction;

use std::sync::Arc;

use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, Request, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use hyper::body::Incoming;
use tokio::sync::Semaphore;

use self::call::HttpCall;
pub use self::call::HttpHandler;
use super::body::RequestBody;
use super::origin::OwnHosts;
use super::permit::ClientPermit;
use super::problem::Problem;
use super::query::{Query, percent_decoded};
use crate::frontend::admission::CallAdmission;
use crate::security::login::Caller;
use crate::types::limits::BATCH_BYTES;
use crate::types::policy::check_long_name;
use crate::version::record::Payload;

const PREFIX: &str = "/v1/";
/// What may follow the name of a keyspace in a path.
const SUFFIXES: [&str; 4] =
    [history::SUFFIX, indexes::SUFFIX, transaction::WRITE_SUFFIX, transaction::READ_SUFFIX];
const OPENAPI_PATH: &str = "/openapi.json";
const OPENAPI: &str = include_str!("openapi.json");

/// The routes for keys.
pub struct KvApi {
    node: Arc<dyn HttpHandler>,
    admission: Arc<CallAdmission>,
    hosts: OwnHosts,
    permits: Arc<Semaphore>,
}

impl KvApi {
    /// At most `permits` connections use these routes at a time.
    pub fn new(
        node: Arc<dyn HttpHandler>,
        admission: Arc<CallAdmission>,
        hosts: OwnHosts,
        permits: usize,
    ) -> KvApi {
        KvApi { node, admission, hosts, permits: Arc::new(Semaphore::new(permits)) }
    }

    pub(super) fn has_path(path: &str) -> bool {
        path.starts_with(PREFIX) || path == OPENAPI_PATH
    }

    pub(super) async fn answer(
        &self,
        permit: &ClientPermit,
        caller: Caller,
        request: Request<Incoming>,
    ) -> Response {
        let (head, body) = request.into_parts();
        let mut body = RequestBody::new(body);
        let mut response = self.route(permit, caller, head, &mut body).await.into_response();
        // Without this header, a cache may answer with an old value, or with an old 404.
        response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("private, no-cache"));
        if !body.is_read() || !permit.is_kept() {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    async fn route(
        &self,
        permit: &ClientPermit,
        caller: Caller,
        head: Parts,
        body: &mut RequestBody,
    ) -> Result<Response, Problem> {
        let Parts { method, uri, headers, .. } = head;
        let Some(path) = uri.path().strip_prefix(PREFIX) else {
            return Ok(match method {
                Method::GET | Method::HEAD => {
                    ([(header::CONTENT_TYPE, "application/json")], OPENAPI).into_response()
                }
                _ => only("GET, HEAD"),
            });
        };
        self.hosts.check(self.node.guard(), &caller, &headers)?;
        permit.keep_within(&self.permits)?;
        let (keyspace, key) =
            path.split_once('/').map_or((path, None), |(keyspace, key)| (keyspace, Some(key)));
        let suffix = SUFFIXES.into_iter().find(|suffix| keyspace.ends_with(suffix));
        let keyspace = &keyspace[..keyspace.len() - suffix.map_or(0, str::len)];
        let call = |parameters: &[&'static str]| -> Result<HttpCall, Problem> {
            let keyspace = String::from_utf8_lossy(&percent_decoded("keyspace", keyspace)?).into_owned();
            check_long_name("keyspace", &keyspace)?;
            let query = Query::parse(uri.query(), parameters)?;
            Ok(HttpCall {
                node: self.node.clone(),
                admission: self.admission.clone(),
                caller,
                keyspace,
                query,
                headers,
            })
        };
        match suffix {
            None => route_keys(method, key, body, call).await,
            Some(indexes::SUFFIX) => match (method, key) {
                (Method::GET | Method::HEAD, None) => indexes::list(call(indexes::LIST_PARAMETERS)?).await,
                (Method::PUT, Some(name)) => indexes::create(call(indexes::CREATE_PARAMETERS)?, name).await,
                (Method::DELETE, Some(name)) => indexes::drop(call(&[])?, name).await,
                (_, Some(_)) => Ok(only("PUT, DELETE")),
                (_, None) => Ok(only("GET, HEAD")),
            },
            Some(history::SUFFIX) => match (method, key) {
                (Method::GET | Method::HEAD, None) => history::page(call(history::PARAMETERS)?).await,
                (_, Some(_)) => Err(Problem::new(
                    StatusCode::BAD_REQUEST,
                    "path: a history takes its key as the parameter key",
                )),
                (_, None) => Ok(only("GET, HEAD")),
            },
            Some(_) if key.is_some() => Err(Problem::new(
                StatusCode::BAD_REQUEST,
                "path: the keys of a transaction belong into its body",
            )),
            Some(_) if method != Method::POST => Ok(only("POST")),
            Some(suffix) => {
                let call = Arc::new(call(transaction::PARAMETERS)?);
                let json = call.read(body, "body", BATCH_BYTES).await?;
                if suffix == transaction::READ_SUFFIX {
                    return transaction::read(call, json).await;
                }
                answer::of_task(tokio::spawn(transaction::write(call, json))).await?
            }
        }
    }
}

/// The routes without a suffix. `call` gets the names of the parameters that the route takes.
async fn route_keys(
    method: Method,
    key: Option<&str>,
    body: &mut RequestBody,
    call: impl FnOnce(&[&'static str]) -> Result<HttpCall, Problem>,
) -> Result<Response, Problem> {
    match (method, key) {
        (Method::GET | Method::HEAD, Some(key)) => key::get(call(key::GET_PARAMETERS)?, key).await,
        (Method::PUT, Some(key)) => {
            let call = call(key::PUT_PARAMETERS)?;
            let key = call.key(key)?;
            let value = call.read(body, "value", call.node.value_limit()).await?;
            answer::of_task(tokio::spawn(key::write(call, key, Payload::Value(value)))).await?
        }
        (Method::DELETE, Some(key)) => {
            let call = call(key::DELETE_PARAMETERS)?;
            let key = call.key(key)?;
            answer::of_task(tokio::spawn(key::write(call, key, Payload::Tombstone))).await?
        }
        (Method::GET | Method::HEAD, None) => scan::page(call(scan::PARAMETERS)?).await,
        (Method::POST, None) => {
            let call = call(batch::PARAMETERS)?;
            let json = call.read(body, "body", BATCH_BYTES).await?;
            answer::of_task(tokio::spawn(batch::run(Arc::new(call), json))).await?
        }
        (Method::POST, Some("")) => Err(Problem::new(
            StatusCode::BAD_REQUEST,
            "path: a batch goes to the keyspace, without the last slash",
        )),
        (Method::POST, Some(key)) => {
            let call = call(operation::PARAMETERS)?;
            let key = call.key(key)?;
            let has_body = !call.read(body, "body", call.node.value_limit()).await?.is_empty();
            answer::of_task(tokio::spawn(operation::run(call, key, has_body))).await?
        }
        (_, Some(_)) => Ok(only("GET, HEAD, PUT, DELETE, POST")),
        (_, None) => Ok(only("GET, HEAD, POST")),
    }
}

fn only(methods: &'static str) -> Response {
    let problem =
        Problem::new(StatusCode::METHOD_NOT_ALLOWED, format!("method: this path takes only {methods}"));
    ([(header::ALLOW, methods)], problem).into_response()
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn the_openapi_file_has_the_parameters_of_each_route() {
        let file: Value = serde_json::from_str(OPENAPI).expect("JSON");
        for (path, method, parameters) in [
            ("/v1/{keyspace}/{key}", "get", key::GET_PARAMETERS),
            ("/v1/{keyspace}/{key}", "put", key::PUT_PARAMETERS),
            ("/v1/{keyspace}/{key}", "delete", key::DELETE_PARAMETERS),
            ("/v1/{keyspace}/{key}", "post", operation::PARAMETERS),
            ("/v1/{keyspace}", "get", scan::PARAMETERS),
            ("/v1/{keyspace}", "post", batch::PARAMETERS),
            ("/v1/{keyspace}:transact", "post", transaction::PARAMETERS),
            ("/v1/{keyspace}:transact-get", "post", transaction::PARAMETERS),
            ("/v1/{keyspace}:history", "get", history::PARAMETERS),
            ("/v1/{keyspace}:indexes", "get", indexes::LIST_PARAMETERS),
            ("/v1/{keyspace}:indexes/{name}", "put", indexes::CREATE_PARAMETERS),
        ] {
            let listed = file["paths"][path][method]["parameters"].as_array().expect("a list").iter();
            let resolved =
                listed.map(|one| one["$ref"].as_str().map_or(one, |to| file.pointer(&to[1..]).expect(to)));
            let names: Vec<_> =
                resolved.filter(|one| one["in"] == "query").filter_map(|one| one["name"].as_str()).collect();
            assert_eq!(names, parameters, "{method} {path}");
        }
    }
}
