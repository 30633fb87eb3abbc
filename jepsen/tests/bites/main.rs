//! Checks that each nemesis really causes its fault, and that `stop` repairs it. Both are observed from
//! outside.
//!
//! Most checks need root and namespaces, and run only on request. Without root only the nemeses for processes
//! and for the key are checked, on the loopback network:
//!
//! ```sh
//! QUORAL_JEPSEN_ROOT=1 cargo test -p quoral-jepsen --test bites              # all checks
//! QUORAL_JEPSEN_ROOT=1 cargo test -p quoral-jepsen --test bites -- partition # only some checks, by name
//! QUORAL_JEPSEN_ROOT=1 QUORAL_BINARY=target/release/quoral cargo test …      # also with the real node
//! ```
//!
//! The nodes are instances of this test program ([`standin`]). With `QUORAL_BINARY` each nemesis is also used
//! on real nodes ([`real`]). `QUORAL_JEPSEN_SEED` repeats the random choices of an earlier run, and
//! `QUORAL_JEPSEN_KEEP` keeps logs and configurations. Checks that this machine does not allow are skipped
//! with a message.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "it is its own test harness")]

mod disks;
mod keys;
mod left;
mod networks;
mod processes;
mod real;
mod standin;
mod world;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use world::{Check, World, report};

/// How long one check may take.
const WITHIN: Duration = Duration::from_secs(120);

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match words[..] {
        ["serve", "--stop-with-parent", "--config", config] => {
            standin::serve(&PathBuf::from(config));
            return ExitCode::SUCCESS;
        }
        ["runner-to-be-killed", dir] => {
            left::runner(PathBuf::from(dir));
            return ExitCode::SUCCESS;
        }
        _ => {}
    }
    if std::env::var_os("QUORAL_JEPSEN_ROOT").is_none() {
        eprintln!("SKIPPED bites: all but those on loopback; they need root: QUORAL_JEPSEN_ROOT=1 runs them");
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        let failed = runtime.expect("a runtime").block_on(on_loopback());
        return if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    let wanted = |name: &str| {
        let mut filters = words.iter().filter(|word| !word.starts_with('-')).peekable();
        filters.peek().is_none() || filters.any(|word| name.contains(word))
    };
    if let Err(error) = quoral_jepsen::network::enter_hub() {
        eprintln!("SKIPPED bites: all of them: {error}");
        return ExitCode::SUCCESS;
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let failed = runtime.expect("a runtime").block_on(all(wanted));
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs the wanted checks. Returns how many failed.
async fn all(wanted: impl Fn(&str) -> bool) -> usize {
    let mut failed = 0;
    let mut checks: Vec<(&str, Check)> = Vec::new();
    checks.extend(processes::CHECKS);
    checks.extend(networks::CHECKS);
    checks.extend(disks::CHECKS);
    checks.retain(|(name, _)| wanted(name));
    if !checks.is_empty() {
        match World::start(std::env::current_exe().expect("this program")).await {
            Ok(mut world) => {
                for (name, check) in checks {
                    failed += usize::from(!one(name, check, &mut world).await);
                }
                world.cluster.stop().await.expect("stops");
            }
            Err(error) => {
                println!("FAILED  the cluster of stand-ins: {error}");
                failed += 1;
            }
        }
    }
    for name in ["left-processes", "left-disks"].into_iter().filter(|name| wanted(name)) {
        let result = if name == "left-disks" { left::disks().await } else { left::processes() };
        failed += usize::from(!report(name, Duration::ZERO, result));
    }
    if wanted("key") {
        failed += keys::all().await;
    }
    if wanted("real-wipe-after-addresses") {
        failed += real::wipe_after_new_addresses().await;
    }
    failed + real::all(&wanted).await
}

/// Runs the checks that need no root. Returns how many failed.
async fn on_loopback() -> usize {
    let mut world = World::loopback(std::env::current_exe().expect("this program")).await.expect("a cluster");
    let mut failed = 0;
    for (name, check) in processes::CHECKS.into_iter().filter(|(name, _)| !name.starts_with("clock")) {
        failed += usize::from(!one(name, check, &mut world).await);
    }
    for name in ["partition", "power", "full-disk-restart", "clock", "clock-day", "delay"] {
        let refused = quoral_jepsen::nemesis::by_name(name).is_some_and(|n| n.probe(&world.cluster).is_err());
        let result = world::ensure(refused, || "the nemesis claims that it can act on loopback".into());
        failed += usize::from(!report(&format!("{name} refuses"), Duration::ZERO, result));
    }
    failed + keys::all().await
}

async fn one(name: &str, check: Check, world: &mut World) -> bool {
    if let Some(nemesis) = quoral_jepsen::nemesis::by_name(name)
        && let Err(why) = nemesis.probe(&world.cluster)
    {
        eprintln!("SKIPPED {name}: {why}");
        return true;
    }
    let began = Instant::now();
    let result = match tokio::time::timeout(WITHIN, check(world)).await {
        Ok(result) => result,
        Err(_) => Err(format!("not done in {WITHIN:?}")),
    };
    let healed = world.cluster.heal_all().await.map_err(|error| format!("not healed: {error}"));
    let crashed = world.cluster.crashed();
    let whole = if crashed.is_empty() { Ok(()) } else { Err(format!("crashed: {crashed:?}")) };
    report(name, began.elapsed(), result.and(healed).and(whole))
}
