//! Encodes and decodes large values without needless copies. A record with an outbox can have two values of 16 MiB, and a node
//! decodes it several times for one write.
//!
//! `serde` can't pass the buffer to the code that decodes a field. So [`sharing`] lends it to the thread, and [`value`] looks there.
//! That changes only where the bytes of the result are, never what they are.
//!
//! Invariant: a value keeps at most `SHARE` times its own length of a buffer in memory, because caches count only the value.

use std::cell::RefCell;

use bytes::Bytes;
use postcard::ser_flavors::Size;
use serde::{Deserialize as _, Deserializer, Serialize};

use crate::types::limits::VALUE_BYTES_DEFAULT;

/// A value is large if it has more bytes than this.
const LARGE_BYTES: usize = VALUE_BYTES_DEFAULT;
/// Each of two values of the same size is a little less than half of their record.
const SHARE: usize = 3;

thread_local! {
    static BUFFER: RefCell<Option<Bytes>> = const { RefCell::new(None) };
}

/// The capacity for the encoding of `body`, whose values have `value_bytes`. `usual` is a guess, which is good enough for a small one.
/// A large buffer that is one byte short would be doubled and copied.
pub fn room_for(body: &impl Serialize, value_bytes: usize, usual: usize) -> usize {
    if value_bytes <= LARGE_BYTES {
        return usual;
    }
    postcard::serialize_with_flavor(body, Size::default()).expect("counting can't fail")
}

/// Runs `decode`, whose large values become slices of `buffer` if it reads them from there.
pub fn sharing<T>(buffer: &Bytes, decode: impl FnOnce() -> T) -> T {
    if buffer.len() <= LARGE_BYTES {
        return decode();
    }
    let outer = BUFFER.replace(Some(buffer.clone()));
    let decoded = decode();
    BUFFER.set(outer);
    decoded
}

/// Decodes a field that may have a large value.
pub fn value<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    let value = <&[u8]>::deserialize(deserializer)?;
    let shared = if value.len() > LARGE_BYTES { slice_of_buffer(value) } else { None };
    Ok(shared.unwrap_or_else(|| Bytes::copy_from_slice(value)))
}

fn slice_of_buffer(value: &[u8]) -> Option<Bytes> {
    BUFFER.with_borrow(|buffer| {
        let buffer = buffer.as_ref()?;
        let is_inside = buffer.as_ptr_range().contains(&value.as_ptr());
        (is_inside && buffer.len() <= SHARE * value.len()).then(|| buffer.slice_ref(value))
    })
}
