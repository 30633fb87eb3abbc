//! The histories of keyspaces on whole nodes.
//!
//! [`run`] adds histories, transfers and restores to a scenario of `tests/sim/cas`, and `tests/sim/mixed` uses them too. [`audit`] switches
//! a history on and reads it, and [`checker`] judges it. [`scripts`] has short scenarios with one subject each, [`upkeep`] and [`filers`]
//! have those of the jobs, and [`clocks`] those of wrong clocks. [`drops`], [`discards`] and [`full_disks`] have those of an
//! operator, whose calls are in [`admin`]. The environment variables are those of the swarm.

pub mod admin;
pub mod audit;
pub mod checker;
mod checker_tests;
mod clocks;
mod discards;
mod drops;
mod filers;
mod full_disks;
pub mod readers;
mod rights;
mod run;
mod scripts;
mod upkeep;

use std::ops::Range;

use quoral::effort::effort;

use crate::cas::run::Totals;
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

/// Each scenario has many restores, because its cluster and its faults cost more than they do.
#[test]
#[ignore = "long: ./check full runs it"]
fn two_hundred_restores_under_faults_keep_the_sum_of_transfers() {
    apart!();
    let (wanted, wanted_ahead) = effort((5, 1), (200, 40));
    let mut totals = Totals::default();
    for seed in 0..100 {
        let scenario = run::draw_with_many_restores(seed);
        let (counts, verdict) = run::run(&scenario);
        println!("seed {seed}: {scenario}\n    {counts}");
        verdict.unwrap_or_else(|problem| panic!("seed {seed} failed: {problem}"));
        totals.extend(counts);
        if totals.get("restores.in_chaos") >= wanted && totals.get("restores.a_year_ahead") >= wanted_ahead {
            return println!("in all: {totals}");
        }
    }
    panic!("too few restores have begun during the faults: {totals}");
}
