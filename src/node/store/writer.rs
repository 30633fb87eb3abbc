//! Carries out the jobs of the commit thread. No other code writes to the storage of a node.
//!
//! The jobs that wait are carried out one after the other, synced together, and then acknowledged. Each job
//! reads, merges and writes before the next one begins. So two writes to one key can't overwrite each other. Offers that follow each
//! other and have nothing in common are carried out as one job (`offer_batch.rs`).
//!
//! Invariants:
//! 1. With `durability = "always"` nothing is acknowledged before it is synced. If a reader finds a key that
//!    is written but not yet synced, it waits for the sync. So it never returns a value that a power cut
//!    could still remove (G2, G3).
//! 2. After a failed write or sync nothing is acknowledged any more, because it is unknown what the disk
//!    holds. The writes of that group may have been applied, but no reader sees them.
//! 3. The metric of remembered request ids agrees with the storage, from the first job on.
//! 4. Before a record is written, this node's clock is set forward to the stamp of the record, and the new
//!    bound of the clock is written. So the clock is ahead of every stamp that the node has stored, even
//!    after a restart. `src/replica/refill.rs` relies on that.
//! 5. A record is written only if its keyspace has not been dropped. To check that, the cluster map is read
//!    after the job was taken from the queue. So nothing is written after the last sweep of a dropped
//!    keyspace.
//! 6. While the owners of partitions change, a write is made only if this node still counts as an owner when its turn
//!    comes (`src/node/store/partition_copies.rs`). So nothing is acknowledged that another node has not copied.

use std::collections::{BTreeSet, HashSet};
use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, watch};

use super::job::{Done, EarlyResults, Job, copy_cause, dropped_keyspace, refuse, stamp_of};
use super::offer_batch::OfferBatch;
use crate::antientropy::forest::Forest;
use crate::canary::{self, Canary};
use crate::node::host::env::Clock;
use crate::replica::copied::Copied;
use crate::replica::last_purge;
use crate::replica::mint::{MintError, Minter};
use crate::replica::open_offers::OpenOffers;
use crate::replica::partition_copies::PartitionCopies;
use crate::replica::quarantine::Quarantine;
use crate::replica::refill::Refill;
use crate::replica::request_memory::{self, RequestMemory};
use crate::replica::stamp_cache::StampCache;
use crate::replica::stored::{self, LoadError};
use crate::ring::layout::ClusterMap;
use crate::ring::release::ReleaseLevel;
use crate::storage::{Batch, Storage, StorageError, Write, schema};
use crate::telemetry::metrics::Metrics;
use crate::tombstone::due::DeadRecord;
use crate::types::error::{Cause, Invalid};
use crate::types::policy::Durability;
use crate::types::time::{Mono, WallMs};
use crate::version::fingerprint::HashedChange;
use crate::version::hlc::Stamp;
use crate::version::record::Change;

/// The parts that the commit thread uses.
pub struct Parts {
    /// The storage.
    pub storage: Arc<dyn Storage>,
    /// Makes stamps and dots (names of versions).
    pub minter: Minter,
    /// The Merkle trees.
    pub forest: Forest,
    /// The damaged records.
    pub quarantine: Quarantine,
    /// All partition copies of this node.
    pub copies: PartitionCopies,
    /// The refill of a lost disk.
    pub refill: Arc<Refill>,
    /// The stamp cache. It must be empty.
    pub stamps: StampCache,
    /// Whether writes are synced before they are acknowledged.
    pub durability: Durability,
    /// The clock of the node.
    pub clock: Arc<dyn Clock>,
    /// The metrics.
    pub metrics: Arc<Metrics>,
    /// The level that the data directory had at the start. Older releases refuse the directory.
    pub directory_level: ReleaseLevel,
    /// The cluster map.
    pub map: watch::Receiver<Arc<ClusterMap>>,
}

/// The keys that are written and not yet synced.
#[derive(Default)]
pub struct Unsynced {
    /// The number of the group that is in progress.
    pub group: u64,
    /// Fingerprints of the keys.
    pub keys: HashSet<u64, foldhash::fast::FixedState>,
}

