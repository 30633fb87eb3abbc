//! Tells operators when the cluster map can't be changed, and what to do then.
//!
//! Each map needs more than half of the voters (`src/ring/decree.rs`). A voter that has lost its disk abstains until two more
//! maps are decided (`src/replica/refill.rs`), so half of the voters must never abstain at the same time.

use super::layout::ClusterMap;
use super::served::{Situation, Working};
use crate::types::ids::NodeId;

impl ClusterMap {
    /// Why no next map can be decided, with the way out. `None` if one can.
    pub fn vote_problem(&self, working: &Working) -> Option<String> {
        let voters: Vec<NodeId> = self.voters().collect();
        let needed = voters.len() / 2 + 1;
        let abstains = |node: &NodeId| working.get(node).is_some_and(|of| of.abstains);
        let abstaining: Vec<NodeId> = voters.iter().copied().filter(abstains).collect();
        let away: Vec<NodeId> = voters.iter().copied().filter(|node| !working.contains_key(node)).collect();
        let needs = format!("it needs the votes of {needed} of {} nodes", voters.len());
        if voters.len() - abstaining.len() < needed {
            return Some(format!(
                "the cluster map can't be changed any more: {needs}, and {} have lost their disks at the same time. \
                 Move the data to a new cluster with `quoral dump` and `quoral load`",
                self.names(&abstaining)
            ));
        }
        let can_vote = voters.len() - abstaining.len() - away.len();
        (can_vote < needed).then(|| {
            let start = self.names(&away);
            let warning = match !abstaining.is_empty() && voters.len() - abstaining.len() == needed {
                true => " on its data: if one more voter loses its disk, the map can never be changed again",
                false => "",
            };
            format!("the cluster map can't be changed now: {needs}, and {can_vote} can vote. Start {start}{warning}")
        })
    }

    /// Why a change whose partitions have all moved can't end, with the way out.
    pub fn settle_problem(&self, working: &Working) -> Option<String> {
        let change = self.plans.change.as_ref().filter(|_| self.moving_partitions() == 0)?;
        let (_, voters) = self.after(change);
        let away: Vec<NodeId> = voters.iter().copied().filter(|node| !working.contains_key(node)).collect();
        if 2 * away.len() >= voters.len() {
            let start = self.names(&away);
            return Some(format!(
                "the change ends when more than half of the next voters run. Start {start}"
            ));
        }
        // A node that leaves hands its last writes on to `w` owners, which is possible where puts are.
        let leaving: Vec<NodeId> =
            change.leaving.keys().copied().filter(|node| working.contains_key(node)).collect();
        let served = self.served(&Situation::of(working.clone()), None);
        let is_stuck = !change.is_aborted && served.iter().any(|of| of.unwritable > 0);
        let away: Vec<NodeId> =
            self.owning().into_iter().filter(|node| !working.contains_key(node)).collect();
        (is_stuck && !leaving.is_empty() && !away.is_empty()).then(|| {
            format!(
                "{} must hand the last writes on to the new owners. Start {}",
                self.names(&leaving),
                self.names(&away)
            )
        })
    }

    fn names(&self, nodes: &[NodeId]) -> String {
        nodes.iter().map(|node| self.name_of(*node)).collect::<Vec<_>>().join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::samples;
    use crate::ring::served::Handicaps;

    /// Each character is a node: `v` votes, `a` abstains, and `-` is away.
    fn problem(nodes: &str) -> String {
        let of = |(state, id)| {
            (state != '-').then(|| (NodeId(id), Handicaps { abstains: state == 'a', ..Handicaps::default() }))
        };
        let working = nodes.chars().zip(1..).filter_map(of).collect();
        samples::map(nodes.len() as u64).vote_problem(&working).unwrap_or_default()
    }

    #[test]
    fn a_map_needs_more_than_half_of_the_voters() {
        assert_eq!(["v", "vv-", "vva", "vvva-"].map(problem), ["", "", "", ""]);
        assert!(problem("v--").ends_with("2 of 3 nodes, and 1 can vote. Start n2, n3"), "{}", problem("v--"));
        assert!(
            problem("va-").contains("and 1 can vote. Start n3 on its data: if one more"),
            "{}",
            problem("va-")
        );
        assert!(
            problem("vvaa").contains("any more: it needs the votes of 3 of 4 nodes, and n3, n4 have lost")
        );
    }
}
