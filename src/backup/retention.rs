//! The one rule that decides what `--keep`, `backup prune` and `backup delete` may delete. It does no input or output.
//!
//! Invariants, for each cluster of a place by itself:
//! 1. A backup of a keyspace goes only if a newer good one stays. So two commands never each rely on what the other deletes.
//! 2. A restore to any time since the cutoff gives what it gave before. So the last backup before the cutoff stays. The changes of
//!    such a time are in a backup that has ended after it, which stays too. The last whole backup before the cutoff
//!    stays as well, because a restore refuses the others.
//! 3. A stopped restore finds the backups with which it began.
//! 4. A chain goes only if no backup and no hold names it, and no backup would go on with it.
//!
//! No clock counts for 1 and 3. Only `delete --newest` breaks 1, and only `delete` breaks 2.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::hold::Needs;
use super::manifest::{Job, JobName, Manifest, Saved};
use super::names::{ChainName, ManifestName, label};
use crate::types::time::WallMs;

/// What the rule needs of a manifest. Those of a whole place are in memory at once.
#[derive(Debug, Clone)]
pub struct Backup {
    pub name: ManifestName,
    /// The latest of its marks, which are times of the cluster's clock.
    pub mark: WallMs,
    cluster: String,
    complete: bool,
    has_users: bool,
    is_split: bool,
    job: Option<Job>,
    pub parts: Vec<Part>,
}

/// One keyspace in a backup.
#[derive(Debug, Clone)]
pub struct Part {
    pub chain: Arc<ChainName>,
    /// The chain of its changes, which no other backup shares.
    changes: Option<Box<ChainName>>,
    /// The name of the keyspace, if the label of the chain has only its beginning.
    long_name: Option<Box<str>>,
    /// The number of its last file.
    pub files: u32,
    pub is_damaged: bool,
}

/// The keyspaces whose backups a command may delete by their age.
#[derive(Debug, Clone, Default)]
pub struct Scope {
    /// `None` for `backup prune`, which overrides the `--keep` of all jobs.
    pub job: Option<JobName>,
    /// `None` means all.
    pub keyspaces: Option<BTreeSet<String>>,
}

#[derive(Debug, Clone)]
pub enum Wish {
    Old { keep_ms: u64, scope: Scope },
    Named { names: BTreeSet<ManifestName>, even_newest: bool },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    Stays,
    /// The wish is refused, because no newer good backup of this keyspace would stay.
    Newest(String),
    /// The wish is refused for the sake of a restore.
    Restored,
    /// Only these keyspaces stay. Otherwise each dropped keyspace would keep a copy of all others for ever.
    Shrinks(BTreeSet<String>),
    Goes,
}

/// What a restore looks for in the manifests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Content<'a> {
    Keyspace(&'a str),
    Users,
    AllKeyspaces,
}

impl Part {
    fn chains(&self) -> impl Iterator<Item = &ChainName> {
        [&*self.chain].into_iter().chain(self.changes.as_deref())
    }

    pub fn keyspace(&self) -> &str {
        self.long_name.as_deref().unwrap_or(&self.chain.label)
    }
}

impl Backup {
    /// `chains` lets the backups of a chain share its name.
    pub fn of(name: ManifestName, manifest: Manifest, chains: &mut BTreeSet<Arc<ChainName>>) -> Backup {
        let Manifest { cluster, complete, keyspaces, users, job, .. } = manifest;
        let mark = keyspaces.iter().map(|saved| saved.mark_ms).max().unwrap_or(WallMs(0));
        let is_split = keyspaces.iter().any(Saved::is_split);
        let mut parts = Vec::with_capacity(keyspaces.len());
        for saved in keyspaces {
            let chain = chains.get(&saved.chain).cloned().unwrap_or_else(|| Arc::new(saved.chain));
            chains.insert(chain.clone());
            let files = saved.tip.segment.map_or(0, |last| last.number);
            let long_name = if saved.name == chain.label { None } else { Some(saved.name.into()) };
            let changes = saved.changes.map(|changes| Box::new(changes.chain));
            parts.push(Part { chain, changes, long_name, files, is_damaged: false });
        }
        Backup { name, mark, cluster, complete, has_users: users.is_some(), is_split, job, parts }
    }