/// The state of the commit thread. Readers share it.
pub struct Writer {
    pub(super) storage: Arc<dyn Storage>,
    pub(super) minter: Mutex<Minter>,
    pub(super) forest: Mutex<Forest>,
    pub(super) quarantine: Mutex<Quarantine>,
    pub(super) copies: Mutex<PartitionCopies>,
    pub(super) stamps: Mutex<StampCache>,
    /// Wakes the task that does what the partition copies want.
    pub(super) copies_due: Notify,
    /// Records that can't be read and are not yet set aside.
    pub(super) suspects: Mutex<BTreeSet<Vec<u8>>>,
    pub(super) suspected: Notify,
    /// Damaged records of which another version has arrived since the healer last asked.
    pub(super) renewed: Mutex<BTreeSet<Vec<u8>>>,
    /// The versions that have lately arrived as copies.
    pub(super) copied: Mutex<Copied>,
    pub(super) offers: Mutex<OpenOffers>,
    pub(super) refill: Arc<Refill>,
    pub(super) unsynced: Mutex<Unsynced>,
    /// The number of the last group that was synced, or has failed.
    pub(super) synced: watch::Sender<u64>,
    /// Whether a write or a sync has failed.
    pub(super) failed: AtomicBool,
    /// Whether the node stops.
    pub(super) stopping: AtomicBool,
    /// Knows where the outcomes of requests are stored.
    pub(super) requests: RwLock<RequestMemory>,
    /// The data directory has at least this level.
    pub(super) directory_level: Mutex<ReleaseLevel>,
    /// How long the last group took, in microseconds.
    pub(super) group_us: AtomicU64,
    /// When the bound of the clock was last written, in microseconds of the monotonic clock.
    bound_at: AtomicU64,
    /// The bound of the clock that is on stable storage. It is 0 if writes are acknowledged before they are
    /// synced.
    pub(super) durable_clock: AtomicU64,
    /// A bound of the clock that is as durable as the writes that this node acknowledges. Other nodes are not told this one.
    pub(super) kept_bound: AtomicU64,
    /// Whether the other nodes are told this bound.
    pub(super) tells_clock: AtomicBool,
    pub(super) durability: Durability,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) map: watch::Receiver<Arc<ClusterMap>>,
}

/// While anything is written, the bound of the clock is increased at least this often, in microseconds. The
/// bound shows other nodes when a disk was replaced by an older copy. Stamps are not enough for that, because
/// they may not grow while the clock is behind them.
const BOUND_EVERY_US: u64 = 1_000_000;

/// A short hash of a key, for the set of keys that are not yet synced.
pub fn fingerprint(key: &[u8]) -> u64 {
    foldhash::quality::FixedState::default().hash_one(key)
}

/// Acknowledges a job after its sync, or reports why the sync has failed.
type Acknowledge = Box<dyn FnOnce(Result<(), Cause>) + Send>;

/// Jobs that were carried out together, and wait for their sync.
#[derive(Default)]
pub(super) struct Group {
    number: u64,
    pub acknowledge: Vec<Acknowledge>,
    /// The new versions that other nodes may have before the sync.
    pub early: EarlyResults,
    pub wrote: bool,
    /// The bound of the clock that was last written.
    clock_bound: Stamp,
}

/// The jobs of a group after its sync.
#[must_use = "the jobs wait for their results"]
pub(super) struct Results {
    acknowledge: Vec<Acknowledge>,
    synced: Result<(), Cause>,
}

impl Results {
    /// Gives each job its result.
    pub fn acknowledge(self) {
        self.acknowledge.into_iter().for_each(|done| done(self.synced.clone()));
    }
}

/// Reads the remembered requests. This must be done before the node answers anything, or it would take repeated requests for
/// new ones.
pub(super) fn load_requests(storage: &dyn Storage, now: Mono) -> RequestMemory {
    RequestMemory::load(storage, now).unwrap_or_else(|error| {
        tracing::error!(%error, "the remembered requests can't be read");
        RequestMemory::lost(now)
    })
}

/// Reads the firm consents. If one is damaged, the node has lost a part of what it knew about recent requests.
fn load_offers(storage: &dyn Storage, now: Mono, bound: Stamp, requests: &mut RequestMemory) -> OpenOffers {
    let (offers, damaged) = OpenOffers::load(storage, now, bound);
    if let Some(damaged) = damaged {
        tracing::error!("a stored consent to the timestamp of a write can't be read");
        requests.note_loss(now);
        let mut batch = request_memory::loss_batch();
        damaged.into_iter().for_each(|key| batch.delete(key));
        // If this fails, the next start finds the damage again.
        let _ = storage.write(&batch);
    }
    offers
}

