//! Free space on the disk, and which writes may use it.
//!
//! If the disk gets full in the middle of a write, `sled` can't write again until the next start. To check
//! the free space before a write is not enough, because other programs write to the same disk. So
//! [`AHEAD_BYTES`] bytes behind the end of the log are always allocated to the log file, and no other program
//! can take them.
//!
//! | what is written | which space it may use |
//! | --- | --- |
//! | values of clients | free space, except a reserve ([`Room::has`]) |
//! | deletes, the node's own state | what is allocated to the log, then the reserve ([`check_log`]) |
//! | a compaction | the reserve too, because it frees more than it takes |
//! | the next start | what is allocated to the log: `sled` fills the last segment up |
//!
//! Some file systems can't allocate space ahead, and say so. There the free space is checked instead.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;

use rustix::fs::FallocateFlags;
use rustix::io::{Errno, retry_on_intr};

use super::files::from_io;
use super::log_check::SEGMENT_BYTES;
use crate::storage::StorageError;
use crate::storage::space::{AMPLE_BYTES, Allowance, Room};

/// How many bytes after the end of the log are allocated to it in advance. On a small disk, that is only `1 /
/// AHEAD_PART` of the disk, but at least two segments.
const AHEAD_BYTES: u64 = 4 * SEGMENT_BYTES as u64;
const AHEAD_PART: u64 = 8;
/// If fewer bytes than this are allocated to the log, no write begins. One write takes less than this.
const LEAST_BYTES: u64 = SEGMENT_BYTES as u64;
/// A write may also begin if its segment of the log is already part of the file, and has this many bytes
/// left.
const REST_BYTES: u64 = 1 << 20;
/// More space is allocated to the log only when this many bytes of the space allocated in advance are used
/// up.
const MISSING_BYTES: u64 = 1 << 20;
/// How many bytes a new, empty log needs.
pub(super) const NEW_LOG_BYTES: u64 = LEAST_BYTES + MISSING_BYTES;
const _: () =
    assert!(LEAST_BYTES + MISSING_BYTES < AHEAD_BYTES, "after each check there is room for a write");

/// How many bytes after the end of a log should be allocated to it in advance.
fn wanted_ahead(room: &Room) -> u64 {
    AHEAD_BYTES.min((room.disk.size / AHEAD_PART).max(2 * SEGMENT_BYTES as u64))
}

/// How many bytes must still be allocated to the log, so that enough space after its end is allocated.
pub(super) fn missing(room: &Room, log: &File) -> Result<u64, StorageError> {
    allocated(log).map(|(ahead, _)| wanted_ahead(room).saturating_sub(ahead))
}

/// Checks that the disk has room for the next write to the log, and allocates more if needed. `write_out`
/// writes the data that `sled` still has in memory to the file, and returns the log's position after that.
/// `allowance` is renewed if the next writes of single keys fit into what is allocated already.
pub(super) fn check_log(
    log: &File,
    allowance: &Allowance,
    write_out: impl FnOnce() -> Result<u64, StorageError>,
) -> Result<(), StorageError> {
    let room = Room::of(log)?;
    let missing = missing(&room, log)?;
    allowance.renew(missing <= MISSING_BYTES && room.has(AMPLE_BYTES));
    if missing <= MISSING_BYTES || (room.has(missing) && allocate(log, wanted_ahead(&room))?) {
        return Ok(());
    }
    // The data that is still in memory will use the allocated space too. So it is written to the file first,
    // and then the numbers are exact.
    let written = write_out()?;
    let (ahead, end) = allocated(log)?;
    match has_room(ahead, end, written) || allocate(log, NEW_LOG_BYTES)? {
        true => Ok(()),
        false => Err(StorageError::Full),
    }
}

/// Returns how many bytes are allocated after the end of the file, and where that end is.
fn allocated(log: &File) -> Result<(u64, u64), StorageError> {
    let metadata = log.metadata().map_err(from_io)?;
    // The system counts blocks of 512 bytes, no matter which block size the file system has.
    Ok(((metadata.blocks() * 512).saturating_sub(metadata.len()), metadata.len()))
}

/// Allocates `bytes` bytes after the end of the log. Returns false if the disk does not have enough free
/// space.
fn allocate(log: &File, bytes: u64) -> Result<bool, StorageError> {
    let (_, end) = allocated(log)?;
    // With KEEP_SIZE the length of the file stays the same, so `sled` does not notice.
    match retry_on_intr(|| rustix::fs::fallocate(log, FallocateFlags::KEEP_SIZE, end, bytes)) {
        Ok(()) => Ok(true),
        Err(Errno::NOSPC | Errno::DQUOT) => Ok(false),
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(Room::of(log)?.disk.free >= bytes),
        Err(error) => Err(from_io(error.into())),
    }
}

/// Whether a write has room in the log file, or in the space that is allocated after its end. The file ends
/// at the end of a segment if the last segment was filled up by a start, or if another one is written to. In
/// both cases the rest of the current segment is in the file already.
fn has_room(ahead: u64, end: u64, written: u64) -> bool {
    let size = SEGMENT_BYTES as u64;
    let rest = if end.is_multiple_of(size) { size - written % size } else { 0 };
    ahead >= LEAST_BYTES || rest >= REST_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn blocks_are_allocated_behind_the_end() {
        let file = tempfile::tempfile().expect("a file");
        file.set_len(5_000).expect("sized");
        let never = || panic!("there is room");
        check_log(&file, &Allowance::default(), never).expect("room");
        let (ahead, end) = allocated(&file).expect("read");
        assert_eq!(end, 5_000, "the file is as long as it was");
        // Some file systems can't allocate blocks ahead.
        assert!(ahead == 0 || ahead + MISSING_BYTES >= AHEAD_BYTES, "{ahead}");
        check_log(&file, &Allowance::default(), never).expect("room");
    }

    #[test]
    fn a_write_needs_room_behind_the_log_or_in_its_segment() {
        for (ahead, end, written, expected) in [
            (4 * MIB, 5 * MIB, 5 * MIB, true),
            (4 * MIB - 1, 5 * MIB, 5 * MIB, false),
            // The file can end at the end of a segment for two reasons: the last segment was filled up, or
            // the log is now written to an earlier part of the file.
            (0, 8 * MIB, 7 * MIB, true),
            (0, 8 * MIB, 7 * MIB + 1, false),
            (0, 8 * MIB, 81 * MIB, true),
        ] {
            assert_eq!(has_room(ahead, end, written), expected, "{ahead} {end} {written}");
        }
    }
}
