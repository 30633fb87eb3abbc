//! The writer's part in the purge of dead records (`src/tombstone/mod.rs`): it lists them in their index, tells the probations of each
//! one that it stores, and deletes them.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;

use super::Committer;
use super::job::Purge;
use super::writer::{Writer, load_cause};
use crate::canary::{self, Canary};
use crate::replica::last_purge;
use crate::replica::stored::{self, LoadError, Previous, Stored};
use crate::storage::{Batch, Storage, schema};
use crate::tombstone::all_probations::{AllProbations, Outlasts};
use crate::tombstone::dead_index::{self, DeadEntry};
use crate::tombstone::due::DeadRecord;
use crate::tombstone::reap::Verdict;
use crate::types::error::Cause;
use crate::types::ids::{MapVersion, TreeId};
use crate::types::time::WallMs;
use crate::version::fingerprint::HashedChange;
use crate::version::record::{Change, Digest};

/// What is stored under a key.
#[derive(Clone, Copy)]
struct Held {
    digest: Digest,
    /// The epoch in which this replica has voted for it, if it is a version of a `cas` key.
    voted_in: Option<MapVersion>,
}

impl Committer {
    /// The probations of this node.
    pub fn probations(&self) -> &Mutex<AllProbations> {
        &self.writer().probations
    }

    /// Says for each record whether this node holds exactly this version on stable storage, and has voted for it in `epoch`. It does
    /// not ask the probations.
    pub async fn holds(&self, records: Arc<[DeadRecord]>, epoch: MapVersion) -> Result<Vec<Verdict>, Cause> {
        let read = self.read_in_background(move |committer, storage| {
            let verdict = |dead: &DeadRecord| {
                let held = committer.writer().held(storage, &dead.storage_key);
                match held.inspect_err(|error| committer.suspect(&dead.storage_key, error)) {
                    Ok(Some(held)) if held.digest != dead.digest => Verdict::Lacks,
                    Ok(Some(held)) if held.voted_in == Some(epoch) => Verdict::Voted,
                    Ok(Some(_)) => Verdict::Agrees,
                    Ok(None) | Err(_) => Verdict::Lacks,
                }
            };
            records.iter().map(verdict).collect()
        });
        let verdicts = read.await;
        if let Some(group) = self.any_unsynced_group()
            && !self.wait_synced(group).await
        {
            return Err(Cause::Storage("a sync has failed".into()));
        }
        Ok(verdicts)
    }

    /// The answer of a voter, by rule 4. `None` if only time can help these records and all younger ones of the tree.
    pub async fn judge(
        &self,
        tree: TreeId,
        records: Arc<[DeadRecord]>,
        epoch: MapVersion,
    ) -> Result<Option<Vec<Verdict>>, Cause> {
        let oldest = records.iter().map(|dead| dead.listed_at).min();
        if self.probations().lock().cutoff(tree.keyspace, Outlasts::Messages) < oldest {
            return Ok(None);
        }
        let mut verdicts = self.holds(records.clone(), epoch).await?;
        let probations = self.probations().lock();
        // The leader must go on sending what this node lacks. Otherwise it could send only a few records in each probation.
        if probations.is_flooded(tree) && !verdicts.contains(&Verdict::Lacks) {
            return Ok(None);
        }
        for (verdict, dead) in verdicts.iter_mut().zip(&*records) {
            if !probations.clears(&dead.storage_key, dead.listed_at, Outlasts::Messages) {
                *verdict = Verdict::Late.min(*verdict);
            }
        }
        Ok(Some(verdicts))
    }
}

