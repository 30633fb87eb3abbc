//! `backup list`: shows what the manifests say. It reads no chain.

use clap::Args;
use futures_util::StreamExt as _;
use serde_json::{Value, json};

use super::store_args::StoreArgs;
use crate::backup::catalog::{Catalog, backup_of};
use crate::backup::manifest::{Manifest, Saved, SavedChanges};
use crate::backup::names::ManifestName;
use crate::backup::store::Store;
use crate::cli::columns::{show_size, table};
use crate::cli::global::Global;
use crate::cli::output::{self, CliResult, Exit};
use crate::cli::progress::{Progress, thousands};

const HEAD: [&str; 8] = ["ENDED", "KEYSPACE", "KIND", "RECORDS", "SIZE", "WHOLE", "ANY TIME FROM", "UNTIL"];
/// The last two columns are shown only if a backup has changes.
const USUAL_COLUMNS: usize = 6;
/// A longer list is printed as several tables, which bounds the memory.
const TABLE_ROWS: usize = 10_000;

/// List the backups, the oldest first; exits 3 if there is none.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral backup list /backups/quoral
  quoral backup list s3://bucket/quoral --keyspace carts -o json

`quoral backup restore --at` takes the times of the first column. For a keyspace
with a history, it also takes any time between those of the last two columns.")]
pub struct ListArgs {
    #[command(flatten)]
    pub(super) store: StoreArgs,
}

impl ListArgs {
    /// The good backups are listed even if a manifest is damaged, because the user must then choose one of them.
    pub(super) async fn run(self, global: &Global, store: &Store) -> CliResult {
        let only = global.keyspace.as_deref();
        let mut catalog = Catalog::list(store).await?;
        catalog.names.reverse();
        let mut result = Err(catalog.store.lacks(&backup_of(only)).into());
        let mut damage = None;
        let mut waiting = Vec::new();
        let mut progress = Progress::new("list", 0.0);
        let mut manifests = catalog.manifests().enumerate();
        while let Some((done, (name, manifest))) = manifests.next().await {
            let mut manifest = match manifest {
                Ok(manifest) => manifest,
                Err(error) if error.is_unreachable() => return Err(error.into()),
                Err(error) => {
                    if let Some(earlier) = damage.replace(error) {
                        progress.note(&format!("list: {earlier}"));
                    }
                    continue;
                }
            };
            manifest.keyspaces.retain(|saved| only.is_none_or(|name| name == saved.name));
            if manifest.keyspaces.is_empty() {
                continue;
            }
            result = Ok(Exit::Done);
            if global.json() {
                output::print_json(&to_json(name, &manifest))?;
                continue;
            }
            progress.tell("manifests", Some(done as f64 / catalog.names.len() as f64));
            waiting.extend(rows(&manifest));
            if waiting.len() >= TABLE_ROWS {
                progress.clear();
                output::print(to_table(std::mem::take(&mut waiting)))?;
            }
        }
        progress.clear();
        if !waiting.is_empty() {
            output::print(to_table(waiting))?;
        }
        damage.map_or(result, |error| Err(error.into()))
    }
}

fn kind(saved: &Saved) -> &'static str {
    if saved.incremental { "incremental" } else { "full" }
}

fn whole(saved: &Saved) -> &'static str {
    match saved.is_whole() {
        Some(true) => "yes",
        Some(false) => "no",
        None => "unknown",
    }
}

pub fn to_table(mut rows: Vec<Vec<String>>) -> String {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(USUAL_COLUMNS);
    for row in &mut rows {
        row.resize(columns, "-".into());
    }
    table(&HEAD[..columns], &rows)
}

fn changes_bytes(saved: &Saved) -> u64 {
    saved.changes.as_ref().map_or(0, |changes| changes.tip.stored_bytes)
}

pub fn rows(manifest: &Manifest) -> Vec<Vec<String>> {
    let row = |saved: &Saved| {
        let mut row = vec![
            manifest.ended_ms.utc(),
            saved.name.clone(),
            kind(saved).into(),
            thousands(saved.records),
            show_size(saved.bytes.saturating_add(changes_bytes(saved))),
            whole(saved).into(),
        ];
        if let Some((from, until)) = saved.changes.as_ref().and_then(SavedChanges::range) {
            row.extend([from.utc(), until.utc()]);
        }
        row
    };
    manifest.keyspaces.iter().map(row).collect()
}

pub fn to_json(name: ManifestName, manifest: &Manifest) -> Value {
    let keyspace = |saved: &Saved| {
        let Saved { name, mark_ms, records, bytes, .. } = saved;
        let mut keyspace = json!({ "name": name, "kind": kind(saved), "mark_ms": mark_ms, "records": records, "bytes": bytes, "whole": saved.is_whole() });
        if let Some((from, until)) = saved.changes.as_ref().and_then(SavedChanges::range) {
            keyspace["changes"] =
                json!({ "from_ms": from, "until_ms": until, "bytes": changes_bytes(saved) });
        }
        keyspace
    };
    json!({
        "manifest": name.path(),
        "ended": manifest.ended_ms.utc(),
        "ended_ms": manifest.ended_ms,
        "cluster": manifest.cluster,
        "complete": manifest.complete,
        "whole": manifest.keyspaces.iter().map(Saved::is_whole).min().flatten(),
        "left_out": manifest.left_out,
        "users": manifest.users.as_ref().map(Vec::len),
        "keyspaces": manifest.keyspaces.iter().map(keyspace).collect::<Vec<_>>(),
    })
}
