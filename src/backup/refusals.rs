//! Refuses the restores that would give wrong data, and finds what the user can restore instead (rule 22 of `mod.rs`).
//!
//! Both searches read further manifests. They pass over those that can't be read, as a restore to a time does.

use futures_util::StreamExt as _;

use super::catalog::{Catalog, Selection, some_names};
use super::error::{BackupError, BackupErrorKind};
use super::manifest::{Manifest, Saved, SavedChanges};
use crate::types::time::WallMs;

fn refusal(message: String) -> BackupError {
    BackupError { kind: BackupErrorKind::NoBackup, message }
}

fn find<'a>(manifest: &'a Manifest, name: &str) -> Option<&'a Saved> {
    manifest.keyspaces.iter().find(|saved| saved.name == name)
}

/// The first and the last time to which this backup can set all these keyspaces back.
fn common_range(manifest: &Manifest, names: &[String]) -> Option<(WallMs, WallMs)> {
    let mut common = (WallMs(0), manifest.ended_ms);
    for name in names {
        let (first, last) = find(manifest, name)?.changes.as_ref().and_then(SavedChanges::range)?;
        common = (common.0.max(first), common.1.min(last));
    }
    (common.0 <= common.1).then_some(common)
}

impl Catalog {
    /// The first backup of the selection's cluster that passes `is_wanted`, in the order of this catalog.
    async fn first_of(
        &self,
        selection: &Selection,
        is_wanted: impl Fn(&Manifest) -> bool,
    ) -> Result<Option<Manifest>, BackupError> {
        let mut manifests = self.manifests();
        while let Some((_, manifest)) = manifests.next().await {
            match manifest {
                Ok(found) if selection.cluster.as_ref() == Some(&found.cluster) && is_wanted(&found) => {
                    return Ok(Some(found));
                }
                Err(error) if !error.is_damage() => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(None)
    }

    /// Fails if the selection may have a part of a transaction. `only` and `at` are those with which it was chosen.
    pub async fn check_whole(
        &self,
        selection: &Selection,
        only: Option<&str>,
        at: Option<WallMs>,
    ) -> Result<(), BackupError> {
        let Some(split) = selection.split() else { return Ok(()) };
        let is_whole = |manifest: &Manifest| match only {
            Some(name) => find(manifest, name).is_some_and(|saved| !saved.is_split()),
            None => {
                let mut cas = selection.keyspaces.values().filter(|(_, saved)| {
                    saved.has_transactions() && !selection.unlisted.contains(&saved.name)
                });
                let has_all =
                    manifest.complete || cas.all(|(_, saved)| find(manifest, &saved.name).is_some());
                has_all && !manifest.keyspaces.iter().any(Saved::is_split)
            }
        };
        let earlier = self.only(|name| at.is_none_or(|at| name.ended <= at));
        let by_then = if at.is_some() { " up to that time" } else { "" };
        let other = match earlier.first_of(selection, is_whole).await? {
            Some(whole) => {
                format!("For the newest whole backup{by_then}, pass --at {}", whole.ended_ms.utc())
            }
            None => format!("There is no whole backup{by_then}"),
        };
        Err(refusal(format!(
            "nothing is restored, because the data may have a part of a transaction: {split}. {other}. \
             To restore this data anyway, add --allow-split"
        )))
    }

    /// Fails if a keyspace with a history would get an older state than that of `at`. `with_history` names keyspaces
    /// that had one at that time, even if no backup says so.
    pub async fn check_time(
        &self,
        selection: &Selection,
        at: WallMs,
        with_history: &[String],
    ) -> Result<(), BackupError> {
        let older = selection.unchanged(|_| true);
        // The time of a backup means that backup.
        if older.is_empty() || self.names.iter().any(|name| name.ended == at) {
            return Ok(());
        }
        let mut later = self.only(|name| name.ended > at);
        later.names.reverse();
        let has_any = |manifest: &Manifest| {
            manifest.complete || older.iter().any(|name| find(manifest, name).is_some())
        };
        let next = later.first_of(selection, has_any).await?;
        let uncovered = selection.unchanged(|saved| {
            let in_next = next.as_ref().and_then(|next| find(next, &saved.name));
            saved.changes.is_some()
                || in_next.is_some_and(|next| next.changes.is_some())
                || with_history.contains(&saved.name)
        });
        if uncovered.is_empty() {
            return Ok(());
        }

        let mut times = Vec::from_iter(selection.first.map(|first| first.ended));
        if let Some(next) = next.filter(|next| uncovered.iter().all(|name| find(next, name).is_some())) {
            times.push(next.ended_ms);
            times.extend(common_range(&next, &uncovered).into_iter().flat_map(<[WallMs; 2]>::from));
        }
        let before = times.iter().filter(|time| **time < at).max();
        let after = times.iter().filter(|time| **time > at).min();
        let nearest = Vec::from_iter(before.into_iter().chain(after).map(|time| time.utc()));
        Err(refusal(format!(
            "--at: is {}, but no backup has the changes of {} at that time. The nearest times that can be \
             restored: {}. To take the last earlier backup where changes are missing, add --allow-older",
            at.utc(),
            some_names(&uncovered),
            nearest.join(" and ")
        )))
    }
}
