//! Each rule of `src/ring/transition/mod.rs` is needed: without it, the search finds the failure that it prevents.
//!
//! Rule 14 is about votes on cluster maps, which this model does not know. `src/ring/transition/tests.rs` tests it.

use quoral::effort::ci_effort;

use super::setup::{Canary, Pace, Setup};
use super::world::Flaw;
use super::{ONE_CHANGE, ONE_OWNER_AND_A_DELETE, STRICT, THERE_AND_BACK, assert_sound, explore};

/// The search finds this flaw if the rule is left out, and none if it is kept.
fn assert_needed(canary: Canary, setup: Setup, flaw: Flaw) {
    // This search takes far longer than the other, which ends at the first flaw.
    if ci_effort(false, true) {
        assert_sound(setup, 100);
    }
    assert_found(canary, setup, flaw);
}

/// The search finds this flaw if the rule is left out.
fn assert_found(canary: Canary, setup: Setup, flaw: Flaw) {
    let found = explore(&Setup { canary, ..setup });
    println!("{canary:?}: {} states, {:?}", found.states, found.flaw);
    assert_eq!(found.flaw.map(|(flaw, _)| flaw), Some(flaw), "{canary:?} in {setup:?}");
}

#[test]
fn rule_1_replicas_serve_only_requests_of_their_own_epoch() {
    assert_found(Canary::AnyEpoch, ONE_CHANGE, Flaw::Older);
}

#[test]
fn rule_2_the_epoch_is_checked_when_a_write_is_stored() {
    assert_found(Canary::CheckedOnArrival, ONE_CHANGE, Flaw::Older);
}

#[test]
fn rule_3_acknowledgements_under_an_older_map_do_not_count() {
    let setup = Setup { sleepers: &[], ..THERE_AND_BACK };
    assert_needed(Canary::OldAcksCount, setup, Flaw::Older);
}

#[test]
fn rule_4_requests_in_the_joint_phase_need_a_quorum_in_both_lists() {
    assert_found(Canary::NewListOnly, ONE_CHANGE, Flaw::Older);
    assert_found(Canary::OldListOnly, ONE_CHANGE, Flaw::Older);
}

#[test]
fn rule_4_a_get_returns_only_what_enough_owners_hold() {
    let setup = Setup { suspicions: 1, gets: 1, sleepers: &[], pace: Pace::AtOnce, ..STRICT };
    assert_found(Canary::FewHolders, setup, Flaw::Older);
}

#[test]
fn rule_5_a_new_owner_compares_with_enough_old_ones() {
    assert_found(Canary::OneSource, ONE_CHANGE, Flaw::Older);
}

#[test]
fn rule_5_a_new_owner_compares_again_in_each_joint_phase() {
    let setup = Setup { puts: 1, deletes: false, backs: 1, ..ONE_OWNER_AND_A_DELETE };
    assert_needed(Canary::OldComparisons, setup, Flaw::Older);
}

#[test]
fn rule_6_the_old_owners_retire_when_the_new_ones_are_synced() {
    assert_found(Canary::RetiresEarly, ONE_CHANGE, Flaw::Older);
}

/// Clients ask for more acknowledgements than usual, and one new owner is dead in the joint phase.
#[test]
fn rule_7_an_owner_that_is_not_synced_answers_no_gets() {
    let quorums = &[(2, 2, 1); 2];
    let setup = Setup {
        quorums,
        w: Some(2),
        r: Some(1),
        suspicions: 2,
        sleepers: &[2],
        pace: Pace::AtOnce,
        ..ONE_CHANGE
    };
    assert_needed(Canary::UnsyncedAnswers, setup, Flaw::Older);
}

/// An owner is down in the joint phase. When it is back, another owner may be down, so it compares with only one.
#[test]
#[ignore = "long: ./check full runs it"]
fn rule_7_one_complete_owner_is_enough_to_catch_up() {
    let setup = Setup {
        nodes: 4,
        owners: &[&[0, 1, 2], &[1, 2, 3]],
        quorums: &[(3, 2, 2); 2],
        suspicions: 3,
        sleepers: &[0],
        pace: Pace::AtOnce,
        ..ONE_CHANGE
    };
    assert_sound(setup, 37_000);
}

