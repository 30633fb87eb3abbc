//! Watchers keep copies of a keyspace while its nodes suffer faults.
//!
//! [`run`] plays drawn scenarios, and [`scripts`] has short ones with one subject each. In both, [`audience`] and [`checker`] judge
//! what each [`watcher`] has received. The environment variables are those of the swarm.

mod audience;
mod checker;
pub mod run;
mod scripts;
mod watcher;

use std::sync::Arc;

use quoral::canary::Canary;
use quoral::effort::effort;

use crate::canaries::{has_canaries, is_wanted};
use crate::cluster::Cluster;
use crate::history::Space;
use crate::processes::run_each;

const TEST: &str = "feed::seeds";
/// No scenario fills a journal of this size.
const JOURNAL_BYTES: u64 = 1 << 30;

/// The keyspace with the feed.
fn space_of(cluster: &Cluster) -> Arc<Space> {
    cluster.setup.spaces.last().expect("a cluster has keyspaces").clone()
}

fn play_apart(seeds: impl IntoIterator<Item = u64>) {
    let seeds = seeds.into_iter().map(|seed| format!("{seed}..{}", seed + 1));
    let failed = run_each(TEST, crate::SEEDS, seeds.collect());
    assert!(failed.is_empty(), "the output above says what is wrong with these seeds: {failed:?}");
}

/// Runs the seeds in `QUORAL_SIM_SEEDS`, or else a few.
#[test]
fn seeds() {
    apart!();
    match crate::seeds() {
        Some(seeds) => crate::cas::play_each(TEST, seeds, run::draw, run::run),
        None => play_apart([1, 2, 15].into_iter().take(effort(1, 3))),
    }
}

#[test]
#[ignore = "long: ./check full runs it"]
fn watchers_keep_their_copies_in_forty_scenarios() {
    apart!();
    play_apart(0..40);
}

/// No script tells them how. The bugs that need a rare order of events are left to the model in `tests/rooms`.
#[test]
#[ignore = "long: it runs scenarios until one fails"]
fn drawn_scenarios_find_canaries() {
    apart!();
    let canaries = [Canary::PositionTwice, Canary::EndsNotedLate];
    for canary in canaries.into_iter().filter(|canary| has_canaries() && is_wanted(*canary)) {
        let finding = crate::seeds().unwrap_or(0..500).find_map(|seed| {
            let mut scenario = run::draw(seed);
            scenario.setup.canary = Some(canary);
            Some(format!("seed {seed}: {}", run::run(&scenario).1.err()?))
        });
        println!("{canary:?}, {}", finding.unwrap_or_else(|| panic!("no seed finds {canary:?}")));
    }
}
