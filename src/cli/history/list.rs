//! `history list`: the histories of all keyspaces, also those that were switched off and are not dropped yet.

use crate::cli::client::{Client, Histories};
use crate::cli::columns::{self, show_size};
use crate::cli::global::Global;
use crate::cli::output::{self, CliError, CliResult, Exit, Op};
use crate::proto::{HistoriesStatus, HistoryInfo, ListHistoriesRequest};
use crate::report::histories;
use crate::report::status::words::how_long;
use crate::types::time::WallMs;
use crate::types::units::{self, TIMES};

pub async fn ask(client: &Client) -> Result<HistoriesStatus, CliError> {
    let send = |mut histories: Histories, request| async move { histories.list_histories(request).await };
    client.call_with(Op::Read, ListHistoriesRequest {}, send).await
}

pub async fn run(global: &Global) -> CliResult {
    let all = ask(&global.client()?).await?;
    if global.json() {
        output::print_json(&histories::to_json(&all))?;
    } else if all.histories.is_empty() {
        output::note("no keyspace has a history; `quoral keyspace update NAME --history` begins one");
    } else {
        output::print(table(&all.histories) + &histories::enabling_lines(&all) + &size_line(&all) + "\n")?;
    }
    Ok(Exit::Done)
}

/// `status` has this line too.
pub fn size_line(all: &HistoriesStatus) -> String {
    let window = units::show(all.window_ms, &TIMES);
    let lag = how_long(all.histories.iter().map(|of| of.lag_ms).max().unwrap_or(0) / 1_000);
    format!("histories keep changes for {window}, have about {}, and lag by {lag}", show_size(all.bytes))
}

fn table(histories: &[HistoryInfo]) -> String {
    let row = |of: &HistoryInfo| {
        vec![
            of.keyspace.clone(),
            of.state.clone(),
            of.shards.to_string(),
            how_long(of.lag_ms / 1_000),
            of.earliest_ms.map_or_else(|| "-".to_owned(), |earliest| WallMs(earliest).utc()),
            if of.uses.is_empty() { "-".to_owned() } else { of.uses.join(",") },
        ]
    };
    let rows: Vec<Vec<String>> = histories.iter().map(row).collect();
    columns::table(&["KEYSPACE", "STATE", "SHARDS", "LAG", "RESTORES FROM", "KEPT FOR"], &rows)
}
