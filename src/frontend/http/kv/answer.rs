//! The bodies of answers. Each counts as unread bytes of its client until it is written to the connection.

use axum::body::Body;
use axum::http::{HeaderValue, header};
use axum::response::Response;
use bytes::Bytes;
use serde::Serialize;
use tokio::task::JoinHandle;

use super::headers::context_text;
use crate::api::{GetDone, HeldBytes, KvHandler};
use crate::text::escape::write_json;
use crate::text::rows::Row;
use crate::types::error::{Cause, Failure};
use crate::types::key::Key;
use crate::version::record::Live;

/// JSON for more bytes is read and written on another thread. A node may have only one for all its requests and peers.
const INLINE_JSON_BYTES: usize = 64 << 10;

/// All values of a key.
#[derive(Serialize)]
pub struct Siblings {
    siblings: Vec<Row>,
    context: String,
}

impl Siblings {
    pub fn new(key: Key, done: GetDone) -> Siblings {
        Siblings { context: context_text(&done.context), siblings: rows(key, done.siblings).collect() }
    }
}

/// One row for each value, as `dump` writes them.
pub fn rows(key: Key, values: Vec<Live>) -> impl Iterator<Item = Row> {
    values.into_iter().map(move |live| Row {
        key: key.clone(),
        value: live.value,
        expires_at_ms: live.expires_at.map(|at| at.0),
    })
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

/// `held` counts the `found` bytes in `value`. What JSON adds to them is counted here.
pub async fn json(
    node: &dyn KvHandler,
    value: impl Serialize + Send + 'static,
    found: usize,
    held: HeldBytes,
) -> Result<Response, Failure> {
    let write = move || {
        let mut text = Vec::with_capacity(found);
        write_json(&mut text, &value).expect("a Vec takes all, and the names of fields are texts");
        text.push(b'\n');
        Bytes::from(text.into_boxed_slice())
    };
    let text = json_work(found, write).await?;
    let added = node.hold(text.len().saturating_sub(found), true)?;
    Ok(unread("application/json", text, (held, added)))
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
