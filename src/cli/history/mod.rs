//! `history`: shows the changes that keyspaces keep, and sets for how long they do. `src/history/mod.rs` has the protocol.

mod keep;
mod list;
pub mod shards;

use clap::Subcommand;

use super::global::Global;
use super::output::CliResult;

/// Read the changes of a keyspace, and restore it to any second.
///
/// The keyspace must be cas, and needs a history: `quoral keyspace update NAME --history`.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  quoral history list
  quoral history keep 3d")]
pub enum HistoryVerb {
    /// List the histories, with their windows, lags and size.
    List,
    Keep(keep::KeepArgs),
}

impl HistoryVerb {
    pub fn run(self, global: &Global) -> CliResult {
        match self {
            HistoryVerb::List => global.run(list::run(global)),
            HistoryVerb::Keep(args) => global.run(args.run(global)),
        }
    }
}
