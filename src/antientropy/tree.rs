//! The Merkle tree of one keyspace in one partition, on one replica.
//!
//! The tree covers the slots of partition keys (`storage::schema`). There are 65 536 slots, and 1 024 leaves
//! of 64 slots each. A leaf has the sum of the fingerprints of its records; a fingerprint is a hash of the
//! storage key and the names of the versions. When a record changes, its old fingerprint is subtracted and
//! the new one added, so records can come in any order. A node above the leaves has the sum of its leaves, so
//! only the leaves are stored. This is the incremental hashing `AdHash` of Bellare and Micciancio (1997),
//! modulo 2^128. Sixteen leaves form a region, the unit in which a tree is stored and rebuilt.
//!
//! All sort keys of one partition key are in one slot, so a leaf can have very many records. `ranges.rs` compares
//! such a leaf.
//!
//! Invariants:
//! 1. Two trees with equal records are equal, no matter in which order the records came.
//! 2. The number of items in a region is the number of records that were added, minus the number that were
//!    removed.
//!
//! Caveat: sums do not protect against somebody who can choose the names of versions. Nodes choose them,
//! clients can't.

use serde::{Deserialize, Serialize};

pub use crate::version::fingerprint::RecordFingerprint;

/// The number of bits in the number of a slot. All sort keys of one partition key are in one slot.
pub const SLOT_BITS: u8 = 16;
/// How many of the first bits of a slot say which leaf of the tree it is in.
pub const LEAF_BITS: u8 = 10;
/// How many of the first bits of a slot say which region of the tree it is in.
pub const REGION_BITS: u8 = 6;
/// The number of leaves in a region.
const REGION_LEAVES: usize = 1 << (LEAF_BITS - REGION_BITS);

/// Shortens sums and fingerprints to 4 bytes, so that an exchange has smaller messages. Each exchange mixes
/// them with another random number (the *salt*). With a chance of 1 in 2^31, two different values get the
/// same short form, and the exchange misses the difference. The next exchange has another salt and finds it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Salt(u32);

impl Salt {
    /// The short form of a fingerprint, which is sent to the other node.
    pub fn shorten(self, item: RecordFingerprint) -> u64 {
        self.short(item.0)
    }

    /// The salt for an exchange that must not miss a difference: values are not mixed, and keep 8 bytes each.
    pub const WIDE: Salt = Salt(0);

    /// Makes the salt of an exchange from a random number.
    pub fn drawn(random: u64) -> Salt {
        // After the shift only 32 bits are left, so the conversion loses nothing.
        Salt(((random >> 32) as u32).max(1))
    }

    /// The salt as the number that is sent to the other node.
    pub fn number(self) -> u32 {
        self.0
    }

    /// The salt for a number that the other node has sent.
    pub fn told(number: u32) -> Salt {
        Salt(number)
    }

    /// How many bytes a sum or fingerprint has in a message.
    pub fn width(self) -> usize {
        if self == Salt::WIDE { 8 } else { 4 }
    }

    /// The short form of a sum or fingerprint. The short form of 0 is 0.
    fn short(self, of: u128) -> u64 {
        // After the shift only 64 bits are left, so the conversion loses nothing.
        self.mix((of >> 64) as u64)
    }

