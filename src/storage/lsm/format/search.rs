//! Finds keys in a file through its filter, its index and the block cache.

use std::io::IoSliceMut;
use std::ops::Range;

use lsm_tree::file_accessor::FileAccessor;
use lsm_tree::table::block::BlockType;
use lsm_tree::table::block::decoder::ParsedItem as _;
use lsm_tree::table::filter::block::FilterBlock;
use lsm_tree::table::util::load_block;
use lsm_tree::table::{Block, DataBlock, IndexBlock, KeyedBlockHandle};
use lsm_tree::{CompressionType, SeqNo};
use rustix::io::{ReadWriteFlags, preadv2};

use super::cache::BlockId;
use super::file::{Opened, TableFile, handles};
use super::filter::Part;
use super::folder::TREE;
use super::item::{Item, Wanted};
use crate::storage::StorageError;

/// A larger block is left to a thread that may wait, because it takes long to check and to decompress.
const PAGE_CACHE_BLOCK_BYTES_MAX: u32 = 64 << 10;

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

/// The block in which `key` would be; `None` if it comes after all blocks of the index.
fn handle_for(index: &IndexBlock, key: &[u8]) -> Option<KeyedBlockHandle> {
    let mut blocks = index.iter();
    if !blocks.seek(key, SeqNo::MAX) {
        return None;
    }
    blocks.map(|block| block.materialize(index.as_slice())).find(|block| **block.end_key() >= *key)
}

/// The last block whose keys all come before `key`.
fn handle_before(index: &IndexBlock, key: &[u8]) -> Option<KeyedBlockHandle> {
    let mut blocks = index.iter();
    blocks.seek_upper(key, SeqNo::MAX);
    blocks.rev().map(|block| block.materialize(index.as_slice())).find(|block| **block.end_key() < *key)
}

impl TableFile {
    pub(super) fn load(
        &self,
        at: &KeyedBlockHandle,
        kind: BlockType,
        is_cache_only: bool,
    ) -> Result<Block, StorageError> {
        if let Some(block) = self.folder.blocks.get(self.block_id(at)) {
            return Ok(block);
        }
        let block = self.read_block(at, kind, is_cache_only)?;
        self.folder.blocks.insert(self.block_id(at), block.clone());
        Ok(block)
    }

    fn block_id(&self, at: &KeyedBlockHandle) -> BlockId {
        BlockId { file: self.info.id, offset: *at.offset() }
    }

    /// Reads past the block cache.
    fn read_block(
        &self,
        at: &KeyedBlockHandle,
        kind: BlockType,
        is_cache_only: bool,
    ) -> Result<Block, StorageError> {
        let compression = if kind == BlockType::Data { self.compression() } else { CompressionType::None };
        if is_cache_only {
            let block = self.read_page_cache(at, compression).filter(|block| block.header.block_type == kind);
            return block.ok_or(StorageError::NotCached);
        }
        let id = (TREE, self.info.id).into();
        let files = FileAccessor::DescriptorTable(self.folder.open_files.clone());
        let path = &self.opened(false)?.table.path;
        load_block(id, path, &files, &self.folder.no_cache, at.as_ref(), kind, compression)
            .map_err(|error| self.unreadable(error))
    }

    /// Reads a block if the file is open and the page cache has all of it. After any failure the caller reads again on a thread that
    /// may wait, so only that read reports damage. A file system may also refuse this kind of read.
    fn read_page_cache(&self, at: &KeyedBlockHandle, compression: CompressionType) -> Option<Block> {
        if at.size() > PAGE_CACHE_BLOCK_BYTES_MAX {
            return None;
        }
        let file = self.folder.open_files.access_for_table(&(TREE, self.info.id).into())?;
        let mut bytes = vec![0; at.size() as usize];
        let buffers = &mut [IoSliceMut::new(&mut bytes)];
        let read = preadv2(&*file, buffers, *at.offset(), ReadWriteFlags::NOWAIT).ok()?;
        Block::from_reader(&mut &bytes[..read], compression).ok()
    }

    pub(super) fn compression(&self) -> CompressionType {
        if self.info.is_compressed { CompressionType::Lz4 } else { CompressionType::None }
    }

