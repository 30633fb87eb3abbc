//! Frees space on a disk that has too little room for a merge.
//!
//! A merge needs more space before it frees any. *Trimming* rewrites a single table without the items that newer tables
//! hide. It needs room only for what is left of that table, and none if all its keys were deleted.

use super::room::Disk;
use super::table::{Index, Item};
use super::tree::Tree;
use crate::storage::StorageError;

/// Trims the table with this id, if at least a quarter of it is hidden. No merge may be going on.
pub(super) fn trim(id: u64, tree: &Tree, disk: &Disk) -> Result<(), StorageError> {
    let levels = tree.levels();
    let Some(table) = levels.tables().find(|table| table.id() == id) else { return Ok(()) };
    let mut kept = Vec::new();
    let mut hidden_bytes = 0;
    for item in table.read_all()? {
        match levels.get(item.key())? {
            Some((_, newest)) if newest.id() != id => hidden_bytes += item.bytes(),
            _ => kept.push(item),
        }
    }
    let kept_bytes = kept.iter().map(Item::bytes).sum();
    if 3 * hidden_bytes < kept_bytes {
        return Ok(());
    }
    let index = if levels.level_of(table).is_some() { Index::Cached } else { Index::InMemory };
    disk.write(kept_bytes, || {
        let rest = (!kept.is_empty()).then(|| tree.folder.write(kept.iter().cloned(), index)).transpose()?;
        tree.change(|levels| levels.replace(table, rest))
    })
}
