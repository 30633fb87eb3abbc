//! Raises the low-water marks of several nodes: rules 7 and 8 of `src/quorum/cas/mod.rs`.
//!
//! A mark holds for all keys of its node. The rounds that it ends begin again with a new ballot, so no client sees an error.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Consensus;
use crate::rpc::messages::cas::Fence;
use crate::types::ids::NodeId;
use crate::version::cas::version::BallotNumber;

const ANSWER_WITHIN: Duration = Duration::from_secs(5);

impl Consensus {
    /// Ends all rounds that the members have begun or heard of. Returns the members for which that has worked.
    pub async fn fence(&self) -> BTreeSet<NodeId> {
        self.fence_and_mark().await.0
    }

    /// Does the same as [`Consensus::fence`], and also returns the number that the marks of those members have reached.
    pub async fn fence_and_mark(&self) -> (BTreeSet<NodeId>, BallotNumber) {
        let members: Vec<NodeId> =
            self.maps.current().layout.members.iter().map(|member| member.id).collect();
        let seen = self.raise_marks(&members, BallotNumber::default()).await;
        let greatest = seen.values().max().copied().unwrap_or_default();
        let answered: Vec<NodeId> = seen.into_keys().collect();
        (self.raise_marks(&answered, greatest).await.into_keys().collect(), greatest)
    }

    /// Returns the nodes whose mark is at least `number` now, each with the greatest number that it has seen.
    pub async fn raise_marks(
        &self,
        nodes: &[NodeId],
        number: BallotNumber,
    ) -> BTreeMap<NodeId, BallotNumber> {
        let others = nodes.iter().filter(|node| **node != self.me);
        let asked: Vec<_> =
            others.map(|node| (*node, self.links.ask(*node, Fence(number), ANSWER_WITHIN))).collect();
        let mut seen = BTreeMap::new();
        if nodes.contains(&self.me) {
            seen.extend(self.acceptor.fence(number).await.map(|greatest| (self.me, greatest)));
        }
        for (node, answer) in asked {
            seen.extend(answer.await.map(|greatest| (node, greatest)));
        }
        seen
    }
}
