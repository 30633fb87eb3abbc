//! Deletes what the rule of `retention.rs` lets go: first manifests, and then chains. It needs no room in the place.
//!
//! Other commands may run meanwhile, so the order of the steps matters (rule 15 of `mod.rs`).

use std::collections::{BTreeMap, BTreeSet};

use futures_util::StreamExt as _;

use super::catalog::Catalog;
use super::chain::{Chain, chains};
use super::error::{BackupError, BackupErrorKind};
use super::folder::DRAFT;
use super::hold::{BACKUP_WITHIN, Hold, Needs, holds};
use super::manifest::{MANIFEST_BYTES, Manifest, Saved};
use super::names::{ChainName, MANIFESTS, ManifestName, SegmentName, hash};
use super::observer::Observer;
use super::retention::{self, Backup, Part, Verdict, Wish};
use super::store::Store;
use crate::types::time::{WallMs, millis};

/// Without a cluster to ask, the clock of this machine is believed only up to this long after the newest backup.
const BELIEVED_MS: u64 = 60_000;

pub struct Pruner<'a> {
    pub store: &'a Store,
    pub wish: Wish,
    pub observer: &'a dyn Observer,
    /// Reads the clock of this machine.
    pub own_time: fn() -> WallMs,
    pub cluster_time: Option<WallMs>,
    /// The hashes of the manifests for which keyspaces are closed. A restore may have been unable to write its hold.
    pub restores: BTreeSet<u128>,
    /// The chains that this command has just written from their beginning.
    pub fresh: BTreeSet<ChainName>,
    /// Whether the user says that no command runs, and that none will go on.
    pub with_stopped: bool,
    pub is_dry: bool,
}

#[derive(Default)]
pub struct Pruned {
    /// Without the backups that just stay. The newest comes first.
    pub verdicts: Vec<(ManifestName, Verdict)>,
    /// The size of the deleted chains.
    pub bytes: u64,
    /// The backups that should have replaced older ones, but can't be read.
    pub damage: Vec<(ManifestName, BackupError)>,
}

struct Plan {
    backups: Vec<Backup>,
    verdicts: Vec<Verdict>,
    now: WallMs,
}

impl Pruned {
    pub fn deleted(&self) -> u64 {
        self.verdicts.iter().filter(|(_, verdict)| *verdict == Verdict::Goes).count() as u64
    }
}

