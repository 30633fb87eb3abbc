//! The cache for blocks of tables. It shrinks to make room for the Bloom filters that stay in memory (`filter.rs`).
//!
//! Invariant: cached and pinned blocks together take no more than the size of the cache, and pinned ones at most half of it.

use lsm_tree::table::Block;
use parking_lot::Mutex;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};

/// The cache shrinks by about this part of its size at a time, and never grows again. `quick_cache` rounds its settings down with each
/// change of its size, so there must be few changes.
const SHRINK_PART: u64 = 32;
/// About how many bytes the cache needs for a block, besides its content.
const OVERHEAD_BYTES: u64 = 160;
const USUAL_BLOCK_BYTES: u64 = 8 << 10;
/// The rest of the cache is for blocks that were read only once, so that a long scan does not push out the others.
const HOT_SHARE: f64 = 0.8;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct BlockId {
    pub file: u64,
    pub offset: u64,
}

#[derive(Clone)]
struct ByBytes;

impl Weighter<BlockId, Block> for ByBytes {
    fn weight(&self, _: &BlockId, block: &Block) -> u64 {
        block.size() as u64 + OVERHEAD_BYTES
    }
}

pub(super) struct BlockCache {
    blocks: Cache<BlockId, Block, ByBytes, foldhash::quality::RandomState>,
    bytes: u64,
    pinned: Mutex<Pinned>,
}

#[derive(Default)]
struct Pinned {
    bytes: u64,
    /// By how many bytes the cache has shrunk.
    reserved: u64,
}

impl BlockCache {
    pub fn new(bytes: u64) -> BlockCache {
        let options = OptionsBuilder::new()
            .weight_capacity(bytes)
            .estimated_items_capacity(usize::try_from(bytes / USUAL_BLOCK_BYTES).unwrap_or(usize::MAX))
            .hot_allocation(HOT_SHARE)
            .build()
            .expect("both capacities are set");
        let blocks = Cache::with_options(options, ByBytes, Default::default(), DefaultLifecycle::default());
        BlockCache { blocks, bytes, pinned: Mutex::default() }
    }

    pub fn get(&self, id: BlockId) -> Option<Block> {
        self.blocks.get(&id)
    }

    pub fn insert(&self, id: BlockId, block: Block) {
        self.blocks.insert(id, block);
    }

    pub fn retain_files(&self, is_kept: impl Fn(u64) -> bool) {
        self.blocks.retain(|id, _| is_kept(id.file));
    }

    /// Whether the caller may keep a block of this size by itself. If so, it must call [`BlockCache::unpin`] in the end.
    pub fn pin(&self, bytes: u64) -> bool {
        let mut pinned = self.pinned.lock();
        if pinned.bytes + bytes > self.bytes / 2 {
            return false;
        }
        pinned.bytes += bytes;
        if pinned.bytes > pinned.reserved {
            pinned.reserved = (pinned.bytes + self.bytes / SHRINK_PART).min(self.bytes / 2);
            self.blocks.set_capacity(self.bytes - pinned.reserved);
        }
        true
    }

    pub fn unpin(&self, bytes: u64) {
        self.pinned.lock().bytes -= bytes;
    }

    #[cfg(test)]
    pub fn pinned_bytes(&self) -> u64 {
        self.pinned.lock().bytes
    }

    #[cfg(test)]
    pub fn cached_bytes(&self) -> u64 {
        self.blocks.weight()
    }
}
