//! Replaces a damaged table by a copy of what can still be read. `src/storage/upkeep.rs` says what becomes of the rest.
//!
//! Blocks of items have their own lengths and checksums, so the index is only needed to get past a damaged one. To search for the
//! next header would be unsafe, because a client's value can look like a block.

use std::sync::Arc;

use parking_lot::Mutex;

use super::blobs::PREFIX_BYTES;
use super::format::{Item, Kind};
use super::room::Disk;
use super::snapshot::BLOBS;
use super::table::Table;
use super::tree::Tree;
use crate::storage::StorageError;
use crate::storage::span::{Span, successor};

/// Salvages all tables of the file with this id. Returns whether it has any. The keys of damaged blobs are added to `emptied`.
pub(super) fn salvage(
    id: u64,
    tree: &Tree,
    disk: &Disk,
    emptied: &Mutex<Vec<Vec<u8>>>,
) -> Result<bool, StorageError> {
    let snapshot = tree.snapshot();
    let tables: Vec<_> = snapshot.tables().filter(|(_, table)| table.id() == id).collect();
    for (run, table) in &tables {
        disk.write(table.size().bytes, || {
            let mut lost = Vec::new();
            let kind = if *run == BLOBS { Kind::Blobs } else { Kind::Merged };
            let copy = Table::write(&tree.folder, sound_items(table, &mut lost), kind)?;
            let lost_blobs = if *run == BLOBS { std::mem::take(&mut lost) } else { Vec::new() };
            let lost = lost.iter().filter_map(|span| table.span.within(span.bounds()));
            let lost: Vec<Table> =
                lost.map(|span| Table { span: Arc::new(span), ..(*table).clone() }).collect();
            tree.change(|edit| {
                edit.replace(*run, &table.span, copy);
                edit.next.lost.extend(lost);
            })?;
            let keys: Vec<_> = lost_blobs.iter().flat_map(|span| owners_of_blobs(table, span)).collect();
            emptied.lock().extend(keys);
            Ok(())
        })?;
    }
    Ok(!tables.is_empty())
}

/// The keys that the blobs in `span` belong to, as far as the index can be read.
fn owners_of_blobs(table: &Table, span: &Span) -> impl Iterator<Item = Vec<u8>> {
    let first_from = |key: &[u8]| Some(table.file.block_for(key).ok()??.last_key);
    std::iter::successors(first_from(&span.from), move |key| first_from(&successor(key)))
        .take_while(|key| span.contains(key))
        .filter_map(|key| key.get(PREFIX_BYTES..).map(<[u8]>::to_vec))
}

/// The items of the blocks that can be read. The spans of the others are added to `lost`.
fn sound_items(table: &Table, lost: &mut Vec<Span>) -> impl Iterator<Item = Result<Item, StorageError>> {
    let mut bytes = table.blocks();
    if table.file.is_replaced() {
        lost.push(Span::clone(&table.span));
        bytes.start = bytes.end;
    }
    let mut blocks = table.file.blocks(bytes.clone());
    let mut items = Vec::<Item>::new().into_iter();
    // No key of the next block is smaller than this.
    let mut from = Vec::new();
    let mut next = move || loop {
        if let Some(item) = items.find(|item| table.span.contains(item.key())) {
            return Ok(Some(item));
        }
        match blocks.next() {
            None => return Ok(None),
            Some(Err(StorageError::Corrupt(_))) => {
                let (to, next) = match table.file.block_at(blocks.rest.start) {
                    Ok(Some(block)) => (successor(&block.last_key), block.bytes.end),
                    Ok(None) | Err(StorageError::Corrupt(_)) => (table.span.to.clone(), bytes.end),
                    Err(error) => return Err(error),
                };
                let from = std::mem::replace(&mut from, to.clone());
                let from = lost.pop_if(|before| before.to == from).map_or(from, |before| before.from);
                lost.push(Span { from, to });
                blocks = table.file.blocks(next..bytes.end);
            }
            Some(block) => {
                items = block?.into_iter();
                from = items.as_slice().last().map_or(Vec::new(), |last| successor(last.key()));
            }
        }
    };
    std::iter::from_fn(move || next().transpose())
}
