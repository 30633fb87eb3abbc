//! The changes that nodes have asked for themselves, and an operator's hold on them. `src/ring/automatic.rs` decides when such
//! *requests* are committed.
//!
//! Invariants, which a cluster map checks:
//! 1. Each request is among the staged changes.
//! 2. A map below level 15 has no request and no hold.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::plans::{Departure, Plans, StagedChange};
use super::staging::ClusterEdit;
use crate::ring::layout::ClusterMap;
use crate::types::error::Invalid;
use crate::types::ids::{MapVersion, NodeId};

/// Without this hold, the nodes would ask again at once for the change that an operator has aborted.
pub const HOLD_AFTER_ABORT: Duration = Duration::from_secs(3_600);

/// What the cluster map says about automatic changes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Automation {
    /// Joins are not listed, because only newcomers stage them.
    pub requests: BTreeSet<StagedChange>,
    /// While there is one, no request is committed automatically.
    pub hold: Option<Hold>,
}

/// It names no time of day, because a clock may be wrong. Each node counts from when it has first seen the hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// The map that has set it.
    pub since: MapVersion,
    /// How long it lasts.
    pub lasts: Duration,
}

impl Plans {
    /// Whether a node has staged this change for itself. Otherwise a person has.
    pub fn is_request(&self, change: &StagedChange) -> bool {
        matches!(change, StagedChange::Add(_)) || self.automation.requests.contains(change)
    }

    /// Forgets the requests that are not staged any more.
    pub(super) fn tidy_requests(&mut self) {
        self.automation.requests.retain(|request| self.staged.contains(request));
    }

    /// Whether a request is needless, or would undo what a person has staged.
    pub(super) fn ignores(&self, request: &StagedChange) -> bool {
        let is_opposed = |staged: &StagedChange| request.replaces(staged) && !self.is_request(staged);
        self.staged.contains(request) || self.staged.iter().any(is_opposed)
    }

    /// Whether the node is staged to leave, or leaves already.
    pub fn lets_go(&self, node: NodeId) -> bool {
        let is_leaving = self.change.as_ref().is_some_and(|change| change.leaving.contains_key(&node));
        is_leaving || self.staged.iter().any(|staged| staged.leaver() == Some(node))
    }
}

impl ClusterMap {
    /// The most replicas that a keyspace of users has. The internal keyspaces shrink with the cluster.
    fn most_replicas(&self) -> u8 {
        let of_users = self.keyspaces.iter().filter(|keyspace| !keyspace.is_internal());
        of_users.map(|keyspace| keyspace.n).max().unwrap_or(1)
    }

    /// Refuses a leave that could never be committed, because it would block all other requests.
    pub(super) fn check_request(&self, request: &StagedChange) -> Result<(), Invalid> {
        let Some(leaver) = request.leaver() else { return Ok(()) };
        let stay =
            self.known_nodes().filter(|node| node.id != leaver && !self.plans.lets_go(node.id)).count();
        let n = self.most_replicas();
        if stay < usize::from(n) {
            let problem = format!(
                "{stay} would stay, but a keyspace has {n} replicas: add a node first, or change that with `quoral cluster replicas`"
            );
            return Err(Invalid::new("nodes", problem));
        }
        Ok(())
    }

    /// What a member must do so that the map gets the zone in which it runs, or keeps it.
    pub fn edit_for_zone(&self, node: NodeId, zone: &str) -> Option<ClusterEdit> {
        if !self.level.brings().automation || self.plans.change.is_some() {
            return None;
        }
        let wanted = StagedChange::Zone(node, zone.to_owned());
        if self.member(node)?.zone == zone {
            let outdated = self.plans.automation.requests.iter().find(|request| wanted.replaces(request));
            return outdated.cloned().map(ClusterEdit::Withdraw);
        }
        (!self.plans.ignores(&wanted)).then_some(ClusterEdit::Request(wanted))
    }
}

/// The request of a node that wants to leave. Its id is not banned, so it can join again.
pub fn leave_of(node: NodeId) -> StagedChange {
    StagedChange::Leave(node, Departure::Leaves)
}
