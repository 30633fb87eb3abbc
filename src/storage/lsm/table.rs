//! Tables: files of sorted entries that never change. This is the only file that names the crate `lsm_tree`.
//!
//! That crate makes the format: blocks with checksums, an index, and a Bloom filter that says without a read that a key is
//! not in the table. It also keeps a cache of blocks, and one of open files.

use std::fs::File;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use lsm_tree::table::block::decoder::ParsedItem as _;
use lsm_tree::table::filter::block::FilterBlock;
use lsm_tree::table::filter::standard_bloom;
use lsm_tree::table::{Block, BlockHandle, DataBlock, IndexBlock, KeyedBlockHandle, Writer};
use lsm_tree::{Cache, Checksum, CompressionType, DescriptorTable, InternalValue, SeqNo, Slice, ValueType};
use rustix::io::Errno;

use super::plan::Size;
use crate::storage::engine::Entry;
use crate::storage::{StorageError, failed_at};

/// The longest key that a table can have, in bytes.
pub(super) const KEY_BYTES_MAX: usize = u16::MAX as usize;
/// Every fourth key of a block is stored whole. The others leave out what they have in common with it.
const WHOLE_KEY_EVERY: u8 = 4;
/// Each block has a hash table with this many places for each key, of one byte each. It saves most searches in the block.
const HASH_PLACES: f32 = 2.0;

/// A key in a table, with its value or with the mark that it is deleted. A clone is cheap.
#[derive(Clone)]
pub(super) struct Item(InternalValue);

impl Item {
    pub fn of(entry: &Entry) -> Item {
        let kind = if entry.value().is_some() { ValueType::Value } else { ValueType::Tombstone };
        // The place of a table in the levels says how new its items are. So they need no sequence numbers.
        Item(InternalValue::from_components(entry.key(), entry.value().unwrap_or_default(), 0, kind))
    }

    pub fn key(&self) -> &[u8] {
        &self.0.key.user_key
    }

    /// The value; `None` if the key is deleted.
    pub fn value(&self) -> Option<&[u8]> {
        (!self.0.is_tombstone()).then_some(&self.0.value)
    }

    /// The bytes of the key and the value together.
    pub fn bytes(&self) -> u64 {
        (self.key().len() + self.0.value.len()) as u64
    }
}

/// Items in the order of their keys, or in the reverse order.
pub(super) type Items<'a> = Box<dyn Iterator<Item = Result<Item, StorageError>> + 'a>;

/// A key that is looked for in several tables. Its hash for their Bloom filters is computed only once.
pub(super) struct Wanted<'a> {
    pub key: &'a [u8],
    hash: u64,
}

impl Wanted<'_> {
    pub fn new(key: &[u8]) -> Wanted<'_> {
        Wanted { key, hash: standard_bloom::Builder::get_hash(key) }
    }
}

/// Where a table keeps its index and its Bloom filter.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Index {
    /// Always in memory. This is for the few tables in which every get looks.
    InMemory,
    /// In small blocks that go through the cache. So the memory of a node does not grow with its data.
    Cached,
}

/// The number of the tree in the keys of the block cache. Each engine has its own cache.
const TREE: u64 = 0;

/// The indexes at which a search in a table begins. `lsm_tree` has them in memory too, but does not show them.
struct Roots {
    /// Leads to the blocks of items. With [`Index::Cached`] it leads to the parts of the index.
    index: IndexBlock,
    /// Leads to the parts of the Bloom filter. Only tables with [`Index::Cached`] have it.
    filter: Option<IndexBlock>,
}

fn read_index(file: &File, at: BlockHandle) -> lsm_tree::Result<IndexBlock> {
    Block::from_file(file, at, CompressionType::None).map(IndexBlock::new)
}

/// The block in which `key` would be; `None` if it comes after all blocks of the index.
fn block_for(index: &IndexBlock, key: &[u8]) -> Option<KeyedBlockHandle> {
    let mut blocks = index.iter();
    if !blocks.seek(key, SeqNo::MAX) {
        return None;
    }
    blocks.map(|block| block.materialize(index.as_slice())).find(|block| **block.end_key() >= *key)
}

/// An open table. A clone is cheap.
#[derive(Clone)]
pub(super) struct Table(lsm_tree::Table, Arc<Roots>);

