//! A scene for each rule of `src/quorum/query.rs`. It gives the right rows, and wrong ones with the canary of its rule.

use quoral::canary::Canary;
use quoral::replica::{index, stored};
use quoral::ring::modes::IndexChange;
use quoral::storage::span::Span;
use quoral::storage::{Batch, Storage};
use quoral::types::ids::{ActorEpoch, Incarnation, MapVersion, NodeId};
use quoral::version::dvv::{Actor, Context, Dot};
use quoral::version::hlc::Stamp;
use quoral::version::record::{Payload, Record, Sibling};

use super::key;
use super::world::{PARTITION, World, storage_key};
use crate::canaries;

const ALL: &[usize] = &[0, 1, 2];

fn check(canary: Canary, expected: &str, scene: fn(&mut World)) {
    let play = || {
        let mut world = World::with_index();
        scene(&mut world);
        world.query().map_or("unavailable".into(), |rows| rows.join(" ").replace(&long(""), "…"))
    };
    let guard = canaries::keep_out();
    assert_eq!(play(), expected, "without {canary:?}");
    drop(guard);
    if let Some(_planted) = canaries::plant(canary) {
        assert_ne!(play(), expected, "{canary:?} is not found");
    }
}

fn long(end: &str) -> String {
    "x".repeat(300) + end
}

fn recreate(world: &mut World, field: &str) {
    world.change(IndexChange::Drop("by_f".into()));
    world.create(field);
}

fn damage(world: &World, name: &str) {
    let mut batch = Batch::new();
    batch.put(storage_key(&key(name)), "junk");
    world.nodes[0].write(&batch).expect("written");
}

fn set_aside(world: &World, name: &str, since: Option<&Record>) {
    let key = storage_key(&key(name));
    let mut batch = Batch::new();
    batch.put(key.clone(), stored::encode_set_aside(&key, since));
    world.write(0, batch);
}

#[test]
fn rule_1_entries_follow_their_record() {
    check(Canary::UpdateUnindexed, "y:a", |world| {
        ["x", "y"].iter().for_each(|term| world.put("a", term, ALL))
    });
}

