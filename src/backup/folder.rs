//! Keeps the files of backups in a local folder. All functions block.
//!
//! `object_store` could do this too, but it would leave the files readable for other users.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::Path;

use rustix::fs::{Mode, OFlags};

use super::names::HOLD;

/// The names of files that are being written begin with this. A killed command leaves one behind.
pub const DRAFT: &str = ".partial-";

/// What lies directly in a folder, without symbolic links.
#[derive(Default)]
pub struct Listing {
    pub folders: Vec<String>,
    /// Names, and sizes in bytes.
    pub files: Vec<(String, u64)>,
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn create_durably(folder: &Path) -> io::Result<()> {
    if folder.try_exists()? {
        return Ok(());
    }
    create_durably(parent(folder))?;
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    File::open(parent(folder))?.sync_all()
}

/// The file appears as a whole, and is on the disk when this returns.
pub fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    write_whole(path, bytes).map_err(|error| match error.kind() {
        kind @ (ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
            io::Error::new(kind, format!("{error}; `quoral backup prune` makes room"))
        }
        _ => error,
    })
}

fn write_whole(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let begin = || {
        create_durably(parent(path))?;
        tempfile::Builder::new().prefix(DRAFT).tempfile_in(parent(path))
    };
    // Another command may remove the folder while it is empty.
    let draft = unless_missing(begin())?.map_or_else(begin, Ok)?;
    // The owner of the backups must be able to read the hold of a restore that root runs. It has only names.
    if path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(HOLD)) {
        let _ = draft.as_file().set_permissions(Permissions::from_mode(0o644));
    }
    draft.as_file().write_all(bytes)?;
    draft.as_file().sync_all()?;
    draft.persist(path)?;
    File::open(parent(path))?.sync_all()
}

pub fn check_size(size: u64, limit: usize) -> io::Result<()> {
    if size <= limit as u64 {
        Ok(())
    } else {
        Err(io::Error::new(ErrorKind::FileTooLarge, format!("has {size} bytes, over the limit of {limit}")))
    }
}

pub fn read(path: &Path, limit: usize) -> io::Result<Vec<u8>> {
    // A link could lead out of the backup, and a named pipe would block for ever.
    let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    let size = file.metadata()?.len();
    check_size(size, limit)?;
    let mut bytes = Vec::with_capacity(size as usize);
    file.take(size).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// A folder that does not exist is empty, as on S3.
pub fn list(folder: &Path) -> io::Result<Listing> {
    if folder.is_symlink() {
        return Err(io::Error::other("is a symbolic link, which could lead out of the backup"));
    }
    let mut listing = Listing::default();
    for entry in unless_missing(fs::read_dir(folder))?.into_iter().flatten() {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        match unless_missing(entry.metadata())? {
            Some(found) if found.is_dir() => listing.folders.push(name),
            Some(found) if found.is_file() => listing.files.push((name, found.len())),
            _ => {}
        }
    }
    Ok(listing)
}

/// Also removes the folder if nothing else is in it.
pub fn remove(folder: &Path, names: &[String]) -> io::Result<()> {
    for name in names {
        unless_missing(fs::remove_file(folder.join(name)))?;
    }
    // After a crash no manifest may come back whose chain is deleted.
    unless_missing(File::open(folder).and_then(|folder| folder.sync_all()))?;
    let _ = fs::remove_dir(folder);
    Ok(())
}
