//! Writes keys and tokens.
//!
//! Unlike `outfile`, this never writes into a file that exists, and it waits for the disk: nodes read a key file at any moment,
//! and a key that was copied to them must not be lost here in a crash.
//!
//! Invariants:
//! 1. No other user can read a secret at any time, unless the file that it replaces allowed that.
//! 2. A file that is replaced has its old or its new content, and keeps its owner and its mode.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::Path;

use crate::cli::outfile::beside;
use crate::cli::output::CliError;

/// The mode of a file that only its owner may read.
pub const SECRET: u32 = 0o600;
/// The mode of a file that everybody may read.
pub const PUBLIC: u32 = 0o644;

/// Creates a file with this mode, whatever the umask is. Fails if the name is taken.
pub fn create(path: &Path, text: &str, mode: u32) -> Result<(), CliError> {
    write_new(path, text, mode, None)
        .and_then(|()| sync_folder_of(path))
        .map_err(|error| CliError::file(path, &error))
}

/// Replaces the file that `path` leads to. If there is none, creates it with this mode.
pub fn replace(path: &Path, text: &str, mode: u32) -> Result<(), CliError> {
    let target = match path.canonicalize() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return create(path, text, mode),
        target => target.map_err(|error| CliError::file(path, &error))?,
    };
    let draft = beside(&target, &format!(".{:08x}.new", rand::random::<u32>()));
    let replace = || {
        let old = fs::metadata(&target)?;
        write_new(&draft, text, old.mode() & 0o777, Some((old.uid(), old.gid())))?;
        fs::rename(&draft, &target).inspect_err(|_| drop(fs::remove_file(&draft)))?;
        sync_folder_of(&target)
    };
    replace().map_err(|error| CliError::io(&format!("{}: can't be replaced", path.display()), &error))
}

fn write_new(path: &Path, text: &str, mode: u32, owner: Option<(u32, u32)>) -> io::Result<()> {
    // The group gets its rights only when it is the right group.
    let mut file = File::options().write(true).create_new(true).mode(mode & 0o700).open(path)?;
    let mut fill = || {
        let new = file.metadata()?;
        if let Some((user, group)) = owner.filter(|owner| *owner != (new.uid(), new.gid())) {
            fchown(&file, Some(user), Some(group))?;
        }
        file.set_permissions(Permissions::from_mode(mode))?;
        file.write_all(text.as_bytes())?;
        file.sync_all()
    };
    // A part of a key is useless, and would stand in the way of the next try.
    fill().inspect_err(|_| drop(fs::remove_file(path)))
}

fn sync_folder_of(path: &Path) -> io::Result<()> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
}
