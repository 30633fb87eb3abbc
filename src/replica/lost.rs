//! The lost ranges of records (`src/storage/upkeep.rs`), and the trees that they touch.
//!
//! A damaged block has the keys of any number of trees, and the ends of its range are arbitrary bytes. Each tree has its own
//! replicas, so a range is healed tree by tree (`src/replica/range_heal.rs`).

use std::ops::Bound;

use crate::ring::layout::ClusterMap;
use crate::storage::span::{Span, successor};
use crate::storage::upkeep::LostRange;
use crate::storage::{Storage, StorageError, Visit, schema};
use crate::types::ids::{PartitionId, TreeId};

/// The keys of all records.
pub fn all_records() -> Span {
    Span::of_prefix(&[schema::RECORD_TAG])
}

/// The keys of the records of one tree.
pub fn span_of(tree: TreeId) -> Span {
    Span::of_prefix(&schema::range_prefix(tree.partition, tree.keyspace))
}

/// The parts of the lost ranges that lie in `span`, in the order of their first keys. This does not wait for the disk.
pub fn within(storage: &dyn Storage, span: &Span) -> Vec<LostRange> {
    let all = storage.upkeep().map(|upkeep| upkeep.lost()).unwrap_or_default();
    let cut = |range: LostRange| Some(LostRange { id: range.id, span: range.span.within(span.bounds())? });
    let mut ranges: Vec<LostRange> = all.into_iter().filter_map(cut).collect();
    ranges.sort_by(|one, other| one.span.from.cmp(&other.span.from));
    ranges
}

/// The trees of the map that have keys in `span`, each with its part of it, in the order of the keys.
pub fn trees_in<'a>(map: &'a ClusterMap, span: &'a Span) -> impl Iterator<Item = (TreeId, Span)> + Send + 'a {
    let mut keyspaces: Vec<_> = map.keyspaces.iter().map(|keyspace| keyspace.id).collect();
    keyspaces.sort_unstable();
    let is_touched = |partition: &PartitionId| {
        Span::of_prefix(&schema::partition_prefix(*partition)).within(span.bounds()).is_some()
    };
    let partitions: Vec<PartitionId> = map.partitions.all().filter(is_touched).collect();
    partitions
        .into_iter()
        .flat_map(move |partition| {
            keyspaces.clone().into_iter().map(move |keyspace| TreeId { partition, keyspace })
        })
        .filter_map(move |tree| Some((tree, span_of(tree).within(span.bounds())?)))
}

/// Scans `span` without its lost ranges. This is for jobs that draw no conclusion from a missing key.
pub fn scan_around(storage: &dyn Storage, span: &Span, visit: Visit<'_>) -> Result<(), StorageError> {
    let holes = within(storage, span).into_iter().map(|range| range.span);
    let end = Span { from: span.to.clone(), to: span.to.clone() };
    let mut from = span.from.clone();
    let mut goes_on = true;
    for hole in holes.chain([end]) {
        if goes_on && from < hole.from {
            storage.scan(Bound::Included(&from), Bound::Excluded(&hole.from), false, &mut |key, value| {
                goes_on = visit(key, value);
                goes_on
            })?;
        }
        from = from.max(hole.to);
    }
    Ok(())
}

/// Takes the first few keys off `rest` of which a value may be left. None are returned at its end.
pub fn take_remains(storage: &dyn Storage, rest: &mut Span) -> Result<Vec<Vec<u8>>, StorageError> {
    let Some(upkeep) = storage.upkeep().filter(|_| rest.from < rest.to) else { return Ok(Vec::new()) };
    let keys = upkeep.remains(rest)?;
    rest.from = keys.last().map_or_else(|| rest.to.clone(), |last| successor(last));
    Ok(keys)
}

/// Whether the newest write of a key may be lost.
pub fn is_lost(storage: &dyn Storage, key: &[u8]) -> Result<bool, StorageError> {
    match storage.get(key) {
        Err(StorageError::Lost) => Ok(true),
        other => other.map(|_| false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Batch;
    use crate::storage::memory::MemoryStorage;

    #[test]
    fn a_scan_steps_over_nested_and_overlapping_ranges_and_stops_when_it_is_told() {
        let storage = MemoryStorage::new();
        let mut batch = Batch::new();
        (0..10).for_each(|key| batch.put([key], []));
        storage.write(&batch).unwrap();
        for (first, last) in [(4, 5), (1, 4), (2, 2), (8, 8)] {
            storage.lose(&Span::through(&[first], &[last]), Vec::new());
        }
        for most in 1..=4 {
            let mut seen = Vec::new();
            let visit = &mut |key: &[u8], _: &[u8]| {
                seen.push(key[0]);
                seen.len() < most
            };
            scan_around(&storage, &Span::through(&[], &[9]), visit).unwrap();
            assert_eq!(seen, [0, 6, 7, 9][..most]);
        }
    }
}
