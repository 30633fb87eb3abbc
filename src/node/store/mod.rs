//! The storage of a node, and the only way to write to it.
//!
//! A write takes this way:
//! 1. Any part of the node hands a [`Job`] to the [`Committer`], for example "make a new version" or "merge
//!    this record". The job waits in the queue of the *shard* that has its partition (`queues.rs`).
//! 2. The shard takes all jobs that wait, as one *group* ([`shard`]), and carries them out one after the other (`group.rs`).
//!    [`writer`] has the invariants. `offer_votes.rs` decides on strict `lww` puts, and [`votes`] on the versions of `cas` keys. Both work in
//!    batches (`vote_batch.rs`), which `prepared.rs` writes. [`versions`] makes other new versions, and `copies.rs` merges the records of other nodes.
//! 3. A group that must wait for the disk, or that changes the state of the whole node, runs on the *commit thread* instead, while no
//!    shard writes (`commit_thread.rs`). There `prefetch.rs` first reads the old records.
//! 4. The *log thread* syncs all groups that are written (`syncs.rs`), and then their jobs are acknowledged. So many small writes share
//!    the cost of one sync.
//!
//! Reads don't use the queues. They read the storage directly, so they may see a write that is not synced yet.
//! [`shown`] says when a reader must wait for that sync. [`reads`] says
//! on which thread a read runs.
//!
//! Some background jobs take care of what is stored:
//! - [`damage`] sets damaged records aside and restores them.
//! - [`lost`] restores the records that were lost with a damaged file. Both first wait for the [`open_puts`].
//! - [`journal`] lists the changes of keyspaces with a feed.
//! - [`index`] adds the entries of indexes to each write.
//! - [`page`] stores many records that another node has sent together.
//! - [`partition_copies`] follows the cluster map, and knows of which partitions this node may use its copy.
//! - [`requests`] remembers the outcomes of writes with a request id, and forgets old ones.
//! - [`warm_up`] fills the stamp cache after a start, unless [`stamp_file`] has kept it.
//! - `purge.rs` lists dead records, and deletes them for good. `shrink.rs` drops expired values before that.
//! - [`drops`] removes whole trees.
//! - [`trees`] stores and rebuilds the Merkle trees.
//! - [`blind`] corrects the Merkle trees after writes that have read nothing.
//! - [`disks`] knows which disks are full, and `reserve` bounds what is stored on a full one.
//! - [`clock_bound`] keeps the stored bound of the clock ahead while this node coordinates puts.
//! - [`flusher`] moves writes from the commit log to the storage engine.
//! - [`compactor`] frees the disk space of deleted data.
//! - [`interval`] syncs every 200 ms if writes are acknowledged before they are synced.
//!
//! Caveats:
//! - The queues are bounded. If they are full, a job is refused at once, and the request behind it fails as
//!   overloaded.
//! - After a failed sync the node acknowledges nothing any more, until it is restarted.

mod attempt;
pub mod blind;
pub mod clock_bound;
mod commit_thread;
pub mod compactor;
mod copies;
pub mod damage;
mod damaged;
pub mod disks;
pub mod drops;
pub mod flusher;
mod group;
pub mod hidden_keys;
pub mod index;
pub mod interval;
pub mod job;
pub mod journal;
pub mod lost;
mod offer_votes;
pub mod offers;
pub mod open_puts;
pub mod page;
mod page_table;
pub mod partition_copies;
mod prefetch;
mod prefetched;
mod prepared;
mod purge;
mod queues;
mod readers;
pub mod reads;
pub mod requests;
pub mod reserve;
#[cfg(test)]
pub mod samples;
pub mod shard;
pub mod shown;
mod shrink;
pub mod stamp_file;
mod stored_bound;
mod syncs;
mod times;
pub mod trees;
mod unsynced;
pub mod versions;
mod vote_batch;
pub mod votes;
pub mod warm_up;
pub mod writer;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::{Notify, oneshot};

use self::commit_thread::CommitThread;
use self::job::{Done, Incoming, Job, Purge, check};
use self::open_puts::OpenPuts;
use self::prefetch::Prefetcher;
use self::prefetched::Prefetched;
use self::queues::Queues;
use self::readers::Readers;
use self::shard::Shard;
use self::syncs::LogThread;
use self::writer::{Parts, Writer};
use super::host::env::CommitMode;
use super::host::tasks::Tasks;
use crate::antientropy::forest::{Forest, Health};
use crate::canary::{self, Canary};
use crate::net::gathering::gathering;
use crate::replica::apply::ApplyOutcome;
use crate::replica::mint::Minter;
use crate::replica::partition_copies::Condition;
use crate::replica::refill::Refill;
use crate::storage::{Batch, Storage};
use crate::types::error::Cause;
use crate::types::limits::COMMIT_GROUP;
use crate::types::time::Mono;
use crate::version::hlc::Stamp;

