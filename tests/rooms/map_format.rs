//! The cluster map in format 9 (`src/ring/sections.rs`), with each subset of its parts.

use std::collections::BTreeSet;
use std::sync::Arc;

use proptest::prelude::*;
use proptest::sample::Index as Position;
use quoral::ring::access::{Right, SigningKey, Token, TokenHash};
use quoral::ring::keyspaces::{KeyspaceChange, KeyspaceUpdate};
use quoral::ring::layout::{BadMap, ClusterMap, NewKeyspace};
use quoral::ring::modes::{IndexChange, ModesUpdate};
use quoral::ring::release::ReleaseLevel;
use quoral::ring::samples::{self, changed};
use quoral::ring::sites::SiteChange;
use quoral::ring::transition::plans::StagedChange;
use quoral::ring::transition::staging::ClusterEdit;
use quoral::types::ids::{LinkId, NodeId, TokenId};
use quoral::types::index::Index;
use quoral::types::policy::Conflicts;
use quoral::types::time::WallMs;

use crate::dynamodb::seeded;
use crate::dynamodb::tables::table;
use crate::feed::sites::site;

/// The first level with this format.
const LEVEL: u8 = 15;

type Sections = Vec<(u8, Vec<u8>)>;
type Forgery<'a> = &'a dyn Fn(&mut Sections);

