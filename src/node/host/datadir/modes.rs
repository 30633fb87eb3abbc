//! Keeps other local users out of a data directory, whose files have all keys and values in plain text.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use rustix::fs::Mode;
use rustix::process::{geteuid, umask};

/// The rights of a file's group, and of all other users.
const OF_OTHERS: u32 = 0o077;

/// From now on, this process makes folders with mode 700 and files with mode 600. That includes those of the
/// storage engines, which take no mode.
pub fn keep_new_files_private() {
    umask(Mode::RWXG | Mode::RWXO);
}

/// Takes the rights of other users away from `dir`, and from all that its entries `names` contain.
pub(super) fn correct(dir: &Path, names: &[&str]) -> io::Result<()> {
    restrict(dir)?;
    names.iter().try_for_each(|name| restrict_all(&dir.join(name)))
}

/// A folder that is private already is not searched, so that a usual start does not visit every file.
fn restrict_all(path: &Path) -> io::Result<()> {
    if restrict(path)? && path.is_dir() {
        for entry in fs::read_dir(path)? {
            restrict_all(&entry?.path())?;
        }
    }
    Ok(())
}

/// Returns whether it has changed the mode. What belongs to another user stays as it is: the node may reach a
/// mounted volume only through its group.
fn restrict(path: &Path) -> io::Result<bool> {
    let found = match fs::metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        found => found?,
    };
    if found.uid() != geteuid().as_raw() || found.mode() & OF_OTHERS == 0 {
        return Ok(false);
    }
    fs::set_permissions(path, Permissions::from_mode(found.mode() & !OF_OTHERS))?;
    Ok(true)
}
