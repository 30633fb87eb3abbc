//! Two or three sites keep one key equal (`src/feed/mirror.rs`).
//!
//! The mirrors, the merge of records, the age of imports, the rest before a purge and the checks of links are the real ones. Each case
//! begins with some fixed steps, and then every order is tried. From each state the model also runs on without faults, to see that the
//! sites become equal, traffic ends and tombstones go. Random runs go deeper.
//!
//! Left out: a site is one replica, whose feed keeps its promises (see `super::feed`). Clocks differ, but don't jump. `site add` takes
//! one step. Values don't expire, and writes have no request ids.

mod run;
mod site;
mod world;

use quoral::canary::Canary;
use quoral::effort::{ci_effort, effort};
use quoral::feed::mirror::Side;
use quoral::types::policy::Conflicts::{self, Lww, Siblings};
use rand::seq::IndexedRandom as _;

use self::run::Flaw;
use self::world::Step::{self, *};
use self::world::Way;
use super::{Start as _, World as _, assert_sound, search};
use crate::canaries;
use crate::cas::{pick, seeds};

#[derive(Debug, Clone, Copy, Hash)]
struct Budget {
    writes: u8,
    faults: u8,
    /// The number of changes to the links.
    changes: u8,
}

/// Ways to get rule 17 wrong in the driver of the purge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    CountsFromStamp,
    /// A tombstone that rests does not begin again when a site is added.
    RestGoesOn,
}

#[derive(Debug, Clone, Copy)]
struct Setup {
    conflicts: Conflicts,
    /// For each site, by how many ticks its clock is ahead.
    ahead: &'static [u64],
    nodes: [u64; 3],
    runs_twice: bool,
    bug: Option<Bug>,
    first: &'static [&'static [Step]],
    budget: Budget,
}

const fn way(from: usize, to: usize) -> Way {
    if from < to { Way((from, to), Side::Here) } else { Way((to, from), Side::There) }
}

const fn carry(from: usize, to: usize) -> Step {
    Carry(way(from, to))
}

const PAIR: &[Step] = &[Add(0, 1)];
const TRIANGLE: &[Step] = &[Add(0, 1), Add(0, 2), Add(1, 2)];
const ONLY_FAULT: Budget = Budget { writes: 0, faults: 1, changes: 0 };

const START: Setup = Setup {
    conflicts: Lww,
    ahead: &[0, 0],
    nodes: [1, 2, 3],
    runs_twice: false,
    bug: None,
    first: &[PAIR],
    budget: Budget { writes: 2, faults: 2, changes: 0 },
};
/// Site 1 has a value that site 0 has deleted, and one of two mirrors holds an import of it.
const PAUSED: Setup = Setup {
    ahead: &[0, 2],
    runs_twice: true,
    first: &[
        PAIR,
        &[Put(1), carry(1, 0), Hold(Way((1, 0), Side::Here)), Delete(0), Tick, Tick, Tick, Pass(0), Tick],
    ],
    budget: ONLY_FAULT,
    ..START
};
/// The tombstone rests at site 0, but not yet at site 1.
const RESTING: Setup = Setup {
    first: &[
        PAIR,
        &[Put(0), carry(0, 1), Delete(0), carry(0, 1), Tick, Pass(0), Pass(1), Tick, carry(0, 1), Pass(0)],
    ],
    budget: Budget { writes: 1, faults: 2, changes: 0 },
    ..START
};
/// Site 0 removes site 1, which keeps a value. Then site 0 deletes it, and purges the tombstone.
const REMOVAL: &[Step] = &[Put(0), carry(0, 1), Remove(0, 1), Delete(0), Tick, Pass(0), Tick, Pass(0)];
const REMOVED: Setup =
    Setup { first: &[PAIR, REMOVAL], budget: Budget { writes: 1, faults: 1, changes: 3 }, ..START };
const THREE: Setup =
    Setup { ahead: &[1, 0, 0], first: &[TRIANGLE], budget: Budget { writes: 2, ..ONLY_FAULT }, ..START };
/// A tombstone reaches site 1 long after its stamp. Site 2 still has the value.
const LATE: Setup = Setup {
    ahead: &[0, 0, 0],
    first: &[
        TRIANGLE,
        &[Put(0), carry(0, 2), Delete(0), Tick, carry(1, 0), carry(1, 2), carry(0, 1), Pass(1), Pass(1)],
    ],
    budget: ONLY_FAULT,
    ..START
};
/// A tombstone rests when a site with a slow clock is added. Its write loses against the tombstone.
const ADDED: Setup = Setup {
    ahead: &[3, 0],
    first: &[&[Delete(0), Tick, Pass(0), Tick, Add(0, 1), Put(1)]],
    budget: ONLY_FAULT,
    ..START
};
/// No link must be made here.
const SHARED_ID: Setup =
    Setup { nodes: [1; 3], first: &[], budget: Budget { changes: 1, ..START.budget }, ..START };

