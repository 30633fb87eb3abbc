//! Opens a file, and finds keys in it through its filter, its index and the block cache.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use lsm_tree::file_accessor::FileAccessor;
use lsm_tree::table::block::BlockType;
use lsm_tree::table::block::decoder::ParsedItem as _;
use lsm_tree::table::filter::block::FilterBlock;
use lsm_tree::table::util::load_block;
use lsm_tree::table::{Block, DataBlock, IndexBlock, KeyedBlockHandle};
use lsm_tree::{Checksum, CompressionType, SeqNo, Slice};

use super::{FileInfo, Folder, Item, Items, Size, TREE, TableFile, Wanted};
use crate::storage::StorageError;
use crate::storage::span::Span;

/// A file with the indexes at which a search begins. `lsm_tree` has them in memory too, but does not show them.
pub struct Opened {
    pub table: lsm_tree::Table,
    /// Leads to the blocks of items in a fresh table, and to the parts of the index in all others.
    pub index: IndexBlock,
    /// Leads to the parts of the Bloom filter. A fresh table has its whole filter in memory.
    pub filter: Option<IndexBlock>,
}

impl Opened {
    pub fn read(folder: &Folder, id: u64) -> lsm_tree::Result<Opened> {
        let path = folder.path_of(id);
        let file = File::open(&path)?;
        check_section_count(&file)?;
        let (blocks, files) = (folder.blocks.clone(), Some(folder.open_files.clone()));
        // The checksum of the whole file is never used, because each block has its own.
        let table =
            lsm_tree::Table::recover(path, Checksum::from_raw(0), 0, TREE, blocks, files, true, true)?;
        let read = |at| Block::from_file(&file, at, CompressionType::None).map(IndexBlock::new);
        let index = read(table.regions.tli)?;
        let filter = table.regions.filter_tli.map(read).transpose()?;
        Ok(Opened { table, index, filter })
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

/// What the index says of a block of items.
pub struct IndexEntry {
    pub last_key: Vec<u8>,
    /// Its place in the file.
    pub bytes: Range<u64>,
}

impl From<KeyedBlockHandle> for IndexEntry {
    fn from(block: KeyedBlockHandle) -> IndexEntry {
        let start = *block.offset();
        IndexEntry { last_key: block.end_key().to_vec(), bytes: start..start + u64::from(block.size()) }
    }
}

pub fn handles(index: &IndexBlock) -> impl Iterator<Item = KeyedBlockHandle> {
    index.iter().map(|block| block.materialize(index.as_slice()))
}

/// The block in which `key` would be; `None` if it comes after all blocks of the index.
fn handle_for(index: &IndexBlock, key: &[u8]) -> Option<KeyedBlockHandle> {
    let mut blocks = index.iter();
    if !blocks.seek(key, SeqNo::MAX) {
        return None;
    }
    blocks.map(|block| block.materialize(index.as_slice())).find(|block| **block.end_key() >= *key)
}

impl TableFile {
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

    fn load(
        &self,
        at: &KeyedBlockHandle,
        kind: BlockType,
        is_cache_only: bool,
    ) -> Result<Block, StorageError> {
        let id = (TREE, self.info.id).into();
        match self.folder.blocks.get_block(id, at.offset()) {
            Some(block) => return Ok(block),
            None if is_cache_only => return Err(StorageError::NotCached),
            None => {}
        }
        let compression = if kind == BlockType::Data { self.compression() } else { CompressionType::None };
        let files = FileAccessor::DescriptorTable(self.folder.open_files.clone());
        let path = &self.opened(false)?.table.path;
        load_block(id, path, &files, &self.folder.blocks, at.as_ref(), kind, compression)
            .map_err(|error| self.unreadable(error))
    }

    pub(super) fn compression(&self) -> CompressionType {
        if self.info.is_compressed { CompressionType::Lz4 } else { CompressionType::None }
    }

    /// Asks the Bloom filter. About one in a hundred keys that the file lacks gets `true` too.
    pub fn may_have(&self, wanted: &Wanted<'_>) -> Result<bool, StorageError> {
        let Opened { table, filter, .. } = self.opened(wanted.is_cache_only)?;
        let part = filter.as_ref().and_then(|parts| handle_for(parts, wanted.key));
        let part = part.map(|at| self.load(&at, BlockType::Filter, wanted.is_cache_only)).transpose()?;
        match part.map(FilterBlock::new).as_ref().or(table.pinned_filter_block.as_ref()) {
            Some(filter) => filter.maybe_contains_hash(wanted.hash).map_err(|error| self.unreadable(error)),
            None => Ok(true),
        }
    }

    fn handle_for(&self, key: &[u8], is_cache_only: bool) -> Result<Option<KeyedBlockHandle>, StorageError> {
        let Opened { table, index, .. } = self.opened(is_cache_only)?;
        match handle_for(index, key) {
            Some(part) if table.regions.index.is_some() => {
                Ok(handle_for(&IndexBlock::new(self.load(&part, BlockType::Index, is_cache_only)?), key))
            }
            found => Ok(found),
        }
    }

    /// `lsm_tree` can't search its cache alone, so this follows the steps of its search.
    pub fn get(&self, wanted: &Wanted<'_>) -> Result<Option<Item>, StorageError> {
        if !self.may_have(wanted)? {
            return Ok(None);
        }
        let Some(at) = self.handle_for(wanted.key, wanted.is_cache_only)? else { return Ok(None) };
        let block = DataBlock::new(self.load(&at, BlockType::Data, wanted.is_cache_only)?);
        Ok(block.point_read(wanted.key, SeqNo::MAX).map(Item))
    }

    pub fn range(&self, span: &Span, reverse: bool) -> Items<'_> {
        let items = match self.opened(false) {
            Ok(opened) => opened.table.range(Slice::from(&*span.from)..Slice::from(&*span.to)),
            Err(error) => return Box::new(std::iter::once(Err(error))),
        };
        let items = items.map(|item| item.map(Item).map_err(|error| self.unreadable(error)));
        if reverse { Box::new(items.rev()) } else { Box::new(items) }
    }

    /// The block in which `key` would be; `None` if it comes after all blocks.
    pub fn block_for(&self, key: &[u8]) -> Result<Option<IndexEntry>, StorageError> {
        Ok(self.handle_for(key, false)?.map(IndexEntry::from))
    }

    /// The block that has the byte at `offset`.
    pub fn block_at(&self, offset: u64) -> Result<Option<IndexEntry>, StorageError> {
        let Opened { table, index, .. } = self.opened(false)?;
        let mut index = index.clone();
        if table.regions.index.is_some() {
            let read = |part: &_| self.load(part, BlockType::Index, false).map(IndexBlock::new);
            let begins_before = |part: &_| {
                read(part).is_ok_and(|part| part.iter().next().is_some_and(|first| *first.offset <= offset))
            };
            let parts: Vec<_> = handles(&index).collect();
            let Some(part) = parts[..parts.partition_point(begins_before)].last() else { return Ok(None) };
            index = read(part)?;
        }
        let block = handles(&index).take_while(|block| *block.offset() <= offset).last();
        Ok(block.map(IndexEntry::from).filter(|block| block.bytes.contains(&offset)))
    }
}
