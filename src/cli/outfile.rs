//! Output files: every verb that writes to a path which the user gave does it here.
//!
//! Rules:
//! 1. A plain file is replaced as a whole. A draft is written beside it, and gets the name of the file when
//!    it is complete. Until then, other processes see the old contents. If the disk gets full, the old
//!    contents stay as they were.
//! 2. The draft has the owner and the permissions of the file that it replaces before anything is written to
//!    it. A new file is only for its owner, because most have keys and values. So is the draft of a dump,
//!    because earlier releases let everybody read the dump that it replaces.
//! 3. A symlink stays. The file that it leads to is replaced, or created if there is none.
//! 4. A pipe, a device, a terminal or `/dev/stdout` is written into.
//! 5. A plain file is written into, too, if it can't be replaced by a new one: because it has other names
//!    (hard links) or an access control list, because its owner can't be given to the draft, or because no
//!    file can be created in its directory.
//!
//! This code makes nothing durable. A caller that needs that must sync the draft before it publishes the
//! draft.

use std::fs::{self, File, Metadata, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;

use super::output::CliError;

/// How many symlinks are followed, one after the other. Linux has the same limit.
const LINKS_MAX: u32 = 40;
/// The mode of a new file with data.
pub const PRIVATE: u32 = 0o600;
/// All bits of a mode that are permissions.
const PERMISSIONS: u32 = 0o7777;

/// An open output file.
pub enum OutFile {
    /// A draft file, which must be published (renamed) at the end. It may have contents from an earlier run.
    Draft(File, Draft),
    /// The existing file, pipe or device. It is written into directly, because it can't be replaced by a new
    /// file.
    AsItIs(File),
}

/// The two names of a draft.
#[derive(Debug)]
pub struct Draft {
    /// The name of the draft until it is published.
    pub path: PathBuf,
    /// The final name, which the draft gets when it is published.
    pub target: PathBuf,
}

/// Replaces the contents of the file at `path`.
pub fn write(path: &Path, bytes: &[u8]) -> Result<(), CliError> {
    write_with_mode(path, bytes, PRIVATE)
}

/// Like [`write()`], for contents that have no keys or values. The umask decides who may read a new file.
pub fn write_public(path: &Path, bytes: &[u8]) -> Result<(), CliError> {
    write_with_mode(path, bytes, 0o666)
}

fn write_with_mode(path: &Path, bytes: &[u8], mode: u32) -> Result<(), CliError> {
    let failed = |error| CliError::file(path, &error);
    match open_with_mode(path, ".new", mode, PERMISSIONS)? {
        OutFile::AsItIs(mut file) => file.write_all(bytes).map_err(failed),
        OutFile::Draft(mut file, draft) => {
            let written = file.set_len(0).and_then(|()| file.write_all(bytes));
            if let Err(error) = written {
                // An incomplete draft is useless, so it is removed. If that fails too, the user still gets
                // the error of the write, which is the more important one.
                let _ = fs::remove_file(&draft.path);
                return Err(failed(error));
            }
            draft.publish()
        }
    }
}

/// Opens the file that `path` leads to. The name of a draft ends in `ending`, and only its owner can read it.
pub fn open(path: &Path, ending: &str) -> Result<OutFile, CliError> {
    open_with_mode(path, ending, PRIVATE, PRIVATE)
}

/// A new file gets `mode`. A replaced one keeps those of its permissions that are in `kept`.
fn open_with_mode(path: &Path, ending: &str, mode: u32, kept: u32) -> Result<OutFile, CliError> {
    let failed = |error| CliError::file(path, &error);
    let target = behind(path).map_err(failed)?;
    let old = match fs::metadata(&target) {
        Ok(old) if !old.is_file() || is_descriptor(&target) => {
            return open_as_it_is(&target).map(OutFile::AsItIs).map_err(failed);
        }
        Ok(old) => Some(old),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) => return Err(failed(error)),
    };
    let path = beside(&target, ending);
    let draft = match &old {
        Some(old) if has_other_names_or_rights(&target, old) => Err(ErrorKind::PermissionDenied.into()),
        old => open_draft(&path, old.as_ref(), mode, kept),
    };
    match draft {
        Ok(file) => Ok(OutFile::Draft(file, Draft { path, target })),
        Err(error) if old.is_some() && is_forbidden(&error) => {
            let file = OpenOptions::new().write(true).truncate(true).open(&target);
            file.map(OutFile::AsItIs).map_err(failed)
        }
        Err(error) => Err(CliError::file(&path, &error)),
    }
}

