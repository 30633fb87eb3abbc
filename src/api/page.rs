//! What the page needs from a node, beyond the questions that the command line asks too.

use std::collections::BTreeMap;

use super::guard::AsMonitor;
use crate::net::transport::BoxFuture;
use crate::telemetry::history::ClusterHistory;
use crate::types::disk::DiskSpace;
use crate::types::ids::NodeId;

/// Both methods ask all members, and leave out those that don't answer.
pub trait PageHandler {
    /// Brings `history` up to now.
    fn extend_history<'a>(&'a self, by: AsMonitor, history: &'a mut ClusterHistory) -> BoxFuture<'a, ()>;
    /// The space on the disks of the data directories.
    fn disks(&self, by: AsMonitor) -> BoxFuture<'_, BTreeMap<NodeId, DiskSpace>>;
}
