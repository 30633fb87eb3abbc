//! `bench`: generates load and measures latencies.
//!
//! Without `--rate`, a fixed number of requests is in flight, and when one ends, the next one is sent (closed
//! loop). With `--rate`, request number i is due at i / rate, whatever happened to the requests before it
//! (open loop). Its latency counts from when it was due, so a pause of a node counts for every request that
//! it delayed. If it counted from when it was sent, long pauses would be nearly invisible (coordinated
//! omission).
//!
//! The generator runs on one thread and shares its connections, because it usually runs on the same machine
//! as the nodes that it measures. At the end it removes what it has written, see [`keyspace`].

mod keyspace;
mod plan;
mod plot;
mod report;
mod run;
mod schedule;
mod sessions;
mod way;
mod workload;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tokio::time::Instant;

use self::keyspace::BenchKeyspace;
use self::plan::Plan;
use self::run::Measured;
use self::way::Way;
use self::workload::{Distribution, Records, Workload};
use super::client::{Client, Cluster};
use super::global::{Global, parse_ttl, whole};
use super::outfile;
use super::output::{self, CliError, CliResult, Exit, Op, note};
use super::progress::thousands;
use super::request::{conflicts, keyspace};
use super::signals::Signals;
use crate::proto;
use crate::types::limits;
use crate::types::policy::{Conflicts, Level};

/// The TTL of the workload `churn` without `--ttl`.
const SESSION_TTL: Duration = Duration::from_secs(10);

/// Generate load and measure latencies.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral bench --workload put --seconds 10
  quoral bench --workload a --rate 5000 --plot latency.svg
  quoral bench --workload churn --ttl 1m --seconds 600
  quoral bench --workload get --ops 200000 -o json \\
    --endpoints 127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420

The workloads a to f are those of the Yahoo! Cloud Serving Benchmark (YCSB).

In the workload churn every key dies. Half of the sessions are deleted, and the
others expire. Renewals and deletes take sessions that are younger than half of
the TTL. The nodes purge a dead key only after repair.tombstone_grace_ms, so
only a longer run shows the rate that they can sustain.

Without --rate, the number of requests in flight is always --concurrency. With
--rate, requests are sent on schedule, and the latency of each request counts
from when it was due.

Each request goes to a node that stores its key, as with Quoral's clients. A
request that fails is not sent again.

The requests use a new keyspace, which is dropped at the end. With --keyspace
they use that keyspace, and the written rows are deleted at the end; their
keys are bench-00000000 and so on. With --keep the keyspace and the rows stay:
  quoral bench --workload put --keep
  quoral bench --workload get --no-preload --keyspace bench-1a2b3c4d")]
