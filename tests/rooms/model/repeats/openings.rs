//! Dangerous states, each with the rules that make it harmless. Without one of these rules the search finds a history that is not
//! linearizable. With all of them, the same search finds nothing.

use quoral::canary::Canary;
use quoral::effort::effort;

use super::cluster::Clock::{Ahead, Behind};
use super::cluster::Step::{
    self, Begin, BeginGet, Crash, Deliver, DeliverGet, Get, Join, Jump, LoseDisk, Patience, Refill, Retire,
    Rival, Sync,
};
use super::history::Write::W;
use super::runs::{assert_caught, assert_needed, assert_sound, assert_sound_walks};
use super::setup::{A, AB, AC, B, BC, C, D, PLAIN, Progress, Rule, Setup};

/// Searches `depth` steps after the opening: with all rules, with each canary, and without each of these rules.
/// Random walks begin there too, with one more attempt, one more rescue, and faults of each kind.
pub fn check(setup: Setup, opening: &[&[Step]], depth: usize, canaries: &[Canary], rules: &[Rule]) {
    let setup = Setup { opening: opening.concat().leak(), ..setup };
    assert_sound(setup, effort(depth, depth + 2), 10);
    let faults = Setup { crashes: 2, lost_disks: 1, changes_owners: true, has_deadlines: true, ..setup };
    let busy = Setup {
        attempts: setup.attempts + 1,
        rescues: setup.rescues + 1,
        timers: 3,
        has_ties: true,
        ..faults
    };
    assert_sound_walks(busy, effort(10, 500));
    for canary in canaries {
        assert_caught(*canary, setup, depth);
    }
    for rule in rules {
        assert_needed(*rule, setup, depth);
    }
}

const ONCE: Setup = Setup { attempts: 1, ..PLAIN };

/// `B` has stored the first attempt with stamp 2. `A` has not yet stored its own copy.
pub const STORED_ONCE: &[Step] = &[Begin(W, A, Behind), Deliver(0, B)];

/// After [`STORED_ONCE`], a second attempt has the firm consents of `A` and `C` to stamp 6. No replica has stored that yet.
pub const OVERRULED: &[Step] = &[Begin(W, A, Behind), Patience(1), Deliver(1, C), Deliver(1, C)];

#[test]
fn f16_a_slow_clock_does_not_lose_against_an_earlier_write() {
    let setup = Setup { earlier_write: AC, ..ONCE };
    let begun: &[Step] = &[Begin(W, B, Behind)];
    check(setup, &[begun], 3, &[Canary::SupersededIgnored], &[]);
    check(setup, &[begun], 4, &[Canary::OfferOfMinority], &[]);
    let refused: &[Step] = &[Deliver(0, A)];
    check(setup, &[begun, refused], 5, &[Canary::FirmOfferTooLow], &[]);
}

/// `B` and `D` are a majority of the new owners, and neither has the earlier write.
#[test]
fn new_owners_alone_do_not_agree_on_a_stamp() {
    let setup = Setup { earlier_write: AC, changes_owners: true, ..ONCE };
    let opening = [Join, Begin(W, D, Behind), Deliver(0, A), Deliver(0, B)];
    check(setup, &[&opening], 3, &[Canary::OfferToNewOwnersOnly], &[]);
}

/// `W` has ended on `A` and `B`, or a get has returned it. Then `X` has replaced it.
#[test]
fn a_repeat_does_not_replace_a_later_write() {
    let ended = [Deliver(0, A), Rival(AC, 3, 0), Begin(W, A, Behind)];
    check(PLAIN, &[STORED_ONCE, &ended], 3, &[Canary::QuickOfferTwice], &[]);
    let overtaken = [Begin(W, A, Behind), Deliver(0, A), Rival(AC, 5, 0), Deliver(1, C)];
    check(PLAIN, &[STORED_ONCE, &overtaken], 3, &[Canary::FirmOfferAfterCount], &[]);
    let seen = [Get(AB), Begin(W, A, Behind), Rival(AC, 5, 0), Deliver(1, C)];
    check(PLAIN, &[STORED_ONCE, &seen], 3, &[], &[Rule::CopiesAreCounted]);
}

#[test]
fn a_stamp_below_a_firm_consent_is_not_counted() {
    check(PLAIN, &[STORED_ONCE, OVERRULED], 4, &[Canary::OverruledCounted], &[]);
    check(PLAIN, &[STORED_ONCE, OVERRULED, &[Get(AB)]], 4, &[Canary::OverruledShown], &[]);
}

/// The second attempt has drawn a firm stamp. The first one has a greater quick stamp, which `C` has stored.
#[test]
fn a_firm_offer_does_not_pass_below_a_quick_one() {
    let setup = Setup { earlier_write: AC, ..PLAIN };
    let drawn = [Begin(W, B, Behind), Deliver(0, C), Patience(0)];
    let passed = [Begin(W, A, Ahead), Deliver(1, C), Deliver(0, A), Deliver(0, A)];
    check(setup, &[&drawn, &passed], 4, &[Canary::FirmOfferBelowOther], &[]);
}

