//! One backup of `backup create`: saves the keyspaces one after the other, writes the manifest, and deletes old backups.
//!
//! A keyspace that can't be saved does not keep the others from their backup. The manifest is then not `complete`, so a restore takes
//! that keyspace from an earlier one, and the command fails.
//!
//! With `--keep`, a file that can't be written makes the round delete old backups first, and then try again. Some S3 servers answer a
//! full disk with a general server error. The request is then repeated for a minute before anything is deleted, and the command exits
//! with 5 if deleting makes no room.

use std::collections::BTreeSet;
use std::time::Duration;

use super::changes::{ChangeSaver, MissingChanges};
use super::cluster::Cluster;
use super::delete::note_kept;
use super::save::Saver;
use super::terminal::Terminal;
use super::times::now;
use super::users;
use super::whole::{CatchUp, SavedById, Split};
use crate::backup::base::Base;
use crate::backup::catalog::Catalog;
use crate::backup::chain::Chain;
use crate::backup::error::BackupError;
use crate::backup::folder::check_size;
use crate::backup::manifest::{FORMAT, Job, JobName, MANIFEST_BYTES, Manifest, Saved};
use crate::backup::names::{ChainName, ManifestName};
use crate::backup::prune::{Pruned, Pruner};
use crate::backup::retention::{Scope, Wish};
use crate::backup::store::Store;
use crate::cli::columns::count;
use crate::cli::output::{CliError, Exit, note};
use crate::cli::request::{self, conflicts, millis, not_found, who_am_i};
use crate::proto::{self, KeyspaceInfo, UserRight};
use crate::types::policy::Conflicts;
use crate::types::time::WallMs;

/// `--keep` reads all manifests, so it waits until one in so many has become old. Otherwise each minute would cost thousands of requests.
const OLD_SHARE: usize = 20;
/// Among many backups of other jobs it waits for at most this share of its time, or for an hour if that is longer.
const LATE_SHARE: u64 = 20;
const HOUR_MS: u64 = 3_600_000;
const NOTHING_OPEN: &str = "there is no open keyspace to save";

pub struct Round<'a> {
    pub cluster: &'a Cluster,
    pub store: &'a Store,
    pub wanted: Wanted,
    pub keep: Option<Duration>,
    pub is_first: bool,
    pub may_replace_cluster: bool,
    pub may_pause: bool,
}

/// What a command is to save.
pub struct Wanted {
    job: JobName,
    /// Sorted by name. Closed ones are not among them.
    keyspaces: Vec<KeyspaceInfo>,
    /// The names of all keyspaces that the login sees.
    seen: Vec<String>,
    sees_all: bool,
    /// The keyspaces that it may read, unless those are all.
    readable: Option<BTreeSet<String>>,
}

/// Whether a backup may build on earlier files.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Incremental,
    Full,
}

/// Why a backup has failed.
pub enum RoundError {
    /// The backup is saved, but is not whole, or lacks changes of a history. `--every` goes on as after a success.
    Flawed(String),
    /// A restore has closed the keyspaces that were to be saved. `--every` retries until the restore has ended.
    Closed,
    Other(CliError),
}

impl From<CliError> for RoundError {
    fn from(error: CliError) -> RoundError {
        RoundError::Other(error)
    }
}

impl From<BackupError> for RoundError {
    fn from(error: BackupError) -> RoundError {
        RoundError::Other(error.into())
    }
}

impl From<RoundError> for CliError {
    fn from(error: RoundError) -> CliError {
        match error {
            RoundError::Flawed(message) => CliError::new(Exit::Unavailable, message),
            RoundError::Closed => CliError::error(NOTHING_OPEN),
            RoundError::Other(error) => error,
        }
    }
}

/// A backup whose manifest is written.
pub struct Made {
    pub name: ManifestName,
    pub manifest: Manifest,
    /// The last keyspace that could not be saved.
    pub failure: Option<CliError>,
    /// Why it may have a part of a transaction.
    split: Option<Split>,
    missing: MissingChanges,
    pub is_pruning_due: bool,
    /// The chains that it has written from their beginning.
    pub fresh: BTreeSet<ChainName>,
    /// The manifests that existed when this backup began, the newest first.
    earlier: Vec<ManifestName>,
}

impl Made {
    /// Says what a restore would miss in the saved keyspaces.
    pub fn flaws(&self) -> Option<String> {
        let split = self.split.iter().map(|split| format!("it may have a part of a transaction: {split}"));
        let missing = self.missing.unsaved.iter().chain(&self.missing.lost).cloned();
        let flaws: Vec<String> = split.chain(missing).collect();
        (!flaws.is_empty()).then(|| flaws.join(". Also, "))
    }

