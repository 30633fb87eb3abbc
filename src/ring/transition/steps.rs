//! Finds the next step of a change that is going on.
//!
//! Any member calls [`ClusterMap::next_step`] from time to time, and proposes what it returns. All partitions that are
//! ready go along in one map. If two members propose at once, one map wins, and the other member looks again.
//!
//! After an abort, partitions that copy keep their old owners. If a keyspace was to get more replicas, partitions may have
//! them already. These partitions give them up again, by the same steps as in any other change: their oldest owners, as
//! many as before, become the next list. Nothing must be copied for that, so it can't get stuck as the change itself did.
//!
//! When all partitions are steady, a last step *settles* the change: members that leave are removed, keyspaces get
//! their new numbers, and the new members vote. It waits until more than half of the next voters are up. Otherwise
//! three nodes that join three others and never start could end with a cluster that decides nothing.

use std::collections::BTreeSet;

use super::assignment::Assignment;
use super::conditions::{Report, may_join, may_retire, must_go_back};
use super::plans::{Change, Departure};
use super::quorum::Quorum;
use super::tables::{Owners, Table};
use crate::ring::layout::ClusterMap;
use crate::ring::member::Member;
use crate::ring::voters::choose_voters;
use crate::types::error::Invalid;
use crate::types::ids::{KeyspaceId, LayoutVersion, NodeId, PartitionId};

/// What a member knows of the others.
pub trait Reports {
    /// Whether a node can be reached.
    fn is_up(&self, node: NodeId) -> bool;

    /// What a node has reported about its copies of a partition, in all these keyspaces together.
    fn report(&self, node: NodeId, partition: PartitionId, keyspaces: &[KeyspaceId]) -> Report;
}

/// What the next map changes, for people and for the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Steps {
    /// How many partitions join.
    pub joined: usize,
    /// How many partitions retire their old owners.
    pub retired: usize,
    /// How many partitions go back to copying.
    pub went_back: usize,
    /// How many partitions keep their old owners, or begin to give up replicas, because the change was aborted.
    pub aborted: usize,
    /// Whether the whole change ends.
    pub settles: bool,
}

/// More replicas than a keyspace should have.
#[derive(Clone, Copy)]
struct Surplus {
    /// How many owners a partition has that has moved before the abort.
    now: usize,
    /// How many it had before the change.
    before: usize,
}

impl ClusterMap {
    /// The next map to propose for the change that is going on. `None` if there is nothing to do now.
    pub fn next_step(&self, reports: &dyn Reports) -> Result<Option<(Steps, ClusterMap)>, Invalid> {
        let Some(change) = &self.plans.change else { return Ok(None) };
        let Owners::Tables(tables) = &self.layout.owners else { return Ok(None) };
        let is_done = |table: &Table| match self.surplus(change, table) {
            Some(surplus) => table.partitions.iter().all(|a| a.is_steady() && a.owners.len() != surplus.now),
            None => table.is_steady(),
        };
        if tables.iter().all(is_done) {
            return self.settle(change, reports);
        }
        let mut next = self.next_version()?;
        let version = next.version;
        let mut steps = Steps::default();
        let Owners::Tables(next_tables) = &mut next.layout.owners else { return Ok(None) };
        for table in next_tables {
            let keyspaces: Vec<KeyspaceId> = table.keyspaces.keys().copied().collect();
            let surplus = self.surplus(change, table);
            for (assignment, partition) in table.partitions.iter_mut().zip(0..) {
                let quorums = self.next_quorums(&keyspaces, assignment.next().len());
                let report = |node: u16| {
                    let id = self.layout.members[usize::from(node)].id;
                    let known = reports.report(id, PartitionId(partition), &keyspaces);
                    Report { is_up: reports.is_up(id), ..known }
                };
                let surplus = surplus.filter(|surplus| assignment.owners.len() == surplus.now);
                let is_aborted = change.is_aborted && surplus.is_none();
                let goes_back = is_aborted || must_go_back(assignment, &quorums, report);
                let (count, step): (&mut usize, Option<Assignment>) =
                    if let Some(surplus) = surplus.filter(|_| assignment.is_steady()) {
                        let oldest = assignment.oldest(surplus.before);
                        (&mut steps.aborted, assignment.commit(&oldest, version))
                    } else if is_aborted && !assignment.is_joint() {
                        (&mut steps.aborted, assignment.abort())
                    } else if may_join(assignment, &quorums, report) {
                        (&mut steps.joined, assignment.join(version))
                    } else if !is_aborted && may_retire(assignment, &quorums, report) {
                        (&mut steps.retired, assignment.retire(version))
                    } else if goes_back {
                        (&mut steps.went_back, assignment.back(version))
                    } else {
                        continue;
                    };
                if let Some(step) = step {
                    *assignment = step;
                    *count += 1;
                }
            }
        }
        Ok((steps != Steps::default()).then(|| (steps, self.with_layout_version(next))))
    }

