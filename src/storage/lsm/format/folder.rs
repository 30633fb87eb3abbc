//! What the files of one engine share: their folder, the caches, the counter of ids, and the list of damaged ones.

use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use lsm_tree::{Cache, DescriptorTable};
use parking_lot::Mutex;
use rustix::io::Errno;

use super::cache::BlockCache;
use crate::storage::{StorageError, failed_at};

/// The number of the tree in the keys of the caches. Each engine has its own caches.
pub(super) const TREE: u64 = 0;
/// The name of a companion is that of its table with this at the end.
pub const COMPANION_SUFFIX: &str = ".heads";
/// Set in the id under which the caches know a companion. The counter of ids never comes that far.
const COMPANION_BIT: u64 = 1 << 63;

pub(super) fn companion_id(table: u64) -> u64 {
    table | COMPANION_BIT
}

pub struct Folder {
    pub path: PathBuf,
    pub(super) blocks: BlockCache,
    /// `lsm_tree` demands a cache of its own type, which can't shrink. So it gets one without room.
    pub(super) no_cache: Arc<Cache>,
    pub(super) open_files: Arc<DescriptorTable>,
    next_id: AtomicU64,
    /// While this is set, a file is deleted when nothing refers to it any more.
    pub deletes_files: AtomicBool,
    /// The files in which a read has found damage, by id, with the error.
    pub suspects: Mutex<BTreeMap<u64, String>>,
}

impl Folder {
    pub fn new(path: &Path, cache_bytes: u64, open_files: usize) -> Arc<Folder> {
        Arc::new(Folder {
            path: path.to_path_buf(),
            blocks: BlockCache::new(cache_bytes),
            no_cache: Arc::new(Cache::with_capacity_bytes(0)),
            open_files: Arc::new(DescriptorTable::new(open_files)),
            next_id: AtomicU64::new(1),
            deletes_files: AtomicBool::new(false),
            suspects: Mutex::default(),
        })
    }

    /// Files, runs and generations take their numbers from this one counter. So a file's id is greater than all numbers in it.
    pub fn new_id(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    pub fn note_used(&self, id: u64) {
        self.next_id.fetch_max(id.saturating_add(1), Ordering::Relaxed);
    }

    /// Drops the cached blocks of all files but these and their companions. Otherwise the blocks of deleted files would slowly
    /// fill the whole cache, however little data there is.
    pub fn retain_cached(&self, ids: &HashSet<u64>) {
        self.blocks.retain_files(|id| ids.contains(&(id & !COMPANION_BIT)));
    }

    #[cfg(test)]
    pub fn cached_bytes(&self) -> u64 {
        self.blocks.cached_bytes()
    }

    pub(super) fn path_of(&self, id: u64) -> PathBuf {
        let suffix = if id & COMPANION_BIT == 0 { "" } else { COMPANION_SUFFIX };
        self.path.join(format!("{}{suffix}", id & !COMPANION_BIT))
    }

    /// The error for a file that can't be read. A salvage gives data up, so errors that may pass don't count as damage.
    pub(super) fn unreadable(&self, id: u64, error: lsm_tree::Error) -> StorageError {
        let path = self.path_of(id);
        let why = match error {
            lsm_tree::Error::Io(error) => match Errno::from_io_error(&error) {
                None | Some(Errno::IO | Errno::NOENT | Errno::BADMSG | Errno::INVAL) => {
                    format!("{}: {error}", path.display())
                }
                Some(_) => return failed_at(&path)(error),
            },
            _ => format!("{}: a block or its checksum is wrong", path.display()),
        };
        if id & COMPANION_BIT == 0 {
            self.suspects.lock().insert(id, why.clone());
        }
        StorageError::Corrupt(why)
    }
}

/// The error for a new file that can't be written. If too many files are open, that counts as a full disk: nothing is half
/// done, and it is tried again later.
pub fn unwritable(path: &Path) -> impl Fn(std::io::Error) -> StorageError {
    move |error| match Errno::from_io_error(&error) {
        Some(Errno::MFILE | Errno::NFILE) => StorageError::Full,
        _ => failed_at(path)(error),
    }
}
