//! One file: when it is opened, and when it is deleted.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use lsm_tree::table::block::decoder::ParsedItem as _;
use lsm_tree::table::{Block, IndexBlock, KeyedBlockHandle};
use lsm_tree::{Checksum, CompressionType};
use serde::{Deserialize, Serialize};

use super::filter::PartitionedFilter;
use super::folder::{Folder, TREE, companion_id};
use crate::storage::lsm::plan::Size;
use crate::storage::span::Span;
use crate::storage::{StorageError, file_ops};

/// What the manifest knows of a file. It is enough to plan merges, and to read the items if the end of the file is damaged.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct FileInfo {
    /// The name of the file.
    pub id: u64,
    pub size: Size,
    /// The size of the blocks of items, with which the file begins.
    pub item_bytes: u64,
    /// The greatest [`Item::generation`].
    pub generation: u64,
    pub is_compressed: bool,
}

/// A file is opened when it is first read, so a start opens only a few.
pub struct TableFile {
    pub info: FileInfo,
    pub(super) folder: Arc<Folder>,
    opened: OnceLock<Opened>,
}

impl TableFile {
    /// There must be only one for each id, because it deletes the file when it is dropped.
    pub fn new(folder: &Arc<Folder>, info: FileInfo) -> TableFile {
        TableFile { info, folder: folder.clone(), opened: OnceLock::new() }
    }

    /// Opens a file of which the manifest has only the id.
    pub fn open(folder: &Arc<Folder>, id: u64) -> Result<(TableFile, Span), StorageError> {
        let opened = Opened::read_own(folder, id).map_err(|error| folder.unreadable(id, error))?;
        Ok(opened.into_file(folder, None))
    }

    pub(super) fn opened(&self, is_cache_only: bool) -> Result<&Opened, StorageError> {
        match self.opened.get() {
            Some(opened) => Ok(opened),
            None if is_cache_only => Err(StorageError::NotCached),
            None => {
                let opened =
                    Opened::read_own(&self.folder, self.info.id).map_err(|error| self.unreadable(error))?;
                Ok(self.opened.get_or_init(|| opened))
            }
        }
    }

    /// Whether the file came straight from the commit log. This is only known when it is open.
    pub fn is_fresh(&self) -> bool {
        self.opened.get().is_some_and(|opened| opened.filter.is_none())
    }

    pub(super) fn unreadable(&self, error: lsm_tree::Error) -> StorageError {
        self.folder.unreadable(self.info.id, error)
    }
}

impl Drop for TableFile {
    fn drop(&mut self) {
        if let Some(Opened { filter: Some(filter), .. }) = self.opened.get() {
            self.folder.blocks.unpin(filter.pinned_bytes());
        }
        self.folder.open_files.remove_for_table(&(TREE, self.info.id).into());
        if self.folder.deletes_files.load(Ordering::Acquire) {
            // If this fails, the next start deletes the file.
            let _ = file_ops::remove(&self.folder.path_of(self.info.id));
            let _ = std::fs::remove_file(self.folder.path_of(companion_id(self.info.id)));
        }
    }
}

/// A file with the indexes at which a search begins. `lsm_tree` has them in memory too, but does not show them.
pub struct Opened {
    pub table: lsm_tree::Table,
    /// Leads to the blocks of items in a fresh table, and to the parts of the index in all others.
    pub index: IndexBlock,
    /// `None` in a fresh table, whose whole Bloom filter is in `table`.
    pub filter: Option<PartitionedFilter>,
}

impl Opened {
    pub fn read(folder: &Folder, id: u64) -> lsm_tree::Result<Opened> {
        let path = folder.path_of(id);
        let file = File::open(&path)?;
        check_section_count(&file)?;
        let (blocks, files) = (folder.no_cache.clone(), Some(folder.open_files.clone()));
        // The checksum of the whole file is never used, because each block has its own.
        let table =
            lsm_tree::Table::recover(path, Checksum::from_raw(0), 0, TREE, blocks, files, true, true)?;
        let read = |at| Block::from_file(&file, at, CompressionType::None).map(IndexBlock::new);
        let index = read(table.regions.tli)?;
        let filter = table.regions.filter_tli.map(read).transpose()?;
        Ok(Opened { table, index, filter: filter.map(|parts| PartitionedFilter::new(handles(&parts))) })
    }

    pub fn read_own(folder: &Folder, id: u64) -> lsm_tree::Result<Opened> {
        let opened = Opened::read(folder, id)?;
        match opened.table.id() {
            other if other != id => Err(io::Error::other(format!("is table {other}")).into()),
            _ => Ok(opened),
        }
    }

    /// Returns the file and its keys. Without `raw_bytes` it must not be compressed.
    pub fn into_file(self, folder: &Arc<Folder>, raw_bytes: Option<u64>) -> (TableFile, Span) {
        let (table, about) = (&self.table, &self.table.metadata);
        let index = u64::from(table.regions.index.unwrap_or(table.regions.tli).size());
        let size = Size {
            bytes: about.file_size + index + u64::from(table.filter_size()),
            raw_bytes: raw_bytes.unwrap_or(about.file_size),
            items: about.item_count,
            deletes: about.tombstone_count,
        };
        let info = FileInfo {
            id: table.id(),
            size,
            item_bytes: about.file_size,
            generation: table.get_highest_seqno(),
            is_compressed: about.data_block_compression != CompressionType::None,
        };
        let span = Span::through(about.key_range.min(), about.key_range.max());
        (TableFile { info, folder: folder.clone(), opened: self.into() }, span)
    }
}

pub fn handles(index: &IndexBlock) -> impl Iterator<Item = KeyedBlockHandle> {
    index.iter().map(|block| block.materialize(index.as_slice()))
}

/// `lsm_tree` allocates memory for the list of a file's sections before it has tested the checksum of their number. So one flipped
/// bit could abort the process. A file ends with the position and the length of that list, whose second word is the number.
fn check_section_count(file: &File) -> io::Result<()> {
    let (mut position, mut count) = ([0; 8], [0; 4]);
    file.read_exact_at(&mut position, file.metadata()?.len().saturating_sub(16))?;
    let is_read = file.read_exact_at(&mut count, u64::from_le_bytes(position).saturating_add(4)).is_ok();
    if is_read && u32::from_le_bytes(count) < 256 {
        Ok(())
    } else {
        Err(io::Error::other("its end is damaged"))
    }
}
