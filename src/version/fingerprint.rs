//! What a Merkle tree knows about a record, and about one write.

use serde::{Deserialize, Serialize};

use super::record::{Change, Digest};
use crate::types::hash;
use crate::types::time::WallMs;

/// The fingerprint of a record: a hash of its storage key and of the names of its versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RecordFingerprint(pub u128);

impl RecordFingerprint {
    /// The fingerprint of the record under `storage_key`. `digest` is the digest of its version names.
    pub fn of(storage_key: &[u8], digest: Digest) -> RecordFingerprint {
        let mut hasher = hash::Hasher::new();
        // The digest is first and has a fixed length, so two different pairs never give the same input.
        hasher.update(&digest.0).update(storage_key);
        RecordFingerprint(u128::from_be_bytes(hasher.finish()))
    }
}

/// A [`Change`] with the fingerprints that leave and enter the tree. They are equal on all replicas, so one node can compute them for all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashedChange {
    /// `None` if there was no record.
    pub before: Option<RecordFingerprint>,
    /// `None` if the record was deleted.
    pub after: Option<(Digest, RecordFingerprint)>,
    /// See [`Change::dead_since`].
    pub dead_since: Option<WallMs>,
}

impl HashedChange {
    /// Computes the fingerprints for a change of the record under `storage_key`.
    pub fn of(storage_key: &[u8], change: Change) -> HashedChange {
        let fingerprint = |digest| RecordFingerprint::of(storage_key, digest);
        HashedChange {
            before: change.before.map(fingerprint),
            after: change.after.map(|digest| (digest, fingerprint(digest))),
            dead_since: change.dead_since,
        }
    }
}
