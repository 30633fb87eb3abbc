//! Answers coordinators, the own one too, with promises and votes.
//!
//! A promise is made before the record is read, and needs no job of a shard. So it does not wait for the syncs of other keys.

use std::sync::Arc;

use parking_lot::Mutex;

use super::backups::RunningBackups;
use crate::node::host::env::Clock;
use crate::node::host::tasks::spawn_boxed;
use crate::node::store::Committer;
use crate::node::store::job::{Done, Job, Vote, copy_cause};
use crate::node::store::shown::Shown;
use crate::node::store::writer::load_cause;
use crate::quorum::cas::messages::Response;
use crate::replica::annexes::Annexes;
use crate::replica::fetch::Copy;
use crate::replica::partition_copies::Condition;
use crate::replica::promises::{KeyHash, Promised, Promises};
use crate::replica::refill::Refill;
use crate::rpc::messages::cas::Motion;
use crate::storage::Storage;
use crate::telemetry::metrics::Metrics;
use crate::types::error::Cause;
use crate::types::ids::TreeId;
use crate::types::limits::TIMEOUT_DEFAULT;
use crate::version::cas::version::{BallotNumber, CasBallot};

/// This node as a replica of `cas` keys.
pub struct Acceptor {
    pub promises: Arc<Mutex<Promises>>,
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
        match motion {
            Motion::Prepare(ballot) => self.promise(tree, storage_key, ballot, done),
            Motion::Accept(version, bytes, annex) => {
                // Even if this replica refuses the version, the next coordinator may find it on another one.
                if let Some(annex) = annex {
                    self.annexes.lock().keep(self.clock.mono(), KeyHash::of(&storage_key), annex);
                }
                self.backups.note_vote(tree.keyspace, &version.register);
                let condition = Condition::Counts(tree, version.ballot.epoch);
                let vote = Vote { promises: self.promises.clone(), storage_key, version, bytes };
                self.committer.submit_if(condition, Job::Accept(vote, done));
            }
        }
    }

    /// When this returns, each vote at or below `number` is on the disk, or will never be given.
    pub async fn fence(&self, number: BallotNumber) -> Result<BallotNumber, Cause> {
        let greatest = self.promises.lock().fence(number);
        self.committer.secure_promises(&self.promises).await.map(|()| greatest)
    }

    fn promise(
        self: &Arc<Self>,
        tree: TreeId,
        storage_key: Vec<u8>,
        ballot: CasBallot,
        done: Done<Response>,
    ) {
        let key = KeyHash::of(&storage_key);
        let mut promises = self.promises.lock();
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
            let Acceptor { committer, promises, .. } = &*acceptor;
            if promised == Promised::AfterCommit
                && let Err(cause) = committer.secure_promises(promises).await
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
