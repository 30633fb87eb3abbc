//! When the failures of a filer are worth a warning (`src/history/trouble.rs`).

use std::time::Duration;

use quoral::history::trouble::Trouble;
use quoral::types::limits::{FAILURES_LAST, FILER_PAUSE_MAX, FILER_SEARCH_TIMEOUT};
use quoral::types::time::Mono;

/// The verdicts on four failures that are this far apart.
fn verdicts(apart: Duration) -> [bool; 4] {
    let mut trouble = Trouble::default();
    [0, 1, 2, 3].map(|number| trouble.lasts(Mono(0) + apart * number))
}

#[test]
fn only_failures_that_go_on_are_worth_a_warning() {
    assert_eq!(verdicts(FAILURES_LAST / 4), [false; 4]);
    assert_eq!(verdicts(FAILURES_LAST / 2), [false, false, true, true]);
    assert_eq!(verdicts(Duration::from_mins(1)), [false; 4]);
}

#[test]
fn searches_that_keep_timing_out_are_worth_a_warning() {
    assert_eq!(verdicts(FILER_SEARCH_TIMEOUT + FILER_PAUSE_MAX), [false, true, true, true]);
}
