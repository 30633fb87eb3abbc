//! Merges the shards of a history by time, and knows where to go on.
//!
//! Invariants:
//! 1. The changes of a shard keep their order, whatever their times say. So those of a key do.
//! 2. The cursor is after all changes that were taken, and before all others.

use std::collections::VecDeque;

use crate::proto::{HistoryChange, HistoryPosition, ReadHistoryResponse};

#[derive(Debug)]
struct Lane {
    /// Changes that were read, but not taken.
    waiting: VecDeque<HistoryChange>,
    /// The position after them.
    next: HistoryPosition,
    is_at_end: bool,
    is_closed: bool,
}

impl Lane {
    fn is_hungry(&self) -> bool {
        self.waiting.is_empty() && !self.is_at_end
    }
}

/// It holds at most one answer for each shard. Shards are named by their index in the first cursor.
#[derive(Debug)]
pub struct Merge(Vec<Lane>);

impl Merge {
    pub fn new(cursor: Vec<HistoryPosition>) -> Merge {
        let lane = |next| Lane { waiting: VecDeque::new(), next, is_at_end: false, is_closed: false };
        Merge(cursor.into_iter().map(lane).collect())
    }

    /// The shards that must be read before a change can be taken, each with its position.
    pub fn hungry(&self) -> Vec<(usize, HistoryPosition)> {
        let lanes = self.0.iter().enumerate();
        lanes.filter(|(_, lane)| lane.is_hungry()).map(|(index, lane)| (index, lane.next)).collect()
    }

    pub fn add(&mut self, index: usize, answer: ReadHistoryResponse) {
        let lane = &mut self.0[index];
        lane.waiting.extend(answer.changes);
        lane.next = answer.next.unwrap_or(lane.next);
        lane.is_at_end = answer.at_end;
        lane.is_closed = answer.closed;
    }

    /// The earliest change. `None` at the end, and while a shard is hungry.
    pub fn take(&mut self) -> Option<HistoryChange> {
        if self.0.iter().any(Lane::is_hungry) {
            return None;
        }
        let lanes = self.0.iter_mut().filter(|lane| !lane.waiting.is_empty());
        lanes.min_by_key(|lane| lane.waiting[0].time_ms)?.waiting.pop_front()
    }

    pub fn is_at_end(&self) -> bool {
        self.0.iter().all(|lane| lane.is_at_end && lane.waiting.is_empty())
    }

    /// Whether the last answer of each shard has said that nothing will follow.
    pub fn is_closed(&self) -> bool {
        self.0.iter().all(|lane| lane.is_closed)
    }

    /// Makes the shards hungry again whose changes are all taken.
    pub fn look_again(&mut self) {
        for lane in &mut self.0 {
            lane.is_at_end &= !lane.waiting.is_empty();
        }
    }

    pub fn cursor(&self) -> Vec<HistoryPosition> {
        let of = |lane: &Lane| lane.waiting.front().and_then(|change| change.position).unwrap_or(lane.next);
        self.0.iter().map(of).collect()
    }
}
