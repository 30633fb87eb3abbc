//! Removes the records of whole trees without a delete for each. This waits for the compaction, so it is no job of the commit thread.
//!
//! The Merkle trees and the stamp cache still have these records afterwards. Nothing is written to a dropped keyspace
//! again. A partition copy takes no writes until it hears that its records are deleted, also after a crash, and
//! `partition_copies.rs` then makes both forget the tree.

use super::Committer;
use crate::node::host::env::CommitMode;
use crate::replica::sweep;
use crate::types::error::Cause;
use crate::types::ids::TreeId;

impl Committer {
    /// Nothing may write to the trees meanwhile. Returns false if the storage can't do this now, so that each key must be deleted.
    pub async fn drop_trees(&self, trees: &[TreeId], mode: CommitMode) -> Result<bool, Cause> {
        let spans: Vec<_> = trees.iter().copied().map(sweep::span_of).collect();
        let committer = self.clone();
        let dropped = mode.run_apart(move || {
            let dropped = committer.storage().upkeep().map_or(Ok(false), |upkeep| upkeep.drop_spans(&spans));
            spans.iter().for_each(|span| committer.dead_spans().forget(span));
            dropped
        });
        let dropped = dropped.await.ok_or_else(|| Cause::NotServing("stopping".into()))?;
        dropped.map_err(|error| Cause::Storage(error.to_string()))
    }
}