impl Writer {
    /// A writer that has not carried out any job yet.
    pub fn new(parts: Parts) -> Writer {
        let Parts {
            storage,
            minter,
            forest,
            quarantine,
            copies,
            refill,
            stamps,
            durability,
            clock,
            metrics,
            map,
            directory_level,
        } = parts;
        let mut requests = load_requests(&*storage, clock.mono());
        let offers = load_offers(&*storage, clock.mono(), minter.clock().bound(), &mut requests);
        metrics.requests_remembered.set(requests.count());
        Writer {
            storage,
            offers: Mutex::new(offers),
            refill,
            minter: Mutex::new(minter),
            forest: Mutex::new(forest),
            quarantine: Mutex::new(quarantine),
            copies: Mutex::new(copies),
            stamps: Mutex::new(stamps),
            copies_due: Notify::new(),
            suspects: Mutex::default(),
            suspected: Notify::new(),
            renewed: Mutex::default(),
            copied: Mutex::default(),
            unsynced: Mutex::default(),
            synced: watch::Sender::new(0),
            failed: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            requests: RwLock::new(requests),
            directory_level: Mutex::new(directory_level),
            group_us: AtomicU64::new(0),
            bound_at: AtomicU64::new(0),
            durable_clock: AtomicU64::new(0),
            kept_bound: AtomicU64::new(0),
            tells_clock: AtomicBool::new(false),
            durability,
            clock,
            metrics,
            map,
        }
    }

    /// Whether the node stops, so that no further group may begin.
    pub(super) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    /// Carries out the jobs that wait. Returns `None` if the storage has failed before.
    pub(super) fn write_group(&self, jobs: &mut Vec<Job>) -> Option<Group> {
        if self.failed.load(Ordering::Acquire) {
            let cause = Cause::Storage("a sync has failed; the node must be restarted".into());
            jobs.drain(..).for_each(|job| refuse(job, cause.clone()));
            return None;
        }
        self.metrics.commit_groups.inc();
        self.metrics.commit_jobs.inc_by(u64::try_from(jobs.len()).unwrap_or(0));
        let number = {
            let mut unsynced = self.unsynced.lock();
            unsynced.group += 1;
            unsynced.group
        };
        let mut group = Group { number, ..Group::default() };
        if let Err(cause) = self.follow_stamps(jobs, &mut group.wrote) {
            jobs.drain(..).for_each(|job| refuse(job, cause.clone()));
        }
        // The map is read after the jobs were taken, see invariant 5.
        let map = self.map.borrow().clone();
        let mut offers = OfferBatch::for_jobs(jobs.len());
        for job in jobs.drain(..) {
            if let Some(id) = dropped_keyspace(&job, &map) {
                refuse(job, Cause::UnknownKeyspace(format!("id {id}, dropped")));
                continue;
            }
            if !matches!(&job, Job::Offer(write, _) if offers.has_room_for(write)) {
                self.answer_offers(&mut offers, &mut group);
            }
            let acknowledge = self.run_job(job, &mut offers, &mut group.early, &mut group.wrote);
            group.acknowledge.extend(acknowledge);
        }
        self.answer_offers(&mut offers, &mut group);
        group.clock_bound = self.minter.lock().clock().bound();
        Some(group)
    }

    /// Keeps invariant 4: sets the clock forward to the stamps of these jobs, and writes its new bound.
    fn follow_stamps(&self, jobs: &[Job], wrote: &mut bool) -> Result<(), Cause> {
        let now = self.clock.mono();
        let is_due = now.micros_since(Mono(self.bound_at.load(Ordering::Relaxed))) > BOUND_EVERY_US;
        let bound = self.minter.lock().follow(jobs.iter().filter_map(stamp_of), is_due);
        if bound.writes.is_empty() {
            return Ok(());
        }
        self.bound_at.store(now.0, Ordering::Relaxed);
        self.write(&bound, wrote).inspect_err(|_| self.minter.lock().forget_leases())
    }