    /// The short form of a hash of 8 bytes. The short form of 0 is 0.
    pub fn mix(self, fingerprint: u64) -> u64 {
        if self == Salt::WIDE {
            return fingerprint;
        }
        // Multiply-shift hashing (Dietzfelbinger et al. 1997): with a random odd factor, two different
        // numbers get the same result once in 2^31. Splitmix (Steele et al. 2014) makes a factor of 64 bits
        // from the salt.
        let spread = u64::from(self.0).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let spread = (spread ^ spread >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let spread = (spread ^ spread >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        fingerprint.wrapping_mul((spread ^ spread >> 31) | 1) >> 32
    }
}

/// The sum of the fingerprints of some records; 0 for none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Sum(pub u128);

impl Sum {
    /// The sum after one more record was added.
    #[must_use]
    pub fn plus(self, item: RecordFingerprint) -> Sum {
        Sum(self.0.wrapping_add(item.0))
    }

    /// The sum after one record was removed.
    #[must_use]
    pub fn minus(self, item: RecordFingerprint) -> Sum {
        Sum(self.0.wrapping_sub(item.0))
    }

    /// The sum of two sets of records together.
    #[must_use]
    pub fn and(self, other: Sum) -> Sum {
        Sum(self.0.wrapping_add(other.0))
    }

    /// The short form of the sum, which is sent to the other node for a tree node below the root.
    pub fn short(self, salt: Salt) -> u64 {
        salt.short(self.0)
    }
}

/// A node of a tree: the path from the root to it, and the number of bits in the path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TreeNode {
    bits: u8,
    path: u32,
}

/// The depths at which a tree has nodes, as the number of bits in their paths.
const DEPTHS: [u8; 4] = [0, 4, 8, LEAF_BITS];

impl TreeNode {
    /// The root of the tree.
    pub const ROOT: TreeNode = TreeNode { bits: 0, path: 0 };

    /// The tree node with this path; `None` if the tree has no such node.
    pub fn new(bits: u8, path: u32) -> Option<TreeNode> {
        (DEPTHS.contains(&bits) && path >> bits == 0).then_some(TreeNode { bits, path })
    }

    /// The leaf that a slot is in.
    pub fn leaf_of(slot: u16) -> TreeNode {
        TreeNode { bits: LEAF_BITS, path: u32::from(slot >> (SLOT_BITS - LEAF_BITS)) }
    }

    /// The number of bits in the path of this tree node.
    pub fn bits(self) -> u8 {
        self.bits
    }

    /// The path from the root to this tree node.
    pub fn path(self) -> u32 {
        self.path
    }

    /// Whether this tree node is a leaf.
    pub fn is_leaf(self) -> bool {
        self.bits == LEAF_BITS
    }

    /// The number of bits in the paths of this tree node's children; `None` if it has no children.
    fn child_bits(self) -> Option<u8> {
        DEPTHS.iter().copied().find(|bits| *bits > self.bits)
    }

    /// The children of this tree node. A leaf has none.
    pub fn children(self) -> impl Iterator<Item = TreeNode> {
        let bits = self.child_bits().unwrap_or(self.bits);
        let more = bits - self.bits;
        let count = if more == 0 { 0 } else { 1_u32 << more };
        (0..count).map(move |child| TreeNode { bits, path: self.path << more | child })
    }

    /// The number of children of this tree node.
    pub fn fan_out(self) -> usize {
        self.child_bits().map_or(0, |bits| 1 << (bits - self.bits))
    }

    /// The first and the last slot that this tree node covers.
    pub fn slots(self) -> (u16, u16) {
        let below = u32::from(SLOT_BITS - self.bits);
        let first = self.path << below;
        let last = first + ((1 << below) - 1);
        // `path` has `bits` bits, so after the shifts both numbers have 16 bits.
        (first as u16, last as u16)
    }

    /// The numbers of the first and the last leaf below this tree node.
    fn leaves(self) -> (usize, usize) {
        let (first, last) = self.slots();
        let leaf = |slot: u16| usize::from(slot >> (SLOT_BITS - LEAF_BITS));
        (leaf(first), leaf(last))
    }
}

/// A region: sixteen neighbouring leaves of a tree. Only leaves that are not empty have a sum in it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Region {
    /// Bit `i` is set if leaf `i` is not empty.
    mask: u16,
    /// The sums of the leaves that are not empty, in order.
    sums: Vec<Sum>,
    /// The number of records in the region.
    items: u32,
}

impl Region {
    /// The region that a slot is in.
    pub fn of_slot(slot: u16) -> u8 {
        // After the shift only 6 bits are left, so the conversion loses nothing.
        (slot >> (SLOT_BITS - REGION_BITS)) as u8
    }

    /// The first and the last slot that a region covers.
    pub fn slots(region: u8) -> (u16, u16) {
        let below = SLOT_BITS - REGION_BITS;
        let first = u16::from(region) << below;
        (first, first + ((1 << below) - 1))
    }

