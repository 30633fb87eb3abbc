//! The stamp that stands for a time, and the steps of the clocks on which it rests.

use std::time::Duration;

use quoral::history::cut::stamp_at;
use quoral::history::dating::{ClockFacts, Dating, Fault};
use quoral::history::eras::{Doubt, Era, add_doubt};
use quoral::history::lookout::{Dated, Lookout, Reading, Sight};
use quoral::ring::histories::{ClockStep, Histories};
use quoral::types::limits::CLOCK_STEPS_MAX;
use quoral::types::time::{Mono, WallMs};
use quoral::version::hlc::Stamp;

const SKEW: Duration = Duration::from_millis(10);
const NOW: WallMs = WallMs(10_000);

fn stamp(ms: u64) -> Stamp {
    Stamp::at(WallMs(ms))
}

fn step(last: u64, from: u64, to: u64) -> ClockStep {
    ClockStep { stamp: stamp(last), from: WallMs(from), to: WallMs(to) }
}

fn dating(at: u64, steps: &[ClockStep]) -> Dating {
    let _guard = crate::canaries::keep_out();
    Dating::new(WallMs(at), ClockFacts { steps, doubts: &[], skew: SKEW, now: NOW })
}

/// The changes have a date and a stamp each. Returns how many of them the cut has, whichever way they are shown.
fn restored(steps: &[ClockStep], changes: &[(u64, u64)], at: u64) -> Result<usize, Fault> {
    let cut_of = |changes: Vec<&(u64, u64)>| {
        let mut dating = dating(at, steps);
        for (date, ms) in changes {
            dating.see(WallMs(*date), stamp(*ms));
        }
        dating.cut().map_err(|unsure| unsure.fault)
    };
    let cut = cut_of(changes.iter().collect());
    assert_eq!(cut, cut_of(changes.iter().rev().collect()));
    cut.map(|cut| changes.iter().filter(|(_, ms)| stamp(*ms) <= cut).count())
}

#[test]
fn without_a_change_the_cut_is_the_time_itself() {
    assert_eq!(dating(7, &[]).cut(), Ok(stamp_at(WallMs(7), Stamp(0))));
}

#[test]
fn clocks_that_were_ahead_cost_only_the_times_of_the_fault_and_those_that_it_has_shown() {
    // From 200 to 300 they were ahead by 1 000.
    let changes = [(100, 100), (150, 150), (1_210, 1_210), (1_290, 1_290), (400, 1_301), (2_000, 2_000)];
    let (ahead, back) = (step(200, 200, 1_200), step(1_300, 1_300, 300));
    for steps in [&[ahead, back][..], &[back]] {
        for (at, count) in [(120, 1), (300, 4), (399, 4), (400, 5), (1_199, 5), (1_301, 5), (2_000, 6)] {
            assert_eq!(restored(steps, &changes, at), Ok(count), "{at} {steps:?}");
        }
        assert_eq!(restored(steps, &changes, 1_250), Err(Fault::Twice));
    }
    assert_eq!(restored(&[ahead, back], &changes, 170), Ok(2));
    assert_eq!(restored(&[ahead, back], &changes, 250), Err(Fault::Skipped));
    assert_eq!(restored(&[back], &changes, 250), Err(Fault::Unknown));
}

#[test]
fn a_change_before_a_jump_is_restored_although_its_stamp_comes_from_a_clock_that_had_jumped() {
    // The first clock has jumped at 140, and the coordinator of the second change has heard its stamp. The node that notes the step
    // knows only the first change.
    let changes = [(100, 100), (150, 1_140)];
    let ahead = ClockStep::noted(stamp(100), WallMs(200), WallMs(1_200));
    for steps in [&[ahead][..], &[ahead, step(1_300, 1_300, 300)]] {
        // A restore searches only the era that has its time.
        let era = Era::all(steps)[0];
        let read = Vec::from_iter(changes.into_iter().filter(|(_, ms)| !era.is_over_at(stamp(*ms))));
        assert_eq!([120, 190].map(|at| restored(steps, &read, at)), [Ok(1), Ok(2)], "{steps:?}");
    }
    // The second change may be in a page that was written after the step. So a restore must ask for further pages.
    assert_eq!(dating(190, &[ahead]).further_times(), [185, 195].map(WallMs));
    assert_eq!(dating(1_250, &[ahead]).further_times(), []);
}

#[test]
fn a_change_before_a_jump_back_is_restored_although_the_node_that_notes_the_step_has_not_heard_of_it() {
    let back = ClockStep::noted(stamp(1_100), WallMs(1_200), WallMs(200));
    let ahead = ClockStep::noted(back.stamp.next(), WallMs(300), WallMs(1_300));
    assert_eq!(restored(&[back, ahead], &[(1_100, 1_100), (1_150, 1_150)], 1_190), Ok(2));
}

#[test]
fn the_first_change_after_a_fault_does_not_vouch_for_the_times_that_the_clocks_have_skipped() {
    let back = step(1_300, 1_300, 300);
    let mut dating = dating(203, &[step(1_200, 200, 1_200), back]);
    dating.see(WallMs(199), stamp(199));
    dating.see(WallMs(400), back.stamp.next());
    assert_eq!(dating.cut().map_err(|unsure| unsure.fault), Err(Fault::Skipped));
}

