//! The searches in which a coordinator yields a write to the first home replica, although its own version may still be decided.

use super::rules::assert_needed;
use super::searches::assert_sound;
use super::setup::Kind::Guest;
use super::setup::Operation::{Add, Put, Swap};
use super::setup::Step::Run;
use super::setup::{Rule, Setup, THREE_NODES, at};

/// A version keeps no receipt, so the serial number alone must keep the guest from counting twice.
const GUEST_ADDS: Setup =
    Setup { requests: &[at(1, Add(1)).being(Guest), at(0, Add(10))], receipts: Some(0), ..THREE_NODES };
/// The guest's condition may hold in its own version, and fail at the first home replica.
const GUEST_BUYS: Setup =
    Setup { requests: &[at(1, Swap(None, 1)).being(Guest), at(0, Swap(None, 2))], ..THREE_NODES };
/// The first home replica has a ballot that is older than that of the guest.
const AFTER_A_HEAD_START: Setup = Setup {
    requests: &[at(0, Put(1)), at(1, Add(10)).being(Guest), at(0, Add(100))],
    prefix: &[Run(0, &[0, 2])],
    has_head_starts: true,
    ..THREE_NODES
};

#[test]
fn a_yielded_write_counts_once() {
    for setup in [GUEST_ADDS, GUEST_BUYS, AFTER_A_HEAD_START] {
        for has_quick_votes in [false, true] {
            assert_sound(Setup { has_quick_votes, ..setup }, 100);
        }
    }
}

#[test]
fn rule_21_is_needed() {
    assert_needed(Rule::YieldNamesVersion, GUEST_ADDS);
}
