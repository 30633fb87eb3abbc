//! Feeds and restores in the cluster map.

use std::collections::BTreeMap;

use quoral::ring::keyspaces::{Edit, KeyspaceChange, KeyspaceUpdate, Next};
use quoral::ring::layout::{ClusterMap, NewKeyspace};
use quoral::ring::modes::{Modes, ModesUpdate};
use quoral::ring::samples;
use quoral::types::ids::{KeyspaceId, MapVersion};
use quoral::types::policy::Conflicts;
use rand::RngExt;

use crate::cas::{pick, seeds};

fn create(name: &str, modes: ModesUpdate) -> KeyspaceChange {
    KeyspaceChange::Create(NewKeyspace { modes, ..NewKeyspace::with_defaults(name, Conflicts::Lww) })
}

fn update(name: &str, modes: ModesUpdate) -> KeyspaceChange {
    KeyspaceChange::Update(name.into(), KeyspaceUpdate { modes, ..KeyspaceUpdate::default() })
}

fn plain() -> ClusterMap {
    samples::changed(&samples::map(3), create("a", ModesUpdate::default()))
}

#[test]
fn modes_follow_their_updates() {
    for (seed, mut random) in seeds(15) {
        let mut map = plain();
        let mut feeds = BTreeMap::new();
        let mut closed = BTreeMap::new();
        for _ in 0..20 {
            let name = pick(&mut random, &["a", "b"]);
            let feed = pick(&mut random, &[None, Some(true), Some(false)]);
            let restoring = pick(&mut random, &[None, Some(""), Some("one")]);
            let modes =
                ModesUpdate { feed, restoring: restoring.map(String::from), ..ModesUpdate::default() };
            let change = match map.keyspace(name) {
                None => create(name, modes),
                Some(_) if random.random_bool(0.2) => KeyspaceChange::Drop(name.into()),
                Some(_) => update(name, modes),
            };
            if let Next::Propose(next, _) = Edit::new(change, None).next(&map).expect("allowed") {
                assert_eq!(map.check_next(&next), Ok(()), "seed {seed}");
                map = next;
            }
            if let Some(keyspace) = map.keyspace(name) {
                let since = feeds.remove(&keyspace.id);
                feeds.extend(
                    feed.unwrap_or(since.is_some()).then_some((keyspace.id, since.unwrap_or(map.version))),
                );
                closed.extend(restoring.map(|name| (keyspace.id, name.to_owned())));
            }
            feeds.retain(|id, _| map.keyspace_by_id(*id).is_some());
            closed.retain(|id, name| map.keyspace_by_id(*id).is_some() && !name.is_empty());
            assert_eq!((&map.modes.feeds, &map.modes.restoring), (&feeds, &closed), "seed {seed}");
            assert!(
                map.keyspaces
                    .iter()
                    .all(|one| map.modes.check_open(one).is_err() == closed.contains_key(&one.id)),
                "seed {seed}"
            );
            let bytes = map.encode();
            assert_eq!(ClusterMap::decode(&bytes).as_ref(), Ok(&map), "seed {seed}");
            assert!(ClusterMap::decode(&bytes[..bytes.len() - 1]).is_err(), "seed {seed}");
        }
    }
}

#[test]
fn a_map_with_impossible_modes_is_refused() {
    let is_read = |feeds: &[(u32, u64)], closed: u32, name: &str| {
        let feeds = feeds.iter().map(|(id, since)| (KeyspaceId(*id), MapVersion(*since))).collect();
        let modes =
            Modes { feeds, restoring: [(KeyspaceId(closed), name.into())].into(), ..Modes::default() }.into();
        ClusterMap::decode(&ClusterMap { modes, ..plain() }.encode()).is_ok()
    };
    assert!(is_read(&[(1, 1), (2, 2)], 1, "one"));
    assert!(!is_read(&[(1, 2), (2, 2)], 1, "one"), "two feeds would share a journal");
    assert!(!is_read(&[(1, 3)], 1, "one"), "the version is in the future");
    assert!(!is_read(&[(9, 1)], 1, "one") && !is_read(&[], 9, "one"), "the keyspace is unknown");
    assert!(!is_read(&[], 1, "") && !is_read(&[], 1, "\x1b[2J"), "the restore has no proper name");
}
