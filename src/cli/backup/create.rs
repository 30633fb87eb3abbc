//! `backup create`: its options, and what it prints. `round.rs` makes each backup.

use std::time::Duration;

use clap::Args;

use super::cluster::Cluster;
use super::every::repeat;
use super::list;
use super::round::{Kind, Made, Round, RoundError, Wanted};
use super::store_args::StoreArgs;
use super::times::parse_keep;
use crate::backup::catalog::some_names;
use crate::backup::manifest::Manifest;
use crate::backup::store::Store;
use crate::cli::global::{Global, parse_ttl};
use crate::cli::output::{self, CliError, CliResult, Exit, note};

/// So many backups are made at most, until one has no flaw.
const TRIES: u32 = 3;

/// Save keyspaces, their settings and the users, while clients work.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral backup create /backups/quoral
  quoral backup create s3://bucket/quoral --every 1m --keep 14d

For a keyspace with a feed, only the changes since the last backup are saved.
If the command is stopped, the same command resumes it. It exits with 5 if the
saved backup may have a part of a transaction, or lacks changes of a history.")]
pub struct CreateArgs {
    #[command(flatten)]
    pub(super) store: StoreArgs,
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
    /// Never delay transactions. The backup may then have a part of one.
    #[arg(long)]
    no_pause: bool,
}

fn print(global: &Global, made: &Made) -> Result<(), CliError> {
    if global.json() {
        output::print_json(&list::to_json(made.name, &made.manifest))?;
    } else {
        output::print(list::to_table(list::rows(&made.manifest)))?;
    }
    Ok(())
}

impl CreateArgs {
    pub(super) fn is_endless(&self) -> bool {
        self.every.is_some()
    }

    pub(super) async fn run(self, global: &Global, store: &Store) -> CliResult {
        let back_up = async |is_first| self.back_up(global, store, is_first).await;
        match self.every {
            Some(every) => repeat(every, global.output, back_up).await,
            None => back_up(true).await.map(|()| Exit::Done).map_err(CliError::from),
        }
    }

    async fn back_up(&self, global: &Global, store: &Store, is_first: bool) -> Result<(), RoundError> {
        let cluster = Cluster::of(global).await?;
        let round = Round {
            cluster: &cluster,
            store,
            wanted: Wanted::of(&cluster, global.keyspace.as_deref()).await?,
            keep: self.keep,
            is_first,
            may_replace_cluster: self.new_cluster && is_first,
            may_pause: !self.no_pause,
        };
        let mut made = round.back_up(if self.full { Kind::Full } else { Kind::Incremental }).await?;
        for _ in 1..TRIES {
            if made.is_worth_another_try(round.may_pause)
                && let Some(flaws) = made.flaws()
            {
                note(format!("backup: it is saved, but one more follows, because {flaws}"));
                made.follow_with(round.back_up(Kind::Incremental).await?);
            }
        }
        print(global, &made)?;
        if is_first {
            self.advise(global, &made.manifest);
        }
        // A failure of this check is only reported, because the next backup switches to the newest chain anyway.
        let has_crossed = round.has_crossed_another(&made).await.unwrap_or_else(|error| {
            note(format!(
                "backup: it is saved, but the command can't look for backups that ran beside it: {error}"
            ));
            false
        });
        if has_crossed {
            note(
                "backup: another backup has ended meanwhile. One more follows, which builds on the latest full backup",
            );
            made.follow_with(round.back_up(Kind::Incremental).await?);
        }
        let deleted = self.delete_old(global, &round, &mut made).await;
        let flawed = made.flaws().map(|flaws| format!("the backup is saved, but {flaws}"));
        if let Some(failure) = made.failure.or(deleted.err()) {
            if let Some(flawed) = flawed {
                note(format!("backup: {flawed}"));
            }
            return Err(failure.into());
        }
        flawed.map_or(Ok(()), |flawed| Err(RoundError::Flawed(flawed)))
    }

    /// Deletes the backups that are too old for `--keep`, if that is due. Pruning also verifies the files on which
    /// the new backup builds. If one of them is damaged, this makes a full backup, and updates `made` to it.
    async fn delete_old(&self, global: &Global, round: &Round<'_>, made: &mut Made) -> Result<(), CliError> {
        if !made.is_pruning_due {
            return Ok(());
        }
        match round.delete_old(made.fresh.clone()).await {
            Ok(pruned) if pruned.damage.iter().any(|(damaged, _)| *damaged == made.name) => {
                note("backup: the backup builds on a file that can't be read, so a full one follows");
                made.follow_with(round.back_up(Kind::Full).await?);
                print(global, made)?;
            }
            Ok(_) => {}
            Err(mut error) => {
                error.message = format!("the backup is saved, but --keep has failed: {error}");
                if !self.is_endless() {
                    return Err(error);
                }
                // Too many backups do less harm than no new ones.
                error.print(global.output);
            }
        }
        Ok(())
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
