//! `backup create`: saves the keyspaces one after the other, and then writes the manifest.
//!
//! A keyspace that can't be saved does not keep the others from their backup. The manifest is then not `complete`, so a restore takes
//! that keyspace from an earlier one, and the command fails.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use futures_util::StreamExt as _;
use tokio::time::{Instant, sleep_until};

use super::chain::chains;
use super::cluster::Cluster;
use super::folder::check_size;
use super::history::{History, Selection};
use super::manifest::{FORMAT, MANIFEST_BYTES, Manifest};
use super::names::hash;
use super::prune::prune;
use super::save::Saver;
use super::store::{Store, StoreArgs};
use super::times::now;
use super::{list, users};
use crate::cli::columns::{count, table};
use crate::cli::global::{Global, parse_ttl};
use crate::cli::output::{self, CliError, CliResult, Exit, note};
use crate::cli::request::{self, not_found, who_am_i};
use crate::proto::{self, KeyspaceInfo};

/// Save keyspaces, their settings and the users, while clients work.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral backup create /backups/quoral
  quoral backup create s3://bucket/quoral --every 1m --keep 14d

Of a keyspace with a feed, only the changes since the last backup are saved.
If the command is stopped, the same command goes on where it was.")]
pub struct CreateArgs {
    #[command(flatten)]
    store: StoreArgs,
    /// Keep running, and begin a backup this often, such as 1m.
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    every: Option<Duration>,
    /// Delete what no restore within this time needs, such as 14d.
    #[arg(long, value_name = "TIME", value_parser = parse_keep)]
    keep: Option<Duration>,
    /// Save all records anew, and build on no earlier file.
    #[arg(long)]
    full: bool,
    /// Confirm that this cluster replaces the one of the last backup.
    #[arg(long)]
    new_cluster: bool,
}

/// Someone who types `--keep 14` means days or backups. Seconds would delete nearly all of them.
fn parse_keep(text: &str) -> Result<Duration, String> {
    if text.ends_with(char::is_numeric) {
        Err("needs a unit, such as 36h or 14d".into())
    } else {
        parse_ttl(text)
    }
}

impl CreateArgs {
    pub(super) fn is_endless(&self) -> bool {
        self.every.is_some()
    }

    pub(super) async fn run(self, global: &Global) -> CliResult {
        let store = self.store.open()?;
        let mut began = Instant::now();
        self.back_up(global, &store, true).await?;
        let Some(every) = self.every else { return Ok(Exit::Done) };
        loop {
            sleep_until(began + every).await;
            began = Instant::now();
            match self.back_up(global, &store, false).await {
                Err(error) if error.exit == Exit::Unavailable => error.print(global.output),
                other => other?,
            }
        }
    }

    async fn back_up(&self, global: &Global, store: &Store, is_first: bool) -> Result<(), CliError> {
        let cluster = Cluster::of(global).await?;
        let (keyspaces, complete) = wanted(&cluster, global.keyspace.as_deref()).await?;
        let history = History::list(store).await?;
        let mut last = last_backups(&history, &keyspaces).await?;
        let is_other = last.cluster.as_ref().is_some_and(|id| *id != cluster.id);
        if is_other && !(self.new_cluster && is_first) {
            // A timer may run while the cluster is empty after a disaster. A restore would then take that empty backup.
            let problem = "has the backups of another cluster, or of this one before it lost all its disks. Restore what you need, and \
                           then run this command once with --new-cluster. Or use another place";
            return Err(CliError::new(Exit::Conflict, store.error("", problem).message));
        }
        let number = history.names.first().map_or(1, |newest| newest.number.saturating_add(1));
        let mut saver = Saver { cluster: &cluster, store, number, chains: BTreeSet::new() };
        if self.full {
            last.keyspaces.clear();
        } else {
            saver.chains = chains(store).await?;
        }
        let users = users::save(&cluster, is_first).await?;
        let mut manifest = Manifest {
            format: FORMAT,
            number,
            ended_ms: now(),
            cluster: cluster.id.clone(),
            complete,
            keyspaces: Vec::new(),
            users,
        };
        let saved = save_all(&saver, &keyspaces, &last, &mut manifest).await;
        if manifest.keyspaces.is_empty() {
            return saved.and(Err(CliError::error("there is no open keyspace to save")));
        }
        manifest.complete &= saved.is_ok();
        manifest.ended_ms = manifest.keyspaces.iter().map(|saved| saved.mark_ms).fold(now(), Ord::max);
        let (name, bytes) = manifest.encode();
        check_size(bytes.len() as u64, MANIFEST_BYTES).map_err(|error| store.error(&name.path(), error))?;
        store.write(&name.path(), bytes).await?;
        confirm(&cluster, &keyspaces, &manifest).await;
        if global.json() {
            output::print_json(&list::to_json(name, &manifest))?;
        } else {
            output::print(table(&list::HEAD, &list::rows(&manifest)))?;
        }
        if is_first && self.is_endless() {
            for saved in manifest.keyspaces.iter().filter(|saved| !saved.settings.feed && saved.records > 0) {
                note(format!(
                    "backup: each backup saves all of {0}; `quoral keyspace update {0} --feed` makes them incremental",
                    saved.name
                ));
            }
        }
        saved.and(self.delete_old(store).await)
    }

