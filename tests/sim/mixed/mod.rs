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

use self::rounds::Fault;
use self::scenario::Scenario;
use crate::processes::run_each;

const TEST: &str = "mixed::seeds";

/// The canaries that this workload must find.
pub const CANARIES: [Canary; 2] = [Canary::OwnClockDecides, Canary::NewCopyTakesOldHints];

/// Whether a scenario has drawn the features and faults that a canary needs. The search skips the others to save time.
fn may_show(canary: Canary, scenario: &Scenario) -> bool {
    scenario.rounds.iter().any(|round| match canary {
        Canary::OwnClockDecides => {
            let has_wrong_clock = round.faults.iter().any(Fault::is_of_a_clock);
            scenario.has_ttls && scenario.setup.zones.len() == 3 && has_wrong_clock && round.has_absence()
        }
        Canary::NewCopyTakesOldHints => {
            let is_sloppy = scenario.lanes.iter().any(|lane| lane.space.sloppy);
            let has_late_change = round.change.is_some_and(|change| !change.is_early);
            is_sloppy && scenario.has_deletes && has_late_change && round.has_absence_during_outage()
        }
        _ => unreachable!("{canary:?} belongs to another workload"),
    })
}

/// The first of these seeds with which one of [`CANARIES`] breaks the rule that it should, and the finding.
pub fn first_find(canary: Canary, seeds: Range<u64>) -> Option<(u64, String)> {
    let rule = if canary == Canary::OwnClockDecides { checker::LOST } else { checker::RETURNED };
    seeds.map(scenario::draw).filter(|scenario| may_show(canary, scenario)).find_map(|mut scenario| {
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
