//! Format 1 of the manifest, which is written while releases before level 7 must be able to open the directory.
//!
//! It has only the ids of whole files: a list in which each table is a run of its own, and six longer runs, the *levels*.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::format::{Folder, TableFile};
use super::run::Run;
use super::snapshot::{BLOBS, Snapshot};
use super::table::Table;
use crate::storage::StorageError;

/// The newest tables and levels come first.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct OldManifest {
    fresh: Vec<u64>,
    levels: [Vec<u64>; 6],
    log_start: Option<u64>,
}

impl OldManifest {
    pub fn of(snapshot: &Snapshot) -> OldManifest {
        let is_old = |(run, table): (u64, &Table)| run != BLOBS && table.part.is_none();
        assert!(
            snapshot.lost.is_empty() && snapshot.tables().all(is_old),
            "format 1 would bring removed items back"
        );
        let mut manifest = OldManifest { log_start: snapshot.log_start, ..OldManifest::default() };
        let mut runs = snapshot.runs.values().peekable();
        // The older releases rely on a last level without deletes.
        let unused = usize::from(runs.peek().is_some_and(|oldest| oldest.size.deletes > 0));
        for level in manifest.levels.iter_mut().rev().skip(unused) {
            if let Some(run) = runs.next_if(|run| !run.tables.iter().all(|table| table.file.is_fresh())) {
                *level = run.tables.iter().map(Table::id).collect();
            }
        }
        manifest.fresh = runs.rev().flat_map(|run| &run.tables).map(Table::id).collect();
        manifest
    }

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