/// Hands jobs to the shards. A clone is cheap and uses the same shards.
#[derive(Clone)]
pub struct Committer {
    writer: Arc<Writer>,
    queues: Arc<Queues>,
    readers: Arc<Readers>,
    /// Unlike that of the writer, this storage has no prefetched values.
    storage: Arc<dyn Storage>,
    /// The puts that this node coordinates.
    pub open_puts: Arc<OpenPuts>,
    /// Is notified for each put that needs the stored bound of the clock.
    needs_bound: Arc<Notify>,
}

impl Committer {
    /// Starts the shards, the commit thread and the log thread.
    pub fn start(mut parts: Parts, mode: CommitMode, tasks: &Tasks) -> std::io::Result<Committer> {
        let (queues, queue_of_each) = queues::new(parts.shards);
        let readers = Arc::new(Readers::new(mode)?);
        let storage = parts.storage.clone();
        let view = Arc::new(Prefetched::new(storage.clone()));
        parts.storage = view.clone();
        let prefetcher = readers.pool.as_ref().map(|pool| Prefetcher::new(view, pool.handle().clone()));
        let writer = Arc::new(Writer::new(parts));
        writer.show_waiting();
        let shard = Shard {
            writer: writer.clone(),
            turns: Arc::default(),
            commit_thread: CommitThread::start(writer.clone(), prefetcher, tasks)?,
            log_thread: LogThread::start(writer.clone(), mode, tasks)?,
        };
        for queue in queue_of_each {
            tasks.spawn("shard", gathering(shard.clone().run(queue)));
        }
        Ok(Committer {
            writer,
            queues: Arc::new(queues),
            readers,
            storage,
            open_puts: Arc::default(),
            needs_bound: Arc::default(),
        })
    }

    /// The state that writes share with readers.
    pub(super) fn writer(&self) -> &Writer {
        &self.writer
    }

    /// Which disks are full.
    pub fn disks(&self) -> &Arc<disks::Disks> {
        &self.writer.disks
    }

    /// Hands over a job. If the queues are full, the job is refused at once.
    pub fn submit(&self, job: Job) {
        check(&job);
        self.queues.add(self.queues.shard_of(&job), job);
    }

    /// Writes a part of the node's own state, and returns when it is durable.
    pub async fn write(&self, batch: Batch) -> Result<(), Cause> {
        self.ask(|done| Job::Write(batch, done)).await
    }

    /// Returns when each job that was handed over before is durable or refused, in all shards.
    pub async fn wait_for_earlier_jobs(&self) -> Result<(), Cause> {
        for shard in 0..self.queues.shards() {
            let (done, result) = expect_result();
            self.queues.add(shard, Job::Write(Batch::new(), done));
            result.await?;
        }
        Ok(())
    }

    /// Ends the shards. When this returns, nothing is written to the storage any more, and all jobs are refused.
    pub async fn stop(&self) {
        self.writer.stopping.store(true, Ordering::Release);
        self.queues.wait_for_end().await;
    }

    /// Does the same as [`Committer::write`], but tries again while the queue is full.
    pub async fn write_patiently(&self, batch: Batch) -> Result<(), Cause> {
        loop {
            match self.write(batch.clone()).await {
                Err(Cause::Overloaded(delay)) => tokio::time::sleep(delay).await,
                other => return other,
            }
        }
    }

    /// Merges a record that came from another node, and returns when it is durable.
    pub async fn apply(&self, incoming: Incoming) -> Result<ApplyOutcome, Cause> {
        self.ask(|done| Job::Apply(incoming, done)).await
    }

    /// Does the same as [`Committer::apply`], if the condition holds when the turn of the record comes.
    pub async fn apply_if(
        &self,
        condition: Option<Condition>,
        incoming: Incoming,
    ) -> Result<ApplyOutcome, Cause> {
        self.ask(|done| {
            let job = Job::Apply(incoming, done);
            match condition {
                Some(condition) => Job::If(condition, Box::new(job)),
                None => job,
            }
        })
        .await
    }

