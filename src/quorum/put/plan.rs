//! What a put needs to know when it begins: its home replicas, and how many of them must acknowledge it.

use std::time::Duration;

use crate::quorum::tally::Tally;
use crate::types::ids::{LayoutVersion, NodeId};
use crate::types::time::Mono;

/// The second list of home replicas, while the owners of the partition change.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Second {
    /// The new home replicas in order of preference. The flag says whether the replica seems reachable.
    pub homes: Vec<(NodeId, bool)>,
    /// How many acknowledgements the put needs from these replicas.
    pub w: u8,
}

/// What a put needs to know when it begins.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Plan {
    /// The node that coordinates the put. It is one of `homes`, or else the first of `fallbacks`.
    pub me: NodeId,
    /// The home replicas in order of preference. The flag says whether the replica seems reachable.
    pub homes: Vec<(NodeId, bool)>,
    /// The reachable fallbacks, in the order in which they are used. Empty unless the put is sloppy.
    pub fallbacks: Vec<NodeId>,
    /// How long a home replica may be silent before a fallback takes its place, or before the put gets a new stamp
    /// without its answer.
    pub stand_in_after: Duration,
    /// How many acknowledgements the put needs.
    pub w: u8,
    /// The new home replicas, in the joint phase of a change. `None` at all other times.
    pub second: Option<Second>,
    /// Whether the coordinator has read the newest stamp of a majority. Then the stamp of the put needs no trial.
    pub has_learned_stamp: bool,
    /// The deadline: the latest time at which the client must have its answer.
    pub deadline: Mono,
    /// The version of the layout that lists these home replicas.
    pub layout_version: LayoutVersion,
}

impl Plan {
    /// Whether the coordinator of an `lww` put should first read the newest stamp of a majority. It should if the trial of
    /// the stamp could have to wait for more than a majority (`trial.rs`).
    pub fn should_learn_stamp(&self) -> bool {
        let is_old_owner = self.homes.iter().any(|(home, _)| *home == self.me);
        self.is_atomic() && (self.homes.len() > 3 || !is_old_owner)
    }

    /// Whether the put must take effect exactly once. A sloppy put, or one with a small `w`, prefers to be available.
    pub(super) fn is_atomic(&self) -> bool {
        self.fallbacks.is_empty() && 2 * usize::from(self.w) > self.homes.len()
    }

    /// Whether the node `me` can store the first copy.
    pub(super) fn can_coordinate(&self) -> bool {
        let is_home = self.lists().any(|(homes, _)| homes.iter().any(|(node, _)| *node == self.me));
        is_home || self.fallbacks.first() == Some(&self.me)
    }

    /// The lists of home replicas, each with the number of acknowledgements that it must give.
    pub(super) fn lists(&self) -> impl Iterator<Item = (&[(NodeId, bool)], u8)> {
        let second = self.second.iter().map(|second| (&second.homes[..], second.w));
        std::iter::once((&self.homes[..], self.w)).chain(second)
    }

    /// The home replicas of both lists, each once.
    pub(super) fn all_homes(&self) -> Vec<(NodeId, bool)> {
        let mut all = self.homes.clone();
        let is_new = |node: &NodeId| self.homes.iter().all(|(home, _)| home != node);
        all.extend(self.second.iter().flat_map(|second| &second.homes).filter(|(node, _)| is_new(node)));
        all
    }

    /// Fallbacks count in each list, because they keep the write until its owners have it.
    pub(super) fn tally(&self) -> Tally {
        let members = |homes: &[(NodeId, bool)]| {
            homes.iter().map(|(node, _)| *node).chain(self.fallbacks.iter().copied()).collect()
        };
        let tally = Tally::new(members(&self.homes), self.w);
        match &self.second {
            Some(second) => tally.and(members(&second.homes), second.w),
            None => tally,
        }
    }
}
