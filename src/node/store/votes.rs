//! What the writer does for Paxos: it accepts versions of `cas` keyspaces, and stores the bound of their promises
//! (`src/replica/promises.rs`) and the votes on the cluster map. All are synced before they are told, also with `durability = "interval"`.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::Committer;
use super::job::{Job, Vote, copy_cause};
use super::prepared::Prepared;
use super::reserve::Share;
use super::writer::{Writer, load_cause};
use crate::history::page::Page;
use crate::quorum::cas::messages::Response;
use crate::replica::fetch::fetch_for_get;
use crate::replica::hold_list::Pointer;
use crate::replica::mint::put_number;
use crate::replica::partition_copies::Condition;
use crate::replica::promises::Promises;
use crate::replica::stored::{self, LoadError};
use crate::storage::{Batch, StorageError, Write, schema};
use crate::types::error::Cause;
use crate::types::policy::Durability;
use crate::version::cas::version::{BallotNumber, CasBallot, CasVersion};
use crate::version::fingerprint::HashedChange;
use crate::version::record::{Change, Record};

/// What a vote changes, unless a promise forbids it.
struct Judged {
    /// The ballot of the record that it replaces.
    stored: Option<CasBallot>,
    change: HashedChange,
    share: Option<Share>,
    ended_hold: Option<Pointer>,
    hold: Option<Pointer>,
}

impl Judged {
    fn add_to<'a>(&self, prepared: &mut Prepared<'a>, Vote { storage_key, bytes, .. }: &'a Vote) {
        prepared
            .batch
            .put(storage_key.clone(), stored::encode_as(schema::XXH3_VALUE_VERSION, storage_key, bytes));
        prepared.records.push((storage_key, self.change));
        if let Some(pointer) = &self.ended_hold {
            prepared.batch.delete(pointer.key());
        }
        if let Some(pointer) = &self.hold {
            prepared.batch.put(pointer.key(), Bytes::new());
        }
    }
}

impl Committer {
    /// Fails as [`Cause::DiskFull`] if this node would refuse a value of this size.
    pub fn check_room(&self, bytes: usize) -> Result<(), Cause> {
        self.writer().check_room(bytes)
    }

