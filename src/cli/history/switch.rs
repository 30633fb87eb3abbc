//! The options of `keyspace create` and `keyspace update` that switch a history on.

use clap::Args;

use crate::cli::global::whole;
use crate::cli::output::{CliError, note};
use crate::proto::KeyspaceInfo;
use crate::types::error::Applied;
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
    /// Looks at the answer of a node. An older one ignores these options, and carries out the rest of the request.
    pub fn check(&self, keyspace: &KeyspaceInfo, state: &str) -> Result<(), CliError> {
        let name = &keyspace.name;
        match &keyspace.history {
            None if self.history => {
                let error = CliError::error(format!(
                    "keyspace {name:?} {state} without a history, because the node runs a release that has none. Upgrade all \
                     nodes, and then run `quoral keyspace update {name} --history`"
                ));
                return Err(CliError { code: "UNIMPLEMENTED", applied: Applied::Maybe, ..error });
            }
            Some(history) if self.history && history.state == "enabling" => {
                note("the nodes switch the history on now; `quoral history list` shows when it is open");
            }
            None | Some(_) => {}
        }
        Ok(())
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