pub struct BenchArgs {
    /// Kinds of requests.
    #[arg(long, value_enum, ignore_case = true, default_value = "mixed")]
    workload: Workload,
    /// Which keys the requests take. [default: the workload's]
    #[arg(long, value_enum, value_name = "CHOICE")]
    distribution: Option<Distribution>,
    /// Number of requests in flight; with --rate, the largest number.
    #[arg(long, default_value_t = 64, value_name = "REQUESTS")]
    #[arg(value_parser = whole::<u16>(1..=limits::CLI_CONCURRENCY_MAX as u64))]
    concurrency: u16,
    /// Number of connections to each node.
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    #[arg(value_parser = whole::<u16>(1..=256))]
    connections: u16,
    /// How long to measure.
    #[arg(long, default_value_t = 10, value_name = "SECONDS")]
    #[arg(value_parser = whole::<u32>(1..=u32::MAX.into()))]
    seconds: u32,
    /// Measure this many requests, however long it takes.
    #[arg(long, value_name = "COUNT", conflicts_with = "seconds")]
    #[arg(value_parser = whole::<u64>(1..=u64::MAX))]
    ops: Option<u64>,
    /// How long to send the same load before the measurement.
    #[arg(long, default_value_t = 1, value_name = "SECONDS")]
    warmup: u32,
    /// Requests a second, sent on schedule.
    #[arg(long, value_name = "OPS", value_parser = whole::<u32>(1..=1_000_000))]
    rate: Option<u32>,
    /// Size of each value. [default: 100, for YCSB 1000]
    #[arg(long, value_name = "BYTES")]
    #[arg(value_parser = whole::<u32>(0..=limits::VALUE_BYTES_MAX as u64))]
    value_bytes: Option<u32>,
    /// Number of keys; for churn, the most sessions that are in use at once.
    #[arg(long, default_value_t = 100_000, value_name = "COUNT")]
    #[arg(value_parser = whole::<u32>(1..=10_000_000))]
    keys: u32,
    /// TTL of each put. [default: the keyspace's, for churn 10s]
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    ttl: Option<Duration>,
    /// Don't write the keys before gets are measured.
    #[arg(long)]
    no_preload: bool,
    /// Keep the written rows and the new keyspace.
    ///
    /// If the measurement fails, they are removed nevertheless.
    #[arg(long)]
    keep: bool,
    /// Seed for the choice of keys.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Consistency level: replicas that must answer a get. [default: the keyspace's r]
    ///
    /// A number, one, quorum or all.
    #[arg(long, value_name = "R")]
    r: Option<Level>,
    /// Consistency level: replicas that must acknowledge a put. [default: the keyspace's w]
    ///
    /// A number, one, quorum or all.
    #[arg(long, value_name = "W")]
    w: Option<Level>,
    /// Send the requests on one stream to each node; costs less CPU.
    ///
    /// A busy node then lets requests wait instead of refusing them.
    #[arg(long)]
    stream: bool,
    /// Send puts without request ids.
    ///
    /// The client libraries give each put an id, so that it can be sent again safely, and so does this
    /// command. Puts without ids cost the nodes less.
    #[arg(long)]
    unnamed: bool,
    /// Write a chart of the latencies to this SVG file.
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
}

impl BenchArgs {
    /// Runs the measurement, prints the report, and removes what was written.
    pub async fn run(self, global: &Global) -> CliResult {
        if self.stream && self.workload.scans() {
            return Err(CliError::usage("--stream: can't carry the scans of this workload"));
        }
        let mut signals = Signals::new()?;
        let client = global.client()?;
        let target = BenchKeyspace::choose(global.keyspace.as_deref());
        let siblings = !target.is_own && self.is_of_siblings(&client, &target.keyspace).await?;
        let plan = Arc::new(self.plan(global, &target.keyspace, siblings));
        let measured = tokio::select! {
            measured = self.measure(global, &client, &target, &plan) => measured,
            () = signals.next() => Err(CliError::error("bench: stopped by a signal")),
        };
        let ended = measured.and_then(|(measured, builds)| self.report(global, &plan, &measured, &builds));
        let tidied = if self.keep && ended.is_ok() {
            note(target.left());
            Ok(())
        } else {
            let since = Instant::now();
            tokio::select! {
                tidied = target.tidy_up(global, &plan) => tidied,
                () = signals.next_after(since) => Err(CliError::error(target.left())),
            }
        };
        match (ended, tidied) {
            (Err(error), Err(left)) if left != error => {
                note(left.message);
                Err(error)
            }
            (ended, tidied) => tidied.and(ended),
        }
    }

    /// Whether a keyspace keeps siblings. Returns an error if it does and the measurement would write to it.
    async fn is_of_siblings(&self, client: &Client, name: &str) -> Result<bool, CliError> {
        let siblings = match conflicts(&keyspace(client, name, "write").await?)? {
            Conflicts::Siblings => true,
            Conflicts::Lww | Conflicts::Cas => false,
        };
        if siblings && self.workload.writes() {
            return Err(CliError::usage(format!(
                "--keyspace: {name:?} keeps siblings, which bench would pile up; use an lww or cas keyspace"
            )));
        }
        Ok(siblings)
    }

