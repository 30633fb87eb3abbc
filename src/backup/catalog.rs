//! The backups of a store, and which of them a restore takes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use parking_lot::Mutex;

use super::error::BackupError;
use super::manifest::{MANIFEST_BYTES, Manifest, Saved, SavedUser};
use super::names::{MANIFESTS, ManifestName};
use super::observer::Observer;
use super::store::{READS_IN_FLIGHT, Store};
use crate::types::time::WallMs;

const NAMES_SHOWN: usize = 10;

pub struct Catalog {
    pub store: Store,
    /// The newest comes first.
    pub names: Vec<ManifestName>,
    in_flight: usize,
    /// The names of a later listing, once a manifest could not be read.
    later: Mutex<Option<BTreeSet<ManifestName>>>,
}

impl Catalog {
    pub async fn list(store: &Store) -> Result<Catalog, BackupError> {
        let files = store.list(MANIFESTS).await?.files;
        let mut names: Vec<_> = files.iter().filter_map(|(name, _)| ManifestName::parse(name)).collect();
        names.sort_by(|a, b| b.cmp(a));
        let are_small = files.iter().all(|(_, size)| *size <= (MANIFEST_BYTES / READS_IN_FLIGHT) as u64);
        let in_flight = if are_small { READS_IN_FLIGHT } else { 1 };
        Ok(Catalog { store: store.clone(), names, in_flight, later: Mutex::new(None) })
    }

    /// Returns a catalog with only those manifests for which `is_wanted` is true.
    pub fn only(&self, is_wanted: impl Fn(&ManifestName) -> bool) -> Catalog {
        let names = self.names.iter().copied().filter(is_wanted).collect();
        Catalog { store: self.store.clone(), names, in_flight: self.in_flight, later: Mutex::new(None) }
    }

    /// Reads ahead only behind the newest manifest, which is usually the only one that is needed.
    fn listed_files(&self) -> impl Stream<Item = (ManifestName, Result<Bytes, BackupError>)> + Unpin {
        let read = move |name: ManifestName| async move {
            (name, self.store.read(&name.path(), MANIFEST_BYTES).await)
        };
        let newest = stream::iter(self.names.first().copied()).map(read).buffered(1);
        newest.chain(stream::iter(self.names.iter().copied().skip(1)).map(read).buffered(self.in_flight))
    }

    /// Leaves out the manifests that another command has deleted since the listing.
    pub fn files(&self) -> impl Stream<Item = (ManifestName, Result<Bytes, BackupError>)> + Unpin {
        Box::pin(self.listed_files().filter_map(move |(name, file)| async move {
            let may_be_gone = file.as_ref().is_err_and(|error| !error.is_unreachable());
            let is_gone = may_be_gone && self.is_gone(name).await;
            (!is_gone).then_some((name, file))
        }))
    }

    pub async fn is_gone(&self, name: ManifestName) -> bool {
        let is_missing = || self.later.lock().as_ref().is_some_and(|later| !later.contains(&name));
        if !is_missing()
            && let Ok(later) = Catalog::list(&self.store).await
        {
            *self.later.lock() = Some(later.names.into_iter().collect());
        }
        is_missing()
    }

    pub fn decode(&self, name: ManifestName, file: &[u8]) -> Result<Manifest, BackupError> {
        Manifest::decode(name, file).map_err(|why| self.store.error(&name.path(), why))
    }

    pub fn manifests(&self) -> impl Stream<Item = (ManifestName, Result<Manifest, BackupError>)> + Unpin {
        self.files().map(|(name, file)| (name, file.and_then(|file| self.decode(name, &file))))
    }

