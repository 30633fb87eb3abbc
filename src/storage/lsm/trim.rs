//! Frees space on a disk that has too little room for a merge.
//!
//! A merge needs more space before it frees any. *Trimming* rewrites a single file without what was cut off, and without the items
//! that newer runs hide. It needs room only for what is left of that file, and none if all its keys were deleted.

use std::collections::HashSet;

use super::format::{Item, Kind, Wanted};
use super::room::Disk;
use super::run::Run;
use super::snapshot::Snapshot;
use super::table::{Table, span_of};
use super::tree::Tree;
use crate::storage::StorageError;
use crate::storage::span::Span;

/// What each further file takes on the disk, however small it is.
const FILE_BYTES: u64 = 4 << 10;

/// The ids of the files that may be worth trimming, each once. Those of the oldest run are last.
pub(super) fn candidates(snapshot: &Snapshot) -> Vec<u64> {
    let mut seen = HashSet::new();
    let tables = snapshot.newest_first().flat_map(|(_, run)| &run.tables);
    tables.map(Table::id).filter(|id| seen.insert(*id)).collect()
}

/// Trims the file with this id, if that frees at least a quarter of it, assuming that it compresses evenly. No merge may be going on.
pub(super) fn trim(id: u64, tree: &Tree, disk: &Disk) -> Result<(), StorageError> {
    let snapshot = tree.snapshot();
    let Some((run_id, table)) = snapshot.tables().find(|(_, table)| table.id() == id) else { return Ok(()) };
    let run: &Run = &snapshot.run(run_id);
    // Bulk writes put other files between the parts of this one.
    let parts = run.tables.chunk_by(|left, right| left.id() == right.id());
    let spans: Vec<Span> = parts.filter(|tables| tables[0].id() == id).map(span_of).collect();
    let if_newest = |item: Item| {
        Ok(snapshot.find(&Wanted::new(item.key()))?.filter(|(run, _)| *run == run_id).map(|_| item))
    };
    let kept = |span| run.read(span).filter_map(|item| item.and_then(if_newest).transpose());
    let (mut kept_bytes, mut overhead) = (0, 0);
    for span in &spans {
        let bytes = kept(span).map(|item| item.map(|item| item.bytes())).sum::<Result<u64, _>>()?;
        overhead += if bytes > 0 && kept_bytes > 0 { FILE_BYTES } else { 0 };
        kept_bytes += bytes;
    }
    let size = table.file.info.size;
    let disk_bytes = size.share(kept_bytes, size.raw_bytes).bytes + overhead;
    if 4 * disk_bytes > 3 * size.bytes {
        return Ok(());
    }
    disk.write(disk_bytes, || {
        let rests = spans.iter().map(|span| Table::write(&tree.folder, kept(span), Kind::Merged));
        let rests = rests.collect::<Result<Vec<_>, _>>()?;
        tree.change(|edit| spans.iter().zip(rests).for_each(|(span, rest)| edit.replace(run_id, span, rest)))
    })
}
