//! Frees space on a disk that has too little room for a merge.
//!
//! A merge needs more space before it frees any. *Trimming* rewrites a single file without what was cut off, and without the items
//! that newer runs hide. It needs room only for what is left of that file, and none if all its keys were deleted.

use super::format::{Item, Kind, Wanted};
use super::room::Disk;
use super::run::Run;
use super::table::{Table, span_of};
use super::tree::Tree;
use crate::storage::StorageError;

/// Trims the file with this id, if that frees at least a quarter of it. No merge may be going on.
pub(super) fn trim(id: u64, tree: &Tree, disk: &Disk) -> Result<(), StorageError> {
    let snapshot = tree.snapshot();
    let Some((run_id, table)) = snapshot.tables().find(|(_, table)| table.id() == id) else { return Ok(()) };
    let run: &Run = &snapshot.run(run_id);
    let span = span_of(run.tables.iter().filter(|table| table.id() == id));
    let if_newest = |item: Item| {
        Ok(snapshot.find(&Wanted::new(item.key()))?.filter(|(run, _)| *run == run_id).map(|_| item))
    };
    let kept = || run.read(&span).filter_map(|item| item.and_then(if_newest).transpose());
    let kept_bytes = kept().map(|item| item.map(|item| item.bytes())).sum::<Result<u64, _>>()?;
    let size = table.file.info.size;
    if 4 * kept_bytes > 3 * size.raw_bytes {
        return Ok(());
    }
    disk.write(size.share(kept_bytes, size.raw_bytes).bytes, || {
        let rest = Table::write(&tree.folder, kept(), Kind::Merged)?;
        tree.change(|edit| edit.replace(run_id, &span, rest))
    })
}
