//! Gives the files of tables their companions (`format/companion.rs`), a few with each step of the compaction.
//!
//! Companions are written from level 11 on, while at least 1 GiB of the disk is free. Their names end with `.heads`. They have the heads of `lww`
//! records of 256 bytes to 16 KiB that a compaction has rewritten. A damaged companion is deleted, and written again after the next start.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, OnceLock};

use parking_lot::RwLock;

use super::format::{Companion, TableFile};
use super::room::Disk;
use crate::storage::upkeep::HeadOf;

/// A file with fewer raw bytes is cheap to search, and stays in the caches. Tests must reach the limit.
const FILE_BYTES_MIN: u64 = if cfg!(test) { 1_000 } else { 128 << 10 };
/// A step ends when it has read this many raw bytes of old files, or has looked at this many files. New files don't count,
/// because the companions would then fall behind a large merge. Tests must reach the limit.
const STEP_BYTES: u64 = if cfg!(test) { 20_000 } else { 64 << 20 };
const STEP_FILES: usize = 32;

/// The companions that are open.
#[derive(Default)]
pub(super) struct Companions {
    /// Until this is set, no companion is made or used.
    pub head_of: OnceLock<HeadOf>,
    /// The greatest id of a file at the first step.
    last_old_file: OnceLock<u64>,
    /// By the ids of the tables' files. `None` if it could not be made; the next start tries again.
    open: RwLock<HashMap<u64, Option<Arc<Companion>>, foldhash::fast::RandomState>>,
}

impl Companions {
    pub fn of(&self, file: &TableFile) -> Option<Arc<Companion>> {
        self.open.read().get(&file.info.id)?.clone()
    }

    pub fn file_bytes(&self) -> u64 {
        self.open.read().values().flatten().map(|companion| companion.bytes()).sum()
    }

    /// Opens or writes the companions of some of `files`, which are all files of the tables, with the most urgent first. Returns
    /// whether there were any. Only one step may run at a time.
    pub fn step(&self, files: &[Arc<TableFile>], disk: &Disk) -> bool {
        let Some(head_of) = self.head_of.get() else { return false };
        let live: HashSet<u64> = files.iter().map(|file| file.info.id).collect();
        let last_old_file = *self.last_old_file.get_or_init(|| live.iter().copied().max().unwrap_or(0));
        // To drop a companion deletes its file, so that happens without the lock.
        let gone: Vec<_> = self.open.write().extract_if(|id, _| !live.contains(id)).collect();
        drop(gone);

        let has_room = disk.has_room_for_extras();
        let is_due = |file: &&Arc<TableFile>| {
            file.info.size.raw_bytes >= FILE_BYTES_MIN && !self.open.read().contains_key(&file.info.id)
        };
        let mut read_bytes = 0;
        let mut count = 0;
        for file in files.iter().filter(is_due) {
            let companion = match Companion::open(file) {
                Some(companion) => Some(companion),
                None if !has_room => continue,
                None => {
                    if file.info.id <= last_old_file {
                        read_bytes += file.info.size.raw_bytes;
                    }
                    let written = Companion::write(file, *head_of);
                    if let Err(error) = &written {
                        tracing::debug!(target: "quoral::storage::lsm::companions", %error, "a table gets no companion");
                    }
                    written.ok()
                }
            };
            self.open.write().insert(file.info.id, companion.map(Arc::new));
            count += 1;
            if read_bytes >= STEP_BYTES || count >= STEP_FILES {
                break;
            }
        }
        count > 0
    }
}
