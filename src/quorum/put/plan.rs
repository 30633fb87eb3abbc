//! What a put needs to know when it begins: its home replicas, and how many of them must acknowledge it.

use std::time::Duration;

use smallvec::SmallVec;

use crate::quorum::tally::Tally;
use crate::types::ids::{LayoutVersion, NodeId, Nodes};
use crate::types::time::Mono;

/// Home replicas, each with whether it can be reached.
pub type Homes = SmallVec<[(NodeId, bool); 3]>;

/// The second list of home replicas, while the owners of the partition change.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Second {
    /// The new home replicas in order of preference. The flag says whether the replica seems reachable.
    pub homes: Homes,
    /// How many acknowledgements the put needs from these replicas.
    pub w: u8,
}

/// What a put needs to know when it begins.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Plan {
    /// The node that coordinates the put. It is one of `homes`, or else the first of `fallbacks`.
    pub me: NodeId,
    /// The home replicas in order of preference. The flag says whether the replica seems reachable.
    pub homes: Homes,
    /// The reachable fallbacks, in the order in which they are used. Empty unless the put is sloppy.
    pub fallbacks: Vec<NodeId>,
    /// How long a home replica may be silent before a fallback takes its place.
    pub stand_in_after: Duration,
    /// That of the farthest home replica (`src/quorum/distance.rs`).
    pub distance: Duration,
    /// How many acknowledgements the put needs.
    pub w: u8,
    /// The new home replicas, in the joint phase of a change. `None` at all other times.
    pub second: Option<Second>,
    /// Whether a majority must consent to the stamp (`offers.rs`). The put must be strict then.
    pub makes_offers: bool,
    /// The home replicas that seem reachable, but answer nothing at present (`src/quorum/silence.rs`).
    pub silent: Nodes,
    /// The deadline: the latest time at which the client must have its answer.
    pub deadline: Mono,
    /// The version of the layout that lists these home replicas.
    pub layout_version: LayoutVersion,
}

impl Plan {
    /// Whether an `lww` put with this plan is *strict*: it needs a majority of the home replicas, and its stamp must be above that of each
    /// write that has ended. A put with a small `w` prefers to be available, and so does one with fallbacks if no majority can be
    /// reached. The only replica of a key knows all writes by itself.
    pub fn is_strict(&self) -> bool {
        let has_majority = |homes: &[(NodeId, bool)]| {
            2 * homes.iter().filter(|(_, is_reachable)| *is_reachable).count() > homes.len()
        };
        let is_alone = self.homes.len() == 1 && self.second.is_none();
        let needs_majority = self.lists().all(|(homes, w)| 2 * usize::from(w) > homes.len());
        let can_do_without_fallbacks = self.lists().all(|(homes, _)| has_majority(homes));
        self.is_home()
            && !is_alone
            && needs_majority
            && (self.fallbacks.is_empty() || can_do_without_fallbacks)
    }

    /// Whether any two of three replicas are enough for the put.
    pub(super) fn is_two_of_three(&self) -> bool {
        self.homes.len() == 3 && self.w == 2 && self.second.is_none()
    }

    fn is_home(&self) -> bool {
        self.lists().any(|(homes, _)| homes.iter().any(|(node, _)| *node == self.me))
    }

    /// Whether the node `me` can store the first copy.
    pub fn can_coordinate(&self) -> bool {
        self.is_home() || self.fallbacks.first() == Some(&self.me)
    }

    /// The lists of home replicas, each with the number of acknowledgements that it must give.
    pub(super) fn lists(&self) -> impl Iterator<Item = (&[(NodeId, bool)], u8)> {
        let second = self.second.iter().map(|second| (&second.homes[..], second.w));
        std::iter::once((&self.homes[..], self.w)).chain(second)
    }

    /// The home replicas of both lists, each once.
    pub(super) fn all_homes(&self) -> Homes {
        let mut all = self.homes.clone();
        let is_new = |node: &NodeId| self.homes.iter().all(|(home, _)| home != node);
        let second = self.second.iter().flat_map(|second| &second.homes);
        all.extend(second.filter(|(node, _)| is_new(node)).copied());
        all
    }

    /// Fallbacks count in each list, because they keep the write until its owners have it.
    pub(super) fn tally(&self) -> Tally {
        let members = |homes: &[(NodeId, bool)]| -> Nodes {
            homes.iter().map(|(node, _)| *node).chain(self.fallbacks.iter().copied()).collect()
        };
        let tally = Tally::new(members(&self.homes), self.w);
        match &self.second {
            Some(second) => tally.and(members(&second.homes), second.w),
            None => tally,
        }
    }
}