/// A third attempt hears of stamp 2 from `B`, while the firm offer of the second one is on its way to `C`.
#[test]
fn a_repeat_waits_until_a_majority_has_counted_its_stamp() {
    let setup = Setup { attempts: 3, ..PLAIN };
    let firm = [Begin(W, A, Behind), Patience(1), Deliver(1, C), Rival(AC, 3, 0)];
    let repeat = [Begin(W, B, Behind), Deliver(2, C), Deliver(1, C)];
    check(setup, &[STORED_ONCE, &firm, &repeat], 4, &[Canary::RepeatUncounted], &[]);
}

/// `A` hides stamp 2, because of a firm offer that `B` refuses. The withdrawal lets a get see it. Then a third attempt begins.
#[test]
fn a_withdrawal_counts_the_version_that_it_uncovers() {
    let setup = Setup { attempts: 3, ..PLAIN };
    let hidden = [Begin(W, A, Behind), Patience(1), Deliver(1, C), Get(AB)];
    let withdrawn = [Deliver(1, B), Deliver(1, B), Step::Deadline(1), Get(AB), Rival(AB, 3, 0)];
    let third = [Begin(W, A, Behind), Deliver(2, C)];
    let setup = Setup { has_deadlines: true, ..setup };
    check(setup, &[STORED_ONCE, &hidden, &withdrawn, &third], 3, &[Canary::WithdrawalUncounted], &[]);
}

/// `A` hides stamp 2. In the first case `C` has consented to stamp 6 too. In the second, `B` and `C` have counted stamp 2.
#[test]
fn a_replica_withdraws_a_consent_by_itself_only_after_a_get() {
    check(PLAIN, &[STORED_ONCE, OVERRULED, &[Get(AB)]], 5, &[], &[Rule::OnlyAGetEndsConsents]);
    let hidden = [Begin(W, A, Behind), Patience(1), Deliver(1, C), Get(AB)];
    check(PLAIN, &[STORED_ONCE, &hidden, &[Get(BC), Step::Unhide(A), Get(AC)]], 4, &[], &[]);
}

#[test]
fn a_crash_does_not_undo_a_consent() {
    let setup = Setup { crashes: 1, jumps: 2, ..PLAIN };
    // `A` has forgotten its quick consent to stamp 6, which `B` stores.
    let quick = [Jump(A), Jump(A), Begin(W, A, Behind), Crash(A), Deliver(0, B)];
    let lower = [Begin(W, C, Behind), Deliver(1, A)];
    check(setup, &[&quick, &lower], 3, &[Canary::QuickOfferAfterRestart], &[]);
    check(setup, &[STORED_ONCE, OVERRULED, &[Crash(A)]], 4, &[], &[Rule::FirmConsentsAreDurable]);
}

/// `A` has consented to stamp 8, and has crashed. The second attempt draws a firm stamp below 8, before `C` gets the first offer.
#[test]
fn a_firm_offer_does_not_pass_below_a_forgotten_consent() {
    let setup = Setup { earlier_write: AC, crashes: 1, jumps: 1, ..PLAIN };
    let forgotten = [Jump(A), Begin(W, A, Behind), Crash(A)];
    let lower =
        [Begin(W, B, Behind), Deliver(1, C), Patience(1), Deliver(0, C), Deliver(1, A), Deliver(1, A)];
    check(setup, &[&forgotten, &lower], 4, &[Canary::FirmOfferBelowBound], &[]);
}

/// In the joint phase an offer brings no version. So `B` consents to stamp 6 only in its memory, and crashes.
#[test]
fn the_bound_of_the_clock_covers_the_consents_to_other_coordinators() {
    let setup = Setup { changes_owners: true, crashes: 1, jumps: 2, ..PLAIN };
    let forgotten = [Join, Jump(A), Jump(A), Begin(W, A, Behind), Deliver(0, B), Crash(B)];
    let lower =
        [Begin(W, C, Behind), Deliver(1, B), Deliver(1, D), Patience(1), Deliver(1, B), Deliver(1, D)];
    let stored = [Deliver(1, B), Deliver(1, D), Get(BC.with(D))];
    check(setup, &[&forgotten, &lower, &stored], 3, &[], &[Rule::ClockFollowsConsents]);
}

const LOST_DISK: Setup = Setup { lost_disks: 1, ..PLAIN };

/// `W` has ended on `A` and `B`, and only `A` still knows that.
#[test]
fn a_replica_without_its_disk_is_not_trusted() {
    let opening = [Deliver(0, A), LoseDisk(B), Rival(AC, 3, 0), Begin(W, C, Behind)];
    check(LOST_DISK, &[STORED_ONCE, &opening], 3, &[Canary::NewcomerBelieved], &[]);
}

