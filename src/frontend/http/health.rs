//! HTTP for programs that monitor a node: `/healthz`, `/readyz` and `/metrics`.
//!
//! This server uses the listeners of `src/net`, so it also runs in the simulator. Healthy and ready are
//! different: a node that waits for its peers is healthy and must not be restarted, but it is not ready.
//!
//! Every request is answered at once, even if other programs hold connections. When there are
//! `HTTP_CONNECTIONS` connections, each new one replaces the oldest one. A monitoring program whose idle
//! connection was closed opens another one.
//!
//! This port changes nothing. The two health checks need neither TLS nor a login, because probes have no secrets. `/metrics` needs
//! the right `monitor`.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::connect_info::Connected;
use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::serve::IncomingStream;
use tokio::sync::mpsc;

use crate::api::Guarded;
use crate::net::transport::Connection;
use crate::security::login::{Caller, Transport};
use crate::types::error::Cause;

/// What a node reports to programs that monitor it. The node implements this trait.
pub trait HttpState: Guarded {
    /// A few words about the state of the node: `Ok` if it serves requests, else the reason why it does not.
    fn ready(&self) -> Result<String, String>;
    /// All metrics in the OpenMetrics text format.
    fn metrics(&self) -> String;
}

/// Serves the three pages on `connections` until `shutdown` is done. Requests that are in progress at that time
/// are still answered.
pub async fn serve_http(
    state: Arc<dyn HttpState>,
    connections: mpsc::Receiver<Connection>,
    shutdown: impl Future<Output = ()> + Send + 'static,
) {
    let pages = router(state).into_make_service_with_connect_info::<Client>();
    let served = axum::serve(Accepted(connections), pages).with_graceful_shutdown(shutdown);
    if let Err(error) = served.await {
        tracing::warn!(%error, "the HTTP listener stopped");
    }
}

fn router(state: Arc<dyn HttpState>) -> Router {
    Router::new()
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(ready))
        .route("/metrics", get(metrics))
        .with_state(state)
}

async fn ready(State(state): State<Arc<dyn HttpState>>) -> impl IntoResponse {
    match state.ready() {
        Ok(how) => (StatusCode::OK, format!("{how}\n")),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
    }
}

async fn metrics(
    State(state): State<Arc<dyn HttpState>>,
    ConnectInfo(Client(connection)): ConnectInfo<Client>,
    headers: HeaderMap,
) -> Response {
    let caller = connection.with_header(headers.get(header::AUTHORIZATION).map(HeaderValue::as_bytes));
    let Err(failure) = state.guard().monitor(&caller, "metrics") else {
        let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
        return ([(header::CONTENT_TYPE, kind)], state.metrics()).into_response();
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

/// The connections of the port, in the form that axum needs.
struct Accepted(mpsc::Receiver<Connection>);

/// The other end of a connection.
#[derive(Clone)]
struct Client(Caller);

impl Connected<IncomingStream<'_, Accepted>> for Client {
    fn connect_info(stream: IncomingStream<'_, Accepted>) -> Client {
        Client(stream.io().caller.clone())
    }
}

impl axum::serve::Listener for Accepted {
    type Io = Connection;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Connection, SocketAddr) {
        // The port closes only when the node stops.
        let Some(connection) = self.0.recv().await else { return std::future::pending().await };
        let address = connection.caller.address;
        (connection, address)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        // axum uses this address only for the debug text of a server. The listener does not know its address.
        Ok(SocketAddr::from(([0, 0, 0, 0], 0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use crate::api::guard::Guard;
    use crate::net::connections::tests::port;
    use crate::telemetry::process::ProcessMetrics;
    use crate::types::limits::HTTP_CONNECTIONS;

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
        fn ready(&self) -> Result<String, String> {
            self.0.lock().expect("not poisoned").clone()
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
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let served = tokio::spawn(serve_http(state.clone(), port, async {
            let _ = stopped.await;
        }));
        let answer = ask(&to, "/readyz").await;
        assert!(answer.starts_with("HTTP/1.1 503") && answer.ends_with("waiting for peers\n"), "{answer}");
        assert!(ask(&to, "/healthz").await.starts_with("HTTP/1.1 200"));
        *state.0.lock().expect("not poisoned") = Ok("ready".into());
        let answer = ask(&to, "/readyz").await;
        assert!(answer.starts_with("HTTP/1.1 200") && answer.ends_with("ready\n"), "{answer}");
        let answer = ask(&to, "/metrics").await;
        assert!(answer.contains("openmetrics") && answer.ends_with("# EOF\n"), "{answer}");
        assert!(ask(&to, "/other").await.starts_with("HTTP/1.1 404"));
        stop.send(()).expect("still served");
        served.await.expect("stops when told");
    }

    #[tokio::test(start_paused = true)]
    async fn connections_that_are_held_make_nobody_wait() {
        let (to, port) = open_port();
        let state = Arc::new(Fake(Mutex::new(Ok("ready".into())), Guard::open()));
        let served = tokio::spawn(serve_http(state, port, std::future::pending()));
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
