//! Reads the records of a node of a Merkle tree from storage.
//!
//! All sort keys of a partition key are in one leaf, so a leaf can have hundreds of megabytes. It is then read in ranges of
//! keys ([`Within`]).

use super::forest::{Listed, SummaryOf};
use super::tree::{RecordFingerprint, TreeNode};
use crate::storage::span::Span;
use crate::storage::{Storage, StorageError, schema};
use crate::types::ids::TreeId;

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
        span.map_or(Ok(()), |span| self.stored.each_in(&span, take))
    }
}

impl Records for StoredRecords<'_> {
    fn each(
        &self,
        tree_id: TreeId,
        node: TreeNode,
        take: &mut dyn FnMut(&Listed) -> bool,
    ) -> Result<(), StorageError> {
        self.each_in(&span_of(tree_id, node), take)
    }
}

impl StoredRecords<'_> {
    fn each_in(&self, span: &Span, take: &mut dyn FnMut(&Listed) -> bool) -> Result<(), StorageError> {
        let (from, to) = span.bounds();
        self.storage.scan(from, to, false, &mut |key, value| {
            let Some(summary) = (self.summary_of)(key, value) else { return true };
            let item = RecordFingerprint::of(key, summary.digest);
            take(&Listed { item, stamp: summary.stamp, storage_key: key.to_vec() })
        })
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
