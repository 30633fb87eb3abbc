//! The *companion* of a table's file: a second, much smaller file that spares reads of the first. It has two kinds of item:
//!
//! - The head of each larger record (`HeadOf`), under the key of the record. An overwrite reads that instead of the record. The heads
//!   of records of 1 KB take about a fiftieth of their space, so they stay in the page cache long after the records have
//!   outgrown it. The idea comes from leveled, a storage engine of Riak.
//! - Each term prefix of the index entries, without a value. So a query asks a Bloom filter, and skips a run that lacks its term.
//!
//! A companion is made from the finished table, and no manifest names it. So no flush and no merge depends on it, and tables of older
//! releases get one too. If it is missing or damaged, the table gives the same answers more slowly.
//!
//! Invariant: a companion is used only with the file from which it was made. Its first item describes that file.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use super::file::TableFile;
use super::folder::{TREE, companion_id};
use super::item::{Content, Item, Wanted};
use super::write::Kind;
use crate::storage::span::Span;
use crate::storage::upkeep::HeadOf;
use crate::storage::{StorageError, schema};

/// The key of the first item. No key of the schema is as small.
const ABOUT: &[u8] = &[0];
/// A companion of another format is made anew.
const FORMAT: u8 = 1;
/// A value with fewer bytes gets no head in the companion. Its head would be nearly as costly to store and to read as the value.
const VALUE_BYTES_MIN: usize = 256;

pub struct Companion {
    file: TableFile,
    keys: Span,
    is_damaged: AtomicBool,
}

fn about(table: &TableFile) -> Vec<u8> {
    postcard::to_stdvec(&(FORMAT, table.info)).expect("numbers can always be encoded")
}

impl Companion {
    fn new((file, keys): (TableFile, Span)) -> Companion {
        Companion { file, keys, is_damaged: AtomicBool::new(false) }
    }

    /// `None` if the table has no companion on the disk that can be used.
    pub fn open(table: &TableFile) -> Option<Companion> {
        let companion = Companion::new(TableFile::open(&table.folder, companion_id(table.info.id)).ok()?);
        // This read goes past the block cache, because a new companion would have the same place there.
        let first = companion.file.blocks(0..1).next()?.ok()?.into_iter().next()?;
        (first.key() == ABOUT && first.content() == Content::Value(&about(table))).then_some(companion)
    }

    /// Reads the table, and replaces its companion on the disk.
    pub fn write(table: &TableFile, head_of: HeadOf) -> Result<Companion, StorageError> {
        let id = companion_id(table.info.id);
        table.folder.open_files.remove_for_table(&(TREE, id).into());
        let _ = fs::remove_file(table.folder.path_of(id));

        table.opened(false)?;
        // The records of a fresh table were just written, so the stamp cache has them, and a merge will soon take them.
        let first = if table.is_fresh() { schema::INDEX_TAG } else { schema::RECORD_TAG };
        let end = table.info.item_bytes;
        let start = table.block_for(&[first])?.map_or(end, |block| block.bytes.start);
        let last = table.block_for(&[schema::INDEX_TAG + 1])?.map_or(end, |block| block.bytes.end);
        let mut last_prefix = Vec::new();
        let mut excerpt = |item: &Item| match (schema::term_prefix(item.key()), item.content()) {
            // A delete counts too, because it hides the entry of an older run.
            (Some(prefix), _) if prefix != last_prefix => {
                prefix.clone_into(&mut last_prefix);
                Some(Item::new(prefix, Content::Value(&[]), 0))
            }
            (None, Content::Value(value))
                if value.len() >= VALUE_BYTES_MIN && schema::split_range(item.key()).is_some() =>
            {
                Some(Item::new(item.key(), Content::Value(head_of(item.key(), value)?), 0))
            }
            _ => None,
        };
        let excerpts = table.blocks(start..last).flat_map(|block| match block {
            Ok(items) => items.iter().filter_map(&mut excerpt).map(Ok).collect(),
            Err(error) => vec![Err(error)],
        });
        let items = std::iter::once(Ok(Item::new(ABOUT, Content::Value(&about(table)), 0))).chain(excerpts);
        table.folder.write_as(id, items, Kind::Companion).map(Companion::new)
    }

    pub fn bytes(&self) -> u64 {
        self.file.info.size.bytes
    }

    /// The head of the value that the table has for a key. `None` says nothing about the table.
    pub fn head(&self, wanted: &Wanted<'_>) -> Result<Option<Vec<u8>>, StorageError> {
        if !self.keys.contains(wanted.key) {
            return Ok(None);
        }
        let found = self.ask(|file| file.search(wanted))?.flatten();
        Ok(found.and_then(|item| match item.content() {
            Content::Value(head) => Some(head.to_vec()),
            Content::Deleted | Content::Blob(_) => None,
        }))
    }

    /// Whether the table surely has no item with this term prefix.
    pub fn lacks_term(&self, prefix: &Wanted<'_>) -> Result<bool, StorageError> {
        Ok(!self.keys.contains(prefix.key) || self.ask(|file| file.may_have(prefix))? == Some(false))
    }

    /// `None` if the companion can't answer. A damaged one is deleted, and the next start makes it again.
    fn ask<T>(
        &self,
        read: impl FnOnce(&TableFile) -> Result<T, StorageError>,
    ) -> Result<Option<T>, StorageError> {
        if self.is_damaged.load(Ordering::Relaxed) {
            return Ok(None);
        }
        match read(&self.file) {
            Err(StorageError::NotCached) => Err(StorageError::NotCached),
            Err(StorageError::Corrupt(why)) => {
                tracing::warn!(
                    target: "quoral::storage::lsm::format::companion",
                    why,
                    "the companion of a table is damaged, and is no longer used; no data is lost"
                );
                self.is_damaged.store(true, Ordering::Relaxed);
                let _ = fs::remove_file(self.file.folder.path_of(self.file.info.id));
                Ok(None)
            }
            found => Ok(found.ok()),
        }
    }
}
