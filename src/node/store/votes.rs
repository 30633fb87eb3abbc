//! What the writer does for Paxos: it accepts versions of `cas` keyspaces, and stores the bound of their promises
//! (`src/replica/promises.rs`) and the votes on the cluster map. All are synced before they are told, also with `durability = "interval"`.

use std::sync::Arc;

use parking_lot::Mutex;

use super::Committer;
use super::job::{Job, Vote};
use super::reserve::Share;
use super::writer::{Writer, load_cause};
use crate::quorum::cas::messages::Response;
use crate::replica::mint::put_number;
use crate::replica::promises::{KeyHash, Promises};
use crate::replica::stored::{self, LoadError};
use crate::storage::{Batch, StorageError, schema};
use crate::types::error::Cause;
use crate::types::policy::Durability;
use crate::version::cas::version::{BallotNumber, CasVersion};
use crate::version::record::{Change, Record};

impl Committer {
    /// Fails as [`Cause::DiskFull`] if this node would refuse a value of this size.
    pub fn check_room(&self, bytes: usize) -> Result<(), Cause> {
        self.writer().check_room(bytes)
    }

    /// Returns when all earlier votes are on the disk, with a bound of all ballots that this node has seen.
    pub async fn secure_promises(&self, promises: &Arc<Mutex<Promises>>) -> Result<(), Cause> {
        if let Some(bound) = self.ask(|done| Job::BoundPromises(promises.clone(), done)).await? {
            promises.lock().bound_is_stored(bound);
        }
        Ok(())
    }
}

impl Writer {
    /// Must be called before the key is written. Its group is then synced with any durability, and readers wait for that.
    pub(super) fn force_sync(&self, key: &[u8]) {
        if self.durability == Durability::Interval {
            self.unsynced.lock().add([key]);
        }
    }

    /// Writes a batch, and forces a sync if it has a metadata key, even with `durability = "interval"`. Other nodes
    /// rely on such keys, for example on this node's vote on the next cluster map, so a crash must not lose them.
    pub(super) fn write_own_state(&self, batch: &Batch) -> Result<(), Cause> {
        for write in &batch.writes {
            if write.key().first() == Some(&schema::META_TAG) {
                self.force_sync(write.key());
            }
        }
        self.write(batch)
    }

    fn check_room(&self, bytes: usize) -> Result<(), Cause> {
        match self.storage.check_room(bytes as u64) {
            Err(StorageError::Full) => Err(self.disk_full()),
            _ => Ok(()),
        }
    }

    pub(super) fn bound_promises(&self, promises: &Mutex<Promises>) -> Result<Option<BallotNumber>, Cause> {
        let Some(bound) = promises.lock().wanted_bound() else { return Ok(None) };
        let mut batch = Batch::new();
        put_number(&mut batch, schema::META_BALLOT_BOUND, bound.0);
        self.force_sync(&schema::meta_key(schema::META_BALLOT_BOUND));
        self.write(&batch).map(|()| Some(bound))
    }

    pub(super) fn accept(&self, vote: &Vote) -> Result<Response, Cause> {
        let Vote { promises, storage_key, version, bytes } = vote;
        // The promise has just read this record, or the last vote has written it. So it is in a cache.
        let old = stored::load(&*self.storage, storage_key).map_err(|error| {
            if let LoadError::Damaged(_) = error {
                self.suspect(storage_key);
            }
            load_cause(&error)
        })?;
        let old = old.map(|old| old.record);
        let grows = version.register.bytes() > old.as_ref().map_or(0, Record::payload_bytes);
        let mut share = None;
        if grows && let Err(full) = self.check_room(bytes.len()) {
            share = self.share_for(storage_key, version);
            self.check_reserve(share.ok_or(full)?)?;
        }
        let stored =
            old.as_ref().map(Record::cas).transpose().map_err(|bad| Cause::Storage(bad.to_string()))?;
        let record = Record::Cas(version.clone());
        let before = old.as_ref().map(Record::digest);
        let change = Change { before, after: Some(record.digest()), dead_since: record.dead_since() };
        let mut batch = Batch::new();
        batch.put(storage_key.clone(), stored::encode(storage_key, None, bytes));

        let key = KeyHash::of(storage_key);
        if let Err(greatest) =
            promises.lock().begin_accept(key, version.ballot, stored.map(|stored| stored.ballot))
        {
            return Ok(Response::Outbid(greatest));
        }
        self.force_sync(storage_key);
        let written = self.write_record(storage_key, &mut batch, Some(change));
        promises.lock().end_accept(written.is_ok().then_some(version.ballot));
        if let (Ok(()), Some(share)) = (&written, share) {
            self.disks.reserve.count(share, bytes.len());
        }
        match written {
            Ok(()) => Ok(Response::Accepted),
            // Not even the reserve is left. The coordinator must learn that, because it may find a way without a write.
            Err(Cause::Storage(_)) if self.check_room(0).is_err() => Err(self.disk_full()),
            Err(cause) => Err(cause),
        }
    }

    /// The share of the reserve that a version may use. The new value of a client has none.
    fn share_for(&self, storage_key: &[u8], version: &CasVersion) -> Option<Share> {
        if !version.receipts.has_new_effect() {
            return Some(Share::Reads);
        }
        let (_, keyspace) = schema::split_range(storage_key)?;
        self.map.borrow().keyspace_by_id(keyspace)?.is_internal().then_some(Share::Ledger)
    }
}
