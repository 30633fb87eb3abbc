//! Answers coordinators, the own one too, with promises and votes.
//!
//! A promise is made before the record is read, and needs no job of a shard. So it does not wait for the syncs of other keys.

use std::sync::Arc;

use parking_lot::Mutex;

use super::backups::RunningBackups;
use crate::node::host::env::Clock;
use crate::node::host::tasks::spawn_boxed;
use crate::node::store::Committer;
use crate::node::store::job::{Done, Job, Vote, Voter, copy_cause};
use crate::node::store::shown::Shown;
use crate::node::store::writer::load_cause;
use crate::quorum::cas::messages::{Response, Terms};
use crate::replica::annexes::Annexes;
use crate::replica::fetch::{Copy, fetch_for_get};
use crate::replica::promises::{KeyHash, Promised};
use crate::replica::refill::Refill;
use crate::rpc::messages::cas::Motion;
use crate::storage::Storage;
use crate::telemetry::metrics::Metrics;
use crate::types::error::Cause;
use crate::types::ids::{Nonce, TreeId};
use crate::types::limits::TIMEOUT_DEFAULT;
use crate::version::cas::version::{BallotNumber, CasBallot, CasVersion};
use crate::version::record::Record;
use crate::version::{codec, large};

/// This node as a replica of `cas` keys.
pub struct Acceptor {
    pub voter: Arc<Voter>,
    /// That of this node.
    pub process: Nonce,
    pub annexes: Mutex<Annexes>,
    pub committer: Committer,
    pub refill: Arc<Refill>,
    pub backups: RunningBackups,
    pub clock: Arc<dyn Clock>,
    pub metrics: Arc<Metrics>,
}

type Found = Result<Shown<Option<Copy>>, Cause>;

impl Acceptor {
    /// Calls `done`, perhaps at once. [`Cause::OwnersChanged`] says that the ballot is of an earlier epoch.
    pub fn answer(
        self: &Arc<Self>,
        tree: TreeId,
        storage_key: Vec<u8>,
        motion: Motion,
        done: Done<Response>,
    ) {
        if self.refill.lacks(tree) {
            return done(Err(Cause::NotServing("being refilled, and does not vote yet".into())));
        }
        let hash = KeyHash::of(&storage_key);
        let (version, bytes, annex, terms) = match motion {
            Motion::Prepare(ballot, _) => return self.promise(tree, storage_key, hash, ballot, done),
            Motion::Accept(version, bytes, annex, terms) => (version, bytes, annex, terms),
        };
        // Even if this replica refuses the version, the next coordinator may find it on another one.
        if let Some(annex) = annex {
            self.annexes.lock().keep(self.clock.mono(), hash, annex);
        }
        let vote = Vote { voter: self.voter.clone(), storage_key, hash, tree, version, bytes };
        match terms {
            Some(terms) => self.vote_quickly(vote, terms, done),
            None => self.vote(vote, done),
        }
    }

    fn vote(&self, vote: Vote, done: Done<Response>) {
        self.backups.note_vote(vote.tree.keyspace, &vote.version.register);
        self.committer.submit(Job::Accept(vote, done));
    }

    /// Both phases in one request. The promise also brings a cold record into the caches, so the job does not wait for the disk.
    fn vote_quickly(self: &Arc<Self>, vote: Vote, terms: Terms, done: Done<Response>) {
        let (tree, storage_key, hash, ballot) =
            (vote.tree, vote.storage_key.clone(), vote.hash, vote.version.ballot);
        let acceptor = self.clone();
        let go_on = move |promised: Result<Response, Cause>| {
            let ticket = acceptor.voter.promises.lock().ticket(acceptor.process);
            let Some(refusal) = promised.map(|promised| terms.refusal(promised, ticket)).transpose() else {
                return acceptor.vote(vote, done);
            };
            acceptor.voter.promises.lock().bar(acceptor.clock.mono(), hash, ballot);
            done(refusal);
        };
        self.promise(tree, storage_key, hash, ballot, Box::new(go_on));
    }