    /// A damaged or missing manifest is an error, because an older one must not be restored in silence. Also returns the newest one that is used.
    pub async fn select(
        &self,
        only: Option<&str>,
        at: Option<WallMs>,
        observer: &dyn Observer,
    ) -> Result<(ManifestName, Selection), BackupError> {
        let oldest = self
            .names
            .last()
            .ok_or_else(|| self.store.lacks("backup: its folder `manifests` is empty or missing"))?
            .ended;
        let mut later = self.only(|name| at.is_some_and(|at| name.ended > at));
        later.names.reverse();
        let mut earlier = self.only(|name| at.is_none_or(|at| name.ended <= at));
        // A slow backup can end after one with a greater number. The time that `list` shows must still choose it.
        let exact = earlier.names.iter().position(|name| Some(name.ended) == at);
        earlier.names.drain(..exact.unwrap_or(0));
        let mut selection = Selection::default();
        let mut files = earlier.listed_files();
        while !selection.is_done
            && let Some((name, file)) = files.next().await
        {
            selection.offer(file.and_then(|file| self.decode(name, &file)).map_err(suggest_earlier)?, only);
            selection.first = selection.first.or((!selection.keyspaces.is_empty()).then_some(name));
        }
        // The time of a backup means that backup alone. So it can be restored even if the next one is damaged.
        if let Some(at) = at
            && exact.is_none()
        {
            later.cover(&mut selection, only, at, observer).await?;
        }
        let newest = selection.manifests().max();
        newest.map(|newest| (newest, selection)).ok_or_else(|| {
            let by = at.map(|at| {
                if at >= oldest {
                    return format!(" that had ended by {}", at.utc());
                }
                format!(" that had ended by {}; its oldest backup ended at {}", at.utc(), oldest.utc())
            });
            self.store.lacks(&(backup_of(only) + &by.unwrap_or_default()))
        })
    }

