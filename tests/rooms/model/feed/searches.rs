//! Every order of some steps, from the states in which the rules matter. The same searches must find the canaries.

use quoral::canary::Canary;
use quoral::effort::ci_effort;
use quoral::ring::transition::quorum::Quorum;

use super::checks::Flaw;
use super::setup::Step::*;
use super::setup::{Budget, DriverBug, Set, Setup, Step};
use super::version::Kind::{Delete, Expiring, Put};
use crate::canaries;
use crate::model::{Start, assert_sound, search};

const NONE: Budget = Budget::all(0);
const ALL: Set = Set::MAX;

/// The oldest open write reaches this node.
const fn store(node: usize) -> Step {
    Store { write: 0, node }
}

/// A write may begin before the reader, and end after its scan.
pub const START: Setup = Setup {
    nodes: 3,
    quorum: Quorum { n: 3, r: 2, w: 2 },
    is_cas: false,
    has_old_value: false,
    writes: &[Put],
    pages: &[true],
    silent: 1,
    budget: NONE,
    first: &[],
    bug: None,
};
const NOW: Setup = Setup { pages: &[], writes: &[Put, Delete], ..START };
const CAS: Setup = Setup {
    is_cas: true,
    writes: &[Expiring],
    budget: Budget { repairs: 1, ..NONE },
    first: &[Write(0b011), store(0)],
    ..START
};
/// A delete was on one node before the start, and a round has sent an older put.
const STRADDLE: Setup = Setup {
    writes: &[Put, Delete],
    first: &[
        Write(0),
        Write(0),
        Store { write: 1, node: 0 },
        Open(ALL),
        store(1),
        store(2),
        Round(ALL),
        Get(0b110),
    ],
    ..START
};
/// The reader has a value, and its delete begins.
const STEADY: Setup = Setup {
    has_old_value: true,
    writes: &[Delete],
    budget: Budget { repairs: 1, resumes: 1, ..NONE },
    first: &[Open(ALL), Scan(ALL), Write(0)],
    ..START
};
const TURNS: Setup = Setup { pages: &[true, false], ..STEADY };
const SLOPPY: Setup = Setup {
    writes: &[Expiring],
    budget: Budget { sloppy_writes: 1, repairs: 2, purges: 1, ..NONE },
    first: &[Open(ALL), Scan(ALL), Write(0), store(0), Sloppy],
    ..STEADY
};
const PURGE: Setup = Setup {
    budget: Budget { gaps: 1, repairs: 1, purges: 1, ..NONE },
    first: &[Open(ALL), Scan(ALL), Write(0), store(0), store(1)],
    ..STEADY
};
const LOST_DISK: Setup = Setup { budget: Budget { lost_disks: 1, crashes: 1, ..NONE }, ..PURGE };
/// A round has listed the entry of a repair, and a second write begins.
const CRASH: Setup = Setup {
    writes: &[Put, Delete],
    budget: Budget { crashes: 1, repairs: 2, ..NONE },
    first: &[
        Open(ALL),
        Scan(ALL),
        Write(0),
        store(1),
        store(2),
        Repair { from: 1, to: 0 },
        Round(ALL),
        Get(0b110),
        Write(0),
    ],
    ..STEADY
};
/// A new disk has acknowledged a write before its refill.
const REFILL: Setup = Setup {
    budget: Budget { lost_disks: 1, gaps: 1, ..NONE },
    first: &[
        Open(ALL),
        Scan(ALL),
        Write(0),
        store(0),
        store(1),
        Round(ALL),
        Get(0b011),
        LoseDisk(0),
        Write(0),
        store(0),
        store(1),
    ],
    ..CRASH
};
/// Node 3 takes the place of node 0, which alone has the delete.
const MOVING: Setup = Setup {
    nodes: 4,
    budget: Budget { changes: 1, ..NONE },
    first: &[
        Open(ALL),
        Scan(ALL),
        Write(0),
        store(0),
        Commit(0b1110),
        Learn(0),
        ReadPage { from: 0, to: 3 },
        StorePage(3),
    ],
    ..STEADY
};
/// The reader's node and the former owner have slept through the end of that change.
const MOVED: Setup = Setup {
    first: &[
        Open(ALL),
        Scan(ALL),
        Commit(0b1110),
        ReadPage { from: 1, to: 3 },
        StorePage(3),
        Advance(0b1111),
        Compare(1, ALL),
        Compare(3, ALL),
        Advance(0b1110),
        Write(0),
    ],
    ..MOVING
};
/// The reader's node and node 3 have slept through an abort and a purge. Node 3 still has the deleted value.
const ABORTED: Setup = Setup {
    budget: Budget { changes: 1, retreats: 1, repairs: 2, purges: 1, ..NONE },
    first: &[
        Open(ALL),
        Scan(ALL),
        Commit(0b1110),
        Follow,
        Repair { from: 1, to: 3 },
        Retreat(0b0111),
        Write(0),
        store(0),
        store(1),
        Repair { from: 0, to: 2 },
        Purge(ALL),
    ],
    ..MOVING
};

