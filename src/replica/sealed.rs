//! An `lww` version in the form in which replicas store it, with the hashes that they need for that.
//!
//! All replicas would compute the same checksum, digest and fingerprints. So the coordinator computes them once, and its offers bring
//! them. The checksum then covers the whole way from the coordinator to each disk.
//!
//! Caveat: a replica trusts these hashes as it trusts the value. A wrong checksum counts as damage when the record is
//! read. A wrong fingerprint stays in the sums of the Merkle tree until its region is rebuilt.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::stored;
use crate::canary::{self, Canary};
use crate::storage::{Batch, Write};
use crate::types::ids::RequestId;
use crate::types::time::WallMs;
use crate::version::codec::{self, BadBytes};
use crate::version::fingerprint::{HashedChange, RecordFingerprint};
use crate::version::record::{Digest, LwwOrder, Record};

/// The hashes of a version. The order of the fields belongs to the protocol between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hashes {
    digest: Digest,
    fingerprint: RecordFingerprint,
    /// The version that the coordinator had stored, with its fingerprint. A replica with another version computes that itself.
    replaced: Option<(LwwOrder, RecordFingerprint)>,
}

/// A version that is ready to be stored. A clone shares its bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SealedVersion {
    /// What is stored under the key.
    pub value: Bytes,
    pub hashes: Hashes,
    pub order: LwwOrder,
    pub request: Option<RequestId>,
    /// False for a tombstone.
    pub has_value: bool,
    dead_since: Option<WallMs>,
}

fn fingerprint_of(storage_key: &[u8], order: LwwOrder) -> RecordFingerprint {
    RecordFingerprint::of(storage_key, Digest::of_lww(order))
}

impl SealedVersion {
    /// Seals an `lww` record. `replaced` is the version that the replicas probably have.
    pub fn new(storage_key: &[u8], record: &Record, replaced: Option<LwwOrder>) -> SealedVersion {
        let digest = record.digest();
        let hashes = Hashes {
            digest,
            fingerprint: RecordFingerprint::of(storage_key, digest),
            replaced: replaced.map(|order| (order, fingerprint_of(storage_key, order))),
        };
        SealedVersion::of_parts(stored::encode_unmarked(storage_key, record).into(), hashes, record)
    }

    /// Takes a version that another node has sealed. Fails if `value` holds no `lww` record.
    pub fn read(value: Bytes, hashes: Hashes) -> Result<SealedVersion, BadBytes> {
        let bytes = stored::unmarked_record(&value).ok_or(BadBytes::Marker("stored record"))?;
        let version = codec::decode_lww(&bytes)?.ok_or(BadBytes::Invariant("it is no `lww` record"))?;
        Ok(SealedVersion::of_parts(value, hashes, &Record::Lww(version)))
    }

    fn of_parts(value: Bytes, hashes: Hashes, record: &Record) -> SealedVersion {
        let Record::Lww(version) = record else { unreachable!("only `lww` versions are sealed") };
        SealedVersion {
            value,
            hashes,
            order: version.order(),
            request: version.request,
            has_value: record.has_value(),
            dead_since: record.dead_since(),
        }
    }

    /// The record in the format of `src/version/codec.rs`, as hints and repairs carry it.
    pub fn record(&self) -> Bytes {
        stored::unmarked_record(&self.value).expect("the form was checked when this was made")
    }

    /// Adds the write of this version to a batch, if the version `stored` is older.
    pub fn replace_older(
        &self,
        storage_key: &[u8],
        stored: Option<LwwOrder>,
        batch: &mut Batch,
    ) -> Option<HashedChange> {
        if stored >= Some(self.order) {
            return None;
        }
        batch.writes.push(Write::Put(storage_key.to_vec(), self.value.clone()));
        if canary::is_on(Canary::TombstoneDropped) && !self.has_value {
            batch.delete(storage_key);
        }
        let Hashes { digest, fingerprint, replaced } = self.hashes;
        let before = stored.map(|stored| match replaced {
            Some((order, fingerprint)) if order == stored => fingerprint,
            _ => fingerprint_of(storage_key, stored),
        });
        Some(HashedChange { before, after: Some((digest, fingerprint)), dead_since: self.dead_since })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::types::ids::NodeId;
    use crate::version::hlc::Stamp;
    use crate::version::record::{Change, LwwVersion, Payload};

    const KEY: &[u8] = b"dkey";

    fn any_order() -> impl Strategy<Value = LwwOrder> {
        (0..3_u64, 0..2_u64).prop_map(|(stamp, node)| (Stamp(stamp), NodeId(node)))
    }

    fn any_record() -> impl Strategy<Value = Record> {
        any::<(Option<Vec<u8>>, Option<u64>, Option<u128>)>().prop_flat_map(|(value, expires_at, request)| {
            any_order().prop_map(move |(stamp, node)| {
                Record::Lww(LwwVersion {
                    stamp,
                    node,
                    payload: value.clone().map_or(Payload::Tombstone, |value| Payload::Value(value.into())),
                    expires_at: expires_at.map(WallMs),
                    request: request.map(RequestId),
                })
            })
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_replica_stores_what_it_would_have_computed_whatever_the_coordinator_had(
            record in any_record(),
            expected in prop::option::of(any_order()),
            stored in prop::option::of(any_order()),
        ) {
            let sent = SealedVersion::new(KEY, &record, expected);
            let version = SealedVersion::read(sent.value.clone(), sent.hashes).expect("it was just sealed");
            prop_assert_eq!(&version, &sent);
            let bytes = codec::encode_record(&record);
            prop_assert_eq!(version.record(), &bytes);

            let mut batch = Batch::new();
            let change = version.replace_older(KEY, stored, &mut batch);
            if stored >= Some(version.order) {
                prop_assert_eq!((change, batch), (None, Batch::new()));
            } else {
                let before = stored.map(Digest::of_lww);
                let plain = Change { before, after: Some(record.digest()), dead_since: record.dead_since() };
                prop_assert_eq!(change, Some(HashedChange::of(KEY, plain)));
                prop_assert_eq!(batch.writes, [Write::Put(KEY.to_vec(), stored::encode_unmarked(KEY, &record).into())]);
            }
        }

        #[test]
        fn a_value_that_is_cut_short_is_refused(record in any_record(), cut: prop::sample::Index) {
            let SealedVersion { value, hashes, .. } = SealedVersion::new(KEY, &record, None);
            prop_assert!(SealedVersion::read(value.slice(..cut.index(value.len())), hashes).is_err());
        }
    }
}
