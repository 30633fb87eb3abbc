//! The bodies of answers. Each counts as unread bytes of its client until it is written to the connection.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{HeaderValue, header};
use axum::response::Response;
use bytes::Bytes;
use tokio::task::JoinHandle;

use super::headers::context_text;
use super::json::Json;
use crate::api::{GetDone, HeldBytes, KvHandler};
use crate::types::error::{Cause, Failure};
use crate::types::key::Key;

/// JSON for more bytes is read and written on another thread. A node may have only one for all its requests and peers.
const INLINE_JSON_BYTES: usize = 64 << 10;

/// The type of a value. With any other, a browser could run a stored page.
pub const VALUE_TYPE: &str = "application/octet-stream";

/// Appends the fields `siblings` and `context`.
pub fn siblings(json: &mut Json, key: Key, done: GetDone) -> &mut Json {
    let context = context_text(&done.context);
    json.raw(r#""siblings":"#).rows([(key, done.siblings)]).raw(r#","context":"#).value(&context)
}

struct Unread<H> {
    bytes: Bytes,
    _held: H,
}

impl<H> AsRef<[u8]> for Unread<H> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// An answer that keeps `held` until its last byte is written.
pub fn unread(kind: &'static str, bytes: Bytes, held: impl Send + 'static) -> Response {
    let mut response = Response::new(Body::from(Bytes::from_owner(Unread { bytes, _held: held })));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

/// An object whose fields `write` appends. `held` counts the `found` bytes of its keys and values.
pub async fn json(
    node: &dyn KvHandler,
    found: usize,
    held: HeldBytes,
    write: impl FnOnce(&mut Json) + Send + 'static,
) -> Result<Response, Failure> {
    let begin = move || {
        let mut rest = Json::default();
        write(rest.raw("{"));
        let first = rest.raw("}\n").next().unwrap_or_default();
        // The other pieces are written twice, because simple clients need `Content-Length`.
        let length = first.len() + rest.clone().map(|piece| piece.len()).sum::<usize>();
        (first, rest, length)
    };
    let (first, rest, length) = json_work(found, begin).await?;
    let held = Arc::new((held, node.hold(rest.own_bytes(), true)?));
    let pieces = std::iter::once(first).chain(rest).map(move |piece| {
        Ok::<_, Infallible>(Bytes::from_owner(Unread { bytes: piece.into(), _held: held.clone() }))
    });
    let mut response = Response::new(Body::from_stream(tokio_stream::iter(pieces)));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    Ok(response)
}

/// Runs `work`, which reads or writes this many bytes of JSON, where it holds up no other request for long.
pub async fn json_work<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Failure> {
    if bytes <= INLINE_JSON_BYTES { Ok(work()) } else { of_task(tokio::task::spawn_blocking(work)).await }
}

/// A task is cancelled only when the process ends. It is not known how far its request has come then.
pub async fn of_task<T>(task: JoinHandle<T>) -> Result<T, Failure> {
    task.await.map_err(|_| Failure::early(Cause::NotServing("stopping".into())).in_doubt())
}
