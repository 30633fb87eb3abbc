//! Whole nodes with a `cas` keyspace, under the faults of the swarm, and with damaged records and changing owners.
//!
//! [`scenario`] draws a seed, [`run`] plays it with the clients of [`workload`], and [`checker`] judges what they were told.
//! [`scripts`] has short scenarios with one subject each, and [`replies`] those in which a coordinator can't answer. The environment variables are those of the swarm.

mod checker;
mod checker_tests;
pub mod client;
pub mod history;
mod replies;
pub mod run;
pub mod scenario;
mod scripts;
pub mod stage;
mod workload;

use std::fmt::Display;
use std::ops::Range;
use std::panic::RefUnwindSafe;

use quoral::canary::Canary;
use quoral::effort::effort;

use self::run::{Played, Totals};
use crate::processes::run_each;

/// Its name must not contain that of the swarm, or the command for one would run both.
const TEST: &str = "cas::seeds";

fn replay(test: &str, seed: u64) -> String {
    let release = if cfg!(debug_assertions) { "" } else { " --release" };
    format!(
        "QUORAL_SIM_SEEDS={seed}..{} cargo test{release} --test sim {test} -- --include-ignored --nocapture",
        seed + 1
    )
}

/// Runs the seeds in `QUORAL_SIM_SEEDS`, or else a few.
#[test]
fn seeds() {
    apart!();
    let Some(seeds) = crate::seeds() else {
        // Together these have a lost disk, damaged records, new owners and purges. In the last one a page of a refill comes
        // after its partition was given away.
        let seeds = &["2..4", "15..16", "435..436"][effort(1, 0)..];
        let failed = run_each(TEST, crate::SEEDS, seeds.iter().map(ToString::to_string).collect());
        return assert!(
            failed.is_empty(),
            "the output above says what is wrong with these seeds: {failed:?}"
        );
    };
    play_each(TEST, seeds, scenario::draw, run::run);
}

/// Goes on after a seed that fails or panics. `test` is the name of the test that replays one.
pub fn play_each<S>(test: &str, seeds: Range<u64>, draw: fn(u64) -> S, run: fn(&S) -> Played)
where
    S: Display + RefUnwindSafe,
{
    let mut totals = Totals::default();
    let mut failed = Vec::new();
    for seed in seeds.clone() {
        let scenario = draw(seed);
        println!("seed {seed}: {scenario}");
        let played = std::panic::catch_unwind(|| run(&scenario));
        let (counts, verdict) =
            played.unwrap_or_else(|_| (Totals::default(), Err("a panic, see above".into())));
        println!("    {counts}");
        totals.extend(counts);
        if let Err(text) = verdict {
            println!("seed {seed} failed: {text}\nrun it again with:\n    {}", replay(test, seed));
            failed.push(seed);
        }
    }
    println!("{} seeds, {} failed; in all: {totals}", seeds.count(), failed.len());
    assert!(failed.is_empty(), "these seeds failed: {failed:?}\n    {}", replay(test, failed[0]));
}

/// The drawn scenarios find a planted bug without a script that tells them how.
#[test]
#[ignore = "long: it runs scenarios until one fails"]
fn a_drawn_scenario_finds_votes_that_are_not_synced() {
    apart!();
    if !crate::canaries::has_canaries() {
        return;
    }
    let mut with_blackouts =
        (0..500).map(scenario::draw).filter(|one| one.blackout_after_ms.is_some() && one.setup.sync_ms > 5);
    let finding = with_blackouts.find_map(|mut scenario| {
        println!("seed {}", scenario.setup.seed);
        scenario.setup.canary = Some(Canary::AckBeforeSync);
        std::panic::catch_unwind(|| run::run(&scenario))
            .ok()?
            .1
            .err()
            .filter(|text| text.starts_with("no order"))
    });
    println!("{}", finding.expect("no seed finds the canary"));
}
