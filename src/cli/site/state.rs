//! The file in which mirrors store their cursors.
//!
//! Several mirrors may share one file. That happens by default when the mirrors of two keyspaces run in the same
//! folder. The name of each cursor contains the id of its link, so their cursors don't collide.
//!
//! Invariants:
//! 1. A mirror writes only the cursors that it has changed itself, and holds a lock on the file from its read to its write.
//! 2. A file that is not a state file is never overwritten, so a wrong `--state` destroys nothing.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

use crate::cli::outfile;
use crate::cli::output::CliError;
use crate::mirror::cursors::Cursors;

/// A missing file has no cursors.
pub fn read(path: &Path) -> Result<Cursors, CliError> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Cursors::default()),
        read => read.map_err(|error| CliError::file(path, &error))?,
    };
    let problem = "is not the file of a mirror; without it, the mirror scans both sites again";
    Cursors::decode(&bytes).ok_or_else(|| CliError::error(format!("{}: {problem}", path.display())))
}

/// Locks the state file until the returned handle is dropped, and creates the file if it is missing.
///
/// Returns `None` if another mirror holds the lock or has just replaced the file. It does not wait for the lock,
/// because a paused process could hold it for ever.
fn try_lock(path: &Path) -> io::Result<Option<File>> {
    let file = File::options().write(true).create(true).truncate(false).mode(outfile::PRIVATE).open(path)?;
    // Other errors are ignored, so that a single mirror still works on a file system that does not support locks.
    if let Err(TryLockError::WouldBlock) = file.try_lock() {
        return Ok(None);
    }
    // A writer renames a new file over the old one. If that has happened since the `open` above, this lock is on the
    // old file and keeps nobody out.
    let is_current = file.metadata()?.ino() == fs::metadata(path)?.ino();
    Ok(is_current.then_some(file))
}

/// Stores what has changed between `before` and `after`. Returns `false`, and stores nothing, if another mirror is writing.
pub fn store(path: &Path, before: &Cursors, after: &Cursors) -> Result<bool, CliError> {
    let Some(_lock) = try_lock(path).map_err(|error| CliError::file(path, &error))? else { return Ok(false) };
    let mut all = read(path)?;
    all.apply_changes(before, after);
    outfile::write(path, all.encode().as_bytes())?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cursors(entries: &[(&str, &'static str)]) -> Cursors {
        Cursors(entries.iter().map(|&(name, cursor)| (name.into(), cursor.into())).collect())
    }

    #[test]
    fn mirrors_that_share_a_file_keep_the_cursors_of_each_other() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("state.json");
        let start = cursors(&[("a", "1"), ("b", "1"), ("c", "1")]);
        assert_eq!(store(&path, &Cursors::default(), &start), Ok(true));
        let first = cursors(&[("a", "2"), ("b", "1")]);
        let second = cursors(&[("a", "1"), ("b", "2"), ("c", "1"), ("d", "1")]);
        assert_eq!(store(&path, &start, &first), Ok(true));
        let lock = try_lock(&path).expect("a file");
        assert_eq!(store(&path, &start, &second), Ok(false));
        drop(lock);
        assert_eq!(store(&path, &start, &second), Ok(true));
        assert_eq!(read(&path), Ok(cursors(&[("a", "2"), ("b", "2"), ("d", "1")])));
    }
}
