//! Tests of the rules in `src/ring/growth.rs`, on whole changes.

use std::time::Duration;

use super::*;
use crate::ring::growth::Grower;
use crate::ring::served::{Handicaps, Working};
use crate::ring::transition::requests::leave_of;
use crate::ring::transition::room::KnownDisks;
use crate::types::disk::DiskSpace;
use crate::types::time::Mono;

fn lone() -> ClusterMap {
    boot(1).at_level(ReleaseLevel::NEWEST)
}

fn working(map: &ClusterMap, down: &[u64]) -> Working {
    let up = ids(map).into_iter().filter(|id| !down.contains(id));
    up.map(|id| (NodeId(id), Handicaps::default())).collect()
}

/// Commits the changes as a node does, and carries them through.
fn made(map: &ClusterMap, changes: impl IntoIterator<Item = StagedChange>, disks: &KnownDisks) -> ClusterMap {
    let staged = stage(map, changes);
    let next = staged.with_growth(&working(map, &[]), disks).edited(&ClusterEdit::Commit(1), None);
    let next = next.expect("possible").expect("a change begins");
    follow(&staged, &next);
    run(next, &[]).0
}

fn joined(map: &ClusterMap, nodes: &[u64]) -> ClusterMap {
    made(map, nodes.iter().map(|id| StagedChange::Add(member(*id))), &KnownDisks::default())
}

fn numbers(map: &ClusterMap, name: &str) -> [u8; 3] {
    map.keyspace(name).map(|keyspace| [keyspace.n, keyspace.r, keyspace.w]).expect("there")
}

fn by_itself(map: &ClusterMap, down: &[u64], disks: &KnownDisks) -> Option<ClusterMap> {
    let next = Grower::next(map, &working(map, down), disks, &BTreeSet::new(), 9)?;
    assert!(map.needs_grower());
    follow(map, &next);
    Some(next)
}

/// The first node holds 100 kB, and the others have room for a third of that, but not for all.
fn small_disks() -> KnownDisks {
    let space = [2, 3].map(|id| (NodeId(id), DiskSpace { size: 100_000, free: 100_000 })).into();
    KnownDisks { held: [(NodeId(1), 100_000)].into(), space, ..KnownDisks::default() }
}

/// Three nodes, and `default` with one replica.
fn without_growth() -> ClusterMap {
    made(&lone(), [2, 3].map(member).map(StagedChange::Add), &small_disks())
}

#[test]
fn only_numbers_that_nobody_chose_grow_and_they_skip_two() {
    let mut map = lone();
    for (name, conflicts, n, w) in [
        ("chosen", Conflicts::Lww, Some(1), None),
        ("quick", Conflicts::Lww, None, Some(1)),
        ("locks", Conflicts::Cas, None, Some(1)),
    ] {
        map = map
            .with_keyspace(NewKeyspace { n, w, ..NewKeyspace::with_defaults(name, conflicts) })
            .expect("valid");
    }
    let two = joined(&map, &[2]);
    assert_eq!((numbers(&two, "default"), two.needs_grower()), ([1, 1, 1], false));
    let three = joined(&two, &[3]);
    let all = ["default", "chosen", "quick", "locks"].map(|name| numbers(&three, name));
    assert_eq!(all, [[3, 2, 2], [1, 1, 1], [3, 2, 1], [3, 2, 2]]);
    assert_eq!(three.layout.owners.to_tables(&three.keyspaces).len(), 2, "one table for each number");
}

#[test]
fn an_update_chooses_a_quorum_and_a_commit_chooses_the_number() {
    let update = KeyspaceUpdate { r: Some(1), w: Some(2), ..KeyspaceUpdate::default() };
    let two =
        changed(&boot(2).at_level(ReleaseLevel::NEWEST), KeyspaceChange::Update("default".into(), update));
    assert_eq!(numbers(&joined(&two, &[3]), "default"), [3, 1, 3]);

    let one = StagedChange::Replicas(KeyspaceId(1), Quorum { n: 1, r: 1, w: 1 });
    let chosen = made(&without_growth(), [one], &KnownDisks::default());
    assert_eq!((numbers(&chosen, "default"), chosen.needs_grower()), ([1, 1, 1], false));
}

