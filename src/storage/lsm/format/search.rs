//! Finds keys in a file through its filter, its index and the block cache.

use std::ops::Range;

use lsm_tree::file_accessor::FileAccessor;
use lsm_tree::table::block::BlockType;
use lsm_tree::table::block::decoder::ParsedItem as _;
use lsm_tree::table::filter::block::FilterBlock;
use lsm_tree::table::util::load_block;
use lsm_tree::table::{Block, DataBlock, IndexBlock, KeyedBlockHandle};
use lsm_tree::{CompressionType, SeqNo, Slice};

use super::file::{Opened, TableFile};
use super::folder::TREE;
use super::item::{Item, Items, Wanted};
use crate::storage::StorageError;
use crate::storage::span::Span;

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

    /// Asks the Bloom filter. A few keys that the file lacks get `true` too.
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
