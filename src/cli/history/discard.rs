//! `history discard`: deletes a history now, and the records of a dropped keyspace that are kept for it.

use clap::Args;
use serde_json::json;

use crate::cli::client::Histories;
use crate::cli::global::Global;
use crate::cli::output::{self, CliError, CliResult, Exit, Op};
use crate::proto::DiscardHistoryRequest;

/// Delete a history now, to free a disk or to erase data.
///
/// It means the histories of all keyspaces that have had this name. A dropped keyspace can then no longer be restored. A keyspace that
/// exists keeps its keys, but its history is switched off, and so are its DynamoDB stream and recovery. Backups are not changed.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral history discard orders --ended --yes")]
pub struct DiscardArgs {
    /// The keyspace, which may have been dropped.
    #[arg(value_name = "KEYSPACE")]
    name: String,
    /// Spare the history that still takes changes.
    #[arg(long)]
    ended: bool,
    /// Go on even if a running restore needs the history. That restore fails.
    #[arg(long)]
    end_restores: bool,
    /// Without this option nothing is deleted.
    #[arg(long)]
    yes: bool,
}

impl DiscardArgs {
    pub async fn run(self, global: &Global) -> CliResult {
        let DiscardArgs { name: keyspace, ended, end_restores, yes } = self;
        let which = if ended { "the ended histories" } else { "all histories" };
        if !yes {
            let also = match ended {
                true => "",
                false => {
                    ". Without --ended this also switches off its history, and its DynamoDB stream and recovery"
                }
            };
            return Err(CliError::usage(format!(
                "{which} of {keyspace:?} would be deleted permanently, and nothing could be restored from them{also}; \
                 add --yes to confirm"
            )));
        }
        let request = DiscardHistoryRequest { keyspace: keyspace.clone(), only_ended: ended, end_restores };
        let send =
            |mut histories: Histories, request| async move { histories.discard_history(request).await };
        let answer = global.client()?.call_with(Op::Write, request, send).await?;
        if global.json() {
            output::print_json(&json!({ "discarded": keyspace, "map_version": answer.map_version }))?;
        } else {
            output::note(format!(
                "{which} of {keyspace:?} are discarded; `quoral history list` shows when all changes are deleted"
            ));
        }
        Ok(Exit::Done)
    }
}
