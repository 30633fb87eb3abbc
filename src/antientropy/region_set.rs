//! A set of regions of Merkle trees, with one bit for each region. Each write looks into such a set, so it must be small enough
//! to stay in the cache of the processor.

use std::collections::BTreeMap;

use crate::types::ids::TreeId;

/// Some regions, each named by its tree and its number.
#[derive(Debug, Default)]
pub(super) struct RegionSet {
    /// No tree is without a bit.
    bits: BTreeMap<TreeId, u64>,
    len: usize,
}

impl RegionSet {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn contains(&self, tree: TreeId, region: u8) -> bool {
        self.bits.get(&tree).is_some_and(|bits| bits & 1 << region != 0)
    }

    /// Adds a region. Returns whether it is new.
    pub fn insert(&mut self, tree: TreeId, region: u8) -> bool {
        let bits = self.bits.entry(tree).or_default();
        let is_new = *bits & 1 << region == 0;
        *bits |= 1 << region;
        self.len += usize::from(is_new);
        is_new
    }

    pub fn remove(&mut self, tree: TreeId, region: u8) {
        self.remove_bits(tree, 1 << region);
    }

    /// Removes all regions of a tree.
    pub fn remove_tree(&mut self, tree: TreeId) {
        self.remove_bits(tree, u64::MAX);
    }

    fn remove_bits(&mut self, tree: TreeId, removed: u64) {
        let Some(bits) = self.bits.get_mut(&tree) else { return };
        self.len -= (*bits & removed).count_ones() as usize;
        *bits &= !removed;
        if *bits == 0 {
            self.bits.remove(&tree);
        }
    }

    /// The trees that have a region in the set.
    pub fn trees(&self) -> impl Iterator<Item = &TreeId> {
        self.bits.keys()
    }
}
