//! What a node reports about the hints that it keeps.

use crate::types::ids::NodeId;
use crate::types::time::WallMs;

/// The hints that one node keeps for another one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptHints {
    /// The node that the hints are for.
    pub target: NodeId,
    /// The number of hints for that node.
    pub hints: u64,
    /// How many of them this node keeps as a fallback. They may be the only copies of sloppy writes.
    pub only_copies: u64,
    /// The size of the keys and values of these hints, in bytes.
    pub bytes: u64,
    /// When the first of these hints was stored, counted from the last time that the target had all its
    /// hints.
    pub since: Option<WallMs>,
    /// The sequence number of the oldest hint for that node.
    pub oldest: u64,
    /// The greatest sequence number that this node has given to any hint.
    pub last: u64,
    /// How many hints were delivered since the target last had all of them.
    pub delivered: u64,
    /// How many hints are delivered in a second.
    pub per_second: u64,
    /// The number of writes for which no hint was stored.
    pub refused: u64,
    /// Why the last of these writes has no hint; empty if there is none.
    pub refusal: String,
    /// The time of the last of these writes. `None` if there is none.
    pub refused_at: Option<WallMs>,
    /// Whether the connection breaks again and again before one of these hints has arrived, as it does with a wrong MTU.
    pub is_stalled: bool,
}

/// The sequence numbers of the hints that a node keeps as a fallback, for all targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct OnlyCopies {
    /// None has a greater number.
    pub newest: u64,
    /// All with smaller numbers are deleted, and so are the hints that have replaced them.
    pub deleted_below: u64,
}
