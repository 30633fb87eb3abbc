//! Reads the body of a request, within the limits on its length, its time and the node's memory.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, StatusCode, header};
use bytes::Bytes;
use http_body::Body as _;
use hyper::body::Incoming;

use crate::frontend::admission::{CallAdmission, ClientBytes, ClientId, overloaded};
use crate::frontend::http::problem::Problem;
use crate::types::error::{Cause, Failure, Invalid};
use crate::types::limits::HTTP_HEAD_BYTES;

/// Up to this length the limit on connections bounds the memory. So small writes still pass while large ones are refused.
const UNCOUNTED_BYTES: usize = HTTP_HEAD_BYTES;

#[derive(Clone, Copy)]
pub struct BodyLimits<'a> {
    /// The name of the body in errors.
    pub field: &'static str,
    pub bytes: usize,
    pub time: Duration,
    /// Counts the bytes of a long body for `client`.
    pub admission: &'a Arc<CallAdmission>,
    pub client: ClientId,
}

/// A client that has sent `Expect: 100-continue` is told to go on only by [`RequestBody::read`].
pub struct RequestBody {
    incoming: Incoming,
    is_read: bool,
    /// Counts what has arrived, and not what was announced, so a client that stalls takes little room.
    arrived: Option<ClientBytes>,
}

impl RequestBody {
    pub fn new(incoming: Incoming) -> RequestBody {
        RequestBody { is_read: incoming.is_end_stream(), incoming, arrived: None }
    }

    /// If not, the connection can carry no further request.
    pub fn is_read(&self) -> bool {
        self.is_read
    }

    /// Returns the whole body, or nothing of it.
    pub async fn read(&mut self, headers: &HeaderMap, limits: BodyLimits<'_>) -> Result<Bytes, Problem> {
        let announced = usize::try_from(self.incoming.size_hint().lower()).unwrap_or(usize::MAX);
        Invalid::check_max(limits.field, announced, limits.bytes, "bytes")
            .map_err(|over| Problem::new(StatusCode::PAYLOAD_TOO_LARGE, over.to_string()))?;
        for name in [header::CONTENT_ENCODING, header::CONTENT_RANGE] {
            if headers.get_all(&name).iter().any(|value| value != "identity") {
                return Err(Invalid::new(
                    name.as_str(),
                    "is not supported: the body is taken whole, and as it is",
                )
                .into());
            }
        }
        // hyper takes the chunks apart once, and passes any other coding on.
        let mut codings = headers.get_all(header::TRANSFER_ENCODING).iter();
        if codings.next().is_some_and(|first| !first.as_bytes().eq_ignore_ascii_case(b"chunked"))
            || codings.next().is_some()
        {
            return Err(Problem::new(
                StatusCode::NOT_IMPLEMENTED,
                "transfer-encoding: only chunked is supported",
            ));
        }
        let read = tokio::time::timeout(limits.time, self.collect(limits)).await;
        read.map_err(|_| Failure::early(Cause::NotArrived))?
    }

    /// Even a single piece is copied, because a stored value would otherwise keep the connection's buffer in memory.
    async fn collect(&mut self, limits: BodyLimits<'_>) -> Result<Bytes, Problem> {
        let BodyLimits { field, bytes: limit, admission, client, .. } = limits;
        let mut all = Vec::new();
        while !self.incoming.is_end_stream()
            && let Some(frame) = poll_fn(|cx| Pin::new(&mut self.incoming).poll_frame(cx)).await
        {
            let frame =
                frame.map_err(|_| Invalid::new(field, "has ended early, or has a malformed chunk"))?;
            let Ok(piece) = frame.into_data() else { continue };
            let length = all.len() + piece.len();
            if length > limit {
                let why = format!("{field}: is at least {length} bytes, over the limit of {limit} bytes");
                return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, why));
            }
            if length > UNCOUNTED_BYTES {
                self.arrived = None;
                self.arrived = Some(admission.enter_stream(client).arrive(length).ok_or_else(overloaded)?);
            }
            all.extend_from_slice(&piece);
        }
        self.is_read = true;
        Ok(all.into_boxed_slice().into())
    }
}