    pub fn keyspaces(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().map(Part::keyspace)
    }

    fn contents(&self) -> impl Iterator<Item = Content<'_>> {
        let others =
            [self.has_users.then_some(Content::Users), self.complete.then_some(Content::AllKeyspaces)];
        self.keyspaces().map(Content::Keyspace).chain(others.into_iter().flatten())
    }
}

impl Verdict {
    pub fn takes(&self, part: &Part) -> bool {
        match self {
            Verdict::Stays | Verdict::Newest(_) | Verdict::Restored => false,
            Verdict::Shrinks(kept) => !kept.contains(part.keyspace()),
            Verdict::Goes => true,
        }
    }
}

impl Scope {
    pub fn has(&self, keyspace: &str) -> bool {
        self.keyspaces.as_ref().is_none_or(|own| own.contains(keyspace))
    }

    pub fn has_chain(&self, chain: &ChainName) -> bool {
        self.keyspaces.as_ref().is_none_or(|own| own.iter().any(|name| label(name) == chain.label))
    }

    fn owns(&self, backup: &Backup, now: WallMs) -> bool {
        let has_all = backup.keyspaces().all(|name| self.has(name));
        match (&self.job, &backup.job) {
            (None, _) => has_all,
            (Some(own), Some(job)) if *own == job.name => true,
            (Some(_), Some(job)) => has_all && backup.name.ended.0.saturating_add(job.keep_ms) <= now.0,
            // Older releases name no job. A login does not see the keyspaces that were dropped since.
            (Some(JobName::User(_)), None) if !backup.complete => {
                backup.keyspaces().any(|name| self.has(name))
            }
            (Some(_), None) => has_all,
        }
    }
}

/// The newest backup comes first. What is left of a backup comes before that backup, so that it replaces it and not the reverse.
pub fn sort(backups: &mut [Backup]) {
    backups.sort_by_key(|Backup { name, parts, .. }| {
        std::cmp::Reverse((name.number, name.ended, usize::MAX - parts.len(), name.hash))
    });
}

/// The backups from which the restores that begin at these manifests take something.
fn restored(backups: &[Backup], restores: &BTreeSet<u128>) -> BTreeSet<ManifestName> {
    let mut needed = BTreeSet::new();
    for (at, first) in backups.iter().enumerate().filter(|(_, first)| restores.contains(&first.name.hash)) {
        let mut found = BTreeSet::new();
        for backup in &backups[at..] {
            let before = found.len();
            found.extend(backup.contents());
            let is_other = backup.cluster != first.cluster;
            needed.extend((found.len() > before && !is_other).then_some(backup.name));
            if backup.complete || is_other {
                break;
            }
        }
    }
    needed
}