#[test]
fn a_fault_that_has_lasted_longer_than_the_clocks_were_off_has_no_true_time() {
    let steps = [step(200, 200, 300), step(900, 900, 800)];
    assert_eq!(restored(&steps, &[(500, 500)], 450), Err(Fault::Unknown));
}

#[test]
fn times_between_a_pause_of_the_machines_and_an_unrelated_step_back_are_placed() {
    let changes = [(2_000, 2_000), (3_000, 3_000)];
    for (paused_ms, back_ms) in [(1_000, 10), (10, 1_000)] {
        let steps = [step(200, 200, 200 + paused_ms), step(5_000, 5_000, 5_000 - back_ms)];
        assert_eq!(restored(&steps, &changes, 2_500), Ok(1), "{steps:?}");
    }
}

#[test]
fn small_jumps_undo_each_other_only_within_an_hour() {
    let is_wrong_between = |apart_ms: u64| {
        let later = 1_000 + apart_ms;
        Era::all(&[step(1, 400, 1_000), step(2, later, later - 900)])[1].is_wrong
    };
    assert_eq!([60_000, 86_400_000].map(is_wrong_between), [true, false]);
}

#[test]
fn the_beginning_of_a_window_is_sure_although_its_first_change_is_in_doubt() {
    let _guard = crate::canaries::keep_out();
    let doubts = [Doubt { first: stamp(5_000), last: stamp(5_000) }];
    let cut = |at| {
        let mut dating =
            Dating::new(WallMs(at), ClockFacts { steps: &[], doubts: &doubts, skew: SKEW, now: NOW });
        dating.see_beginning(WallMs(100), stamp(100));
        dating.cut().map_err(|unsure| unsure.earlier)
    };
    assert_eq!([100, 3_000].map(cut), [Ok(stamp_at(WallMs(100), stamp(100))), Err(WallMs(100))]);
}

#[test]
fn a_doubt_is_ended_only_when_it_has_stopped_growing() {
    let mut lookout = Lookout::new(SKEW);
    let mut dated = Dated::default();
    let sights = [(0, 1), (900, 2), (1_800, 2), (1_900, 2)].map(|(ms, doubted)| {
        dated.doubted = Stamp(doubted);
        let now = Reading { mono: Mono(0) + Duration::from_millis(ms), wall: WallMs(ms) };
        lookout.follow_doubts(dated, now.mono);
        lookout.look(&Histories::default(), dated, now)
    });
    assert_eq!(sights, [Sight::Steady, Sight::Steady, Sight::Steady, Sight::Step(WallMs(1_900))]);
}

#[test]
fn changes_that_are_dated_behind_do_not_count_for_an_earlier_time() {
    // From 2 000 to 2 100 the clocks were behind by 1 500.
    let steps = [step(1_800, 2_000, 500), step(1_801, 600, 2_100)];
    let changes = [(100, 100), (1_800, 1_800), (550, 1_801), (2_200, 2_200)];
    for (at, count) in [(1_000, 1), (1_900, 2), (2_100, 3)] {
        assert_eq!(restored(&steps, &changes, at), Ok(count), "{at}");
    }
    assert_eq!(restored(&steps, &changes, 2_050), Err(Fault::Unknown));
    assert_eq!(Era::for_reader(&steps, WallMs(1_000)).end, Some(steps[0]));
    assert_eq!(Era::for_reader(&steps, WallMs(2_050)).end, Some(steps[1]));
}

#[test]
fn wrong_dates_without_a_step_are_refused() {
    assert_eq!(restored(&[], &[(20_000, 20_000)], 500), Err(Fault::Unknown));
    assert_eq!(restored(&[], &[(900, 900), (100, 901)], 500), Err(Fault::Unknown));
}

#[test]
fn no_time_is_placed_before_a_full_list_of_steps() {
    let steps =
        Vec::from_iter((1..=CLOCK_STEPS_MAX as u64).map(|at| step(100 * at, 100 * at, 100 * at + 10)));
    assert_eq!(restored(&steps[1..], &[], 50), Ok(0));
    assert!(restored(&steps, &[], 50).is_err());
}

#[test]
fn a_jump_that_only_a_paused_node_has_seen_hides_no_time_with_changes() {
    let steps = [step(900, 200, 900)];
    for (at, count) in [(300, 0), (500, 1), (800, 2)] {
        assert_eq!(restored(&steps, &[(400, 400), (600, 600)], at), Ok(count), "{at}");
    }
    assert_eq!(restored(&steps, &[(200, 200), (900, 900)], 500), Err(Fault::Skipped));
}

#[test]
fn a_list_of_doubts_is_as_short_as_that_of_the_steps() {
    let mut steps = Vec::new();
    let mut doubts = Vec::new();
    for ms in (100..10_000).step_by(100) {
        add_doubt(&mut doubts, stamp(ms - 2), &steps);
        add_doubt(&mut doubts, stamp(ms - 1), &steps);
        assert!(doubts.len() <= steps.len() + 1);
        if steps.len() == CLOCK_STEPS_MAX {
            steps.remove(0);
        }
        steps.push(step(ms, ms, ms));
    }
}