/// Each has its depth in CI.
pub const CASES: [(Setup, usize); 14] = [
    (START, 6),
    (NOW, 6),
    (CAS, 4),
    (STRADDLE, 6),
    (STEADY, 6),
    (TURNS, 5),
    (SLOPPY, 6),
    (PURGE, 5),
    (LOST_DISK, 5),
    (CRASH, 5),
    (REFILL, 5),
    (MOVING, 4),
    (MOVED, 4),
    (ABORTED, 6),
];

fn assert_cases_sound(change_depth: fn(usize) -> usize) {
    for (setup, depth) in CASES {
        let _guard = canaries::keep_out();
        assert_sound(setup, change_depth(depth), ci_effort(10, 100));
    }
}

#[test]
fn every_order_keeps_the_promises() {
    assert_cases_sound(|depth| ci_effort(depth - 1, depth));
}

#[test]
#[ignore = "long: ./check full runs it"]
fn every_order_of_two_more_steps_keeps_the_promises() {
    assert_cases_sound(|depth| depth + 2);
}

/// Searches the case to the depth at which it is sound without a canary.
fn first_flaw(case: Setup, bug: Option<DriverBug>) -> Option<Flaw> {
    let (_, depth) = CASES.into_iter().find(|(setup, _)| *setup == case).expect("one of the cases");
    search(Setup { bug, ..case }.start(), depth).flaw.map(|(flaw, _)| flaw)
}

#[test]
fn canaries_in_the_real_code_are_found() {
    use Canary::*;
    let mut missed = Vec::new();
    for canary in Canary::FEED {
        let case = match canary {
            RepairUnlisted | WitnessUnheard | MarkOfTooFew => STEADY,
            PositionTwice => CRASH,
            PurgedKeyUnsent => PURGE,
            WitnessBelieved => CAS,
            MarkOfIncomplete | PointerIgnored => LOST_DISK,
            MarkOfOtherEpoch => MOVED,
            TrimUnnoticed | IncarnationIgnored => REFILL,
            EndsNotedLate => TURNS,
            MissedPageIgnored | LookBackOff => START,
            // The random runs find it.
            FormerOwnerAsked => continue,
            _ => panic!("{canary:?} has no case"),
        };
        let expected = if canary == WitnessBelieved { Flaw::Undecided } else { Flaw::MarkPassesWrite };
        let Some(_planted) = canaries::plant(canary) else { return };
        let found = first_flaw(case, None);
        missed.extend((found != Some(expected)).then_some((canary, found)));
    }
    assert_eq!(missed, []);
}

#[test]
fn canaries_in_the_drivers_are_found() {
    let _guard = canaries::keep_out();
    assert_eq!(first_flaw(ABORTED, Some(DriverBug::StaleWitnessStored)), Some(Flaw::Backwards));
    assert_eq!(first_flaw(CRASH, Some(DriverBug::UnsyncedListed)), Some(Flaw::MarkPassesWrite));
    assert_eq!(first_flaw(CAS, Some(DriverBug::CopiesDecide)), Some(Flaw::Undecided));
    assert_eq!(first_flaw(STRADDLE, Some(DriverBug::ScannedDeleteDropped)), Some(Flaw::MarkPassesWrite));
}
