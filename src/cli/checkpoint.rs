//! Checkpoints: what a `load` or `dump` that was stopped needs to continue.
//!
//! A checkpoint is a small JSON file beside the data. Each new checkpoint replaces the whole file, and the
//! file is removed when the `load` or `dump` has finished. A checkpoint names the cluster and the keyspace,
//! so that it is not used for another one.

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::outfile;
use super::output::CliError;
use crate::types::limits::SMALL_FILE_BYTES;

/// The version of the format, which is the first field of the file.
const FORMAT: u32 = 1;

/// The keyspace that a checkpoint is for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The id of the cluster.
    pub cluster_id: String,
    /// The name of the keyspace.
    pub keyspace: String,
    /// The id of the keyspace. Ids are never used again, so the id shows whether this is still the same
    /// keyspace, or a new one with the name of a dropped one.
    pub keyspace_id: u32,
}

/// How far a `load` has come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
pub struct LoadPoint {
    /// All rows before this offset of the decoded text, in bytes, are acknowledged.
    pub offset: u64,
    /// The number of lines before the offset.
    pub lines: u64,
    /// The number of valid rows in these lines.
    pub rows: u64,
    /// The blake3 hash of the text up to the offset, in hexadecimal digits.
    pub blake3: String,
}

/// How far a `dump` has come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
pub struct DumpPoint {
    /// The number of bytes of the output file that are written and durable.
    pub bytes: u64,
    /// The number of rows in these bytes.
    pub rows: u64,
    /// The cursor with which the scan continues after these rows, in base64.
    pub cursor: String,
}

/// The contents of a checkpoint file.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Saved<P> {
    format: u32,
    owner: Owner,
    point: P,
}

/// The file of a checkpoint.
#[derive(Debug)]
pub struct Checkpoint {
    path: PathBuf,
    owner: Owner,
}

/// Whether an error means that there is no checkpoint. If the name is too long for the file system, no
/// checkpoint can exist either.
fn is_not_there(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidFilename)
}

impl Checkpoint {
    /// The checkpoint for `file`. It is a file beside it with the name `FILE.progress`.
    pub fn of(file: &Path, owner: Owner) -> Checkpoint {
        Checkpoint { path: outfile::beside(file, ".progress"), owner }
    }

    /// The path of the checkpoint, for messages.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the checkpoint. Returns `None` if there is none, or an error that says why it can't be used.
    pub fn read<P: DeserializeOwned>(&self) -> Result<Option<P>, String> {
        let mut bytes = Vec::new();
        match fs::File::open(&self.path)
            .and_then(|file| file.take(SMALL_FILE_BYTES as u64).read_to_end(&mut bytes))
        {
            Ok(_) => {}
            Err(error) if is_not_there(&error) => return Ok(None),
            Err(error) => return Err(error.to_string()),
        }
        let saved: Saved<P> = serde_json::from_slice(&bytes).map_err(|_| "it is damaged".to_string())?;
        if saved.format != FORMAT {
            return Err(format!("its format is {}, this release reads {FORMAT}", saved.format));
        }
        if saved.owner != self.owner {
            return Err("it belongs to another cluster or keyspace".to_string());
        }
        Ok(Some(saved.point))
    }

    /// Replaces the checkpoint by a new one.
    pub fn write<P: Serialize>(&self, point: P) -> Result<(), CliError> {
        let saved = Saved { format: FORMAT, owner: self.owner.clone(), point };
        let text = serde_json::to_vec(&saved).map_err(|error| CliError::file(&self.path, &error.into()))?;
        outfile::write(&self.path, &text)
    }

    /// Removes the checkpoint, if there is one.
    pub fn remove(&self) -> Result<(), CliError> {
        match fs::remove_file(&self.path) {
            Err(error) if !is_not_there(&error) => Err(CliError::file(&self.path, &error)),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_is_read_back_by_its_owner_alone() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("rows");
        let owner = Owner { cluster_id: "c".into(), keyspace: "k".into(), keyspace_id: 1 };
        let mine = Checkpoint::of(&file, owner.clone());
        assert_eq!(mine.read::<LoadPoint>(), Ok(None));
        let point = LoadPoint { offset: 7, lines: 1, rows: 1, blake3: "x".into() };
        mine.write(&point).expect("written");
        assert_eq!(mine.path(), dir.path().join("rows.progress"));
        assert_eq!(mine.read(), Ok(Some(point)));
        let other = Checkpoint::of(&file, Owner { keyspace_id: 2, ..owner });
        assert!(other.read::<LoadPoint>().expect_err("another's").contains("another"));
        assert!(mine.read::<DumpPoint>().expect_err("another kind").contains("damaged"));
        mine.remove().expect("removed");
        mine.remove().expect("no error without a file");
        assert_eq!(mine.read::<LoadPoint>(), Ok(None));
    }
}
