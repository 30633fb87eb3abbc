//! Format 1 of the manifest, which directories from below level 7 have until their next flush.
//!
//! It has only the ids of whole files: a list in which each table is a run of its own, and six longer runs, the *levels*.

use std::sync::Arc;

use serde::Deserialize;

use super::format::{Folder, TableFile};
use super::run::Run;
use super::snapshot::{BLOBS, Snapshot};
use super::table::Table;
use crate::storage::StorageError;

/// The newest tables and levels come first.
#[derive(Deserialize)]
pub(super) struct OldManifest {
    fresh: Vec<u64>,
    levels: [Vec<u64>; 6],
    log_start: Option<u64>,
}

impl OldManifest {
    pub fn open(&self, folder: &Arc<Folder>) -> Result<Snapshot, StorageError> {
        let open = |ids: &[u64]| -> Result<Vec<Table>, StorageError> {
            ids.iter().map(|id| TableFile::open(folder, *id).map(Table::whole)).collect()
        };
        let is_same_run =
            |left: &Table, right: &Table| !left.file.is_fresh() && left.span.to <= right.span.from;
        let mut runs: Vec<Vec<Table>> =
            open(&self.fresh)?.chunk_by(is_same_run).map(<[Table]>::to_vec).collect();
        for level in self.levels.iter().filter(|level| !level.is_empty()) {
            runs.push(open(level)?);
        }
        let runs = (BLOBS + 1..).zip(runs.into_iter().rev().map(Run::new).map(Arc::new)).collect();
        Ok(Snapshot { runs, lost: Vec::new(), log_start: self.log_start })
    }
}
