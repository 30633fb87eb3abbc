//! The searches with all rules. None finds a wrong answer.

use super::cluster::explore;
use super::setup::Fault::{ForgottenPromises, LostDisk, Restart};
use super::setup::Kind::{Purge, RepeatOf, SlowGet};
use super::setup::Operation::{Add, Delete, Put, PutExpiring, Read, Swap};
use super::setup::Step::{self, Ask, GiveUp, Run, RunAhead, Submit};
use super::setup::{Setup, THREE_NODES, at};

pub const TWO_ADDS: Setup = Setup { requests: &[at(0, Add(1)), at(1, Add(10))], ..THREE_NODES };
pub const TWO_BUYERS: Setup =
    Setup { requests: &[at(0, Swap(None, 1)), at(1, Swap(None, 2))], copies: 1, ..THREE_NODES };
pub const READER: Setup = Setup { requests: &[at(0, Add(1)), at(1, Read)], copies: 1, ..THREE_NODES };
/// The condition of the second write holds only for a version that may never be decided.
pub const DEPENDENT_WRITE: Setup =
    Setup { requests: &[at(0, Put(1)), at(1, Swap(Some(1), 2))], retries: 1, ..THREE_NODES };
/// The add may be told "not applied" only if no read can find its sum.
const FULL_DISKS: Setup =
    Setup { requests: &[at(0, Add(10)), at(1, Read)], full: &[1, 2], retries: 1, copies: 1, ..THREE_NODES };
pub const SLOW_DISK: Setup = Setup { slow_disk: Some(2), ..TWO_ADDS };
pub const RESTART: Setup = Setup { faults: &[(2, Restart)], ..TWO_ADDS };
pub const FORGETTING: Setup = Setup { faults: &[(2, ForgottenPromises)], ..TWO_ADDS };
pub const HEAD_STARTS: Setup = Setup {
    requests: &[at(0, Add(1)), at(0, Add(10)), at(1, Add(100)), at(0, Read)],
    prefix: &[Run(0, &[0, 1])],
    has_head_starts: true,
    ..THREE_NODES
};
pub const REPEAT: Setup =
    Setup { requests: &[at(0, Add(1)), at(1, Add(1)).being(RepeatOf(0))], receipts: Some(0), ..THREE_NODES };
/// The condition fails for the repeat, and may hold when the first attempt arrives.
pub const LATE_FIRST_ATTEMPT: Setup = Setup {
    requests: &[at(0, Swap(Some(1), 2)), at(1, Swap(Some(1), 2)).being(RepeatOf(0)), at(1, Put(1))],
    receipts: Some(1),
    ..THREE_NODES
};
pub const EXPIRY: Setup = Setup {
    requests: &[at(0, PutExpiring(1)), at(0, Add(10)), at(1, Read)],
    prefix: &[Submit(0), Ask(0, 0), Ask(0, 1)],
    fast_clock: Some(1),
    ..THREE_NODES
};
pub const LOST_DISK: Setup = Setup { faults: &[(2, LostDisk)], ..TWO_ADDS };
/// Node 2 has missed the delete, and may begin a round above the tombstone's ballot.
pub const PURGE: Setup = Setup {
    requests: &[at(0, Put(1)), at(0, Delete), at(0, Read).being(Purge), at(2, Add(10))],
    prefix: &[Run(0, &[0, 2]), Run(1, &[0, 1]), RunAhead(2)],
    copies: 1,
    ..THREE_NODES
};
/// Only node 0 has voted for the tombstone.
pub const UNDECIDED_PURGE: Setup = Setup {
    prefix: &[Run(0, &[0, 2]), Submit(1), Ask(0, 0), Ask(0, 1), Ask(0, 0), GiveUp(0), RunAhead(2)],
    copies: 2,
    ..PURGE
};
/// All hold a tombstone that is not decided, and a greater ballot has built on the value before it.
pub const OUTBID_TOMBSTONE: Setup = Setup {
    prefix: &[
        Run(0, &[0, 2]),
        Submit(1),
        Ask(0, 0),
        Ask(0, 1),
        Ask(0, 0),
        GiveUp(0),
        RunAhead(2),
        Submit(3),
        Ask(2, 2),
        Ask(2, 1),
        GiveUp(2),
        Step::Copy(1, 1),
        Step::Copy(1, 2),
        Submit(2),
    ],
    copies: 3,
    faults: &[(2, LostDisk)],
    ..PURGE
};
pub const CHANGE: Setup =
    Setup { owners: &[&[0, 1, 2], &[1, 2, 3]], requests: &[at(0, Add(1))], ..THREE_NODES };
