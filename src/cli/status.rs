//! `status`: the state of the cluster, as one of its nodes sees it.
//!
//! The text begins with a [`verdict`]: whether clients can read and write. A table of the nodes follows, and then the
//! [`notes`]: one for each thing that needs attention. It fits into 80 columns.

mod rates;

use std::io::IsTerminal as _;
use std::time::Duration;

use clap::Args;
use tokio::time::Instant;

use self::rates::Rates;
use super::client::Client;
use super::columns::{self, WIDTH, show_size};
use super::global::Global;
use super::history::list::size_line;
use super::output::{self, CliError, CliResult, Exit, Op};
use super::request::who_am_i;
use crate::proto;
use crate::report::sites;
use crate::report::status::json::{proved, to_json};
use crate::report::status::notes;
use crate::report::status::verdict;
use crate::text::escape::printable;
use crate::types::policy::LEDGER;
use crate::types::time::WallMs;

/// How often `--watch` shows the state again.
const EVERY: Duration = Duration::from_secs(2);
/// So many ages of backups fill about two lines.
const BACKUPS_SHOWN: usize = 6;
/// The sizes of so many keyspaces are shown without `--wide`.
const SIZES_SHOWN: usize = 3;

/// Show whether the cluster works, and the state of its nodes.
///
/// Exits 5 while some keys can't be read or written.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral status
  quoral status --watch
  quoral status --endpoints 127.0.0.1:7410 -o json")]
pub struct StatusArgs {
    /// Show for each partition when all its replicas were last proved equal.
    #[arg(long, conflicts_with = "wide")]
    partitions: bool,
    /// Show the nodes' ids, addresses for peers, durability, map versions, releases and engines too, and the sizes of all keyspaces.
    #[arg(long)]
    wide: bool,
    /// Show the state again every 2 s, with rates and latencies, until Ctrl-C.
    #[arg(long)]
    watch: bool,
}

impl StatusArgs {
    /// Asks one node for the state of the cluster, and prints it.
    pub async fn run(self, global: &Global) -> CliResult {
        let client = global.client()?;
        if !self.watch {
            let status = ask(&client).await?;
            return self.show(global, &status, None, "");
        }
        // Clears the terminal. Elsewhere an empty line separates the answers.
        let between = if std::io::stdout().is_terminal() { "\x1b[H\x1b[2J" } else { "\n" };
        let mut before: Option<(Instant, proto::StatusResponse)> = None;
        loop {
            match ask(&client).await {
                Ok(status) => {
                    let now = Instant::now();
                    let seconds = before.as_ref().map_or(0.0, |(at, _)| (now - *at).as_secs_f64());
                    let rates = Rates::between(before.as_ref().map(|(_, status)| status), &status, seconds);
                    // This fails only if stdout is closed. Then nobody reads what follows.
                    self.show(global, &status, Some(&rates), between)?;
                    before = Some((now, status));
                }
                Err(error) if error.exit == Exit::Denied => return Err(error),
                // The cluster may be back the next time.
                Err(error) => error.print(global.output),
            }
            tokio::time::sleep(EVERY).await;
        }
    }

    fn show(
        &self,
        global: &Global,
        status: &proto::StatusResponse,
        rates: Option<&Rates>,
        before: &str,
    ) -> CliResult {
        if global.json() {
            let mut json = to_json(status, self.partitions);
            if let Some(rates) = rates {
                rates.add_to(&mut json);
            }
            output::print_json(&json)?;
        } else if self.partitions {
            output::print(before.to_owned() + &partitions_text(status))?;
        } else {
            let rates = rates.map_or_else(String::new, |rates| rates.text(status));
            output::print(before.to_owned() + &to_text(status, self.wide, &rates))?;
        }
        Ok(if verdict::is_refusing(status) { Exit::Unavailable } else { Exit::Done })
    }
}

/// Asks for the whole state. Fails with exit code 7 if the caller gets only what routing needs.
pub async fn ask(client: &Client) -> Result<proto::StatusResponse, CliError> {
    let ask =
        |mut cluster: super::client::Cluster| async move { cluster.status(proto::StatusRequest {}).await };
    let status = client.call_cluster(Op::Read, ask).await?;
    if !status.routing_only {
        return Ok(status);
    }
    let name = who_am_i(client).await?.user.unwrap_or_default().name;
    Err(CliError::new(
        Exit::Denied,
        format!(
            "user {name:?} lacks the right `monitor`. An administrator gives it with `quoral user grant {name} --monitor`"
        ),
    ))
}

