//! Compares a leaf that is too large for one list, one range of keys after the other.
//!
//! The side that asks lists its next records, and names the range of keys that the list covers. The other side compares its records in
//! that range. If it has too many that are not on the list, it stops and says where. So both sides read the leaf about once, in order,
//! and keep nothing of it.
//!
//! Invariant: the ranges follow each other without a gap, and none is empty.

use super::exchange::{ItemsCompared, LIST_MAX};
use super::forest::Listed;
use super::records::Records;
use super::tree::TreeNode;
use crate::storage::StorageError;
use crate::storage::span::Span;
use crate::types::ids::TreeId;

/// All records of this replica in a range of keys.
#[derive(Debug)]
pub struct ListedRange {
    pub span: Span,
    /// In the order of their keys.
    pub records: Vec<Listed>,
}

impl ListedRange {
    /// Lists the beginning of `rest`. The source must have only the records of `rest`.
    pub fn first(
        source: &dyn Records,
        tree_id: TreeId,
        leaf: TreeNode,
        rest: &Span,
    ) -> Result<ListedRange, StorageError> {
        let mut range = ListedRange { span: rest.clone(), records: Vec::new() };
        source.each(tree_id, leaf, &mut |record| {
            if range.records.len() == LIST_MAX {
                range.span.to = record.storage_key.clone();
                return false;
            }
            range.records.push(record.clone());
            true
        })?;
        Ok(range)
    }

    /// The part that the other replica has compared. `None` if its answer makes no sense.
    pub fn covered_by(mut self, answer: &ItemsCompared) -> Option<ListedRange> {
        if !answer.whole {
            let next =
                answer.next.as_ref().filter(|next| self.span.from < **next && **next <= self.span.to)?;
            self.records.retain(|record| record.storage_key < *next);
            self.span.to = next.clone();
        }
        Some(self)
    }
}
