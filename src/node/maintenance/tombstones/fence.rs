//! The fence before the tombstones of `cas` keyspaces are purged: rule 8 of `src/quorum/cas/mod.rs`.
//!
//! A fence ends the rounds of all keys, so many batches share one. It must begin after all voters have stored the tombstone. A voter that
//! agrees has held it for longer than a message lives. So each fence will do that is younger than that when all voters have agreed.

use std::collections::BTreeSet;

use tokio::sync::Mutex;

use super::parts::ReaperParts;
use crate::types::ids::NodeId;
use crate::types::time::Mono;
use crate::version::cas::version::BallotNumber;

#[derive(Default)]
struct Fence {
    began: Mono,
    /// The low-water marks of these nodes are at least `mark`.
    nodes: BTreeSet<NodeId>,
    mark: BallotNumber,
}

#[derive(Default)]
pub(super) struct SharedFence(Mutex<Fence>);

impl SharedFence {
    /// Call this when all `voters` have agreed to tombstones with ballots up to `greatest`. Fails with a voter that has not answered.
    pub async fn secure(
        &self,
        parts: &ReaperParts,
        voters: &BTreeSet<NodeId>,
        greatest: BallotNumber,
    ) -> Result<(), NodeId> {
        let mut fence = self.0.lock().await;
        let now = parts.clock.mono();
        if fence.began + parts.times.message_age <= now || !voters.is_subset(&fence.nodes) {
            let (nodes, mark) = parts.consensus.fence_and_mark().await;
            *fence = Fence { began: now, nodes, mark };
        }
        let mut reached = &fence.nodes & voters;
        // The fence can be below a tombstone that has come from former owners.
        if fence.mark < greatest {
            reached =
                parts.consensus.raise_marks(&Vec::from_iter(reached), greatest).await.into_keys().collect();
        }
        voters.difference(&reached).next().map_or(Ok(()), |node| Err(*node))
    }
}
