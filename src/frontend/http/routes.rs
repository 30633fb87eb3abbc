//! Passes each request of the HTTP port to the routes for keys, or to the pages.

use axum::Router;
use axum::http::{HeaderValue, Request, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use hyper::body::Incoming;
use tower::ServiceExt as _;

use super::kv::KvApi;
use super::permit::ClientPermit;
use super::problem::Problem;
use super::server::Routes;
use crate::net::transport::BoxFuture;
use crate::net::wrong_port::Visitor;
use crate::security::login::Caller;
use crate::telemetry::process::Port;

pub struct HttpRoutes {
    /// Each request for these has its `Caller` as an extension.
    pub pages: Router,
    pub api: Option<KvApi>,
}

impl Routes for HttpRoutes {
    fn answer<'a>(
        &'a self,
        permit: &'a ClientPermit,
        caller: &'a Caller,
        mut request: Request<Incoming>,
    ) -> BoxFuture<'a, Response> {
        let caller =
            caller.with_header(request.headers().get(header::AUTHORIZATION).map(HeaderValue::as_bytes));
        Box::pin(async move {
            match (KvApi::has_path(request.uri().path()), &self.api) {
                (true, Some(api)) => api.answer(permit, caller, request).await,
                (true, None) => {
                    let why = "this node serves no keys by HTTP: its configuration needs `api = true` in the section [http]";
                    Problem::new(StatusCode::NOT_FOUND, why).into_response()
                }
                (false, _) if request.headers().contains_key("x-amz-target") => {
                    let json = Visitor::Dynamodb.json_error(Port::Http);
                    (StatusCode::BAD_REQUEST, [(header::CONTENT_TYPE, "application/json")], json)
                        .into_response()
                }
                (false, _) => {
                    request.extensions_mut().insert(caller);
                    self.pages.clone().oneshot(request).await.into_response()
                }
            }
        })
    }
}