impl Writer {
    /// `None` also for a record that never dies. But an `lww` record is not read if the stamp cache or its head names the version.
    fn held(&self, storage: &dyn Storage, storage_key: &[u8]) -> Result<Option<Held>, LoadError> {
        let previous = stored::previous(storage, storage_key, self.cached_version(storage_key))?;
        if let Previous::Version(order) = previous {
            return Ok(Some(Held { digest: Digest::of_lww(order), voted_in: None }));
        }
        let may_die =
            |stored: &Stored| stored.record.dead_since().is_some() || canary::is_on(Canary::PurgedBlindly);
        Ok(previous.load(storage, storage_key)?.filter(may_die).map(|stored| {
            let vote = stored.record.cas().ok().filter(|version| version.is_vote);
            Held { digest: stored.record.digest(), voted_in: vote.map(|version| version.ballot.epoch) }
        }))
    }

    /// Adds the entries for the index of dead records to a batch, and tells the probations.
    pub(super) fn list_dead(&self, records: &[(&[u8], HashedChange)], batch: &mut Batch) {
        if deaths(records).next().is_none() {
            return;
        }
        let now = self.clock.wall();
        self.add_reminders(records, now, batch);
        let mut probations = self.probations.lock();
        for (storage_key, dead_since) in deaths(records) {
            let rounded = dead_index::listed_at(storage_key, dead_since, now, probations.times().grace);
            batch.put(schema::dead_key(rounded, storage_key), Vec::new());
            probations.note(storage_key, dead_since);
        }
    }

    /// Tells the probations again, because one may have begun while the write waited for the disk.
    pub(super) fn after_listed(&self, records: &[(&[u8], HashedChange)]) {
        if deaths(records).next().is_some() {
            let mut probations = self.probations.lock();
            for (storage_key, dead_since) in deaths(records) {
                probations.note(storage_key, dead_since);
            }
        }
    }

    /// Writes one batch. Returns how many records it has deleted.
    pub(super) fn purge(&self, Purge { records, stale }: &Purge) -> Result<usize, Cause> {
        let mut batch = Batch::new();
        let mut changes = Vec::with_capacity(records.len());
        let mut seen = BTreeSet::new();
        for DeadRecord { storage_key, digest, listed_at } in records {
            let held = match self.held(&*self.storage, storage_key) {
                // A damaged record is not the one that was meant. The others can still be purged.
                Err(LoadError::Damaged(_)) => {
                    self.suspect(storage_key);
                    continue;
                }
                held => held.map_err(|error| load_cause(&error))?,
            };
            let is_meant = |held: &Held| held.digest == *digest || canary::is_on(Canary::PurgedBlindly);
            let Some(held) = held.filter(is_meant) else { continue };
            // A record can have two entries, but must leave its Merkle tree only once.
            if seen.insert(storage_key) {
                batch.delete(storage_key.clone());
                let change = Change { before: Some(held.digest), after: None, dead_since: None };
                changes.push((&storage_key[..], HashedChange::of(storage_key, change)));
            }
            batch.delete(schema::dead_key(*listed_at, storage_key));
        }
        if !changes.is_empty() {
            batch
                .writes
                .extend(last_purge::before_purge(&*self.storage, self.clock.wall_range().latest).writes);
        }
        self.unlist(stale, &mut batch);
        if !batch.is_empty() {
            self.write_records(&changes, Vec::new(), &mut batch)?;
        }
        Ok(changes.len())
    }

    /// A record that needs one of these entries may have come since the caller looked. But it is late then, so no read is needed.
    fn unlist(&self, stale: &[DeadEntry], batch: &mut Batch) {
        let map = self.map.borrow().clone();
        let probations = self.probations.lock();
        for DeadEntry { listed_at, storage_key } in stale {
            let is_dropped =
                schema::split_range(storage_key).is_some_and(|(_, keyspace)| map.has_dropped(keyspace));
            if is_dropped || probations.clears(storage_key, *listed_at, Outlasts::Messages) {
                batch.delete(schema::dead_key(*listed_at, storage_key));
            }
        }
    }
}

fn deaths<'a>(records: &'a [(&'a [u8], HashedChange)]) -> impl Iterator<Item = (&'a [u8], WallMs)> {
    records.iter().filter_map(|(storage_key, change)| Some((*storage_key, change.dead_since?)))
}
