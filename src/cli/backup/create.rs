//! `backup create`: its options, and what it prints. `round.rs` makes each backup.

use std::time::Duration;

use clap::Args;

use super::cluster::Cluster;
use super::every::repeat;
use super::list;
use super::round::{Made, Round, Wanted};
use super::store_args::StoreArgs;
use super::times::parse_keep;
use crate::backup::history::some_names;
use crate::backup::manifest::Manifest;
use crate::backup::prune::Pruned;
use crate::backup::store::Store;
use crate::cli::columns::table;
use crate::cli::global::{Global, parse_ttl};
use crate::cli::output::{self, CliError, CliResult, Exit, note};

/// Save keyspaces, their settings and the users, while clients work.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral backup create /backups/quoral
  quoral backup create s3://bucket/quoral --every 1m --keep 14d

For a keyspace with a feed, only the changes since the last backup are saved.
If the command is stopped, the same command resumes it.")]
pub struct CreateArgs {
    #[command(flatten)]
    store: StoreArgs,
    /// Keep running, and begin a backup this often, such as 1m.
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    every: Option<Duration>,
    /// Retention period, such as 14d: delete the backups that it does not need.
    #[arg(long, value_name = "TIME", value_parser = parse_keep)]
    keep: Option<Duration>,
    /// Make a full backup, which depends on no earlier file.
    #[arg(long)]
    full: bool,
    /// Confirm that this cluster replaces the one of the last backup.
    #[arg(long)]
    new_cluster: bool,
}

impl CreateArgs {
    pub(super) fn is_endless(&self) -> bool {
        self.every.is_some()
    }

    pub(super) async fn run(self, global: &Global) -> CliResult {
        let store = self.store.open()?;
        let back_up = async |is_first| self.back_up(global, &store, is_first).await;
        match self.every {
            Some(every) => repeat(every, global.output, back_up).await,
            None => back_up(true).await.map(|()| Exit::Done),
        }
    }

    async fn back_up(&self, global: &Global, store: &Store, is_first: bool) -> Result<(), CliError> {
        let cluster = Cluster::of(global).await?;
        let round = Round {
            cluster: &cluster,
            store,
            wanted: Wanted::of(&cluster, global.keyspace.as_deref()).await?,
            keep: self.keep,
            is_full: self.full,
            is_first,
            may_replace_cluster: self.new_cluster && is_first,
        };
        let mut made = round.back_up().await;
        // The place may be full. Not all servers say so in the same way.
        let failure = made.as_ref().map_or_else(Some, |made| made.failure.as_ref());
        if let Some(failure) = failure.filter(|failure| failure.exit == Exit::Error)
            && round.delete_old([].into()).await.is_ok_and(|pruned| pruned.deleted() > 0 || pruned.bytes > 0)
        {
            note(format!("backup: retrying after this error: {failure}"));
            made = round.back_up().await;
        }
        let Made { name, manifest, failure, is_pruning_due, fresh } = made?;
        if global.json() {
            output::print_json(&list::to_json(name, &manifest))?;
        } else {
            output::print(table(&list::HEAD, &list::rows(&manifest)))?;
        }
        if is_first {
            self.advise(global, &manifest);
        }
        let pruned = if is_pruning_due { round.delete_old(fresh).await } else { Ok(Pruned::default()) };
        failure.map_or(Ok(()), Err)?;
        let pruned = match pruned {
            Ok(pruned) => pruned,
            Err(mut error) => {
                error.message = format!("the backup is saved, but --keep has failed: {error}");
                if !self.is_endless() {
                    return Err(error);
                }
                // Too many backups do less harm than no new ones.
                error.print(global.output);
                return Ok(());
            }
        };
        match pruned.damage.iter().any(|(damaged, _)| *damaged == name) {
            true => {
                Err(CliError::error("the backup builds on a file that can't be read; --full starts over"))
            }
            false => Ok(()),
        }
    }

    fn advise(&self, global: &Global, manifest: &Manifest) {
        if let Some(only) = global.keyspace.as_ref().filter(|_| !manifest.left_out.is_empty()) {
            note(format!("backup: only {only} is saved; left out: {}", some_names(&manifest.left_out)));
        }
        let scanned = manifest.keyspaces.iter().filter(|saved| !saved.settings.feed && saved.records > 0);
        for saved in scanned.filter(|_| self.is_endless()) {
            note(format!(
                "backup: each backup saves all of {0}; `quoral keyspace update {0} --feed` makes them incremental",
                saved.name
            ));
        }
    }
}