impl Pruner<'_> {
    /// If the rule refuses a backup that the wish names, nothing is deleted.
    pub async fn run(&self, catalog: Catalog) -> Result<Pruned, BackupError> {
        let listed = chains(self.store).await?;
        let mut pruned = Pruned::default();
        let (backups, broken) = self.read(&catalog).await?;
        let mut plan = self.plan(&catalog, backups, &mut pruned.damage).await?;
        let names = plan.backups.iter().map(|backup| backup.name);
        pruned.verdicts = names.zip(plan.verdicts.clone()).filter(|(_, of)| *of != Verdict::Stays).collect();
        if matches!(self.wish, Wish::Named { .. }) {
            pruned.verdicts.iter().try_for_each(|(name, verdict)| refusal(*name, verdict))?;
        }
        pruned.verdicts.extend(broken.into_iter().map(|name| (name, Verdict::Goes)));
        if !self.is_dry {
            let gone = pruned.verdicts.iter().filter(|(_, verdict)| *verdict == Verdict::Goes);
            self.store.remove(MANIFESTS, gone.map(|(name, _)| name.to_string()).collect()).await?;
            for (backup, verdict) in plan.backups.iter().zip(&mut plan.verdicts) {
                // On a full volume the backup stays whole until the next time.
                if let Verdict::Shrinks(kept) = &*verdict
                    && self.shrink(&catalog, backup.name, kept, plan.now).await.is_err()
                {
                    *verdict = Verdict::Stays;
                    pruned.verdicts.retain(|(name, _)| *name != backup.name);
                }
            }
        }
        for chain in self.unneeded(listed, &plan, catalog).await? {
            let mut files = self.store.list(&chain.path()).await?.files;
            files.retain(|(name, _)| SegmentName::parse(name).is_some() || name.starts_with(DRAFT));
            let bytes: u64 = files.iter().map(|(_, size)| size).sum();
            let names = files.into_iter().map(|(name, _)| name).collect();
            let removed = if self.is_dry { Ok(()) } else { self.store.remove(&chain.path(), names).await };
            // A bucket may protect its files for as long as they are kept, and so also those of a backup that was stopped.
            let age_ms = plan.now.0.saturating_sub(chain.began.0);
            match (removed, &self.wish) {
                (Err(error), Wish::Old { keep_ms, .. }) if age_ms < *keep_ms => self
                    .observer
                    .note(&format!("backup: the files of a stopped backup stay for now: {error}")),
                (removed, _) => pruned.bytes += removed.map(|()| bytes)?,
            }
        }
        if !pruned.damage.is_empty() {
            // What another command has deleted meanwhile is no damage.
            let present = Catalog::list(self.store).await?.names;
            pruned.damage.retain(|(name, _)| present.contains(name));
        }
        Ok(pruned)
    }

    /// Also returns the damaged manifests that the wish names. Any other one is an error, because it may name any chain.
    async fn read(&self, catalog: &Catalog) -> Result<(Vec<Backup>, Vec<ManifestName>), BackupError> {
        let mut backups = Vec::new();
        let mut broken = Vec::new();
        let mut chains = BTreeSet::new();
        let mut files = catalog.files();
        while let Some((name, file)) = files.next().await {
            let file = file?;
            match catalog.decode(name, &file) {
                Ok(manifest) => backups.push(Backup::of(name, manifest, &mut chains)),
                Err(error) if hash(&file) == name.hash => return Err(error),
                Err(_) if matches!(&self.wish, Wish::Named { names, .. } if names.contains(&name)) => {
                    broken.push(name)
                }
                Err(error) => {
                    let advice = "Nothing is deleted until `quoral backup delete` is given this file";
                    return Err(error.with_advice(advice));
                }
            }
        }
        retention::sort(&mut backups);
        Ok((backups, broken))
    }

    async fn needs(&self, now: WallMs) -> Result<Vec<Needs>, BackupError> {
        if self.with_stopped { Ok(Vec::new()) } else { holds(self.store, now, !self.is_dry).await }
    }

    /// Decides until all that the verdicts rely on is checked. The holds are read last.
    async fn plan(
        &self,
        catalog: &Catalog,
        mut backups: Vec<Backup>,
        damage: &mut Vec<(ManifestName, BackupError)>,
    ) -> Result<Plan, BackupError> {
        let newest = backups.first().map_or(0, |backup| backup.mark.0);
        let now =
            (self.own_time)().min(self.cluster_time.unwrap_or(WallMs(newest.saturating_add(BELIEVED_MS))));
        let mut checked = BTreeMap::new();
        loop {
            let held = self.needs(now).await?.into_iter().flat_map(Needs::manifests);
            let restores = held.chain(self.restores.iter().copied()).collect();
            let verdicts = retention::decide(&backups, &self.wish, &restores, now);
            let mut unchecked = retention::relied_on(&backups, &verdicts);
            unchecked.retain(|(name, part, shared)| {
                let is_checked = checked.get(&(*name, part.chain.clone())).is_some_and(|done| done <= shared);
                !is_checked && part.files > *shared && !self.fresh.contains(&part.chain)
            });
            if unchecked.is_empty() {
                return Ok(Plan { backups, verdicts, now });
            }
            for (name, part, shared) in unchecked {
                checked.insert((name, part.chain.clone()), shared);
                let Err((number, error)) = self.check(catalog, name, &part, shared).await else { continue };
                if error.is_unreachable() {
                    return Err(error);
                }
                let parts = backups.iter_mut().flat_map(|backup| &mut backup.parts);
                parts
                    .for_each(|other| other.is_damaged |= other.chain == part.chain && other.files >= number);
                damage.push((name, error));
            }
        }
    }

    async fn manifest(&self, catalog: &Catalog, name: ManifestName) -> Result<Manifest, BackupError> {
        catalog.decode(name, &self.store.read(&name.path(), MANIFEST_BYTES).await?)
    }

    /// An error has the number of the first file that it is about.
    async fn check(
        &self,
        catalog: &Catalog,
        name: ManifestName,
        part: &Part,
        shared: u32,
    ) -> Result<(), (u32, BackupError)> {
        let manifest = self.manifest(catalog, name).await.map_err(|error| (part.files, error))?;
        let chain = Chain::list(self.store, &part.chain).await.map_err(|error| (0, error))?;
        for saved in manifest.keyspaces.iter().filter(|saved| saved.chain == *part.chain) {
            chain.check_behind(&saved.tip, saved.settings.conflicts, shared, self.observer).await?;
        }
        Ok(())
    }

    /// Replaces a manifest by one with only these keyspaces. Like a backup, this needs a hold.
    async fn shrink(
        &self,
        catalog: &Catalog,
        name: ManifestName,
        kept: &BTreeSet<String>,
        now: WallMs,
    ) -> Result<(), BackupError> {
        let rest = self.manifest(catalog, name).await?.with_only(kept);
        let chains = rest.keyspaces.iter().flat_map(Saved::chains).map(|(chain, _)| chain.clone()).collect();
        let hold = Hold::take(self.store, "shrink", &Needs::of_backup(now, rand::random(), chains)).await?;
        let replace = async {
            self.manifest(catalog, name).await?;
            let (new_name, bytes) = rest.encode();
            self.store.write(&new_name.path(), bytes).await?;
            self.store.remove(MANIFESTS, vec![name.to_string()]).await
        };
        let result = replace.await;
        hold.release().await;
        result
    }

    /// A backup writes its manifest before it releases its hold. So it shows in one of these three listings.
    async fn unneeded(
        &self,
        listed: BTreeSet<ChainName>,
        plan: &Plan,
        known: Catalog,
    ) -> Result<BTreeSet<ChainName>, BackupError> {
        let is_abandoned = |chain: &ChainName| match &self.wish {
            Wish::Old { keep_ms, scope } => {
                let until = chain.began.0.saturating_add(millis(BACKUP_WITHIN).max(*keep_ms));
                scope.has_chain(chain) && (self.with_stopped || until < plan.now.0)
            }
            Wish::Named { .. } => false,
        };
        let unneeded = |chains, needs: &[Needs]| {
            retention::unneeded(chains, &plan.backups, &plan.verdicts, needs, is_abandoned)
        };
        let mut chains = unneeded(listed, &self.needs(plan.now).await?);
        if chains.is_empty() {
            return Ok(chains);
        }
        let known: BTreeSet<_> = known.names.into_iter().collect();
        let mut newer = Catalog::list(self.store).await?;
        newer.names.retain(|name| !known.contains(name));
        let mut unread = newer.names.len();
        let mut manifests = newer.manifests();
        while let Some((_, manifest)) = manifests.next().await {
            let manifest = manifest?;
            for (chain, _) in manifest.keyspaces.iter().flat_map(Saved::chains) {
                chains.remove(chain);
            }
            unread -= 1;
        }
        // If a manifest is gone again, a later one may have built on it. The chains then wait for the next time.
        Ok(if unread > 0 { BTreeSet::new() } else { unneeded(chains, &self.needs(plan.now).await?) })
    }
}

fn refusal(name: ManifestName, verdict: &Verdict) -> Result<(), BackupError> {
    let why = match verdict {
        Verdict::Newest(keyspace) => {
            format!("no newer good backup of keyspace {keyspace:?} would be left. --newest deletes it anyway")
        }
        Verdict::Restored => {
            "a restore is running or was stopped. If it was abandoned, run `quoral backup prune TARGET --keep TIME --stopped`"
                .into()
        }
        Verdict::Stays | Verdict::Shrinks(_) | Verdict::Goes => return Ok(()),
    };
    let message = format!("nothing is deleted: the backup of {} is needed, because {why}", name.ended.utc());
    Err(BackupError { kind: BackupErrorKind::Needed, message })
}
