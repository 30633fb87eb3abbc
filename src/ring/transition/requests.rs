//! The changes that nodes have asked for themselves, and an operator's hold on them. `src/ring/automatic.rs` decides when such
//! *requests* are committed.
//!
//! Invariants, which a cluster map checks:
//! 1. Each request is among the staged changes.

use std::time::Duration;

use super::plans::{Departure, StagedChange};
use crate::ring::layout::ClusterMap;
use crate::types::error::Invalid;
use crate::types::ids::NodeId;
use crate::types::policy::Keyspace;

/// Without this hold, the nodes would ask again at once for the change that an operator has aborted.
pub const HOLD_AFTER_ABORT: Duration = Duration::from_secs(3_600);

impl ClusterMap {
    /// Refuses a leave that could never be committed, because it would block all other requests.
    pub(super) fn check_request(&self, request: &StagedChange) -> Result<(), Invalid> {
        let Some(leaver) = request.leaver() else { return Ok(()) };
        let stay =
            self.known_nodes().filter(|node| node.id != leaver && !self.plans.lets_go(node.id)).count();
        // Internal and unchosen keyspaces shrink with the cluster, as long as one node stays.
        let shrinks = |keyspace: &Keyspace| {
            keyspace.is_internal() || (stay > 0 && self.modes.unchosen.contains_key(&keyspace.id))
        };
        let mut of_users = self.keyspaces.iter().filter(|keyspace| !shrinks(keyspace));
        if let Some(Keyspace { name, n, .. }) = of_users.find(|keyspace| stay < usize::from(keyspace.n)) {
            let problem = format!(
                "{stay} would stay, but keyspace {name:?} has {n} replicas: add a node first, or change that with \
                 `quoral cluster replicas`"
            );
            return Err(Invalid::new("nodes", problem));
        }
        Ok(())
    }
}

/// The request of a node that wants to leave. Its id is not banned, so it can join again.
pub fn leave_of(node: NodeId) -> StagedChange {
    StagedChange::Leave(node, Departure::Leaves)
}
