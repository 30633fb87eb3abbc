//! The states in which a majority hides a version, and the rules that end them without harm (`src/quorum/rescue.rs`).

use quoral::canary::Canary;
use quoral::effort::effort;

use super::cluster::Clock::Behind;
use super::cluster::Flaw;
use super::cluster::Step::{
    self, Begin, Break, Copy, Crash, Deliver, Get, Hear, Join, Patience, Rescue, Retire, Rival, Sync,
};
use super::history::Write::W;
use super::openings::{OVERRULED, STORED_ONCE, check};
use super::runs::{assert_caught_as, assert_needed, assert_sound, assert_sound_walks};
use super::setup::{A, AB, AC, B, BC, C, D, Group, PLAIN, Progress, Rule, Setup};

const RESCUES: Setup = Setup { rescues: 2, ..PLAIN };
const MOVES: Setup = Setup { changes_owners: true, ..RESCUES };

/// After [`STORED_ONCE`] and [`OVERRULED`], `A` and `C` hide stamp 2.
const HIDDEN: &[Step] = &[Copy(A, 0), Copy(C, 0)];

/// After [`STORED_ONCE`], only `A` has consented to stamp 6. It hides stamp 2, which a get of `B` and `C` has returned.
const OUTVOTED: &[Step] = &[Begin(W, A, Behind), Patience(1), Deliver(1, C), Copy(A, 0), Get(BC)];

/// `D` replaces `C`. `B` and `D` take over the consents of `A`.
const MOVED: &[Step] = &[Join, Sync(B, AB), Sync(D, AB), Retire];

fn after(opening: &[&[Step]], setup: Setup) -> Setup {
    Setup { opening: opening.concat().leak(), ..setup }
}

fn with_progress(setup: Setup) -> Setup {
    Setup { progress: Some(Progress::OfGets), ..setup }
}

/// The coordinator of the second attempt still runs, and the offers of all three can fail and be withdrawn.
#[test]
fn a_rescued_write_takes_effect_once() {
    let blocked = [STORED_ONCE, OVERRULED, HIDDEN];
    let setup = Setup { has_deadlines: true, ..RESCUES };
    check(setup, &blocked, 3, &[], &[]);
    let offered: &[Step] =
        &[Rescue(A, Behind), Deliver(2, B), Deliver(2, C), Rescue(C, Behind), Deliver(3, A)];
    check(setup, &[&blocked.concat(), offered], 3, &[], &[]);
    let busy = Setup { rescues: 3, timers: 3, breaks: 1, crashes: 1, ..setup };
    assert_sound_walks(after(&blocked, Setup { has_slow_get: true, ..busy }), effort(100, 5_000));

    // The same state, but each vote takes time, also the coordinator's own.
    let stored = [Begin(W, A, Behind), Deliver(0, A), Deliver(0, B)];
    let overruled =
        [Begin(W, A, Behind), Deliver(1, A), Patience(1), Deliver(1, C), Deliver(1, A), Deliver(1, C)];
    let slow = Setup { has_late_votes: true, rival_attempts: 2, ..busy };
    assert_sound_walks(after(&[&stored, &overruled, HIDDEN], slow), effort(100, 5_000));
}

#[test]
fn a_rescued_write_takes_effect_once_with_new_owners_and_a_lost_disk() {
    let setup = Setup { lost_disks: 1, has_deadlines: true, ..MOVES };
    for opening in [[STORED_ONCE, OVERRULED, HIDDEN], [STORED_ONCE, OUTVOTED, &[]]] {
        let setup = after(&opening, setup);
        assert_sound(setup, effort(3, 5), 100);
        assert_sound_walks(
            Setup { rescues: 4, timers: 3, has_ties: true, breaks: 1, ..setup },
            effort(150, 5_000),
        );
    }
}

/// `X` has ended on `B` and `C`, and the client of `W` has given up. `A` still hides stamp 2.
#[test]
fn a_rescue_does_not_replace_a_write_that_has_won() {
    let replaced = [Crash(A), Rival(BC, 3, 0), Rescue(A, Behind)];
    let setup = after(&[STORED_ONCE, OVERRULED, HIDDEN, &replaced], Setup { crashes: 1, ..RESCUES });
    assert_sound(setup, effort(4, 6), 100);
    assert_caught_as(Flaw::Revived, Canary::RescueOfReplaced, setup, 4);
}

