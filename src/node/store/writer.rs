//! The state that all writes of a node share, and the way from a job to the storage. No other code writes to the storage of a node.
//!
//! Shards and the commit thread carry out their groups of jobs here (`group.rs`). The keys of a partition belong to one shard, so
//! votes read their records and decide in parallel, and hold [`Writer::order`] only to write. Each other job holds it from start to end.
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
//!    after a restart. `src/replica/refill.rs` and `blind.rs` rely on that.
//! 5. A record is written only if its keyspace has not been dropped. To check that, the cluster map is read
//!    after the job was taken from the queue. So nothing is written after the last sweep of a dropped
//!    keyspace.
//! 6. While the owners of partitions change, a write is made only if this node still counts as an owner when its turn
//!    comes (`src/node/store/partition_copies.rs`). So nothing is acknowledged that another node has not copied.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, watch};

use super::attempt;
use super::damaged::Damaged;
use super::disks::{Disks, full_disks};
use super::hidden_keys::HiddenKeys;
use super::reserve::Share;
use super::stored_bound::StoredBound;
use super::times::Times;
use super::unsynced::Unsynced;
use crate::antientropy::debts::Debt;
use crate::antientropy::forest::Forest;
use crate::node::host::env::Clock;
use crate::replica::dead_walk::SharedSpans;
use crate::replica::mint::{MintError, Minter};
use crate::replica::open_offers::OpenOffers;
use crate::replica::partition_copies::PartitionCopies;
use crate::replica::quarantine::Quarantine;
use crate::replica::refill::Refill;
use crate::replica::request_memory::{self, RequestMemory};
use crate::replica::stamp_cache::StampCache;
use crate::replica::stamp_ceilings::StampCeilings;
use crate::replica::stored::LoadError;
use crate::replica::unfiled_entries::UnfiledEntries;
use crate::ring::layout::ClusterMap;
use crate::storage::{Batch, Storage, StorageError, Write};
use crate::telemetry::metrics::Metrics;
use crate::tombstone::all_probations::AllProbations;
use crate::tombstone::probation::PurgeTimes;
use crate::types::error::{Cause, Invalid};
use crate::types::policy::Durability;
use crate::types::time::Mono;
use crate::version::fingerprint::HashedChange;
use crate::version::hlc::Stamp;

/// The parts that the writer uses.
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
    pub purge_times: PurgeTimes,
    /// The clock of the node.
    pub clock: Arc<dyn Clock>,
    /// The metrics.
    pub metrics: Arc<Metrics>,
    /// The cluster map.
    pub map: watch::Receiver<Arc<ClusterMap>>,
    /// How many shards carry out the jobs.
    pub shards: usize,
}

