//! When a partition may take its next step.
//!
//! Any member may propose a step as soon as its condition holds. What the member knows of the others may be out of
//! date, and that does no harm: a node that wrongly seems to be down is only not waited for, and everything else
//! that is known (which copies are complete) stays true for the epoch in which it was reported.
//!
//! Rules:
//! 1. *Join* when every node that is added has copied the data, and enough of the new owners are up to serve. If a
//!    node dies while it copies, or never starts, the old owners go on alone. This rule also
//!    prevents that a deleted key comes back: a new owner gets its copy from old owners, which thereby learn of it,
//!    and no longer agree to a purge that does not ask it.
//! 2. *Retire* when every new owner that is up is synced, and at least `w` of them are.
//! 3. *Back* when so few new owners are up that requests can't be served.
//! 4. A node that has lost its disk, and has not got the partition back, counts as down. Its refill waits for all owners,
//!    also for a dead one that this change takes out.

use super::assignment::{Assignment, Owner, Phase};
use super::quorum::Quorum;
use crate::types::ids::MapVersion;

/// What is known of a node and its copies of a partition, in all keyspaces that these owners have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Report {
    /// Whether the node can be reached.
    pub is_up: bool,
    /// Whether the node has lost its disk, and lacks the partition.
    pub is_refilled: bool,
    /// Since when the node has owned or copied the partition, if all its copies are filled (see
    /// `PartitionCopy::filled_since`).
    pub filled_since: Option<MapVersion>,
    /// The joint phase in which all its copies were synced (see `PartitionCopy::synced_in`).
    pub synced_in: Option<MapVersion>,
}

impl Report {
    fn takes_part(&self) -> bool {
        self.is_up && !self.is_refilled
    }
}

/// The new owners that are up (rule 4).
fn up(next: &[Owner], report: &impl Fn(u16) -> Report) -> Vec<Report> {
    next.iter().map(|owner| report(owner.node)).filter(Report::takes_part).collect()
}

/// Whether a partition whose nodes copy may join. `quorums` are those of its keyspaces in the new list.
pub fn may_join(assignment: &Assignment, quorums: &[Quorum], report: impl Fn(u16) -> Report) -> bool {
    let Phase::Copying(next) = &assignment.phase else { return false };
    let up = up(next, &report);
    let to_serve = quorums.iter().map(|quorum| quorum.to_serve()).max().unwrap_or(1);
    // What a node reports under an older map may be about an earlier copy.
    let is_ready = |owner: &Owner| {
        let report = report(owner.node);
        let stays = assignment.owners.iter().any(|old| old.node == owner.node);
        if report.takes_part() { report.filled_since == Some(owner.since) } else { stays }
    };
    up.len() >= to_serve && next.iter().all(is_ready)
}

/// Whether a partition in the joint phase may retire its old owners. `quorums` are those of its keyspaces in the
/// new list.
pub fn may_retire(assignment: &Assignment, quorums: &[Quorum], report: impl Fn(u16) -> Report) -> bool {
    let Phase::Joint(next) = &assignment.phase else { return false };
    let is_synced = |report: &Report| report.synced_in == Some(assignment.epoch);
    let synced = next.iter().filter(|owner| is_synced(&report(owner.node))).count();
    let needed = quorums.iter().map(|quorum| usize::from(quorum.w)).max().unwrap_or(1);
    synced >= needed && up(next, &report).iter().all(is_synced)
}

/// Whether a partition in the joint phase must go back, because its new owners can't serve. `quorums` are those of
/// its keyspaces in the new list.
pub fn must_go_back(assignment: &Assignment, quorums: &[Quorum], report: impl Fn(u16) -> Report) -> bool {
    let Phase::Joint(next) = &assignment.phase else { return false };
    let to_serve = quorums.iter().map(|quorum| quorum.to_serve()).max().unwrap_or(1);
    up(next, &report).len() < to_serve
}
