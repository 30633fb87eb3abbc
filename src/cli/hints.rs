//! `hints`: shows the hints that nodes keep for other nodes, and waits until they are delivered.

use std::time::Duration;

use clap::Subcommand;
use serde_json::{Value, json};

use super::client::Client;
use super::columns::show_size;
use super::global::Global;
use super::output::{self, CliError, CliResult, Exit, Op, note};
use crate::cli::columns;
use crate::proto;
use crate::report::status::words::{only_copies_words, refused_words};
use crate::types::time::WallMs;

/// The time between two requests of `hints wait`.
const EVERY: Duration = Duration::from_millis(200);

/// Show hints, or wait until they are delivered.
///
/// A hint is a write that a node keeps for another node that is unreachable.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  quoral hints list
  quoral hints wait --timeout 10m")]
pub enum HintsVerb {
    /// List how many hints each node keeps for each other node.
    List,
    /// Wait until all hints that exist now are delivered. Without --timeout, there is no time limit.
    Wait,
}

impl HintsVerb {
    /// Asks one node, which asks the others, and prints the answer.
    pub async fn run(self, global: &Global) -> CliResult {
        let client = global.client()?;
        match self {
            HintsVerb::List => {
                let kept = ask(&client).await?;
                if global.json() {
                    output::print_json(&to_json(&kept))?;
                } else {
                    output::print(to_text(&kept))?;
                }
                Ok(Exit::Done)
            }
            HintsVerb::Wait => wait(&client, global.timeout).await,
        }
    }
}

async fn ask(client: &Client) -> Result<proto::HintsResponse, CliError> {
    let ask =
        |mut cluster: super::client::Cluster| async move { cluster.hints(proto::HintsRequest {}).await };
    client.call_cluster(Op::Read, ask).await
}

/// The logs of hints that still have hints from before the call of `hints wait`. `before` has the logs at the
/// time of that call, and `now` the present ones.
fn waiting<'a>(before: &proto::HintsResponse, now: &'a proto::HintsResponse) -> Vec<&'a proto::HintLog> {
    let was_there = |log: &&proto::HintLog| {
        let same = |b: &&proto::HintLog| b.holder == log.holder && b.target == log.target;
        log.hints > 0 && before.logs.iter().find(same).is_some_and(|b| log.oldest <= b.last)
    };
    now.logs.iter().filter(was_there).collect()
}

/// Makes one sentence that says why the hints are not delivered yet.
fn reason(now: &proto::HintsResponse, waiting: &[&proto::HintLog]) -> String {
    let mut parts: Vec<String> = waiting
        .iter()
        .map(|log| {
            let state = if log.target_state == "alive" {
                "on the way".into()
            } else {
                format!("{} is {}", log.target_name, columns::show_state(&log.target_state))
            };
            let hints = columns::count(log.hints, "hint", "hints");
            format!("{hints} for {} on {} ({state})", log.target_name, log.holder_name)
        })
        .collect();
    if !now.silent.is_empty() {
        parts.push(format!("no answer from {}", now.silent_names.join(", ")));
    }
    parts.join("; ")
}

async fn wait(client: &Client, timeout: Option<Duration>) -> CliResult {
    let began = tokio::time::Instant::now();
    let mut before = ask(client).await?;
    let mut silent = before.silent.clone();
    let mut said = String::new();
    loop {
        let now = ask(client).await?;
        // A node that did not answer at first may hold hints from before the call. So all hints in its first
        // answer count.
        let late = silent.iter().filter(|id| !now.silent.contains(id)).cloned().collect::<Vec<_>>();
        before.logs.extend(now.logs.iter().filter(|log| late.contains(&log.holder)).cloned());
        silent.retain(|id| now.silent.contains(id));
        let waiting = waiting(&before, &now);
        if waiting.is_empty() && now.silent.is_empty() {
            return Ok(Exit::Done);
        }
        let why = reason(&now, &waiting);
        if timeout.is_some_and(|timeout| began.elapsed() >= timeout) {
            let text = format!("hints wait: not all hints are delivered: {why}");
            return Err(CliError::new(Exit::Unavailable, text));
        }
        if why != said {
            note(format!("hints wait: {why}"));
            said = why;
        }
        tokio::time::sleep(EVERY).await;
    }
}