    /// Returns the figures, and the builds of the nodes that they belong to.
    async fn measure(
        &self,
        global: &Global,
        client: &Client,
        target: &BenchKeyspace,
        plan: &Arc<Plan>,
    ) -> Result<(Measured, BTreeSet<String>), CliError> {
        target.prepare(global).await?;
        let mut ways: Vec<Way> = Vec::new();
        for _ in 0..plan.connections {
            let loader = client.loader().await?;
            let keyspace = loader.keyspace(&*plan.keyspace);
            ways.push(Way { keyspace, stream: self.stream.then(|| loader.pipeline()) });
        }
        let builds = builds(client).await;
        if plan.preload {
            note(format!("bench: writing {} keys", thousands(self.keys.into())));
            let failed = run::preload(plan, &ways).await.ok_or_else(|| target.denied())?;
            if failed > 0 {
                return Err(CliError::new(
                    Exit::Unavailable,
                    format!("bench: {failed} of {} keys could not be written to begin with", self.keys),
                ));
            }
        }
        Ok((run::measure(plan, &ways).await, builds))
    }

    fn report(
        &self,
        global: &Global,
        plan: &Plan,
        measured: &Measured,
        builds: &BTreeSet<String>,
    ) -> CliResult {
        if global.json() {
            output::print_json(&report::json(plan, measured, builds))?;
        } else {
            output::print(report::text(plan, measured, builds))?;
        }
        if let Some(path) = &self.plot {
            outfile::write_public(path, plot::svg(&plan.title(), measured).as_bytes())?;
        }
        if measured.done() == 0 {
            let kinds: Vec<String> =
                measured.errors.iter().map(|(code, count)| format!("{count} ended with {code}")).collect();
            let kinds = if kinds.is_empty() { "none was sent".into() } else { kinds.join(", ") };
            let is_denied = ["PERMISSION_DENIED", "UNAUTHENTICATED"]
                .iter()
                .any(|code| measured.errors.contains_key(code));
            let exit = if is_denied { Exit::Denied } else { Exit::Unavailable };
            return Err(CliError::new(exit, format!("bench: no request succeeded: {kinds}")));
        }
        Ok(Exit::Done)
    }

    fn plan(&self, global: &Global, keyspace: &str, siblings: bool) -> Plan {
        let value_bytes = self.value_bytes.unwrap_or(if self.workload.is_ycsb() { 1_000 } else { 100 });
        Plan {
            workload: self.workload,
            distribution: self.distribution.unwrap_or(self.workload.distribution()),
            keyspace: keyspace.to_owned(),
            concurrency: self.concurrency.into(),
            connections: self.connections.into(),
            seconds: Duration::from_secs(self.seconds.into()),
            ops: self.ops,
            warmup: Duration::from_secs(self.warmup.into()),
            rate: self.rate,
            value_bytes: value_bytes as usize,
            noise: value(value_bytes as usize + (1 << 20), self.seed),
            is_written: (0..self.keys).map(|_| AtomicBool::new(false)).collect(),
            inserts: Mutex::new(Records::new(self.keys.into())),
            preload: !self.no_preload && self.workload.reads() && !siblings,
            seed: self.seed,
            r: self.r,
            w: self.w,
            named: !self.unnamed,
            ttl: self.ttl.or((self.workload == Workload::Churn).then_some(SESSION_TTL)),
            timeout: global.timeout(),
        }
    }
}

/// The builds that the nodes run, each one once. A build that can't be found out is "unknown", because a measurement must also
/// work with a node that is down, and without the right `monitor`.
async fn builds(client: &Client) -> BTreeSet<String> {
    let ask = |mut cluster: Cluster| async move { cluster.status(proto::StatusRequest {}).await };
    let nodes = client.call_cluster(Op::Read, ask).await.unwrap_or_default().nodes;
    let mut builds: BTreeSet<String> = nodes.into_iter().map(|node| node.build).collect();
    if builds.remove("") || builds.is_empty() {
        builds.insert("unknown".into());
    }
    builds
}

/// Makes a value of random bytes, which can't be compressed.
fn value(length: usize, seed: u64) -> Bytes {
    let mut value = vec![0; length];
    SmallRng::seed_from_u64(seed).fill_bytes(&mut value);
    value.into()
}
