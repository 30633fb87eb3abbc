//! `history`: shows the changes that keyspaces keep, and sets for how long they do. `src/history/mod.rs` has the protocol.

mod discard;
mod keep;
mod lines;
pub mod list;
mod merge;
mod restore;
pub mod shards;
mod show;
pub mod switch;

use clap::Subcommand;

use super::global::{Global, block_on};
use super::output::CliResult;

/// Read the changes of a keyspace, and restore it to any second.
///
/// The keyspace must be cas, and needs a history: `quoral keyspace update NAME --history`.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  quoral history show orders --from 10m
  quoral history list
  quoral history restore orders stock --at 10m --suffix _before
  quoral history keep 3d")]
pub enum HistoryVerb {
    Show(show::ShowArgs),
    /// List the histories, with their windows, lags and size.
    List,
    Keep(keep::KeepArgs),
    Restore(restore::RestoreArgs),
    Discard(discard::DiscardArgs),
}

impl HistoryVerb {
    /// Says why the verb takes no `--keyspace`.
    pub fn scope(&self) -> &'static str {
        match self {
            HistoryVerb::Show(_) => {
                "the keyspace is the first argument: `quoral history show KEYSPACE [KEY]`"
            }
            HistoryVerb::List => "the list has the histories of all keyspaces",
            HistoryVerb::Keep(_) => "all keyspaces have the same window",
            HistoryVerb::Discard(_) => "the keyspace is the argument: `quoral history discard KEYSPACE`",
            HistoryVerb::Restore(_) => {
                "the keyspaces are arguments: `quoral history restore KEYSPACE --as NAME`"
            }
        }
    }

    pub fn run(self, global: &Global) -> CliResult {
        match self {
            HistoryVerb::Show(args) => block_on(args.run(global)),
            HistoryVerb::List => global.run(list::run(global)),
            HistoryVerb::Keep(args) => global.run(args.run(global)),
            HistoryVerb::Discard(args) => global.run(args.run(global)),
            HistoryVerb::Restore(args) => global.run(args.run(global)),
        }
    }
}