    /// Syncs a group. Early versions that were not taken from it are never announced.
    pub(super) fn sync(&self, group: Group) -> Results {
        let Group { number, acknowledge, wrote, clock_bound, .. } = group;
        assert!(number > *self.synced.borrow(), "groups are synced in the order in which they were written");
        let is_forced = || !self.unsynced.lock().keys.is_empty();
        let result = if wrote && (self.durability == Durability::Always || is_forced()) {
            self.storage.sync().map_err(|error| Cause::InDoubt(error.to_string()))
        } else {
            Ok(())
        };
        let result = match self.failed.load(Ordering::Acquire) {
            true => result.and(Err(Cause::InDoubt("a write has failed; the node must be restarted".into()))),
            false => result,
        };
        if let Err(cause) = &result {
            tracing::error!(?cause, "the storage failed: this node acknowledges nothing any more");
            self.failed.store(true, Ordering::Release);
        } else {
            self.unsynced.lock().keys.clear();
            self.kept_bound.fetch_max(clock_bound.0, Ordering::Relaxed);
            if self.durability == Durability::Always && self.tells_clock.load(Ordering::Acquire) {
                self.durable_clock.fetch_max(clock_bound.0, Ordering::AcqRel);
            }
        }
        self.synced.send_replace(number);
        Results { acknowledge, synced: result }
    }

    /// Carries out one job. Returns the function that acknowledges it, which must be called after the sync. An offer is only added to
    /// `offers`.
    fn run_job(
        &self,
        job: Job,
        offers: &mut OfferBatch,
        early: &mut EarlyResults,
        wrote: &mut bool,
    ) -> Option<Acknowledge> {
        match job {
            Job::Mint(write, .., done) if write.is_outdated(self.clock.mono()) => {
                done(Err(Cause::NotBegun));
                None
            }
            Job::Mint(write, on_made, done) => {
                let minted = self.mint(&write, wrote);
                if let Ok(minted) = &minted
                    && self.may_leave_early(&write, minted)
                {
                    let minted = minted.clone();
                    early.add(move || on_made(minted));
                }
                once_synced(minted, done)
            }
            Job::Offer(write, to) => {
                offers.push(write, to);
                None
            }
            Job::Adopt(consents, done) => once_synced(self.adopt(&consents, wrote), done),
            Job::Apply(incoming, done) => once_synced(self.apply(&incoming, wrote), done),
            Job::Accept(vote, done) => once_synced(self.accept(&vote, wrote), done),
            Job::BoundPromises(promises, done) => once_synced(self.bound_promises(&promises, wrote), done),
            Job::Page(page, from, done) => once_synced(self.store_page(&page, from, wrote), done),
            Job::Write(batch, done) => once_synced(self.write_own_state(&batch, wrote), done),
            Job::Gap(keyspace, gap, done) => once_synced(self.list_gap(keyspace, gap, wrote), done),
            Job::Build(step, done) => once_synced(self.build_index(&step, wrote), done),
            Job::Purge(doomed, done) => once_synced(self.purge(&doomed, wrote), done),
            Job::Forget(most, done) => once_synced(self.forget_requests(most, wrote), done),
            Job::Tend(all, done) => once_synced(self.tend(all, wrote), done),
            Job::SetAside(key, done) => once_synced(self.set_aside(&key, wrote), done),
            Job::Restore(key, held, done) => once_synced(self.restore(&key, &held, wrote), done),
            Job::Mend(mending, done) => once_synced(self.mend(&mending, wrote), done),
            Job::Follow(map, batch, done) => once_synced(self.follow_map(map, batch, wrote), done),
            Job::PartitionCopy(tree, event, done) => once_synced(self.step_copy(tree, event, wrote), done),
            Job::If(condition, job) => {
                let checked = self.copies.lock().check(condition);
                match checked {
                    Ok(()) => self.run_job(*job, offers, early, wrote),
                    Err(refusal) => {
                        refuse(*job, copy_cause(refusal));
                        None
                    }
                }
            }
        }
    }

