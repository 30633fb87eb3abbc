//! `history list`: the histories of all keyspaces, also those that were switched off and are not dropped yet.

use crate::cli::client::{Client, Histories};
use crate::cli::columns::{self, show_size};
use crate::cli::global::Global;
use crate::cli::output::{self, CliError, CliResult, Exit, Op};
use crate::proto::{HistoriesStatus, HistoryInfo, ListHistoriesRequest};
use crate::report::histories;
use crate::report::status::words::how_long;
use crate::text::escape::printable;
use crate::types::time::WallMs;
use crate::types::units::{self, TIMES};
use crate::wire::history_cursor;

pub async fn ask(client: &Client) -> Result<HistoriesStatus, CliError> {
    let send = |mut histories: Histories, request| async move { histories.list_histories(request).await };
    client.call_with(Op::Read, ListHistoriesRequest {}, send).await
}

pub async fn run(global: &Global) -> CliResult {
    let all = ask(&global.client()?).await?;
    if global.json() {
        let mut json = histories::to_json(&all);
        for (index, of) in all.histories.iter().enumerate() {
            json["histories"][index]["start_cursor"] = history_cursor::start_of(of.log).into();
        }
        output::print_json(&json)?;
    } else if all.histories.is_empty() {
        output::note("no keyspace has a history; `quoral keyspace update NAME --history` begins one");
    } else {
        let closed = all.histories.iter().filter(|of| of.state == "closed");
        let ended = String::from_iter(closed.map(closed_lines));
        output::print(
            table(&all.histories) + &histories::enabling_lines(&all) + &ended + &size_line(&all) + "\n",
        )?;
    }
    Ok(Exit::Done)
}

fn closed_lines(of: &HistoryInfo) -> String {
    let name = printable(&of.keyspace);
    match of.discard.as_str() {
        "" => format!("{}\n{}", ended_line(of), kept_line(of).map_or_else(String::new, |line| line + "\n")),
        "erased" => format!("the history of {name} was discarded, and its changes are deleted\n"),
        _ => format!("the history of {name} was discarded, and its changes are being deleted\n"),
    }
}

/// Says how to restore a dropped keyspace, and how to free its space. `None` if its records are not kept.
pub fn kept_line(of: &HistoryInfo) -> Option<String> {
    let (name, dropped) = (&of.keyspace, WallMs(of.dropped_ms?).utc());
    Some(printable(&format!(
        "the records of {name} are kept for the window: `quoral history restore {name} --at {dropped} --as NAME` \
         brings them back, and `quoral history discard {name} --ended --yes` frees their space"
    )))
}

/// Says how to read a history that has ended. Its name alone may mean a newer one.
pub fn ended_line(of: &HistoryInfo) -> String {
    let (name, began) = (&of.keyspace, WallMs(of.created_ms).utc());
    let command = format!("quoral history show {name} --from {}", history_cursor::start_of(of.log));
    printable(&format!("to read the ended history of {name} that began at {began}, run `{command}`"))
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