impl Table {
    /// The name of the file.
    pub fn id(&self) -> u64 {
        self.0.id()
    }

    pub fn first_key(&self) -> &[u8] {
        self.0.metadata.key_range.min()
    }

    pub fn last_key(&self) -> &[u8] {
        self.0.metadata.key_range.max()
    }

    pub fn size(&self) -> Size {
        let about = &self.0.metadata;
        let index = u64::from(self.0.regions.index.unwrap_or(self.0.regions.tli).size());
        let bytes = about.file_size + index + u64::from(self.0.filter_size());
        Size { bytes, items: about.item_count, deletes: about.tombstone_count }
    }

    /// The size of the blocks of items, with which the file begins.
    pub fn item_bytes(&self) -> u64 {
        self.0.metadata.file_size
    }

    /// The last key of the block that has the byte at `offset`. A large value ends its block, so its bytes lead to its own key.
    /// This reads only the index, and returns `None` if that fails.
    pub fn key_at(&self, offset: u64) -> Option<Vec<u8>> {
        let Table(table, roots) = self;
        let mut index = roots.index.clone();
        if table.regions.index.is_some() {
            let file = File::open(&*table.path).ok()?;
            let read = |part: &KeyedBlockHandle| read_index(&file, *part.as_ref()).ok();
            let parts: Vec<_> = index.iter().map(|part| part.materialize(index.as_slice())).collect();
            let begins_before = |part: &_| {
                read(part).and_then(|part| part.iter().next()).is_some_and(|first| *first.offset <= offset)
            };
            index = read(parts[..parts.partition_point(begins_before)].last()?)?;
        }
        let block = index.iter().take_while(|block| *block.offset <= offset).last()?;
        Some(block.materialize(index.as_slice()).end_key().to_vec())
    }

    /// The item with this key, if the table has one.
    pub fn get(&self, wanted: &Wanted<'_>) -> Result<Option<Item>, StorageError> {
        let found = self.0.get(wanted.key, SeqNo::MAX, wanted.hash);
        found.map(|found| found.map(Item)).map_err(|error| unreadable(&self.0.path, error))
    }

    /// Does the same as [`Table::get`], but fails with [`StorageError::NotCached`] if a block is not in the cache. `lsm_tree`
    /// has no such call, so this follows the steps of its search.
    pub fn get_cached(&self, wanted: &Wanted<'_>) -> Result<Option<Item>, StorageError> {
        let Table(table, roots) = self;
        let cached = |block: KeyedBlockHandle| {
            table.cache.get_block((TREE, table.id()).into(), block.offset()).ok_or(StorageError::NotCached)
        };
        let part = roots.filter.as_ref().and_then(|parts| block_for(parts, wanted.key));
        let part = part.map(cached).transpose()?.map(FilterBlock::new);
        if let Some(filter) = part.as_ref().or(table.pinned_filter_block.as_ref())
            && !filter.maybe_contains_hash(wanted.hash).map_err(|error| unreadable(&table.path, error))?
        {
            return Ok(None);
        }
        let mut block = block_for(&roots.index, wanted.key);
        if table.regions.index.is_some() {
            let part = block.map(cached).transpose()?;
            block = part.and_then(|part| block_for(&IndexBlock::new(part), wanted.key));
        }
        let block = block.map(cached).transpose()?;
        Ok(block.and_then(|block| DataBlock::new(block).point_read(wanted.key, SeqNo::MAX)).map(Item))
    }

    /// The items between the bounds.
    pub fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, reverse: bool) -> Items<'_> {
        let items = self.0.range((from.map(Slice::from), to.map(Slice::from)));
        let items = items.map(|item| item.map(Item).map_err(|error| unreadable(&self.0.path, error)));
        if reverse { Box::new(items.rev()) } else { Box::new(items) }
    }

    /// All items. They are read without the cache, so that a compaction does not push out what clients need.
    pub fn read_all(&self) -> Result<Vec<Item>, StorageError> {
        let items = self.0.scan().and_then(|items| items.map(|item| item.map(Item)).collect());
        items.map_err(|error| unreadable(&self.0.path, error))
    }

    /// Says whether the file is deleted when the last reader has left the table.
    pub fn set_obsolete(&self, is_obsolete: bool) {
        self.0.is_deleted.store(is_obsolete, Ordering::Release);
    }
}

