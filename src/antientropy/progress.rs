//! Why nodes compare their Merkle trees, and how far a repair has come.

use std::collections::BTreeMap;

use super::pace::CatchUp;
use crate::types::ids::NodeId;
use crate::types::time::WallMs;
use crate::version::hlc::Stamp;

/// Why a node compares its trees with those of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The regular schedule of anti-entropy asks for it.
    Schedule,
    /// An operator has started a `repair`. At its end, both replicas must have all versions with stamps up to
    /// this one.
    Asked(Stamp),
    /// The node has lost its disk and copies its data back. It must copy every record of the other replica,
    /// however new the record is.
    Refill,
    /// The node is no owner any more, and deletes its copy soon. It sends what the owner lacks, but nothing that was
    /// written before this time, because tombstones that have replaced it may be purged already.
    HandOn(WallMs),
}

/// What an exchange between two replicas has not repaired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LeftOut {
    /// The number of records that the repair still waits for, because they were too new to be exchanged or
    /// did not arrive.
    pub awaited: u64,
    /// The number of records that were left out because they were written after the repair had begun. The
    /// repair does not wait for them.
    pub later: u64,
}

impl LeftOut {
    /// Adds up what two exchanges of different parts of one tree have not repaired.
    pub fn and(self, other: LeftOut) -> LeftOut {
        LeftOut { awaited: self.awaited + other.awaited, later: self.later + other.later }
    }

    /// Whether the repair has nothing left to wait for.
    pub fn is_whole(&self) -> bool {
        self.awaited == 0
    }
}

/// What happened to a tree during an exchange.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Activity {
    /// Whether the exchange met writes that were made after the repair had begun.
    pub has_later_writes: bool,
    /// Whether one of the two replicas got something new from the other.
    pub has_healed: bool,
}

impl Activity {
    /// Whether writes of clients explain that the roots still differ after the exchange. If not, a record may not have arrived, and
    /// the tree must be compared again. A change of the own root shows such writes only if the exchange itself has changed nothing.
    pub fn explains_difference(self, has_own_root_changed: bool) -> bool {
        self.has_later_writes || has_own_root_changed && !self.has_healed
    }
}

/// How far a repair run has come.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Progress {
    /// The number of comparisons: one for each tree and peer.
    pub trees: u64,
    /// How many of these comparisons are done.
    pub done: u64,
    /// How many of these comparisons found equal trees at once.
    pub equal: u64,
    /// The number of records in the trees that were compared.
    pub records: u64,
    /// The number of records that were sent, in both directions.
    pub sent: u64,
    /// How many of the sent records were new to the replica that received them.
    pub healed: u64,
    /// The number of records that were left out because they were written after the run had begun.
    pub later: u64,
    /// For each peer, the number of records that the run still waits for. They were written shortly before
    /// the run began.
    pub awaited: BTreeMap<NodeId, u64>,
    /// The number of bytes in the messages, in both directions.
    pub bytes: u64,
    /// The last problem with each peer. One that is about no peer has the node's own id.
    pub problems: BTreeMap<NodeId, String>,
    /// Whether the run finds records that a replica has missed.
    pub catch_up: CatchUp,
    /// Whether the run has ended.
    pub over: bool,
}

impl Progress {
    /// Counts what an exchange has left out. If the exchange was not complete, the tree is compared again.
    /// The records that were written later are only counted then.
    pub fn left_out(&mut self, peer: NodeId, left: &LeftOut, is_whole: bool) {
        if left.awaited > 0 {
            *self.awaited.entry(peer).or_default() += left.awaited;
        }
        self.later += if is_whole { left.later } else { 0 };
    }

    /// Notes a reason why some trees are not equal to those of a peer, unless a reason is known already.
    pub fn not_done(&mut self, peer: NodeId, trees: usize) {
        let problem = match self.awaited.get(&peer) {
            Some(awaited) => format!("{awaited} records are still too new, by this node's clock"),
            None => format!("{trees} trees are not equal yet"),
        };
        self.problems.entry(peer).or_insert(problem);
    }

    /// The progress of this node in the form that operators get.
    pub fn report(&self, node: NodeId) -> NodeRepair {
        let problem = |(peer, problem): (&NodeId, &String)| RepairProblem {
            peer: (*peer != node).then_some(*peer),
            problem: problem.clone(),
        };
        NodeRepair {
            node,
            name: String::new(),
            trees: self.trees,
            done: self.done,
            equal: self.equal,
            records: self.records,
            sent: self.sent,
            healed: self.healed,
            too_new: self.later + self.awaited.values().sum::<u64>(),
            bytes: self.bytes,
            over: self.over,
            problems: self.problems.iter().map(problem).collect(),
        }
    }
}

/// The part of one node in a repair of the cluster. The numbers mean the same as in [`Progress`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeRepair {
    pub node: NodeId,
    /// The name of the node. It stays empty until the node that reports to the operator fills it in.
    pub name: String,
    pub trees: u64,
    pub done: u64,
    pub equal: u64,
    pub records: u64,
    pub sent: u64,
    pub healed: u64,
    /// The number of records that are too new: those that were left out, and those that the repair still
    /// waits for.
    pub too_new: u64,
    pub bytes: u64,
    pub over: bool,
    pub problems: Vec<RepairProblem>,
}

impl NodeRepair {
    /// The part of a node that has not begun its work.
    pub fn new(node: NodeId, name: String) -> NodeRepair {
        NodeRepair { name, ..Progress::default().report(node) }
    }
}

/// Why a part of a repair did not succeed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RepairProblem {
    /// The peer with which the node could not compare its trees. `None` if the node itself is the problem.
    pub peer: Option<NodeId>,
    /// What went wrong.
    pub problem: String,
}
