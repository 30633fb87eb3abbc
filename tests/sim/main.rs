//! Whole nodes in a simulation. One seed decides everything, and the same seed gives the same trace.
//!
//! Simulated are the network (turmoil), both clocks, random numbers and the disk (`MemoryStorage`, which
//! loses unsynced data at a crash). Everything else of the node is real, from its ports to its storage trait,
//! with tonic and foca.
//!
//! A failure prints its seed, the events of the affected key, and the command that runs the seed again.
//! `QUORAL_SIM_SEEDS=a..b` runs the seeds from `a` up to `b - 1`. `QUORAL_SIM_TRACE=1` prints the traces.
//! `QUORAL_SIM_LOG=quoral=debug` prints what the nodes log.

#[macro_use]
mod processes;

mod canaries;
mod cancelled;
mod cas;
mod changes;
mod check;
mod client;
mod clock;
mod clocks;
mod cluster;
mod cost;
mod counts;
mod dead;
mod dead_rows;
mod deletes;
mod draw;
mod dynamodb;
mod explain;
mod fallbacks;
mod feed;
mod founding;
mod full_disks;
mod guesses;
mod hints;
mod history;
mod idle;
mod index;
mod keyspaces;
mod large_gets;
mod layouts;
mod log;
mod lone;
mod lost;
mod low_stamps;
mod mixed;
mod nemesis;
mod net;
mod operator;
mod overload;
mod owners;
mod paces;
mod procedures;
mod quotas;
mod regions;
mod regressions;
mod repairs;
mod repeats;
mod rests;
mod retired;
mod rights;
mod scenarios;
mod script;
mod sites;
mod stops;
mod story;
mod swarm;
mod too_new;
mod transactions;
mod transfers;
mod trends;
mod upgrades;
mod upkeep;
mod workload;

use std::ops::Range;

use quoral::effort::effort;

/// When a test panics, prints how to run its seed again.
struct Replay(u64);

impl Drop for Replay {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("seed {} failed; {}", self.0, replay(self.0));
        }
    }
}

/// The variable that says which seeds the swarm and the scripts run.
const SEEDS: &str = "QUORAL_SIM_SEEDS";

/// The seeds in the environment variable `QUORAL_SIM_SEEDS`, if it is set.
fn seeds() -> Option<Range<u64>> {
    let text = std::env::var(SEEDS).ok()?;
    let parsed = text.split_once("..").and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    Some(parsed.unwrap_or_else(|| panic!("QUORAL_SIM_SEEDS: must be two numbers as in 0..100, not {text:?}")))
}

/// The command that runs a seed again.
fn replay(seed: u64) -> String {
    let release = if cfg!(debug_assertions) { "" } else { " --release" };
    let seeds = format!("QUORAL_SIM_SEEDS={seed}..{}", seed + 1);
    format!("run it again with:\n    {seeds} cargo test{release} --test sim swarm -- --nocapture")
}

/// Runs a seed. An error lists what is wrong.
fn play(seed: u64) -> Result<swarm::Report, String> {
    log::begin();
    let _replay = Replay(seed);
    let report = if procedures::has(seed) { procedures::run(seed) } else { swarm::run(seed, None) };
    if std::env::var_os("QUORAL_SIM_TRACE").is_some() {
        report.trace.iter().for_each(|line| println!("{line}"));
    }
    println!("{}", report.summary);
    if report.wrong.is_empty() {
        return Ok(report);
    }
    let many = report.wrong.len();
    let first = &report.wrong[..report.wrong.len().min(10)];
    let list: Vec<String> = first.iter().map(|finding| format!("  {finding}")).collect();
    let list = list.join("\n");
    let story = &report.story;
    let head = format!("seed {seed} failed: {many} things are wrong; {}", replay(seed));
    Err(format!("{head}\n{list}\n\nThe events around the first:\n{story}\n"))
}

/// Many scenarios, each drawn from its seed: the seeds in `QUORAL_SIM_SEEDS`, or else a few seeds, each in a
/// process of its own.
#[test]
fn swarm() {
    apart!();
    let Some(seeds) = seeds() else {
        let seeds = (0..effort(2, 6)).map(|seed| format!("{seed}..{}", seed + 1));
        let failed = processes::run_each("swarm", SEEDS, seeds.collect());
        assert!(failed.is_empty(), "the output above says what is wrong with these seeds: {failed:?}");
        return;
    };
    let mut slowest = 0;
    let mut simulated = 0;
    let mut small = (0, 0.0);
    let began = tokio::time::Instant::now();
    let many = seeds.end.saturating_sub(seeds.start);
    let mut failed = Vec::new();
    for seed in seeds {
        let this = tokio::time::Instant::now();
        // After a seed that fails, the others are run too. A panic ends the test.
        let report = match play(seed) {
            Ok(report) => report,
            Err(text) => {
                println!("{text}");
                failed.push((seed, text));
                continue;
            }
        };
        slowest = slowest.max(report.recovery_ms);
        simulated += report.simulated_ms;
        if report.nodes == 3 {
            small = (small.0 + report.simulated_ms, small.1 + this.elapsed().as_secs_f64());
        }
    }
    let speed = simulated as f64 / began.elapsed().as_millis().max(1) as f64;
    println!(
        "{many} seeds, {} failed; slowest recovery {slowest} ms; {simulated} ms simulated, {speed:.0} times as \
         fast as real time; with three nodes {:.0} times",
        failed.len(),
        small.0 as f64 / 1_000.0 / small.1.max(0.001)
    );
    let numbers: Vec<u64> = failed.iter().map(|(seed, _)| *seed).collect();
    if let Some((_, first)) = failed.first() {
        panic!("of {many} seeds these failed: {numbers:?}\n{first}");
    }
}

/// The same seed gives the same trace, including the faults. Another seed gives another trace.
#[test]
fn a_seed_decides_everything() {
    apart!();
    let play = |seed| play(seed).unwrap_or_else(|wrong| panic!("{wrong}"));
    let one = play(1_000);
    let again = play(1_000);
    let differs = one.trace.iter().zip(&again.trace).find(|(a, b)| a != b);
    assert_eq!(differs, None, "both traces are equal");
    assert_eq!(one.trace.len(), again.trace.len());
    if effort(false, true) {
        assert_ne!(one.trace, play(1_001).trace);
    }
}