/// Something that an operator does, and the tags of the sections that it fills.
type Part = (fn(&ClusterMap) -> ClusterMap, &'static [u8]);

const PARTS: [Part; 8] = [
    (with_user, &[3]),
    (|map| with_keyspace(map, "fed", ModesUpdate { feed: Some(true), ..ModesUpdate::default() }), &[4]),
    (
        |map| {
            with_keyspace(
                map,
                "closed",
                ModesUpdate { restoring: Some("r1".into()), ..ModesUpdate::default() },
            )
        },
        &[5, 18],
    ),
    (with_index, &[6]),
    (with_site, &[4, 7]),
    (
        |map| {
            with_keyspace(map, "table", ModesUpdate { table: Some(table().into()), ..ModesUpdate::default() })
        },
        &[6, 8],
    ),
    (with_signing_key, &[3, 9]),
    (with_new_weight, &[2]),
];

fn with_keyspace(map: &ClusterMap, name: &str, modes: ModesUpdate) -> ClusterMap {
    map.with_keyspace(NewKeyspace { modes, ..NewKeyspace::with_defaults(name, Conflicts::Cas) })
        .expect("valid")
}

fn with_user(map: &ClusterMap) -> ClusterMap {
    let mut access = (*map.access).clone();
    access.users.insert("shop".into(), [Right::Monitor].into());
    map.with_access(access).expect("valid")
}

fn with_signing_key(map: &ClusterMap) -> ClusterMap {
    let mut access = (*with_user(map).access).clone();
    let token = Token { id: TokenId(1), user: "shop".into(), created: WallMs(1), expires: None };
    access.tokens.insert(TokenHash([1; 32]), token);
    access.signing_keys.insert(TokenHash([1; 32]), SigningKey([2; 32]));
    map.with_access(access).expect("valid")
}

fn with_index(map: &ClusterMap) -> ClusterMap {
    let index =
        Index { name: "i".into(), field: "f".into(), is_number: false, is_per_key: false, attributes: None };
    let mut next = map.with_keyspace(NewKeyspace::with_defaults("indexed", Conflicts::Lww)).expect("valid");
    let keyspace = next.keyspace("indexed").expect("created").id;
    Arc::make_mut(&mut next.modes)
        .change_index(keyspace, &IndexChange::Create(index), next.version)
        .expect("new");
    next
}

fn with_site(map: &ClusterMap) -> ClusterMap {
    let modes = ModesUpdate { feed: Some(true), ..ModesUpdate::default() };
    let site = Some(SiteChange::Add(LinkId(1), site("us", "eu")));
    changed(
        map,
        KeyspaceChange::Update("default".into(), KeyspaceUpdate { site, modes, ..KeyspaceUpdate::default() }),
    )
}

fn with_new_weight(map: &ClusterMap) -> ClusterMap {
    let edits = [ClusterEdit::Stage(StagedChange::Weight(NodeId(1), 3)), ClusterEdit::Commit(1)];
    edits.iter().fold(map.clone(), |map, edit| map.edited(edit, None).expect("valid").expect("a change"))
}

/// The map with the parts whose bits are set in `subset`, and the tags of its sections.
fn map_with(subset: u8) -> (ClusterMap, BTreeSet<u8>) {
    let _guard = crate::canaries::keep_out();
    let mut map = ClusterMap { level: ReleaseLevel(LEVEL.into()), ..samples::map(4) };
    let mut tags = BTreeSet::from([1]);
    for (bit, (add, of_part)) in PARTS.into_iter().enumerate() {
        if subset & (1 << bit) != 0 {
            map = add(&map);
            tags.extend(of_part);
        }
    }
    (map, tags)
}

/// This and [`joined`] keep the sections as they are, so they can also show and make what the encoder must never write.
fn split(bytes: &[u8]) -> Sections {
    assert_eq!(bytes[..3], [b'M', 9, LEVEL]);
    postcard::from_bytes(&bytes[3..]).expect("sections")
}

fn joined(sections: &Sections) -> Vec<u8> {
    postcard::to_extend(sections, vec![b'M', 9, LEVEL]).expect("encoded")
}

#[test]
fn each_subset_of_the_parts_comes_back_and_has_only_its_own_sections() {
    for subset in 0..=u8::MAX {
        let (map, tags) = map_with(subset);
        let bytes = map.encode();
        assert_eq!(ClusterMap::decode(&bytes).as_ref(), Ok(&map), "{subset:08b}");
        assert_eq!(joined(&split(&bytes)), bytes, "{subset:08b}");
        assert!(split(&bytes).iter().map(|(tag, _)| tag).eq(&tags), "{subset:08b}");
    }
}

#[test]
fn a_map_of_a_lower_level_has_the_same_format_and_a_newer_one_is_refused() {
    let (map, _) = map_with(u8::MAX);
    let below = ClusterMap { level: ReleaseLevel(13), ..map.clone() };
    assert_eq!(below.encode()[..3], [b'M', 9, 13]);
    assert_eq!(ClusterMap::decode(&below.encode()).as_ref(), Ok(&below));
    let mut bytes = map.encode();
    bytes[2] = 99;
    assert_eq!(ClusterMap::decode(&bytes), Err(BadMap::Level(ReleaseLevel(99))));
}

#[test]
fn a_map_that_is_cut_short_is_refused_also_between_two_sections() {
    let bytes = map_with(u8::MAX).0.encode();
    for cut in 2..bytes.len() {
        assert_eq!(ClusterMap::decode(&bytes[..cut]), Err(BadMap::Body), "cut at {cut}");
    }
}

proptest! {
    #![proptest_config(seeded())]

    /// Otherwise equal maps could have different bytes, or a node would drop a part that it does not know.
    #[test]
    fn only_known_sections_in_their_order_are_taken(subset in 1..=u8::MAX, at: Position, unknown in 10..=u8::MAX) {
        let sections = split(&map_with(subset).0.encode());
        let at = at.index(sections.len());
        let changes: [(&str, Forgery<'_>); 5] = [
            ("swapped", &|all| all.swap(0, at.max(1))),
            ("twice", &|all| all.insert(at, all[at].clone())),
            ("unknown", &|all| all.push((unknown, vec![1]))),
            ("longer", &|all| all[at].1.push(0)),
            ("without the first", &|all| drop(all.remove(0))),
        ];
        for (what, change) in changes {
            let mut changed = sections.clone();
            change(&mut changed);
            prop_assert_eq!(ClusterMap::decode(&joined(&changed)), Err(BadMap::Body), "{}", what);
        }
        for tag in (2..=9).filter(|tag| sections.iter().all(|(own, _)| own != tag)) {
            let mut with_empty = sections.clone();
            // These are an empty map, and the four empty fields of the users.
            with_empty.push((tag, vec![0; if tag == 3 { 4 } else { 1 }]));
            with_empty.sort();
            prop_assert_eq!(ClusterMap::decode(&joined(&with_empty)), Err(BadMap::Body), "empty {}", tag);
        }
    }

    #[test]
    fn changed_bytes_are_refused_or_are_exactly_another_map(subset: u8, changes: [(Position, u8); 8]) {
        let whole = map_with(subset).0.encode();
        for (at, byte) in changes {
            let mut bytes = whole.clone();
            bytes[at.index(whole.len())] = byte;
            if let Ok(map) = ClusterMap::decode(&bytes) {
                prop_assert_eq!(map.encode(), bytes);
            }
        }
    }
}
