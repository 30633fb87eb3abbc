//! What a node tells operators about itself, its cluster, its repairs and one key.

use super::feed::SiteStatus;
use crate::antientropy::progress::NodeRepair;
use crate::hinted::kept::KeptHints;
use crate::replica::quarantine::DamageReport;
use crate::replica::refill::RefillView;
use crate::ring::losses::{Stop, Survival};
use crate::ring::served::{Served, Working};
use crate::ring::transition::room::KnownDisks;
use crate::security::posture::Posture;
use crate::telemetry::failures::RecentFailures;
use crate::telemetry::finished::FinishedRequests;
use crate::telemetry::trends::Trends;
use crate::telemetry::workers::WorkReport;
use crate::tombstone::due::DueTombstones;
use crate::types::ids::NodeId;
use crate::types::sizes::KeyspaceSize;
use crate::types::time::WallMs;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// What the command `status` shows about one node.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeView {
    pub node_id: String,
    pub name: String,
    pub address: String,
    pub client_address: String,
    pub zone: String,
    pub state: String,
    pub ownership: f64,
    pub hints: u64,
    pub disk_bytes: u64,
    pub durability: String,
    /// The storage engine. Empty if it is not known.
    pub engine: String,
    /// How its program was built. Empty if that is not known.
    pub build: String,
    /// Whether anti-entropy has delivered the writes that got no hint.
    pub are_refused_repaired: bool,
    pub map_version: u64,
    pub hints_delivered: u64,
    pub hints_per_second: u64,
    pub hints_refused: u64,
    pub hints_refusal: String,
    /// The hints that the node itself keeps as a fallback.
    pub only_copies: u64,
    /// For each partition there is a time at which its replicas were last proved equal. This is the oldest of
    /// these times, for the partitions that the node owns.
    pub proved: WallMs,
    /// How far the node has copied its data back, if it has lost its disk.
    pub refill: Option<RefillView>,
    /// Which data the node has found damaged; `None` if the node does not answer.
    pub damage: Option<DamageReport>,
    /// The tombstones that are old enough to be purged but still stored, as the node reports them; `None` if
    /// it does not answer.
    pub tombstones: Option<DueTombstones>,
    /// A problem that prevents the node from working, as far as the node that answers `status` knows it.
    /// Empty if there is none.
    pub problem: String,
    /// Whether the node's disk is full. False if the node does not answer.
    pub disk_full: bool,
    /// The requests of clients that the node has finished since it was started; `None` if it does not answer.
    pub finished: Option<FinishedRequests>,
    /// The reads and the writes of clients that have just failed on the node.
    pub failed_reads: Option<RecentFailures>,
    pub failed_writes: Option<RecentFailures>,
    /// The release that the node ran when it was last connected; empty if it is not known.
    pub release: String,
    /// The level of that release; 0 if it is not known.
    pub release_level: u32,
    /// For how long the node has been in its state, as far as the answering node knows.
    pub state_for: Duration,
    /// The number of partitions that the node owns, but in which it refuses reads.
    pub incomplete_partitions: usize,
    /// `None` if the node does not answer.
    pub security: Option<Posture>,
    /// `None` if the node does not answer.
    pub trends: Option<Trends>,
}

/// What the command `status` shows about the cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct StatusView {
    pub cluster_id: String,
    pub layout_version: u64,
    pub map_version: u64,
    pub partitions: u32,
    pub nodes: Vec<NodeView>,
    pub answered_by: String,
    /// For each partition, when its replicas were last proved equal.
    pub proved: Vec<WallMs>,
    /// The wall-clock time of the node that answers.
    pub now: WallMs,
    /// The level of the cluster.
    pub release_level: u32,
    /// What the cluster waits for before it uses the formats of a newer release; empty if it waits for nothing.
    pub upgrade: String,
    /// Which keyspaces can be read and written.
    pub served: Vec<Served>,
    /// The keyspaces of which there is an estimate, by name.
    pub sizes: BTreeMap<String, KeyspaceSize>,
    /// Why the cluster map can't be changed, and the way out.
    pub map_problem: Option<String>,
    /// What an operator should know about TLS and keys.
    pub security_notes: Vec<String>,
    /// Missing links, badly spread voters, and too few partitions.
    pub shape_notes: Vec<String>,
    /// One line for each keyspace that is near its quota, or has reached it.
    pub quota_notes: Vec<String>,
    /// The names of the keyspaces that have reached their quotas.
    pub full_quotas: Vec<String>,
    pub survival: Survival,
    /// Whether the answering node may be stopped.
    pub stop: Stop,
    /// The mark of the last backup of each keyspace that has one.
    pub backups: Vec<(String, WallMs)>,
    /// The keyspaces that are closed for a restore.
    pub restoring: Vec<String>,
    /// The other sites of each keyspace.
    pub sites: Vec<SiteStatus>,
}

/// What a node knows about the others when an operator asks about a change of the cluster's nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Observed {
    /// The members that take requests, with what they can't do.
    pub working: Working,
    /// What is known about the disks.
    pub disks: KnownDisks,
    /// The nodes that copy no partitions now, because their disks are too full.
    pub without_room: BTreeSet<NodeId>,
    pub hints: HintsView,
}

/// The hints that one node (the holder) stores for another one (the target).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HintLogView {
    pub holder: NodeId,
    pub holder_name: String,
    pub target_name: String,
    pub target_state: String,
    pub kept: KeptHints,
}

/// All hints that wait for delivery in the cluster. Nodes that did not answer are listed in `silent`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HintsView {
    pub logs: Vec<HintLogView>,
    pub silent: Vec<NodeId>,
}

impl HintsView {
    /// How many hints this node keeps as a fallback. They may be the only copies of sloppy writes.
    pub fn only_copies_on(&self, holder: NodeId) -> u64 {
        self.logs.iter().filter(|log| log.holder == holder).map(|log| log.kept.only_copies).sum()
    }
}

/// What the background jobs of one node do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeWorkersView {
    /// The node.
    pub node: NodeId,
    /// Its name.
    pub name: String,
    /// Its jobs. The reasons name the nodes that the jobs wait for.
    pub workers: Vec<WorkReport>,
    /// Why the node has not answered, or has not begun the work; empty if it has.
    pub problem: String,
}

/// Which data an operator wants to repair. The default is all data.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RepairRequest {
    /// If given, only this keyspace is repaired.
    pub keyspace: Option<String>,
    /// If given, only this partition is repaired.
    pub partition: Option<u32>,
}

/// A report on how far a repair of the cluster is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RepairProgress {
    /// The part of each node in the repair.
    pub nodes: Vec<NodeRepair>,
    /// Whether all nodes have finished or given up. Then this is the last report.
    pub over: bool,
}

/// What the command `explain` shows about one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaView {
    pub node_id: String,
    pub name: String,
    pub zone: String,
    pub role: String,
    pub state: String,
    pub version: String,
    pub is_stale: bool,
}

/// What the command `explain` shows about a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExplainView {
    pub keyspace: String,
    pub partition: u32,
    pub position: String,
    pub layout_version: u64,
    pub replicas: Vec<ReplicaView>,
    /// If the key is deleted or expired, the earliest time at which it is purged.
    pub purge_due: Option<WallMs>,
}