#[test]
fn rule_8_a_node_that_was_no_owner_for_a_while_does_not_use_its_old_copy() {
    let owners: &[&[u16]] = &[&[0], &[1], &[0]];
    let quorums = &[(1, 1, 1); 3];
    let setup = Setup { owners, quorums, sleepers: &[0], pace: Pace::AtOnce, ..ONE_OWNER_AND_A_DELETE };
    assert_needed(Canary::OldCopyUsed, setup, Flaw::Revived);
}

#[test]
fn rule_9_nodes_that_copy_must_agree_to_a_purge() {
    assert_needed(Canary::CopyingNotAsked, ONE_OWNER_AND_A_DELETE, Flaw::Revived);
}

#[test]
fn rule_10_an_answer_to_a_request_of_an_earlier_epoch_is_not_stored() {
    let setup = Setup { backs: 1, sleepers: &[], ..ONE_OWNER_AND_A_DELETE };
    assert_needed(Canary::LateAnswers, setup, Flaw::Revived);
}

/// A coordinator sleeps through the change, and then makes a sloppy write.
#[test]
fn rule_11_a_hint_goes_to_whoever_owns_the_key_now() {
    let setup = Setup {
        owners: &[&[0, 1], &[2]],
        quorums: &[(2, 2, 2), (1, 1, 1)],
        sloppy: true,
        suspicions: 2,
        sleepers: &[0],
        pace: Pace::AtOnce,
        ..ONE_CHANGE
    };
    assert_needed(Canary::HintsForOneNode, setup, Flaw::Older);
}

/// An owner sleeps through the change with the only copy of a write that needed one acknowledgement.
#[test]
fn rule_12_a_former_owner_hands_on_what_is_young() {
    let setup = Setup { w: Some(1), suspicions: 1, sleepers: &[0], pace: Pace::AtOnce, ..STRICT };
    assert_needed(Canary::NothingHandedOn, setup, Flaw::Lost);
}

#[test]
fn rule_12_a_former_owner_does_not_hand_on_what_is_old() {
    assert_found(Canary::OldHandedOn, ONE_OWNER_AND_A_DELETE, Flaw::Revived);
}

#[test]
fn rule_13_a_new_owner_does_not_say_that_a_request_is_new() {
    let setup = Setup { retries: true, puts: 2, sleepers: &[], pace: Pace::AtOnce, ..STRICT };
    assert_needed(Canary::NewOwnersSayNew, setup, Flaw::AppliedAgain);
}

#[test]
fn rule_15_a_node_that_lost_its_disk_waits_for_a_newer_map() {
    let setup = Setup { losses: 1, sleepers: &[0], pace: Pace::AtOnce, ..ONE_CHANGE };
    assert_needed(Canary::LostDiskTakesPart, setup, Flaw::Older);
}

/// The owners do not change here. A write is acknowledged by three of five replicas, and one of them loses its disk
/// before the last one has acknowledged.
#[test]
fn rule_15_a_refill_ends_after_all_requests_that_count_on_the_lost_disk() {
    let setup = Setup {
        nodes: 5,
        owners: &[&[0, 1, 2, 3, 4]],
        quorums: &[(5, 3, 3)],
        losses: 1,
        suspicions: 1,
        sleepers: &[],
        pace: Pace::AtOnce,
        ..ONE_CHANGE
    };
    assert_found(Canary::RefilledTooEarly, setup, Flaw::Older);
}

/// A new owner gets a value by a hint, while the old owners know nothing of it and purge the tombstone.
#[test]
#[ignore = "long: ./check full runs it"]
fn rule_16_new_owners_join_when_they_have_copied_the_data() {
    let setup = Setup {
        owners: &[&[0, 1], &[0, 2]],
        quorums: &[(2, 1, 2); 2],
        sloppy: true,
        suspicions: 1,
        puts: 2,
        deletes: true,
        sleepers: &[0, 1],
        pace: Pace::OneStep,
        ..ONE_CHANGE
    };
    assert_needed(Canary::JoinsEarly, setup, Flaw::Revived);
}
