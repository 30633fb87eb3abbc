//! The current tables, and the one way to change them.
//!
//! Invariants:
//! 1. A manifest names only tables that are on stable storage.
//! 2. The file of a table is deleted only when no manifest that a start could find names it, and no reader uses it.
//! 3. Readers never wait for the disk because of a change. They keep the old tables until the new manifest is durable.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::{Mutex, RwLock};

use super::edit::Edit;
use super::format::{COMPANION_SUFFIX, Folder};
use super::manifest::{CHECKPOINT_PREFIX, Manifest};
use super::snapshot::Snapshot;
use crate::storage::{StorageError, failed_at, file_ops};

/// The tables in a folder.
pub(super) struct Tree {
    pub folder: Arc<Folder>,
    current: RwLock<Arc<Snapshot>>,
    /// This lock allows only one change at a time.
    stored: Mutex<Stored>,
    /// The names of the files that a crash has left of unfinished work.
    leftovers: Mutex<Vec<String>>,
    /// The folder, locked against other processes.
    _locked: File,
}

struct Stored {
    manifest: Manifest,
    /// The changes that have failed so late that a start could find them. They keep their files.
    in_doubt: Vec<Snapshot>,
}

impl Tree {
    /// Reads the manifest in the folder `path`, or makes that folder.
    pub fn open(path: &Path, cache_bytes: u64, open_files: usize) -> Result<Tree, StorageError> {
        fs::create_dir_all(path).map_err(failed_at(path))?;
        // A node that stops may still be in the last step of a merge when it has released its data directory. This waits for it.
        let locked = File::open(path).map_err(failed_at(path))?;
        // Some file systems can't lock a folder. The lock of the data directory must be enough there.
        let _ = locked.lock();
        // A process that was killed may have renamed its manifest without a sync. It must be durable before anything that
        // only the older one needs is deleted. Folders that were just made must be durable too.
        for folder in path.ancestors().take(3).filter(|folder| folder.is_dir()) {
            file_ops::sync_folder(folder).map_err(failed_at(folder))?;
        }
        let folder = Folder::new(path, cache_bytes, open_files);
        let present = numbered_files(&folder).map_err(failed_at(path))?;
        let missing = |name: &str| StorageError::Corrupt(format!("{}: {name} is missing", path.display()));
        let (manifest, snapshot) = match Manifest::load(&folder)? {
            Some(loaded) => loaded,
            // The first manifest is stored before the first table, when the commit log begins.
            None if present.is_empty() => Default::default(),
            None => return Err(missing("the manifest")),
        };
        let mut needed: BTreeSet<String> =
            snapshot.tables().map(|(_, table)| table.id().to_string()).collect();
        if let Some(name) = needed.difference(&present).next() {
            return Err(missing(&format!("the table {name}")));
        }
        needed.extend(snapshot.tables().map(|(_, table)| format!("{}{COMPANION_SUFFIX}", table.id())));
        snapshot.lost.iter().for_each(|lost| folder.note_used(lost.id()));
        folder.note_used(snapshot.runs.keys().next_back().copied().unwrap_or(0));
        needed
            .extend(snapshot.lost.iter().map(|lost| lost.id().to_string()).chain(manifest.checkpoint_name()));
        let leftovers = Mutex::new(present.difference(&needed).cloned().collect());
        folder.deletes_files.store(true, Ordering::Release);
        let stored = Mutex::new(Stored { manifest, in_doubt: Vec::new() });
        Ok(Tree { folder, current: RwLock::new(Arc::new(snapshot)), stored, leftovers, _locked: locked })
    }

    /// This must wait until the commit log has shown that the manifest is not outdated. A start that is refused destroys nothing.
    pub fn remove_leftovers(&self) {
        for name in self.leftovers.lock().drain(..) {
            // If this fails, the next start finds the file again.
            let _ = file_ops::remove(&self.folder.path.join(name));
        }
    }

    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.current.read().clone()
    }

    /// Changes which tables count, durably. After an error readers see the tables as they were.
    pub fn change(&self, make: impl FnOnce(&mut Edit)) -> Result<(), StorageError> {
        let mut stored = self.stored.lock();
        let before = self.snapshot();
        let mut edit = Edit { next: Snapshot::clone(&before), splices: Vec::new() };
        make(&mut edit);
        let manifest = stored.manifest.prepare(&self.folder, &edit.next, edit.splices)?;
        if let Err(error) = Manifest::switch(&self.folder.path) {
            stored.in_doubt.push(edit.next);
            return Err(error);
        }
        stored.manifest.remove_checkpoint(&self.folder.path, &manifest);
        *stored = Stored { manifest, in_doubt: Vec::new() };
        *self.current.write() = Arc::new(edit.next);
        // To delete files takes a while, so it is done without the lock.
        drop(stored);
        drop(before);
        Ok(())
    }

    /// Whether a start could find a change that has failed.
    pub fn is_in_doubt(&self) -> bool {
        !self.stored.lock().in_doubt.is_empty()
    }

    /// If the manifest on the disk is damaged, writes it anew from memory, and returns what was wrong.
    pub fn mend_manifest(&self) -> Result<Option<String>, StorageError> {
        let mut stored = self.stored.lock();
        let why = match stored.manifest.check(&self.folder.path) {
            Err(StorageError::Corrupt(why)) => why,
            checked => return checked.map(|()| None),
        };
        let damaged = std::mem::take(&mut stored.manifest);
        drop(stored);
        self.change(|_| {})?;
        damaged.remove_checkpoint(&self.folder.path, &Manifest::default());
        Ok(Some(why))
    }
}

impl Drop for Tree {
    /// This runs before the current snapshot is dropped, whose files must stay.
    fn drop(&mut self) {
        self.folder.deletes_files.store(false, Ordering::Release);
    }
}

/// The names of all tables, companions and checkpoints. Their ids are not given again.
fn numbered_files(folder: &Folder) -> std::io::Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(&folder.path)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let number =
            name.strip_prefix(CHECKPOINT_PREFIX).or(name.strip_suffix(COMPANION_SUFFIX)).unwrap_or(&name);
        if let Some(id) = number.parse::<u64>().ok().filter(|id| id.to_string() == number) {
            folder.note_used(id);
            names.insert(name);
        }
    }
    Ok(names)
}