    /// Asks the Bloom filter. A few keys that the file lacks get `true` too.
    pub fn may_have(&self, wanted: &Wanted<'_>) -> Result<bool, StorageError> {
        let ask = |block: &FilterBlock| {
            block.maybe_contains_hash(wanted.hash).map_err(|error| self.unreadable(error))
        };
        let Opened { table, filter, .. } = self.opened(wanted.is_cache_only)?;
        let Some(part) = filter.as_ref().and_then(|filter| filter.part_for(wanted.key)) else {
            return table.pinned_filter_block.as_ref().map_or(Ok(true), ask);
        };
        match part.pinned.get() {
            Some(block) => ask(block),
            None => ask(&self.load_part(part, wanted.is_cache_only)?),
        }
    }

    fn load_part(&self, part: &Part, is_cache_only: bool) -> Result<FilterBlock, StorageError> {
        let cache = &self.folder.blocks;
        if let Some(block) = cache.get(self.block_id(&part.at)) {
            return Ok(FilterBlock::new(block));
        }
        let block = self.read_block(&part.at, BlockType::Filter, is_cache_only)?;
        let bytes = block.size() as u64;
        if !cache.pin(bytes) {
            cache.insert(self.block_id(&part.at), block.clone());
        } else if part.pinned.set(FilterBlock::new(block.clone())).is_err() {
            // Another thread has pinned it meanwhile.
            cache.unpin(bytes);
        }
        Ok(FilterBlock::new(block))
    }

    pub(super) fn handle_for(
        &self,
        key: &[u8],
        is_cache_only: bool,
    ) -> Result<Option<KeyedBlockHandle>, StorageError> {
        let Opened { table, index, .. } = self.opened(is_cache_only)?;
        match handle_for(index, key) {
            Some(part) if table.regions.index.is_some() => {
                Ok(handle_for(&IndexBlock::new(self.load(&part, BlockType::Index, is_cache_only)?), key))
            }
            found => Ok(found),
        }
    }

    pub(super) fn handle_before(
        &self,
        key: &[u8],
        is_cache_only: bool,
    ) -> Result<Option<KeyedBlockHandle>, StorageError> {
        let Opened { table, index, .. } = self.opened(is_cache_only)?;
        if table.regions.index.is_none() {
            return Ok(handle_before(index, key));
        }
        for part in handle_for(index, key).into_iter().chain(handle_before(index, key)) {
            let part = IndexBlock::new(self.load(&part, BlockType::Index, is_cache_only)?);
            if let Some(found) = handle_before(&part, key) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    pub fn get(&self, wanted: &Wanted<'_>) -> Result<Option<Item>, StorageError> {
        if self.may_have(wanted)? { self.search(wanted) } else { Ok(None) }
    }

    /// Does not ask the filter. The search of `lsm_tree` is not used, because it knows neither our block cache nor reads that may not wait.
    pub fn search(&self, wanted: &Wanted<'_>) -> Result<Option<Item>, StorageError> {
        let Some(at) = self.handle_for(wanted.key, wanted.is_cache_only)? else { return Ok(None) };
        let block = DataBlock::new(self.load(&at, BlockType::Data, wanted.is_cache_only)?);
        Ok(block.point_read(wanted.key, SeqNo::MAX).map(Item))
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::lsm::format::{Content, Folder, Kind};

    #[test]
    fn parts_of_a_filter_are_pinned_within_the_size_of_the_cache_until_their_file_is_dropped() {
        const CACHE_BYTES: u64 = 20 << 10;
        let dir = tempfile::tempdir().expect("a directory");
        let folder = Folder::new(dir.path(), CACHE_BYTES, 16);
        let keys = |first: u32| (first..24_000).step_by(2).map(u32::to_be_bytes);
        let items = keys(0).map(|key| Ok(Item::new(&key, Content::Value(b"value"), 0)));
        let (file, _) = folder.write(items, Kind::Merged).expect("written").expect("it has items");

        let may_have = |key: &[u8; 4]| file.may_have(&Wanted::new(key)).expect("readable");
        assert!(keys(0).all(|key| may_have(&key)));
        assert!(keys(1).filter(may_have).count() < 100);
        let pinned = folder.blocks.pinned_bytes();
        assert!((CACHE_BYTES / 4..=CACHE_BYTES / 2).contains(&pinned), "{pinned}");
        assert!((1..=CACHE_BYTES - pinned).contains(&folder.blocks.cached_bytes()));
        drop(file);
        assert_eq!(folder.blocks.pinned_bytes(), 0);
    }
}
