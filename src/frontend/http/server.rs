//! Serves the connections of the HTTP port and the DynamoDB port, with HTTP/1.1. They come from `src/net`, so this also runs in the simulator.
//!
//! Rules:
//! 1. A connection stays on trial (`src/net/connections.rs`) unless it reads or writes keys. The HTTP port has `HTTP_CONNECTIONS`
//!    more permits than those clients can get, so a health check always finds one.
//! 2. A client has [`HTTP_IDLE`] to read its answer and send the next headers, however slowly its bytes move.
//! 3. When the node stops, clients of keys get their last answer and are then closed. Health checks are still answered.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderValue, Request, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::io::InspectReader;

use super::permit::ClientPermit;
use super::problem::Problem;
use super::request_line::RequestLine;
use crate::frontend::grpc::goaway::GoAway;
use crate::net::transport::{BoxFuture, Connection};
use crate::security::login::Caller;
use crate::types::limits::{HTTP_HEAD_BYTES, HTTP_IDLE, TIMEOUT_MAX};

/// A request may take the longest timeout to arrive, and as long again to run. Its connection must stay open for longer than both.
const ANSWERED_WITHIN: Duration = TIMEOUT_MAX.saturating_mul(3);
/// For this long after the last answer, what still arrives is thrown away. Closing with unread bytes resets the connection,
/// and a client that still sends a refused body would not learn the reason.
const LINGER: Duration = Duration::from_secs(5);

/// Answers the requests of a port.
pub trait Routes: Send + Sync {
    /// `caller` describes only the connection. The implementation must check the credentials in the headers itself.
    fn answer<'a>(
        &'a self,
        permit: &'a ClientPermit,
        caller: &'a Caller,
        request: Request<Incoming>,
    ) -> BoxFuture<'a, Response>;
}

/// What the requests of one connection share.
struct Client {
    caller: Caller,
    permit: ClientPermit,
    line: RequestLine,
    /// When the connection is closed. A request only changes this time, which is cheaper than a timer of its own.
    deadline: Mutex<Instant>,
}

impl Client {
    async fn answer(&self, routes: &dyn Routes, request: Request<Incoming>) -> Result<Response, Infallible> {
        *self.deadline.lock() = Instant::now() + ANSWERED_WITHIN;
        let mut response = if self.line.has_fragment(&request) {
            let why = "URL: has a #, which no request may have; the character itself is written %23";
            ([(header::CONNECTION, "close")], Problem::new(StatusCode::BAD_REQUEST, why)).into_response()
        } else {
            routes.answer(&self.permit, &self.caller, request).await
        };
        response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        *self.deadline.lock() = Instant::now() + HTTP_IDLE;
        self.line.clear();
        Ok(response)
    }

    async fn overdue(&self) {
        loop {
            let deadline = *self.deadline.lock();
            if deadline <= Instant::now() {
                return;
            }
            // An answer moves the deadline closer.
            sleep_until(deadline.min(Instant::now() + HTTP_IDLE)).await;
        }
    }
}

/// Serves `routes` until the port is closed.
pub async fn serve(mut connections: mpsc::Receiver<Connection>, routes: Arc<dyn Routes>, go_away: GoAway) {
    while let Some(connection) = connections.recv().await {
        tokio::spawn(serve_one(connection, routes.clone(), go_away.clone()));
    }
}

async fn serve_one(connection: Connection, routes: Arc<dyn Routes>, go_away: GoAway) {
    let Connection { mut stream, caller, permit } = connection;
    // The wait for the first bytes counts too.
    let accepted = permit.as_ref().map_or_else(Instant::now, |permit| permit.since);
    let client = Client {
        caller,
        permit: ClientPermit::new(permit),
        line: RequestLine::default(),
        deadline: Mutex::new(accepted + HTTP_IDLE),
    };
    let served = http1::Builder::new()
        .half_close(true)
        .header_read_timeout(None)
        .max_header_size(HTTP_HEAD_BYTES)
        .max_buf_size(2 * HTTP_HEAD_BYTES)
        // Otherwise hyper may copy an answer, and its bytes would stop counting as unread.
        .writev(true)
        .serve_connection(
            TokioIo::new(InspectReader::new(&mut stream, |arrived| client.line.add(arrived))),
            service_fn(|request| client.answer(&*routes, request)),
        );
    let served = async {
        let mut served = pin!(served);
        let mut open = go_away.open();
        tokio::select! {
            biased;
            ended = &mut served => return ended,
            () = open.must_go_away() => {}
        }
        if client.permit.is_kept() {
            served.as_mut().graceful_shutdown()
        } else {
            drop(open)
        }
        served.await
    };
    tokio::select! {
        biased;
        ended = served => if let Err(error) = ended {
            tracing::debug!(target: "quoral::frontend::http::server", %error, "an HTTP connection ended");
        },
        () = client.overdue() => return,
    }
    let _ = timeout(LINGER, tokio::io::copy(&mut stream, &mut tokio::io::sink())).await;
}