/// The owner that leaves has a version with a great number that nobody else has, and can hand it on.
pub const UNFINISHED_WRITE: Setup = Setup {
    requests: &[at(0, Add(1)), at(3, Add(10))],
    prefix: &[RunAhead(0), Submit(0), Ask(0, 0), Ask(0, 1), Ask(0, 0), GiveUp(0)],
    copies: 1,
    ..CHANGE
};
/// Two of five have voted for one version, and are a majority of the next list. A rival has its promises from the other three.
pub const FIVE_TO_THREE: Setup = Setup {
    owners: &[&[0, 1, 2, 3, 4], &[0, 1, 2]],
    requests: &[at(0, Add(1)), at(4, Add(10)), at(0, Read)],
    prefix: &[
        Submit(0),
        Ask(0, 0),
        Ask(0, 1),
        Ask(0, 2),
        Ask(0, 0),
        Ask(0, 1),
        GiveUp(0),
        Submit(1),
        Ask(4, 4),
        Ask(4, 3),
        Ask(4, 2),
        Ask(4, 4),
        GiveUp(4),
    ],
    cut: &[(0, 3), (0, 4), (4, 0), (4, 1)],
    ..THREE_NODES
};

/// `at_least` notices a change that makes most steps impossible, after which the search would prove little.
pub fn assert_sound(setup: Setup, at_least: usize) {
    let found = explore(setup);
    println!("{} states", found.states);
    assert!(found.flaw.is_none(), "a wrong answer after {:?}", found.flaw);
    assert!(found.states >= at_least, "only {} states", found.states);
}

#[test]
fn two_adds() {
    assert_sound(TWO_ADDS, 1_000);
}

#[test]
fn two_buyers() {
    assert_sound(TWO_BUYERS, 4_000);
}

