//! Loses each kind of key, and asks the part of the node that reads it.

use super::*;
use crate::feed::entry::{Entry, Gap};
use crate::replica::request_memory::RequestMemory;
use crate::ring::samples::map;
use crate::storage::memory::MemoryStorage;
use crate::types::ids::{NodeId, PartitionId, TreeId};
use crate::types::index::{Index, IndexId};
use crate::types::key::Key;
use crate::types::limits::REQUEST_MEMORY;
use crate::types::time::Mono;

fn holding(keys: &[&[u8]]) -> MemoryStorage {
    let storage = MemoryStorage::default();
    let mut batch = Batch::new();
    keys.iter().for_each(|key| batch.put(*key, schema::seal(key, b"new")));
    storage.write(&batch).and_then(|()| storage.sync()).expect("written");
    storage
}

#[test]
fn a_lost_hint_takes_its_pointer_along_and_the_records_are_left_to_their_refill() {
    let hints = [1, 2].map(|seq| schema::hint_key(NodeId(2), seq));
    let pointers = [1, 2].map(|seq| schema::stand_in_key(b"d", NodeId(2), seq));
    let keys: [&[u8]; 4] = [&hints[0], &pointers[0], &hints[1], &pointers[1]];
    let storage = holding(&keys);
    storage.lose(&Span::through(b"g", &hints[0]), vec![(hints[0].clone(), b"older".to_vec())]);
    storage.lose(&Span::through(b"d5", b"f"), Vec::new());
    assert_eq!(mend(&storage, &map(3), WallMs(1)), Ok(2));
    assert_eq!(keys.map(|key| storage.get(key).expect("readable").is_some()), [false, false, true, true]);
    let left: Vec<Span> = storage.lost().into_iter().map(|range| range.span).collect();
    assert_eq!(left, [Span { from: b"d5".to_vec(), to: b"e".to_vec() }]);
}

#[test]
fn lost_outcomes_count_at_each_start_until_ten_minutes_have_passed() {
    let storage = holding(&[&schema::open_pack_key(0), &schema::open_pack_key(1)]);
    storage.lose(&Span::through(b"o", &schema::open_pack_key(0)), Vec::new());
    mend(&storage, &map(3), WallMs(1)).expect("mended");
    for (runs_for, is_incomplete) in [(1, true), (2, true), (0, false)] {
        let memory = RequestMemory::load(&storage, Mono(0)).expect("loaded");
        assert_eq!((memory.is_incomplete(Mono(0)), memory.count()), (is_incomplete, 0));
        let step = memory.forget(&storage, Mono(0) + REQUEST_MEMORY * runs_for, 1).expect("readable");
        storage.write(&step.batch).expect("written");
    }
}

#[test]
fn the_lost_regions_of_a_tree_with_records_are_rebuilt() {
    let map = map(3);
    let tree = TreeId { partition: PartitionId(3), keyspace: map.keyspaces[0].id };
    let key = Key::new("k", "").expect("valid");
    let storage = holding(&[&schema::record_key(tree.partition, tree.keyspace, &key)]);
    storage.lose(&Span::through(b"t", &schema::region_key(tree.partition, tree.keyspace, 9)), Vec::new());
    mend(&storage, &map, WallMs(1)).expect("mended");
    let forest = Forest::load(&storage).expect("loaded");
    assert_eq!((forest.is_whole(tree), forest.health().in_rebuild), (false, 10));
}

#[test]
fn a_reader_gets_a_gap_at_any_lost_row_even_if_the_clock_went_back() {
    let feed = MapVersion(2);
    let mut map = map(3);
    std::sync::Arc::make_mut(&mut map.modes).feeds.insert(map.keyspaces[0].id, feed);
    for lost in 0..3 {
        let storage = MemoryStorage::default();
        let mut head = journal::Head::default();
        let mut batch = Batch::new();
        for _ in 0..3 {
            let (row, next) = head.append(feed, Stamp::at(WallMs(500)), feed, Entry::Gap(Gap::SwitchedOn));
            batch.writes.push(row);
            head = next;
        }
        storage.write(&batch).and_then(|()| storage.sync()).expect("written");
        storage.lose(&Span::through(batch.writes[lost].key(), batch.writes[lost].key()), Vec::new());
        mend(&storage, &map, WallMs(1)).expect("mended");
        let end = journal::load(&storage).expect("loaded")[&feed].position;
        assert!(end >= head.position, "no position is used twice");
        let (listed, _) = journal::list(&storage, feed, Stamp(0), end, None).expect("listed");
        assert!(matches!(listed[lost].entry, Entry::Gap(Gap::Damaged | Gap::Trimmed)), "{listed:?}");
    }
}

#[test]
fn only_an_index_that_has_lost_keys_is_built_again() {
    let mut map = map(3);
    let keyspace = map.keyspaces[0].id;
    let declared =
        Index { name: "i".into(), field: "f".into(), is_number: false, is_per_key: false, attributes: None };
    let ids = [2, 3].map(IndexId);
    std::sync::Arc::make_mut(&mut map.modes)
        .indexes
        .insert(keyspace, ids.map(|id| (id, declared.clone())).into());
    let storage = MemoryStorage::default();
    let next = |id| index::BuildStep::next(&storage, map.partitions, keyspace, id).expect("readable");
    for step in ids.into_iter().filter_map(next) {
        storage
            .write(&Batch { writes: step.changes(&storage, &declared).expect("readable").writes })
            .expect("written");
    }
    let entry = successor(&index::span(ids[1]).from);
    storage.lose(&Span::through(&entry, &entry), Vec::new());
    assert_eq!(mend(&storage, &map, WallMs(1)), Ok(1));
    assert_eq!(ids.map(|id| next(id).is_some()), [false, true]);
}

#[test]
fn a_loss_of_the_own_state_is_never_forgotten() {
    let storage = holding(&[&schema::meta_key(schema::META_STARTS)]);
    assert_eq!(own_state_damage(&storage), Ok(None));
    storage.lose(&Span::through(b"h", b"p"), Vec::new());
    assert_eq!(mend(&storage, &map(3), WallMs(1)), Err(StorageError::Lost));
    assert!(own_state_damage(&storage).expect("judged").is_some());
}