#[test]
fn a_grown_keyspace_shrinks_with_the_cluster_but_one_that_began_with_three_replicas_does_not() {
    let leave = ClusterEdit::Request(leave_of(NodeId(3)));
    assert!(boot(3).at_level(ReleaseLevel::NEWEST).edited(&leave, None).is_err());
    let committed = edit(&edit(&joined(&lone(), &[2, 3]), leave), ClusterEdit::Commit(2));
    assert!(committed.shrink_warning().is_some_and(|warning| warning.ends_with("from 3 replicas to 2")));
    let two = run(committed, &[]).0;
    assert_eq!(numbers(&two, "default"), [2, 2, 2]);
    assert_eq!(numbers(&joined(&two, &[4]), "default"), [3, 2, 2]);
}

#[test]
fn growth_waits_for_room_and_for_all_nodes_and_then_happens_by_itself() {
    let map = without_growth();
    assert_eq!((ids(&map).len(), numbers(&map, "default")), (3, [1, 1, 1]));
    let held = [1, 2, 3].map(|id| (NodeId(id), 33_000)).into();
    let space = [(NodeId(2), DiskSpace { size: 100_000, free: 67_000 })].into();
    assert_eq!(by_itself(&map, &[], &KnownDisks { held, space, ..KnownDisks::default() }), None);
    assert_eq!(by_itself(&map, &[3], &KnownDisks::default()), None);
    let growing = by_itself(&map, &[], &KnownDisks::default()).expect("a commit");
    assert_eq!(numbers(&run(growing, &[]).0, "default"), [3, 2, 2]);
}

#[test]
fn growth_that_is_stuck_gives_way_to_a_staged_change() {
    let disks = KnownDisks::default();
    let growing = by_itself(&without_growth(), &[], &disks).expect("a commit");
    assert_eq!(by_itself(&growing, &[3], &disks), None, "it is in nobody's way");
    let staged = stage(&growing, [StagedChange::Weight(NodeId(1), 2)]);
    assert_eq!(by_itself(&staged, &[], &disks), None, "it will end by itself");
    let aborted = run(by_itself(&staged, &[3], &disks).expect("an abort"), &[3]).0;
    assert_eq!(aborted.with_growth(&working(&aborted, &[3]), &disks), aborted);
    assert!(aborted.preview().is_ok());
}

#[test]
fn a_hold_delays_growth_for_as_long_as_it_lasts() {
    let lasts = Duration::from_secs(60);
    let map = edit(&without_growth(), ClusterEdit::Hold(lasts));
    let mut grower = Grower::default();
    assert_eq!([Mono(0), Mono(0) + lasts].map(|now| grower.is_held(now, &map)), [true, false]);
}

#[test]
fn an_empty_keyspace_does_not_hide_that_growth_lacks_room() {
    let map = without_growth().with_ledger().expect("possible").expect("it is new");
    let held = [1, 2, 3].map(|id| (NodeId(id), 33_000)).into();
    let space = [(NodeId(2), DiskSpace { size: 100_000, free: 67_000 })].into();
    assert_eq!(by_itself(&map, &[], &KnownDisks { held, space, ..KnownDisks::default() }), None);
}

#[test]
fn a_ledger_that_was_created_during_growth_follows_by_itself() {
    let disks = KnownDisks::default();
    let staged = stage(&lone(), [2, 3].map(member).map(StagedChange::Add));
    let growing = staged.with_growth(&working(&staged, &[]), &disks).edited(&ClusterEdit::Commit(1), None);
    let with_ledger = growing.expect("possible").expect("a change begins").with_ledger();
    let grown = run(with_ledger.expect("possible").expect("it is new"), &[]).0;
    assert_eq!((numbers(&grown, "default"), numbers(&grown, "@transactions")), ([3, 2, 2], [1, 1, 1]));
    let followed = run(by_itself(&grown, &[], &disks).expect("a commit"), &[]).0;
    assert_eq!(numbers(&followed, "@transactions"), [3, 2, 2]);
}

#[test]
fn quorums_that_overlap_on_two_nodes_still_do_on_three() {
    for (r, w, expected) in
        [(Some(1), None, [3, 1, 3]), (None, Some(1), [3, 3, 1]), (Some(1), Some(1), [3, 1, 1])]
    {
        let spec = NewKeyspace { r, w, ..NewKeyspace::with_defaults("k", Conflicts::Lww) };
        let two = boot(2).at_level(ReleaseLevel::NEWEST).with_keyspace(spec).expect("valid");
        assert_eq!(numbers(&joined(&two, &[3]), "k"), expected);
    }
}
