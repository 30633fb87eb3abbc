//! `init`: asks a node to found a new cluster (`src/node/lifecycle/note.rs`).

use std::path::PathBuf;

use clap::Args;

use crate::cli::output::{self, CliError, CliResult, Exit};
use crate::node::host::datadir::{DataDir, DataDirError, keep_new_files_private};
use crate::node::host::owner::act_as_owner_of;

/// Let a node in a container create a new cluster.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  docker exec quoral quoral init /var/lib/quoral
  kubectl exec quoral-0 -- quoral init /var/lib/quoral/data

A node that can't write its bootstrap.note_file does not know whether it is new,
or has lost its disk. So it creates a cluster only after this command. Run it
once, on the first node of bootstrap.nodes, before or after you start that node.
The exit code is 4 if the node has a cluster already.")]
pub struct InitArgs {
    /// Data directory of the node.
    data_dir: PathBuf,
}

impl InitArgs {
    /// Leaves the request in the data directory.
    pub fn run(self) -> CliResult {
        act_as_owner_of(&self.data_dir);
        keep_new_files_private();
        DataDir::request_new_cluster(&self.data_dir).map_err(|error| match error {
            DataDirError::HasCluster { .. } => CliError::new(Exit::Conflict, error.to_string()),
            error => CliError::error(error.to_string()),
        })?;
        output::note("The node will create a new cluster, unless it knows or finds an existing one.");
        Ok(Exit::Done)
    }
}