/// Each has its depth in CI.
const CASES: [(Setup, usize); 8] =
    [(START, 4), (PAUSED, 3), (RESTING, 3), (REMOVED, 4), (THREE, 2), (LATE, 3), (ADDED, 4), (SHARED_ID, 3)];

#[test]
fn every_order_keeps_deletes_and_ends_equal() {
    for (setup, depth) in CASES {
        for conflicts in [Lww, Siblings] {
            let _guard = canaries::keep_out();
            let depth = effort(ci_effort(depth - 1, depth), depth + 2);
            assert_sound(Setup { conflicts, ..setup }, depth, ci_effort(10, 50));
        }
    }
}

#[test]
fn random_runs_keep_deletes_and_end_equal() {
    for (seed, mut random) in seeds(effort(100, 10_000)) {
        let _guard = canaries::keep_out();
        let setup = Setup {
            conflicts: pick(&mut random, &[Lww, Siblings]),
            ahead: pick(&mut random, &[&[0, 0, 0], &[3, 0, 1], &[0, 1, 3]]),
            runs_twice: pick(&mut random, &[false, false, true]),
            first: pick(&mut random, &[&[PAIR], &[TRIANGLE]]),
            budget: Budget { writes: 6, faults: 8, changes: pick(&mut random, &[0, 2, 6]) },
            ..START
        };
        let mut run = setup.start();
        // A purge needs many quiet steps, and a late import must outlast them.
        let arrives = pick(&mut random, &[0.01, 0.2]);
        let odds = |step| match step {
            Tick | Pass(_) | Add(..) => 1.0,
            Carry(_) | Hold(_) | Fail(_) => 0.5,
            Arrive(_) => arrives,
            Delete(_) => 0.15,
            Put(_) | Restart(_) | Trim(_) | Remove(..) | Erase(_) => 0.07,
        };
        for _ in 0..120 {
            let step = *run.steps().choose_weighted(&mut random, |step| odds(*step)).expect("time can pass");
            run = run.after(step).filter(|_| run.is_sound_now()).unwrap_or(run);
        }
        assert_eq!(run.flaw(), None, "seed {seed}: {setup:?}");
    }
}

fn first_flaw(setup: Setup, depth: usize) -> Option<Flaw> {
    search(setup.start(), depth).flaw.map(|(flaw, _)| flaw)
}

#[test]
fn each_canary_is_found() {
    for (canary, setup, flaw) in [
        (Canary::EchoSent, START, Flaw::Echo),
        (Canary::MarkBeforeImport, START, Flaw::FalseMark),
        (Canary::SiteNotAwaited, PAUSED, Flaw::Revived),
        (Canary::LateImportStored, PAUSED, Flaw::Revived),
        (Canary::NodeIdShared, SHARED_ID, Flaw::Unequal),
        (Canary::FilledSiteLinked, REMOVED, Flaw::Revived),
    ] {
        for setup in [Lww, Siblings].map(|conflicts| Setup { conflicts, ..setup }) {
            let Some(_planted) = canaries::plant(canary) else { return };
            assert_eq!(first_flaw(setup, 4), Some(flaw), "{canary:?}: {setup:?}");
        }
    }
}

#[test]
fn the_rest_counts_neither_from_the_stamp_nor_from_before_a_link() {
    let _guard = canaries::keep_out();
    assert_eq!(first_flaw(Setup { bug: Some(Bug::CountsFromStamp), ..LATE }, 3), Some(Flaw::Revived));
    assert_eq!(first_flaw(Setup { bug: Some(Bug::RestGoesOn), ..ADDED }, 4), Some(Flaw::Unequal));
}

/// The manual names this limit: the removed site still lists the first one, so a new site can't tell that they are not linked.
#[test]
fn a_removed_site_that_fills_a_new_one_can_revive_a_key() {
    let _guard = canaries::keep_out();
    const BRIDGE: &[Step] = &[Add(0, 2), Add(1, 2), Restart((0, 2)), carry(1, 2)];
    let setup = Setup { ahead: &[0, 0, 0], first: &[PAIR, REMOVAL, BRIDGE], ..REMOVED };
    assert_eq!(first_flaw(Setup { budget: ONLY_FAULT, ..setup }, 2), None);
    assert_eq!(first_flaw(setup, 1), Some(Flaw::Revived));
}
