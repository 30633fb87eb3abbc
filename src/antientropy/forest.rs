//! All Merkle trees of a node. They are updated with each write, stored by region, and partly rebuilt after a
//! crash.
//!
//! `forest_disk.rs` says what is stored, and what a crash leaves to be rebuilt: whole regions, or single leaves.
//!
//! A job holds the forest's lock from a write until it has told the forest. A region is rebuilt in steps, which read
//! without that lock while writes continue. A write to a key that the rebuild has passed changes the sums at once. A write to a later
//! key is counted when the rebuild gets there: if a step is reading, the write's digest replaces what the step has found.
//!
//! Invariants:
//! 1. If a region is not being rebuilt, its sums are those of exactly the stored records, and of the versions that its debts name
//!    (`debts.rs`). Each of these is older than the stored version of its key. So equal sums still mean equal records, unless that
//!    version was purged meanwhile, which needs all replicas to have had it.
//! 2. A stored region has the sums after its last write and no debts, or a base that the log continues, or says that it is in doubt.
//! 3. If any region of a tree is being rebuilt, no sums of that tree are given to anybody.
//!
//! Caveat: if several debts of one leaf are open at a crash, the number of records in its region may stay too high by all but one of them.
//!
//! The forest does not know what a record is: its caller says what the digest of a stored value is.

#[path = "forest_disk.rs"]
pub mod disk;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use super::change_log::{Change, Rows};
use super::debts::{Debt, Debts, Payment, Replaced};
use super::rebuild::RebuildStep;
use super::region_set::RegionSet;
use super::tree::{REGION_BITS, RecordFingerprint, Region, Salt, Sum, Tree, TreeNode};
use crate::storage::span::Span;
use crate::storage::upkeep::LostRange;
use crate::storage::{Batch, Storage, StorageError, schema};
use crate::types::hash;
use crate::types::ids::{KeyspaceId, TreeId};
use crate::types::time::Mono;
use crate::version::fingerprint::HashedChange;
use crate::version::hlc::Stamp;
use crate::version::record::Summary;

/// A function that returns the digest and the stamp of a stored value; `None` if it is damaged.
pub type SummaryOf<'a> = &'a dyn Fn(&[u8], &[u8]) -> Option<Summary>;

/// A region whose sums are right in memory, and will be stored.
#[derive(Debug, Clone, Copy)]
struct Unstored {
    /// When it was first changed after it was stored.
    since: Mono,
    /// The log has none of these changes before this position.
    position: u64,
    tree_id: TreeId,
    number: u8,
}

/// The progress of the rebuild of a region, or of one of its leaves.
#[derive(Debug, Clone)]
struct Rebuild {
    at: (TreeId, u8),
    leaf: Option<TreeNode>,
    /// The sums of the records that are counted.
    found: Region,
    /// The rebuild has already counted all records before this key.
    next: Vec<u8>,
    end: Option<Vec<u8>>,
    /// The fingerprints of the later keys that were written since the last step began; `None` for a deleted key.
    written: BTreeMap<Vec<u8>, Option<RecordFingerprint>>,
}

/// Numbers about the trees of a node, for metrics and `status`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Health {
    /// The number of trees.
    pub trees: usize,
    /// The number of records in all trees together.
    pub items: u64,
    /// About how many bytes of memory the trees take.
    pub memory: usize,
    /// The number of regions that must be rebuilt.
    pub in_rebuild: usize,
    /// Whether all of them wait for lost ranges to be healed.
    pub is_stalled: bool,
    /// The number of regions that have changed since their sums were stored.
    pub in_doubt: usize,
    /// Whether the log of their changes is too long. Only the job that stores the regions sets this.
    pub is_log_behind: bool,
}

/// A record in a list that is compared with another replica's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// The fingerprint of the record.
    pub item: RecordFingerprint,
    /// The greatest stamp of the record's versions.
    pub stamp: Stamp,
    /// The storage key of the record.
    pub storage_key: Vec<u8>,
}

impl Listed {
    /// The short fingerprint of the record's storage key, without its versions.
    pub fn key_fingerprint(&self, salt: Salt) -> u64 {
        key_fingerprint(&self.storage_key, salt)
    }
}

/// The short fingerprint of a storage key, as it is sent to other nodes.
pub fn key_fingerprint(storage_key: &[u8], salt: Salt) -> u64 {
    salt.mix(u64::from_be_bytes(hash::of(storage_key)))
}

