//! How many owners of a list must take part, so that no completed write is missed.
//!
//! While a keyspace gets another number of replicas, the old and the new list of owners have a quorum of their
//! own each.

use serde::{Deserialize, Serialize};

use crate::types::limits;

/// The number of replicas of a keyspace, and how many of them requests need.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Quorum {
    /// The number of replicas of each key.
    pub n: u8,
    /// How many replicas must answer a get.
    pub r: u8,
    /// How many replicas must acknowledge a put.
    pub w: u8,
}

impl Quorum {
    /// Whether the numbers fit together and are possible with this number of nodes.
    pub fn is_valid(self, nodes: usize) -> bool {
        let n = self.n;
        (1..=limits::N_MAX).contains(&n)
            && usize::from(n) <= nodes
            && (1..=n).contains(&self.r)
            && (1..=n).contains(&self.w)
    }

    /// The same number of replicas, of which gets and puts need a majority.
    #[must_use]
    pub fn usual(self) -> Quorum {
        let majority = self.n / 2 + 1;
        Quorum { n: self.n, r: majority, w: majority }
    }

    /// With how many owners a node must compare its copy, to meet every write that was completed or returned by a
    /// get: at least `min(r, w)` owners hold such a write. These owners also learn of the change, so fewer than `r` are left
    /// that could answer a get under the old map. That is why a small `r` counts even if all owners have each write.
    pub fn sources(self) -> usize {
        usize::from(self.n - self.r.min(self.w).min(self.n) + 1)
    }

    /// How many owners must hold what a get returns, if the get asks `r` of them. A node that compares its copy
    /// with [`Quorum::sources`] owners then meets one of them.
    pub fn holders(self, r: u8) -> u8 {
        r.min(self.w)
    }

    /// How many owners must be up, so that both gets and puts are possible.
    pub fn to_serve(self) -> usize {
        self.r.max(self.w).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comparison_meets_every_write_that_counts() {
        for n in 1..=7u8 {
            for (r, w) in (1..=n).flat_map(|r| (1..=n).map(move |w| (r, w))) {
                let quorum = Quorum { n, r, w };
                let holders = usize::from(quorum.holders(r));
                assert!(quorum.sources() + holders > usize::from(n), "{quorum:?}");
                assert!(quorum.sources() <= usize::from(n), "{quorum:?}: there are enough owners");
            }
        }
    }
}