    /// Whether it has a flaw for a reason that another backup may not meet.
    pub fn is_worth_another_try(&self, may_pause: bool) -> bool {
        self.missing.has_resumed_scan || (may_pause && self.may_become_whole())
    }

    fn may_become_whole(&self) -> bool {
        let has_scanned_with_feed =
            |saved: &Saved| saved.has_transactions() && saved.settings.feed && !saved.incremental;
        match self.split {
            Some(Split::Lost | Split::Resumed) => true,
            // The next one is incremental, and so much shorter.
            Some(Split::TooManyKeys) => self.manifest.keyspaces.iter().any(has_scanned_with_feed),
            Some(Split::Busy | Split::Failed(_)) | None => false,
        }
    }

    /// Replaces this backup by `next`, a further backup of the same command. The failure, the lost changes, the
    /// need to prune and the fresh chains of this one are carried over, because the command has not acted on them.
    pub fn follow_with(&mut self, mut next: Made) {
        next.failure = next.failure.or(self.failure.take());
        next.missing.lost.append(&mut self.missing.lost);
        next.is_pruning_due |= self.is_pruning_due;
        next.fresh.append(&mut self.fresh);
        *self = next;
    }
}

impl Wanted {
    pub async fn of(cluster: &Cluster, only: Option<&str>) -> Result<Wanted, CliError> {
        let mut keyspaces = cluster.keyspaces().await?;
        keyspaces.sort_by(|a, b| a.name.cmp(&b.name));
        let seen = keyspaces.iter().map(|info| info.name.clone()).collect();
        let mut wanted = Wanted { job: JobName::All, keyspaces, seen, sees_all: false, readable: None };
        if let Some(name) = only {
            wanted.keyspaces =
                vec![request::keyspace(&cluster.client, name, "read").await.map_err(not_found)?];
            wanted.job = JobName::Keyspace(name.into());
            wanted.readable = Some([name.into()].into());
        } else {
            let user = who_am_i(&cluster.client).await?.user.unwrap_or_default();
            let has = |test: fn(&UserRight) -> bool| user.name.is_empty() || user.rights.iter().any(test);
            wanted.sees_all = has(|of| of.keyspace == "*" || matches!(&*of.right, "admin" | "monitor"));
            if !wanted.sees_all {
                note(format!(
                    "backup: only the keyspaces are saved on which user {:?} has a right",
                    user.name
                ));
            }
            if !has(|of| of.keyspace == "*" || of.right == "admin") {
                wanted.job = JobName::User(user.name);
                wanted.readable = Some(user.rights.into_iter().map(|of| of.keyspace).collect());
            }
        }
        for info in wanted.keyspaces.extract_if(.., |info| !info.restoring.is_empty()) {
            note(format!("backup: {} is left out, because it is closed for a restore", info.name));
        }
        Ok(wanted)
    }
}

/// `pruned_to` is the cutoff of the last time at which the job has read all manifests.
fn is_pruning_due(names: &[ManifestName], keep_ms: u64, pruned_to: WallMs, cutoff: WallMs) -> bool {
    let old = names.iter().filter(|name| pruned_to < name.ended && name.ended <= cutoff).count();
    let is_late = cutoff.0.checked_sub(pruned_to.0).is_none_or(|ms| ms > HOUR_MS.max(keep_ms / LATE_SHARE));
    names.len() < OLD_SHARE || old * OLD_SHARE >= names.len() || is_late
}

