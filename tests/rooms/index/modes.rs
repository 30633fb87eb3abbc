//! Indexes in the cluster map.

use quoral::ring::keyspaces::{Edit, KeyspaceChange, Next};
use quoral::ring::layout::{ClusterMap, NewKeyspace};
use quoral::ring::modes::{IndexChange, Modes};
use quoral::ring::release::ReleaseLevel;
use quoral::ring::samples::{self, changed};
use quoral::types::ids::KeyspaceId;
use quoral::types::index::{Index, IndexId};
use quoral::types::policy::Conflicts;

use super::{change, text_index};

fn map_at(level: u32) -> ClusterMap {
    let map =
        changed(&samples::map(3), KeyspaceChange::Create(NewKeyspace::with_defaults("a", Conflicts::Lww)));
    ClusterMap { level: ReleaseLevel(level), ..map }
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
fn only_a_map_with_an_index_has_format_6() {
    let _guard = crate::canaries::keep_out();
    let map = changed(&map_at(8), create("i", "f"));
    let bytes = map.encode();
    assert_eq!(bytes[1], 6);
    assert!(bytes.ends_with(b"\0\0\x01\x02\x01\x03\x01i\x01f\0\0"), "{}", bytes.escape_ascii());
    assert_eq!(ClusterMap::decode(&bytes).as_ref(), Ok(&map));
    assert!(ClusterMap::decode(&bytes[..bytes.len() - 1]).is_err());
    assert!(ClusterMap::decode(&ClusterMap { level: ReleaseLevel(7), ..map.clone() }.encode()).is_err());
    for drop in [change("a", IndexChange::Drop("i".into())), KeyspaceChange::Drop("a".into())] {
        assert_eq!(changed(&map, drop).encode()[1], 3);
    }
}

#[test]
fn a_creation_can_be_repeated_and_bad_ones_are_refused() {
    let _guard = crate::canaries::keep_out();
    let map = (0..8).fold(map_at(8), |map, number| changed(&map, create(&format!("i{number}"), "f")));
    assert!(matches!(Edit::new(create("i0", "f"), None).next(&map), Ok(Next::Done(..))));
    assert_refused(&map, create("i0", "g"), "another index of this name");
    assert_refused(&map, create("i8", "f"), "is 9 indexes, over the limit of 8");
    assert_refused(&map, change("a", IndexChange::Drop("i8".into())), "no index \"i8\"");
    assert_refused(&map_at(7), create("i", "f"), "needs level 8 for indexes");
    for field in ["", ".f", "f..g", "\x1b[2J", "a.b.c.d.e.f.g.h.i", &"f".repeat(257)] {
        assert_refused(&map_at(8), create("i", field), "field: is");
    }
}

#[test]
fn a_map_with_impossible_indexes_is_refused() {
    let is_read = |all: &[(u32, u64)]| {
        let mut modes = Modes::default();
        for (keyspace, id) in all {
            modes.indexes.entry(KeyspaceId(*keyspace)).or_default().insert(IndexId(*id), text_index());
        }
        ClusterMap::decode(&ClusterMap { modes: modes.into(), ..map_at(8) }.encode()).is_ok()
    };
    assert!(is_read(&[(1, 1), (2, 2)]));
    assert!(!is_read(&[(1, 2), (2, 2)]), "two indexes would share their entries");
    assert!(!is_read(&[(1, 1), (1, 2)]), "two have one name");
    assert!(!is_read(&[(1, 3)]), "the version is in the future");
    assert!(!is_read(&[(9, 1)]), "the keyspace is unknown");
}
