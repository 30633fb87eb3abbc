//! One workload that draws features and faults together, because many bugs need two of them at once.
//!
//! [`scenario`] draws which keyspaces, interfaces and kinds of faults a seed has, and [`rounds`] when each fault comes. [`run`] plays
//! that with the [`clients`], while [`owners`] lets nodes join and leave. [`checker`] judges the keys. Transactions and queries have
//! the checkers of their own workloads. The environment variables are those of the swarm.
//!
//! The faults stay within what Quoral promises to survive: one wrong clock at a time, and one lost disk.

mod checker;
mod checker_tests;
mod clients;
mod owners;
mod rounds;
mod run;
mod scenario;

use std::ops::Range;

use quoral::canary::Canary;
use quoral::effort::effort;

use self::scenario::Scenario;
use crate::processes::run_each;

const TEST: &str = "mixed::seeds";

/// The canaries that this workload must find.
pub const CANARIES: [Canary; 2] = [Canary::OwnClockDecides, Canary::NewCopyTakesOldHints];

/// The first of these seeds with which one of [`CANARIES`] breaks the rule that it should, and the finding.
pub fn first_find(canary: Canary, seeds: Range<u64>) -> Option<(u64, String)> {
    // The seeds that have not switched on the features in which the bug lies are skipped.
    let (rule, may_show): (_, fn(&Scenario) -> bool) = match canary {
        Canary::OwnClockDecides => (checker::LOST, |one| one.has_ttls && one.has_wrong_clock()),
        Canary::NewCopyTakesOldHints => {
            (checker::RETURNED, |one| one.has_changes() && one.lanes.iter().any(|lane| lane.space.sloppy))
        }
        _ => unreachable!("{canary:?} belongs to another workload"),
    };
    seeds.map(scenario::draw).filter(may_show).find_map(|mut scenario| {
        let seed = scenario.setup.seed;
        println!("seed {seed}: {scenario}");
        scenario.setup.canary = Some(canary);
        let found = run::run(&scenario).1.err().filter(|text| text.starts_with(rule))?;
        scenario.setup.canary = None;
        assert_eq!(run::run(&scenario).1, Ok(()), "seed {seed} fails without the canary too");
        Some((seed, found))
    })
}

/// Runs the seeds in `QUORAL_SIM_SEEDS`, or else a few.
#[test]
fn seeds() {
    apart!();
    let Some(seeds) = crate::seeds() else {
        let seeds = (0..effort(2, 20)).map(|seed| format!("{seed}..{}", seed + 1));
        let failed = run_each(TEST, crate::SEEDS, seeds.collect());
        return assert!(
            failed.is_empty(),
            "the output above says what is wrong with these seeds: {failed:?}"
        );
    };
    crate::cas::play_each(TEST, seeds, scenario::draw, run::run);
}
