//! Room on the disk for new tables.
//!
//! This engine frees space only by writing new tables. So it can't free any if another program has taken the last byte. For
//! this case it holds the space for three tables in a *spare* file, and deletes that file when it needs the space.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::FallocateFlags;
use rustix::io::Errno;

use crate::storage::space::Room;
use crate::storage::{StorageError, failed_at};

/// A merge makes tables of at least this many bytes, however small the disk is.
const TABLE_BYTES_MIN: u64 = 64 << 10;

/// The disk that has the tables.
pub(super) struct Disk {
    folder: File,
    spare: PathBuf,
    has_spare: AtomicBool,
    /// The size in bytes of the tables that a merge writes. One step of a merge usually writes one or two tables.
    pub table_bytes: u64,
}

impl Disk {
    pub fn of(folder: &Path) -> Result<Disk, StorageError> {
        let spare = folder.join("spare");
        let folder = File::open(folder).map_err(failed_at(folder))?;
        let table_bytes = (Room::of(&folder)?.reserve() / 4).max(TABLE_BYTES_MIN);
        // The file has no length, only blocks. So a copy of the directory has an empty one.
        let has_spare = spare.metadata().is_ok_and(|file| file.blocks() > 0);
        Ok(Disk { folder, has_spare: AtomicBool::new(has_spare), spare, table_bytes })
    }

    pub fn room(&self) -> Result<Room, StorageError> {
        Room::of(&self.folder)
    }

    /// Runs `write`, which makes tables of about `bytes` bytes. They may use the reserve. If that is not enough, the spare file
    /// is deleted, and `write` runs again.
    pub fn write(
        &self,
        bytes: u64,
        mut write: impl FnMut() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut attempt = || if self.room()?.disk.free >= bytes { write() } else { Err(StorageError::Full) };
        match attempt() {
            // If the disk lacks inodes, the spare file would not help.
            Err(StorageError::Full) if self.room()?.has_files && fs::remove_file(&self.spare).is_ok() => {
                self.has_spare.store(false, Ordering::Relaxed);
                attempt()
            }
            result => result,
        }
    }

    /// How many bytes of fresh tables may be merged at once. Their items are stored twice until the merge ends, and a merge that
    /// can't end keeps that space. So it takes only a quarter of what is free: other nodes on this disk may merge at the same time.
    pub fn room_for_merge(&self) -> Result<u64, StorageError> {
        let room = self.room()?;
        Ok((room.disk.free.saturating_sub(room.reserve()) / 4).max(self.table_bytes))
    }

    /// How many bytes the spare file still needs: all of them, or none.
    pub fn missing_spare(&self) -> u64 {
        if self.has_spare.load(Ordering::Relaxed) { 0 } else { 3 * self.table_bytes }
    }

    /// Makes the spare file if there is none, and if the disk has room for it.
    pub fn keep_spare(&self) -> Result<(), StorageError> {
        let bytes = self.missing_spare();
        if bytes > 0
            && self.room()?.has(bytes)
            && let Ok(file) = File::create(&self.spare)
        {
            // Some file systems can't allocate space ahead. The engine then works without it.
            let made = rustix::fs::fallocate(&file, FallocateFlags::KEEP_SIZE, 0, bytes);
            self.has_spare
                .store(!matches!(made, Err(Errno::NOSPC | Errno::DQUOT | Errno::INTR)), Ordering::Relaxed);
        }
        Ok(())
    }
}
