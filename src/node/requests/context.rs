//! The causal contexts of clients: a get returns one, and a write that carries it replaces what the get has
//! found.
//!
//! A write keeps only the latest [`PAST_REQUESTS`] request ids of its context. So a client gets no more than these, and that of its own
//! write. All ids of many siblings would be over the limits of a context and of HTTP's headers.

use bytes::{Bytes, BytesMut};

use crate::replica::requests::WriteOutcome;
use crate::ring::route::Route;
use crate::types::error::Invalid;
use crate::types::ids::RequestId;
use crate::types::key::Key;
use crate::types::limits::PAST_REQUESTS;
use crate::types::time::WallMs;
use crate::version::codec::{self, ClientContext};
use crate::version::dvv::Context;
use crate::version::hlc::Stamp;
use crate::version::record::Record;

/// Decodes the context that a client sends with a write.
pub fn client_context(bytes: &Bytes, route: &Route, key: &Key) -> Result<ClientContext, Invalid> {
    let key_tag = codec::key_tag(route.position, key.sort_key());
    if bytes.is_empty() {
        return Ok(ClientContext { key_tag, dots: Context::new(), stamp: Stamp::default() });
    }
    codec::decode_context(bytes, key_tag)
}

/// The context that covers a write and what it replaced.
pub fn context_of_write(seen: ClientContext, outcome: WriteOutcome, id: Option<RequestId>) -> Bytes {
    let mut context = ClientContext { stamp: outcome.stamp, ..seen };
    outcome.dot.into_iter().for_each(|dot| context.dots.insert(dot));
    context.dots.keep_late_requests(WallMs(0), PAST_REQUESTS);
    if let Some(id) = id {
        context.dots.insert_request(id, outcome.stamp.wall());
    }
    codec::encode_context(&context).into()
}

fn seen_in(record: &Record, key_tag: u32) -> ClientContext {
    let mut context = ClientContext { key_tag, dots: record.context(), stamp: record.stamp() };
    context.dots.keep_late_requests(WallMs(0), PAST_REQUESTS);
    context
}

/// The context that covers all versions of a record.
pub fn context_of(record: &Record, key_tag: u32) -> Bytes {
    codec::encode_context(&seen_in(record, key_tag)).into()
}

/// Makes the contexts of many rows, which share their allocations.
#[derive(Default)]
pub struct Contexts {
    encoded: Vec<u8>,
    shared: BytesMut,
}

impl Contexts {
    /// An allocation has room for about 130 contexts of `lww` records.
    const SHARED_BYTES: usize = 4 << 10;

    /// Does the same as [`context_of`].
    pub fn of(&mut self, record: &Record, key_tag: u32) -> Bytes {
        self.encoded = codec::encode_context_in(std::mem::take(&mut self.encoded), &seen_in(record, key_tag));
        if self.shared.capacity() < self.encoded.len() {
            self.shared = BytesMut::with_capacity(Self::SHARED_BYTES);
        }
        self.shared.extend_from_slice(&self.encoded);
        self.shared.split().freeze()
    }
}

/// The context of a `cas` key. A plain put that brings it back is refused, so that a program made for `siblings` loses no update.
pub fn context_of_stamp(stamp: Stamp, route: &Route, key: &Key) -> Bytes {
    let key_tag = codec::key_tag(route.position, key.sort_key());
    codec::encode_context(&ClientContext { key_tag, dots: Context::new(), stamp }).into()
}