fn is_forbidden(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem)
}

/// Adds `ending` to the name of a file.
pub fn beside(path: &Path, ending: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(ending);
    name.into()
}

/// Follows the symlinks at the end of `path`. Returns the path that they lead to, even if nothing exists
/// there yet.
fn behind(path: &Path) -> io::Result<PathBuf> {
    let mut path = path.to_path_buf();
    for _ in 0..LINKS_MAX {
        // If the path has no file name, it is a directory. The caller gets an error when it opens the path.
        let Some(name) = path.file_name() else { return Ok(path) };
        let dir = match path.parent() {
            Some(dir) if !dir.as_os_str().is_empty() => dir.canonicalize()?,
            _ => Path::new(".").canonicalize()?,
        };
        path = dir.join(name);
        if is_descriptor(&path) {
            return Ok(path);
        }
        match fs::read_link(&path) {
            Ok(next) => path = dir.join(next),
            Err(_) => return Ok(path),
        }
    }
    Err(io::Error::other(format!("leads through more than {LINKS_MAX} symlinks")))
}

/// Whether the path names an open file of a process. For example, `/dev/stdout` leads to `/proc/self/fd/1`.
fn is_descriptor(path: &Path) -> bool {
    path.starts_with("/proc")
}

fn open_as_it_is(path: &Path) -> io::Result<File> {
    let of_this_process = path.parent() == Path::new("/proc/self/fd").canonicalize().ok().as_deref();
    let number = path.file_name().filter(|_| of_this_process).and_then(|name| name.to_str());
    // The open file of the process must be used. If the path were opened again, the output would overwrite
    // what the shell has written to the file before.
    match number {
        Some("1") => Ok(io::stdout().as_fd().try_clone_to_owned()?.into()),
        Some("2") => Ok(io::stderr().as_fd().try_clone_to_owned()?.into()),
        Some(_) => OpenOptions::new().append(true).open(path),
        None => OpenOptions::new().write(true).open(path),
    }
}

/// Whether the file has hard links or an access control list, which a new file would not have.
fn has_other_names_or_rights(path: &Path, file: &Metadata) -> bool {
    file.nlink() > 1 || rustix::fs::getxattr(path, "system.posix_acl_access", &mut [0_u8; 0]).is_ok()
}

/// Opens or creates a draft with the owner and the `kept` permissions of `old`, or else with at most `mode`.
fn open_draft(path: &Path, old: Option<&Metadata>, mode: u32, kept: u32) -> io::Result<File> {
    let file = OpenOptions::new()
        .create(true)
        .write(true)
        .truncate(false)
        .mode(old.map_or(mode, |old| old.mode() & kept & 0o666))
        // Symlinks are refused. Other users may be able to write to this directory, and could have put a
        // symlink with this name there.
        .custom_flags(OFlags::NOFOLLOW.bits().cast_signed())
        .open(path)?;
    let Some(old) = old else {
        // An earlier run may have left the draft with more rights. Some file systems have no modes.
        let _ = file.set_permissions(Permissions::from_mode(file.metadata()?.mode() & mode));
        return Ok(file);
    };
    match give_rights(&file, old, old.mode() & kept) {
        Ok(()) => Ok(file),
        Err(error) => {
            // The draft can't be used, so it is removed. If that fails too, only the first error is reported.
            let _ = fs::remove_file(path);
            Err(error)
        }
    }
}

fn give_rights(file: &File, old: &Metadata, mode: u32) -> io::Result<()> {
    let new = file.metadata()?;
    if (new.uid(), new.gid()) != (old.uid(), old.gid()) {
        fchown(file, Some(old.uid()), Some(old.gid()))?;
    }
    if new.mode() & PERMISSIONS != mode {
        file.set_permissions(Permissions::from_mode(mode))?;
    }
    Ok(())
}

impl Draft {
    /// Gives the draft its final name.
    pub fn publish(self) -> Result<(), CliError> {
        let renamed = match fs::rename(&self.path, &self.target) {
            // In some containers the target file is mounted separately. Then it can't be renamed over, and
            // only its contents can be replaced.
            Err(error) if matches!(error.kind(), ErrorKind::ResourceBusy | ErrorKind::CrossesDevices) => {
                fs::copy(&self.path, &self.target).and_then(|_| fs::remove_file(&self.path))
            }
            other => other,
        };
        renamed.map_err(|error| CliError::file(&self.target, &error))
    }
}

#[cfg(test)]
#[path = "outfile_tests.rs"]
mod tests;
