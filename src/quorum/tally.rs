//! Counts the answers to one request, and says whether its quorum is met.
//!
//! A tally can count for several sets of replicas at once. While ownership of a partition changes, a request
//! needs a quorum of the old owners and one of the new owners. A node in both sets counts for both (as in
//! etcd's `quorum` package). At all other times there is one set.
//!
//! Invariants:
//! 1. A node counts at most once in each set, either as an acknowledgement or as a failure.
//! 2. The verdict is `Met` if each set has as many acknowledgements as it needs, and `Impossible` if some set
//!    can't get them any more.

use smallvec::{SmallVec, smallvec};

use crate::types::ids::{NodeId, Nodes};

/// Whether a request has enough acknowledgements, or can still get them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The request needs more acknowledgements, and enough can still come.
    Pending,
    /// Each set of replicas has given enough acknowledgements.
    Met,
    /// In some set of replicas so many have failed that there can't be enough acknowledgements any more.
    Impossible,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Set {
    members: Nodes,
    needed: usize,
}

impl Set {
    fn new(members: Nodes, needed: u8) -> Set {
        assert!(usize::from(needed) <= members.len(), "a quorum larger than its set");
        assert!(needed > 0, "a request would succeed although no replica has acknowledged it");
        assert!(are_distinct(members.iter().copied()), "one acknowledgement would count twice");
        Set { members, needed: needed.into() }
    }
}

/// Whether no node occurs twice.
pub fn are_distinct(nodes: impl Iterator<Item = NodeId>) -> bool {
    let mut sorted: Nodes = nodes.collect();
    sorted.sort_unstable();
    sorted.windows(2).all(|pair| pair[0] != pair[1])
}

/// The acknowledgements and failures of one request.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Tally {
    sets: SmallVec<[Set; 1]>,
    acks: Nodes,
    failures: Nodes,
}

impl Tally {
    /// Makes a tally for one set of replicas. It needs acknowledgements from `needed` of the `members`.
    pub fn new(members: impl IntoIterator<Item = NodeId>, needed: u8) -> Tally {
        Tally {
            sets: smallvec![Set::new(members.into_iter().collect(), needed)],
            acks: Nodes::new(),
            failures: Nodes::new(),
        }
    }

    /// Adds another set of replicas. The request then also needs acknowledgements from `needed` of these
    /// `members`.
    pub fn and(mut self, members: impl IntoIterator<Item = NodeId>, needed: u8) -> Tally {
        self.sets.push(Set::new(members.into_iter().collect(), needed));
        self
    }

    /// Counts an acknowledgement. The acknowledgement replaces an earlier failure of the same node.
    pub fn ack(&mut self, node: NodeId) {
        self.failures.retain(|n| *n != node);
        if !self.acks.contains(&node) {
            self.acks.push(node);
        }
    }

    /// Counts the failure of a node, unless this node has acknowledged the request.
    pub fn fail(&mut self, node: NodeId) {
        if !self.acks.contains(&node) && !self.failures.contains(&node) {
            self.failures.push(node);
        }
    }

    /// The same tally if only these nodes had acknowledged, and all others that have answered had failed.
    pub fn with_acks_of(&self, nodes: &[NodeId]) -> Tally {
        let answered = self.acks.iter().chain(&self.failures).copied();
        let (acks, failures) = answered.partition(|node| nodes.contains(node));
        Tally { sets: self.sets.clone(), acks, failures }
    }

    /// The number of nodes that have acknowledged the request.
    pub fn acks(&self) -> usize {
        self.acks.len()
    }

    /// Whether `node` has acknowledged or failed.
    pub fn has_answered(&self, node: NodeId) -> bool {
        self.acks.contains(&node) || self.failures.contains(&node)
    }

    /// Whether `node` has acknowledged.
    pub fn has_acked(&self, node: NodeId) -> bool {
        self.acks.contains(&node)
    }

    /// The state of the quorum now.
    pub fn verdict(&self) -> Verdict {
        let mut met = true;
        for set in &self.sets {
            let acks = set.members.iter().filter(|n| self.acks.contains(n)).count();
            let failures = set.members.iter().filter(|n| self.failures.contains(n)).count();
            if set.members.len() - failures < set.needed {
                return Verdict::Impossible;
            }
            met &= acks >= set.needed;
        }
        if met { Verdict::Met } else { Verdict::Pending }
    }

    /// Panics if a node was counted more than once in a set.
    pub fn check_invariants(&self) {
        for node in &self.acks {
            assert!(!self.failures.contains(node), "{node} counts twice");
            assert_eq!(self.acks.iter().filter(|n| *n == node).count(), 1, "{node} counts twice");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().map(|id| NodeId(*id)).collect()
    }

    /// Tries every combination of answers of three nodes, for each size of quorum.
    #[test]
    fn the_verdict_follows_the_numbers_of_acknowledgements_and_failures() {
        for needed in 1..=3u8 {
            for ways in 0..27u32 {
                let mut tally = Tally::new(nodes(&[1, 2, 3]), needed);
                let mut acks = 0;
                let mut failures = 0;
                for i in 0..3u32 {
                    let node = NodeId(u64::from(i) + 1);
                    match ways / 3u32.pow(i) % 3 {
                        1 => {
                            tally.ack(node);
                            acks += 1;
                        }
                        2 => {
                            tally.fail(node);
                            failures += 1;
                        }
                        _ => {}
                    }
                    tally.check_invariants();
                }
                let expected = if acks >= needed {
                    Verdict::Met
                } else if 3 - failures < needed {
                    Verdict::Impossible
                } else {
                    Verdict::Pending
                };
                assert_eq!(tally.verdict(), expected, "needed {needed}, ways {ways}");
            }
        }
    }

    #[test]
    fn a_node_in_both_sets_counts_for_both() {
        let mut tally = Tally::new(nodes(&[1, 2, 3]), 2).and(nodes(&[2, 3, 4]), 2);
        tally.ack(NodeId(1));
        tally.ack(NodeId(2));
        assert_eq!(tally.verdict(), Verdict::Pending, "the second set has only one acknowledgement");
        tally.ack(NodeId(3));
        assert_eq!(tally.verdict(), Verdict::Met);
    }

    #[test]
    fn repeated_answers_count_once() {
        let mut tally = Tally::new(nodes(&[1, 2, 3]), 2);
        tally.ack(NodeId(1));
        tally.ack(NodeId(1));
        tally.fail(NodeId(1));
        tally.ack(NodeId(9));
        assert_eq!(tally.verdict(), Verdict::Pending);
    }
}
