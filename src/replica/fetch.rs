//! Reads this node's record of one key.

use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use serde::{Deserialize, Serialize};

use super::stored::{self, Damage, LoadError, RecordState};
use crate::storage::Storage;
use crate::types::ids::RequestId;
use crate::version::record::{Digest, LwwOrder, Record};
use crate::version::{codec, large};

/// A record that this node has stored.
#[derive(Debug, Clone)]
pub struct Copy {
    /// The decoded record.
    pub record: Arc<Record>,
    /// The record in its encoded form, as it is sent to other nodes.
    pub bytes: Bytes,
}

/// Names the record that the coordinator of a read has already. The order of the variants belongs to the protocol between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Have {
    /// An `lww` version with its request id. A replica can compare it with its stamp cache, and need not read its record.
    Lww(LwwOrder, Option<RequestId>),
    Digest(Digest),
}

impl Have {
    /// The name of this record.
    pub fn of(record: &Record) -> Have {
        match record {
            Record::Lww(version) => Have::Lww(version.order(), version.request),
            Record::Siblings(_) | Record::Cas(_) => Have::Digest(record.digest()),
        }
    }

    /// Whether `record` has the same versions as the named one.
    pub fn matches(self, record: &Record) -> bool {
        match self {
            Have::Lww(order, _) => matches!(record, Record::Lww(version) if version.order() == order),
            Have::Digest(digest) => record.digest() == digest,
        }
    }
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
    let start = value.len() - bytes.len();
    let mut bytes = Bytes::from(value);
    bytes.advance(start);
    // The value of an `lww` record stays where it is.
    let lww = if codec::lww_order(&bytes).is_some() { codec::decode_lww(&bytes)? } else { None };
    let record =
        lww.map_or_else(|| large::sharing(&bytes, || decode(&bytes)), |version| Ok(Record::Lww(version)))?;
    Ok(Some(Copy { record: Arc::new(record), bytes }))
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
