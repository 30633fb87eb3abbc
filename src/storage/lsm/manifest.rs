//! The manifest: the file that says which tables count, and where the commit log begins.
//!
//! A new manifest is written beside the old one, synced, and renamed. So after a crash there is one of the two, whole. A file to
//! which changes are appended would be cheaper, but damage to its end would look like a crash.
//!
//! The manifest stays small however many tables there are. It then names a *checkpoint* file with all tables, and has only the
//! changes since. Both have a checksum, a format number, and a `postcard` encoding. `old_manifest.rs` has format 1.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::format::{FileInfo, Folder, TableFile, unwritable};
use super::old_manifest::OldManifest;
use super::run::Run;
use super::snapshot::Snapshot;
use super::table::Table;
use crate::storage::span::Span;
use crate::storage::{StorageError, file_ops, schema, unreadable_at};

const NAME: &str = "manifest";
const NEXT_NAME: &str = "manifest.next";
pub(super) const CHECKPOINT_PREFIX: &str = "checkpoint-";
const OLD_FORMAT: u8 = 1;
const FORMAT: u8 = 2;
/// The manifest itself has at most this many tables and changes, of about 100 bytes each. Tests must reach the limit.
const ENTRIES_MAX: usize = if cfg!(test) { 24 } else { 512 };

#[derive(Clone, Serialize, Deserialize)]
struct StoredTable {
    file: FileInfo,
    span: Arc<Span>,
    part: Option<Range<u64>>,
}

fn stored(tables: &[Table]) -> Vec<StoredTable> {
    let one = |table: &Table| StoredTable {
        file: table.file.info,
        span: table.span.clone(),
        part: table.part.clone(),
    };
    tables.iter().map(one).collect()
}

/// The tables at some positions of a run are replaced by others.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Splice {
    run: u64,
    at: Range<usize>,
    tables: Vec<StoredTable>,
}