    /// Looks for the changes of the time `at` in these later backups, the oldest first (rule 21). A damaged manifest is no error
    /// here, because `--at` is the way around it.
    async fn cover(
        &self,
        selection: &mut Selection,
        only: Option<&str>,
        at: WallMs,
        observer: &dyn Observer,
    ) -> Result<(), BackupError> {
        // The first may have begun before `at`, and so have missed a new keyspace or a new history.
        let mut conclusive = 0;
        let mut manifests = self.manifests();
        while conclusive < 2
            && let Some((name, manifest)) = manifests.next().await
        {
            match manifest {
                Ok(manifest) => {
                    // It may have been made while the clocks were ahead.
                    let is_overtaken =
                        self.names.iter().any(|other| other.number > name.number && other.ended < name.ended);
                    conclusive += u32::from(selection.offer_later(name, manifest, only, at) && !is_overtaken);
                }
                Err(error) if error.is_damage() => {
                    observer.note(&format!("restore: a later backup is not used: {error}"))
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// An earlier backup may need the same file, so this promises nothing.
pub fn suggest_earlier(error: BackupError) -> BackupError {
    if !error.is_damage() {
        return error;
    }
    error.with_advice("If `quoral backup list` shows an earlier backup, try it with --at")
}

pub fn some_names(names: &[String]) -> String {
    let (shown, others) = names.split_at(names.len().min(NAMES_SHOWN));
    let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    shown.join(", ") + &more
}

pub fn backup_of(only: Option<&str>) -> String {
    only.map_or("backup".into(), |name| format!("backup of keyspace {name:?}"))
}

/// The newest backup of each keyspace, or a later one that has its changes of the chosen time.
///
/// The search for all keyspaces ends at a complete backup, so dropped ones stay dropped. That for one name goes on until it is found.
#[derive(Debug, Default, PartialEq)]
pub struct Selection {
    pub cluster: Option<String>,
    /// Each has the number of its backup.
    pub keyspaces: BTreeMap<String, (u32, Saved)>,
    pub users: Option<Vec<SavedUser>>,
    /// What the newest backup has left out, and no other one here has.
    pub left_out: Vec<String>,
    /// The `cas` keyspaces that the newest backup has neither saved nor left out. They were dropped, or its user can't
    /// see them. They cause no refusal, because no later backup of that user could end it.
    pub unlisted: Vec<String>,
    pub is_done: bool,
    /// Whether it surely has all keyspaces that were asked for.
    pub is_complete: bool,
    /// The keyspaces that get their state of the chosen time itself, each with its backup.
    pub exact: BTreeMap<String, ManifestName>,
    /// The newest backup that had ended by the chosen time.
    pub(super) first: Option<ManifestName>,
    /// Without such a backup: what later ones have, but can't set back to that time.
    too_new: Vec<String>,
    /// Counts the backups that it has taken something from. Their own numbers need not differ.
    taken: u32,
    /// The count at which each `cas` keyspace was taken.
    cas_backups: BTreeMap<String, u32>,
}

impl Selection {
    /// The manifests at which the restore begins.
    pub fn manifests(&self) -> impl Iterator<Item = ManifestName> {
        self.first.into_iter().chain(self.exact.values().copied())
    }

    /// Says which keyspaces a restore does not get.
    pub fn lack(&self) -> Option<String> {
        if !self.too_new.is_empty() {
            let names = some_names(&self.too_new);
            return Some(format!("no backup had ended by that time, or has the changes of {names} then"));
        }
        if self.left_out.is_empty() {
            let text = "the backup has only single keyspaces, and its cluster may have had more";
            return (!self.is_complete).then(|| text.into());
        }
        Some(format!(
            "the backup has left out {}; --keyspace looks in earlier ones",
            some_names(&self.left_out)
        ))
    }

    /// The names of the keyspaces that pass `is_meant`, among those that get the records of their backup as they are.
    pub fn unchanged(&self, is_meant: impl Fn(&Saved) -> bool) -> Vec<String> {
        let saved = self.keyspaces.values().map(|(_, saved)| saved);
        let meant = saved.filter(|saved| !self.exact.contains_key(&saved.name) && is_meant(saved));
        meant.map(|saved| saved.name.clone()).collect()
    }

    /// Says why a restore may get a part of a transaction.
    pub fn split(&self) -> Option<String> {
        // A keyspace that is restored from saved changes has whole transactions, even if the records of its backup have not.
        let split = self.unchanged(|saved| saved.is_split() && !self.unlisted.contains(&saved.name));
        if !split.is_empty() {
            return Some(format!("the backup of {} is not whole", some_names(&split)));
        }
        let listed = self.cas_backups.iter().filter(|(name, _)| !self.unlisted.contains(name));
        let backups: BTreeSet<_> = listed.map(|(_, taken)| taken).collect();
        (backups.len() > 1).then(|| "the `cas` keyspaces come from different backups".into())
    }

    /// Takes the manifests from the newest to the oldest.
    pub fn offer(&mut self, mut manifest: Manifest, only: Option<&str>) {
        manifest.keyspaces.retain(|saved| only.is_none_or(|name| name == saved.name));
        self.is_done |= self.cluster.as_ref().is_some_and(|cluster| *cluster != manifest.cluster);
        if self.is_done || manifest.keyspaces.is_empty() {
            return;
        }
        manifest.keyspaces.retain(|saved| !self.keyspaces.contains_key(&saved.name));
        for saved in &manifest.keyspaces {
            if self.cluster.is_some() && saved.has_transactions() && !self.left_out.contains(&saved.name) {
                self.unlisted.push(saved.name.clone());
            }
        }
        self.take(manifest.number, manifest.keyspaces);
        if self.cluster.is_none() && only.is_none() {
            self.left_out = manifest.left_out;
        }
        self.left_out.retain(|name| !self.keyspaces.contains_key(name));
        self.cluster = Some(manifest.cluster);
        self.users = self.users.take().or(manifest.users);
        self.is_complete = manifest.complete || only.is_some();
        self.is_done = self.is_complete;
    }

    /// Takes the manifests that have ended after `at`, from the oldest to the newest, after those of [`Selection::offer`]. Returns
    /// whether this one has looked at the changes of all wanted keyspaces up to `at`.
    pub fn offer_later(
        &mut self,
        name: ManifestName,
        mut manifest: Manifest,
        only: Option<&str>,
        at: WallMs,
    ) -> bool {
        if self.cluster.as_ref().is_some_and(|cluster| *cluster != manifest.cluster) {
            return true;
        }
        manifest.keyspaces.retain(|saved| only.is_none_or(|name| name == saved.name));
        let has_all = manifest.complete || (only.is_some() && !manifest.keyspaces.is_empty());
        let lags = |saved: &Saved| saved.changes.as_ref().is_some_and(|changes| changes.until.ms < at);
        let is_conclusive = has_all && !manifest.keyspaces.iter().any(lags);
        let covers = |saved: &Saved| saved.changes.as_ref().is_some_and(|changes| changes.covers(at));
        let (covering, others): (Vec<_>, Vec<_>) = manifest.keyspaces.into_iter().partition(covers);
        if covering.iter().all(|saved| self.is_covered(saved)) {
            return is_conclusive;
        }
        if self.cluster.is_none() {
            self.too_new = others.into_iter().map(|saved| saved.name).collect();
            self.cluster = Some(manifest.cluster);
            self.users = manifest.users;
            self.is_complete = has_all;
        }
        // It replaces the others even where they cover the time too, because only the keyspaces of one backup are whole together.
        self.exact.extend(covering.iter().map(|saved| (saved.name.clone(), name)));
        self.take(manifest.number, covering);
        self.left_out.retain(|name| !self.exact.contains_key(name));
        self.unlisted.retain(|name| !self.exact.contains_key(name));
        self.too_new.retain(|name| !self.exact.contains_key(name));
        is_conclusive
    }

    /// Whether a keyspace has changes that cover the time, and this later backup of it does not show that their dates are wrong.
    fn is_covered(&self, later: &Saved) -> bool {
        let steps = later.changes.as_ref().map_or(&[][..], |changes| &changes.clock_steps);
        let chosen = self.keyspaces.get(&later.name).and_then(|(_, saved)| saved.changes.as_ref());
        self.exact.contains_key(&later.name) && chosen.is_some_and(|chosen| !chosen.were_dated_ahead(steps))
    }

    fn take(&mut self, number: u32, keyspaces: Vec<Saved>) {
        self.taken += 1;
        for saved in keyspaces {
            if saved.has_transactions() {
                self.cas_backups.insert(saved.name.clone(), self.taken);
            }
            self.keyspaces.insert(saved.name.clone(), (number, saved));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_is_whole_only_with_the_cas_keyspaces_of_one_whole_backup() {
        let split = |backups: &[(&[&str], Option<bool>)]| {
            let mut selection = Selection::default();
            for (names, whole) in backups {
                let mut manifest = Manifest::sample(1, "c", false, names);
                manifest.left_out = vec!["b".into()];
                for saved in manifest.keyspaces.iter_mut().filter(|saved| saved.name != "lww") {
                    saved.settings.conflicts = crate::types::policy::Conflicts::Cas;
                    saved.whole = *whole;
                }
                selection.offer(manifest, None);
            }
            selection.split().unwrap_or_default()
        };
        assert_eq!(split(&[(&["a", "b"], Some(true)), (&["a", "lww"], Some(false))]), "");
        assert!(split(&[(&["a"], Some(true)), (&["b"], Some(true))]).contains("different backups"));
        assert_eq!(split(&[(&["a"], Some(true)), (&["a", "dropped"], Some(false))]), "");
        assert!(split(&[(&["a", "lww"], Some(false))]).contains("of a is not whole"));
    }

    #[test]
    fn a_dropped_keyspace_is_found_only_by_its_name() {
        let catalog = [
            Manifest::sample(4, "new", false, &["b"]),
            Manifest::sample(3, "old", false, &["a"]),
            Manifest::sample(2, "old", true, &["a", "b"]),
            Manifest::sample(1, "old", true, &["a", "b", "dropped"]),
        ];
        let taken = |from: usize, only| {
            let mut selection = Selection::default();
            catalog[from..].iter().for_each(|manifest| selection.offer(manifest.clone(), only));
            selection
                .keyspaces
                .iter()
                .map(|(name, (number, _))| format!("{name}{number}"))
                .collect::<Vec<_>>()
        };
        assert_eq!(taken(0, None), ["b4"], "two clusters are not mixed");
        assert_eq!(taken(1, None), ["a3", "b2"]);
        assert_eq!(taken(0, Some("dropped")), ["dropped1"]);
    }
}
