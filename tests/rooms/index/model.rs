//! Tries each short history of writes to two keys, of which some stop halfway, with the build at each point in between. Each
//! query must keep its promises, and each node must have exactly the entries of its records.
//!
//! No write runs during a query. Siblings, damage and changes of the owners have only their scenes in `rules.rs`.

use std::collections::BTreeMap;

use quoral::canary::Canary;
use quoral::effort::effort;
use quoral::replica::index;
use quoral::storage::{Batch, Storage, Write};
use quoral::version::record::Payload;

use super::key;
use super::world::{World, payload};
use crate::canaries;

/// A key, its term, and the nodes that store it. Two nodes acknowledge a write.
type Put = (&'static str, &'static str, &'static [usize]);

fn histories(length: usize) -> Vec<Vec<Put>> {
    let nodes: [&[usize]; 3] = [&[0, 2], &[1, 2], &[0]];
    let puts = ["a", "b"]
        .into_iter()
        .flat_map(|key| ["x", "y", ""].map(|term| nodes.map(|nodes| (key, term, nodes))));
    let puts: Vec<Put> = puts.flatten().collect();
    let longer = |history: Vec<Put>| puts.iter().map(move |put| [&history[..], &[*put]].concat());
    (0..length).fold(vec![Vec::new()], |all, _| all.into_iter().flat_map(longer).collect())
}

/// The index is created before the write `created`. The build reads its keys then, and stores their entries after that write.
fn play(history: &[Put], created: usize) -> World {
    let mut world = World::without_index();
    for (at, (key, term, nodes)) in history.iter().enumerate() {
        let steps = (at == created).then(|| {
            world.create("f");
            [0, 1, 2].map(|node| world.build_step(node).expect("a step"))
        });
        world.put(key, term, nodes);
        steps.iter().flatten().enumerate().for_each(|(node, step)| world.finish_step(node, step));
    }
    world.build();
    world
}

fn judge(history: &[Put], world: &World) -> Result<(), String> {
    let mut rows = world.query().ok_or("it failed")?;
    if world.reverse {
        rows.reverse();
    }
    // The term that a query must find, for each key.
    let mut sure = BTreeMap::new();
    for (key, term, nodes) in history {
        let is_sure = nodes.len() > 1 || sure.get(key) == Some(term);
        sure.insert(*key, if is_sure { *term } else { "" });
    }
    let is_found = |(key, term): (&&str, &&str)| term.is_empty() || rows.contains(&format!("{term}:{key}"));
    let is_true = |row: &String| {
        let found = world.get(&key(&row[2..])).siblings;
        found.iter().any(|live| Payload::Value(live.value.clone()) == payload(&row[..1]))
    };
    let is_right = rows.is_sorted_by(|a, b| a < b) && sure.iter().all(is_found) && rows.iter().all(is_true);
    if is_right { Ok(()) } else { Err(format!("{rows:?} by {:?}", world.order)) }
}

fn has_exact_entries(world: &World) -> bool {
    let before = [0, 1, 2].map(|node| world.entries(node));
    for (node, keys) in world.nodes.iter().zip(&before) {
        assert!(keys.iter().all(|key| index::span(world.index().0).contains(key)));
        node.write(&Batch { writes: keys.iter().cloned().map(Write::Delete).collect() }).expect("written");
    }
    world.build();
    before == [0, 1, 2].map(|node| world.entries(node))
}

fn search(length: usize) -> Result<(), String> {
    for history in histories(length) {
        for created in 0..length {
            let mut world = play(&history, created);
            for order in [[0, 1, 2], [2, 0, 1], [1, 2, 0]] {
                for reverse in [false, true] {
                    (world.order, world.reverse) = (order, reverse);
                    judge(&history, &world)
                        .map_err(|wrong| format!("{history:?}, index at {created}: {wrong}"))?;
                }
            }
            if !has_exact_entries(&world) {
                return Err(format!("{history:?}, index at {created}: a new build gives other entries"));
            }
        }
    }
    Ok(())
}

#[test]
fn queries_keep_their_promises_in_each_short_history() {
    let _guard = canaries::keep_out();
    assert_eq!(search(effort(2, 3)), Ok(()));
}

#[test]
fn the_model_finds_its_canaries() {
    for canary in [Canary::UpdateUnindexed, Canary::ListingsTooFew, Canary::CandidateBelieved] {
        let Some(_planted) = canaries::plant(canary) else { return };
        assert!(search(2).is_err(), "{canary:?}");
    }
}