    async fn delete_old(&self, store: &Store) -> Result<(), CliError> {
        let Some(keep) = self.keep else { return Ok(()) };
        let failed = |error: CliError| CliError {
            message: format!("the backup is saved, but --keep has failed: {error}"),
            ..error
        };
        let deleted = prune(store, keep).await.map_err(failed)?;
        if deleted > 0 {
            note(format!("backup: {} deleted", count(deleted as u64, "old backup is", "old backups are")));
        }
        Ok(())
    }
}

/// The keyspaces to save, sorted by name, and whether the cluster has no other open one.
async fn wanted(cluster: &Cluster, only: Option<&str>) -> Result<(Vec<KeyspaceInfo>, bool), CliError> {
    if let Some(name) = only {
        return Ok((vec![request::keyspace(&cluster.client, name, "read").await.map_err(not_found)?], false));
    }
    let user = who_am_i(&cluster.client).await?.user.unwrap_or_default();
    let sees_all = user.name.is_empty()
        || user.rights.iter().any(|of| of.keyspace == "*" || matches!(&*of.right, "admin" | "monitor"));
    if !sees_all {
        note(format!("backup: only the keyspaces are saved on which user {:?} has a right", user.name));
    }
    let mut keyspaces = cluster.keyspaces().await?;
    keyspaces.sort_by(|a, b| a.name.cmp(&b.name));
    Ok((keyspaces, sees_all))
}

/// A damaged manifest must not end all backups. But a whole one that can't be read is of a newer release, which must go on here.
async fn last_backups(history: &History, wanted: &[KeyspaceInfo]) -> Result<Selection, CliError> {
    let mut last = Selection::default();
    let mut files = history.files();
    while !last.is_done
        && let Some((name, file)) = files.next().await
    {
        let file = file?;
        match history.decode(name, &file) {
            Err(error) if hash(&file) != name.hash => note(format!("backup: {error}")),
            manifest => last.offer(manifest?, None),
        }
        last.is_done |= wanted.iter().all(|info| last.keyspaces.contains_key(&info.name));
    }
    Ok(last)
}

/// Adds the keyspaces that can be saved to the manifest, and returns the last error.
async fn save_all(
    saver: &Saver<'_>,
    wanted: &[KeyspaceInfo],
    last: &Selection,
    manifest: &mut Manifest,
) -> Result<(), CliError> {
    let mut failure = None;
    for info in wanted {
        let name = &info.name;
        if !info.restoring.is_empty() {
            note(format!("backup: {name} is left out, because it is closed for a restore"));
            continue;
        }
        let saved = saver.save(info, last.keyspaces.get(name)).await;
        // If the keyspace was dropped and created again meanwhile, the saved records may not fit the saved settings.
        let is_there =
            saver.cluster.keyspaces().await?.iter().any(|now| now.id == info.id && now.restoring.is_empty());
        match saved {
            _ if !is_there => {
                note(format!("backup: {name} is left out, because it was dropped or closed meanwhile"))
            }
            Ok(saved) => manifest.keyspaces.push(saved),
            Err(error) => {
                let error = CliError { message: format!("keyspace {name:?} is not saved: {error}"), ..error };
                if let Some(earlier) = failure.replace(error) {
                    note(format!("backup: {earlier}"));
                }
            }
        }
    }
    failure.map_or(Ok(()), Err)
}

/// Tells the nodes the marks. The backup is good even if this fails.
async fn confirm(cluster: &Cluster, keyspaces: &[KeyspaceInfo], manifest: &Manifest) {
    for info in keyspaces {
        let Some(saved) = manifest.keyspaces.iter().find(|saved| saved.name == info.name) else { continue };
        let request = proto::ConfirmBackupRequest {
            keyspace: info.name.clone(),
            keyspace_id: info.id,
            mark_ms: saved.mark_ms.0,
        };
        if let Err(error) = cluster.routed.confirm_backup(request).await {
            return note(format!(
                "backup: it is saved, but `quoral status` and the metrics will not show it: {error}"
            ));
        }
    }
}