/// The folder of all tables, and the caches that they share.
pub(super) struct Folder {
    path: PathBuf,
    blocks: Arc<Cache>,
    open_files: Arc<DescriptorTable>,
    next_id: AtomicU64,
}

impl Folder {
    /// The folder at `path`, in which no file has a greater id than `last_id`.
    pub fn new(path: &Path, last_id: u64, cache_bytes: u64, open_files: usize) -> Folder {
        Folder {
            path: path.to_path_buf(),
            blocks: Arc::new(Cache::with_capacity_bytes(cache_bytes)),
            open_files: Arc::new(DescriptorTable::new(open_files)),
            next_id: AtomicU64::new(last_id + 1),
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Opens a table that the manifest names.
    pub fn open(&self, id: u64) -> Result<Table, StorageError> {
        let path = self.path.join(id.to_string());
        match self.open_file(&path) {
            Ok(table) if table.id() == id => Ok(table),
            Ok(table) => Err(StorageError::Corrupt(format!("{}: is table {}", path.display(), table.id()))),
            Err(error) => Err(unreadable(&path, error)),
        }
    }

    fn open_file(&self, path: &Path) -> lsm_tree::Result<Table> {
        let (blocks, files) = (self.blocks.clone(), Some(self.open_files.clone()));
        // The checksum of the whole file is never used, because each block has its own.
        let checksum = Checksum::from_raw(0);
        let table =
            lsm_tree::Table::recover(path.to_path_buf(), checksum, 0, TREE, blocks, files, true, true)?;
        let file = File::open(path)?;
        let index = read_index(&file, table.regions.tli)?;
        let filter = table.regions.filter_tli.map(|at| read_index(&file, at)).transpose()?;
        Ok(Table(table, Arc::new(Roots { index, filter })))
    }

    /// Writes a table of one or more items, which must be in the order of their keys, and syncs it. The table is obsolete until
    /// a manifest names it. So no file stays behind if anything fails before that.
    pub fn write(&self, items: impl Iterator<Item = Item>, index: Index) -> Result<Table, StorageError> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let path = self.path.join(id.to_string());
        let written = write_file(&path, id, items, index).and_then(|()| self.open_file(&path));
        let table = written.map_err(|error| match error {
            lsm_tree::Error::Io(error) => unwritable(&path)(error),
            other => StorageError::Io(format!("{}: {other}", path.display())),
        });
        match &table {
            Ok(table) => table.set_obsolete(true),
            // If this fails too, the next start deletes the file.
            Err(_) => _ = std::fs::remove_file(&path),
        }
        table
    }
}

fn write_file(path: &Path, id: u64, items: impl Iterator<Item = Item>, index: Index) -> lsm_tree::Result<()> {
    let mut writer = Writer::new(path.to_path_buf(), id, 0)?
        .use_data_block_restart_interval(WHOLE_KEY_EVERY)
        .use_data_block_hash_ratio(HASH_PLACES);
    if index == Index::Cached {
        writer = writer.use_partitioned_index().use_partitioned_filter();
    }
    for item in items {
        writer.write(item.0)?;
    }
    writer.finish().map(drop)
}

/// The error for a new file that can't be written. If too many files are open, that counts as a full disk: nothing is half
/// done, and it is tried again later.
pub(super) fn unwritable(path: &Path) -> impl Fn(std::io::Error) -> StorageError {
    move |error| match Errno::from_io_error(&error) {
        Some(Errno::MFILE | Errno::NFILE) => StorageError::Full,
        _ => failed_at(path)(error),
    }
}

/// The error for a table that can't be read. It is damaged or missing, unless the process lacks something to read it.
fn unreadable(path: &Path, error: lsm_tree::Error) -> StorageError {
    let lsm_tree::Error::Io(error) = error else {
        return StorageError::Corrupt(format!(
            "{}: a block or its checksum is wrong ({error:?})",
            path.display()
        ));
    };
    match Errno::from_io_error(&error) {
        Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM | Errno::ACCESS | Errno::PERM) => {
            failed_at(path)(error)
        }
        _ => StorageError::Corrupt(format!("{}: {error}", path.display())),
    }
}
