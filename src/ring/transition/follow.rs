//! Checks the parts of a cluster map that change when nodes join and leave.
//!
//! Maps come from other nodes, so nothing here relies on them being valid. Each voter also checks that a proposed map
//! follows its own by single steps. So a faulty proposer can't skip the phase in which data is copied.

use std::collections::BTreeSet;

use super::assignment::Assignment;
use super::tables::{Owners, Table};
use crate::ring::layout::{BadMap, ClusterMap};
use crate::types::ids::NodeId;
use crate::types::limits;

impl ClusterMap {
    /// Checks the tables of owners, the plans, and that each list of owners has a length that the keyspace knows.
    pub(in crate::ring) fn check_changes(&self) -> Result<(), BadMap> {
        let broken = |what: &str| Err(BadMap::Invariant(what.to_string()));
        let members = self.layout.members.len();
        let partitions = self.partitions.count() as usize;
        if !self.layout.owners.is_valid(partitions, members, self.version, &self.keyspaces) {
            return broken("owners: a table does not fit the partitions, members or keyspaces");
        }
        let is_member = |id: &NodeId| self.member(*id).is_some();
        let change = self.plans.change.clone().unwrap_or_default();
        let named = self.plans.voteless.iter().chain(&change.added).chain(change.leaving.keys());
        let named = named.chain(change.former.keys());
        if !named.into_iter().all(is_member) || self.voters().next().is_none() {
            return broken("plans: a node that is no member, or nobody votes");
        }
        if self.plans.staged.len() > limits::NODES_MAX {
            return broken("plans: too many wishes");
        }
        if !self.plans.floors.is_empty() && !self.level.brings().disk_floors {
            return broken("plans: floors of data directories are not known at this level");
        }
        let automation = &self.plans.automation;
        if !automation.requests.iter().all(|request| self.plans.staged.contains(request)) {
            return broken("plans: a request that is not staged");
        }
        for (keyspace, quorum) in &change.quorums {
            if self.keyspace_by_id(*keyspace).is_none() || !quorum.is_valid(members) {
                return broken("plans: a quorum that is impossible, or without a keyspace");
            }
        }
        let Owners::Tables(tables) = &self.layout.owners else { return Ok(()) };
        for table in tables {
            let keyspaces = table.keyspaces.keys().filter_map(|id| self.keyspace_by_id(*id));
            for keyspace in keyspaces {
                let fits = |n: usize| usize::from(self.quorum(keyspace, n).n) == n;
                let lists = |assignment: &Assignment| {
                    let next = if assignment.is_steady() { None } else { Some(assignment.next().len()) };
                    fits(assignment.owners.len()) && next.is_none_or(fits)
                };
                if !table.partitions.iter().all(lists) {
                    return broken("owners: a list whose length is not the keyspace's n");
                }
            }
        }
        Ok(())
    }

    /// Both maps' owners of the same keyspaces, for each keyspace of which only one table is looked at.
    fn tables_with<'a>(&self, next: &'a ClusterMap) -> Vec<(Table, &'a Table)> {
        let Owners::Tables(after) = &next.layout.owners else { return Vec::new() };
        let before = self.layout.owners.to_tables(&self.keyspaces);
        let mut pairs = Vec::new();
        for table in after {
            let mut seen = BTreeSet::new();
            for keyspace in table.keyspaces.keys() {
                let found = before.iter().position(|table| table.keyspaces.contains_key(keyspace));
                if let Some(at) = found.filter(|at| seen.insert(*at)) {
                    pairs.push((before[at].clone(), table));
                }
            }
        }
        pairs
    }

    /// Whether all keyspaces that both maps have keep their owners.
    pub(in crate::ring) fn has_same_owners(&self, next: &ClusterMap) -> bool {
        match (&self.layout.owners, &next.layout.owners) {
            (Owners::First(before), Owners::First(after)) => before == after,
            (Owners::Tables(_), Owners::First(_)) => false,
            (_, Owners::Tables(_)) => {
                let pairs = self.tables_with(next);
                pairs.iter().all(|(before, after)| before.partitions == after.partitions)
            }
        }
    }

    /// Whether each partition has made at most one step from this map to the next one.
    pub(in crate::ring) fn may_change_owners(&self, next: &ClusterMap) -> bool {
        if let (Owners::First(_), Owners::First(_)) = (&self.layout.owners, &next.layout.owners) {
            // In the first format, voters have never checked this.
            return true;
        }
        let index = |node: u16| next.layout.index(self.layout.members.get(usize::from(node))?.id);
        let follows = |(before, after): &(Assignment, &Assignment)| {
            before.renumbered(index).is_some_and(|before| before.may_become(after, next.version))
        };
        matches!(next.layout.owners, Owners::Tables(_))
            && self.tables_with(next).into_iter().all(|(before, after)| {
                before.partitions.into_iter().zip(&after.partitions).all(|pair| follows(&pair))
            })
    }
}