fn siblings(values: &[&'static str]) -> Record {
    let sibling = |(value, node): (&&'static str, u64)| Sibling {
        dot: Dot {
            actor: Actor { node: NodeId(node), incarnation: Incarnation(1), epoch: ActorEpoch(1) },
            counter: 1,
        },
        past: Context::new(),
        request: None,
        stamp: Stamp(1),
        payload: Payload::Value((*value).into()),
        expires_at: None,
    };
    Record::Siblings(values.iter().zip(1..).map(sibling).collect())
}

#[test]
fn rule_2_each_sibling_counts() {
    check(Canary::SiblingUnindexed, "x:a y:a", |world| {
        world.store("a", &siblings(&[r#"{"f":"w"}"#, r#"{"f":"x"}"#, r#"{"f":["x","z"]}"#]), ALL);
        // A sibling with the term x goes, and another one stays.
        world.store("a", &siblings(&[r#"{"f":"y"}"#, r#"{"f":"x"}"#]), ALL);
        assert!(world.entries(0).len() <= 3, "the progress, and two entries");
    });
}

#[test]
fn rule_3_damage_hides_no_key() {
    check(Canary::MarkUnindexed, "x:a y:b", |world| {
        world.put("a", "x", &[0, 2]);
        damage(world, "a");
        set_aside(world, "a", None);
        let since = world.version("y");
        world.store("b", &since, &[2]);
        damage(world, "b");
        set_aside(world, "b", Some(&since));
    });
}

#[test]
fn rule_4_a_build_waits_at_damage_and_lists_nothing() {
    check(Canary::ListedUnbuilt, "x:a", |world| {
        world.put("a", "x", &[0, 2]);
        damage(world, "a");
        recreate(world, "f");
        world.build();
    });
    check(Canary::ListedUnbuilt, "unavailable", |world| recreate(world, "f"));
}

#[test]
fn rule_5_lost_entries_are_built_again() {
    check(Canary::LossUnbuilt, "x:a", |world| {
        world.put("a", "x", &[0, 2]);
        let entry = world.entries(0).pop_last().expect("an entry");
        let lost = Span::through(&entry, &entry);
        let node = &world.nodes[0];
        node.lose(&lost, Vec::new());
        node.write(&index::after_loss(&world.map.modes, &lost)).expect("written");
        let upkeep = node.upkeep().expect("upkeep");
        upkeep.forget_lost(upkeep.lost()[0].id, &lost).expect("forgotten");
        world.build();
    });
}

#[test]
fn rule_6_a_new_index_has_a_new_id() {
    check(Canary::IndexIdReused, "gx:a", |world| {
        world.put("a", "x", ALL);
        recreate(world, "g");
        world.build();
    });
}

#[test]
fn rule_7_enough_complete_owners_of_the_epoch_answer() {
    check(Canary::ListingsTooFew, "x:a", |world| world.put("a", "x", &[1, 2]));
    // Node 0 has acknowledged these writes too, and has lost its copy or given it away.
    check(Canary::ListingOfIncomplete, "x:a", |world| {
        world.put("a", "x", &[2]);
        world.first_says = |listing| listing.incomplete = [PARTITION].into();
    });
    check(Canary::ListingOfOtherEpoch, "x:a", |world| {
        world.put("a", "x", &[2]);
        world.first_says = |listing| listing.map = MapVersion(99);
    });
}

#[test]
fn rule_8_the_cursor_jumps_over_no_key() {
    check(Canary::ListingsUncut, "x:a y:b z:c", |world| {
        world.put("a", "x", &[0, 2]);
        world.put("b", "y", &[0, 2]);
        world.put("c", "z", &[1, 2]);
    });
}

#[test]
fn rule_9_a_stale_entry_gives_no_row() {
    check(Canary::CandidateBelieved, "y:a", |world| {
        world.put("a", "x", ALL);
        world.put("a", "y", &[1, 2]);
    });
}

#[test]
fn rule_10_a_stale_entry_does_not_end_the_query() {
    check(Canary::EmptyPageEnds, "y:b", |world| {
        world.put("a", "x", ALL);
        world.put("a", "", &[1, 2]);
        world.put("b", "y", ALL);
    });
}

#[test]
fn rule_11_long_terms_are_compared_exactly() {
    check(Canary::CutEndExcluded, "…2:b", |world| {
        [("a", "1"), ("b", "2"), ("c", "3")].iter().for_each(|(name, end)| world.put(name, &long(end), ALL));
        world.filter.eq = Some(long("2"));
    });
}

#[test]
fn a_sweep_deletes_only_what_its_map_has_dropped() {
    let _guard = canaries::keep_out();
    let mut world = World::with_index();
    (0..300).for_each(|number| world.put(&number.to_string(), "x", &[0]));
    let older = world.map.clone();
    recreate(&mut world, "g");
    world.build();
    assert_eq!(world.entries(0).len(), 2 * 301);
    assert_eq!(
        index::sweep(&world.nodes[0], &older, &[]),
        Ok(Batch::new()),
        "the new index is unknown there"
    );
    let mut after = Vec::new();
    while let batch = index::sweep(&world.nodes[0], &world.map, &after).expect("readable")
        && let Some(last) = batch.writes.last()
    {
        after = last.key().to_vec();
        world.write(0, batch);
    }
    let kept = index::span(world.index().0);
    assert_eq!(world.entries(0).iter().map(|key| kept.contains(key)).collect::<Vec<_>>(), [true; 301]);
}

#[test]
fn a_build_waits_for_room() {
    let _guard = canaries::keep_out();
    let mut world = World::without_index();
    world.put("a", "x", ALL);
    world.create("f");
    world.nodes[0].set_capacity(Some(1_000));
    assert_eq!(world.build_step(0), None);
    world.nodes[0].set_capacity(None);
    assert!(world.build_step(0).is_some());
}

#[test]
fn a_step_of_a_build_takes_several_small_partitions() {
    let _guard = canaries::keep_out();
    let mut world = World::without_index();
    let record = world.version("x");
    world.map.partitions.all().for_each(|at| world.store_in(at, &format!("k{}", at.0), &record, ALL));
    world.create("f");
    assert!(world.build_step(0).expect("a step").storage_keys.len() >= 16);
    world.build();
    assert_eq!(world.entries(0).len(), world.map.partitions.count() as usize + 1);
}