/// All Merkle trees of a node.
#[derive(Debug, Default)]
pub struct Forest {
    trees: BTreeMap<TreeId, Tree>,
    /// The regions that are stored as "in doubt", or with a base, until their sums are next stored.
    in_doubt: RegionSet,
    /// Those of them that may be stored with a base, so that their changes must be logged.
    logged: RegionSet,
    /// The positions of the entries of the log.
    log: Range<u64>,
    /// The payments of debts that are not logged yet.
    payments: Rows,
    /// The regions in doubt whose sums are correct in memory, in the order of their first write since the
    /// sums were stored. Their sums will be stored later.
    to_store: VecDeque<Unstored>,
    /// The regions in doubt whose sums are not known, for example after a crash. They must be rebuilt from
    /// their records.
    in_rebuild: BTreeSet<(TreeId, u8)>,
    /// Those of them in which only some leaves are not known, because they had debts at a crash. Such a region gets no new debts.
    owed_leaves: BTreeMap<(TreeId, u8), BTreeSet<TreeNode>>,
    /// The regions whose rebuild has left out a damaged record since the start of the node.
    with_damage: BTreeSet<(TreeId, u8)>,
    rebuild: Option<Rebuild>,
    is_stalled: bool,
    debts: Debts,
}

fn split(storage_key: &[u8]) -> Option<(TreeId, u16)> {
    let (partition, keyspace, slot) = schema::split_slot(storage_key)?;
    Some((TreeId { partition, keyspace }, slot))
}

/// Whether a region has keys in the span.
fn touches((tree_id, number): (TreeId, u8), span: &Span) -> bool {
    let (from, end) = schema::slot_range(tree_id.partition, tree_id.keyspace, Region::slots(number));
    from < span.to && end.is_none_or(|end| span.from < end)
}

impl Forest {
    fn region_mut(&mut self, tree_id: TreeId, number: u8) -> &mut Region {
        self.trees.entry(tree_id).or_default().region_mut(number)
    }

    /// Updates the sums after a record was written. What [`Forest::before_writes`] or [`Forest::before_write`] has asked for must
    /// have been written with it.
    pub fn written(&mut self, now: Mono, storage_key: &[u8], change: HashedChange) {
        let Some((tree_id, slot)) = split(storage_key) else { return };
        self.store_later(now, tree_id, Region::of_slot(slot));
        self.count(
            tree_id,
            slot,
            storage_key,
            change.before,
            change.after.map(|(_, fingerprint)| fingerprint),
        );
    }

    /// Changes the sums of a region, and those that its rebuild has found so far.
    fn count(
        &mut self,
        tree_id: TreeId,
        slot: u16,
        storage_key: &[u8],
        before: Option<RecordFingerprint>,
        after: Option<RecordFingerprint>,
    ) {
        let number = Region::of_slot(slot);
        self.region_mut(tree_id, number).change(slot, before, after);
        if let Some(rebuild) = &mut self.rebuild
            && rebuild.at == (tree_id, number)
            && rebuild.leaf.is_none_or(|leaf| leaf == TreeNode::leaf_of(slot))
        {
            if storage_key < rebuild.next.as_slice() {
                rebuild.found.change(slot, before, after);
            } else {
                rebuild.written.insert(storage_key.to_vec(), after);
            }
        }
    }

    fn store_later(&mut self, now: Mono, tree_id: TreeId, number: u8) {
        if self.in_doubt.insert(tree_id, number) {
            self.to_store.push_back(Unstored { since: now, position: self.log.end, tree_id, number });
        }
        self.check_invariants();
    }

    pub fn debts(&self) -> &Debts {
        &self.debts
    }

    /// Whether a write of this key may leave a debt. A region that has damage, or is rebuilt and may have some, can lack the version that the
    /// debt would name.
    pub fn may_owe(&self, storage_key: &[u8]) -> bool {
        let Some((tree_id, slot)) = split(storage_key) else { return false };
        let region = (tree_id, Region::of_slot(slot));
        self.debts.has_room(tree_id)
            && !self.with_damage.contains(&region)
            && !self.in_rebuild.contains(&region)
    }

    /// Notes the debt of a write that [`Forest::written`] has just heard of as if its key were new. The caller must hold the
    /// forest's lock across both calls.
    pub fn owe(&mut self, now: Mono, debt: Debt) {
        let Some((tree_id, slot)) = split(&debt.storage_key) else { return };
        if self.is_counted(tree_id, Region::of_slot(slot), &debt.storage_key) {
            self.debts.add(now, tree_id, debt);
        }
    }

