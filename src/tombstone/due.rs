//! Names the dead records that are old enough to be purged, and counts those that wait.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::ids::NodeId;
use crate::types::time::WallMs;
use crate::version::record::Digest;

/// Names a dead (deleted or expired) record that may be purged. A record that has changed since has another
/// digest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadRecord {
    /// The storage key of the record.
    pub storage_key: Vec<u8>,
    /// The digest of the record.
    pub digest: Digest,
    /// The time of its entry in the leader's index of dead records. The record was dead by then.
    pub listed_at: WallMs,
}

/// Counts the dead records that are old enough to be purged but still stored, in the trees in which this node
/// leads the purge. A large backlog is not read to its end, so the numbers are lower bounds.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DueTombstones {
    /// The number of such records.
    pub waiting: u64,
    /// For each other node, how many of these records wait for its answer.
    pub waits_for: BTreeMap<NodeId, u64>,
}

impl DueTombstones {
    /// `waits_for` is empty if the records wait only for time to pass, or for a site.
    pub fn add(&mut self, records: usize, waits_for: &BTreeSet<NodeId>) {
        self.waiting += records as u64;
        for node in waits_for {
            *self.waits_for.entry(*node).or_default() += records as u64;
        }
    }
}
