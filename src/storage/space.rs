//! The free space of the disk, and the reserve that the values of clients must leave free.
//!
//! Deletes, the node's own state and compactions may use the reserve. So a node whose disk is full can still make room.
//!
//! The reserve is 32 MiB, or a sixteenth of the disk if that is less.

use std::fs::File;
use std::sync::atomic::{AtomicU32, Ordering};

use super::StorageError;
use crate::types::disk::DiskSpace;

/// With this many free bytes, a disk is far from full.
pub(super) const AMPLE_BYTES: u64 = 1 << 30;
/// How many checks may be left out after one that has found ample room.
const SKIPPED_CHECKS: u32 = 16;

/// Saves most checks of the free space while there is ample room. A check takes a system call, which costs about as much
/// as the write that it is made for.
#[derive(Debug, Default)]
pub(super) struct Allowance(AtomicU32);

impl Allowance {
    /// Whether the check for one small write may be left out.
    pub fn take(&self) -> bool {
        self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok()
    }

    /// Notes what a check has found.
    pub fn renew(&self, is_ample: bool) {
        self.0.store(if is_ample { SKIPPED_CHECKS } else { 0 }, Ordering::Relaxed);
    }
}

/// How much free space a disk has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Room {
    /// The size of the disk and its free space, without the blocks that only the administrator may use.
    pub disk: DiskSpace,
    /// Whether a new file can be created. A disk can have free bytes and no free inode.
    pub has_files: bool,
}

impl Room {
    /// The free space of the disk that `file` is on.
    pub fn of(file: &File) -> Result<Room, StorageError> {
        let stat = rustix::fs::fstatvfs(file).map_err(|error| StorageError::Io(error.to_string()))?;
        let blocks = stat.f_blocks.saturating_sub(stat.f_bfree.saturating_sub(stat.f_bavail));
        let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
        Ok(Room {
            disk: DiskSpace { size: bytes(blocks), free: bytes(stat.f_bavail) },
            // Some file systems do not limit the number of inodes, and report 0.
            has_files: stat.f_files == 0 || stat.f_favail > 0,
        })
    }

    /// How many bytes the values of clients must leave free.
    pub fn reserve(&self) -> u64 {
        self.disk.reserve()
    }

    /// Whether the disk has room for `bytes` more bytes without using the reserve.
    pub fn has(&self, bytes: u64) -> bool {
        self.has_files && self.disk.free >= self.reserve().saturating_add(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn only_a_few_checks_are_left_out_and_none_when_room_is_short() {
        let allowance = Allowance::default();
        assert!(!allowance.take());
        allowance.renew(true);
        assert_eq!((0..100).filter(|_| allowance.take()).count(), SKIPPED_CHECKS as usize);
        allowance.renew(true);
        allowance.renew(false);
        assert!(!allowance.take());
    }

    #[test]
    fn values_leave_a_reserve() {
        let room = Room { disk: DiskSpace { size: 1_024 * MIB, free: 40 * MIB }, has_files: true };
        assert!(room.has(8 * MIB) && !room.has(8 * MIB + 1));
        assert!(!Room { has_files: false, ..room }.has(0), "no inode is left");
        let small = Room { disk: DiskSpace { size: 64 * MIB, ..room.disk }, ..room };
        assert_eq!(small.reserve(), 4 * MIB);
    }
}