#[test]
fn a_reader() {
    assert_sound(READER, 2_000);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn a_dependent_write() {
    assert_sound(DEPENDENT_WRITE, 20_000);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn retries_and_copies() {
    assert_sound(Setup { retries: 1, copies: 1, ..TWO_ADDS }, 100_000);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn three_coordinators() {
    let requests = const { &[at(0, Add(1)), at(1, Swap(None, 10)), at(2, Read)] };
    assert_sound(Setup { requests, ..THREE_NODES }, 70_000);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn a_slow_get() {
    let requests = const { &[at(0, Add(1)), at(1, Add(10)), at(2, Read).being(SlowGet)] };
    assert_sound(Setup { requests, copies: 1, ..THREE_NODES }, 60_000);
}

#[test]
fn a_retreat_from_full_disks() {
    let refused = &[Submit(0), Ask(0, 0), Ask(0, 1), Ask(0, 0), Ask(0, 1), Ask(0, 2)];
    assert_sound(Setup { prefix: refused, copies: 0, ..FULL_DISKS }, 8_000);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn full_disks_and_a_copy() {
    assert_sound(FULL_DISKS, 200_000);
}

#[test]
fn a_slow_disk() {
    assert_sound(SLOW_DISK, 2_000);
}

#[test]
fn a_restart() {
    assert_sound(RESTART, 7_000);
}

#[test]
fn forgotten_promises() {
    assert_sound(FORGETTING, 4_000);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn restarts_and_forgotten_promises() {
    assert_sound(
        Setup {
            faults: &[(0, Restart), (2, Restart), (1, ForgottenPromises)],
            slow_disk: Some(2),
            ..TWO_ADDS
        },
        100_000,
    );
}

#[test]
#[ignore = "long: ./check full runs it"]
fn head_starts() {
    assert_sound(HEAD_STARTS, 30_000);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn a_head_start_and_a_lost_disk() {
    assert_sound(
        Setup {
            requests: &HEAD_STARTS.requests[..3],
            faults: &[(2, LostDisk)],
            prefix: &[Run(0, &[0, 2])],
            ..HEAD_STARTS
        },
        10_000,
    );
}

#[test]
fn a_repeat() {
    assert_sound(REPEAT, 1_000);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn a_repeat_and_a_retry() {
    assert_sound(Setup { retries: 1, ..REPEAT }, 30_000);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn a_late_first_attempt() {
    assert_sound(LATE_FIRST_ATTEMPT, 30_000);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn a_retry_with_dropped_receipts() {
    assert_sound(Setup { retries: 1, receipts: Some(1), ..TWO_ADDS }, 40_000);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn several_writes_in_one_version() {
    let requests = const { &[at(0, Add(1)), at(0, Swap(Some(1), 10)), at(1, Add(100))] };
    assert_sound(
        Setup {
            requests,
            prefix: &[Submit(0)],
            has_batches: true,
            retries: 1,
            cut: &[(1, 0)],
            ..THREE_NODES
        },
        200_000,
    );
}

#[test]
#[ignore = "long: ./check full runs it"]
fn expiry() {
    assert_sound(EXPIRY, 10_000);
}

#[test]
fn a_lost_disk() {
    assert_sound(LOST_DISK, 10_000);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn a_coordinator_loses_its_disk() {
    assert_sound(Setup { faults: &[(1, LostDisk)], ..TWO_ADDS }, 10_000);
}

#[test]
fn a_purge() {
    assert_sound(PURGE, 8_000);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn a_purge_of_an_undecided_tombstone() {
    assert_sound(UNDECIDED_PURGE, 30_000);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn a_lost_disk_during_a_purge() {
    assert_sound(
        Setup {
            prefix: &[Run(0, &[0, 2]), Run(1, &[0, 1]), RunAhead(2), Submit(3)],
            faults: &[(1, LostDisk)],
            ..PURGE
        },
        50_000,
    );
}

#[test]
fn a_purge_after_its_fence() {
    assert_sound(Setup { fences_first: true, ..PURGE }, 6_000);
}

#[test]
fn a_purge_that_counts_votes() {
    for fences_first in [false, true] {
        assert_sound(Setup { counts_votes: true, fences_first, ..PURGE }, 500);
    }
}

#[test]
#[ignore = "long: ./check full runs it"]
fn a_purge_that_counts_votes_meets_undecided_tombstones_and_lost_disks() {
    let prefix = &[Run(0, &[0, 2]), Run(1, &[0, 1]), RunAhead(2), Submit(3)];
    for setup in [UNDECIDED_PURGE, Setup { prefix, faults: &[(1, LostDisk)], ..PURGE }] {
        for fences_first in [false, true] {
            assert_sound(Setup { counts_votes: true, fences_first, ..setup }, 1_000);
        }
    }
}

#[test]
fn a_purge_of_an_outbid_tombstone() {
    assert_sound(OUTBID_TOMBSTONE, 700);
}

#[test]
fn a_change() {
    assert_sound(CHANGE, 2_000);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn an_unfinished_write_of_a_former_owner() {
    assert_sound(UNFINISHED_WRITE, 50_000);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn two_writers_during_a_change() {
    let requests = const { &[at(0, Add(1)), at(3, Add(10))] };
    assert_sound(Setup { requests, cut: &[(0, 2), (3, 0)], ..CHANGE }, 50_000);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn two_changes() {
    let requests = const { &[at(2, Add(1))] };
    assert_sound(Setup { owners: &[&[0, 1, 2], &[1, 2, 3], &[2, 3, 4]], requests, ..CHANGE }, 60_000);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn a_lost_disk_during_a_change() {
    assert_sound(Setup { faults: &[(1, LostDisk)], ..CHANGE }, 100_000);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn five_replicas() {
    assert_sound(Setup { owners: &[&[0, 1, 2, 3, 4]], ..TWO_ADDS }, 80_000);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn five_replicas_become_three() {
    assert_sound(FIVE_TO_THREE, 20_000);
}