impl Splice {
    pub fn new(run: u64, at: Range<usize>, tables: &[Table]) -> Splice {
        Splice { run, at, tables: stored(tables) }
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Manifest {
    /// The id of the file whose splices come before these.
    checkpoint: Option<u64>,
    splices: Vec<Splice>,
    lost: Vec<StoredTable>,
    log_start: Option<u64>,
}

impl Manifest {
    /// `None` if the folder has no manifest.
    pub fn load(folder: &Arc<Folder>) -> Result<Option<(Manifest, Snapshot)>, StorageError> {
        let Some(body) = read(&folder.path, NAME)? else { return Ok(None) };
        if body.first() == Some(&OLD_FORMAT) {
            let old: OldManifest = decode(&folder.path, NAME, &body)?;
            return Ok(Some((Manifest::default(), old.open(folder)?)));
        }
        let manifest: Manifest = decode(&folder.path, NAME, &body)?;
        folder.note_used(manifest.checkpoint.unwrap_or(0));
        let snapshot = manifest.replay(folder)?;
        Ok(Some((manifest, snapshot)))
    }

    fn replay(&self, folder: &Arc<Folder>) -> Result<Snapshot, StorageError> {
        let mut files = BTreeMap::new();
        let mut table = |StoredTable { file, span, part }| {
            let file = files.entry(file.id).or_insert_with(|| Arc::new(TableFile::new(folder, file)));
            Table { file: file.clone(), span, part }
        };
        let mut runs: BTreeMap<u64, Vec<StoredTable>> = BTreeMap::new();
        for Splice { run, at, tables } in [self.read_checkpoint(&folder.path)?, self.splices.clone()].concat()
        {
            let run = runs.entry(run).or_default();
            run.get(at.clone()).ok_or_else(|| damaged(&folder.path, NAME, "does not fit its checkpoint"))?;
            run.splice(at, tables);
        }
        runs.retain(|_, tables| !tables.is_empty());
        let mut tables = |stored: Vec<StoredTable>| stored.into_iter().map(&mut table).collect();
        let runs = runs.into_iter().map(|(id, stored)| (id, Arc::new(Run::new(tables(stored))))).collect();
        Ok(Snapshot { runs, lost: tables(self.lost.clone()), log_start: self.log_start })
    }

    pub fn checkpoint_name(&self) -> Option<String> {
        self.checkpoint.map(|id| format!("{CHECKPOINT_PREFIX}{id}"))
    }

    fn read_checkpoint(&self, folder: &Path) -> Result<Vec<Splice>, StorageError> {
        self.checkpoint_name()
            .map_or(Ok(Vec::new()), |name| decode(folder, &name, &read_existing(folder, &name)?))
    }

    /// Reads the files of this manifest from the disk again.
    pub fn check(&self, folder: &Path) -> Result<(), StorageError> {
        read_existing(folder, NAME).and_then(|_| self.read_checkpoint(folder)).map(drop)
    }

    /// Writes the manifest for `next`, to which `splices` lead from this one. It does not count yet.
    pub fn prepare(
        &self,
        folder: &Folder,
        next: &Snapshot,
        splices: Vec<Splice>,
    ) -> Result<Manifest, StorageError> {
        let mut new = Manifest { lost: stored(&next.lost), log_start: next.log_start, ..self.clone() };
        new.splices.extend(splices);
        if new.checkpoint.is_none() || new.is_large() {
            new.checkpoint = None;
            new.splices = next.runs.iter().map(|(id, run)| Splice::new(*id, 0..0, &run.tables)).collect();
        }
        let written = new
            .write_checkpoint(folder)
            .and_then(|()| write(&folder.path.join(NEXT_NAME), NAME, &(FORMAT, &new)));
        written.inspect_err(|_| new.remove_checkpoint(&folder.path, self)).map(|()| new)
    }

    fn is_large(&self) -> bool {
        self.splices.iter().map(|splice| splice.tables.len().max(1)).sum::<usize>() > ENTRIES_MAX
    }

    fn write_checkpoint(&mut self, folder: &Folder) -> Result<(), StorageError> {
        if !self.is_large() {
            return Ok(());
        }
        let name = format!("{CHECKPOINT_PREFIX}{}", self.checkpoint.insert(folder.new_id()));
        write(&folder.path.join(&name), &name, &(FORMAT, std::mem::take(&mut self.splices)))?;
        sync_folder(&folder.path)
    }

    /// Deletes the checkpoint of this manifest, unless `current` needs it. If that fails, the next start does it.
    pub fn remove_checkpoint(&self, folder: &Path, current: &Manifest) {
        if let Some(name) = self.checkpoint_name().filter(|_| self.checkpoint != current.checkpoint) {
            let _ = file_ops::remove(&folder.join(name));
        }
    }

    /// Makes the prepared manifest the current one. After an error the next start may find either.
    pub fn switch(folder: &Path) -> Result<(), StorageError> {
        file_ops::rename(&folder.join(NEXT_NAME), &folder.join(NAME)).map_err(unwritable(folder))?;
        sync_folder(folder)
    }
}

fn damaged(folder: &Path, name: &str, what: impl std::fmt::Display) -> StorageError {
    StorageError::Corrupt(format!("{}: {what}", folder.join(name).display()))
}

/// The body of a file, which begins with a format that this release knows.
fn read(folder: &Path, name: &str) -> Result<Option<Vec<u8>>, StorageError> {
    let path = folder.join(name);
    let bytes = match File::open(&path).inspect(crate::storage::forget_cached).and_then(|_| fs::read(&path)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        read => read.map_err(unreadable_at(&path))?,
    };
    let body = schema::open(name.as_bytes(), &bytes).map_err(|error| damaged(folder, name, error))?;
    if let Some(format) = body.first().filter(|format| ![OLD_FORMAT, FORMAT].contains(format)) {
        let problem = format!("has format {format}, and this release reads only up to format {FORMAT}");
        return Err(StorageError::Io(format!("{}: {problem}", path.display())));
    }
    Ok(Some(body.to_vec()))
}

fn read_existing(folder: &Path, name: &str) -> Result<Vec<u8>, StorageError> {
    read(folder, name)?.ok_or_else(|| damaged(folder, name, "is missing"))
}

fn decode<T: DeserializeOwned>(folder: &Path, name: &str, body: &[u8]) -> Result<T, StorageError> {
    postcard::from_bytes::<(u8, T)>(body)
        .map(|(_, content)| content)
        .map_err(|error| damaged(folder, name, error))
}

/// The checksum covers `name`, which the file will have when it counts.
fn write(path: &Path, name: &str, content: &impl Serialize) -> Result<(), StorageError> {
    let body = postcard::to_stdvec(content).expect("numbers and bytes can always be encoded");
    let written = File::create(path).and_then(|file| {
        file_ops::write_at(&file, &schema::seal(name.as_bytes(), &body), 0)?;
        file_ops::sync(&file)
    });
    written.map_err(unwritable(path))
}

fn sync_folder(folder: &Path) -> Result<(), StorageError> {
    file_ops::sync_folder(folder).map_err(unwritable(folder))
}
