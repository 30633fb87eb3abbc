//! The HTTP of DynamoDB's API: each request is a `POST /` with JSON, and the header `X-Amz-Target` names its operation.
//! `GET /` is a health check for load balancers.
//!
//! A request counts as a call only when its body is complete, so slow senders don't use up the limit on calls. A write runs in a
//! task of its own, so it goes on to its end when its connection does not.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, Method, Request, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::call::{Call, Turns, parsing};
use super::cors::Origins;
use super::error::{ApiError, ErrorType};
use super::invocation;
use super::operations::Operation;
use super::signature::{Claim, TARGET, text};
use crate::api::{Sending, TableHandler};
use crate::dynamodb::limits::MESSAGE_BYTES;
use crate::frontend::admission::{CallAdmission, ClientId, hold_parts, overloaded};
use crate::frontend::http::body::{BodyLimits, RequestBody};
use crate::frontend::http::health::{HttpState, wants_majority};
use crate::frontend::http::kv::answer::{of_task, unread};
use crate::frontend::http::permit::ClientPermit;
use crate::frontend::http::server::Routes;
use crate::net::transport::BoxFuture;
use crate::security::login::Caller;
use crate::telemetry::dynamodb::DynamodbLabels;
use crate::types::limits::TIMEOUT_MAX;

const CONTENT_TYPE: &str = "application/x-amz-json-1.0";
const CHECKSUM: HeaderName = HeaderName::from_static("x-amz-crc32");
const REQUEST_ID: HeaderName = HeaderName::from_static("x-amzn-requestid");

/// What the operator has set in the section `[dynamodb]`.
pub struct PortSettings {
    pub origins: Origins,
    pub has_encrypted_disks: bool,
    pub is_strict: bool,
}

/// The log gets at most so many unknown outcomes in each period. A node that loses its majority can have thousands at once.
const LOG_LINES: usize = 20;
const LOG_PERIOD: Duration = Duration::from_secs(60);

pub struct Port {
    settings: PortSettings,
    node: Arc<dyn TableHandler>,
    admission: Arc<CallAdmission>,
    health: Arc<dyn HttpState>,
    turns: Arc<Turns>,
    /// The first half of each request id. It is random, so ids differ between nodes and after a restart.
    id_prefix: u64,
    requests: AtomicU64,
    /// When the recent unknown outcomes were logged.
    logged: Mutex<Vec<Instant>>,
}

impl Routes for Port {
    fn answer<'a>(
        &'a self,
        permit: &'a ClientPermit,
        caller: &'a Caller,
        request: Request<Incoming>,
    ) -> BoxFuture<'a, Response> {
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let mut body = RequestBody::new(body);
            let is_root = head.uri.path() == "/" && head.uri.query().is_none_or(str::is_empty);
            let is_check = is_root || (head.uri.path() == "/" && wants_majority(&head.uri));
            let mut response = match head.method {
                Method::POST if is_root => self.post(permit, caller, &head, &mut body).await,
                Method::GET | Method::HEAD if is_check => match self.health.check(caller, &head.uri) {
                    Ok(how) => format!("healthy: {how}\n").into_response(),
                    Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")).into_response(),
                },
                Method::OPTIONS if is_root => self.settings.origins.preflight(&head.headers),
                _ => {
                    (StatusCode::NOT_FOUND, "this is Quoral's DynamoDB port, which takes POST / and GET /\n")
                        .into_response()
                }
            };
            self.settings.origins.reveal(&head.headers, response.headers_mut());
            // This node may be cut off. On a new connection, a load balancer can give the retry to another one.
            if !body.is_read() || !permit.is_kept() || response.status().is_server_error() {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            response
        })
    }
}

impl Port {
    pub fn new(
        settings: PortSettings,
        node: Arc<dyn TableHandler>,
        admission: Arc<CallAdmission>,
        health: Arc<dyn HttpState>,
    ) -> Port {
        Port {
            settings,
            node,
            admission,
            health,
            turns: Arc::default(),
            id_prefix: RandomState::new().hash_one(()),
            requests: AtomicU64::new(0),
            logged: Mutex::default(),
        }
    }

