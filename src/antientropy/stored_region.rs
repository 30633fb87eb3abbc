//! The stored form of a region of a Merkle tree.

use serde::{Deserialize, Serialize};

use super::tree::Region;
use crate::storage::{Write, schema};
use crate::types::ids::TreeId;

/// What is stored under the key of a region. A region without records has no entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum StoredRegion {
    /// The region is in doubt: its records have changed since its sums were stored.
    InDoubt,
    /// The sums of the region.
    Whole(Region),
    /// Its later changes are in the log (`change_log.rs`).
    Logged(Base),
}

/// The state of a region from which the log continues.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Base {
    pub region: Region,
    /// The slot of each open debt.
    pub owed: Vec<u16>,
    /// The position of the first entry of the log that the sums do not include. That entry is written no later than the base.
    pub since: u64,
}

pub(super) fn key_of(tree_id: TreeId, number: u8) -> Vec<u8> {
    schema::region_key(tree_id.partition, tree_id.keyspace, number)
}

impl StoredRegion {
    pub fn write(&self, tree_id: TreeId, number: u8) -> Write {
        let key = key_of(tree_id, number);
        // Encoding can't fail: a Vec grows as needed, and serializing a region never returns an error.
        let body = postcard::to_extend(self, Vec::new()).expect("a Vec takes any region");
        let value = schema::seal(&key, &body);
        Write::Put(key, value.into())
    }

    /// Decodes a stored region. A region that can't be decoded counts as "in doubt", so it is rebuilt.
    pub fn read(key: &[u8], value: &[u8]) -> StoredRegion {
        let body = schema::open(key, value).ok();
        match body.map(postcard::take_from_bytes) {
            Some(Ok((StoredRegion::Whole(region), []))) if region.is_sound() => StoredRegion::Whole(region),
            Some(Ok((StoredRegion::Logged(base), []))) if base.region.is_sound() => {
                StoredRegion::Logged(base)
            }
            _ => StoredRegion::InDoubt,
        }
    }
}
