//! Warns operators of plans that can be carried out, but with which the cluster survives fewer failures or is filled unevenly.

use std::collections::BTreeSet;

use crate::ring::layout::ClusterMap;
use crate::ring::transition::quorum::Quorum;
use crate::types::ids::{KeyspaceId, NodeId};
use crate::types::limits::REPLICAS_PER_NODE_MIN;
use crate::types::policy::Keyspace;

/// The replicas of a key in most keyspaces.
const USUAL_N: usize = 3;

impl ClusterMap {
    /// Warns if a zone goes away, so that replicas of a key must share a zone that had zones of their own in this
    /// map.
    pub fn zone_warning(&self, next: &ClusterMap) -> Option<String> {
        let change = next.plans.change.as_ref()?;
        let zones = |map: &ClusterMap, stays: &dyn Fn(&NodeId) -> bool| {
            let members = map.layout.members.iter().filter(|member| stays(&member.id));
            members.map(|member| member.zone.clone()).collect::<BTreeSet<String>>().len()
        };
        let before = zones(self, &|_| true);
        let left = zones(next, &|node| !change.leaving.contains_key(node));
        let replicas = |keyspace: &Keyspace| {
            let quorum = change.quorums.get(&keyspace.id);
            usize::from(quorum.map_or(keyspace.n, |quorum| quorum.n))
        };
        // An internal keyspace may have more replicas than any that is left of those it was sized for.
        let of_users = next.keyspaces.iter().filter(|keyspace| !keyspace.is_internal());
        let worse = of_users.filter(|keyspace| (left + 1..=before).contains(&replicas(keyspace)));
        let most = worse.max_by_key(|keyspace| replicas(keyspace))?;
        let zones = if left == 1 { "1 zone".to_owned() } else { format!("{left} zones") };
        Some(format!(
            "{zones} would be left for the {} replicas of each key in keyspace {:?}, so a zone that fails takes several of \
             them. Add a node in another zone, or move one there with `quoral cluster zone`",
            replicas(most),
            most.name
        ))
    }

    /// Warns if the members that stay have so few partitions each that these can't be shared evenly.
    pub fn partition_warning(&self) -> Option<String> {
        let leaving = self.plans.change.as_ref().map_or(0, |change| change.leaving.len());
        let nodes = self.layout.members.len() - leaving;
        let partitions = self.partitions.count();
        let is_few = (partitions as usize) * USUAL_N < REPLICAS_PER_NODE_MIN * nodes;
        is_few.then(|| {
            format!(
                "{partitions} partitions are too few for {nodes} nodes, so some nodes get much more data than others. \
                 Only a new cluster can have more `bootstrap.partitions`"
            )
        })
    }

    /// Warns of each keyspace that gets several replicas, and for which all of them must answer a request. Then one node
    /// that is down makes requests fail.
    pub fn quorum_warnings(&self) -> Vec<String> {
        let quorums = self.plans.change.iter().flat_map(|change| &change.quorums);
        let needs_all = quorums.filter(|(_, quorum)| quorum.n > 1 && quorum.n == quorum.r.max(quorum.w));
        let warning = |(id, quorum): (&KeyspaceId, &Quorum)| {
            let keyspace = self.keyspace_by_id(*id).filter(|keyspace| !keyspace.is_kept())?;
            Some(format!(
                "in keyspace {:?} all {} replicas of a key would have to answer, so requests fail while one of them is down",
                keyspace.name, quorum.n
            ))
        };
        needs_all.filter_map(warning).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::release::ReleaseLevel;
    use crate::ring::samples::map;
    use crate::ring::transition::plans::{Departure, StagedChange};
    use crate::ring::transition::staging::ClusterEdit;

    #[test]
    fn a_plan_warns_when_replicas_lose_their_zones() {
        let warning = |map: &ClusterMap, node: u64| {
            let leave = ClusterEdit::Stage(StagedChange::Leave(NodeId(node), Departure::IsBanned));
            let staged = map.edited(&leave, None).expect("possible").expect("it is new");
            assert_eq!(staged.zone_warning(&staged), None, "no change");
            staged.zone_warning(&staged.preview().expect("possible"))
        };
        let mut map = map(4);
        assert_eq!(warning(&map, 4), None, "three zones are enough for three replicas");
        map.layout.members[3].zone = "z3".into();
        let found = warning(&map, 2).expect("a warning");
        assert!(found.starts_with("2 zones would be left for the 3 replicas"), "{found}");
        map.level = ReleaseLevel::NEWEST;
        let with_ledger = map.with_ledger().expect("possible").expect("it is new");
        assert_eq!(warning(&with_ledger, 2), Some(found), "it names a keyspace that operators know");
    }

    #[test]
    fn sixteen_partitions_are_too_few_for_seven_nodes() {
        assert_eq!([6, 7].map(|nodes| map(nodes).partition_warning().is_some()), [false, true]);
    }

    #[test]
    fn a_plan_warns_when_every_replica_must_answer() {
        let warnings = |n, r, w| {
            let stage = ClusterEdit::Stage(StagedChange::Replicas(KeyspaceId(1), Quorum { n, r, w }));
            let staged = map(5).edited(&stage, None).expect("possible").expect("it is new");
            staged.preview().expect("possible").quorum_warnings().len()
        };
        assert_eq!(
            [warnings(2, 2, 2), warnings(5, 1, 5), warnings(5, 3, 3), warnings(1, 1, 1)],
            [1, 1, 0, 0]
        );
    }
}