    /// Subtracts the replaced versions, as far as their debts are still open. A region with debts is not stored with its sums.
    pub fn pay(&mut self, now: Mono, tree_id: TreeId, payments: &[Payment]) {
        for Payment { debt, replaced } in self.debts.close(now, tree_id, payments) {
            let slot = debt.slot();
            let number = Region::of_slot(slot);
            self.store_later(now, tree_id, number);
            let before = match *replaced {
                Replaced::Nothing => None,
                Replaced::Record(fingerprint) => Some(fingerprint),
                Replaced::Unreadable => {
                    self.doubt(tree_id, number);
                    continue;
                }
            };
            let is_logged = self.logged.contains(tree_id, number);
            if before.is_some() {
                self.count(tree_id, slot, &debt.storage_key, before, None);
                if is_logged {
                    self.payments.push(tree_id, slot, Change::of(before, None));
                }
            }
            if is_logged {
                self.payments.push(tree_id, slot, Change::Paid);
            }
        }
    }

    /// Notes that a record was replaced whose old digest is not known. So the sums of its region can't be
    /// updated, and the region must be rebuilt.
    pub fn written_over_damage(&mut self, storage_key: &[u8]) {
        let Some((tree_id, slot)) = split(storage_key) else { return };
        self.doubt(tree_id, Region::of_slot(slot));
    }

    /// The regions that may count records of the span.
    fn regions_in(&self, span: &Span) -> Vec<(TreeId, u8)> {
        let trees = self.trees.keys().filter(|tree_id| {
            let prefix = schema::range_prefix(tree_id.partition, tree_id.keyspace);
            span.contains(&prefix) || span.from.starts_with(&prefix)
        });
        let regions = trees.flat_map(|tree_id| (0..1 << REGION_BITS).map(|number| (*tree_id, number)));
        regions.filter(|region| touches(*region, span)).collect()
    }

    /// The writes that mark the regions of a lost range as "in doubt". They must come before the loss ends.
    pub fn before_loss(&self, span: &Span) -> Batch {
        let regions = self.regions_in(span).into_iter();
        Batch { writes: regions.filter_map(|(tree_id, number)| self.mark(tree_id, number)).collect() }
    }

    /// Notes that the batch of [`Forest::before_loss`] was written. The regions are rebuilt when the loss has ended.
    pub fn lost(&mut self, span: &Span) {
        self.rebuild.take_if(|rebuild| touches(rebuild.at, span));
        for (tree_id, number) in self.regions_in(span) {
            self.in_doubt.insert(tree_id, number);
            self.in_rebuild.insert((tree_id, number));
            self.owed_leaves.remove(&(tree_id, number));
        }
        self.to_store.retain(|unstored| !self.in_rebuild.contains(&(unstored.tree_id, unstored.number)));
        self.check_invariants();
    }

    fn doubt(&mut self, tree_id: TreeId, number: u8) {
        self.in_doubt.insert(tree_id, number);
        self.to_store.retain(|unstored| (unstored.tree_id, unstored.number) != (tree_id, number));
        self.owed_leaves.remove(&(tree_id, number));
        self.in_rebuild.insert((tree_id, number));
        if self.rebuild.as_ref().is_some_and(|rebuild| rebuild.at == (tree_id, number)) {
            self.rebuild = None;
        }
        self.check_invariants();
    }

    /// Panics if a region in doubt will neither be stored nor be rebuilt. Its sums would then be wrong after
    /// the next start, and anti-entropy would find no difference in it.
    pub fn check_invariants(&self) {
        assert_eq!(
            self.in_doubt.len(),
            self.to_store.len() + self.in_rebuild.len(),
            "a region in doubt is forgotten"
        );
        let is_known = self.rebuild.as_ref().is_none_or(|rebuild| self.in_rebuild.contains(&rebuild.at));
        assert!(is_known, "the sums of a whole region are replaced by those of a part");
    }

    /// Whether the sums include this key: its region needs no rebuild, or the rebuild has passed it.
    fn is_counted(&self, tree_id: TreeId, number: u8, storage_key: &[u8]) -> bool {
        let rebuild = self.rebuild.as_ref().filter(|rebuild| rebuild.at == (tree_id, number));
        !self.in_rebuild.contains(&(tree_id, number))
            || rebuild.is_some_and(|rebuild| storage_key < rebuild.next.as_slice())
    }

