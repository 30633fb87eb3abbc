//! Finds what a new backup builds on, and keeps other commands from deleting it.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::StreamExt as _;

use super::catalog::{Catalog, Selection};
use super::chain::chains;
use super::error::BackupError;
use super::hold::{BACKUP_WITHIN, Hold, Needs};
use super::manifest::{Job, JobName, Saved, SavedChanges};
use super::names::{ChainKind, ChainName, ManifestName, hash, label};
use super::observer::Observer;
use super::store::Store;
use crate::proto::KeyspaceInfo;
use crate::types::time::{WallMs, millis};

/// The last backup of a job is looked for among so many. If it is not there, `--keep` reads all manifests.
const JOB_WITHIN: usize = 64;

pub struct Base {
    /// The manifests that were there at the beginning, the newest first.
    pub names: Vec<ManifestName>,
    /// That of the last backup.
    pub cluster: Option<String>,
    /// What the last backup of this job says about it.
    pub job: Option<Job>,
    /// Of the new backup and its new chains.
    pub number: u32,
    pub nonce: u32,
    /// By keyspace: the last backup with its number, if a piece can follow it, and the chain of a backup that was stopped since.
    pub last: BTreeMap<String, (u32, Saved)>,
    pub stopped: BTreeMap<String, ChainName>,
    /// By keyspace: the changes that this job has saved last. Those of other jobs don't count, because they may be deleted sooner.
    pub changes: BTreeMap<String, SavedChanges>,
    /// Whether the newest backup of some keyspace extends an old chain, although a backup with a lower number has
    /// finished a newer one. This happens when incremental backups overtake a slow `--full` (rule 17 in `mod.rs`).
    pub is_on_old_chain: bool,
}

impl Base {
    /// A damaged manifest must not end all backups. But a whole one that can't be read is of a newer release, which must go on here.
    pub async fn find(
        store: &Store,
        wanted: &[KeyspaceInfo],
        own: &JobName,
        observer: &dyn Observer,
    ) -> Result<Base, BackupError> {
        let catalog = Catalog::list(store).await?;
        let mut last = Selection::default();
        let mut job = None;
        let mut changes = BTreeMap::new();
        let mut searched_to = 0;
        let mut files = catalog.files().enumerate();
        while let Some((read, (name, file))) = files.next().await {
            let file = file?;
            match catalog.decode(name, &file) {
                Err(error) if hash(&file) != name.hash => observer.note(&format!("backup: {error}")),
                manifest => {
                    let manifest = manifest?;
                    let own_job = manifest.job.clone().filter(|job| job.name == *own);
                    if own_job.is_some() && last.cluster.as_ref().is_none_or(|id| *id == manifest.cluster) {
                        for saved in &manifest.keyspaces {
                            if let Some(found) = &saved.changes {
                                changes.entry(saved.name.clone()).or_insert_with(|| found.clone());
                            }
                        }
                    }
                    job = job.or(own_job);
                    last.offer(manifest, None);
                }
            }
            last.is_done |= wanted.iter().all(|info| last.keyspaces.contains_key(&info.name));
            if last.is_done {
                searched_to = name.number.max(searched_to);
                if job.is_some() || read >= JOB_WITHIN {
                    break;
                }
            }
        }
        drop(files);
        let mut chains = chains(store).await?;
        chains.retain(|chain| chain.kind == ChainKind::Records);
        let by_label: BTreeMap<String, &String> =
            wanted.iter().map(|info| (label(&info.name), &info.name)).collect();
        let mut stopped = BTreeMap::new();
        for chain in &chains {
            let Some(&name) = by_label.get(&chain.label) else { continue };
            let finished = last.keyspaces.get(name).map_or(searched_to, |(number, _)| *number);
            if chain.backup > finished {
                stopped.insert(name.clone(), chain.clone());
            }
        }
        last.keyspaces.retain(|name, _| wanted.iter().any(|info| info.name == *name && info.feed));
        let is_on_old_chain = take_younger_chains(&catalog, &chains, &mut last).await?;
        last.keyspaces.retain(|_, (_, saved)| saved.tip.takes_a_piece());
        Ok(Base {
            number: catalog.names.first().map_or(1, |newest| newest.number.saturating_add(1)),
            nonce: rand::random(),
            names: catalog.names,
            cluster: last.cluster,
            job,
            last: last.keyspaces,
            stopped,
            changes,
            is_on_old_chain,
        })
    }

    /// Forgets the chains that another command may have chosen to delete before it could see the hold.
    pub async fn hold(&mut self, store: &Store, job: &JobName, now: WallMs) -> Result<Hold, BackupError> {
        // Well before a stopped chain counts as abandoned, no backup goes on with it any more.
        self.stopped.retain(|_, chain| now.0.saturating_sub(chain.began.0) < millis(BACKUP_WITHIN) / 2);
        // Without the right `monitor`, `now` is only the clock of this machine.
        let now = self.names.first().map_or(now, |newest| newest.ended.max(now));
        let last = self.last.values().map(|(_, saved)| &saved.chain);
        let chains = last.chain(self.stopped.values()).cloned().collect();
        let hold = Hold::take(store, &format!("{job:?}"), &Needs::of_backup(now, self.nonce, chains)).await?;
        if self.last.is_empty() && self.stopped.is_empty() {
            return Ok(hold);
        }
        let mut present: BTreeSet<_> = match Catalog::list(store).await {
            Ok(catalog) => catalog.names.into_iter().collect(),
            Err(error) => {
                hold.release().await;
                return Err(error);
            }
        };
        let gone: BTreeSet<_> =
            self.names.iter().filter(|name| !present.remove(name)).map(|name| name.number).collect();
        self.last.retain(|_, (number, _)| !gone.contains(number));
        if !present.is_empty() {
            self.stopped.clear();
        }
        Ok(hold)
    }
}

/// Makes each keyspace of `last` build on its newest finished chain, even if that chain belongs to a backup with a
/// lower number (rule 17 in `mod.rs`). Returns whether any entry of `last` was replaced.
///
/// The name of a chain has the number of the backup that began it, so only the manifests with those numbers are read.
async fn take_younger_chains(
    catalog: &Catalog,
    chains: &BTreeSet<ChainName>,
    last: &mut Selection,
) -> Result<bool, BackupError> {
    let is_younger = |chain: &ChainName, last: &Selection| {
        last.keyspaces.values().any(|(_, saved)| chain.label == saved.chain.label && *chain > saved.chain)
    };
    let numbers: BTreeSet<u32> =
        chains.iter().filter(|chain| is_younger(chain, last)).map(|chain| chain.backup).collect();
    let overtaken = catalog.only(|name| numbers.contains(&name.number));
    let mut files = overtaken.files();
    let mut has_replaced = false;
    while let Some((name, file)) = files.next().await {
        // A damaged manifest must not end all backups.
        let Ok(manifest) = catalog.decode(name, &file?) else { continue };
        for saved in manifest.keyspaces {
            if last.cluster.as_ref() == Some(&manifest.cluster) && is_younger(&saved.chain, last) {
                last.keyspaces.insert(saved.name.clone(), (manifest.number, saved));
                has_replaced = true;
            }
        }
    }
    Ok(has_replaced)
}
