//! A model of nodes that join and leave: no order of events loses a write, returns an older one, or brings a deleted
//! value back.
//!
//! There is one key. Writes and gets run one after the other, while the owners of the key change once or twice. Nodes
//! learn of the new cluster maps late, seem to be dead, lose their disks, or compare their copies slowly. The machines
//! of requests (`src/quorum`) and of partition copies (`src/ring/transition/partition_copy.rs`), the steps of the map
//! and their conditions are the real ones. The decisions of the nodes' drivers are repeated in `steps.rs` and
//! `requests.rs`.
//!
//! What is checked in every state: a node or a hint still has the newest version that a client has seen, and no get
//! that could run now would return something older, whichever cluster map its coordinator has.
//!
//! `rules.rs` leaves out one rule after the other, and shows what goes wrong then.
//!
//! The model does not know concurrent writes, how cluster maps are decided (`src/ring/decree_model.rs` does), or what
//! becomes of a change of which a node never hears.

mod requests;
mod rules;
mod setup;
mod steps;
mod world;

use std::collections::{HashSet, VecDeque};
use std::hash::{Hash, Hasher};

use super::Mixer;
use setup::{Canary, Pace, Setup};
use steps::Action;
use world::{Flaw, World};

/// What a search has found.
struct Found {
    states: usize,
    /// The first broken promise that the search has found, with the steps that lead to it. `None` if it found none.
    flaw: Option<(Flaw, Vec<Action>)>,
}

/// Examines every state that can be reached, those with the fewest steps first. Stops at the first flaw.
fn explore(setup: &Setup) -> Found {
    let mut seen = HashSet::new();
    // For each state, the state before it and the step between them.
    let mut trace: Vec<(usize, Action)> = vec![(0, Action::Start)];
    let mut queue = VecDeque::from([(0, World::new(setup))]);
    while let Some((at, world)) = queue.pop_front() {
        for (action, next) in steps::next(&world, setup) {
            let mut hasher = Mixer(0);
            next.hash(&mut hasher);
            if !seen.insert(hasher.finish()) {
                continue;
            }
            trace.push((at, action));
            let last = trace.len() - 1;
            if let Some(flaw) = steps::flaw(&next, setup) {
                return Found { states: seen.len(), flaw: Some((flaw, steps_to(&trace, last))) };
            }
            queue.push_back((last, next));
        }
    }
    Found { states: seen.len(), flaw: None }
}

/// The steps that lead to a state.
fn steps_to(trace: &[(usize, Action)], mut at: usize) -> Vec<Action> {
    let mut steps = Vec::new();
    while at > 0 {
        steps.push(trace[at].1);
        at = trace[at].0;
    }
    steps.reverse();
    steps
}

/// The search finds no flaw, and has examined at least this many states.
fn assert_sound(setup: Setup, at_least: usize) {
    let found = explore(&setup);
    println!("{} states of {setup:?}", found.states);
    assert_eq!(found.flaw, None, "{setup:?}");
    assert!(found.states >= at_least, "only {} states", found.states);
}

/// One write. Node 2 takes the place of node 0. Puts need both owners, and gets need one.
const ONE_CHANGE: Setup = Setup {
    nodes: 3,
    owners: &[&[0, 1], &[1, 2]],
    quorums: &[(2, 1, 2); 2],
    puts: 1,
    deletes: false,
    gets: 0,
    sloppy: false,
    retries: false,
    suspicions: 0,
    backs: 0,
    losses: 0,
    r: None,
    w: None,
    sleepers: &[0, 1, 2, 3],
    pace: Pace::Slow,
    canary: Canary::None,
};

/// Node 2 takes the place of node 0, and then node 0 takes its place again.
const THERE_AND_BACK: Setup = Setup {
    owners: &[&[0, 1], &[1, 2], &[0, 1]],
    quorums: &[(2, 1, 2); 3],
    pace: Pace::AtOnce,
    ..ONE_CHANGE
};

/// A write and then a delete. The only owner gives the key to another node.
const ONE_OWNER_AND_A_DELETE: Setup =
    Setup { nodes: 2, owners: &[&[0], &[1]], quorums: &[(1, 1, 1); 2], puts: 2, deletes: true, ..ONE_CHANGE };

/// Both puts and gets need both owners.
const STRICT: Setup = Setup { quorums: &[(2, 2, 2); 3], ..ONE_CHANGE };

#[test]
fn the_owners_change_once_or_twice() {
    assert_sound(ONE_CHANGE, 2_000);
    assert_sound(THERE_AND_BACK, 9_000);
}

#[test]
fn one_replica_becomes_three_and_three_become_one() {
    let grows = Setup { owners: &[&[0], &[0, 1, 2]], quorums: &[(1, 1, 1), (3, 2, 2)], ..ONE_CHANGE };
    assert_sound(grows, 900);
    let shrinks = Setup {
        owners: &[&[0, 1, 2], &[2]],
        quorums: &[(3, 2, 2), (1, 1, 1)],
        pace: Pace::OneStep,
        ..ONE_CHANGE
    };
    assert_sound(shrinks, 1_000);
}

#[test]
fn three_replicas_of_which_one_is_replaced() {
    let three = Setup {
        nodes: 4,
        owners: &[&[0, 1, 2], &[1, 2, 3]],
        quorums: &[(3, 2, 2); 2],
        sleepers: &[0, 3],
        pace: Pace::OneStep,
        ..ONE_CHANGE
    };
    assert_sound(three, 7_000);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn one_replica_becomes_three_while_a_node_seems_dead_and_a_value_is_deleted() {
    let grows = Setup {
        owners: &[&[0], &[0, 1, 2], &[0]],
        quorums: &[(1, 1, 1), (3, 2, 2), (1, 1, 1)],
        pace: Pace::AtOnce,
        ..ONE_CHANGE
    };
    let once = Setup { owners: &[&[0], &[0, 1, 2]], gets: 1, suspicions: 1, ..grows };
    assert_sound(once, 37_000);
    assert_sound(Setup { puts: 2, deletes: true, sleepers: &[0, 1], ..grows }, 73_000);
}
