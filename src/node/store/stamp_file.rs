//! Keeps the stamp cache in a file from a clean stop to the next start, which then needs no warm-up.
//!
//! A wrong stamp could let an older version replace a newer one. So the file counts only if both of these are as it says:
//! 1. The number of the start. Each release counts its starts in the storage, also one that does not know this file.
//! 2. The sum of all Merkle trees, which covers each key and version. Offline tools mark the regions that they change as in doubt.
//!
//! The file is not synced. If it is missing, cut short or damaged, the warm-up does its work.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter};
use std::path::Path;

use super::Committer;
use crate::antientropy::tree::Sum;
use crate::replica::mint::stored_number;
use crate::replica::stamp_cache::StampCache;
use crate::storage::schema;

const FILE: &str = "stamps";
/// The warm-up reads fewer keys than this in a moment.
pub(super) const KEYS_MIN: usize = 4_096;

impl Committer {
    /// Stores the regions that other nodes have written to during the drain, or that had debts. Call this after [`Committer::stop`], and sync then.
    pub fn store_last_regions(&self) {
        self.pay_all_debts();
        if let Err(cause) = self.writer().tend(true) {
            tracing::warn!(?cause, "the next start rebuilds some regions of the Merkle trees");
        }
    }

    /// Writes the file into `dir`, if that is worth it and the disk has room. Nothing may be written after this.
    pub fn save_stamps(&self, dir: &Path) {
        let Some(state) = self.with_forest(|forest| forest.total()).and_then(|total| self.state(total, 1))
        else {
            return;
        };
        // The gets of other nodes ask the cache, and must not wait for the file.
        let stamps = std::mem::replace(&mut *self.writer().stamps.lock(), StampCache::new(0));
        let bytes = stamps.count() * StampCache::SAVED_ENTRY_BYTES;
        if stamps.count() < KEYS_MIN || self.storage().check_room(bytes as u64).is_err() {
            return;
        }
        let path = dir.join(FILE);
        let save = |file| -> io::Result<()> { stamps.save(&state, &mut BufWriter::new(file)) };
        if let Err(error) = File::create(&path).and_then(save) {
            tracing::warn!(%error, "the stamp cache can't be saved, so the next start fills it from the records");
            let _ = fs::remove_file(path);
        }
    }

    /// Takes the cache from the file in `dir`, and deletes the file. Call this before the node is admitted.
    pub fn load_stamps(&self, dir: &Path) {
        let path = dir.join(FILE);
        let Ok(file) = File::open(&path) else { return };
        let _ = fs::remove_file(path);
        let stamps = &self.writer().stamps;
        let bytes = stamps.lock().most_bytes();
        // This lock keeps background jobs from writing a record meanwhile.
        let forest = self.writer().forest.lock();
        let state = forest.total().and_then(|total| self.state(total, 0));
        match state.and_then(|state| StampCache::load(bytes, &state, &mut BufReader::new(file))) {
            Some(cache) => {
                tracing::info!(keys = cache.count(), "the stamp cache is loaded");
                *stamps.lock() = cache;
            }
            None => tracing::info!(
                "the saved stamp cache is outdated or damaged, so it is filled from the records"
            ),
        }
    }

    /// Names the data as it is now, for the start that comes `starts_ahead` after this one.
    fn state(&self, total: Sum, starts_ahead: u64) -> Option<Vec<u8>> {
        let start = stored_number(self.storage(), schema::META_STARTS).ok()?.checked_add(starts_ahead)?;
        Some([&start.to_be_bytes()[..], &total.0.to_be_bytes()].concat())
    }
}
