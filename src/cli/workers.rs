//! `workers`: shows what the background jobs of each node do and why they wait, and begins a scrub.

use clap::{Args, Subcommand, ValueEnum};
use serde_json::{Value, json};

use super::client::Cluster;
use super::columns::{self, WIDTH};
use super::global::Global;
use super::output::{self, CliResult, Exit, Op};
use crate::proto;
use crate::report::status::words::how_long;
use crate::telemetry::workers::{Work, WorkState};

/// The widths of the first two columns, with the space before the next one.
const WORK: usize = 19;
const STATE: usize = 9;

/// Show what the background jobs of each node do, and why they wait.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral workers
  quoral workers --node n3
  quoral workers run scrub --node n3

`quoral repair` runs anti-entropy now, and `quoral transfers` shows which data
moves between the nodes.")]
pub struct WorkersArgs {
    /// Only this node: its name, its id, or the beginning of its id.
    #[arg(long, global = true, value_name = "NODE")]
    node: Option<String>,
    #[command(subcommand)]
    verb: Option<WorkersVerb>,
}

#[derive(Debug, Subcommand)]
enum WorkersVerb {
    /// Start a background job now, on all nodes or on one. Does not wait for it to finish.
    Run {
        /// The background job.
        work: Begun,
    },
}

/// The work that can be begun.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum Begun {
    /// Read everything that is stored, to find damaged records.
    Scrub,
}

impl WorkersArgs {
    /// Asks one node, which asks the others, and prints the answer.
    pub async fn run(self, global: &Global) -> CliResult {
        let begin = match self.verb {
            None => String::new(),
            Some(WorkersVerb::Run { work: Begun::Scrub }) => Work::Scrub.name().to_owned(),
        };
        // Work that has begun already is not begun again, so the request may be repeated.
        let op = if begin.is_empty() { Op::Read } else { Op::NamedWrite };
        let request = proto::WorkersRequest { node: self.node.unwrap_or_default(), begin };
        let ask = |mut cluster: Cluster| {
            let request = request.clone();
            async move { cluster.workers(request).await }
        };
        let mut answer = global.client()?.call_cluster(op, ask).await?;
        answer.nodes.sort_by_cached_key(|node| columns::by_name(&node.name));
        match (global.json(), &*request.begin) {
            (true, _) => output::print_json(&to_json(&answer))?,
            (false, "") => output::print(to_text(&answer))?,
            (false, begun) => output::print(begun_text(&answer, begun))?,
        }
        let has_answered = answer.nodes.iter().any(|node| node.problem.is_empty());
        Ok(if has_answered { Exit::Done } else { Exit::Unavailable })
    }
}

fn to_json(answer: &proto::WorkersResponse) -> Value {
    let worker = |worker: &proto::Worker| {
        json!({
            "work": worker.work,
            "state": worker.state,
            "done": worker.done,
            "left": worker.left,
            "unit": worker.unit,
            "finished_ago_ms": worker.finished_ago_ms,
            "reason": worker.reason,
            "waits_for": worker.waits_for,
            "backlog_ms": worker.backlog_ms,
            "workable_backlog_ms": worker.workable_backlog_ms,
        })
    };
    let node = |node: &proto::NodeWorkers| {
        json!({
            "node_id": node.node_id,
            "name": node.name,
            "problem": node.problem,
            "workers": node.workers.iter().map(worker).collect::<Vec<_>>(),
        })
    };
    json!({ "nodes": answer.nodes.iter().map(node).collect::<Vec<_>>() })
}

fn begun_text(answer: &proto::WorkersResponse, work: &str) -> String {
    let line = |node: &proto::NodeWorkers| match &*node.problem {
        "" => format!("{}: the {work} has begun\n", node.name),
        problem => format!("{}: the {work} has not begun: {problem}\n", node.name),
    };
    answer.nodes.iter().map(line).collect()
}

/// How much is done, and how much is left.
fn progress(worker: &proto::Worker) -> String {
    let proto::Worker { done, left, unit, .. } = worker;
    match (done, left) {
        // All units are regular plurals.
        (0, 1) => format!("1 {} left", unit.trim_end_matches('s')),
        (0, 0) => String::new(),
        (0, left) => format!("{left} {unit} left"),
        (done, 0) => format!("{done} {unit} done"),
        (done, left) => format!("{done} of {} {unit} done", done.saturating_add(*left)),
    }
}

