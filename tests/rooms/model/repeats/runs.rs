//! The two ways to run a scene: a search of every order of events, and seeded random walks, which get much further.

use quoral::canary::Canary;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::cluster::{Cluster, Flaw, Step};
use super::setup::{Rule, Setup};
use crate::canaries;
use crate::model::{World, search};

/// The most steps of a walk.
const WALK: usize = 70;

/// No order of `depth` steps after the opening has a flaw, and there are at least this many states.
pub fn assert_sound(setup: Setup, depth: usize, at_least: usize) {
    let _guard = canaries::keep_out();
    let found = search(Cluster::new(setup), depth);
    println!("{} states to depth {depth} of {setup:?}", found.states);
    assert_eq!(found.flaw, None, "{setup:?}");
    assert!(found.states >= at_least, "only {} states", found.states);
}

fn usual_flaw(setup: Setup) -> Flaw {
    if setup.progress.is_some() { Flaw::Stuck } else { Flaw::NotLinearizable }
}

fn assert_found(setup: Setup, depth: usize, canary: impl std::fmt::Debug, expected: Flaw) {
    let found = search(Cluster::new(setup), depth);
    println!("{canary:?} after {} states: {:?}", found.states, found.flaw);
    assert_eq!(found.flaw.map(|(flaw, _)| flaw), Some(expected), "{canary:?}");
}

/// With this bug in a machine, the search finds a history that is not linearizable.
pub fn assert_caught(canary: Canary, setup: Setup, depth: usize) {
    assert_caught_as(usual_flaw(setup), canary, setup, depth);
}

/// With this bug in a machine, the search finds this flaw.
pub fn assert_caught_as(flaw: Flaw, canary: Canary, setup: Setup, depth: usize) {
    let Some(_planted) = canaries::plant(canary) else { return };
    assert_found(setup, depth, canary, flaw);
}

/// Without this rule of the drivers, the search finds such a history. In a scene that checks progress, it finds a write or a get that is stuck.
pub fn assert_needed(rule: Rule, setup: Setup, depth: usize) {
    let _guard = canaries::keep_out();
    assert_found(Setup { without: Some(rule), ..setup }, depth, rule, usual_flaw(setup));
}

/// None of the walks with the seeds below `walks` has a flaw.
pub fn assert_sound_walks(setup: Setup, walks: u64) {
    let _guard = canaries::keep_out();
    for seed in 0..walks {
        assert_eq!(walk(setup, seed), None, "seed {seed} of {setup:?}");
    }
}

/// Takes random steps. Each walk prefers other kinds of steps and other replicas, so that some messages stay on their way for long.
pub fn walk(setup: Setup, seed: u64) -> Option<(Flaw, Vec<Step>)> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::new(setup);
    let mut weights = [0_u32; KINDS];
    for taken in 0..WALK {
        if taken % 15 == 0 {
            weights.fill_with(|| 1 << (2 * random.random_range(0..4)));
        }
        let steps = cluster.steps();
        let weigh = |step: &Step| {
            let (kind, usual) = kind_of(*step);
            weights[kind] * usual
        };
        let total: u32 = steps.iter().map(weigh).sum();
        if total == 0 {
            break;
        }
        let mut lot = random.random_range(0..total);
        for step in steps {
            if lot < weigh(&step) {
                cluster.take(step);
                break;
            }
            lot -= weigh(&step);
        }
        if cluster.seen_flaw().is_some() {
            break;
        }
    }
    cluster.flaw()
}

const KINDS: usize = 40;

/// The kind of a step, and its usual weight. Steps that end much, or that are always possible, are rare.
fn kind_of(step: Step) -> (usize, u32) {
    match step {
        Step::Begin(..) => (0, 8),
        Step::Hear(..) => (1, 32),
        Step::Break(..) => (2, 1),
        Step::Patience(_) => (3, 64),
        Step::Deadline(_) => (4, 1),
        Step::Repeat(..) => (5, 16),
        Step::Rival(..) => (6, 2),
        Step::Get(_) => (7, 4),
        Step::BeginGet(_) => (8, 2),
        Step::DeliverGet(_) => (9, 16),
        Step::Copy(..) | Step::Unhide(_) => (10, 2),
        Step::Rescue(..) | Step::Uncover(_) => (10, 16),
        Step::Jump(_) => (11, 2),
        Step::Crash(_) => (12, 1),
        Step::LoseDisk(_) => (13, 1),
        Step::Refill(..) => (14, 16),
        Step::Join | Step::Sync(..) | Step::Retire => (15, 4),
        Step::Deliver(attempt, to) => (16 + (attempt * 5 + to) % (KINDS - 16), 24),
        Step::Hold(attempt, to) => (16 + (attempt * 5 + to) % (KINDS - 16), 6),
    }
}
