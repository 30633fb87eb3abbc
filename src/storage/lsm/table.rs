//! A *table* is the items that one file has in a span of keys.
//!
//! It begins as the whole file. A merge or a drop then cuts keys off by a change of the manifest alone, as with the virtual
//! tables of Pebble. The file is deleted with its last table.

use std::ops::Range;
use std::sync::Arc;

use super::format::{Folder, Item, Items, Kind, TableFile, Walk};
use super::plan::Size;
use crate::storage::StorageError;
use crate::storage::span::{Bounds, Span, successor};

/// A clone is cheap.
#[derive(Clone)]
pub(super) struct Table {
    pub file: Arc<TableFile>,
    pub span: Arc<Span>,
    /// The bytes of the blocks that have the span; `None` while nothing was cut off.
    pub part: Option<Range<u64>>,
}

impl Table {
    pub fn whole((file, span): (TableFile, Span)) -> Table {
        Table { file: Arc::new(file), span: Arc::new(span), part: None }
    }

    /// `None` if there are no items. The file is deleted again unless the table gets into the tree.
    pub fn write(
        folder: &Arc<Folder>,
        items: impl Iterator<Item = Result<Item, StorageError>>,
        kind: Kind,
    ) -> Result<Option<Table>, StorageError> {
        Ok(folder.write(items, kind)?.map(Table::whole))
    }

    /// Several tables have the same id if a span was cut out of the middle of their file.
    pub fn id(&self) -> u64 {
        self.file.info.id
    }

    pub fn blocks(&self) -> Range<u64> {
        self.part.clone().unwrap_or(0..self.file.info.item_bytes)
    }

    /// For a part of a file this is an estimate.
    pub fn size(&self) -> Size {
        let info = &self.file.info;
        self.part.as_ref().map_or(info.size, |part| info.size.share(part.end - part.start, info.item_bytes))
    }

    /// The items between the bounds, through the cache.
    pub fn range(&self, bounds: Bounds<'_>, walk: Walk) -> Items<'_> {
        match self.span.within(bounds) {
            Some(span) => self.file.range(span, walk),
            None => Box::new(std::iter::empty()),
        }
    }

    /// The items in `span`, in large reads past the cache.
    pub fn read(&self, span: &Span) -> Items<'_> {
        let Some(span) = self.span.within(span.bounds()) else { return Box::new(std::iter::empty()) };
        let mut blocks = match self.blocks_of(&span) {
            Ok(bytes) => self.file.blocks(bytes),
            Err(error) => return Box::new(std::iter::once(Err(error))),
        };
        let mut items = Vec::new().into_iter();
        Box::new(std::iter::from_fn(move || {
            while items.len() == 0 {
                let mut block = match blocks.next()? {
                    Ok(block) => block,
                    Err(error) => return Some(Err(error)),
                };
                if [block.first(), block.last()].into_iter().flatten().any(|end| !span.contains(end.key())) {
                    block.retain(|item| span.contains(item.key()));
                }
                items = block.into_iter();
            }
            items.next().map(Ok)
        }))
    }

    /// Where the block begins in which `key` would be.
    fn start_of(&self, key: &[u8]) -> Result<u64, StorageError> {
        Ok(self.file.block_for(key)?.map_or(self.file.info.item_bytes, |block| block.bytes.start))
    }

    fn blocks_of(&self, span: &Span) -> Result<Range<u64>, StorageError> {
        let end = self.file.info.item_bytes;
        Ok(self.start_of(&span.from)?..self.file.block_for(&span.to)?.map_or(end, |block| block.bytes.end))
    }

    /// An estimate from the index alone, which can be off by a block.
    pub fn raw_bytes_in(&self, span: &Span) -> Result<u64, StorageError> {
        let Some(span) = self.span.within(span.bounds()) else { return Ok(0) };
        let info = &self.file.info;
        let bytes = self.start_of(&span.to)? - self.start_of(&span.from)?;
        Ok(info.size.share(bytes, info.item_bytes).raw_bytes)
    }

    /// The key that comes about `raw_bytes` after the start of `span`. It follows the end of a block, and may lie beyond `span`.
    pub fn key_after(&self, span: &Span, raw_bytes: u64) -> Result<Option<Vec<u8>>, StorageError> {
        let info = &self.file.info;
        let start = self.start_of((&span.from).max(&self.span.from))?;
        let bytes =
            u128::from(raw_bytes) * u128::from(info.item_bytes) / u128::from(info.size.raw_bytes.max(1));
        Ok(self.file.block_at(start + bytes as u64)?.map(|block| successor(&block.last_key)))
    }

    /// Whether the table reaches beyond `span`, and surely has no item in it.
    pub fn has_gap(&self, span: &Span) -> bool {
        self.span.without(span).next().is_some() && self.range(span.bounds(), Walk::FORWARD).next().is_none()
    }

    /// What is left without the keys in `hole`: up to two tables. Damage does not stop this, and only makes their sizes too large.
    pub fn without(&self, hole: &Span) -> impl Iterator<Item = Table> {
        let narrow = |mut span: Span| {
            if let Ok(first) = self.file.range(span.clone(), Walk::FORWARD).next()? {
                span.from = first.key().to_vec();
            }
            let part = Some(self.blocks_of(&span).unwrap_or(self.blocks()));
            Some(Table { file: self.file.clone(), span: Arc::new(span), part })
        };
        self.span.without(hole).filter_map(narrow)
    }
}

/// From the first to the last key of some tables of one run.
pub(super) fn span_of<'a>(tables: impl IntoIterator<Item = &'a Table>) -> Span {
    let mut spans = tables.into_iter().map(|table| &table.span);
    let first = spans.next().expect("the caller has found a table");
    Span { from: first.from.clone(), to: spans.last().unwrap_or(first).to.clone() }
}

/// Chooses `count` samples of the `length` bytes of some tables. Another `first` gives other ones.
pub(super) fn spread(first: u64, count: u64, length: u64) -> impl Iterator<Item = u64> {
    /// 2^64 divided by the golden ratio. Its multiples are spread evenly, but without a period. With equal distances, all samples
    /// could fall on the same keyspace in each partition.
    const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
    let fraction = move |number: u64| first.wrapping_add(number).wrapping_mul(STEP);
    (1..=count).map(move |number| ((u128::from(fraction(number)) * u128::from(length)) >> 64) as u64)
}
