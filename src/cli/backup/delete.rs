//! `backup prune` and `backup delete`. They need no cluster.

use std::collections::BTreeSet;
use std::future::ready;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use futures_util::StreamExt as _;
use serde_json::json;

use super::store_args::StoreArgs;
use super::terminal::Terminal;
use super::times::{now, parse_keep};
use crate::backup::catalog::{Catalog, backup_of};
use crate::backup::hold::release_all;
use crate::backup::manifest::{MANIFEST_BYTES, Manifest};
use crate::backup::names::ManifestName;
use crate::backup::prune::{Pruned, Pruner};
use crate::backup::retention::{Scope, Verdict, Wish};
use crate::backup::store::Store;
use crate::cli::columns::{count, show_size, table};
use crate::cli::global::Global;
use crate::cli::output::{self, CliError, CliResult, Exit, note};
use crate::cli::request::millis;
use crate::text::date::parse_date;
use crate::types::time::WallMs;

/// Delete old backups, but never the newest good one of a keyspace.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral backup prune /backups/quoral --keep 14d --dry-run

It works on a full volume, and while other commands run. The time counts back
from the newest backup, so a wrong clock does no harm.")]
pub struct PruneArgs {
    #[command(flatten)]
    pub(super) store: StoreArgs,
    /// Retention period, such as 14d: keep what is needed to restore any backup of that period.
    #[arg(long, value_name = "TIME", value_parser = parse_keep)]
    keep: Duration,
    /// Abandon interrupted backups and restores. Use it only while none is running.
    #[arg(long)]
    stopped: bool,
    /// Only show what would be deleted.
    #[arg(long)]
    dry_run: bool,
}

/// Delete certain backups; exits 4 if one is needed.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral backup delete /backups/quoral 2026-03-01T14:05:00.123Z

Files that other backups need stay.")]
pub struct DeleteArgs {
    #[command(flatten)]
    pub(super) store: StoreArgs,
    /// A time that `quoral backup list` shows, or a manifest's file.
    #[arg(value_name = "BACKUP", required = true, value_parser = parse_backup)]
    backups: Vec<Named>,
    /// Even delete the newest good backup of a keyspace.
    #[arg(long)]
    newest: bool,
    /// Only show what would be deleted.
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Clone, Copy)]
enum Named {
    Ended(WallMs),
    File(ManifestName),
}

fn parse_backup(text: &str) -> Result<Named, String> {
    let file = Path::new(text).file_name().and_then(|name| ManifestName::parse(name.to_str()?));
    let ended = parse_date(text);
    file.map(Named::File)
        .or(ended.map(Named::Ended))
        .ok_or_else(|| "must be a time as `quoral backup list` shows it, or the file of a manifest".into())
}

fn pruner(store: &Store, wish: Wish, is_dry: bool) -> Pruner<'_> {
    Pruner {
        store,
        wish,
        observer: &Terminal,
        own_time: now,
        cluster_time: None,
        restores: BTreeSet::new(),
        fresh: BTreeSet::new(),
        with_stopped: false,
        is_dry,
    }
}

impl PruneArgs {
    pub(super) async fn run(self, global: &Global, store: &Store) -> CliResult {
        let catalog = Catalog::list(store).await?;
        let only = global.keyspace.as_deref();
        // The pruner reports a manifest that can't be read.
        let may_have =
            |manifest: Manifest| manifest.keyspaces.iter().any(|of| only.is_none_or(|name| name == of.name));
        let has_none =
            catalog.manifests().all(|(_, manifest)| ready(manifest.is_ok_and(|it| !may_have(it)))).await;
        if has_none && !self.stopped {
            return Err(store.lacks(&backup_of(only)).into());
        }
        if self.stopped && !self.dry_run {
            release_all(store).await?;
        }
        let scope = Scope { job: None, keyspaces: global.keyspace.clone().map(|name| [name].into()) };
        let wish = Wish::Old { keep_ms: millis(self.keep), scope };
        let pruner = Pruner { with_stopped: self.stopped, ..pruner(store, wish, self.dry_run) };
        report(global, &pruner.run(catalog).await?, self.dry_run)
    }
}

impl DeleteArgs {
    pub(super) async fn run(self, global: &Global, store: &Store) -> CliResult {
        let catalog = Catalog::list(store).await?;
        let mut names = BTreeSet::new();
        for named in &self.backups {
            let found = catalog.names.iter().copied().filter(|name| match named {
                Named::Ended(ended) => name.ended == *ended,
                Named::File(file) => name == file,
            });
            let found: Vec<_> = found.collect();
            if found.is_empty() {
                return Err(store
                    .lacks(&match named {
                        Named::Ended(ended) => format!("backup that ended at {}", ended.utc()),
                        Named::File(file) => file.path(),
                    })
                    .into());
            }
            names.extend(found);
        }
        if let Some(only) = &global.keyspace {
            for name in &names {
                let manifest = catalog.decode(*name, &store.read(&name.path(), MANIFEST_BYTES).await?)?;
                if let Some(other) = manifest.keyspaces.iter().find(|saved| saved.name != *only) {
                    return Err(CliError::usage(format!(
                        "--keyspace: a backup is deleted as a whole, and that of {} has keyspace {:?}",
                        name.ended.utc(),
                        other.name
                    )));
                }
            }
        }
        let wish = Wish::Named { names, even_newest: self.newest };
        report(global, &pruner(store, wish, self.dry_run).run(catalog).await?, self.dry_run)
    }
}

/// Says why old backups stay.
pub fn note_kept(pruned: &Pruned) {
    for (name, _) in pruned.verdicts.iter().filter(|(_, verdict)| *verdict == Verdict::Restored) {
        note(format!(
            "backup: the backup of {} stays for a restore that is running or was stopped",
            name.ended.utc()
        ));
    }
    for (name, error) in &pruned.damage {
        note(format!(
            "backup: the backup of {} can't be read, so older ones stay: {error}",
            name.ended.utc()
        ));
    }
}

fn report(global: &Global, pruned: &Pruned, is_dry: bool) -> CliResult {
    note_kept(pruned);
    let mut deleted = Vec::new();
    let mut shrunk = Vec::new();
    let mut rows = Vec::new();
    for (name, verdict) in pruned.verdicts.iter().rev() {
        match verdict {
            Verdict::Goes => {
                deleted.push(name.path());
                rows.push(vec![name.ended.utc(), "all".into()]);
            }
            Verdict::Shrinks(kept) => {
                shrunk.push(name.path());
                rows.push(vec![
                    name.ended.utc(),
                    format!("all but {}", Vec::from_iter(kept.clone()).join(", ")),
                ]);
            }
            Verdict::Stays | Verdict::Newest(_) | Verdict::Restored => {}
        }
    }
    if global.json() {
        let report =
            json!({ "deleted": deleted, "shrunk": shrunk, "bytes": pruned.bytes, "dry_run": is_dry });
        return output::print_json(&report).map(|()| Exit::Done);
    }
    if !rows.is_empty() {
        output::print(table(&["ENDED", "DELETED"], &rows))?;
    }
    let (one, many) =
        if is_dry { ("backup would be", "backups would be") } else { ("backup is", "backups are") };
    let backups = count(pruned.deleted(), one, many);
    output::print_line(format!("{backups} deleted, and {} of data.", show_size(pruned.bytes)))?;
    Ok(Exit::Done)
}
