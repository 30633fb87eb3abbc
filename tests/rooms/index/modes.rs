//! Indexes in the cluster map.

use quoral::ring::keyspaces::{Edit, KeyspaceChange, Next};
use quoral::ring::layout::{ClusterMap, NewKeyspace};
use quoral::ring::modes::{IndexChange, Modes};
use quoral::ring::samples::{self, changed};
use quoral::types::ids::KeyspaceId;
use quoral::types::index::{Index, IndexId};
use quoral::types::policy::Conflicts;

use super::{change, text_index};

fn plain() -> ClusterMap {
    changed(&samples::map(3), KeyspaceChange::Create(NewKeyspace::with_defaults("a", Conflicts::Lww)))
}

fn create(name: &str, field: &str) -> KeyspaceChange {
    change("a", IndexChange::Create(Index { name: name.into(), field: field.into(), ..text_index() }))
}

#[track_caller]
fn assert_refused(map: &ClusterMap, change: KeyspaceChange, part: &str) {
    let error = Edit::new(change, None).next(map).expect_err(part).to_string();
    assert!(error.contains(part), "{error}");
}

#[test]
fn an_index_is_stored_in_the_map_until_it_is_dropped() {
    let _guard = crate::canaries::keep_out();
    let map = changed(&plain(), create("i", "f"));
    let bytes = map.encode();
    assert_eq!(ClusterMap::decode(&bytes).as_ref(), Ok(&map));
    assert!(ClusterMap::decode(&bytes[..bytes.len() - 1]).is_err());
    for drop in [change("a", IndexChange::Drop("i".into())), KeyspaceChange::Drop("a".into())] {
        assert!(changed(&map, drop).modes.indexes.is_empty());
    }
}

#[test]
fn a_creation_can_be_repeated_and_bad_ones_are_refused() {
    let _guard = crate::canaries::keep_out();
    let map = (0..8).fold(plain(), |map, number| changed(&map, create(&format!("i{number}"), "f")));
    assert!(matches!(Edit::new(create("i0", "f"), None).next(&map), Ok(Next::Done(..))));
    assert_refused(&map, create("i0", "g"), "another index of this name");
    assert_refused(&map, create("i8", "f"), "is 9 indexes, over the limit of 8");
    assert_refused(&map, change("a", IndexChange::Drop("i8".into())), "no index \"i8\"");
    for field in ["", ".f", "f..g", "\x1b[2J", "a.b.c.d.e.f.g.h.i", &"f".repeat(257)] {
        assert_refused(&plain(), create("i", field), "field: is");
    }
}

#[test]
fn a_map_with_impossible_indexes_is_refused() {
    let is_read = |all: &[(u32, u64)]| {
        let mut modes = Modes::default();
        for (keyspace, id) in all {
            modes.indexes.entry(KeyspaceId(*keyspace)).or_default().insert(IndexId(*id), text_index());
        }
        ClusterMap::decode(&ClusterMap { modes: modes.into(), ..plain() }.encode()).is_ok()
    };
    assert!(is_read(&[(1, 1), (2, 2)]));
    assert!(!is_read(&[(1, 2), (2, 2)]), "two indexes would share their entries");
    assert!(!is_read(&[(1, 1), (1, 2)]), "two have one name");
    assert!(!is_read(&[(1, 3)]), "the version is in the future");
    assert!(!is_read(&[(9, 1)]), "the keyspace is unknown");
}