/// Gives each of the sorted backups its verdict. `restores` has the hashes of the manifests of running and stopped restores.
pub fn decide(backups: &[Backup], wish: &Wish, restores: &BTreeSet<u128>, now: WallMs) -> Vec<Verdict> {
    let restored = restored(backups, restores);
    let mut has_good = BTreeSet::new();
    let mut at_cutoff = BTreeSet::new();
    let mut whole_at_cutoff = BTreeSet::new();
    let mut verdicts = Vec::new();
    for backup in backups {
        let cluster = backup.cluster.as_str();
        let mut newest = backup.keyspaces().filter(|name| !has_good.contains(&(cluster, *name)));
        let verdict = match wish {
            Wish::Named { names, .. } if !names.contains(&backup.name) => Verdict::Stays,
            Wish::Named { even_newest: true, .. } => Verdict::Goes,
            Wish::Named { .. } => newest.next().map_or(Verdict::Goes, |name| Verdict::Newest(name.into())),
            Wish::Old { keep_ms, .. } if backup.name.ended.0.saturating_add(*keep_ms) > now.0 => {
                Verdict::Stays
            }
            Wish::Old { scope, .. } => {
                let mut kept: BTreeSet<String> = newest.map(String::from).collect();
                let mut stays_whole = !scope.owns(backup, now);
                for content in backup.contents() {
                    let keyspace = if let Content::Keyspace(name) = content { Some(name) } else { None };
                    let is_last_whole = !backup.is_split && whole_at_cutoff.insert((cluster, content));
                    if at_cutoff.insert((cluster, content)) || is_last_whole {
                        kept.extend(keyspace.map(String::from));
                        stays_whole |= keyspace.is_none();
                    }
                }
                match kept.len() {
                    count if stays_whole || count == backup.parts.len() => Verdict::Stays,
                    0 => Verdict::Goes,
                    _ => Verdict::Shrinks(kept),
                }
            }
        };
        let is_restored = verdict != Verdict::Stays && restored.contains(&backup.name);
        let verdict = if is_restored { Verdict::Restored } else { verdict };
        let good = backup.parts.iter().filter(|part| !part.is_damaged && !verdict.takes(part));
        has_good.extend(good.map(|part| (cluster, part.keyspace())));
        verdicts.push(verdict);
    }
    verdicts
}

/// The parts on which the verdicts rely to be good, each with the number of a file. The files up to that one need no check, because
/// all that goes needs them too.
pub fn relied_on(backups: &[Backup], verdicts: &[Verdict]) -> Vec<(ManifestName, Part, u32)> {
    let mut newest: BTreeMap<_, (ManifestName, &Part, Option<u32>)> = BTreeMap::new();
    for (backup, verdict) in backups.iter().zip(verdicts) {
        for part in &backup.parts {
            let key = (&backup.cluster, &part.chain.label);
            if !verdict.takes(part) && !part.is_damaged {
                newest.entry(key).or_insert((backup.name, part, None));
            } else if let Some((_, good, shared)) = newest.get_mut(&key).filter(|_| verdict.takes(part)) {
                let files = if good.chain == part.chain { part.files.saturating_sub(1) } else { 0 };
                *shared = Some(shared.map_or(files, |shared| shared.min(files)));
            }
        }
    }
    newest.into_values().filter_map(|(name, part, shared)| Some((name, part.clone(), shared?))).collect()
}

/// The chains that can go after the verdicts. A chain that no backup names is that of a stopped backup. It stays until a later backup has
/// replaced it, or it `is_abandoned`.
pub fn unneeded(
    mut chains: BTreeSet<ChainName>,
    backups: &[Backup],
    verdicts: &[Verdict],
    holds: &[Needs],
    is_abandoned: impl Fn(&ChainName) -> bool,
) -> BTreeSet<ChainName> {
    let mut ended = BTreeSet::new();
    let mut saved_by = BTreeMap::new();
    for (backup, verdict) in backups.iter().zip(verdicts) {
        for part in &backup.parts {
            saved_by.entry(&part.chain.label).or_insert(backup.name.number);
            for chain in part.chains() {
                if verdict.takes(part) {
                    ended.insert(chain);
                } else {
                    chains.remove(chain);
                }
            }
        }
    }
    let all_saved_by = backups.iter().find(|backup| backup.complete).map(|backup| backup.name.number);
    chains.retain(|chain| {
        let is_replaced = Some(chain.backup) <= saved_by.get(&chain.label).copied().max(all_saved_by);
        (ended.contains(chain) || is_replaced || is_abandoned(chain))
            && !holds.iter().any(|hold| hold.has(chain))
    });
    chains
}

#[cfg(test)]
#[path = "retention_tests.rs"]
mod tests;
