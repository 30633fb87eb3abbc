//! The queues in which jobs wait for their shards.
//!
//! A job that brings new records goes to the shard of their partition, so the writes of a key keep their order. All other jobs go to
//! the first shard. The queues share one limit, so a busy partition may use all the room.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::mpsc;

use super::job::{Job, partition_of, refuse};
use crate::storage::Batch;
use crate::types::error::Cause;
use crate::types::limits::{COMMIT_GROUP, COMMIT_QUEUE, RETRY_DELAY};

/// The queues of all shards.
pub(super) struct Queues {
    senders: Vec<mpsc::UnboundedSender<Job>>,
    waiting: Arc<AtomicUsize>,
}

/// The queue of one shard.
pub(super) struct Queue {
    receiver: mpsc::UnboundedReceiver<Job>,
    waiting: Arc<AtomicUsize>,
}

/// Makes the queues for this many shards.
pub(super) fn new(shards: usize) -> (Queues, Vec<Queue>) {
    let waiting = Arc::new(AtomicUsize::new(0));
    let (senders, receivers): (Vec<_>, Vec<_>) = (0..shards).map(|_| mpsc::unbounded_channel()).unzip();
    let queues = receivers.into_iter().map(|receiver| Queue { receiver, waiting: waiting.clone() }).collect();
    (Queues { senders, waiting }, queues)
}

/// Why jobs are refused when the node stops.
pub(super) fn stopping() -> Cause {
    Cause::NotServing("stopping".into())
}

impl Queues {
    pub fn shards(&self) -> usize {
        self.senders.len()
    }

    /// The jobs in all queues.
    pub fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    pub fn shard_of(&self, job: &Job) -> usize {
        partition_of(job).map_or(0, |partition| usize::from(partition.0) % self.shards())
    }

    /// Adds a job to the queue of a shard, or refuses it if the queues are full.
    pub fn add(&self, shard: usize, job: Job) {
        let refused = if self.waiting.fetch_add(1, Ordering::Relaxed) >= COMMIT_QUEUE {
            Some((job, Cause::Overloaded(RETRY_DELAY)))
        } else {
            self.senders[shard].send(job).err().map(|closed| (closed.0, stopping()))
        };
        if let Some((job, cause)) = refused {
            self.waiting.fetch_sub(1, Ordering::Relaxed);
            refuse(job, cause);
        }
    }

    /// Wakes all shards, and waits until they have ended. The writer must be stopping.
    pub async fn wait_for_end(&self) {
        for sender in &self.senders {
            self.waiting.fetch_add(1, Ordering::Relaxed);
            let _ = sender.send(Job::Write(Batch::new(), Box::new(drop)));
        }
        for sender in &self.senders {
            sender.closed().await;
        }
    }
}

impl Queue {
    /// Waits for jobs, and adds at most a group of them to `jobs`. Returns false if none can come any more.
    pub async fn take(&mut self, jobs: &mut Vec<Job>) -> bool {
        let taken = self.receiver.recv_many(jobs, COMMIT_GROUP).await;
        self.waiting.fetch_sub(taken, Ordering::Relaxed);
        taken > 0
    }

    pub fn is_empty(&self) -> bool {
        self.receiver.is_empty()
    }

    /// Refuses the jobs that wait, and all that come later.
    pub fn refuse_all(mut self) {
        self.refuse_waiting();
        // A stop waits for this, and expects that the jobs before it have their results.
        self.receiver.close();
        self.refuse_waiting();
    }

    fn refuse_waiting(&mut self) {
        while let Ok(job) = self.receiver.try_recv() {
            self.waiting.fetch_sub(1, Ordering::Relaxed);
            refuse(job, stopping());
        }
    }
}
