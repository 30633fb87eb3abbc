//! An `lww` key is an atomic register: each write takes effect once, at one moment between its beginning and its end.
//!
//! These scenes run on the model of `repeats/`, but no write is repeated. Two different writes are real puts, with any clocks, and
//! one get takes time. A put must end with the answers of any majority.

use super::repeats::cluster::Clock::Behind;
use super::repeats::cluster::Step::{Begin, BeginGet, Deliver, DeliverGet, Hold, Patience, Rival};
use super::repeats::history::Write::W;
use super::repeats::runs::{assert_needed, assert_sound, assert_sound_walks};
use super::repeats::setup::{A, AB, AC, B, C, D, Group, PLAIN, Progress, Rule, Setup};
use quoral::effort::effort;

const TWO_WRITES: Setup = Setup { attempts: 1, rival_attempts: 1, earlier_write: AC, ..PLAIN };
const FIVE: Setup = Setup { replicas: 5, earlier_write: AC.with(D), ..TWO_WRITES };

#[test]
fn an_lww_key_is_an_atomic_register() {
    assert_sound(TWO_WRITES, effort(4, 8), 1_000);
    let everything = Setup { has_slow_get: true, has_late_votes: true, timers: 3, crashes: 1, ..TWO_WRITES };
    assert_sound_walks(everything, effort(300, 3_000));
}

#[test]
fn an_lww_key_with_five_replicas_is_an_atomic_register() {
    assert_sound(Setup { opening: &[Begin(W, B, Behind)], ..FIVE }, effort(3, 5), 500);
    assert_sound_walks(Setup { has_slow_get: true, timers: 3, ..FIVE }, effort(150, 2_000));
}

/// The other replicas are paused, and the coordinators don't know that when they begin.
#[test]
fn no_put_waits_for_more_than_a_majority() {
    let progress = Some(Progress::OfEachPut);
    assert_sound(Setup { paused: Group::of(C), progress, ..TWO_WRITES }, effort(3, 10), 100);
    assert_sound(Setup { paused: Group::of(C).with(D), progress, ..FIVE }, effort(2, 7), 50);
}

#[test]
fn an_own_copy_counts_only_when_it_is_durable() {
    let setup = Setup { opening: &[Begin(W, A, Behind), Deliver(0, C)], attempts: 1, crashes: 1, ..PLAIN };
    assert_sound(setup, effort(3, 8), 100);
    assert_needed(Rule::OwnCopyIsDurable, setup, 3);
}

/// `C` has stored `W`, but its vote is late. A get has found `W` there, and writes it back to `B`, which has got `X` meanwhile. The
/// coordinator of `W` makes a firm offer above `X`.
#[test]
fn a_get_returns_only_what_a_majority_has_stored() {
    let opening = &[
        Begin(W, A, Behind),
        Deliver(0, A),
        Hold(0, C),
        BeginGet(B),
        DeliverGet(0),
        DeliverGet(0),
        Rival(AB, 3, 0),
        Deliver(0, B),
        Patience(0),
        Deliver(0, A),
        Deliver(0, B),
    ];
    let setup = Setup { opening, attempts: 1, has_slow_get: true, has_late_votes: true, ..PLAIN };
    assert_sound(setup, effort(4, 12), 100);
    assert_needed(Rule::WriteBackTellsOfNewer, setup, 4);
}