    fn log_unknown_outcome(&self, request_id: &str, operation: &str, error: &ApiError) {
        let now = Instant::now();
        let mut logged = self.logged.lock();
        logged.retain(|at| *at + LOG_PERIOD > now);
        if logged.len() < LOG_LINES {
            logged.push(now);
            tracing::warn!(target: "quoral::frontend::dynamodb::port", %request_id, operation, error = ?error.message, "a DynamoDB request has an unknown outcome");
        }
    }

    async fn post(
        &self,
        permit: &ClientPermit,
        caller: &Caller,
        head: &Parts,
        body: &mut RequestBody,
    ) -> Response {
        let (operation, result) = match Operation::of_target(text(&head.headers, TARGET)) {
            Ok(operation) => (operation.name, self.run(operation, permit, caller, head, body).await),
            Err(error) => ("unknown", Err(error)),
        };
        let outcome = result.as_ref().map_or_else(|error| error.kind.name(), |_| "ok");
        self.node.metrics().dynamodb.requests.get_or_create(&DynamodbLabels { operation, outcome }).inc();
        let request_id =
            format!("{:016X}{:016X}", self.id_prefix, self.requests.fetch_add(1, Ordering::Relaxed));
        let mut response = result.unwrap_or_else(|error| {
            if error.kind == ErrorType::InternalServerError {
                self.log_unknown_outcome(&request_id, operation, &error);
            }
            let json = error.body().close();
            let held = self.node.hold(json.len(), true);
            (error.kind.status(), self.respond(json, held)).into_response()
        });
        response.headers_mut().insert(REQUEST_ID, request_id.try_into().expect("it has only hex digits"));
        response
    }

    async fn run(
        &self,
        operation: &'static Operation,
        permit: &ClientPermit,
        connection: &Caller,
        head: &Parts,
        body: &mut RequestBody,
    ) -> Result<Response, ApiError> {
        let guard = self.node.guard();
        let claim = Claim::of(guard, &self.settings.origins, connection, &head.headers)?;
        // With the port, a program would get a share of the node for each of its connections.
        let client = ClientId::of_machine(connection);
        let limits = BodyLimits {
            field: "request",
            bytes: MESSAGE_BYTES,
            time: TIMEOUT_MAX,
            admission: &self.admission,
            client: if claim.is_unproven() && !permit.is_kept() { ClientId::Strangers } else { client },
        };
        let json = body.read(&head.headers, limits).await?;
        let call = Call {
            node: self.node.clone(),
            turns: self.turns.clone(),
            operation: operation.name,
            region: claim.region().to_owned(),
            host: text(&head.headers, header::HOST.as_str()).to_owned(),
            has_encrypted_disks: self.settings.has_encrypted_disks,
            caller: claim.verify(guard, json.clone()).await?,
            invocation: match operation.reads {
                None => invocation::of(&head.headers, operation.name, &json).await,
                Some(_) => None,
            },
            is_retry: invocation::sending(&head.headers) == Sending::Retry,
            token_reuse: invocation::token_reuse(&head.headers),
        };
        permit.keep();
        if self.node.is_starting() {
            return Err(ErrorType::ServiceUnavailable.with("This node is starting"));
        }
        let mut admitted = self.admission.enter(client, operation.reads).ok_or_else(overloaded)?;
        let is_strict = self.settings.is_strict;
        let request = parsing(json.len(), move || operation.parse(&json, is_strict)).await?;
        let reads = operation.reads.or(request.reads);
        if reads != operation.reads {
            // Only the parsed statement shows that this call reads. So it is admitted again, with memory for its answer.
            drop(admitted);
            admitted = self.admission.enter(client, reads).ok_or_else(overloaded)?;
        }
        let running = request.run(call);
        if reads.is_some() {
            let json = running.await?.close();
            let held = hold_parts(&*self.node, Some(&admitted), json.len())?;
            return Ok(self.respond(json, held));
        }
        // The answer to a write is never refused, because the write has been applied.
        let json = of_task(tokio::spawn(running)).await??.close();
        let held = (self.node.hold(json.len(), true), admitted);
        Ok(self.respond(json, held))
    }

    /// The answer keeps `held` until its last byte is written.
    fn respond(&self, json: Vec<u8>, held: impl Send + 'static) -> Response {
        let checksum = crc32fast::hash(&json);
        let mut response = unread(CONTENT_TYPE, json.into(), held);
        response.headers_mut().insert(CHECKSUM, checksum.into());
        response
    }
}
