//! Reads this node's record of one key.

use std::sync::Arc;

use bytes::{Buf as _, Bytes};

use super::stored::{self, Damage, LoadError, RecordState};
use crate::storage::Storage;
use crate::version::codec;
use crate::version::record::Record;

/// A record that this node has stored.
#[derive(Debug, Clone)]
pub struct Copy {
    /// The decoded record.
    pub record: Arc<Record>,
    /// The record in its encoded form, as it is sent to other nodes.
    pub bytes: Bytes,
}

/// Reads the record under `key`.
pub fn fetch(storage: &dyn Storage, key: &[u8]) -> Result<Option<Copy>, LoadError> {
    fetch_with(storage, key, codec::decode_record)
}

/// Only the bytes of the result have the receipts of a `cas` version.
pub fn fetch_for_get(storage: &dyn Storage, key: &[u8]) -> Result<Option<Copy>, LoadError> {
    fetch_with(storage, key, codec::decode_for_get)
}

fn fetch_with(
    storage: &dyn Storage,
    key: &[u8],
    decode: fn(&[u8]) -> Result<Record, codec::BadBytes>,
) -> Result<Option<Copy>, LoadError> {
    let Some(value) = storage.get(key)? else { return Ok(None) };
    let (_, bytes) = stored::split(key, &value)?;
    let record = Arc::new(decode(bytes)?);
    let start = value.len() - bytes.len();
    let mut bytes = Bytes::from(value);
    bytes.advance(start);
    Ok(Some(Copy { record, bytes }))
}

/// What this node can still offer for a record that was damaged and set aside: the encoded merge of all
/// records that have arrived for `key` since then, or no bytes if none has. `None` if the record is not
/// damaged.
pub fn set_aside(storage: &dyn Storage, key: &[u8]) -> Option<Bytes> {
    match stored::place(storage, key) {
        Ok(RecordState::Damaged(Damage { found: None, since, .. })) => {
            Some(since.as_ref().map(codec::encode_record).unwrap_or_default().into())
        }
        _ => None,
    }
}
