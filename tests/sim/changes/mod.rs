//! The histories of keyspaces on whole nodes.
//!
//! [`run`] adds histories, transfers and restores to a scenario of `tests/sim/cas`, and `tests/sim/mixed` uses them too. [`audit`] switches
//! a history on and reads it, and [`checker`] judges it. [`scripts`] has short scenarios with one subject each, and [`upkeep`] and [`filers`] those of the jobs. The environment variables
//! are those of the swarm.

pub mod audit;
pub mod checker;
mod checker_tests;
mod filers;
pub mod readers;
mod rights;
mod run;
mod scripts;
mod upkeep;

use std::ops::Range;

use quoral::effort::effort;

use crate::processes::run_each;

const TEST: &str = "changes::seeds";

fn play_apart(seeds: Range<u64>) {
    let failed = run_each(TEST, crate::SEEDS, seeds.map(|seed| format!("{seed}..{}", seed + 1)).collect());
    assert!(failed.is_empty(), "the output above says what is wrong with these seeds: {failed:?}");
}

/// Runs the seeds in `QUORAL_SIM_SEEDS`, or else a few.
#[test]
fn seeds() {
    apart!();
    match crate::seeds() {
        Some(seeds) => crate::cas::play_each(TEST, seeds, run::draw, run::run),
        None => play_apart(effort(2..3, 0..12)),
    }
}
