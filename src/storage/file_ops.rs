//! The operations with which the commit log and the engine `lsm` change their files.
//!
//! Each is one call of the standard library or the system. They pass through here so that a unit test can put a failing disk under
//! its own thread (`lsm/tests/faults.rs`). The engine then starts no other threads. Other builds have no such hook.
//! Reads and the creation of empty files don't pass through.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate};

#[derive(Clone, Copy)]
pub(super) enum Operation<'a> {
    Write { file: &'a File, bytes: &'a [u8], at: u64 },
    Allocate { file: &'a File, at: u64, bytes: u64 },
    Sync(&'a File),
    SyncFolder(&'a Path),
    Rename { from: &'a Path, to: &'a Path },
    Remove(&'a Path),
}

#[cfg(test)]
type Hook = Box<dyn FnMut(Operation<'_>) -> io::Result<()>>;

#[cfg(test)]
thread_local! {
    /// Gets the operations of this thread in place of the file system.
    pub(super) static HOOK: std::cell::RefCell<Option<Hook>> = const { std::cell::RefCell::new(None) };
}

impl Operation<'_> {
    fn run(self) -> io::Result<()> {
        #[cfg(test)]
        if let Some(result) = HOOK.with_borrow_mut(|hook| hook.as_mut().map(|hook| hook(self))) {
            return result;
        }
        self.run_without_hook()
    }

    pub fn run_without_hook(self) -> io::Result<()> {
        match self {
            Operation::Write { file, bytes, at } => file.write_all_at(bytes, at),
            Operation::Allocate { file, at, bytes } => {
                Ok(fallocate(file, FallocateFlags::empty(), at, bytes)?)
            }
            Operation::Sync(file) => file.sync_data(),
            Operation::SyncFolder(path) => File::open(path)?.sync_all(),
            Operation::Rename { from, to } => fs::rename(from, to),
            Operation::Remove(path) => fs::remove_file(path),
        }
    }
}

pub(super) fn write_at(file: &File, bytes: &[u8], at: u64) -> io::Result<()> {
    Operation::Write { file, bytes, at }.run()
}

pub(super) fn allocate(file: &File, at: u64, bytes: u64) -> io::Result<()> {
    Operation::Allocate { file, at, bytes }.run()
}

/// Makes the bytes and the length of a file durable. Its name needs [`sync_folder`].
pub(super) fn sync(file: &File) -> io::Result<()> {
    Operation::Sync(file).run()
}

pub(super) fn sync_folder(path: &Path) -> io::Result<()> {
    Operation::SyncFolder(path).run()
}

pub(super) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    Operation::Rename { from, to }.run()
}

pub(super) fn remove(path: &Path) -> io::Result<()> {
    Operation::Remove(path).run()
}

/// Tells the hook that another crate has synced a new file and its folder.
#[cfg(test)]
pub(super) fn report_syncs(file: &Path, folder: &Path) -> io::Result<()> {
    if HOOK.with_borrow(Option::is_none) {
        return Ok(());
    }
    sync(&File::open(file)?).and_then(|()| sync_folder(folder))
}
