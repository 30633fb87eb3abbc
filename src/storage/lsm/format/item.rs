//! What a table holds for one key.

use lsm_tree::table::filter::standard_bloom;
use lsm_tree::{InternalValue, ValueType};

use crate::storage::StorageError;

/// The longest key that a table can have, in bytes.
pub const KEY_BYTES_MAX: usize = u16::MAX as usize;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Content<'a> {
    Value(&'a [u8]),
    Deleted,
    /// The value is among the blobs, under this prefix and the key.
    Blob(&'a [u8]),
}

/// A key with its content. A clone is cheap.
#[derive(Clone)]
pub struct Item(pub(super) InternalValue);

impl Item {
    pub fn new(key: &[u8], content: Content<'_>, generation: u64) -> Item {
        let (kind, bytes) = match content {
            Content::Value(value) => (ValueType::Value, value),
            Content::Deleted => (ValueType::Tombstone, &[][..]),
            Content::Blob(prefix) => (ValueType::Indirection, prefix),
        };
        Item(InternalValue::from_components(key, bytes, generation, kind))
    }

    pub fn key(&self) -> &[u8] {
        &self.0.key.user_key
    }

    pub fn content(&self) -> Content<'_> {
        match self.0.key.value_type {
            ValueType::Value => Content::Value(&self.0.value),
            ValueType::Tombstone | ValueType::WeakTombstone => Content::Deleted,
            ValueType::Indirection => Content::Blob(&self.0.value),
        }
    }

    pub fn is_delete(&self) -> bool {
        self.0.is_tombstone()
    }

    /// The number of the flush that has brought the item, or 0. The order of the runs says which item of a key is the newest. So this
    /// is only needed to tell that an item is newer than a lost block.
    pub fn generation(&self) -> u64 {
        self.0.key.seqno
    }

    /// Saves a few bytes.
    pub fn without_generation(mut self) -> Item {
        self.0.key.seqno = 0;
        self
    }

    /// The bytes of the key and the content together, before compression.
    pub fn bytes(&self) -> u64 {
        (self.key().len() + self.0.value.len()) as u64
    }
}

/// Items in the order of their keys, or in the reverse order. They must not be read beyond an error.
pub type Items<'a> = Box<dyn Iterator<Item = Result<Item, StorageError>> + 'a>;

/// A key that is looked for in several tables. Its hash for their Bloom filters is computed only once.
pub struct Wanted<'a> {
    pub key: &'a [u8],
    /// Whether the search fails as [`StorageError::NotCached`] instead of reading the disk.
    pub is_cache_only: bool,
    pub(super) hash: u64,
}

impl Wanted<'_> {
    pub fn new(key: &[u8]) -> Wanted<'_> {
        Wanted { key, is_cache_only: false, hash: standard_bloom::Builder::get_hash(key) }
    }

    pub fn cache_only(self, is_cache_only: bool) -> Self {
        Wanted { is_cache_only, ..self }
    }
}
