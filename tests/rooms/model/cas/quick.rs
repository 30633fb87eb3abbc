//! The searches with quick votes, and the canaries of their rules. A round that loses goes on with two rounds, so both ways meet.

use super::rules::assert_needed;
use super::searches::*;
use super::setup::Fault::{LostDisk, Restart};
use super::setup::Operation::Add;
use super::setup::Step::{Run, RunAhead};
use super::setup::{Rule, Setup, at};

const fn quick(setup: Setup) -> Setup {
    Setup { has_quick_votes: true, ..setup }
}

/// No other node hears of the coordinator's great ballot before its disk is lost.
const LOST_COORDINATOR: Setup = quick(Setup { faults: &[(1, LostDisk)], prefix: &[RunAhead(1)], ..TWO_ADDS });
/// Two of five have missed a write, and one of them coordinates the next.
const FIVE: Setup = quick(Setup {
    owners: &[&[0, 1, 2, 3, 4]],
    requests: &[at(0, Add(1)), at(3, Add(10))],
    prefix: &[Run(0, &[0, 1, 2]), RunAhead(3)],
    ..TWO_ADDS
});

#[test]
fn two_writers_a_reader_and_a_repeat() {
    for setup in [TWO_ADDS, TWO_BUYERS, READER, REPEAT, SLOW_DISK] {
        assert_sound(quick(setup), 100);
    }
}

#[test]
fn restarts_lost_disks_a_purge_and_a_change() {
    for setup in [RESTART, FORGETTING, LOST_COORDINATOR, PURGE, CHANGE] {
        assert_sound(quick(setup), 500);
    }
}

#[test]
#[ignore = "long: ./check full runs it"]
fn retries_head_starts_and_several_faults() {
    let three = const { &[at(0, Add(1)), at(1, Add(10)), at(2, Add(100))] };
    let during_a_change = const { &[at(0, Add(1)), at(3, Add(10))] };
    for setup in [
        Setup { retries: 1, copies: 1, ..TWO_ADDS },
        Setup { requests: three, ..TWO_ADDS },
        Setup { prefix: &[], requests: &HEAD_STARTS.requests[..3], ..HEAD_STARTS },
        Setup { faults: &[(1, LostDisk), (2, Restart)], ..LOST_COORDINATOR },
        Setup { requests: during_a_change, cut: &[(0, 2), (3, 0)], ..CHANGE },
        DEPENDENT_WRITE,
        LOST_DISK,
        FIVE,
    ] {
        assert_sound(quick(setup), 100);
    }
}

#[test]
fn rules_15_to_19_are_needed() {
    assert_needed(Rule::QuickNeedsThreeOwners, FIVE);
    assert_needed(Rule::OwnPromiseIsFirst, quick(TWO_ADDS));
    assert_needed(Rule::BaseIsCompared, quick(TWO_ADDS));
    assert_needed(Rule::RefusalIsFinal, quick(PURGE));
    assert_needed(Rule::OwnVoteIsSecond, quick(TWO_ADDS));
    assert_needed(Rule::TicketIsChecked, LOST_COORDINATOR);
}