    /// Continues to rebuild regions, for a caller that has the storage to itself. Reads up to `most` records.
    pub fn rebuild(
        &mut self,
        now: Mono,
        storage: &dyn Storage,
        summary_of: SummaryOf,
        most: usize,
    ) -> Result<(), StorageError> {
        let lost = storage.upkeep().map(|upkeep| upkeep.lost()).unwrap_or_default();
        let mut left = most;
        while left > 0
            && let Some(mut step) = self.begin_step(&lost)
        {
            step.read(storage, summary_of, &mut left);
            self.end_step(now, step)?;
        }
        Ok(())
    }

    /// Says what the rebuild must read next. Only one step may run at a time.
    pub fn begin_step(&mut self, lost: &[LostRange]) -> Option<RebuildStep> {
        self.rebuild = self.next_rebuild(lost);
        let rebuild = self.rebuild.as_mut()?;
        rebuild.written.clear();
        Some(RebuildStep::new(rebuild.next.clone(), rebuild.end.clone()))
    }

    /// Counts what a step has read, unless its region was given up meanwhile. After an error the region begins again.
    pub fn end_step(&mut self, now: Mono, step: RebuildStep) -> Result<(), StorageError> {
        let Some(mut rebuild) = self.rebuild.take() else { return Ok(()) };
        step.result?;
        if step.has_damage {
            self.with_damage.insert(rebuild.at);
        }
        let read = step.fingerprints.iter().filter(|(key, _)| !rebuild.written.contains_key(key));
        let written =
            rebuild.written.iter().filter(|(key, _)| step.next.as_ref().is_none_or(|next| *key < next));
        let written = written.filter_map(|(key, fingerprint)| Some((key, (*fingerprint)?)));
        for (key, fingerprint) in read.map(|(key, fingerprint)| (key, *fingerprint)).chain(written) {
            if let Some((_, slot)) = split(key) {
                rebuild.found.change(slot, None, Some(fingerprint));
            }
        }
        if let Some(next) = step.next {
            rebuild.next = next;
            self.rebuild = Some(rebuild);
        } else {
            self.end_rebuild(now, rebuild);
        }
        Ok(())
    }

    fn end_rebuild(&mut self, now: Mono, rebuild: Rebuild) {
        let (tree_id, number) = rebuild.at;
        match rebuild.leaf {
            Some(leaf) => self.region_mut(tree_id, number).correct(leaf, &rebuild.found),
            None => *self.region_mut(tree_id, number) = rebuild.found,
        }
        if let Some(leaves) = self.owed_leaves.get_mut(&rebuild.at) {
            leaves.pop_first();
            if !leaves.is_empty() {
                return;
            }
        }
        self.owed_leaves.remove(&rebuild.at);
        self.in_rebuild.remove(&rebuild.at);
        self.to_store.push_back(Unstored { since: now, position: self.log.end, tree_id, number });
    }

    /// Returns the rebuild that is going on. If there is none, begins to rebuild the next region that has no lost range.
    fn next_rebuild(&mut self, lost: &[LostRange]) -> Option<Rebuild> {
        if let Some(rebuild) = self.rebuild.take() {
            return Some(rebuild);
        }
        let next = self.in_rebuild.iter().find(|(tree_id, number)| {
            let (from, end) = schema::slot_range(tree_id.partition, tree_id.keyspace, Region::slots(*number));
            lost.iter()
                .all(|range| range.span.to <= from || end.as_ref().is_some_and(|end| *end <= range.span.from))
        });
        self.is_stalled = next.is_none() && !self.in_rebuild.is_empty();
        let (tree_id, number) = *next?;
        self.debts.cancel(tree_id, |region| region == number);
        let at = (tree_id, number);
        let leaf = self.owed_leaves.get(&at).and_then(BTreeSet::first).copied();
        let slots = leaf.map_or(Region::slots(number), TreeNode::slots);
        let (next, end) = schema::slot_range(tree_id.partition, tree_id.keyspace, slots);
        Some(Rebuild { at, leaf, found: Region::default(), next, end, written: BTreeMap::new() })
    }

    fn is_exact(&self, tree_id: TreeId, number: u8) -> bool {
        !self.with_damage.contains(&(tree_id, number)) && !self.debts.are_in(tree_id, number)
    }

