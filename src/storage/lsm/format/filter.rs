//! The Bloom filter of a file. In all but fresh tables it has parts of 4 KiB, each for a range of keys.
//!
//! Each get and each overwrite asks a filter in nearly every run, and a large node has twenty runs or more. So a part that was read is
//! *pinned*: it stays with its file, where it is found without a search in the block cache, and no other block pushes it out. When
//! the memory for that is used up, further parts go through the block cache.

use std::sync::OnceLock;

use lsm_tree::table::KeyedBlockHandle;
use lsm_tree::table::filter::block::FilterBlock;

use crate::storage::lsm::fences::Fences;

pub struct PartitionedFilter {
    parts: Box<[Part]>,
    last_keys: Fences,
}

pub struct Part {
    pub at: KeyedBlockHandle,
    pub pinned: OnceLock<FilterBlock>,
}

impl PartitionedFilter {
    pub fn new(handles: impl Iterator<Item = KeyedBlockHandle>) -> PartitionedFilter {
        let parts: Box<[Part]> = handles.map(|at| Part { at, pinned: OnceLock::new() }).collect();
        PartitionedFilter { last_keys: Fences::new(parts.iter().map(|part| &**part.at.end_key())), parts }
    }

    pub fn handles(&self) -> impl Iterator<Item = KeyedBlockHandle> {
        self.parts.iter().map(|part| part.at.clone())
    }

    pub fn pinned_bytes(&self) -> u64 {
        self.parts.iter().filter_map(|part| part.pinned.get()).map(|block| block.size() as u64).sum()
    }

    pub fn part_for(&self, key: &[u8]) -> Option<&Part> {
        self.parts.get(self.last_keys.count_before(key, |at| **self.parts[at].at.end_key() < *key))
    }
}