/// The state of the shards and the commit thread. Readers share it.
pub struct Writer {
    pub(super) storage: Arc<dyn Storage>,
    /// Packs of request ids, entries of journals, marks of trees and bounds of the clock must reach the log in the order in which they
    /// are made. Claims of request ids also expect one job at a time, unless it is an offer. This lock is taken before all others.
    pub(super) order: Mutex<()>,
    pub(super) minter: Mutex<Minter>,
    pub(super) forest: Mutex<Forest>,
    pub(super) damaged: Damaged,
    pub(super) copies: Mutex<PartitionCopies>,
    pub(super) stamps: Mutex<StampCache>,
    pub(super) ceilings: Mutex<StampCeilings>,
    pub(super) dead_spans: SharedSpans,
    pub(super) unfiled: UnfiledEntries,
    pub(super) probations: Mutex<AllProbations>,
    /// Wakes the task that does what the partition copies want.
    pub(super) copies_due: Notify,
    pub(super) offers: Mutex<OpenOffers>,
    pub(super) disks: Arc<Disks>,
    pub(super) hidden_keys: HiddenKeys,
    pub(super) refill: Arc<Refill>,
    pub(super) unsynced: Mutex<Unsynced>,
    /// The groups up to this number are synced.
    pub(super) synced: watch::Sender<u64>,
    /// The first write or sync that has failed.
    pub(super) failure: OnceLock<Cause>,
    /// Whether the node stops.
    pub(super) stopping: AtomicBool,
    /// Knows where the outcomes of requests are stored.
    pub(super) requests: RwLock<RequestMemory>,
    pub(super) times: Times,
    pub(super) bound: StoredBound,
    pub(super) durability: Durability,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) map: watch::Receiver<Arc<ClusterMap>>,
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
            purge_times,
            clock,
            metrics,
            map,
            ..
        } = parts;
        let mut requests = load_requests(&*storage, clock.mono());
        let offers = load_offers(&*storage, clock.mono(), minter.clock().bound(), &mut requests);
        metrics.requests_remembered.set(requests.count());
        Writer {
            storage,
            order: Mutex::default(),
            offers: Mutex::new(offers),
            disks: Arc::default(),
            hidden_keys: HiddenKeys::default(),
            refill,
            ceilings: Mutex::new(StampCeilings::new(minter.clock().bound())),
            dead_spans: SharedSpans::default(),
            unfiled: UnfiledEntries::default(),
            probations: Mutex::new(AllProbations::new(purge_times)),
            minter: Mutex::new(minter),
            forest: Mutex::new(forest),
            damaged: Damaged::new(quarantine),
            copies: Mutex::new(copies),
            stamps: Mutex::new(stamps),
            copies_due: Notify::new(),
            unsynced: Mutex::default(),
            synced: watch::Sender::new(0),
            failure: OnceLock::new(),
            stopping: AtomicBool::new(false),
            requests: RwLock::new(requests),
            times: Times::default(),
            bound: StoredBound::default(),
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

    /// Writes a batch that has these records in it, in this order, and updates their Merkle trees. No feed hears of them.
    /// Each record that is written blindly must have one of the `debts`.
    pub(super) fn write_unlisted(
        &self,
        records: &[(&[u8], HashedChange)],
        debts: Vec<Debt>,
        batch: &mut Batch,
    ) -> Result<(), Cause> {
        if records.is_empty() {
            return self.write(batch);
        }
        let mut written = batch.writes.iter().map(Write::key);
        assert!(
            records.iter().all(|(storage_key, _)| written.any(|key| key == *storage_key)),
            "the Merkle tree must not be told of a record that the batch does not write"
        );
        let replacements = self.disks.meter.before_write(&*self.storage, records, batch, !debts.is_empty());
        let mut forest = attempt::lock(&self.forest).map_err(storage_cause)?;
        let announced = forest.before_writes(records, &debts, batch);
        self.list_dead(records, batch);
        self.write(batch)?;
        self.after_listed(records);
        let now = self.clock.mono();
        for (storage_key, change) in records {
            forest.written(now, storage_key, *change);
        }
        forest.after_writes(announced);
        self.disks.meter.written(&replacements);
        for debt in debts {
            self.metrics.repair.blind_writes.inc();
            forest.owe(now, debt);
        }
        Ok(())
    }

    /// Why a value is refused when this node has no room for it.
    pub(super) fn disk_full(&self) -> Cause {
        let me = self.minter.lock().node();
        full_disks(&self.map.borrow(), &[me])
    }

    /// Refuses a record that needs this share of the reserve, if that is used up.
    pub(super) fn check_reserve(&self, share: Share) -> Result<(), Cause> {
        let has_room = self.disks.reserve.has_room(share, self.storage.disk_space());
        if has_room { Ok(()) } else { Err(self.disk_full()) }
    }

    /// Writes a batch, with the entries that indexes need for it. Its keys count as unsynced before readers can see them.
    pub(super) fn write(&self, batch: &Batch) -> Result<(), Cause> {
        let (indexed, renewed) = self.with_entries(batch);
        if self.durability == Durability::Always {
            self.unsynced.lock().add(batch.writes.iter().map(Write::key));
        }
        let growth = self.read_requests().growth(&*self.storage, batch);
        let whole = indexed.as_ref().unwrap_or(batch);
        let keys = whole.writes.iter().map(Write::key).chain(renewed.iter().map(Vec::as_slice));
        let write = || self.unfiled.writing(whole, || self.storage.write(whole));
        let written = self.dead_spans.writing(keys, write).map_err(|error| match error {
            StorageError::Full | StorageError::Unreadable(_) | StorageError::NotCached => {
                Cause::Storage(error.to_string())
            }
            StorageError::LongKey { .. } => Cause::Invalid(Invalid::new("key", error.to_string())),
            error => {
                self.fail(error.to_string());
                Cause::InDoubt(error.to_string())
            }
        });
        if written.is_ok() {
            self.stamps.lock().note(batch);
            self.ceilings.lock().note(batch);
            self.disks.meter.entries_written(&whole.writes);
            self.change_requests(|memory| memory.note(batch, growth, self.clock.mono()));
        }
        written
    }
}

/// The failure of a job that the storage has refused.
pub(super) fn storage_cause(error: StorageError) -> Cause {
    Cause::Storage(error.to_string())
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
