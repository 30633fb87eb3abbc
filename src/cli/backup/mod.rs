//! `backup`: saves keyspaces to a folder or to S3, checks what is saved, and restores it.
//!
//! A *chain* has the events of one keyspace's stream (`src/feed/mod.rs`): a scan, and then a *piece* of the feed for each later backup.
//! Each of its files names the one before, and has the cursor behind it. So a stopped backup goes on from its last file. A *manifest*
//! is one backup: the users, and for each keyspace its settings, its mark and the last file of its chain.
//!
//! # Rules
//!
//! They continue those of the feed.
//!
//! 10. Files never change, and the manifest is written last. Each name has the hash of the content. So half a backup never counts,
//!     and two commands can't overwrite each other's files, even on a server that ignores "only if absent".
//! 11. A restore takes the last event of each key, and merges none. A merge would bring back a sibling that was deleted and purged.
//! 12. A restore fills a keyspace that is closed to clients and purges, until a scan has found the keys and values of the backup.
//! 13. An import names the key and not its partition, so the keyspace may have another name and the cluster another shape.
//! 14. `cas` values get new ballots (`src/version/restored.rs`).
//! 15. One rule says what may be deleted (`retention.rs`), and commands need no lock. A backup or a restore writes a *hold*, and then
//!     checks that its manifest is still there. A deletion removes manifests, and then reads the holds before it removes chains. So
//!     one of the two sees the other. A restore that begins just as its manifest is deleted can finish, but not go on after a stop.
//! 16. A chain ends if the cluster may have lost what the chain has: at a gap, when a majority of the replicas has new
//!     incarnations, and if all nodes were restarted during a scan without a feed. Otherwise a backup would have what a
//!     return to a snapshot has undone.
//!
//! Hashes find damage, but no forgery: whoever can write the files can make a backup with any content.
//!
//! # When a new chain begins
//!
//! A backup is a new scan when the pieces are as large as the old scan and over 1 MiB, after 10 000 pieces, after a gap in the feed, when
//! a file is missing, or when the feed makes no progress for a minute. A stopped scan without a feed keeps its mark, so it begins anew
//! after a pause of two hours.
//!
//! # The format
//!
//! This is format 1, and `tests/process/backup/format-1` is its fixture. A file of a chain that has a collection of the Redis front end
//! says format 2, and differs in nothing else. So an older release refuses it by name, before a restore changes anything.
//!
//! - `manifests/NUMBER-ENDED-HASH.json` is one backup (`manifest.rs`). If it is lost, the backup looks like one that was stopped, and a
//!   restore takes the one before. So a restore always prints its marks.
//! - `chains/NUMBER-BEGAN-RANDOM-KEYSPACE/NUMBER-HASH.zst` is a file of a chain, usually of up to 5 MiB. Its first line has `format`, the
//!   file before it and the cursor behind it. `segment.rs` describes the events that follow. An empty record is a delete.
//! - `chains/hold-RANDOM` is a hold (`hold.rs`). Older releases ignore it.
//!
//! `HASH` is the first 128 bits of the file's BLAKE3, and times are milliseconds since 1970.

mod base;
mod chain;
mod cluster;
mod create;
mod delete;
mod destination;
mod drill;
mod every;
mod fill;
mod folder;
mod history;
mod hold;
mod last_events;
mod list;
mod manifest;
mod names;
mod prune;
mod restore;
mod retention;
mod round;
mod s3;
mod save;
mod segment;
mod store;
mod sums;
mod times;
mod users;
mod verify;

use clap::Subcommand;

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
    /// A signal drops the command, which lets a drill remove its node.
    pub async fn run(self, global: &Global) -> CliResult {
        if let Some(name) =
            std::env::var("QUORAL_KEYSPACE").ok().filter(|name| global.keyspace.as_ref() == Some(name))
        {
            note(format!(
                "backup: this command is only about keyspace {name:?}, because QUORAL_KEYSPACE is set"
            ));
        }
        let mut signals = Signals::new()?;
        let stopped = match &self {
            BackupVerb::Create(args) if args.is_endless() => Ok(Exit::Done),
            BackupVerb::Create(_) | BackupVerb::Restore(_) | BackupVerb::Prune(_) => {
                Err(CliError::error("stopped; the same command goes on from here"))
            }
            BackupVerb::List(_) | BackupVerb::Verify(_) | BackupVerb::Drill(_) | BackupVerb::Delete(_) => {
                Err(CliError::error("stopped"))
            }
        };
        let command = Box::pin(async {
            match self {
                BackupVerb::Create(args) => args.run(global).await,
                BackupVerb::List(args) => args.run(global).await,
                BackupVerb::Verify(args) => args.run(global).await,
                BackupVerb::Restore(args) => args.run(global).await,
                BackupVerb::Drill(args) => args.run(global).await,
                BackupVerb::Prune(args) => args.run(global).await,
                BackupVerb::Delete(args) => args.run(global).await,
            }
        });
        tokio::select! {
            result = command => result,
            () = signals.next() => stopped,
        }
    }
}
