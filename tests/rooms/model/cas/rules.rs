//! The canaries: each rule of `src/quorum/cas/mod.rs` is left out of a search that finds nothing with all rules.

use quoral::effort::ci_effort;

use super::cluster::explore;
use super::searches::*;
use super::setup::{Rule, Setup};

pub fn assert_needed(rule: Rule, setup: Setup) {
    let found = explore(Setup { without: Some(rule), ..setup });
    let steps =
        found.flaw.unwrap_or_else(|| panic!("all {} states are right without {rule:?}", found.states));
    println!("without {rule:?}, state {} has a wrong answer: {steps:?}", found.states);
}

#[test]
fn rule_1_nothing_below_a_promise_or_a_version_is_accepted() {
    assert_needed(Rule::PromiseIsKept, TWO_ADDS);
    assert_needed(Rule::VersionIsKept, TWO_ADDS);
    assert_needed(Rule::PromiseWaitsForWrite, SLOW_DISK);
}

#[test]
fn rule_2_the_mark_stands_for_forgotten_promises() {
    assert_needed(Rule::BoundIsStored, RESTART);
    assert_needed(Rule::MarkRises, FORGETTING);
}

#[test]
fn rule_3_only_what_is_decided_is_told() {
    assert_needed(Rule::GetTellsDecided, READER);
    assert_needed(Rule::CoordinatorTellsDecided, READER);
}

#[test]
fn rule_4_a_sent_write_fails_only_after_a_newer_version() {
    assert_needed(Rule::SentIsRemembered, DEPENDENT_WRITE);
}

#[test]
fn rule_5_a_version_carries_receipts() {
    assert_needed(Rule::Receipts, REPEAT);
    assert_needed(Rule::DroppedIdsAreRefused, REPEAT);
    assert_needed(Rule::RepeatsArePinned, LATE_FIRST_ATTEMPT);
}

#[test]
fn rule_6_a_copy_is_no_vote() {
    assert_needed(Rule::CopyIsNoVote, TWO_BUYERS);
}

#[test]
fn rule_7_a_lost_disk_is_fenced_and_refilled() {
    assert_needed(Rule::RefillCopies, LOST_DISK);
    if ci_effort(false, true) {
        assert_needed(Rule::RefillFences, LOST_DISK);
        assert_needed(Rule::FenceHasTwoSteps, LOST_DISK);
    }
}

#[test]
fn rule_8_a_purge_needs_all_replicas_a_fence_and_a_decision() {
    assert_needed(Rule::PurgeNeedsAll, PURGE);
    assert_needed(Rule::PurgeRaisesMarks, PURGE);
    assert_needed(Rule::PurgeEndsAllRounds, PURGE);
    assert_needed(Rule::PurgeNeedsDecision, OUTBID_TOMBSTONE);
}

#[test]
fn rule_9_a_replica_serves_only_its_own_epoch() {
    assert_needed(Rule::OwnEpochOnly, CHANGE);
}

#[test]
fn rule_10_the_epoch_is_the_first_part_of_a_ballot() {
    assert_needed(Rule::EpochIsFirst, UNFINISHED_WRITE);
}

#[test]
fn rule_11_a_change_needs_both_lists_and_present_votes() {
    assert_needed(Rule::BothLists, CHANGE);
    assert_needed(Rule::PresentVotesOnly, FIVE_TO_THREE);
}

/// The old owners retire only when a majority of the new ones is synced, so each later majority has a complete copy among it.
#[test]
fn rule_11_silences_incomplete_owners_only_as_a_precaution() {
    assert_sound(Setup { without: Some(Rule::IncompleteIsSilent), ..CHANGE }, 2_000);
}

#[test]
fn rule_12_expiry_is_decided() {
    assert_needed(Rule::ExpiryIsDecided, EXPIRY);
}

#[test]
fn rule_13_a_head_start_is_the_successor_and_serves_only_writes() {
    assert_needed(Rule::HeadStartOnlyWrites, HEAD_STARTS);
    assert_needed(Rule::HeadStartIsSuccessor, HEAD_STARTS);
}
