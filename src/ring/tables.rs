//! The DynamoDB tables of a cluster map, and their indexes.
//!
//! Invariant: the indexes of a table's keyspace are exactly those that its schema declares. So writes, builds and queries treat
//! them like any other index, and need not know of tables.

use std::collections::BTreeMap;

use crate::dynamodb::limits::{GLOBAL_INDEXES, LOCAL_INDEXES};
use crate::dynamodb::table::Table;
use crate::types::error::Invalid;
use crate::types::ids::MapVersion;
use crate::types::index::{Index, IndexId};
use crate::types::policy::{Conflicts, Keyspace};

const _: () = assert!(GLOBAL_INDEXES + LOCAL_INDEXES < IndexId::SLOTS as usize, "the TTL needs one more");

/// The indexes of `table` in the map with this `version`. Those that are in `before` keep their ids, and so their entries.
pub(super) fn indexes(
    table: &Table,
    before: &BTreeMap<IndexId, Index>,
    version: MapVersion,
) -> BTreeMap<IndexId, Index> {
    let with_id = |(slot, index): (u64, Index)| {
        let known = before.iter().find(|(_, known)| **known == index);
        (known.map_or(IndexId::of_table(version, slot), |(id, _)| *id), index)
    };
    (0..IndexId::SLOTS).zip(table.declared_indexes()).map(with_id).collect()
}

/// Gives decoded indexes their attributes, which the encoded map has only in the schema.
pub(super) fn complete(table: &Table, decoded: &mut BTreeMap<IndexId, Index>) {
    for declared in table.declared_indexes() {
        if let Some(index) = decoded.values_mut().find(|index| index.name == declared.name) {
            index.attributes = declared.attributes;
        }
    }
}

pub(super) fn check(keyspace: &Keyspace, table: &Table, indexes: &[&Index]) -> Result<(), Invalid> {
    table.validate().map_err(|why| Invalid::new("table", why.to_string()))?;
    let refuse = |field: &str, advice: &str| {
        Err(Invalid::new(field, format!("{:?} is a DynamoDB table, so {advice}", keyspace.name)))
    };
    if keyspace.conflicts != Conflicts::Cas {
        return refuse("conflicts", "it must be a `cas` keyspace");
    }
    if keyspace.ttl_ms.is_some() {
        return refuse("ttl", "its TTL is set with UpdateTimeToLive");
    }
    let declared = table.declared_indexes();
    if declared.len() != indexes.len() || !declared.iter().all(|index| indexes.contains(&index)) {
        return refuse("index", "its indexes are changed with UpdateTable");
    }
    Ok(())
}
