//! Writes the file of a table.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use lsm_tree::CompressionType;
use lsm_tree::config::BloomConstructionPolicy;
use lsm_tree::table::Writer;

use super::file::{Opened, TableFile};
use super::folder::{Folder, unwritable};
use super::item::Item;
use crate::storage::span::Span;
use crate::storage::{StorageError, file_ops, forget_cached};

/// A block ends with the item that fills it to this size. Larger blocks compress better, but a get must decompress a whole one.
const BLOCK_BYTES: u32 = 16 << 10;
/// A search for a head that misses the page cache then reads one or two pages.
const COMPANION_BLOCK_BYTES: u32 = 4 << 10;
/// Every eighth key of a block is stored whole. The others leave out what they have in common with it.
const WHOLE_KEY_EVERY: u8 = 8;
/// A filter then errs for about one key in a thousand. A new key asks the filters of all runs, and each error reads the disk.
const FILTER_BITS_PER_KEY: f32 = 15.0;
/// A large file is synced in parts. One sync at its end would keep the disk from syncing the commit log for a long time.
const SYNC_BYTES: u64 = 8 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Index and filter stay in memory, because every get looks into these few tables.
    Fresh,
    /// Index and filter have small parts, which count towards the block cache. So the memory of a node hardly grows with its data.
    Merged,
    /// Like `Merged`, and each item has a block of its own. So the index lists all keys.
    Blobs,
    /// Like `Merged`, with smaller blocks.
    Companion,
}

impl Folder {
    /// Writes and syncs a file of the items, which must be in the order of their keys; `None` if there are none.
    pub fn write(
        self: &Arc<Folder>,
        items: impl Iterator<Item = Result<Item, StorageError>>,
        kind: Kind,
    ) -> Result<Option<(TableFile, Span)>, StorageError> {
        let mut items = items.peekable();
        if items.peek().is_none() {
            return Ok(None);
        }
        self.write_as(self.new_id(), items, kind).map(Some)
    }

    /// There must be at least one item.
    pub(super) fn write_as(
        self: &Arc<Folder>,
        id: u64,
        items: impl Iterator<Item = Result<Item, StorageError>>,
        kind: Kind,
    ) -> Result<(TableFile, Span), StorageError> {
        let path = self.path_of(id);
        // If the removal fails too, the next start deletes the file.
        self.write_file(&path, id, items, kind).inspect_err(|_| _ = file_ops::remove(&path))
    }

    fn write_file(
        self: &Arc<Folder>,
        path: &Path,
        id: u64,
        items: impl Iterator<Item = Result<Item, StorageError>>,
        kind: Kind,
    ) -> Result<(TableFile, Span), StorageError> {
        let failed = |error| match error {
            lsm_tree::Error::Io(error) => unwritable(path)(error),
            other => StorageError::Io(format!("{}: {other}", path.display())),
        };
        let mut writer = Writer::new(path.to_path_buf(), id, 0).map_err(failed)?;
        writer = writer
            .use_data_block_restart_interval(WHOLE_KEY_EVERY)
            .use_bloom_policy(BloomConstructionPolicy::BitsPerKey(FILTER_BITS_PER_KEY));
        let block_bytes = match kind {
            Kind::Fresh | Kind::Merged => BLOCK_BYTES,
            Kind::Blobs => 1,
            Kind::Companion => COMPANION_BLOCK_BYTES,
        };
        writer = writer.use_data_block_compression(CompressionType::Lz4).use_data_block_size(block_bytes);
        if kind != Kind::Fresh {
            writer = writer.use_partitioned_index().use_partitioned_filter();
        }
        let (mut raw_bytes, mut synced) = (0, 0);
        for item in items {
            let item = item?;
            if raw_bytes - synced >= SYNC_BYTES {
                File::open(path).and_then(|file| file_ops::sync(&file)).map_err(unwritable(path))?;
                synced = raw_bytes;
            }
            raw_bytes += item.bytes();
            writer.write(item.0).map_err(failed)?;
        }
        writer.finish().map_err(failed)?;
        // Blobs would push filters and small values out of the page cache. To use the same pages again also makes their writes faster.
        if kind == Kind::Blobs
            && let Ok(file) = File::open(path)
        {
            forget_cached(&file);
        }
        #[cfg(test)]
        file_ops::report_syncs(path, &self.path).map_err(unwritable(path))?;
        Ok(Opened::read_own(self, id).map_err(failed)?.into_file(self, Some(raw_bytes)))
    }
}