    /// The number of records in the region.
    pub fn items(&self) -> u64 {
        self.items.into()
    }

    /// Whether all leaves are empty.
    pub fn is_empty(&self) -> bool {
        self.mask == 0
    }

    /// Gives a leaf the sum that it has in `found`. If that differs, the leaf has counted a replaced record, and perhaps several.
    pub fn correct(&mut self, leaf: TreeNode, found: &Region) {
        let (number, _) = leaf.leaves();
        let surplus = self.leaf(number).0.wrapping_sub(found.leaf(number).0);
        if surplus != 0 {
            self.change(leaf.slots().0, Some(RecordFingerprint(surplus)), None);
        }
    }

    /// Whether a decoded region is valid: it has a sum for each bit that is set, and none of the sums is 0.
    pub fn is_sound(&self) -> bool {
        self.mask.count_ones() as usize == self.sums.len()
            && self.sums.iter().all(|sum| *sum != Sum::default())
    }

    /// The sum of a leaf in this region. `leaf` is the number of the leaf in the whole tree.
    fn leaf(&self, leaf: usize) -> Sum {
        let bit = 1_u16 << (leaf % REGION_LEAVES);
        match self.mask & bit {
            0 => Sum::default(),
            _ => self.sums[(self.mask & (bit - 1)).count_ones() as usize],
        }
    }

    /// Updates the sums when a record in a slot changes from `before` to `after`. `None` means that there
    /// was, or is, no record.
    pub fn change(&mut self, slot: u16, before: Option<RecordFingerprint>, after: Option<RecordFingerprint>) {
        let leaf = usize::from(slot >> (SLOT_BITS - LEAF_BITS)) % REGION_LEAVES;
        let bit = 1_u16 << leaf;
        let at = (self.mask & (bit - 1)).count_ones() as usize;
        let mut sum = self.leaf(leaf);
        if let Some(before) = before {
            sum = sum.minus(before);
            self.items = self.items.saturating_sub(1);
        }
        if let Some(after) = after {
            sum = sum.plus(after);
            self.items = self.items.saturating_add(1);
        }
        match (self.mask & bit != 0, sum == Sum::default()) {
            (true, false) => self.sums[at] = sum,
            (false, false) => {
                self.sums.insert(at, sum);
                self.mask |= bit;
            }
            (true, true) => {
                self.sums.remove(at);
                self.mask &= !bit;
            }
            (false, true) => {}
        }
        let leaves = self.mask.count_ones() as usize;
        assert_eq!(leaves, self.sums.len(), "a leaf would have the sum of another one");
    }

    /// About how many bytes of memory this region takes.
    pub fn memory(&self) -> usize {
        size_of::<Region>() + self.sums.capacity() * size_of::<Sum>()
    }
}

/// A Merkle tree. It consists of the regions that are not empty, in order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Tree {
    /// One bit for each region, which is set if `regions` has it.
    present: u64,
    /// The regions in the order of their numbers.
    regions: Vec<Region>,
}

const _: () = assert!(1 << REGION_BITS <= u64::BITS, "each region has a bit");

impl Tree {
    /// Returns the position of a region in `regions`, and whether the region exists. The position is the number of set bits
    /// below the region's own. Each write needs it, and a binary search would be slower because of cache misses.
    fn place(&self, region: u8) -> (usize, bool) {
        let bit = 1 << region;
        ((self.present & (bit - 1)).count_ones() as usize, self.present & bit != 0)
    }

    /// The region with this number, if it is not empty.
    pub fn region(&self, region: u8) -> Option<&Region> {
        let (at, is_there) = self.place(region);
        is_there.then(|| &self.regions[at])
    }

    /// The region with this number, so that the caller can change it. If the tree has no such region yet, an
    /// empty one is added.
    pub fn region_mut(&mut self, region: u8) -> &mut Region {
        let (at, is_there) = self.place(region);
        if !is_there {
            self.regions.insert(at, Region::default());
            self.present |= 1 << region;
        }
        &mut self.regions[at]
    }

    /// The number of records in the tree.
    pub fn items(&self) -> u64 {
        self.regions.iter().map(Region::items).sum()
    }

