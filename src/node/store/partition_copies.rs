//! What the commit thread does for the partition copies of this node (`src/replica/partition_copies.rs`).
//!
//! A newer cluster map, and each event of a partition copy, is a job like any other. So everything that was written
//! before it was checked against the older map, and everything after it against the newer one.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Committer;
use super::job::Job;
use super::writer::Writer;
use crate::canary::{self, Canary};
use crate::replica::partition_copies::{Condition, PartitionCopies};
use crate::ring::layout::ClusterMap;
use crate::ring::transition::partition_copy::Event;
use crate::storage::{Batch, schema};
use crate::types::error::Cause;
use crate::types::ids::{NodeId, TreeId};

impl Committer {
    /// Follows a newer cluster map, which `batch` stores. Returns when that is durable.
    pub async fn follow(&self, map: Arc<ClusterMap>, batch: Batch) -> Result<(), Cause> {
        self.ask(|done| Job::Follow(map, batch, done)).await
    }

    /// Hands over a job that is carried out only if a condition holds when its turn comes.
    pub fn submit_if(&self, condition: Condition, job: Job) {
        self.submit(Job::If(condition, Box::new(job)));
    }

    /// Passes an event to a partition copy. Tries again while the queue is full.
    pub async fn tell_copy(&self, tree: TreeId, event: Event) -> Result<(), Cause> {
        loop {
            match self.ask(|done| Job::PartitionCopy(tree, event.clone(), done)).await {
                Err(Cause::Overloaded(delay)) => tokio::time::sleep(delay).await,
                other => return other,
            }
        }
    }

    /// Gives access to the partition copies, for reading only.
    pub fn with_copies<T>(&self, f: impl FnOnce(&PartitionCopies) -> T) -> T {
        f(&self.writer().copies.lock())
    }

    /// Takes what the partition copies want to be done.
    pub fn take_effects(&self) -> Vec<(TreeId, crate::ring::transition::partition_copy::Effect)> {
        self.writer().copies.lock().take_effects()
    }

    /// Waits until a partition copy wants something to be done. Returns at once if that happened since the last call.
    pub async fn copies_due(&self) {
        self.writer().copies_due.notified().await;
    }

    /// Notes which other nodes can be reached. Nothing of that is stored.
    pub fn note_reachable(&self, up: BTreeSet<NodeId>) {
        let writer = self.writer();
        let mut copies = writer.copies.lock();
        copies.reachable(up, writer.clock.mono());
        if copies.has_effects() {
            writer.copies_due.notify_one();
        }
    }
}

impl Writer {
    pub(super) fn follow_map(&self, map: Arc<ClusterMap>, mut batch: Batch) -> Result<(), Cause> {
        // A cancelled caller may have stored a newer map than the node uses. An older map must not replace it.
        if map.version < self.copies.lock().map().version && !canary::is_on(Canary::StaleMap) {
            return Ok(());
        }
        self.begin_journals(&map)?;
        batch.writes.extend(self.ready_indexes(&map));
        self.copies.lock().follow(map, self.clock.mono(), self.clock.wall_range().latest);
        // The state of the partition copies comes first. If a crash keeps only that, the node reads the older map, and
        // follows the newer one again.
        self.store_copies()?;
        // The map has the identity of the cluster. A single node that lost it in a crash would start as another cluster.
        self.force_sync(&schema::meta_key(schema::META_MAP));
        self.write(&batch)
    }

    pub(super) fn step_copy(&self, tree: TreeId, event: Event) -> Result<(), Cause> {
        if matches!(event, Event::Deleted(_)) {
            // The records may have been dropped as a range, and the partition may come back.
            self.stamps.lock().forget_tree(tree);
            let gone = self.forest.lock().forget(|known| known == tree);
            self.write(&gone)?;
        }
        self.copies.lock().step(tree, event, self.clock.mono());
        self.store_copies()
    }

    /// Stores the partition copies that have changed.
    fn store_copies(&self) -> Result<(), Cause> {
        let writes = {
            let copies = self.copies.lock();
            if copies.has_effects() {
                self.copies_due.notify_one();
            }
            copies.unstored()
        };
        if !writes.is_empty() {
            self.write(&Batch { writes })?;
            self.copies.lock().stored();
        }
        Ok(())
    }
}
