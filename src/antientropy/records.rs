//! Reads the records of a node of a Merkle tree from storage.
//!
//! All sort keys of a partition key are in one leaf, so a leaf can have hundreds of megabytes. It is then read in ranges of
//! keys ([`Within`]). But below level 14 an exchange asks for each of its 256 buckets several times. So the keys and fingerprints
//! of such a leaf are kept in memory for a while ([`Leaves`]), without the values. The sum of the leaf shows whether they are
//! still right.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::forest::{Listed, SummaryOf};
use super::tree::{RecordFingerprint, Sum, TreeNode, buckets};
use crate::storage::span::Span;
use crate::storage::{Storage, StorageError, schema};
use crate::types::ids::TreeId;
use crate::types::time::Mono;

/// How many large leaves are kept in memory at a time.
const KEPT: usize = 2;
/// The most records that a leaf in memory may have. So many take about 20 MB. If a leaf has more, each of its
/// buckets is read from storage when it is needed.
const KEPT_RECORDS: usize = 200_000;
/// How long a leaf is kept in memory.
const KEPT_FOR: Duration = Duration::from_secs(30);

/// A source of the records of a tree.
pub trait Records {
    /// Calls `take` for each record of a tree node until `take` returns false. Damaged records are left out,
    /// so the other replica sends its own.
    fn each(
        &self,
        tree_id: TreeId,
        node: TreeNode,
        take: &mut dyn FnMut(&Listed) -> bool,
    ) -> Result<(), StorageError>;

    /// Calls `take` for each record of a leaf whose buckets will be read soon. An implementation may keep the
    /// leaf in memory for that.
    fn each_of_leaf(
        &self,
        tree_id: TreeId,
        leaf: TreeNode,
        take: &mut dyn FnMut(&Listed) -> bool,
    ) -> Result<(), StorageError> {
        self.each(tree_id, leaf, take)
    }
}

/// A source that reads the records from storage each time.
pub struct StoredRecords<'a> {
    /// The storage that has the records.
    pub storage: &'a dyn Storage,
    /// A function that returns the digest and the stamp of a stored value.
    pub summary_of: SummaryOf<'a>,
}

/// The storage keys that the records of a tree node can have.
pub fn span_of(tree_id: TreeId, node: TreeNode) -> Span {
    let (from, to) = schema::slot_range(tree_id.partition, tree_id.keyspace, node.slots());
    Span { from, to: to.expect("the tag of records is not 0xff") }
}

/// A source that has only the stored records in a range of keys.
pub struct Within<'a> {
    pub stored: StoredRecords<'a>,
    pub span: &'a Span,
}

impl Records for Within<'_> {
    fn each(
        &self,
        tree_id: TreeId,
        node: TreeNode,
        take: &mut dyn FnMut(&Listed) -> bool,
    ) -> Result<(), StorageError> {
        let span = span_of(tree_id, node).within(self.span.bounds());
        span.map_or(Ok(()), |span| self.stored.each_in(&span, node, take))
    }
}

impl Records for StoredRecords<'_> {
    fn each(
        &self,
        tree_id: TreeId,
        node: TreeNode,
        take: &mut dyn FnMut(&Listed) -> bool,
    ) -> Result<(), StorageError> {
        self.each_in(&span_of(tree_id, node), node, take)
    }
}

impl StoredRecords<'_> {
    fn each_in(
        &self,
        span: &Span,
        node: TreeNode,
        take: &mut dyn FnMut(&Listed) -> bool,
    ) -> Result<(), StorageError> {
        let (from, to) = span.bounds();
        self.storage.scan(from, to, false, &mut |key, value| {
            let summary = (self.summary_of)(key, value);
            let found = summary.map(|summary| (RecordFingerprint::of(key, summary.digest), summary.stamp));
            match found.filter(|(item, _)| node.has(*item)) {
                Some((item, stamp)) => take(&Listed { item, stamp, storage_key: key.to_vec() }),
                None => true,
            }
        })
    }
}

/// The records of some large leaves, kept in memory.
#[derive(Debug)]
pub struct Leaves {
    kept: Mutex<VecDeque<Kept>>,
    /// The most records that a leaf in memory may have.
    most: usize,
}

impl Default for Leaves {
    fn default() -> Leaves {
        Leaves::of(KEPT_RECORDS)
    }
}

