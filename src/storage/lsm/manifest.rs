//! The manifest: the file that says which tables count, and where the commit log begins.
//!
//! A new manifest is written beside the old one, synced, and renamed. So after a crash there is one of the two, whole.

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::levels::Levels;
use super::plan::LEVELS;
use super::table::{Folder, Table, unwritable};
use crate::storage::{StorageError, failed_at, schema};

const NAME: &str = "manifest";
const NEXT_NAME: &str = "manifest.next";
const FORMAT: u8 = 1;

/// The ids of the tables, in the order that they have in [`Levels`].
#[derive(Serialize, Deserialize)]
pub(super) struct Manifest {
    format: u8,
    fresh: Vec<u64>,
    sorted: [Vec<u64>; LEVELS],
    log_start: Option<u64>,
}

impl Manifest {
    pub fn of(levels: &Levels) -> Manifest {
        let ids = |tables: &Vec<Table>| tables.iter().map(Table::id).collect();
        let sorted = levels.sorted.each_ref().map(ids);
        Manifest { format: FORMAT, fresh: ids(&levels.fresh), sorted, log_start: levels.log_start }
    }

    /// Reads the manifest in `folder`; `None` if there is none.
    pub fn read(folder: &Path) -> Result<Option<Manifest>, StorageError> {
        let path = folder.join(NAME);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.map_err(failed_at(&path))?,
        };
        let damaged = |what: String| StorageError::Corrupt(format!("{}: {what}", path.display()));
        let body = schema::open(NAME.as_bytes(), &bytes).map_err(|error| damaged(error.to_string()))?;
        if let Some(format) = body.first().filter(|format| **format != FORMAT) {
            let problem = format!("has format {format}, and this release reads only format {FORMAT}");
            return Err(StorageError::Io(format!("{}: {problem}", path.display())));
        }
        postcard::from_bytes(body).map(Some).map_err(|error| damaged(error.to_string()))
    }

    /// Opens all tables.
    pub fn open(&self, folder: &Folder) -> Result<Levels, StorageError> {
        let open = |ids: &[u64]| ids.iter().map(|id| folder.open(*id)).collect::<Result<Vec<_>, _>>();
        let mut levels = Levels { fresh: open(&self.fresh)?, log_start: self.log_start, ..Levels::default() };
        for (level, ids) in levels.sorted.iter_mut().zip(&self.sorted) {
            *level = open(ids)?;
        }
        Ok(levels)
    }

    /// Writes the manifest beside the current one. It does not count yet.
    pub fn prepare(&self, folder: &Path) -> Result<(), StorageError> {
        let path = folder.join(NEXT_NAME);
        let body = postcard::to_stdvec(self).expect("numbers can always be encoded");
        let written = File::create(&path).and_then(|mut file| {
            file.write_all(&schema::seal(NAME.as_bytes(), &body))?;
            file.sync_all()
        });
        written.map_err(unwritable(&path))
    }

    /// Makes the prepared manifest the current one. After an error the next start may find either.
    pub fn switch(folder: &Path) -> Result<(), StorageError> {
        let renamed = fs::rename(folder.join(NEXT_NAME), folder.join(NAME));
        renamed.and_then(|()| File::open(folder)?.sync_all()).map_err(unwritable(folder))
    }
}
