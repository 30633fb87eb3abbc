//! `history keep`: sets the window of all histories.

use std::time::Duration;

use clap::Args;
use serde_json::json;

use crate::cli::client::Histories;
use crate::cli::global::{Global, parse_duration};
use crate::cli::output::{self, CliResult, Exit, Op};
use crate::proto::KeepHistoryRequest;
use crate::types::time::millis;
use crate::types::units::{self, TIMES};

/// Set for how long the changes of all histories are kept; at first it is 24h.
///
/// A shorter window drops older changes for good.
#[derive(Debug, Args)]
pub struct KeepArgs {
    /// From 1h to 35d.
    #[arg(value_name = "TIME", value_parser = parse_duration)]
    window: Duration,
}

impl KeepArgs {
    pub async fn run(self, global: &Global) -> CliResult {
        let window_ms = millis(self.window);
        let send = |mut histories: Histories, request| async move { histories.keep_history(request).await };
        let answer = global.client()?.call_with(Op::Write, KeepHistoryRequest { window_ms }, send).await?;
        if global.json() {
            output::print_json(&json!({ "window_ms": window_ms, "map_version": answer.map_version }))?;
        } else {
            output::note(format!("changes are kept for {}", units::show(window_ms, &TIMES)));
        }
        Ok(Exit::Done)
    }
}
