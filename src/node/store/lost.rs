//! Writes what the other replicas have sent for a stretch of a lost range, and then ends the loss there.
//!
//! Invariants:
//! 1. A key that can be read is left alone. It may have a write that is newer than the pages.
//! 2. Nothing is written if the stretch has had another loss since the pages were asked for. That loss may have taken such a write.
//! 3. The loss ends only after each key with an older value was written or deleted, and the regions of the Merkle trees are in doubt.
//!    After a crash before that, the stretch is healed again.
//!
//! A feed gets an entry for each restored record. A delete needs none: the key was purged, so the journal has listed its tombstone,
//! or no other replica had it, so no reader has seen it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Committer;
use super::job::{Job, Mending};
use super::writer::{Writer, storage_cause};
use crate::node::host::env::CommitMode;
use crate::replica::partition_copies::Condition;
use crate::replica::{lost, stored};
use crate::storage::span::Span;
use crate::storage::upkeep::LostRange;
use crate::storage::{Batch, schema};
use crate::types::error::Cause;
use crate::types::time::Mono;
use crate::version::codec;
use crate::version::record::{Change, Record};

/// How many keys one job has. Each may need a read of the disk, for which the writes of clients wait.
const KEYS_OF_JOB: usize = 64;

/// A part of one loss, and what must hold when it is written.
pub struct Stretch {
    pub range: LostRange,
    /// The ids of all losses that the storage had before the replicas were asked.
    pub known: BTreeSet<u64>,
    /// After this time the pages could bring back a key that was deleted and purged.
    pub until: Mono,
    /// `None` if the node uses no copy of these keys.
    pub condition: Option<Condition>,
}

impl Committer {
    /// The lost ranges of records. This does not wait for the disk.
    pub fn lost(&self) -> Vec<LostRange> {
        lost::within(self.storage(), &lost::all_records())
    }

    /// Restores the lost keys of a stretch from `records`, and deletes those that have none.
    pub async fn mend(
        &self,
        stretch: Stretch,
        records: BTreeMap<Vec<u8>, Record>,
        mode: CommitMode,
    ) -> Result<(), Cause> {
        let stopping = || Cause::NotServing("stopping".into());
        let keys = records.iter().map(|(key, record)| (key.clone(), Some(record.clone()))).collect();
        self.mend_keys(&stretch, keys).await?;
        let mut rest = stretch.range.span.clone();
        while rest.from < rest.to {
            let committer = self.clone();
            let read = mode.run_apart(move || (lost::take_remains(committer.storage(), &mut rest), rest));
            let (remains, left) = read.await.ok_or_else(stopping)?;
            rest = left;
            let mut remains = remains.map_err(storage_cause)?;
            remains.retain(|key| !records.contains_key(key));
            if !remains.is_empty() {
                self.mend_keys(&stretch, remains.into_iter().map(|key| (key, None)).collect()).await?;
            }
        }
        // This may wait for a step of the compaction, so it is no job of the commit thread.
        let committer = self.clone();
        let LostRange { id, span } = stretch.range;
        let forget =
            move || committer.storage().upkeep().map_or(Ok(()), |upkeep| upkeep.forget_lost(id, &span));
        mode.run_apart(forget).await.ok_or_else(stopping)?.map_err(storage_cause)
    }

    /// Makes one job even without keys, because the Merkle trees may count records of which nothing is left.
    async fn mend_keys(
        &self,
        stretch: &Stretch,
        mut keys: Vec<(Vec<u8>, Option<Record>)>,
    ) -> Result<(), Cause> {
        loop {
            let mending = Arc::new(Mending {
                span: stretch.range.span.clone(),
                keys: keys.drain(..keys.len().min(KEYS_OF_JOB)).collect(),
                known: stretch.known.clone(),
                until: stretch.until,
            });
            let job = |done| match stretch.condition {
                Some(condition) => Job::If(condition, Box::new(Job::Mend(mending.clone(), done))),
                None => Job::Mend(mending.clone(), done),
            };
            while let Err(cause) = self.ask(&job).await {
                let Cause::Overloaded(delay) = cause else { return Err(cause) };
                tokio::time::sleep(delay).await;
            }
            if keys.is_empty() {
                return Ok(());
            }
        }
    }
}

impl Writer {
    pub(super) fn mend(&self, mending: &Mending) -> Result<(), Cause> {
        let map = self.map.borrow().clone();
        let mut due = Vec::new();
        for (key, record) in &mending.keys {
            // The sweep has stepped over this range, and does not come back.
            if schema::split_range(key).is_some_and(|(_, keyspace)| map.has_dropped(keyspace)) {
                due.push((key, None));
            } else if lost::is_lost(&*self.storage, key).map_err(storage_cause)? {
                due.push((key, record.as_ref()));
            }
        }
        // This comes after the gets, so that it sees each loss that they have met.
        let losses = lost::within(&*self.storage, &mending.span);
        if self.clock.mono() >= mending.until || losses.iter().any(|loss| !mending.known.contains(&loss.id)) {
            return Err(Cause::NotBegun);
        }
        self.doubt(&mending.span)?;
        due.into_iter().try_for_each(|(key, record)| self.replace_lost(key, record))
    }

    /// Nobody knows which keys are gone without a trace. So all that is remembered about the span must go.
    fn doubt(&self, span: &Span) -> Result<(), Cause> {
        self.stamps.lock().clear();
        self.dead_spans.forget(span);
        let mut forest = self.forest.lock();
        self.write(&forest.before_loss(span))?;
        forest.lost(span);
        Ok(())
    }

    fn replace_lost(&self, key: &[u8], record: Option<&Record>) -> Result<(), Cause> {
        let mut batch = Batch::new();
        let Some(record) = record else {
            batch.delete(key);
            return self.write(&batch);
        };
        if record.cas().is_ok() {
            self.force_sync(key);
        }
        let copy = record.without_vote();
        let record = copy.as_ref().unwrap_or(record);
        // Without a local mark this node begins a new line of dots, and issues none twice.
        batch.put(key, stored::encode(key, None, &codec::encode_record(record)));
        let change = Change { before: None, after: Some(record.digest()), dead_since: record.dead_since() };
        self.remember_healed(key, record, &mut batch);
        self.write_record(key, &mut batch, Some(change))?;
        self.metrics.scrub.healed.inc();
        Ok(())
    }
}
