//! Canaries: bugs that are planted in the node (`src/canary.rs`). The checkers must find each of them, and the
//! finding must come from the checker of the guarantee that the bug breaks. Otherwise one checker could hide
//! that another one misses something (F29).
//!
//! `canaries_are_found` plays a script for each canary ([`scripts`]), with the bug and without it. The long test
//! shows that the swarm finds the bugs too, without being told how, and that the mixed workload finds those that need two
//! faults at once. `QUORAL_SIM_CANARY=<name>,<name>` chooses
//! some of them, in both tests.
//!
//! Without this variable each test starts a process of its own for each canary, as many at a time as the machine has cores.

mod scripts;

use quoral::canary::Canary;
use quoral::effort::ci_effort;

use self::scripts::{Script, script};
use crate::draw::{Draw, Habit, draw};
use crate::processes::run_each;
use crate::script::{play, seeds};
use crate::{mixed, swarm};

/// If none of this many seeds finds a canary, the checks have a gap.
const SEEDS_MAX: u64 = 500;

/// Runs a seed with a planted bug. Returns the first finding under the given guarantee.
fn finds(canary: Canary, rule: &str, seed: u64) -> Option<String> {
    let report = std::panic::catch_unwind(|| swarm::run(seed, Some(canary))).ok()?;
    report.wrong.iter().find(|finding| finding.rule == rule).map(|finding| finding.to_string())
}

/// Whether this build contains canaries. Prints a line if it does not.
pub fn has_canaries() -> bool {
    let has = cfg!(any(debug_assertions, quoral_canaries));
    if !has {
        eprintln!("SKIPPED: this build has no canaries; it needs --cfg quoral_canaries, see tests/README.md");
    }
    has
}

/// The variable that names the canaries to be tried.
const CHOICE: &str = "QUORAL_SIM_CANARY";

/// Whether a canary is to be tried: one of those that the environment variable names, or any if it is not set.
pub fn is_wanted(canary: Canary) -> bool {
    let only = std::env::var(CHOICE).ok();
    only.is_none_or(|only| only.split(',').any(|name| name == format!("{canary:?}")))
}

/// Runs the test `test` once for each canary, in processes of their own. Returns false if this is such a process: then the
/// caller does the work.
fn is_shared_out(test: &str, canaries: &[Canary]) -> bool {
    if std::env::var_os(CHOICE).is_some() {
        return false;
    }
    let names = canaries.iter().map(|canary| format!("{canary:?}"));
    let failed = run_each(test, CHOICE, names.collect());
    assert!(failed.is_empty(), "the output above says why these were not found: {failed:?}");
    true
}

/// Whether a scenario has what is needed to show a canary. The other scenarios are skipped.
fn may_show(canary: Canary, draw: &Draw) -> bool {
    match canary {
        // A read writes back what it found. So only a read of a single replica can return a copy that is lost
        // later.
        Canary::UnsyncedRead => {
            (draw.mix.slow_disks || draw.mix.blackouts) && draw.setup.spaces.iter().any(|space| space.n == 1)
        }
        Canary::WriteBackOff => draw.habit == Habit::Reload,
        Canary::SupersededIgnored => draw.habit == Habit::Twice,
        Canary::ClockBoundForgotten => draw.mix.clocks_back && draw.keys > 1,
        Canary::KeyspaceIdReused => draw.more.lives,
        Canary::SessionForgotten => draw.setup.spaces.iter().any(|space| space.r + space.w <= space.n),
        Canary::StaleMap => draw.habit == Habit::Tenants,
        Canary::PurgedUnasked | Canary::PurgedAtOnce | Canary::PurgedBlindly | Canary::ExpiryForgotten => {
            draw.setup.upkeep.purge.is_some()
        }
        Canary::ExchangeOneWay | Canary::RecordForgotten => !draw.setup.upkeep.read_repair,
        Canary::LostDiskAnswers => draw.mix.lost_disk,
        _ => true,
    }
}

/// The first of [`SEEDS_MAX`] seeds that finds a canary, with the finding.
fn first_find(canary: Canary, rule: &str) -> Option<(u64, String)> {
    let may = |seed: &u64| may_show(canary, &draw(*seed, None));
    (0..SEEDS_MAX).filter(may).find_map(|seed| finds(canary, rule, seed).map(|found| (seed, found)))
}

/// Each script is clean without its canary, and breaks the expected guarantee with it. CI tries all canaries.
#[test]
fn canaries_are_found() {
    apart!();
    let canaries = Vec::from_iter(Canary::ALL.into_iter().step_by(ci_effort(3, 1)));
    if !has_canaries() || is_shared_out("canaries::canaries_are_found", &canaries) {
        return;
    }
    for canary in Canary::ALL.into_iter().filter(|canary| is_wanted(*canary)) {
        let Script { rule, world, steps } = script(canary);
        for seed in seeds() {
            assert_eq!(play(world, steps, seed, None), [], "without {canary:?}, seed {seed}");
            let wrong = play(world, steps, seed, Some(canary));
            let found = wrong.iter().find(|finding| finding.rule == rule);
            let found =
                found.unwrap_or_else(|| panic!("{canary:?}, seed {seed}: no breach of {rule} in {wrong:?}"));
            println!("{canary:?}, seed {seed}: {found}");
        }
    }
}

/// These take minutes or more without optimization.
mod slow {
    use super::*;

    /// Each canary is found within 500 seeds. This takes long: see tests/README.md.
    #[test]
    #[ignore = "slow: ./check slow runs it"]
    fn canaries_are_found_within_500_seeds() {
        apart!();
        let canaries = [&Canary::ALL[..], &mixed::CANARIES[..]].concat();
        if !has_canaries() || is_shared_out("canaries::slow::canaries_are_found_within_500_seeds", &canaries)
        {
            return;
        }
        let mut lost = Vec::new();
        for canary in canaries.into_iter().filter(|canary| is_wanted(*canary)) {
            let found = if mixed::CANARIES.contains(&canary) {
                mixed::first_find(canary, crate::seeds().unwrap_or(0..SEEDS_MAX))
            } else {
                first_find(canary, script(canary).rule)
            };
            match found {
                Some((seed, found)) => println!("{canary:?}: found by seed {seed}: {found}"),
                None => {
                    println!("{canary:?}: not found within {SEEDS_MAX} seeds");
                    lost.push(canary);
                }
            }
        }
        assert_eq!(lost, Vec::new(), "not found within {SEEDS_MAX} seeds");
    }
}
