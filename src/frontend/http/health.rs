//! HTTP for programs that monitor a node: `/healthz`, `/readyz` and `/metrics`.
//!
//! Healthy and ready are different: a node that waits for its peers is healthy and must not be restarted, but it is not ready.
//! A node that is cut off stays ready, because it can still serve sloppy requests. `/readyz?majority` fails on it.
//!
//! The two health checks need neither TLS nor a login, because probes have no secrets. `/metrics` needs the right `monitor`.
//! So the reason why a node is not ready names nodes and addresses only for a caller who may make requests.

use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};

use crate::api::Guarded;
use crate::security::login::{Caller, Transport};
use crate::types::error::Cause;

/// Who reads the answer of a health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reader {
    /// A caller who has logged in, or needs no login.
    User,
    /// Any other caller. It must not learn the names and addresses of nodes.
    Stranger,
}

/// What a node reports to programs that monitor it. The node implements this trait.
pub trait HttpState: Guarded {
    /// A few words about the state of the node: `Ok` if it serves requests, else the reason why it does not.
    fn ready(&self, reader: Reader) -> Result<String, String>;
    /// All metrics in the OpenMetrics text format.
    fn metrics(&self) -> String;

    /// Like [`HttpState::ready`], but the address may ask for a majority too.
    fn check(&self, caller: &Caller, uri: &Uri) -> Result<String, String> {
        let guard = self.guard();
        let is_user = guard.identify(&guard.map(), caller).is_ok();
        let how = self.ready(if is_user { Reader::User } else { Reader::Stranger })?;
        if wants_majority(uri) && (guard.may_be_behind)() {
            return Err("no majority: it is cut off from the other nodes, or still waits for them".into());
        }
        Ok(how)
    }
}

/// Whether a health check has the parameter `majority`, with any value.
pub fn wants_majority(uri: &Uri) -> bool {
    uri.query().unwrap_or_default().split('&').any(|pair| pair.split('=').next() == Some("majority"))
}

/// The three routes.
pub fn router(state: Arc<dyn HttpState>) -> Router {
    Router::new()
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(ready))
        .route("/metrics", get(metrics))
        .with_state(state)
}

async fn ready(
    State(state): State<Arc<dyn HttpState>>,
    Extension(caller): Extension<Caller>,
    uri: Uri,
) -> impl IntoResponse {
    match state.check(&caller, &uri) {
        Ok(how) => (StatusCode::OK, format!("{how}\n")),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
    }
}

