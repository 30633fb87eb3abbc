//! Tests of the rules in `notices.rs`.

use crate::ring::keyspaces::{Edit, KeyspaceChange, KeyspaceUpdate};
use crate::ring::layout::{ClusterMap, KeyspaceError, NewKeyspace};
use crate::ring::modes::ModesUpdate;
use crate::ring::notices::{Confirmed, Subject};
use crate::ring::release::ReleaseLevel;
use crate::ring::samples::{self, proposed};
use crate::types::ids::{MapVersion, NodeId};
use crate::types::policy::Conflicts;

fn cluster(nodes: u64) -> ClusterMap {
    samples::map(nodes).at_level(ReleaseLevel::NEWEST)
}

fn carts() -> NewKeyspace {
    NewKeyspace::with_defaults("carts", Conflicts::Lww)
}

fn dropped(map: &ClusterMap, spec: NewKeyspace) -> ClusterMap {
    proposed(&proposed(map, KeyspaceChange::Create(spec)), KeyspaceChange::Drop("carts".into()))
}

/// The map after all members but these have confirmed `map`. The others have the map before it.
fn heard_without(map: &ClusterMap, away: &[u64]) -> ClusterMap {
    let stored = |node: NodeId| MapVersion(map.version.0 - u64::from(away.contains(&node.0)));
    let confirmed: Confirmed =
        map.layout.members.iter().map(|member| (member.id, stored(member.id))).collect();
    let next = map.with_confirmations(&confirmed).expect("allowed").expect("something is new");
    assert_eq!((map.check_next(&next), ClusterMap::decode(&next.encode()).as_ref()), (Ok(()), Ok(&next)));
    assert!(next.is_still(map.version), "it makes no plan of an operator out of date");
    next
}

#[test]
fn a_name_is_free_when_no_quorum_can_serve_the_dropped_keyspace() {
    let with = |r, w, sloppy| NewKeyspace { r: Some(r), w: Some(w), sloppy, ..carts() };
    let mut zoned = samples::map(6).layout.members;
    for member in &mut zoned {
        member.zone = format!("z{}", member.id.0 % 3);
    }
    let zoned = ClusterMap::bootstrap("c", cluster(3).partitions, zoned).expect("valid");
    let zoned = zoned.at_level(ReleaseLevel::NEWEST);
    for (map, spec, away, is_free) in [
        (cluster(3), carts(), &[3][..], true),
        (cluster(5), carts(), &[4, 5], false),
        (cluster(3), with(1, 3, false), &[3], false),
        (cluster(3), with(3, 1, false), &[3], false),
        (zoned.clone(), carts(), &[3, 6], true),
        (zoned, with(2, 2, true), &[3, 6], false),
    ] {
        let map = dropped(&map, spec.clone());
        assert!(matches!(map.with_keyspace(carts()), Err(KeyspaceError::UnheardDrop(_))));
        let map = heard_without(&map, away);
        assert_eq!(map.with_keyspace(carts()).is_ok(), is_free, "{spec:?} without {away:?}");
        assert_eq!(map.drop_notes().is_empty(), is_free);
    }
}

#[test]
fn a_drop_names_the_nodes_that_it_waits_for_until_one_returns_or_is_removed() {
    let map = heard_without(&dropped(&cluster(5), carts()), &[4, 5]);
    assert!(map.drop_notes()[0].contains("waits for n4, n5,"), "{:?}", map.drop_notes());
    assert_eq!(map.with_confirmations(&Confirmed::new()), Ok(None));
    assert!(heard_without(&map, &[]).plans.notices.is_empty());
    assert_eq!(map.check_drop_heard("carts", &[(NodeId(4), map.version)].into()), Ok(()));
    let mut without_n5 = map.clone();
    without_n5.layout.members.pop();
    assert_eq!(without_n5.check_drop_heard("carts", &Confirmed::new()), Ok(()));
}

#[test]
fn the_successor_of_default_stays_closed_until_the_drop_is_heard() {
    let close = |name: &str| {
        let modes = ModesUpdate { restoring: Some(name.into()), ..ModesUpdate::default() };
        KeyspaceChange::Update("default".into(), KeyspaceUpdate { modes, ..KeyspaceUpdate::default() })
    };
    let map = proposed(&proposed(&cluster(5), close("r")), KeyspaceChange::Drop("default".into()));
    assert!(matches!(Edit::new(close(""), None).next(&map), Err(KeyspaceError::UnheardDrop(_))));
    assert!(proposed(&heard_without(&map, &[]), close("")).modes.restoring.is_empty());
}

#[test]
fn revocations_wait_for_each_member_in_bounded_space() {
    let mut map = cluster(3);
    for number in (0..100).rev() {
        map = map.next_version().expect("allowed");
        map.add_revocation_notice(Subject::Revocation([number; 16]));
    }
    assert_eq!(map.plans.notices.len(), 64);
    let map = heard_without(&map, &[3]);
    assert_eq!(Vec::from_iter(map.plans.notices.keys()), [&Subject::Revocation([0; 16])]);
    assert!(map.revocation_note().is_some_and(|note| note.contains("accepted by n3.")));
    assert_eq!(heard_without(&map, &[]).revocation_note(), None);
}

#[test]
fn notices_need_level_16() {
    let old = ReleaseLevel(15);
    assert!(dropped(&samples::map(3).at_level(old), carts()).plans.notices.is_empty());
    assert!(
        ClusterMap::decode(&ClusterMap { level: old, ..dropped(&cluster(3), carts()) }.encode()).is_err()
    );
}
