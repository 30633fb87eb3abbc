//! One request below `/v1`, and the parameters that several routes have.

use std::sync::Arc;
use std::time::Duration;

use axum::http::HeaderMap;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;

use crate::api::{GetRequest, HistoryHandler, Idempotency, IndexHandler, Operation, WriteRequest, valid};
use crate::frontend::admission::{AdmittedCall, CallAdmission, ClientId, Reads, overloaded};
use crate::frontend::http::body::{BodyLimits, RequestBody};
use crate::frontend::http::problem::Problem;
use crate::frontend::http::query::{Query, percent_decoded};
use crate::security::login::Caller;
use crate::types::error::{Failure, Invalid};
use crate::types::key::Key;
use crate::types::limits::TIMEOUT_MAX;
use crate::types::policy::{Conflicts, Level};

/// All that these routes need of a node.
pub trait HttpHandler: IndexHandler + HistoryHandler {}

impl<H: IndexHandler + HistoryHandler> HttpHandler for H {}

/// A request whose login and origin were accepted.
pub struct HttpCall {
    pub node: Arc<dyn HttpHandler>,
    pub admission: Arc<CallAdmission>,
    pub caller: Caller,
    pub keyspace: String,
    pub query: Query,
    pub headers: HeaderMap,
}

/// Decodes base64 in either alphabet, with or without padding. A `+` that was not escaped in a query has become a space.
pub fn base64_in_url(field: &str, text: &[u8]) -> Result<Bytes, Invalid> {
    let text = String::from_utf8_lossy(text).trim_end_matches('=').replace(['+', ' '], "-").replace('/', "_");
    URL_SAFE_NO_PAD
        .decode(text)
        .map(Bytes::from)
        .map_err(|error| Invalid::new(field, format!("is not base64: {error}")))
}

impl HttpCall {
    /// The client as admission counts it. With the port, a program would get a share for each of its connections.
    pub fn client(&self) -> ClientId {
        ClientId::of_machine(&self.caller)
    }

    pub fn admit(&self, reads: Option<Reads>) -> Result<Arc<AdmittedCall>, Failure> {
        self.admission.enter(self.client(), reads).ok_or_else(overloaded)
    }

    /// `None` if there is no such keyspace. The caller must not learn this before its rights are checked.
    pub fn conflicts(&self) -> Option<Conflicts> {
        self.node.guard().map().keyspace(&self.keyspace).map(|keyspace| keyspace.conflicts)
    }

    pub fn timeout(&self) -> Result<Duration, Invalid> {
        Ok(valid::timeout(self.query.millis("timeout")?.unwrap_or(0), None))
    }

    /// `field` names the body in errors.
    pub async fn read(
        &self,
        body: &mut RequestBody,
        field: &'static str,
        bytes: usize,
    ) -> Result<Bytes, Problem> {
        let time = if self.query.bytes("timeout").is_some() { self.timeout()? } else { TIMEOUT_MAX };
        let limits = BodyLimits { field, bytes, time, admission: &self.admission, client: self.client() };
        body.read(&self.headers, limits).await
    }

    pub fn level(&self, name: &str) -> Result<Option<Level>, Invalid> {
        self.query.parsed(name, "a number, one, quorum or all")
    }

    /// A parameter that is a partition key or a sort key.
    pub fn key_part(&self, name: &str) -> Result<Option<Bytes>, Invalid> {
        let is_base64 = self.query.flag("b64")? == Some(true);
        self.query
            .bytes(name)
            .map(|given| if is_base64 { base64_in_url(name, &given) } else { Ok(given) })
            .transpose()
    }

    /// The key that this end of a path and the parameter `sort` name.
    pub fn key(&self, in_path: &str) -> Result<Key, Invalid> {
        let mut partition_key = percent_decoded("key", in_path)?;
        if self.query.flag("b64")? == Some(true) {
            partition_key = base64_in_url("key", &partition_key)?;
        }
        Key::new(partition_key, self.key_part("sort")?.unwrap_or_default())
    }

    pub fn get_request(&self, key: Key) -> Result<GetRequest, Invalid> {
        Ok(GetRequest {
            keyspace: self.keyspace.clone(),
            key,
            r: self.level("r")?,
            sloppy: self.query.flag("sloppy")?,
            session: None,
            timeout: self.timeout()?,
        })
    }

    /// A write without a context and a request id.
    pub fn write_request(&self, key: Key, operation: Operation) -> Result<WriteRequest, Invalid> {
        Ok(WriteRequest {
            keyspace: self.keyspace.clone(),
            key,
            operation,
            context: Bytes::new(),
            w: self.level("w")?,
            ttl_ms: self.query.millis("ttl")?,
            sloppy: self.query.flag("sloppy")?,
            session: None,
            timeout: self.timeout()?,
            idempotency: Idempotency::default(),
        })
    }
}