    /// Deletes the given dead records with their index entries, except those that have changed since.
    fn purge(&self, doomed: &[DeadRecord], wrote: &mut bool) -> Result<usize, Cause> {
        let mut purged = 0;
        for DeadRecord { storage_key, digest } in doomed {
            let found = match stored::load(&*self.storage, storage_key) {
                // A damaged record is not the one that was meant. The others can still be purged.
                Err(LoadError::Damaged(_)) => {
                    self.suspect(storage_key);
                    continue;
                }
                found => found.map_err(|error| load_cause(&error))?,
            };
            let blind = canary::is_on(Canary::PurgedBlindly);
            let Some(found) = found.filter(|found| blind || found.record.digest() == *digest) else {
                continue;
            };
            let since = found.record.dead_since().or(blind.then_some(WallMs(0)));
            let Some(since) = since else { continue };
            assert!(blind || found.record.live(WallMs(u64::MAX)).is_empty(), "only dead records are purged");
            if purged == 0 {
                let last = last_purge::before_purge(&*self.storage, self.clock.wall());
                self.write(&last, wrote)?;
            }
            let mut batch = Batch::new();
            batch.delete(storage_key.clone());
            batch.delete(schema::dead_key(since, storage_key));
            let before = Some(found.record.digest());
            let change = Change { before, after: None, dead_since: None };
            self.write_record(storage_key, &mut batch, Some(change), wrote)?;
            purged += 1;
        }
        Ok(purged)
    }

    /// Writes a batch that has these records in it, in this order, and updates their Merkle trees. No feed hears of them.
    pub(super) fn write_unlisted(
        &self,
        records: &[(&[u8], HashedChange)],
        batch: &mut Batch,
        wrote: &mut bool,
    ) -> Result<(), Cause> {
        if records.is_empty() {
            return self.write(batch, wrote);
        }
        let mut written = batch.writes.iter().map(Write::key);
        assert!(
            records.iter().all(|(storage_key, _)| written.any(|key| key == *storage_key)),
            "the Merkle tree must not be told of a record that the batch does not write"
        );
        let mut forest = self.forest.lock();
        for (storage_key, change) in records {
            if let Some(mark) = forest.before_write(storage_key) {
                batch.writes.insert(0, mark);
            }
            if let Some(since) = change.dead_since {
                batch.put(schema::dead_key(since, storage_key), Vec::new());
            }
        }
        self.write(batch, wrote)?;
        let now = self.clock.mono();
        for (storage_key, change) in records {
            forest.written(now, storage_key, *change);
        }
        Ok(())
    }

    /// Why a value is refused when this node has no room for it.
    pub(super) fn disk_full(&self) -> Cause {
        let me = self.minter.lock().node();
        Cause::DiskFull(
            self.map.borrow().member(me).map_or_else(|| me.to_string(), |member| member.name.clone()),
        )
    }

    /// Writes a batch, with the entries that indexes need for it. Its keys count as unsynced before readers can see them.
    pub(super) fn write(&self, batch: &Batch, wrote: &mut bool) -> Result<(), Cause> {
        let indexed = self.with_entries(batch);
        if self.durability == Durability::Always {
            let mut unsynced = self.unsynced.lock();
            unsynced.keys.extend(batch.writes.iter().map(|write| fingerprint(write.key())));
        }
        *wrote = true;
        let growth = self.read_requests().growth(&*self.storage, batch);
        let written = self.storage.write(indexed.as_ref().unwrap_or(batch)).map_err(|error| match error {
            StorageError::Full | StorageError::Unreadable(_) => Cause::Storage(error.to_string()),
            StorageError::LongKey { .. } => Cause::Invalid(Invalid::new("key", error.to_string())),
            error => {
                self.failed.store(true, Ordering::Release);
                Cause::InDoubt(error.to_string())
            }
        });
        if written.is_ok() {
            self.stamps.lock().note(batch);
            self.change_requests(|memory| memory.note(batch, growth, self.clock.mono()));
        }
        written
    }
}

/// Returns the function that acknowledges a successful job, to be called after the sync. The failure of a job
/// is reported at once.
fn once_synced<T: Send + 'static>(result: Result<T, Cause>, done: Done<T>) -> Option<Acknowledge> {
    match result {
        Ok(value) => Some(Box::new(move |synced| done(synced.map(|()| value)))),
        Err(cause) => {
            done(Err(cause));
            None
        }
    }
}

/// The failure of a request that needed a record which can't be read.
pub fn load_cause(error: &LoadError) -> Cause {
    Cause::Storage(error.to_string())
}

/// The failure of a request for which no version could be made.
pub fn mint_cause(error: MintError) -> Cause {
    match error {
        MintError::Load(error) => load_cause(&error),
        MintError::TooManySiblings(count) => Cause::TooManySiblings(count),
        MintError::Forged => Cause::Invalid(Invalid::new("context", error.to_string())),
        MintError::TooLarge(_) => Cause::Invalid(Invalid::new("value", error.to_string())),
    }
}