fn to_json(kept: &proto::HintsResponse) -> Value {
    let log = |log: &proto::HintLog| {
        json!({
            "holder": log.holder,
            "holder_name": log.holder_name,
            "target": log.target,
            "target_name": log.target_name,
            "target_state": log.target_state,
            "hints": log.hints,
            "only_copies": log.only_copies,
            "bytes": log.bytes,
            "since_ms": log.since_ms,
            "delivered": log.delivered,
            "per_second": log.per_second,
            "refused": log.refused,
            "refusal": log.refusal,
        })
    };
    json!({ "hints": kept.logs.iter().map(log).collect::<Vec<_>>(), "silent": kept.silent })
}

fn to_text(kept: &proto::HintsResponse) -> String {
    let rows: Vec<Vec<String>> = kept
        .logs
        .iter()
        .map(|log| {
            vec![
                log.holder_name.clone(),
                log.target_name.clone(),
                columns::show_state(&log.target_state).to_owned(),
                log.hints.to_string(),
                show_size(log.bytes),
                if log.hints > 0 { WallMs(log.since_ms).utc() } else { "-".into() },
                log.delivered.to_string(),
                format!("{}/s", log.per_second),
                log.refused.to_string(),
            ]
        })
        .collect();
    let mut text = if rows.is_empty() {
        "no hints wait\n".to_owned()
    } else {
        // The columns have short names, so that the table fits into 80 characters.
        let head = ["ON", "FOR", "STATE", "HINTS", "SIZE", "SINCE", "DONE", "RATE", "NOT KEPT"];
        columns::table(&head, &rows)
    };
    for log in kept.logs.iter().filter(|log| log.only_copies > 0) {
        let words = only_copies_words(&log.holder_name, log.only_copies);
        text.push_str(&format!("{words} for {}\n", log.target_name));
    }
    for log in kept.logs.iter().filter(|log| log.refused > 0) {
        let target = format!("{} on {}", log.target_name, log.holder_name);
        // Only `status` asks whether the replicas were found equal since.
        text += &refused_words(&target, log.refused, &log.refusal);
        text += "; anti-entropy repairs such writes, and `quoral status` shows them until it has\n";
    }
    if !kept.silent.is_empty() {
        text.push_str(&format!("no answer from {}\n", kept.silent_names.join(", ")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(holder: &str, target: &str, oldest: u64, last: u64) -> proto::HintLog {
        let holder = holder.to_owned();
        let target = target.to_owned();
        proto::HintLog { holder, target, oldest, last, hints: 3, ..proto::HintLog::default() }
    }

    fn kept(logs: Vec<proto::HintLog>) -> proto::HintsResponse {
        proto::HintsResponse { logs, ..proto::HintsResponse::default() }
    }

    #[test]
    fn only_hints_of_before_the_call_are_waited_for() {
        let before = kept(vec![log("a", "b", 5, 9), log("c", "b", 5, 9)]);
        let now = kept(vec![log("a", "b", 9, 12), log("c", "b", 10, 12), log("a", "c", 3, 12)]);
        let waiting = waiting(&before, &now);
        assert_eq!(
            waiting.iter().map(|log| (&log.holder[..], &log.target[..])).collect::<Vec<_>>(),
            [("a", "b")]
        );
    }

    #[test]
    fn text_and_json_name_holder_and_target() {
        let mut one = log("00a1", "00b2", 5, 9);
        (one.holder_name, one.target_name, one.bytes) = ("n1".into(), "n2".into(), 2_048);
        let text = to_text(&kept(vec![one.clone()]));
        assert!(text.contains("n1") && text.contains("n2") && text.contains("2.0 KiB"), "{text}");
        assert_eq!(to_json(&kept(vec![one]))["hints"][0]["target"], json!("00b2"));
        assert_eq!(to_text(&kept(Vec::new())), "no hints wait\n");
        let (silent, silent_names) = (vec!["00c3".into()], vec!["n3".into()]);
        let without_one = proto::HintsResponse { logs: Vec::new(), silent, silent_names };
        assert_eq!(to_text(&without_one), "no hints wait\nno answer from n3\n");
        assert_eq!(reason(&without_one, &[]), "no answer from n3");
        assert_eq!(to_json(&without_one)["silent"], json!(["00c3"]));
    }

    #[test]
    fn what_is_not_kept_is_shown_and_not_waited_for() {
        let mut one = log("a", "b", 5, 9);
        (one.hints, one.refused, one.refusal) = (0, 7, "there are too many".into());
        let before = kept(vec![one]);
        let text = to_text(&before);
        assert!(text.contains("7 writes were not kept (there are too many); anti-entropy"), "{text}");
        assert!(!text.contains("will deliver"), "it may have done so: {text}");
        assert!(waiting(&before, &before).is_empty());
    }
}
