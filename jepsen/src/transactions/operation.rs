//! A request with all its attempts, as the checkers see it.

use std::collections::BTreeMap;
use std::ops::Range;

/// How many keys a group has.
pub const GROUP: u64 = 4;

pub fn keys_of(group: u64) -> Range<u64> {
    group * GROUP..(group + 1) * GROUP
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Outcome {
    /// A read was answered, or a write was applied.
    Done,
    /// A condition did not hold.
    Refused,
    /// Each attempt surely had no effect.
    Failed,
    /// It may take effect at any later time, or never.
    #[default]
    Unknown,
}

/// Times may have any unit, and equal times have no order.
#[derive(Debug, Clone, Default)]
pub struct Operation {
    pub group: u64,
    /// The numbers in the value of each key that was read. For a write these are the values that its conditions require.
    pub reads: BTreeMap<u64, Vec<i64>>,
    /// The element that is appended to each list, or the amount by which each balance changes.
    pub writes: BTreeMap<u64, i64>,
    pub outcome: Outcome,
    pub began: u64,
    pub ended: u64,
}

impl Operation {
    pub fn is_done(&self) -> bool {
        self.outcome == Outcome::Done
    }

    pub fn may_have_happened(&self) -> bool {
        matches!(self.outcome, Outcome::Done | Outcome::Unknown)
    }

    /// Whether it was acknowledged before the other one began.
    pub fn precedes(&self, other: &Operation) -> bool {
        self.is_done() && self.ended < other.began
    }
}

/// A broken promise, with the operations that show it.
#[derive(Debug)]
pub struct Breach<'a> {
    pub problem: String,
    pub operations: Vec<&'a Operation>,
}