    /// What the partitions of this table must give up, if the change was aborted that brought it.
    fn surplus(&self, change: &Change, table: &Table) -> Option<Surplus> {
        // All keyspaces of a table get the same number of replicas.
        let id = table.keyspaces.keys().next().filter(|_| change.is_aborted)?;
        let (before, now) = (self.keyspace_by_id(*id)?.n, change.quorums.get(id)?.n);
        (now > before).then_some(Surplus { now: now.into(), before: before.into() })
    }

    /// The quorums of these keyspaces in a list with `n` owners.
    fn next_quorums(&self, keyspaces: &[KeyspaceId], n: usize) -> Vec<Quorum> {
        let known = keyspaces.iter().filter_map(|id| self.keyspace_by_id(*id));
        known.map(|keyspace| self.quorum(keyspace, n)).collect()
    }

    /// The map `next`, which follows this one, with the right version of the layout: a new one if members or owners have
    /// changed.
    pub(super) fn with_layout_version(&self, mut next: ClusterMap) -> ClusterMap {
        let same = self.has_same_members(&next) && self.has_same_owners(&next);
        next.layout.version = LayoutVersion(self.layout.version.0.saturating_add(u64::from(!same)));
        next
    }

    /// The members and the voters after a change whose partitions are all steady.
    pub(in crate::ring) fn after(&self, change: &Change) -> (Vec<Member>, BTreeSet<NodeId>) {
        let owning = self.owning();
        let goes = |id: NodeId| {
            let is_unused = change.is_aborted && change.added.contains(&id);
            !owning.contains(&id) && (is_unused || change.leaving.contains_key(&id) && !change.is_aborted)
        };
        let staying: Vec<Member> =
            self.layout.members.iter().filter(|member| !goes(member.id)).cloned().collect();
        let voters = choose_voters(&staying, &self.voters().collect());
        (staying, voters)
    }

    /// Ends a change whose partitions are all steady.
    fn settle(&self, change: &Change, reports: &dyn Reports) -> Result<Option<(Steps, ClusterMap)>, Invalid> {
        let mut next = self.next_version()?;
        let (staying, voters) = self.after(change);
        let up = voters.iter().filter(|id| reports.is_up(**id)).count();
        // The nodes abort the removal of a dead node that has returned.
        let has_returned = self.plans.being_removed().is_some_and(|node| reports.is_up(node));
        if up <= voters.len() / 2 || has_returned && self.can_abort() {
            return Ok(None);
        }
        next.replace_members(staying);
        next.set_voters(&voters);
        if !change.is_aborted {
            let is_banned = |(id, how): (&NodeId, &Departure)| (*how == Departure::IsBanned).then_some(*id);
            next.banned.extend(change.leaving.iter().filter_map(is_banned));
            for keyspace in &mut next.keyspaces {
                if let Some(Quorum { n, r, w }) = change.quorums.get(&keyspace.id).copied() {
                    (keyspace.n, keyspace.r, keyspace.w) = (n, r, w);
                }
            }
        }
        next.plans.change = None;
        next.plans.forget_unknown(&next.layout.members);
        Ok(Some((Steps { settles: true, ..Steps::default() }, self.with_layout_version(next))))
    }

    /// The members that own or copy a partition.
    pub fn owning(&self) -> BTreeSet<NodeId> {
        let tables = self.layout.owners.to_tables(&self.keyspaces);
        let assignments = tables.iter().flat_map(|table| &table.partitions);
        let nodes: BTreeSet<u16> = assignments.flat_map(Assignment::nodes).collect();
        nodes.into_iter().map(|node| self.layout.members[usize::from(node)].id).collect()
    }

    /// Changes the list of members, and the indexes in the tables with it. A member that owns something must stay.
    pub(super) fn replace_members(&mut self, members: Vec<Member>) {
        let before = std::mem::replace(&mut self.layout.members, members);
        let layout = &self.layout;
        let index: Vec<Option<u16>> = before.iter().map(|member| layout.index(member.id)).collect();
        let Owners::Tables(tables) = &mut self.layout.owners else { return };
        for assignment in tables.iter_mut().flat_map(|table| &mut table.partitions) {
            let renumbered = assignment.renumbered(|node| index.get(usize::from(node)).copied().flatten());
            // Losing an owner here would lose its data, so this must never go unnoticed.
            *assignment = renumbered.expect("a member that owns a partition stays a member");
        }
    }
}