#[test]
fn a_refill_brings_back_a_firm_consent() {
    let refilled = [LoseDisk(A), Refill(A, B), Refill(A, C)];
    check(LOST_DISK, &[STORED_ONCE, OVERRULED, &refilled], 4, &[], &[Rule::RefillCopiesConsents]);
}

/// The put of `A` counts an acknowledgement of the lost disk. It gets its second one from `A` or from `C`.
#[test]
fn a_refill_waits_for_all_open_puts_before_it_compares_with_any_replica() {
    let rules = [Rule::RefillAwaitsPuts, Rule::RefillAwaitsAllReplicasFirst];
    check(Setup { attempts: 1, ..LOST_DISK }, &[STORED_ONCE, &[LoseDisk(B)]], 4, &[], &rules);
}

/// `B` has firmly consented to stamp 4, and loses its disk. Then the first attempt finds its majority for stamp 2.
#[test]
fn a_put_does_not_count_on_a_replica_that_has_come_back_empty() {
    let rivals =
        [Begin(W, A, Behind), Begin(W, B, Behind), Deliver(0, B), Deliver(1, A), Patience(1), Deliver(1, A)];
    let lost = [LoseDisk(B), Deliver(0, C)];
    check(LOST_DISK, &[&rivals, &lost], 4, &[], &[Rule::PutKeepsItsConnections]);
}

/// The slow get has found stamp 2 on `B`, and writes it back to `C`. Before that arrives, one of the two loses its disk.
#[test]
fn a_get_does_not_outlast_the_disk_of_a_replica() {
    let setup = Setup { has_slow_get: true, ..LOST_DISK };
    let found = [BeginGet(B), DeliverGet(0), DeliverGet(0)];
    let rules = [Rule::GetEndsWithLostDisk];
    let holder_lost = [Crash(A), LoseDisk(B), Refill(B, A), Refill(B, C)];
    check(Setup { attempts: 1, crashes: 1, ..setup }, &[STORED_ONCE, &found, &holder_lost], 2, &[], &rules);
    check(setup, &[STORED_ONCE, &found, OVERRULED, &[LoseDisk(C)]], 4, &[], &rules);
}

/// `C` has stored stamp 6 and retires. Of the new owners, only `A` has consented to that stamp.
#[test]
fn new_owners_take_over_a_firm_consent() {
    let setup = Setup { changes_owners: true, ..PLAIN };
    let moved = [Deliver(1, C), Join, Sync(B, AB), Sync(D, AB), Retire];
    check(setup, &[STORED_ONCE, OVERRULED, &moved], 4, &[], &[Rule::NewOwnerCopiesConsents]);
}

/// Two attempts have drawn the same firm stamp, 6. `A` and `B` have consented to that of `A`, and so refuse that of `B`.
#[test]
fn a_withdrawal_leaves_the_consents_of_another_attempt_with_the_same_stamp() {
    let setup = Setup { attempts: 3, has_late_votes: true, ..PLAIN };
    let stored = [Begin(W, A, Behind), Deliver(0, A), Deliver(0, C)];
    let begun = [Begin(W, A, Behind), Deliver(1, A), Begin(W, B, Behind), Deliver(2, B)];
    let drawn = [Deliver(2, A), Deliver(1, B), Patience(2)];
    let voted = [Deliver(1, A), Deliver(1, B), Deliver(2, B), Deliver(2, A), Deliver(1, B)];
    check(setup, &[&stored, &begun, &drawn, &voted], 4, &[], &[]);

    // The put of `B` ends before it hears the refusal of `A`, so it sends `A` a withdrawal.
    let agreed = [Deliver(1, A), Deliver(1, B)];
    let withdrawn = [Step::Deadline(2), Deliver(2, A), Deliver(2, A), Get(AC), Rival(AC, 3, 0)];
    let setup = Setup { has_deadlines: true, ..setup };
    check(setup, &[&stored, &begun, &drawn, &agreed, &withdrawn], 3, &[Canary::WithdrawalOfOther], &[]);
}

/// `X` has the same stamp as `W`, and loses against it. The repeat reads from the two replicas that hold `X`.
#[test]
fn a_repeat_does_not_take_an_equal_stamp_for_a_later_one() {
    let setup = Setup { has_ties: true, ..PLAIN };
    let opening = [Begin(W, C, Behind), Rival(AC, 2, 0), Deliver(1, B), Deliver(1, B)];
    check(setup, &[STORED_ONCE, &opening], 3, &[], &[Rule::RepeatDoubtsEqualStamp]);
}

/// `A` has stored stamp 6, and its put dies. `C` hides stamp 2, and so does `B` when a repeat has asked it to count stamp 6.
#[test]
fn a_repeat_can_end_although_a_majority_hides_a_lower_version() {
    let opening = [STORED_ONCE, OVERRULED, &[Deliver(1, A)]].concat().leak();
    let setup = Setup { opening, progress: Some(Progress::AfterDeaths), ..PLAIN };
    assert_sound(setup, effort(2, 5), 10);
    assert_needed(Rule::RepeatReadsHidden, setup, 2);
}
