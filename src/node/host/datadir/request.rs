//! The file with which `quoral init` asks a node to found a cluster. The node removes it before it serves.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

/// The name of the file, which is empty.
pub(super) const NEW_CLUSTER: &str = "NEW_CLUSTER";

/// Leaves the request in the data directory `dir`.
pub(super) fn write(dir: &Path) -> io::Result<()> {
    File::create(dir.join(NEW_CLUSTER))?.sync_all()?;
    File::open(dir)?.sync_all()
}

/// Whether the data directory `dir` has the request.
pub fn exists(dir: &Path) -> bool {
    dir.join(NEW_CLUSTER).exists()
}

/// Removes the request, if there is one.
pub fn remove(dir: &Path) -> io::Result<()> {
    match fs::remove_file(dir.join(NEW_CLUSTER)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
