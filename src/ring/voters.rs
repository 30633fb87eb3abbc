//! Chooses the members that vote on cluster maps.
//!
//! Rules:
//! 1. At most [`VOTERS_MAX`] members vote, and they are spread over the zones.
//! 2. With three zones or more, no zone has half of the voters. Otherwise the loss of that zone would freeze the map, although each
//!    key still has a majority.
//! 3. Present voters stay as far as these rules allow.
//!
//! The voters are chosen at the founding, and at the end of each change of the nodes. A cluster of an older release chooses them when
//! it is upgraded. Each map is decided by the voters of the map before, so one map may change them all.

use std::collections::{BTreeMap, BTreeSet};

use super::layout::ClusterMap;
use super::member::Member;
use crate::types::ids::NodeId;
use crate::types::limits::VOTERS_MAX;

/// With fewer zones, one of them must have half of the voters.
const ZONES_FOR_A_SPREAD: usize = 3;

/// The zone that has half of these voters or more, and how many it has.
fn deciding_zone<'a>(voters: &[&'a Member]) -> Option<(&'a str, usize)> {
    let count = |zone: &str| voters.iter().filter(|voter| voter.zone == zone).count();
    let mut zones = voters.iter().map(|voter| (&*voter.zone, count(&voter.zone)));
    zones.find(|(_, count)| 2 * count >= voters.len())
}

/// The voters among these members.
pub fn choose_voters(members: &[Member], present: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let mut zones: BTreeMap<&str, Vec<&Member>> = BTreeMap::new();
    for member in members {
        zones.entry(&member.zone).or_default().push(member);
    }
    for members in zones.values_mut() {
        members.sort_by_key(|member| (!present.contains(&member.id), member.id));
    }
    let ranks = 0..zones.values().map(Vec::len).max().unwrap_or(0);
    let in_turn = ranks.flat_map(|rank| zones.values().filter_map(move |members| members.get(rank)));
    let mut voters: Vec<&Member> = in_turn.copied().take(VOTERS_MAX).collect();
    let must_spread = zones.len() >= ZONES_FOR_A_SPREAD;
    while must_spread && deciding_zone(&voters).is_some() {
        voters.pop();
    }
    voters.into_iter().map(|voter| voter.id).collect()
}

impl ClusterMap {
    /// The members that should vote, if they are not those that do. They must all be up, so that the choice can't freeze the map.
    /// `None` while the nodes change, because the change chooses them.
    pub fn due_voters(&self, is_up: impl Fn(NodeId) -> bool) -> Option<BTreeSet<NodeId>> {
        let present = self.voters().collect();
        let chosen = choose_voters(&self.layout.members, &present);
        let may_choose = self.plans.change.is_none();
        (may_choose && chosen != present && chosen.iter().copied().all(is_up)).then_some(chosen)
    }

    pub fn set_voters(&mut self, voters: &BTreeSet<NodeId>) {
        let members = self.layout.members.iter().map(|member| member.id);
        self.plans.voteless = members.filter(|id| !voters.contains(id)).collect();
    }

    /// The next map, which has the [`ClusterMap::due_voters`].
    pub fn with_due_voters(&self, is_up: impl Fn(NodeId) -> bool) -> Option<ClusterMap> {
        let voters = self.due_voters(is_up)?;
        let mut next = self.next_version().ok()?;
        next.set_voters(&voters);
        Some(next)
    }

    /// Warns while rule 2 does not hold yet.
    pub fn voter_warning(&self) -> Option<String> {
        let members = &self.layout.members;
        let zones: BTreeSet<&str> = members.iter().map(|member| &*member.zone).collect();
        if zones.len() < ZONES_FOR_A_SPREAD || self.plans.change.is_some() {
            return None;
        }
        let voters: Vec<&Member> = self.voters().filter_map(|id| self.member(id)).collect();
        let (zone, count) = deciding_zone(&voters)?;
        Some(format!(
            "zone {zone} has {count} of the {} voters, so its loss would freeze the cluster map. The cluster chooses other voters \
             when all nodes are up and its upgrade has ended",
            voters.len()
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::samples;

    /// The zones have these numbers of nodes, and all nodes vote.
    fn map(sizes: &[usize]) -> ClusterMap {
        let zones = sizes.iter().enumerate().flat_map(|(zone, size)| std::iter::repeat_n(zone, *size));
        let mut map = samples::map(sizes.iter().sum::<usize>() as u64);
        for (member, zone) in map.layout.members.iter_mut().zip(zones) {
            member.zone = format!("z{zone}");
        }
        map
    }

    #[test]
    fn the_voters_outlast_any_one_of_three_zones_or_more() {
        for code in 0..6 * 6 * 6 * 3 {
            let sizes = [1 + code % 6, 1 + code / 6 % 6, 1 + code / 36 % 6, code / 216];
            let mut map = map(&sizes);
            if let Some(voters) = map.due_voters(|_| true) {
                map.set_voters(&voters);
            }
            let voters: Vec<&Member> = map.voters().filter_map(|id| map.member(id)).collect();
            assert!((3..=VOTERS_MAX).contains(&voters.len()), "{sizes:?}");
            for lost in &map.layout.members {
                let left = voters.iter().filter(|voter| voter.zone != lost.zone).count();
                assert!(left > voters.len() / 2, "{sizes:?} without {}", lost.zone);
            }
            assert_eq!((map.due_voters(|_| true), map.voter_warning()), (None, None), "{sizes:?}");
        }
    }

    #[test]
    fn all_vote_if_no_choice_would_help() {
        for sizes in [&[3][..], &[3, 1], &[2, 2, 1], &[3, 3, 3]] {
            assert_eq!(
                (map(sizes).due_voters(|_| true), map(sizes).voter_warning()),
                (None, None),
                "{sizes:?}"
            );
        }
    }

    #[test]
    fn an_older_cluster_warns_until_the_new_voters_are_up() {
        let map = map(&[2, 1, 1]);
        assert!(map.voter_warning().is_some_and(|text| text.starts_with("zone z0 has 2 of the 4 voters")));
        assert_eq!(map.with_due_voters(|node| node != NodeId(3)), None);
        let next = map.with_due_voters(|node| node != NodeId(2)).expect("n2 gets no vote");
        assert_eq!((map.check_next(&next), next.voters().count()), (Ok(()), 3));
    }
}
