//! Transactions on whole nodes, with the clients and checkers of the fault suite.
//!
//! [`run`] plays drawn scenarios, and [`scripts`] has short ones with one subject each. The environment variables are those of the swarm.

mod bans;
pub mod client;
mod contention;
mod drains;
mod large;
mod ledger;
mod leftovers;
mod rounds;
pub mod run;
mod script;
mod scripts;
pub mod stored;
#[path = "../../../jepsen/src/transactions/mod.rs"]
pub mod suite;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use quoral::effort::effort;

use crate::processes::run_each_with;

const TEST: &str = "transactions::seeds";

fn play_apart(seeds: Range<u64>) {
    // The faults of one seed may leave no time for a commit. The printed totals leave out a figure that is 0.
    let has_commits = AtomicBool::new(false);
    let on_line = |line: &str| {
        has_commits.fetch_or(line.contains(run::COMMITS_IN_CHAOS), Ordering::Relaxed);
    };
    let failed = run_each_with(
        TEST,
        crate::SEEDS,
        seeds.map(|seed| format!("{seed}..{}", seed + 1)).collect(),
        on_line,
    );
    assert!(failed.is_empty(), "the output above says what is wrong with these seeds: {failed:?}");
    assert!(has_commits.into_inner(), "no seed has committed a transaction during its faults");
}

/// Runs the seeds in `QUORAL_SIM_SEEDS`, or else a few.
#[test]
fn seeds() {
    apart!();
    match crate::seeds() {
        Some(seeds) => crate::cas::play_each(TEST, seeds, run::draw, run::run),
        None => play_apart(effort(2..4, 0..4)),
    }
}

#[test]
#[ignore = "long: ./check full runs it"]
fn transactions_are_atomic_in_forty_scenarios() {
    apart!();
    play_apart(0..40);
}
