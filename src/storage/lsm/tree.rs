//! The current tables, and the one way to change them.
//!
//! Invariants:
//! 1. A manifest names only tables that are on stable storage.
//! 2. The file of a table is deleted only when no manifest that a start could find names it, and no reader uses it.
//! 3. Readers never wait for the disk because of a change. They keep the old tables until the new manifest is durable.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use super::levels::Levels;
use super::manifest::Manifest;
use super::table::{Folder, Table};
use crate::storage::{StorageError, failed_at, lock};

/// The tables in a folder.
pub(super) struct Tree {
    pub folder: Folder,
    current: RwLock<Arc<Levels>>,
    /// This lock allows only one change at a time.
    changing: Mutex<()>,
    /// The folder, locked against other processes.
    _locked: File,
}

impl Tree {
    /// Opens the tables in the folder `path`, or makes that folder. Deletes what a crash has left of unfinished work.
    pub fn open(path: &Path, cache_bytes: u64, open_files: usize) -> Result<Tree, StorageError> {
        fs::create_dir_all(path).map_err(failed_at(path))?;
        // A node that stops may still be in the last step of a merge when it has released its data directory. This waits for it.
        let locked = File::open(path).map_err(failed_at(path))?;
        // Some file systems can't lock a folder. The lock of the data directory must be enough there.
        let _ = locked.lock();
        // A process that was killed may have renamed its manifest without a sync. It must be durable before anything that
        // only the older one needs is deleted. Folders that were just made must be durable too.
        for folder in path.ancestors().take(3).filter(|folder| folder.is_dir()) {
            File::open(folder).and_then(|folder| folder.sync_all()).map_err(failed_at(folder))?;
        }
        let mut unused = table_ids(path).map_err(failed_at(path))?;
        let folder = Folder::new(path, unused.last().copied().unwrap_or(0), cache_bytes, open_files);
        let levels = match Manifest::read(path)? {
            Some(manifest) => manifest.open(&folder)?,
            // The first manifest is stored before the first table, when the commit log begins.
            None if unused.is_empty() => Levels::default(),
            None => {
                return Err(StorageError::Corrupt(format!("{}: the manifest is missing", path.display())));
            }
        };
        for table in levels.tables() {
            unused.remove(&table.id());
        }
        for file in unused.into_iter().map(|id| path.join(id.to_string())) {
            fs::remove_file(&file).map_err(failed_at(&file))?;
        }
        Ok(Tree {
            folder,
            current: RwLock::new(Arc::new(levels)),
            changing: Mutex::default(),
            _locked: locked,
        })
    }

    /// The tables as they are now.
    pub fn levels(&self) -> Arc<Levels> {
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Changes which tables count, durably. After an error readers see the tables as they were.
    pub fn change(&self, edit: impl FnOnce(&mut Levels)) -> Result<(), StorageError> {
        let changing = lock(&self.changing);
        let before = self.levels();
        let mut after = Levels::clone(&before);
        edit(&mut after);
        assert!(after.is_in_order(), "gets would not find all keys of a level");
        Manifest::of(&after).prepare(self.folder.path())?;
        after.tables().for_each(|table| table.set_obsolete(false));
        Manifest::switch(self.folder.path())?;
        let kept: BTreeSet<u64> = after.tables().map(Table::id).collect();
        before
            .tables()
            .filter(|table| !kept.contains(&table.id()))
            .for_each(|table| table.set_obsolete(true));
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(after);
        // To delete files takes a while, so it is done without the lock.
        drop(changing);
        drop(before);
        Ok(())
    }
}

/// The ids of all table files in a folder.
fn table_ids(folder: &Path) -> std::io::Result<BTreeSet<u64>> {
    let mut ids = BTreeSet::new();
    for entry in fs::read_dir(folder)? {
        let name = entry?.file_name();
        ids.extend(
            name.to_str().and_then(|name| name.parse::<u64>().ok().filter(|id| id.to_string() == name)),
        );
    }
    Ok(ids)
}
