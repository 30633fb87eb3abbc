//! Tests of the checks in `lives`.

use std::sync::Arc;

use quoral::ring::layout::{ClusterMap, NewKeyspace};
use quoral::types::ids::{KeyspaceId, MapVersion};
use quoral::types::policy::Conflicts;

use super::lives::{LifeWatch, NAME, f23_changes};
use super::tests::{get, map, nothing, put, space};
use crate::history::{Change, ChangeKind, Op, Seq, Space};
use crate::upkeep::Upkeep;

/// Node 0 knows life 2 from event 10 on, and life 3 from event 30 on. Node 1 learns of life 3 at event 50.
fn watch() -> LifeWatch {
    let mut watch = LifeWatch::default();
    let look = |watch: &mut LifeWatch, seq: Seq, node: usize, life: u32| {
        watch.look(seq, &[(node, MapVersion(u64::from(life)), Some(KeyspaceId(life)))]);
    };
    look(&mut watch, 10, 0, 2);
    look(&mut watch, 11, 1, 2);
    look(&mut watch, 29, 0, 2);
    look(&mut watch, 30, 0, 3);
    look(&mut watch, 50, 1, 3);
    watch
}

#[test]
fn a_reused_id_is_another_life() {
    let mut watch = LifeWatch::default();
    for (seq, version, life) in [(10, 2, Some(2)), (29, 2, Some(2)), (30, 3, None), (31, 4, Some(2))] {
        watch.look(seq, &[(0, MapVersion(version), life.map(KeyspaceId))]);
    }
    let old = put(12, 13, 1, 5);
    assert!(
        !watch.check(&[old.clone(), get(40, 41, 1, 5)], &Upkeep::USUAL).is_empty(),
        "read in the next life"
    );
    assert_eq!(watch.check(&[old, nothing(40, Some(0))], &Upkeep::USUAL).len(), 0);
}

fn through(node: usize, op: Op) -> Op {
    Op { node, ..op }
}

#[test]
fn each_life_is_judged_separately() {
    let count = |ops: &[Op]| watch().check(ops, &Upkeep::USUAL).len();
    let old = || put(12, 13, 1, 5);
    assert_eq!(count(&[old(), get(20, 21, 1, 5)]), 0);
    assert!(count(&[old(), nothing(20, Some(0))]) > 0, "lost in its own life");
    assert_eq!(count(&[old(), nothing(32, Some(0))]), 0, "the next one begins empty");
    assert!(count(&[old(), get(32, 33, 1, 5)]) > 0, "read in the next life");
    assert_eq!(count(&[old(), through(1, get(32, 33, 1, 5))]), 0, "node 1 did not know of the new life yet");
    assert!(count(&[old(), through(1, get(52, 53, 1, 5))]) > 0, "node 1 knew of the new life");
    // This write was in progress when the life ended, so nobody knows to which life it belongs.
    let late = || put(28, 32, 2, 6);
    assert_eq!(count(&[late(), get(40, 41, 2, 6)]), 0);
    assert_eq!(count(&[late(), nothing(40, Some(0))]), 0);
    assert_eq!(watch().count(&[old(), late(), get(40, 41, 2, 6)]), (2, 2));
}

#[test]
fn f23_finds_changes_that_are_not_in_the_map() {
    let first = map();
    let mut made = first.with_keyspace(NewKeyspace::with_defaults(NAME, Conflicts::Lww)).expect("valid");
    let (id, asked): (u32, Arc<Space>) =
        (made.keyspace(NAME).expect("there").id.0, space(Conflicts::Lww, 2, 2));
    let gone = ClusterMap { keyspaces: first.keyspaces.clone(), ..made.clone() };
    let change = |kind, begin, done| Change { kind, begin, end: begin + 1, done };
    let create = change(ChangeKind::Create, 1, Some(id));
    let drop = change(ChangeKind::Drop, 3, Some(id));
    let count = |map: &ClusterMap, changes: &[Change]| f23_changes(map, changes, &asked).len();
    assert_eq!(count(&made, std::slice::from_ref(&create)), 0);
    assert_eq!(count(&gone, &[create.clone(), drop.clone()]), 0);
    assert_eq!(count(&first, std::slice::from_ref(&create)), 1, "it was never made");
    assert_eq!(count(&made, &[create.clone(), drop]), 1, "it was dropped, and is still in the map");
    let updates =
        [change(ChangeKind::Update(1, 3), 3, Some(id)), change(ChangeKind::Update(3, 1), 5, Some(id))];
    let all = [create, updates[0].clone(), updates[1].clone()];
    assert_eq!(count(&made, &all), 1, "the updates are lost");
    let quorums = |map: &mut ClusterMap, r, w| {
        let keyspace = map.keyspaces.iter_mut().find(|keyspace| keyspace.name == NAME).expect("there");
        (keyspace.r, keyspace.w) = (r, w);
    };
    quorums(&mut made, 3, 1);
    assert_eq!(count(&made, &all), 0);
    quorums(&mut made, 1, 3);
    assert_eq!(count(&made, &all), 1, "the first update replaced the second");
    let unknown = Change { end: Seq::MAX, done: None, ..updates[0].clone() };
    assert_eq!(
        count(&made, &[all.to_vec(), vec![unknown]].concat()),
        0,
        "an update with an unknown outcome may come late"
    );
}