    /// The sum of a tree node.
    pub fn sum(&self, node: TreeNode) -> Sum {
        let (first, last) = node.leaves();
        if (first, last) == (0, (1 << LEAF_BITS) - 1) {
            return self
                .regions
                .iter()
                .flat_map(|region| &region.sums)
                .fold(Sum::default(), |a, b| a.and(*b));
        }
        let of_leaf = |leaf: usize| {
            // The number of a leaf has 10 bits and that of a region has 6, so the conversions lose nothing.
            let region = (leaf / REGION_LEAVES) as u8;
            self.region(region).map_or(Sum::default(), |region| region.leaf(leaf))
        };
        (first..=last).map(of_leaf).fold(Sum::default(), Sum::and)
    }

    /// About how many bytes of memory this tree takes.
    pub fn memory(&self) -> usize {
        let regions = self.regions.iter().map(Region::memory);
        size_of::<Tree>() + regions.sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::version::record::Digest;

    fn item(number: u64) -> RecordFingerprint {
        RecordFingerprint::of(&number.to_be_bytes(), Digest([0; 16]))
    }

    fn put(tree: &mut Tree, slot: u16, before: Option<RecordFingerprint>, after: Option<RecordFingerprint>) {
        tree.region_mut(Region::of_slot(slot)).change(slot, before, after);
    }

    fn all_nodes(from: TreeNode) -> Vec<TreeNode> {
        let mut nodes = vec![from];
        nodes.extend(from.children().flat_map(all_nodes));
        nodes
    }

    proptest! {
        /// After any changes, in any order, the sums of a tree must equal the sums that are computed directly
        /// from the records.
        #[test]
        fn a_tree_is_that_of_its_records(writes in proptest::collection::vec((0..60u16, 0..5u64), 0..200)) {
            let mut map: BTreeMap<u16, u64> = BTreeMap::new();
            let mut tree = Tree::default();
            for (key, version) in writes {
                // The test uses some slots that are neighbours, and others that are far apart.
                let slot = key.wrapping_mul(if key % 2 == 0 { 1 } else { 1_093 });
                let before = map.get(&slot).map(|v| item(u64::from(slot) << 8 | v));
                let after = (version > 0).then(|| item(u64::from(slot) << 8 | version));
                match version {
                    0 => map.remove(&slot),
                    version => map.insert(slot, version),
                };
                put(&mut tree, slot, before, after);
            }
            let mut again = Tree::default();
            for (slot, version) in map.iter().rev() {
                put(&mut again, *slot, None, Some(item(u64::from(*slot) << 8 | version)));
            }
            prop_assert_eq!(tree.items(), map.len() as u64);
            for node in all_nodes(TreeNode::ROOT) {
                prop_assert_eq!(tree.sum(node), again.sum(node), "{:?}", node);
                let (first, last) = node.slots();
                let sum = map.range(first..=last).fold(Sum::default(), |sum, (slot, version)| {
                    sum.plus(item(u64::from(*slot) << 8 | version))
                });
                prop_assert_eq!(tree.sum(node), sum, "{:?}", node);
            }
            prop_assert!(tree.regions.iter().all(Region::is_sound));
        }
    }

    #[test]
    fn children_are_all_of_their_parent_and_nothing_else() {
        for node in all_nodes(TreeNode::ROOT) {
            let children: Vec<TreeNode> = node.children().collect();
            assert_eq!(children.len(), node.fan_out());
            assert!(children.iter().all(|child| TreeNode::new(child.bits, child.path) == Some(*child)));
            let (first, last) = node.slots();
            if node.is_leaf() {
                assert!(children.is_empty());
            } else {
                assert_eq!((children[0].slots().0, children[children.len() - 1].slots().1), (first, last));
                assert!(children.windows(2).all(|pair| pair[0].slots().1 + 1 == pair[1].slots().0));
            }
        }
        for (bits, path) in [(1, 0), (4, 16), (10, 1 << 10), (18, 0), (32, 0), (255, 0)] {
            assert_eq!(TreeNode::new(bits, path), None, "{bits} {path}");
        }
    }
}
