//! Room on the disk for new tables.
//!
//! This engine frees space only by writing new tables. So it can't free any if another program has taken the last byte. For
//! this case it holds the space for three tables in a *spare* file, and deletes that file when it needs the space.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::FallocateFlags;
use rustix::io::Errno;

use super::plan;
use crate::storage::space::{AMPLE_BYTES, Room};
use crate::storage::{StorageError, failed_at};

/// A merge makes tables of at least this many bytes, however small the disk is.
const TABLE_BYTES_MIN: u64 = 64 << 10;
/// Several threads, and files that only make things faster, must leave this many bytes free. Tests must reach that on a small disk too.
const FREE_BESIDE_EXTRAS: u64 = if cfg!(test) { 1 << 20 } else { AMPLE_BYTES };

/// The disk that has the tables.
pub(super) struct Disk {
    folder: File,
    spare: PathBuf,
    spare_bytes: AtomicU64,
    /// The size in bytes of the smallest tables that a merge writes.
    pub unit: u64,
    /// How many threads one flush or merge may use if there is room. It is at least 1.
    pub threads: usize,
}

impl Disk {
    pub fn of(folder: &Path) -> Result<Disk, StorageError> {
        let spare = folder.join("spare");
        let folder = File::open(folder).map_err(failed_at(folder))?;
        let unit = (Room::of(&folder)?.reserve() / 4).max(TABLE_BYTES_MIN);
        // The file has no length, only blocks. So a copy of the directory has an empty one.
        let spare_bytes = AtomicU64::new(spare.metadata().map_or(0, |file| 512 * file.blocks()));
        Ok(Disk { folder, spare, spare_bytes, unit, threads: 1 })
    }

    /// The size of the tables for a run of `run_bytes` bytes. They get smaller as the disk fills, so that merges still find room.
    pub fn table_bytes(&self, run_bytes: u64) -> Result<u64, StorageError> {
        Ok(plan::table_bytes(run_bytes, self.unit).min(self.room()?.disk.free / 64).max(self.unit))
    }

    pub fn room(&self) -> Result<Room, StorageError> {
        Room::of(&self.folder)
    }

    /// Whether files may be written that the engine could do without. They must not take the room that merges need.
    pub fn has_room_for_extras(&self) -> bool {
        self.has_room_for_extras_of(0)
    }

    pub fn has_room_for_extras_of(&self, bytes: u64) -> bool {
        self.room().is_ok_and(|room| room.has(FREE_BESIDE_EXTRAS + bytes))
    }

    /// Runs `write`, which makes tables of about `bytes` bytes. They may use the reserve. If that is not enough, the spare file
    /// is deleted, and `write` runs again. It is also deleted if no further table would fit, because a flush and a merge
    /// may count on the same room.
    pub fn write<T>(
        &self,
        bytes: u64,
        mut write: impl FnMut() -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        if self.room()?.disk.free < bytes + self.unit {
            self.delete_spare()?;
        }
        let mut attempt = || if self.room()?.disk.free >= bytes { write() } else { Err(StorageError::Full) };
        match attempt() {
            Err(StorageError::Full) if self.delete_spare()? => attempt(),
            result => result,
        }
    }

    /// Returns whether that has freed anything. If the disk lacks inodes, the spare file would not help, and stays.
    fn delete_spare(&self) -> Result<bool, StorageError> {
        let is_deleted = self.room()?.has_files && fs::remove_file(&self.spare).is_ok();
        if is_deleted {
            self.spare_bytes.store(0, Ordering::Relaxed);
        }
        Ok(is_deleted)
    }

    /// How many bytes a merge may store twice. A merge that can't end keeps that space. So it takes only a quarter of what is
    /// free: other nodes on this disk may merge at the same time.
    pub fn room_for_merge(&self) -> Result<u64, StorageError> {
        let room = self.room()?;
        Ok((room.disk.free.saturating_sub(room.reserve()) / 4).max(self.unit))
    }

    /// How many threads may write at once if each needs `bytes` bytes. The reserve and the spare file suffice only for one. So
    /// several need ample room, and take only a quarter of it, as in [`Disk::room_for_merge`].
    pub fn threads_with_room(&self, bytes: u64) -> Result<usize, StorageError> {
        if self.threads == 1 {
            return Ok(1);
        }
        let room = self.room()?;
        let fits = |threads: &usize| room.has(FREE_BESIDE_EXTRAS + 4 * *threads as u64 * bytes);
        Ok((2..=self.threads).rev().find(fits).unwrap_or(1))
    }

    /// How many bytes the smallest spare file still needs: all of them, or none.
    pub fn missing_spare(&self) -> u64 {
        if self.spare_bytes.load(Ordering::Relaxed) > 0 { 0 } else { 3 * self.unit }
    }

    /// Makes or resizes the spare file for files of up to `largest_file` bytes, if the disk has room for it.
    pub fn keep_spare(&self, largest_file: u64) -> Result<(), StorageError> {
        let has = self.spare_bytes.load(Ordering::Relaxed);
        let units = if has == 0 { 1 } else { (largest_file / self.unit).max(1) };
        let bytes = 3 * units * self.unit;
        if !(bytes..2 * bytes).contains(&has)
            && self.room()?.has(bytes.saturating_sub(has))
            && let Ok(file) = File::create(&self.spare)
        {
            // Some file systems can't allocate space ahead. The engine then works without it.
            let made = rustix::fs::fallocate(&file, FallocateFlags::KEEP_SIZE, 0, bytes);
            let has_failed = matches!(made, Err(Errno::NOSPC | Errno::DQUOT | Errno::INTR));
            self.spare_bytes.store(if has_failed { 0 } else { bytes }, Ordering::Relaxed);
        }
        Ok(())
    }
}