    /// Removes the trees for which `is_gone` returns true. Returns a batch that deletes
    /// their stored regions.
    pub fn forget(&mut self, is_gone: impl Fn(TreeId) -> bool) -> Batch {
        let mut batch = Batch::new();
        let tree_ids: BTreeSet<TreeId> = self.trees.keys().chain(self.in_doubt.trees()).copied().collect();
        for tree_id in tree_ids.into_iter().filter(|tree_id| is_gone(*tree_id)) {
            self.trees.remove(&tree_id);
            self.debts.cancel(tree_id, |_| true);
            self.in_doubt.remove_tree(tree_id);
            self.in_rebuild.retain(|(p, _)| *p != tree_id);
            self.logged.remove_tree(tree_id);
            self.owed_leaves.retain(|(p, _), _| *p != tree_id);
            self.to_store.retain(|unstored| unstored.tree_id != tree_id);
            self.rebuild.take_if(|rebuild| rebuild.at.0 == tree_id);
            for number in 0..1 << REGION_BITS {
                batch.delete(schema::region_key(tree_id.partition, tree_id.keyspace, number));
            }
        }
        batch
    }

    /// Whether a tree is complete: no region of it has to be rebuilt.
    pub fn is_whole(&self, tree_id: TreeId) -> bool {
        self.in_rebuild.range((tree_id, 0)..=(tree_id, u8::MAX)).next().is_none()
    }

    /// The sum and the number of records of a tree; `None` while a region of it is being rebuilt.
    pub fn root(&self, tree_id: TreeId) -> Option<(Sum, u64)> {
        if !self.is_whole(tree_id) {
            return None;
        }
        Some(
            self.trees
                .get(&tree_id)
                .map_or((Sum::default(), 0), |tree| (tree.sum(TreeNode::ROOT), tree.items())),
        )
    }

    /// The sum of a tree node; `None` while a region of the tree is being rebuilt.
    pub fn sum(&self, tree_id: TreeId, node: TreeNode) -> Option<Sum> {
        self.is_whole(tree_id).then(|| self.trees.get(&tree_id).map_or(Sum::default(), |tree| tree.sum(node)))
    }

    /// The sum of the leaf that has this slot; `None` if it may leave out a stored record, or count a replaced one.
    pub fn complete_leaf(&self, tree_id: TreeId, slot: u16) -> Option<Sum> {
        if !self.is_exact(tree_id, Region::of_slot(slot)) {
            return None;
        }
        self.sum(tree_id, TreeNode::leaf_of(slot))
    }

    /// The sums of a tree node's children, in order; `None` while a region of the tree is being rebuilt.
    pub fn children(&self, tree_id: TreeId, node: TreeNode) -> Option<Vec<Sum>> {
        if !self.is_whole(tree_id) {
            return None;
        }
        let tree = self.trees.get(&tree_id);
        Some(node.children().map(|child| tree.map_or(Sum::default(), |tree| tree.sum(child))).collect())
    }

    /// A checksum of the keys and versions of all records; `None` while a region is being rebuilt or has debts.
    pub fn total(&self) -> Option<Sum> {
        let roots = self.trees.values().map(|tree| tree.sum(TreeNode::ROOT));
        (self.in_rebuild.is_empty() && self.debts.is_empty()).then(|| roots.fold(Sum::default(), Sum::and))
    }

    /// A tree, for estimates. Unlike [`Forest::root`], this does not wait for its rebuild.
    pub fn tree(&self, tree_id: TreeId) -> Option<&Tree> {
        self.trees.get(&tree_id)
    }

    /// The ids of all trees that this node has.
    pub fn tree_ids(&self) -> Vec<TreeId> {
        self.trees.keys().copied().collect()
    }

    /// The keyspaces in which some tree has records, or is being rebuilt and so may have some.
    pub fn keyspaces_in_use(&self) -> BTreeSet<KeyspaceId> {
        let filled = self.trees.iter().filter(|(_, tree)| tree.items() > 0).map(|(id, _)| id);
        filled.chain(self.in_rebuild.iter().map(|(id, _)| id)).map(|id| id.keyspace).collect()
    }

    /// Numbers about the trees, for metrics and `status`.
    pub fn health(&self) -> Health {
        Health {
            trees: self.trees.len(),
            items: self.trees.values().map(Tree::items).sum(),
            memory: self.trees.values().map(Tree::memory).sum::<usize>()
                + self.in_doubt.trees().count() * size_of::<(TreeId, u64)>() * 2
                + self.to_store.len() * size_of::<Unstored>(),
            in_rebuild: self.in_rebuild.len(),
            is_stalled: self.is_stalled,
            in_doubt: self.in_doubt.len(),
            is_log_behind: false,
        }
    }
}

#[cfg(test)]
#[path = "forest_tests.rs"]
mod tests;
