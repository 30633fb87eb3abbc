//! `backup`: saves keyspaces to a folder or to S3, checks what is saved, and restores it.
//!
//! `src/backup/mod.rs` has the rules, whose numbers these files cite, and the format. Here are the verbs, what they print, and the steps
//! that talk to a cluster: `round.rs` makes a backup, and `restore.rs` brings one back.

mod allowed;
mod changes;
mod cluster;
mod create;
mod delete;
mod destination;
mod drill;
mod every;
mod fill;
mod list;
mod restore;
mod round;
mod save;
mod store_args;
mod terminal;
pub mod times;
mod users;
mod verify;
mod waits;
mod whole;

use clap::Subcommand;

use self::store_args::StoreArgs;
use super::global::Global;
use super::output::{CliError, CliResult, Exit, note};
use super::signals::Signals;

/// Make, check and restore backups, in a folder or on S3.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  quoral backup create /backups/quoral
  quoral backup create s3://bucket/quoral --every 1m --keep 14d
  quoral backup drill /backups/quoral
  quoral backup restore /backups/quoral --keyspace carts --as old --at 10m

Each command works on all keyspaces, unless --keyspace names one. S3 takes
AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL.")]
pub enum BackupVerb {
    Create(create::CreateArgs),
    List(list::ListArgs),
    Verify(verify::VerifyArgs),
    Restore(restore::RestoreArgs),
    Drill(drill::DrillArgs),
    Prune(delete::PruneArgs),
    Delete(delete::DeleteArgs),
}

impl BackupVerb {
    fn store(&self) -> &StoreArgs {
        match self {
            BackupVerb::Create(args) => &args.store,
            BackupVerb::List(args) => &args.store,
            BackupVerb::Verify(args) => &args.store,
            BackupVerb::Restore(args) => &args.store,
            BackupVerb::Drill(args) => &args.store,
            BackupVerb::Prune(args) => &args.store,
            BackupVerb::Delete(args) => &args.store,
        }
    }

    /// A signal drops the command, which lets a drill remove its node.
    pub async fn run(self, global: &Global) -> CliResult {
        if let Some(name) =
            std::env::var("QUORAL_KEYSPACE").ok().filter(|name| global.keyspace.as_ref() == Some(name))
        {
            note(format!(
                "backup: this command is only about keyspace {name:?}, because QUORAL_KEYSPACE is set"
            ));
        }
        let store = &self.store().open()?;
        let mut signals = Signals::new()?;
        let stopped = match &self {
            BackupVerb::Create(args) if args.is_endless() => Ok(Exit::Done),
            BackupVerb::Create(_) | BackupVerb::Restore(_) | BackupVerb::Prune(_) => {
                Err(CliError::error("stopped; the same command resumes from here"))
            }
            BackupVerb::List(_) | BackupVerb::Verify(_) | BackupVerb::Drill(_) | BackupVerb::Delete(_) => {
                Err(CliError::error("stopped"))
            }
        };
        let command = Box::pin(async {
            match self {
                BackupVerb::Create(args) => args.run(global, store).await,
                BackupVerb::List(args) => args.run(global, store).await,
                BackupVerb::Verify(args) => args.run(global, store).await,
                BackupVerb::Restore(args) => args.run(global, store).await,
                BackupVerb::Drill(args) => args.run(global, store).await,
                BackupVerb::Prune(args) => args.run(global, store).await,
                BackupVerb::Delete(args) => args.run(global, store).await,
            }
        });
        tokio::select! {
            result = command => result,
            () = signals.next() => stopped,
            never = waits::watch_target(store) => match never {},
        }
    }
}