    /// Hands over a job, and returns its result.
    pub(super) async fn ask<T: Send + 'static>(&self, job: impl FnOnce(Done<T>) -> Job) -> Result<T, Cause> {
        let (done, result) = expect_result();
        self.submit(job(done));
        result.await
    }

    /// The storage, for reading only. Its gets and scans may wait for the disk, so a task of a running node uses [`reads`] for them.
    pub fn storage(&self) -> &dyn Storage {
        &*self.storage
    }

    /// The refill of this node, which the writer follows.
    pub fn refill(&self) -> Arc<Refill> {
        self.writer.refill.clone()
    }

    /// Gives access to the part that makes stamps and dots (names of versions).
    pub fn with_minter<T>(&self, f: impl FnOnce(&mut Minter) -> T) -> T {
        f(&mut self.writer.minter.lock())
    }

    /// Gives access to the Merkle trees. They may contain writes that are not durable yet. This waits while the commit thread waits
    /// for room in the log, so it must not be called on an async thread.
    pub fn with_forest<T>(&self, f: impl FnOnce(&Forest) -> T) -> T {
        f(&self.writer.forest.lock())
    }

    /// Deletes the given dead records, except those that have changed since, if the condition still holds. Returns how
    /// many were deleted.
    pub async fn purge(&self, doomed: Purge, condition: Option<Condition>) -> Result<usize, Cause> {
        self.ask(|done| {
            let job = Job::Purge(doomed, done);
            match condition {
                Some(condition) => Job::If(condition, Box::new(job)),
                None => job,
            }
        })
        .await
    }

    /// Continues to store the Merkle trees. With `all` it stores all of them.
    pub async fn tend(&self, all: bool) -> Result<Health, Cause> {
        self.ask(|done| Job::Tend(all, done)).await
    }

    /// If the record that was just read under `key` may not be durable yet, returns the group of jobs to wait
    /// for.
    pub fn unsynced_group(&self, key: &[u8]) -> Option<u64> {
        if canary::is_on(Canary::UnsyncedRead) {
            return None;
        }
        self.writer.unsynced.lock().group_of(key)
    }

    /// If anything that was just read may not be durable yet, returns the group of jobs to wait for.
    pub fn any_unsynced_group(&self) -> Option<u64> {
        self.writer.unsynced.lock().group_of_all()
    }

    /// Waits until a group is synced. Returns false if that can't happen any more.
    pub async fn wait_synced(&self, group: u64) -> bool {
        assert!(
            self.writer.unsynced.lock().has_begun(group),
            "a reader can only wait for a group that has begun"
        );
        self.writer.wait_synced(group).await.is_ok()
    }

    /// About how long a new job would wait in the queue, not counting the group that is in progress.
    pub fn queue_delay(&self) -> Duration {
        let groups = u32::try_from(self.queues.waiting() / COMMIT_GROUP).unwrap_or(u32::MAX);
        self.last_group_took().saturating_mul(groups)
    }

    /// How long the last group of jobs took on the commit thread and to sync. It is 0 in a simulation.
    pub fn last_group_took(&self) -> Duration {
        self.writer.times.last_group()
    }

    /// When the last slow sync began. Quick ones may follow it before its jobs have their results.
    pub fn slow_sync_began(&self) -> Mono {
        self.writer.times.slow_sync_began()
    }

    /// From now on, tells the other nodes how far the stored clock is. Call this when they have accepted this
    /// node.
    pub fn tell_clock(&self) {
        self.writer.bound.begin_to_tell();
    }

    /// A bound of this node's clock that is still on its disk after any crash. It is 0 if writes are
    /// acknowledged before they are synced, or if the other nodes are not told yet.
    pub fn durable_clock(&self) -> Stamp {
        self.writer.bound.told()
    }

    /// Whether a write or a sync has failed. Then the node must be restarted.
    pub fn has_failed(&self) -> bool {
        self.writer.failure.get().is_some()
    }

    /// Whether that failure is a panic, and not a fault of the storage.
    pub fn has_panicked(&self) -> bool {
        matches!(self.writer.failure.get(), Some(Cause::InDoubt(why)) if why == syncs::PANICKED)
    }
}

/// The receiver for the result of a job, and the future of that result.
fn expect_result<T: Send + 'static>() -> (Done<T>, impl Future<Output = Result<T, Cause>>) {
    let (send, receive) = oneshot::channel();
    let result = async { receive.await.unwrap_or_else(|_| Err(queues::stopping())) };
    (Box::new(move |result| drop(send.send(result))), result)
}

#[cfg(test)]
mod tests;