    /// The same if that share of the reserve is used up.
    pub fn check_reserve(&self, share: Share) -> Result<(), Cause> {
        self.writer().check_reserve(share)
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
    /// rely on such keys, for example on this node's vote on the next cluster map, so a crash must not lose them. They also rely on it that
    /// the deleted hint of a fallback does not come back (`src/hinted/reports.rs`).
    pub(super) fn write_own_state(&self, batch: &Batch) -> Result<(), Cause> {
        for write in &batch.writes {
            let is_relied_on = match write.key().first() {
                Some(&schema::STAND_IN_TAG) => matches!(write, Write::Delete(_)),
                tag => tag == Some(&schema::META_TAG),
            };
            if is_relied_on {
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

    /// Votes on versions of different keys, or on none of them.
    pub(super) fn accept(&self, votes: &[Vote]) -> Result<Vec<Response>, Cause> {
        let judged: Vec<Judged> =
            votes.iter().map(|vote| self.judge(vote, votes.len() > 1)).collect::<Result<_, _>>()?;
        let mut prepared = Prepared::for_records(votes.len());
        let mut responses = Vec::with_capacity(votes.len());
        let mut accepted = Vec::with_capacity(votes.len());
        for (vote, judged) in votes.iter().zip(judged) {
            let begun =
                vote.voter.promises.lock().begin_accept(vote.hash, vote.version.ballot, judged.stored);
            responses.push(begun.map_or_else(Response::Outbid, |()| Response::Accepted));
            if begun.is_ok() {
                self.force_sync(&vote.storage_key);
                judged.add_to(&mut prepared, vote);
                accepted.push((vote, judged));
            }
        }
        let written = self.write_prepared(prepared).map(drop);
        for (vote, judged) in accepted {
            vote.voter.promises.lock().end_accept(vote.hash, written.is_ok().then_some(vote.version.ballot));
            if written.is_ok() {
                self.note_accepted(vote, judged);
            }
        }
        match written {
            Ok(()) => Ok(responses),
            // Not even the reserve is left. The coordinator must learn that, because it may find a way without a write.
            Err(Cause::Storage(_)) if self.check_room(0).is_err() => Err(self.disk_full()),
            Err(cause) => Err(cause),
        }
    }

    /// Reads the record that a version replaces, and checks everything but the promises.
    fn judge(&self, vote: &Vote, is_in_company: bool) -> Result<Judged, Cause> {
        let Vote { storage_key, tree, version, bytes, .. } = vote;
        self.copies.lock().check(Condition::Counts(*tree, version.ballot.epoch)).map_err(copy_cause)?;
        // The promise has just read this record, or the last vote has written it. So it is in a cache. Its receipts don't matter here.
        let old = fetch_for_get(&*self.storage, storage_key).map_err(|error| {
            if let LoadError::Damaged(_) = error {
                self.suspect(storage_key);
            }
            load_cause(&error)
        })?;
        let old = old.as_ref().map(|old| &*old.record);
        let stored = old.map(Record::cas).transpose().map_err(|bad| Cause::Storage(bad.to_string()))?;
        let grows = version.register.bytes() > old.map_or(0, Record::payload_bytes);
        let keeps_old_value =
            stored.is_some_and(|stored| version.register.outbox_bytes() > stored.register.outbox_bytes());
        let mut share = None;
        if (grows || keeps_old_value)
            && let Err(full) = self.check_room(bytes.len())
        {
            let ends_hold = !grows && stored.is_some_and(|stored| stored.register.hold.is_some());
            let is_delete = ends_hold || (!grows && version.receipts.has_new_effect());
            share = if is_delete { Some(Share::OldValues) } else { self.share_for(storage_key, version) };
            // A release only counts. It can't be refused, because its transaction is decided.
            if !ends_hold {
                self.check_reserve(share.ok_or(full)?)?;
            }
            // The check has not counted the other votes of the batch, so this one must be tried alone.
            if is_in_company {
                return Err(self.disk_full());
            }
        }
        let record = Record::Cas(version.clone());
        let before = old.map(Record::digest);
        let change = Change { before, after: Some(record.digest()), dead_since: record.dead_since() };
        let pointer = |version: &CasVersion| Pointer::of(storage_key, &version.register.holder()?);
        let (old_hold, new_hold) = (stored.and_then(|stored| pointer(stored)), pointer(version));
        Ok(Judged {
            stored: stored.map(|stored| stored.ballot),
            change: HashedChange::of(storage_key, change),
            share,
            ended_hold: old_hold.filter(|old| Some(old) != new_hold.as_ref()),
            hold: new_hold,
        })
    }

    fn note_accepted(&self, vote: &Vote, Judged { share, ended_hold, hold, .. }: Judged) {
        if let Some(share) = share {
            self.disks.reserve.count(share, vote.bytes.len());
        }
        if let Some(pointer) = ended_hold {
            vote.voter.held.lock().0.remove(&pointer);
        }
        if let Some(pointer) = hold {
            let run_by = vote.version.register.holder().and_then(|holder| holder.run_by);
            vote.voter.held.lock().add(self.clock.mono(), pointer, run_by);
            vote.voter.has_holds.notify_one();
        }
    }

    /// The share of the reserve that a version may use. The new value of a client has none.
    fn share_for(&self, storage_key: &[u8], version: &CasVersion) -> Option<Share> {
        if !version.receipts.has_new_effect() {
            return Some(Share::Reads);
        }
        let (_, keyspace) = schema::split_range(storage_key)?;
        let map = self.map.borrow();
        let keyspace = map.keyspace_by_id(keyspace)?;
        if keyspace.is_ledger() {
            return Some(Share::Ledger);
        }
        (keyspace.is_volume() && Page::is_bare(version.register.value()?)).then_some(Share::Seals)
    }
}
