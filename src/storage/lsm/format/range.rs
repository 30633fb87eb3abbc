//! Reads the items of a file in a span of keys, through the block cache. The iterator of `lsm_tree` is not used, because
//! it has no mode that fails instead of waiting for the disk.

use lsm_tree::table::block::BlockType;
use lsm_tree::table::block::decoder::ParsedItem as _;
use lsm_tree::table::{DataBlock, KeyedBlockHandle};

use super::file::TableFile;
use super::item::{Item, Items};
use crate::storage::StorageError;
use crate::storage::span::Span;

/// This many items are taken from a block at a time. It can have hundreds, and a short scan needs only a few of each run.
const CHUNK_ITEMS: usize = 16;

/// How a range is read.
#[derive(Debug, Clone, Copy)]
pub struct Walk {
    pub reverse: bool,
    /// Whether it fails as [`StorageError::NotCached`] instead of reading the disk.
    pub is_cache_only: bool,
}

impl Walk {
    pub const FORWARD: Walk = Walk { reverse: false, is_cache_only: false };
}

struct Cursor<'a> {
    file: &'a TableFile,
    walk: Walk,
    /// The keys that are not taken from their blocks yet.
    rest: Span,
    /// The items that are taken and not returned yet. The next one is last.
    chunk: Vec<Item>,
}

impl TableFile {
    pub fn range(&self, span: Span, walk: Walk) -> Items<'_> {
        let mut cursor = Cursor { file: self, walk, rest: span, chunk: Vec::with_capacity(CHUNK_ITEMS) };
        Box::new(std::iter::from_fn(move || cursor.next().transpose()))
    }
}

impl Cursor<'_> {
    fn next(&mut self) -> Result<Option<Item>, StorageError> {
        if self.chunk.is_empty() && self.rest.from < self.rest.to {
            self.take_chunk()?;
        }
        Ok(self.chunk.pop())
    }

    fn take_chunk(&mut self) -> Result<(), StorageError> {
        let Walk { reverse, is_cache_only } = self.walk;
        let edge = if reverse { &self.rest.to } else { &self.rest.from };
        let mut is_end = false;
        if let Some(block) = self.file.handle_for(edge, is_cache_only)? {
            is_end = self.take_from(&block)?;
        }
        // In a reverse scan, all keys of that block may lie after the span. The last key of the span is then in the block before.
        if reverse
            && !is_end
            && self.chunk.is_empty()
            && let Some(block) = self.file.handle_before(&self.rest.to, is_cache_only)?
            && **block.end_key() >= *self.rest.from
        {
            is_end = self.take_from(&block)?;
        }
        match self.chunk.last().filter(|_| !is_end) {
            Some(last) if reverse => last.key().clone_into(&mut self.rest.to),
            Some(last) => {
                last.key().clone_into(&mut self.rest.from);
                self.rest.from.push(0);
            }
            None => self.rest.to.clear(),
        }
        self.chunk.reverse();
        Ok(())
    }

    /// Adds the next items of a block to the chunk. Returns whether it has come to a key beyond the span.
    fn take_from(&mut self, at: &KeyedBlockHandle) -> Result<bool, StorageError> {
        let block = DataBlock::new(self.file.load(at, BlockType::Data, self.walk.is_cache_only)?);
        let mut items = block.iter();
        if !self.walk.reverse {
            // `seek` returns false if the block lacks this exact key. It moves to the next greater key then, so that is no failure.
            items.seek(&self.rest.from);
        } else if !items.seek_upper_exclusive(&self.rest.to) {
            return Ok(false);
        }
        while self.chunk.len() < CHUNK_ITEMS
            && let Some(item) = if self.walk.reverse { items.next_back() } else { items.next() }
        {
            let item = Item(item.materialize(block.as_slice()));
            if !self.rest.contains(item.key()) {
                return Ok(true);
            }
            self.chunk.push(item);
        }
        Ok(false)
    }
}