/// Writes for people how long ago replicas were last proved equal.
fn proved_text(at_ms: u64, now_ms: u64) -> String {
    match at_ms {
        0 => "-".into(),
        1 => "never".into(),
        at_ms => age_text(at_ms, now_ms),
    }
}

fn age_text(at_ms: u64, now_ms: u64) -> String {
    match now_ms.saturating_sub(at_ms) / 1_000 {
        seconds @ 0..600 => format!("{seconds} s"),
        seconds @ 600..36_000 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3_600),
    }
}

/// The oldest backups come first, because they may need attention. `None` if no backup was confirmed.
fn backups_line(status: &proto::StatusResponse, is_wide: bool) -> Option<String> {
    let mut backups: Vec<&proto::LastBackup> = status.backups.iter().collect();
    backups.sort_by_key(|backup| backup.mark_ms);
    let one = |of: &&proto::LastBackup| {
        format!("{} {} ago", printable(&of.keyspace), age_text(of.mark_ms, status.now_ms))
    };
    let mut parts: Vec<String> =
        backups.iter().take(if is_wide { usize::MAX } else { BACKUPS_SHOWN }).map(one).collect();
    if parts.len() < backups.len() {
        parts.push(format!("and {} more (see --wide)", backups.len() - parts.len()));
    }
    (!parts.is_empty()).then(|| format!("last backup: {}", parts.join(", ")))
}

/// A line for each of the largest keyspaces. `None` if all are empty, or have no estimate. The internal keyspace has no data of users,
/// so it comes last, and only with `--wide`.
fn size_lines(status: &proto::StatusResponse, is_wide: bool) -> Option<String> {
    let bytes = |size: &proto::KeyspaceSize| size.live_bytes.saturating_add(size.dead_bytes);
    let mut sizes: Vec<_> = status.keyspaces.iter().filter_map(|of| Some((&of.keyspace, of.size?))).collect();
    sizes.retain(|(name, size)| bytes(size) > 0 && (is_wide || *name != LEDGER));
    sizes.sort_by_key(|(name, size)| (*name == LEDGER, std::cmp::Reverse(bytes(size))));
    let mut lines = Vec::new();
    for (name, size) in sizes.iter().take(if is_wide { usize::MAX } else { SIZES_SHOWN }) {
        lines.push(format!(
            "keyspace {} has about {} live and {} dead rows, {}",
            printable(name),
            size.live_rows,
            size.dead_rows,
            show_size(bytes(size))
        ));
    }
    if lines.len() < sizes.len() {
        lines.push(format!("and {} more with rows (see --wide)", sizes.len() - lines.len()));
    }
    (!lines.is_empty()).then(|| lines.join("\n"))
}

fn partitions_text(status: &proto::StatusResponse) -> String {
    let row = |(partition, at_ms): (usize, &u64)| {
        let at = proved(*at_ms).map_or_else(|| "-".into(), |at_ms| WallMs(at_ms).utc());
        vec![partition.to_string(), at, proved_text(*at_ms, status.now_ms)]
    };
    let rows: Vec<Vec<String>> = status.proved_ms.iter().enumerate().map(row).collect();
    columns::table(&["PARTITION", "PROVED EQUAL", "AGO"], &rows)
}