/// For how long the oldest work has been due; empty if that is less than a second, or not known.
fn backlog(worker: &proto::Worker) -> String {
    match worker.backlog_ms.unwrap_or(0) / 1_000 {
        0 => String::new(),
        seconds => format!("due for {}", how_long(seconds)),
    }
}

fn to_text(answer: &proto::WorkersResponse) -> String {
    let mut text = String::new();
    for node in &answer.nodes {
        if !node.problem.is_empty() {
            text += &format!("{}: no answer: {}\n", node.name, node.problem);
            continue;
        }
        text += &format!("{}\n", node.name);
        // What has nothing to do and nothing to tell would only hide the rest.
        let is_quiet = |worker: &&proto::Worker| {
            worker.state == WorkState::Idle.name()
                && worker.finished_ago_ms.is_none()
                && worker.reason.is_empty()
                && backlog(worker).is_empty()
        };
        let (quiet, others): (Vec<&proto::Worker>, Vec<_>) = node.workers.iter().partition(is_quiet);
        for worker in others {
            let finished =
                worker.finished_ago_ms.map(|ago| format!("finished {} ago", how_long(ago / 1_000)));
            let parts =
                [progress(worker), backlog(worker), worker.reason.clone(), finished.unwrap_or_default()];
            let parts: Vec<String> = parts.into_iter().filter(|part| !part.is_empty()).collect();
            let head = format!("  {:<WORK$}{:<STATE$}", worker.work, worker.state);
            let options = textwrap::Options::new(WIDTH).initial_indent(&head);
            let indent = " ".repeat(head.len());
            let options = options.subsequent_indent(&indent);
            text += textwrap::fill(&parts.join("; "), options).trim_end();
            text.push('\n');
        }
        if !quiet.is_empty() {
            let names: Vec<&str> = quiet.iter().map(|worker| &*worker.work).collect();
            text += &columns::wrap(WIDTH, &format!("  idle since the start: {}", names.join(", ")));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn worker(work: Work, state: &str, finished_ago_ms: Option<u64>) -> proto::Worker {
        let (work, state) = (work.name().into(), state.into());
        proto::Worker { work, state, finished_ago_ms, ..Default::default() }
    }

    #[test]
    fn the_text_says_what_runs_and_why_something_waits() {
        let hints = proto::Worker {
            left: 1,
            unit: "hints".into(),
            backlog_ms: Some(180_000),
            reason: "n3 is down".into(),
            ..worker(Work::Hints, "waiting", None)
        };
        let scrub = proto::Worker {
            done: 34,
            left: 222,
            unit: "partitions".into(),
            reason: "slow, because clients are served".into(),
            ..worker(Work::Scrub, "running", Some(604_800_000))
        };
        let swept = worker(Work::DroppedKeyspaces, "idle", None);
        let off = proto::Worker {
            reason: "storage.compact_bytes is 0".into(),
            ..worker(Work::Compaction, "off", None)
        };
        let node = |name: &str, workers, problem: &str| proto::NodeWorkers {
            name: name.into(),
            workers,
            problem: problem.into(),
            ..Default::default()
        };
        let answer = proto::WorkersResponse {
            nodes: vec![
                node(
                    "n1",
                    vec![worker(Work::AntiEntropy, "idle", Some(12_000)), hints, swept, off, scrub],
                    "",
                ),
                node("n3", Vec::new(), "it did not answer in time"),
            ],
        };
        let expected = "\
n1
  anti-entropy       idle     finished 12 s ago
  hints              waiting  1 hint left; due for 3 min; n3 is down
  compaction         off      storage.compact_bytes is 0
  scrub              running  34 of 256 partitions done; slow, because clients
                              are served; finished 7 days ago
  idle since the start: dropped keyspaces
n3: no answer: it did not answer in time
";
        assert_eq!(to_text(&answer), expected);
        assert_eq!(
            begun_text(&answer, "scrub"),
            "n1: the scrub has begun\nn3: the scrub has not begun: it did not answer in time\n"
        );
        assert_eq!(to_json(&answer)["nodes"][0]["workers"][1]["reason"], json!("n3 is down"));
    }
}