    /// Whether nothing here speaks against a write through any home replica: the key is quiet, no coordinator has lately read it, and
    /// it has no pinned receipts, which grow old only while one process makes the versions.
    pub fn is_quiet(&self, storage_key: &[u8]) -> bool {
        if self.voter.promises.lock().is_promised(KeyHash::of(storage_key)) {
            return false;
        }
        let has_no_pinned = |record: Record| record.cas().is_ok_and(|version| version.receipts.pinned() == 0);
        match self.committer.read_cached(|storage| fetch_for_get(storage, storage_key)) {
            // A record that has left the caches was not written lately.
            None | Some(Ok(None)) => true,
            Some(Ok(Some(copy))) => {
                copy.record.cas().is_ok_and(|version| version.register.is_quiet(self.clock.wall()))
                    && codec::decode_record(&copy.bytes).is_ok_and(has_no_pinned)
            }
            Some(Err(_)) => false,
        }
    }

    /// This replica's version of the key, if that is in the caches. It may not be on the disk yet.
    pub fn cached_version(&self, storage_key: &[u8]) -> Option<Arc<CasVersion>> {
        let copy = self.committer.read_cached(|storage| fetch_for_get(storage, storage_key))?.ok()??;
        let record = large::sharing(&copy.bytes, || codec::decode_record(&copy.bytes)).ok()?;
        record.cas().ok().cloned()
    }

    /// Whether this process has made the key's newest version that this replica has.
    pub fn has_written_last(&self, storage_key: &[u8]) -> bool {
        self.cached_version(storage_key).is_some_and(|version| version.receipts.is_made_by(self.process))
    }

    /// When this returns, each vote at or below `number` is on the disk, or will never be given.
    pub async fn fence(&self, number: BallotNumber) -> Result<BallotNumber, Cause> {
        let greatest = self.voter.promises.lock().fence(number);
        self.committer.secure_promises(&self.voter.promises).await.map(|()| greatest)
    }

    fn promise(
        self: &Arc<Self>,
        tree: TreeId,
        storage_key: Vec<u8>,
        key: KeyHash,
        ballot: CasBallot,
        done: Done<Response>,
    ) {
        let mut promises = self.voter.promises.lock();
        let promised = promises.promise(self.clock.mono(), key, ballot);
        self.metrics.cas_promises.set(i64::try_from(promises.count()).unwrap_or(i64::MAX));
        drop(promises);
        let promised = match promised {
            Ok(promised) => promised,
            Err(greatest) => return done(Ok(Response::Outbid(greatest))),
        };
        let read = move |committer: &Committer, storage: &dyn Storage| -> Found {
            // The owners may change during the read, and this node may delete its copy.
            let check =
                || committer.with_copies(|copies| copies.check_read(tree, ballot.epoch)).map_err(copy_cause);
            check()?;
            let found = committer
                .fetch(storage, &storage_key)
                .inspect_err(|error| committer.suspect(&storage_key, error));
            check()?;
            found.map_err(|error| load_cause(&error))
        };
        if promised == Promised::Now
            && let Some(found) = self.committer.read_cached(|storage| read(&self.committer, storage))
        {
            return show(found, done);
        }
        let acceptor = self.clone();
        spawn_boxed(async move {
            let Acceptor { committer, voter, .. } = &*acceptor;
            if promised == Promised::AfterCommit
                && let Err(cause) = committer.secure_promises(&voter.promises).await
            {
                return done(Err(cause));
            }
            show(committer.read_disk(TIMEOUT_DEFAULT, read).await.flatten(), done);
        });
    }
}

fn show(found: Found, done: Done<Response>) {
    let response = |synced: Option<Option<Copy>>| {
        let copy = synced.ok_or_else(|| Cause::Storage("a sync has failed".into()))?;
        let version = copy.map(|copy| copy.record.cas().cloned()).transpose();
        version.map(Response::Promised).map_err(|bad| Cause::Storage(bad.to_string()))
    };
    match found {
        Ok(shown) => shown.then(move |synced| done(response(synced))),
        Err(cause) => done(Err(cause)),
    }
}