impl Round<'_> {
    /// For deleting, a time counts only if both clocks have reached it.
    fn safe_time(&self) -> WallMs {
        now().min(self.cluster.clock())
    }

    /// Makes one backup. If a write to the store fails and `--keep` can delete something, it tries once more.
    ///
    /// Any failed write counts, because some full servers only answer with a general error, or close the connection.
    pub async fn back_up(&self, kind: Kind) -> Result<Made, RoundError> {
        let failed_writes = self.store.failed_writes();
        let made = self.attempt(kind).await;
        let failure = match &made {
            Ok(made) => made.failure.as_ref(),
            Err(RoundError::Other(error)) => Some(error),
            Err(RoundError::Flawed(_) | RoundError::Closed) => None,
        };
        if let Some(failure) = failure
            && self.store.failed_writes() > failed_writes
            && self.delete_old([].into()).await.is_ok_and(|pruned| pruned.deleted() > 0 || pruned.bytes > 0)
        {
            note(format!("backup: retrying after this error: {failure}"));
            return self.attempt(kind).await;
        }
        made
    }

    /// Whether another backup ran at the same time as `made`, and the newest backup now extends an outdated chain.
    /// The caller must then make one more backup (rule 17 of `src/backup/mod.rs`).
    pub async fn has_crossed_another(&self, made: &Made) -> Result<bool, CliError> {
        let is_known = |name: &ManifestName| {
            *name == made.name || made.earlier.binary_search_by(|earlier| name.cmp(earlier)).is_ok()
        };
        if Catalog::list(self.store).await?.names.iter().all(is_known) {
            return Ok(false);
        }
        Ok(self.base().await?.is_on_old_chain)
    }

    async fn base(&self) -> Result<Base, BackupError> {
        Base::find(self.store, &self.wanted.keyspaces, &self.wanted.job, &Terminal).await
    }

    async fn attempt(&self, kind: Kind) -> Result<Made, RoundError> {
        let Round { cluster, store, .. } = *self;
        let mut base = self.base().await?;
        if base.cluster.as_ref().is_some_and(|id| *id != cluster.id) && !self.may_replace_cluster {
            // A timer may run while the cluster is empty after a disaster. A restore would then take that empty backup.
            let problem = "has the backups of another cluster, or of this one before it lost all its disks. Restore what you need, and \
                           then run this command once with --new-cluster. Or use another backup target";
            return Err(CliError::new(Exit::Conflict, store.error("", problem).message).into());
        }
        if kind == Kind::Full {
            base.last.clear();
            base.stopped.clear();
        }
        let hold = base.hold(store, &self.wanted.job, cluster.clock()).await?;
        let made = self.write(base).await;
        hold.release().await;
        made
    }

    async fn write(&self, base: Base) -> Result<Made, RoundError> {
        let Round { cluster, store, ref wanted, .. } = *self;
        let mut manifest = Manifest {
            format: FORMAT,
            number: base.number,
            ended_ms: WallMs(0),
            cluster: cluster.id.clone(),
            complete: wanted.sees_all,
            keyspaces: Vec::new(),
            users: users::save(cluster, self.is_first).await?,
            left_out: wanted.seen.clone(),
            job: None,
        };
        let mut failure = None;
        let (split, missing) = self.save_all(&base, &mut manifest, &mut failure).await?;
        if manifest.keyspaces.is_empty() {
            return Err(match failure {
                Some(failure) => failure.into(),
                None if wanted.seen.is_empty() => CliError::error(NOTHING_OPEN).into(),
                None => RoundError::Closed,
            });
        }
        // `prune --stopped` deletes files in spite of the hold.
        for (chain, tip) in manifest.keyspaces.iter().flat_map(Saved::chains) {
            if tip.segment.is_some() && !Chain::list(store, chain).await?.seems_whole(tip) {
                return Err(store.error(&chain.path(), "has lost a file while the backup was made").into());
            }
        }
        manifest.complete &= failure.is_none();
        manifest.left_out.retain(|name| manifest.keyspaces.iter().all(|saved| saved.name != *name));
        manifest.ended_ms =
            manifest.keyspaces.iter().map(|saved| saved.mark_ms).fold(cluster.clock(), Ord::max);
        let keep_ms = self.keep.map_or(0, millis);
        let cutoff = WallMs(self.safe_time().0.saturating_sub(keep_ms));
        let before = base.job.as_ref().map_or(WallMs(0), |job| job.pruned_to_ms);
        let is_pruning_due = keep_ms > 0 && is_pruning_due(&base.names, keep_ms, before, cutoff);
        let pruned_to_ms = if is_pruning_due { cutoff } else { before };
        manifest.job = Some(Job { name: wanted.job.clone(), keep_ms, pruned_to_ms });
        let (name, bytes) = manifest.encode();
        check_size(bytes.len() as u64, MANIFEST_BYTES).map_err(|error| store.error(&name.path(), error))?;
        store.write(&name.path(), bytes).await?;
        self.confirm(&manifest).await;
        let chains = manifest.keyspaces.iter().map(|saved| saved.chain.clone());
        let fresh = chains.filter(|chain| chain.nonce == base.nonce).collect();
        Ok(Made { name, manifest, failure, split, missing, is_pruning_due, fresh, earlier: base.names })
    }

    /// Adds the keyspaces that can be saved to the manifest, and says why they are not whole, and which changes they lack.
    async fn save_all(
        &self,
        base: &Base,
        manifest: &mut Manifest,
        failure: &mut Option<CliError>,
    ) -> Result<(Option<Split>, MissingChanges), CliError> {
        let saver = Saver { cluster: self.cluster, store: self.store, base };
        let is_cas = |info: &&KeyspaceInfo| matches!(conflicts(info), Ok(Conflicts::Cas));
        // The `cas` keyspaces come last, because what transactions change from their beginning on is read twice.
        let (cas, others): (Vec<_>, Vec<_>) = self.wanted.keyspaces.iter().partition(is_cas);
        manifest.keyspaces.extend(self.save_each(&saver, &others, failure).await?.into_values());
        let mut split = None;
        let mut missing = MissingChanges::default();
        if !cas.is_empty() {
            let changes = Box::pin(ChangeSaver::begin(&saver, &cas)).await;
            let mut catch_up = CatchUp::begin(self.cluster, cas.iter().map(|info| info.id).collect()).await;
            let mut saved = catch_up.during(Box::pin(self.save_each(&saver, &cas, failure))).await?;
            split = Box::pin(catch_up.finish(&saver, &mut saved, self.may_pause)).await?;
            missing = Box::pin(changes.finish(&mut saved)).await;
            let whole = Some(split.is_none());
            manifest.keyspaces.extend(saved.into_values().map(|saved| Saved { whole, ..saved }));
        }
        manifest.keyspaces.sort_by(|a, b| a.name.cmp(&b.name));
        Ok((split, missing))
    }

    /// Returns the keyspaces that can be saved, and leaves the last failure in `failure`.
    async fn save_each(
        &self,
        saver: &Saver<'_>,
        keyspaces: &[&KeyspaceInfo],
        failure: &mut Option<CliError>,
    ) -> Result<SavedById, CliError> {
        let mut all = SavedById::new();
        for info in keyspaces {
            let name = &info.name;
            let saved = saver.save(info).await;
            // If the keyspace was dropped and created again meanwhile, the saved records may not fit the saved settings.
            let is_there = self
                .cluster
                .keyspaces()
                .await?
                .iter()
                .any(|now| now.id == info.id && now.restoring.is_empty());
            match saved {
                _ if !is_there => {
                    note(format!("backup: {name} is left out, because it was dropped or closed meanwhile"))
                }
                Ok(saved) => drop(all.insert(info.id, saved)),
                Err(error) => {
                    let error =
                        CliError { message: format!("keyspace {name:?} is not saved: {error}"), ..error };
                    if let Some(earlier) = failure.replace(error) {
                        note(format!("backup: {earlier}"));
                    }
                }
            }
        }
        Ok(all)
    }

    /// Tells the nodes the marks. The backup is good even if this fails. A keyspace that is not whole is left out,
    /// so that the alert for old backups fires if that goes on.
    async fn confirm(&self, manifest: &Manifest) {
        for info in &self.wanted.keyspaces {
            let found = manifest.keyspaces.iter().find(|saved| saved.name == info.name);
            let Some(saved) = found.filter(|saved| !saved.is_split()) else { continue };
            let request = proto::ConfirmBackupRequest {
                keyspace: info.name.clone(),
                keyspace_id: info.id,
                mark_ms: saved.mark_ms.0,
            };
            if let Err(error) = self.cluster.routed.confirm_backup(request).await {
                return note(format!(
                    "backup: it is saved, but `quoral status` and the metrics will not show it: {error}"
                ));
            }
        }
    }

    /// `fresh` chains need no check.
    pub async fn delete_old(&self, fresh: BTreeSet<ChainName>) -> Result<Pruned, CliError> {
        let Some(keep) = self.keep else { return Ok(Pruned::default()) };
        let hash = |info: &KeyspaceInfo| u128::from_str_radix(info.restoring.split_once('-')?.0, 16).ok();
        let scope = Scope { job: Some(self.wanted.job.clone()), keyspaces: self.wanted.readable.clone() };
        let pruner = Pruner {
            store: self.store,
            wish: Wish::Old { keep_ms: millis(keep), scope },
            observer: &Terminal,
            own_time: now,
            cluster_time: self.cluster.time(),
            restores: self.cluster.keyspaces().await?.iter().filter_map(hash).collect(),
            fresh,
            with_stopped: false,
            is_dry: false,
        };
        let pruned = pruner.run(Catalog::list(self.store).await?).await?;
        note_kept(&pruned);
        if pruned.deleted() > 0 {
            note(format!("backup: {} deleted", count(pruned.deleted(), "old backup is", "old backups are")));
        }
        Ok(pruned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_backups_that_stay_do_not_make_each_round_read_all_manifests() {
        let mut names = Vec::new();
        let mut pruned_to = WallMs(0);
        let mut passes = 0;
        for number in 1..=1_000 {
            names.push(ManifestName { number, ended: WallMs(number.into()), hash: 0 });
            let cutoff = WallMs(number.into());
            if is_pruning_due(&names, 1, pruned_to, cutoff) {
                pruned_to = cutoff;
                passes += u32::from(number > 500);
            }
        }
        assert!((10..20).contains(&passes), "{passes}");
        assert!(is_pruning_due(&names, 1, WallMs(u64::MAX), WallMs(1_000)), "a clock was wrong");
        assert!(is_pruning_due(&names, 1, WallMs(1_000), WallMs(1_001 + HOUR_MS)));
    }
}
