//! The searches from the beginning, and the random walks.

use quoral::effort::effort;

use super::cluster::Clock::Behind;
use super::cluster::Step::Begin;
use super::history::Write::W;
use super::runs::{assert_sound, assert_sound_walks};
use super::setup::{A, AC, C, Group, PLAIN, Progress, Setup};

/// Without an earlier write all replicas are alike, so the first attempt may as well begin on `A`.
const BEGUN: Setup = Setup { opening: &[Begin(W, A, Behind)], ..PLAIN };

/// Three attempts and two rescues, with equal stamps and a clock that jumps.
const BUSY: Setup = Setup { attempts: 3, rescues: 2, timers: 3, has_ties: true, jumps: 1, ..PLAIN };

/// Everything takes time, and can fail.
const SLOW: Setup = Setup {
    earlier_write: AC,
    has_late_votes: true,
    has_slow_get: true,
    has_deadlines: true,
    breaks: 2,
    ..BUSY
};

#[test]
fn a_repeated_write_takes_effect_once() {
    assert_sound(BEGUN, effort(5, 8), 1_000);
    assert_sound(Setup { earlier_write: AC, ..PLAIN }, effort(4, 7), 1_000);
    assert_sound_walks(BUSY, effort(300, 5_000));
    assert_sound_walks(SLOW, effort(300, 5_000));
}

#[test]
fn a_repeated_write_takes_effect_once_with_five_replicas() {
    assert_sound_walks(Setup { replicas: 5, crashes: 1, lost_disks: 1, ..BUSY }, effort(150, 3_000));
}

#[test]
fn a_repeated_write_takes_effect_once_when_nodes_crash() {
    assert_sound(Setup { crashes: 1, ..BEGUN }, effort(4, 6), 500);
    assert_sound_walks(Setup { crashes: 3, ..BUSY }, effort(300, 5_000));
}

#[test]
fn a_repeated_write_takes_effect_once_when_a_disk_is_lost() {
    assert_sound(Setup { lost_disks: 1, ..BEGUN }, effort(4, 6), 500);
    assert_sound_walks(Setup { lost_disks: 1, has_deadlines: true, ..BUSY }, effort(300, 5_000));
}

#[test]
fn a_repeated_write_takes_effect_once_when_the_owners_change() {
    assert_sound(Setup { changes_owners: true, ..PLAIN }, effort(3, 6), 500);
    assert_sound_walks(Setup { changes_owners: true, ..BUSY }, effort(300, 5_000));
}

#[test]
fn a_repeated_write_takes_effect_once_when_faults_come_together() {
    assert_sound(Setup { crashes: 1, lost_disks: 1, changes_owners: true, ..BEGUN }, effort(3, 5), 500);
    assert_sound_walks(Setup { lost_disks: 1, changes_owners: true, ..BUSY }, effort(300, 5_000));
    let all = Setup { rival_attempts: 2, crashes: 1, lost_disks: 1, changes_owners: true, ..SLOW };
    assert_sound_walks(all, effort(300, 5_000));
}

/// No other write has the same stamp here, because a repeat stays in doubt then.
#[test]
fn one_more_attempt_succeeds_when_all_replicas_answer() {
    let progress = Some(Progress::AfterDeaths);
    assert_sound(Setup { progress, ..BEGUN }, effort(3, 7), 100);
    assert_sound_walks(
        Setup { progress, has_ties: false, crashes: 1, breaks: 2, ..BUSY },
        effort(150, 3_000),
    );
}

#[test]
fn attempts_that_run_to_their_ends_leave_no_key_stuck_while_a_replica_is_away() {
    let setup = Setup { progress: Some(Progress::AfterEnds), timers: 2, ..BEGUN };
    assert_sound(Setup { dead: Group::of(C), ..setup }, effort(4, 10), 100);
    assert_sound(Setup { paused: Group::of(C), ..setup }, effort(3, 8), 50);
    let late = Setup { attempts: 3, timers: 3, has_late_votes: true, ..setup };
    assert_sound_walks(Setup { dead: Group::of(C), ..late }, effort(150, 2_000));
    assert_sound_walks(Setup { paused: Group::of(C), ..late }, effort(150, 2_000));
}
