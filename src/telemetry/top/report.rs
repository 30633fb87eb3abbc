//! What a node reports about its requests, and how the reports of all nodes become one.
//!
//! Nodes send each other these types in `postcard`, so a change of them needs a new peer request. A report has rates
//! and ages, not times of day, so it does not depend on wall clocks.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::timeline::{Stage, Wait};
use crate::types::ids::{KeyspaceId, NodeId};

/// The outcome of a request that has succeeded.
pub const OK: &str = "ok";

/// A key as far as its viewer may see it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Subject {
    pub keyspace: KeyspaceId,
    /// Empty for the whole keyspace.
    pub partition_key: Vec<u8>,
    pub sort_key: Vec<u8>,
    /// Whether both parts of the key were removed.
    pub is_hidden: bool,
}

impl Subject {
    /// Copies the key, because a shared one would keep the whole message of its request in memory.
    pub fn new(keyspace: KeyspaceId, partition_key: &[u8], sort_key: &[u8]) -> Subject {
        Subject { keyspace, partition_key: partition_key.into(), sort_key: sort_key.into(), is_hidden: false }
    }

    /// Removes the key if a viewer may not see it.
    pub fn hide(&mut self, may_see: impl Fn(&Subject) -> bool) {
        if !self.partition_key.is_empty() && !may_see(self) {
            *self = Subject { is_hidden: true, ..Subject::new(self.keyspace, &[], &[]) };
        }
    }
}

/// The requests in a second for a partition key or a keyspace.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Busy {
    pub subject: Subject,
    pub reads: f64,
    pub writes: f64,
}

/// One of the slowest requests. `proto/quoral/v1/cluster.proto` explains the fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowRequest {
    pub verb: String,
    pub subject: Subject,
    pub node: NodeId,
    pub forwarded_by: Option<NodeId>,
    pub outcome: String,
    pub ago_micros: u64,
    pub micros: u64,
    pub waits: Vec<Wait>,
}

impl SlowRequest {
    /// The longest wait, if it explains a third of the time. For a success an answered wait comes first: a replica that the
    /// quorum did not need is silent for as long as the request lasts, but has not delayed it.
    pub fn culprit(&self) -> Option<Stage> {
        let long = self.waits.iter().filter(|wait| wait.micros > self.micros / 3);
        long.max_by_key(|wait| (wait.is_answered && self.outcome == OK, wait.micros)).map(|wait| wait.stage)
    }
}

/// The report of one node, or of several.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Report {
    pub keyspaces: Vec<Busy>,
    pub keys: Vec<Busy>,
    pub slowest: Vec<SlowRequest>,
}

impl Report {
    /// Adds the rows of another report whose keyspaces still exist.
    pub fn append(&mut self, other: Report, exists: impl Fn(KeyspaceId) -> bool) {
        self.keyspaces.extend(other.keyspaces.into_iter().filter(|row| exists(row.subject.keyspace)));
        self.keys.extend(other.keys.into_iter().filter(|row| exists(row.subject.keyspace)));
        self.slowest.extend(other.slowest.into_iter().filter(|row| exists(row.subject.keyspace)));
    }

    /// Sums the rates of each subject, and keeps so many of the busiest and of the slowest, the greatest first.
    #[must_use]
    pub fn ranked(mut self, busiest: usize, slowest: usize) -> Report {
        self.slowest.sort_by_key(|request| Reverse(request.micros));
        self.slowest.truncate(slowest);
        Report { keyspaces: rank(self.keyspaces, busiest), keys: rank(self.keys, busiest), ..self }
    }

    /// Removes the keys that a viewer may not see. Their rows stay, because they still tell what is slow.
    pub fn hide_keys(&mut self, may_see: impl Fn(&Subject) -> bool) {
        let busy = self.keys.iter_mut().map(|row| &mut row.subject);
        for subject in busy.chain(self.slowest.iter_mut().map(|row| &mut row.subject)) {
            subject.hide(&may_see);
        }
    }
}

fn rank(rows: Vec<Busy>, most: usize) -> Vec<Busy> {
    let mut sums = BTreeMap::<Subject, (f64, f64)>::new();
    for row in rows {
        let (reads, writes) = sums.entry(row.subject).or_default();
        *reads += row.reads;
        *writes += row.writes;
    }
    let mut rows: Vec<_> =
        sums.into_iter().map(|(subject, (reads, writes))| Busy { subject, reads, writes }).collect();
    rows.sort_by(|a, b| (b.reads + b.writes).total_cmp(&(a.reads + a.writes)));
    rows.truncate(most);
    rows
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub fn slow(micros: u64) -> SlowRequest {
        SlowRequest {
            verb: "put".into(),
            subject: Subject::new(KeyspaceId(1), b"key", b""),
            node: NodeId(1),
            forwarded_by: None,
            outcome: OK.into(),
            ago_micros: 0,
            micros,
            waits: Vec::new(),
        }
    }

    #[test]
    fn a_silent_replica_is_the_culprit_only_if_the_request_has_waited_for_it() {
        let replica = Stage::Replica(NodeId(3));
        let culprit = |outcome: &str, disk, silence| {
            let waits = vec![
                Wait { stage: Stage::Disk, micros: disk, is_answered: true },
                Wait { stage: replica, micros: silence, is_answered: false },
            ];
            SlowRequest { outcome: outcome.into(), waits, ..slow(100) }.culprit()
        };
        assert_eq!(culprit(OK, 90, 99), Some(Stage::Disk));
        assert_eq!(culprit(OK, 5, 99), Some(replica));
        assert_eq!(culprit("too_few_acks", 90, 99), Some(replica));
        assert_eq!(culprit(OK, 5, 5), None);
    }

    #[test]
    fn a_key_that_is_second_on_each_node_can_be_first_in_the_cluster() {
        let busy =
            |key: u8, reads| Busy { subject: Subject::new(KeyspaceId(1), &[key], b""), reads, writes: 0.0 };
        let mut all = Report::default();
        for node in 1..=3 {
            all.append(Report { keys: vec![busy(node, 5.0), busy(9, 2.0)], ..Report::default() }, |_| true);
        }
        assert_eq!(all.ranked(2, 0).keys, [busy(9, 6.0), busy(1, 5.0)]);
    }
}
