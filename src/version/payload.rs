//! The content of a version, which all three kinds of record share.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// What a write stored: a value or a tombstone.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Payload {
    /// A value.
    Value(#[serde(deserialize_with = "super::large::value")] Bytes),
    /// A tombstone: the write was a delete.
    Tombstone,
}

impl Payload {
    /// The length of the value in bytes, or 0 for a tombstone.
    pub fn bytes(&self) -> usize {
        match self {
            Payload::Value(value) => value.len(),
            Payload::Tombstone => 0,
        }
    }
}