/// `A` and `D` hide stamp 2 and have counted nothing, but `C` had shown it to a get. The connection to `B`, which would object, breaks.
#[test]
fn a_rescue_takes_no_new_stamp_on_the_word_of_a_new_owner() {
    let polled = [Rescue(A, Behind), Break(2, B), Hear(2, 0), Deliver(2, D)];
    let setup = Setup { breaks: 1, rescues: 1, ..MOVES };
    check(setup, &[STORED_ONCE, OUTVOTED, MOVED, &polled], 4, &[], &[Rule::RescueTrustsNoNewcomer]);
}

/// `C` has stored stamp 6. `D` has counted stamp 2 before it took over the consent to stamp 6.
#[test]
fn a_rescue_keeps_no_stamp_on_the_word_of_a_new_owner() {
    let counted = [Deliver(1, C), Join, Copy(D, 0), Sync(B, AB), Sync(D, AB), Retire, Rescue(B, Behind)];
    let setup = after(&[STORED_ONCE, OVERRULED, &counted], MOVES);
    assert_sound(setup, effort(3, 5), 100);
    assert_caught_as(Flaw::WithdrawnThoughStored, Canary::NewcomerBelieved, setup, 3);
}

#[test]
fn gets_work_again_when_all_replicas_answer() {
    let setup = with_progress(Setup { crashes: 1, has_deadlines: true, ..RESCUES });
    assert_sound(after(&[&[Begin(W, A, Behind)]], setup), effort(3, 6), 100);
    let overruled = after(&[STORED_ONCE, OVERRULED], setup);
    assert_sound(overruled, effort(3, 5), 100);
    assert_needed(Rule::HiddenIsRescued, overruled, 2);
    assert_needed(Rule::NewestIsSpread, overruled, 3);
    let busy = Setup { attempts: 3, timers: 3, has_ties: true, breaks: 2, ..setup };
    assert_sound_walks(after(&[STORED_ONCE, OVERRULED], busy), effort(100, 3_000));
    assert_sound_walks(Setup { replicas: 5, ..busy }, effort(50, 3_000));
}

/// Half of the replicas have counted stamp 2, and the others have consented to a greater one.
#[test]
fn gets_work_again_with_an_even_number_of_replicas() {
    let setup = with_progress(Setup { replicas: 2, ..RESCUES });
    assert_sound(after(&[&[Begin(W, A, Behind)]], setup), effort(6, 9), 100);
    assert_needed(Rule::FinalStampIsUncovered, after(&[&[Begin(W, A, Behind)]], setup), 6);
    let busy = Setup { replicas: 4, attempts: 3, timers: 3, crashes: 1, lost_disks: 1, ..setup };
    assert_sound_walks(busy, effort(50, 3_000));
}

/// `A` and `B` have counted stamp 2. Then they and `D` take over the consent that only `C` has given.
#[test]
fn gets_work_again_when_new_owners_have_spread_the_consent_of_a_minority() {
    let consented = [Begin(W, C, Behind), Deliver(1, A), Patience(1), Deliver(0, A)];
    let moved = [Join, Sync(A, AC), Sync(B, BC), Sync(D, AC), Retire];
    let setup = after(&[STORED_ONCE, &consented, &moved], with_progress(MOVES));
    assert_sound(setup, effort(2, 4), 10);
    assert_needed(Rule::FinalStampIsUncovered, setup, 1);
}

/// The search excuses the states in which the replicas that remember the write disagree (`progress.rs`).
#[test]
fn gets_work_again_with_new_owners_a_lost_disk_or_a_dead_replica_if_the_others_agree() {
    let setup = with_progress(Setup { lost_disks: 1, ..MOVES });
    for opening in [[STORED_ONCE, OVERRULED], [STORED_ONCE, OUTVOTED]] {
        assert_sound(after(&opening, setup), effort(2, 4), 50);
        let busy = Setup { attempts: 3, timers: 3, crashes: 1, has_deadlines: true, ..setup };
        assert_sound_walks(after(&opening, busy), effort(100, 3_000));
    }
    let dead = with_progress(Setup { dead: Group::of(C), attempts: 3, timers: 3, crashes: 1, ..RESCUES });
    assert_sound_walks(dead, effort(50, 2_000));
}