/// The whole text. `rates` is a table that follows the one of the nodes, or nothing.
fn to_text(status: &proto::StatusResponse, is_wide: bool, rates: &str) -> String {
    let or_dash = |text: &str| if text.is_empty() { "-".to_owned() } else { text.to_owned() };
    let row = |node: &proto::NodeStatus| {
        let mut row = vec![
            node.name.clone(),
            columns::show_state(&node.state).to_owned(),
            node.zone.clone(),
            format!("{:.1}%", node.ownership * 100.0),
            show_size(node.disk_bytes),
            node.hints.to_string(),
            or_dash(&node.client_address),
            proved_text(node.proved_ms, status.now_ms),
        ];
        if is_wide {
            row.extend([
                node.node_id.clone(),
                node.address.clone(),
                or_dash(&node.durability),
                node.map_version.to_string(),
                or_dash(&node.release),
                node.release_level.to_string(),
                or_dash(&node.engine),
            ]);
        }
        row
    };
    let mut nodes: Vec<&proto::NodeStatus> = status.nodes.iter().collect();
    nodes.sort_by_key(|node| columns::by_name(&node.name));
    let rows: Vec<Vec<String>> = nodes.into_iter().map(row).collect();
    let head = [
        "NODE",
        "STATE",
        "ZONE",
        "OWNS",
        "DISK",
        "HINTS",
        "CLIENTS",
        "PROVED",
        "ID",
        "PEERS",
        "DURABILITY",
        "MAP",
        "RELEASE",
        "LEVEL",
        "ENGINE",
    ];
    let table = match is_wide {
        true => columns::table(&head, &rows),
        false => columns::table_within(WIDTH, &head[..8], &rows),
    };
    let mut text = columns::wrap(WIDTH, &verdict::text(status)) + &table + rates;
    let histories = status.histories.as_ref().filter(|all| !all.histories.is_empty()).map(size_line);
    let survived = Some(printable(&status.survived_loss));
    let facts = [
        survived,
        size_lines(status, is_wide),
        histories,
        sites::summary(status),
        backups_line(status, is_wide),
    ];
    for line in notes::text(status).lines().chain(facts.iter().flatten().flat_map(|fact| fact.lines())) {
        text += &columns::wrap(WIDTH, line);
    }
    if is_wide {
        text += &format!(
            "cluster {}: layout version {}, map version {}, {} partitions; as {} sees it\n",
            status.cluster_id,
            status.layout_version,
            status.map_version,
            status.partitions,
            status.answered_by,
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_largest_keyspaces_are_shown() {
        let keyspace = |rows: u64| proto::KeyspaceService {
            keyspace: format!("k{rows}"),
            size: Some(proto::KeyspaceSize {
                live_rows: rows,
                dead_rows: 2 * rows,
                live_bytes: 1_024 * rows,
                dead_bytes: 0,
            }),
            ..Default::default()
        };
        let mut status =
            proto::StatusResponse { keyspaces: vec![Default::default(), keyspace(0)], ..Default::default() };
        assert_eq!(size_lines(&status, true), None);
        status.keyspaces.extend([1, 4, 2, 3].map(keyspace));
        let text = size_lines(&status, false).expect("lines");
        assert!(
            text.starts_with("keyspace k4 has about 4 live and 8 dead rows, 4.0 KiB\nkeyspace k3"),
            "{text}"
        );
        assert!(text.ends_with("2.0 KiB\nand 1 more with rows (see --wide)"), "{text}");
        assert!(size_lines(&status, true).expect("lines").ends_with("1.0 KiB"));
        status.keyspaces.push(proto::KeyspaceService { keyspace: LEDGER.into(), ..keyspace(9) });
        assert_eq!(size_lines(&status, false), Some(text));
        assert!(size_lines(&status, true).expect("lines").ends_with("9.0 KiB"));
    }

    #[test]
    fn the_json_has_what_the_contract_names() {
        let status = proto::StatusResponse {
            cluster_id: "c".into(),
            layout_version: 1,
            map_version: 2,
            partitions: 256,
            answered_by: "00000000000000a1".into(),
            proved_ms: vec![0, 1, 90_000],
            now_ms: 100_000,
            release_level: 1,
            upgrade: "n3 must follow".into(),
            nodes: vec![proto::NodeStatus {
                node_id: "00000000000000a1".into(),
                name: "n1".into(),
                address: "127.0.0.1:7401".into(),
                zone: "default".into(),
                state: "alive".into(),
                ownership: 0.25,
                hints: 3,
                disk_bytes: 1_536,
                proved_ms: 90_000,
                ..proto::NodeStatus::default()
            }],
            ..proto::StatusResponse::default()
        };
        let json = to_json(&status, true);
        assert_eq!(json["partitions_proved_ms"], json!([null, null, 90_000]));
        assert!(to_json(&status, false).get("partitions_proved_ms").is_none());
        assert_eq!((&json["cluster_id"], &json["layout_version"]), (&json!("c"), &json!(1)));
        let node = &json["nodes"][0];
        for (key, value) in [
            ("node_id", json!("00000000000000a1")),
            ("name", json!("n1")),
            ("address", json!("127.0.0.1:7401")),
            ("zone", json!("default")),
            ("state", json!("alive")),
            ("ownership", json!(0.25)),
            ("hints", json!(3)),
            ("disk_bytes", json!(1_536)),
            ("proved_ms", json!(90_000)),
        ] {
            assert_eq!(node[key], value, "{key}");
        }
        let text = to_text(&status, false, "");
        assert!(text.contains("25.0%") && text.contains("1.5 KiB") && text.contains("10 s"), "{text}");
        let text = partitions_text(&status);
        assert!(text.contains("never") && text.contains("1970-01-01") && text.contains("10 s"), "{text}");
    }
}
