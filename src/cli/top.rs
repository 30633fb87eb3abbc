//! `top`: shows the busiest and the largest keys of the cluster, and what its slowest requests have waited for.

use std::io::IsTerminal as _;
use std::time::Duration;

use clap::Args;
use clap::builder::RangedU64ValueParser;

use super::client::{Client, Cluster};
use super::columns::{WIDTH, show_size, table, wrap};
use super::global::Global;
use super::output::{self, CliError, CliResult, Exit, Op};
use crate::proto::{LargeKey, NodeWait, RequestRate, SlowRequest, TopRequest, TopResponse};
use crate::report::top::to_json;
use crate::telemetry::top::report::OK;
use crate::text::escape::{escape, printable};
use crate::types::limits::TOP_ROWS;

/// How often `--watch` asks again.
const EVERY: Duration = Duration::from_secs(2);
/// The text leaves out the middle of a longer key, because keys often differ only at one end.
const KEY_CHARS: usize = 40;

/// Show the busiest and largest keys, and the slowest requests.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral top
  quoral top --watch
  quoral top --limit 20 -o json

It covers all nodes and keyspaces, and needs the right `monitor`. Keys that you
may not read are hidden.")]
pub struct TopArgs {
    /// How many rows each list has, at most 20.
    #[arg(long, value_name = "ROWS", default_value_t = 5)]
    #[arg(value_parser = RangedU64ValueParser::<usize>::new().range(1..=TOP_ROWS as u64))]
    limit: usize,
    /// Show the lists again every 2 s, until Ctrl-C.
    #[arg(long)]
    watch: bool,
}

impl TopArgs {
    /// Asks one node, which asks the others, and prints the answer.
    pub async fn run(self, global: &Global) -> CliResult {
        let client = global.client()?;
        let before = match (self.watch, std::io::stdout().is_terminal()) {
            (false, _) => "",
            (true, false) => "\n",
            // This clears the terminal.
            (true, true) => "\x1b[H\x1b[2J",
        };
        loop {
            match self.ask(&client).await {
                Ok(top) if global.json() => output::print_json(&to_json(&top))?,
                Ok(top) => output::print(before.to_owned() + &to_text(&top))?,
                Err(error) if !self.watch || error.exit == Exit::Denied => return Err(error),
                // The cluster may be back the next time.
                Err(error) => error.print(global.output),
            }
            if !self.watch {
                return Ok(Exit::Done);
            }
            tokio::time::sleep(EVERY).await;
        }
    }

    async fn ask(&self, client: &Client) -> Result<TopResponse, CliError> {
        let ask = |mut cluster: Cluster| async move { cluster.top(TopRequest {}).await };
        let mut top = client.call_cluster(Op::Read, ask).await?;
        top.keyspaces.truncate(self.limit);
        top.keys.truncate(self.limit);
        top.slowest.truncate(self.limit);
        top.largest_keys.truncate(self.limit);
        top.largest_values.truncate(self.limit);
        Ok(top)
    }
}

fn to_text(top: &TopResponse) -> String {
    let mut parts = Vec::new();
    let head = ["READS/S", "WRITES/S", "KEYSPACE", "KEY"];
    for (what, rows, head) in [("keyspaces", &top.keyspaces, &head[..3]), ("keys", &top.keys, &head[..])] {
        if !rows.is_empty() {
            let rows: Vec<_> = rows.iter().map(rate_cells).collect();
            parts.push(format!("Busiest {what} of the last minute\n{}", table(head, &rows)));
        }
    }
    let head = ["SIZE", "ROWS", "KEYSPACE", "KEY"];
    for (what, rows) in [("partition keys", &top.largest_keys), ("values", &top.largest_values)] {
        if !rows.is_empty() {
            let rows: Vec<_> = rows.iter().map(size_cells).collect();
            parts.push(format!("Largest {what}\n{}", table(&head, &rows)));
        }
    }
    parts.push(match top.slowest.iter().map(slow_text).collect::<String>() {
        none if none.is_empty() => "No requests in the last 5 minutes.\n".into(),
        requests => format!("Slowest requests of the last 5 minutes\n{requests}"),
    });
    if !top.missing.is_empty() {
        let notes =
            top.missing.iter().map(|of| format!("The requests of {} are missing: {}.", of.node, of.problem));
        parts.push(notes.map(|note| wrap(WIDTH, &note)).collect());
    }
    printable(&parts.join("\n"))
}

fn rate_cells(row: &RequestRate) -> Vec<String> {
    let rate =
        |rate: f64| if rate > 0.0 && rate < 10.0 { format!("{rate:.2}") } else { format!("{rate:.0}") };
    let key = key_text(&row.key, row.key_hidden);
    vec![rate(row.reads_per_second), rate(row.writes_per_second), row.keyspace.clone(), key]
}

fn size_cells(row: &LargeKey) -> Vec<String> {
    let key = [key_text(&row.key, row.key_hidden), key_text(&row.sort, false)].join(" ");
    vec![show_size(row.bytes), row.rows.to_string(), row.keyspace.clone(), key.trim_end().to_owned()]
}

fn key_text(key: &[u8], is_hidden: bool) -> String {
    if is_hidden {
        return "(hidden)".into();
    }
    let mut chars: Vec<char> = escape(key).chars().collect();
    if chars.len() > KEY_CHARS {
        chars.splice(KEY_CHARS / 2..=chars.len() - KEY_CHARS / 2, ['…']);
    }
    chars.into_iter().collect()
}

fn time_text(micros: u64) -> String {
    let ms = micros as f64 / 1_000.0;
    if ms < 10.0 { format!("{ms:.1} ms") } else { format!("{ms:.0} ms") }
}

/// One line says which request it was, one where and when it ran, and one what it has waited for.
fn slow_text(request: &SlowRequest) -> String {
    let SlowRequest { verb, keyspace, node, outcome, .. } = request;
    let key = [key_text(&request.key, request.key_hidden), key_text(&request.sort, false)].join(" ");
    let mut facts = vec![format!("{} s ago on {node}", request.ago_ms / 1_000)];
    facts.extend(request.forwarded_by.iter().map(|other| format!("forwarded by {other}")));
    facts.extend((outcome != OK).then(|| outcome.replace('_', " ")));
    facts.extend(request.culprit.iter().map(|culprit| format!("waited for {culprit}")));
    let at = |at: &NodeWait| {
        format!("{} {}{}", at.node, time_text(at.took_us), if at.answered { "" } else { " (no answer)" })
    };
    let mut waits = Vec::from_iter(request.forwarded_to.iter().map(|to| format!("forwarded to {}", at(to))));
    if waits.is_empty() || request.queue_us > 0 || request.disk_us > 0 {
        waits.push(format!("queue {}, disk {}", time_text(request.queue_us), time_text(request.disk_us)));
    }
    waits.extend(request.replicas.iter().map(at));
    let indent = " ".repeat(10);
    let details = [facts, waits].map(|parts| wrap(WIDTH - indent.len(), &parts.join(", "))).concat();
    let title = format!("{:<9} {verb} {keyspace} {key}", time_text(request.took_us));
    format!("{}\n{}", title.trim_end(), textwrap::indent(&details, &indent))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_stays_one_short_line_of_text() {
        let text = key_text(&[b"\x1b[2J\n", "é".repeat(500).as_bytes(), b"\xff:42"].concat(), false);
        assert_eq!(text.chars().count(), KEY_CHARS);
        assert!(!text.contains(char::is_control) && text.ends_with(":42"), "{text}");
    }
}