async fn metrics(
    State(state): State<Arc<dyn HttpState>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
) -> Response {
    let Err(failure) = state.guard().monitor(&caller, "metrics") else {
        return super::metrics::answer(&headers, state.metrics());
    };
    let text = match caller.transport {
        Transport::Forbidden => "this page needs https, and a token with the right `monitor`\n".to_owned(),
        Transport::Plain | Transport::Tls => format!("{}\n", failure.problem()),
    };
    match failure.cause {
        Cause::NoLogin(_) => {
            (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Bearer")], text).into_response()
        }
        Cause::Denied(_) => (StatusCode::FORBIDDEN, text).into_response(),
        _ => (StatusCode::SERVICE_UNAVAILABLE, text).into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::sync::mpsc;

    use crate::api::guard::Guard;
    use crate::frontend::grpc::goaway::GoAway;
    use crate::frontend::http::routes::HttpRoutes;
    use crate::frontend::http::server::serve;
    use crate::net::samples::port;
    use crate::net::transport::Connection;
    use crate::telemetry::process::ProcessMetrics;
    use crate::types::limits::{HTTP_CONNECTIONS, HTTP_IDLE};

    struct Fake(Mutex<Result<String, String>>, Guard);

    impl Guarded for Fake {
        fn guard(&self) -> &Guard {
            &self.1
        }
    }

    fn open_port() -> (mpsc::Sender<tokio::io::DuplexStream>, mpsc::Receiver<Connection>) {
        let (to, port) = port(HTTP_CONNECTIONS, &ProcessMetrics::default());
        let (connections, accept) = port.into_channel(None);
        tokio::spawn(accept);
        (to, connections)
    }

    impl HttpState for Fake {
        fn ready(&self, _: Reader) -> Result<String, String> {
            self.0.lock().clone()
        }
        fn metrics(&self) -> String {
            "quoral_up 1\n# EOF\n".into()
        }
    }

    async fn ask(to: &tokio::sync::mpsc::Sender<tokio::io::DuplexStream>, path: &str) -> String {
        let (mut near, far) = tokio::io::duplex(4_096);
        to.send(far).await.expect("the server takes it");
        let request = format!("GET {path} HTTP/1.1\r\nhost: q\r\nconnection: close\r\n\r\n");
        near.write_all(request.as_bytes()).await.expect("sent");
        let mut answer = String::new();
        near.read_to_string(&mut answer).await.expect("answered");
        answer
    }

    #[tokio::test(start_paused = true)]
    async fn the_pages_say_how_the_node_is() {
        let (to, port) = open_port();
        let state = Arc::new(Fake(Mutex::new(Err("waiting for peers".into())), Guard::open()));
        let go_away = GoAway::default();
        tokio::spawn(serve(
            port,
            Arc::new(HttpRoutes { pages: router(state.clone()), api: None }),
            go_away.clone(),
        ));
        let answer = ask(&to, "/readyz").await;
        assert!(answer.starts_with("HTTP/1.1 503") && answer.ends_with("waiting for peers\n"), "{answer}");
        assert!(ask(&to, "/healthz").await.starts_with("HTTP/1.1 200"));
        *state.0.lock() = Ok("ready".into());
        let answer = ask(&to, "/readyz").await;
        assert!(answer.starts_with("HTTP/1.1 200") && answer.ends_with("ready\n"), "{answer}");
        let answer = ask(&to, "/metrics").await;
        assert!(answer.contains("quoral_up 1\n"), "{answer}");
        assert!(ask(&to, "/other").await.starts_with("HTTP/1.1 404"));
        go_away.send().await;
        assert!(ask(&to, "/healthz").await.starts_with("HTTP/1.1 200"), "a node that stops is still healthy");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_clients_lose_their_connections() {
        let (to, port) = open_port();
        let state = Arc::new(Fake(Mutex::new(Ok("ready".into())), Guard::open()));
        tokio::spawn(serve(
            port,
            Arc::new(HttpRoutes { pages: router(state), api: None }),
            GoAway::default(),
        ));
        // The answer to the last one does not fit into the pipe, and is never read.
        for said in ["", "GET /hea", "GET /metrics HTTP/1.1\r\nhost: q\r\n\r\n"] {
            let (mut near, far) = tokio::io::duplex(64);
            to.send(far).await.expect("the server takes it");
            near.write_all(said.as_bytes()).await.expect("it is open");
            tokio::time::sleep(HTTP_IDLE * 9 / 10).await;
            near.write_all(b"G").await.expect("it is still open");
            tokio::time::sleep(HTTP_IDLE / 5).await;
            near.write_all(b"E").await.expect_err("single bytes don't keep it open");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn connections_that_are_held_make_nobody_wait() {
        let (to, port) = open_port();
        let state = Arc::new(Fake(Mutex::new(Ok("ready".into())), Guard::open()));
        let served = tokio::spawn(serve(
            port,
            Arc::new(HttpRoutes { pages: router(state), api: None }),
            GoAway::default(),
        ));
        let began = tokio::time::Instant::now();
        let mut held = Vec::new();
        for number in 0..3 * HTTP_CONNECTIONS {
            let (mut near, far) = tokio::io::duplex(64);
            to.send(far).await.expect("the server takes it");
            // The test opens connections that never end: some are silent, some have begun a request, and some
            // don't read their answer.
            let said = [&b""[..], b"GET /hea", b"GET /metrics HTTP/1.1\r\nhost: q\r\n\r\n"][number % 3];
            near.write_all(said).await.expect("it is open");
            held.push(near);
        }
        let answer = ask(&to, "/healthz").await;
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        // The clock of this test only moves when all tasks wait for a timer. So if no time has passed, the
        // request was answered without waiting.
        assert!(began.elapsed().is_zero(), "it took {:?}", began.elapsed());
        served.abort();
    }
}
