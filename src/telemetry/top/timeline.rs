//! What one request has waited for, by the clock of the node that runs it.
//!
//! Waits overlap, because the own disk and the other replicas work at the same time. Several waits for one thing are added.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::types::ids::NodeId;
use crate::types::limits::TOP_WAITS;
use crate::types::time::Mono;

/// Something that a request waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// Its turn: at its shard, at a thread that reads, or after a write with the same `cas` key or request id.
    Queue,
    /// The node's own storage.
    Disk,
    /// Another replica, with the network and that node's queue and disk.
    Replica(NodeId),
    /// The node to which the request was forwarded.
    Coordinator(NodeId),
}

impl Stage {
    /// The stage in which the node `me` waits for the copy that `node` has.
    pub fn of_copy(node: NodeId, me: NodeId) -> Stage {
        if node == me { Stage::Disk } else { Stage::Replica(node) }
    }
}

/// All time that a request has spent in one stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wait {
    pub stage: Stage,
    pub micros: u64,
    /// False if the stage has failed, or if the request has gone on without it.
    pub is_answered: bool,
}

/// The waits of a request in progress. Those that still last have the time of their beginning.
#[derive(Debug, Default)]
pub struct Timeline(SmallVec<[(Wait, Option<Mono>); 4]>);

impl Timeline {
    fn find(&mut self, stage: Stage) -> Option<&mut (Wait, Option<Mono>)> {
        self.0.iter_mut().find(|(wait, _)| wait.stage == stage)
    }

    /// Does nothing if the request waits for this stage already.
    pub fn begin(&mut self, stage: Stage, now: Mono) {
        if let Some((wait, since)) = self.find(stage) {
            wait.is_answered = false;
            since.get_or_insert(now);
        } else if self.0.len() < TOP_WAITS {
            self.0.push((Wait { stage, micros: 0, is_answered: false }, Some(now)));
        }
    }

    /// Does nothing if the request does not wait for this stage.
    pub fn end(&mut self, stage: Stage, now: Mono, is_answered: bool) {
        if let Some((wait, since)) = self.find(stage)
            && let Some(since) = since.take()
        {
            wait.micros += now.micros_since(since);
            wait.is_answered = is_answered;
        }
    }

    /// Says that the present wait for the disk was one in its queue until `at`. A write learns this only when it is stored.
    /// Returns false if the wait had not begun by then.
    pub fn reached_disk(&mut self, at: Mono) -> bool {
        let Some((_, Some(since))) = self.find(Stage::Disk) else { return false };
        if *since >= at {
            return false;
        }
        let queued = std::mem::replace(since, at);
        self.begin(Stage::Queue, queued);
        self.end(Stage::Queue, at, true);
        true
    }

    /// Ends all waits, because the request goes on without their answers.
    pub fn stop(&mut self, now: Mono) {
        for (wait, since) in &mut self.0 {
            wait.micros += since.take().map_or(0, |since| now.micros_since(since));
        }
    }

    /// The waits of a request that ends now.
    pub fn finish(&mut self, now: Mono) -> Vec<Wait> {
        self.stop(now);
        self.0.iter().map(|(wait, _)| *wait).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_are_added_and_the_queue_is_taken_out_of_the_disk_time() {
        let replica = Stage::Replica(NodeId(2));
        let mut timeline = Timeline::default();
        timeline.begin(replica, Mono(0));
        timeline.stop(Mono(5));
        timeline.end(replica, Mono(8), true);
        timeline.begin(Stage::Disk, Mono(10));
        timeline.begin(replica, Mono(40));
        timeline.reached_disk(Mono(30));
        timeline.end(Stage::Disk, Mono(90), true);
        let waits = timeline.finish(Mono(100));
        let waits: Vec<_> = waits.iter().map(|wait| (wait.stage, wait.micros, wait.is_answered)).collect();
        assert_eq!(waits, [(replica, 65, false), (Stage::Disk, 60, true), (Stage::Queue, 20, true)]);
    }
}
