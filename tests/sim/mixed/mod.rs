//! One workload that draws features and faults together, because many bugs need two of them at once.
//!
//! [`scenario`] draws which keyspaces, interfaces and kinds of faults a seed has, and [`rounds`] when each fault comes. [`run`] plays
//! that with the [`clients`], while [`owners`] lets nodes join and leave. [`checker`] judges the keys. Transactions, queries and
//! [`histories`] have the checkers of their own workloads. [`restores`] adds a keyspace that is dropped and restored, and [`truth`] judges
//! its copies. The environment variables are those of the swarm.
//!
//! The faults stay within what Quoral promises to survive: one wrong clock at a time, and one lost disk. Only [`restores`] steps all clocks.

mod checker;
mod checker_tests;
mod clients;
mod histories;
mod owners;
mod restores;
mod rounds;
mod run;
mod scenario;
mod truth;

use std::ops::Range;

use quoral::canary::Canary;
use quoral::effort::effort;

use self::rounds::Fault;
use self::scenario::{Scenario, has_enough_fallbacks};
use crate::processes::run_each;

const TEST: &str = "mixed::seeds";

/// The canaries that this workload must find.
pub const CANARIES: [Canary; 2] = [Canary::OwnClockDecides, Canary::OnlyCopiesAge];

/// Whether a scenario has drawn the features and faults that a canary needs. The search skips the others to save time.
fn may_show(canary: Canary, scenario: &Scenario) -> bool {
    let nodes = scenario.setup.zones.len();
    scenario.rounds.iter().any(|round| {
        let node_with = |is_wanted: fn(&Fault) -> bool| {
            round.faults.iter().find(|fault| is_wanted(fault)).map(|fault| fault.node % nodes)
        };
        let Some(absent) = node_with(Fault::is_absence) else { return false };
        match canary {
            Canary::OwnClockDecides => {
                let is_another_wrong = node_with(Fault::is_of_a_clock).is_some_and(|node| node != absent);
                scenario.has_ttls && nodes == 3 && is_another_wrong
            }
            // Fallbacks alone must acknowledge a write, while its replicas reach each other and purge.
            Canary::OnlyCopiesAge => {
                scenario.lanes.iter().any(|lane| has_enough_fallbacks(&lane.space, nodes))
                    && node_with(Fault::is_long_split).is_some()
            }
            _ => unreachable!("{canary:?} belongs to another workload"),
        }
    })
}

/// The first of these seeds with which one of [`CANARIES`] loses a write, and the finding.
pub fn first_find(canary: Canary, seeds: Range<u64>) -> Option<(u64, String)> {
    // If the lost write is a delete, its value returns.
    let is_loss = |text: &String| {
        text.starts_with(checker::LOST)
            || (canary == Canary::OnlyCopiesAge && text.starts_with(checker::RETURNED))
    };
    seeds.map(scenario::draw).filter(|scenario| may_show(canary, scenario)).find_map(|mut scenario| {
        let seed = scenario.setup.seed;
        // These canaries need no restores, which would only make the search slower.
        scenario.restoring = None;
        println!("seed {seed}: {scenario}");
        scenario.setup.canary = Some(canary);
        let found = run::run(&scenario).1.err().filter(is_loss)?;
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
        // A second round or a change of the owners doubles the time of a seed.
        let is_short = |one: &Scenario| one.rounds.len() == 1 && !one.has_changes();
        let short = || (0..).map(scenario::draw).filter(is_short);
        let plain = short().find(|one| one.restoring.is_none());
        // Each restore adds a keyspace to each node, so a small cluster saves much time.
        let restoring = short().find(|one| one.restoring.is_some() && one.setup.zones.len() == 3);
        let quick = [plain, restoring].into_iter().flatten().map(|one| one.setup.seed);
        let seeds: Vec<u64> = effort(quick.collect(), (0..20).collect());
        let seeds = seeds.into_iter().map(|seed| format!("{seed}..{}", seed + 1));
        let failed = run_each(TEST, crate::SEEDS, seeds.collect());
        return assert!(
            failed.is_empty(),
            "the output above says what is wrong with these seeds: {failed:?}"
        );
    };
    crate::cas::play_each(TEST, seeds, scenario::draw, run::run);
}