#[derive(Debug, Clone)]
struct Kept {
    at: (TreeId, TreeNode),
    /// The sum of the leaf. `None` if the sum changed while the leaf was read, because the records may be
    /// mixed then.
    sum: Option<Sum>,
    since: Mono,
    /// The records of the leaf. `None` if there are too many to keep. A few writes don't change that, so the
    /// leaf is not read again for a while.
    records: Option<Arc<Vec<Listed>>>,
}

/// A source that takes records from the leaves in memory if it can, and otherwise from storage.
pub struct Remembered<'a> {
    /// The storage that has the records.
    pub stored: StoredRecords<'a>,
    /// The leaves that are in memory.
    pub leaves: &'a Leaves,
    /// A function that returns the current sum of a leaf.
    pub sum: &'a dyn Fn(TreeId, TreeNode) -> Option<Sum>,
    /// The present time, which decides how long a leaf is kept.
    pub now: Mono,
    /// Whether the source may use a leaf in memory that has changed since it was read. That is enough to find
    /// the key of a record, if the record itself is then read from storage.
    pub old_will_do: bool,
}

impl Remembered<'_> {
    fn leaf(&self, tree_id: TreeId, leaf: TreeNode) -> Result<Option<Arc<Vec<Listed>>>, StorageError> {
        let at = (tree_id, leaf);
        let sum = (self.sum)(tree_id, leaf);
        let is_good = |kept: &Kept| {
            kept.at == at
                && self.now < kept.since + KEPT_FOR
                && (self.old_will_do || kept.records.is_none() || (sum.is_some() && kept.sum == sum))
        };
        if let Some(kept) = self.leaves.kept.lock().iter().find(|kept| is_good(kept)) {
            return Ok(kept.records.clone());
        }
        let mut records = Vec::new();
        self.stored.each(tree_id, leaf, &mut |record| {
            records.push(record.clone());
            records.len() <= self.leaves.most
        })?;
        let records = (records.len() <= self.leaves.most).then(|| Arc::new(records));
        let sum = sum.filter(|before| (self.sum)(tree_id, leaf) == Some(*before));
        let mut all = self.leaves.kept.lock();
        all.retain(|kept| kept.at != at && self.now < kept.since + KEPT_FOR);
        all.truncate(KEPT - 1);
        all.push_front(Kept { at, sum, since: self.now, records: records.clone() });
        Ok(records)
    }
}

impl Leaves {
    /// Makes an empty list of leaves. A leaf is kept only if it has at most `most` records.
    fn of(most: usize) -> Leaves {
        Leaves { kept: Mutex::default(), most }
    }
}

impl Records for Remembered<'_> {
    fn each(
        &self,
        tree_id: TreeId,
        node: TreeNode,
        take: &mut dyn FnMut(&Listed) -> bool,
    ) -> Result<(), StorageError> {
        let kept = node.leaf_above().map(|leaf| self.leaf(tree_id, leaf)).transpose()?.flatten();
        let Some(records) = kept else { return self.stored.each(tree_id, node, take) };
        let _ = records.iter().filter(|record| node.has(record.item)).all(take);
        Ok(())
    }

    fn each_of_leaf(
        &self,
        tree_id: TreeId,
        leaf: TreeNode,
        take: &mut dyn FnMut(&Listed) -> bool,
    ) -> Result<(), StorageError> {
        let Some(records) = self.leaf(tree_id, leaf)? else { return self.stored.each(tree_id, leaf, take) };
        let _ = records.iter().all(take);
        Ok(())
    }
}

/// The records of a tree node; `None` if there are more than `most`.
pub fn list(
    records: &dyn Records,
    tree_id: TreeId,
    node: TreeNode,
    most: usize,
) -> Result<Option<Vec<Listed>>, StorageError> {
    let mut listed = Vec::new();
    records.each(tree_id, node, &mut |record| {
        listed.push(record.clone());
        listed.len() <= most
    })?;
    Ok((listed.len() <= most).then_some(listed))
}

/// The sums of the buckets below a leaf.
pub fn leaf_children(
    records: &dyn Records,
    tree_id: TreeId,
    leaf: TreeNode,
) -> Result<Vec<Sum>, StorageError> {
    let mut items = Vec::new();
    records.each_of_leaf(tree_id, leaf, &mut |record| {
        items.push(record.item);
        true
    })?;
    Ok(buckets(leaf, items.into_iter()))
}

#[cfg(test)]
#[path = "records_tests.rs"]
mod tests;
