//! The options of `keyspace create` and `keyspace update` that switch a history on.

use clap::Args;

use crate::cli::global::whole;
use crate::cli::output::note;
use crate::proto::KeyspaceInfo;
use crate::types::limits::HISTORY_SHARDS_MAX;

#[derive(Debug, Args)]
pub struct HistoryArgs {
    /// Keep each change of a cas keyspace, for `quoral history`; writes then cost more.
    #[arg(long)]
    pub history: bool,
    /// Shards of that history, a power of two; it can't be changed later. [default: 4]
    #[arg(long, requires = "history", value_name = "COUNT", value_parser = whole::<u32>(1..=HISTORY_SHARDS_MAX.into()))]
    pub shards: Option<u32>,
}

impl HistoryArgs {
    /// Tells the user if the answer of a node shows that the history is not open yet.
    pub fn note_enabling(&self, keyspace: &KeyspaceInfo) {
        if self.history && keyspace.history.as_ref().is_some_and(|history| history.state == "enabling") {
            note("the nodes switch the history on now; `quoral history list` shows when it is open");
        }
    }
}

/// After `--no-history`, someone who needs room on the disks must know what still keeps the history.
pub fn tell_other_uses(keyspace: &KeyspaceInfo) {
    let Some(history) = &keyspace.history else { return };
    let reason = match history.uses.join(" and ").as_str() {
        "" => "until a running restore is complete".to_owned(),
        uses => format!("for the table's {uses}, which DynamoDB's calls switch off"),
    };
    note(format!("the history goes on {reason}; `quoral history discard` ends it now"));
}
