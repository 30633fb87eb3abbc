//! `history keep`: sets the window of all histories.

use std::time::Duration;

use clap::Args;
use serde_json::json;

use super::list;
use crate::cli::client::Histories;
use crate::cli::global::{Global, parse_duration};
use crate::cli::output::{self, CliError, CliResult, Exit, Op};
use crate::proto::{HistoriesStatus, KeepHistoryRequest};
use crate::types::limits::HISTORY_WINDOW_MIN;
use crate::types::time::millis;
use crate::types::units::{self, TIMES};

/// Set for how long the changes of all keyspaces are kept; at first it is 2d.
#[derive(Debug, Args)]
pub struct KeepArgs {
    /// From 1h to 35d.
    #[arg(value_name = "TIME", value_parser = parse_duration)]
    window: Duration,
    /// Confirm that a shorter window deletes older changes permanently.
    #[arg(long)]
    yes: bool,
}

impl KeepArgs {
    /// A window below the least one drops nothing, because the node refuses it.
    fn drops_changes(&self, all: &HistoriesStatus) -> bool {
        let is_shorter = (HISTORY_WINDOW_MIN..Duration::from_millis(all.window_ms)).contains(&self.window);
        is_shorter && !all.histories.is_empty()
    }

    pub async fn run(self, global: &Global) -> CliResult {
        let client = global.client()?;
        let before = list::ask(&client).await?;
        let window_ms = millis(self.window);
        let [old, new] = [before.window_ms, window_ms].map(|ms| units::show(ms, &TIMES));
        if !self.yes && self.drops_changes(&before) {
            return Err(CliError::usage(format!(
                "the window of all keyspaces is {old}, and their changes that are older than {new} would be deleted \
                 permanently; add --yes to confirm"
            )));
        }
        let send = |mut histories: Histories, request| async move { histories.keep_history(request).await };
        let answer = client.call_with(Op::Write, KeepHistoryRequest { window_ms }, send).await?;
        if global.json() {
            output::print_json(&json!({
                "window_ms": window_ms,
                "old_window_ms": before.window_ms,
                "map_version": answer.map_version,
            }))?;
        } else {
            output::note(format!("the changes of all keyspaces are kept for {new}; the window was {old}"));
        }
        Ok(Exit::Done)
    }
}
