//! The jobs that change the storage of a node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::antientropy::forest::Health;
use crate::feed::entry::{Gap, Pointer};
use crate::mailbox::Mailbox;
use crate::quorum::cas::messages::Response;
use crate::quorum::consent::{self, FirmConsents};
use crate::replica::apply::ApplyOutcome;
use crate::replica::hold_list::HoldList;
use crate::replica::index::BuildStep;
use crate::replica::mint::{Mint, Minted};
use crate::replica::partition_copies::{Condition, PartitionCopies};
use crate::replica::promises::{KeyHash, Promises};
use crate::replica::requests::{Fingerprint, RememberedRequest};
use crate::replica::sealed::SealedVersion;
use crate::ring::layout::ClusterMap;
use crate::ring::transition::partition_copy;
use crate::ring::transition::stake::Refusal;
use crate::rpc::messages::{PeerRefusal, VoteReply};
use crate::storage::span::Span;
use crate::storage::{Batch, PreparedTable, Write, schema};
use crate::tombstone::dead_index::DeadEntry;
use crate::tombstone::due::DeadRecord;
use crate::types::error::Cause;
use crate::types::ids::{KeyspaceId, MapVersion, PartitionId, RequestId, TreeId};
use crate::types::time::{Mono, WallMs};
use crate::version::cas::version::{BallotNumber, CasVersion};
use crate::version::fingerprint::HashedChange;
use crate::version::hlc::Stamp;
use crate::version::record::Record;

/// Receives the result of a job. It is called exactly once, unless the node has stopped. It must not block, because it may
/// run on the async runtime or on the commit thread.
pub type Done<T> = Box<dyn FnOnce(Result<T, Cause>) + Send>;

/// Receives a new version as soon as other nodes may have it, which can be before it is durable here. It is called at most
/// once, and before the result.
pub type OnMade = Box<dyn FnOnce(Minted) + Send>;

/// The new versions and the votes of a group that need not wait for its sync.
#[derive(Default)]
pub(super) struct EarlyResults(Vec<Box<dyn FnOnce() + Send>>);

impl EarlyResults {
    pub fn add(&mut self, announce: impl FnOnce() + Send + 'static) {
        self.0.push(Box::new(announce));
    }

    /// Gives each result to the put that waits for it.
    pub fn announce(self) {
        self.0.into_iter().for_each(|announce| announce());
    }
}

/// A job for a shard. The last part of each one receives its result.
pub enum Job {
    /// Vote on the stamp of a strict `lww` put, and perhaps store its version.
    Offer(OfferedWrite, VoteTo),
    /// Take over the firm consents of another replica.
    Adopt(Vec<FirmConsents>, Done<()>),
    /// Make a new version of a record.
    Mint(Mint, OnMade, Done<Minted>),
    /// Merge a record that came from another node.
    Apply(Incoming, Done<ApplyOutcome>),
    /// Store a version of a `cas` key, unless a promise forbids it.
    Accept(Vote, Done<Response>),
    /// Store a new bound of the promises, if one is needed. The result is that bound.
    BoundPromises(Arc<Mutex<Promises>>, Done<Option<BallotNumber>>),
    /// Merge records of a page that came from another node, from the record with this number on.
    Page(Arc<IncomingPage>, usize, Done<PagePart>),
    /// Add a table with records of a page (`page_table.rs`).
    Table(Arc<IncomingPage>, PageTable, Done<AddedTable>),
    /// Write a part of the node's own state.
    Write(Batch, Done<()>),
    /// Add a gap to the journal of the keyspace, if it has a feed.
    Gap(KeyspaceId, Gap, Done<()>),
    /// Store the entries of old records for a new index.
    Build(BuildStep, Done<Mono>),
    /// Continue to store the Merkle trees. With `true`, store all that can be stored.
    Tend(bool, Done<Health>),
    /// Delete dead records that all home replicas have, except those that have changed since. The result is
    /// how many were deleted.
    Purge(Purge, Done<usize>),
    /// Shrink the expired values of these entries of the index of dead records.
    Shrink(Vec<DeadEntry>, Done<()>),
    /// Delete about this many old outcomes of requests. The result says whether there were any.
    Forget(usize, Done<bool>),
    /// Set a record aside if it is damaged. The result says whether it is.
    SetAside(Vec<u8>, Done<bool>),
    /// Restore a damaged record from the records of the other replicas.
    Restore(Vec<u8>, Vec<Record>, Done<Restored>),
    /// Restore or delete some keys of a lost range.
    Mend(Arc<Mending>, Done<()>),
    /// Follow a newer cluster map, which the batch stores. All jobs that have run before this one were checked against the older
    /// map.
    Follow(Arc<ClusterMap>, Batch, Done<()>),
    /// Pass an event to the state machine of a partition copy, and store its new state.
    PartitionCopy(TreeId, partition_copy::Event, Done<()>),
    /// Carry out the job if the condition holds when its turn comes. Otherwise its result is [`Cause::OwnersChanged`] if
    /// the asking node has an older cluster map, and [`Cause::NotServing`] if this node can't do the job now.
    If(Condition, Box<Job>),
}

/// What a purge deletes.
pub struct Purge {
    /// Each goes with its entry in the index of dead records.
    pub records: Vec<DeadRecord>,
    /// Further entries of that index, which no record needed when they were read.
    pub stale: Vec<DeadEntry>,
}

impl Purge {
    pub fn of(records: Vec<DeadRecord>) -> Purge {
        Purge { records, stale: Vec::new() }
    }
}

/// The result of an attempt to restore a damaged record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restored {
    /// It was restored.
    Healed,
    /// It was not damaged, or it does not exist any more.
    NotDamaged,
    /// It can't be restored yet.
    Waits,
}

/// Some keys of a stretch of a lost range (`src/node/store/lost.rs`).
pub struct Mending {
    /// The whole stretch.
    pub span: Span,
    /// Each storage key with the merge of the other replicas' records, if they have any.
    pub keys: Vec<(Vec<u8>, Option<Record>)>,
    /// The job is refused if the stretch has a loss with another id.
    pub known: BTreeSet<u64>,
    /// The job is refused after this time.
    pub until: Mono,
}

/// Why a record was sent to this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// A coordinator has just made this version.
    Write,
    /// A read of the key returns this version when enough replicas have stored it. If a greater stamp is there, the read
    /// must know.
    Read,
    /// Another replica had it. It comes from a hint or a repair.
    Copy,
    /// A copy in a page of a transfer. The journal has one entry for the whole page.
    Page,
}

/// A record that came from another node.
#[derive(Clone)]
pub struct Incoming {
    /// Its storage key.
    pub storage_key: Vec<u8>,
    /// The decoded record.
    pub record: Arc<Record>,
    /// The same record, encoded.
    pub bytes: Bytes,
    /// Why it was sent.
    pub origin: Origin,
    /// If the record comes from a hint that is older than `hints.window_ms`: when its write was made. The record
    /// is stored only if this node has owned the key since then, and has purged nothing (`src/replica/last_purge.rs`).
    pub old_hint: Option<WallMs>,
    /// What to remember under the id of its request, if it has one.
    pub entry: Option<RememberedRequest>,
}

/// The write for which a coordinator makes an offer.
pub struct OfferedWrite {
    pub storage_key: Bytes,
    pub tree: TreeId,
    /// The epoch of the owners by the coordinator's cluster map.
    pub epoch: MapVersion,
    pub id: RequestId,
    pub fingerprint: Fingerprint,
    /// The request id is no older than this, if that is known.
    pub age: Option<Duration>,
    pub offer: consent::Offer,
    pub offerer: consent::Offerer,
    /// The `lww` version, if the offer has it.
    pub version: Option<SealedVersion>,
}

impl OfferedWrite {
    /// Fails as [`Job::If`] does, unless this node still counts as an owner. A withdrawal is right under any cluster map.
    pub(super) fn check_owner(&self, copies: &PartitionCopies) -> Result<(), Cause> {
        if self.offer.kind == consent::Kind::Withdraw {
            return Ok(());
        }
        copies.check(Condition::Counts(self.tree, self.epoch)).map_err(copy_cause)
    }
}

/// Who gets the answer to an offer. Each put needs several, so the usual ones are no boxed functions.
pub enum VoteTo {
    /// The coordinator is another node.
    Peer(VoteReply),
    /// The coordinator is this node.
    Put(Mailbox<Result<consent::Answer, Cause>>),
    Function(Done<consent::Answer>),
}

impl VoteTo {
    pub(super) fn send(self, answer: Result<consent::Answer, Cause>) {
        match self {
            VoteTo::Peer(reply) => reply.finish(answer.map_err(PeerRefusal::of_job)),
            VoteTo::Put(mailbox) => mailbox.send(answer),
            VoteTo::Function(done) => done(answer),
        }
    }
}

/// What a node has in memory as a replica of `cas` keys, and what its votes change.
pub struct Voter {
    pub promises: Arc<Mutex<Promises>>,
    pub held: Mutex<HoldList>,
    /// Wakes the job that ends overdue holds.
    pub has_holds: Notify,
}

/// A version for which a coordinator asks this node's vote.
pub struct Vote {
    pub voter: Arc<Voter>,
    pub storage_key: Vec<u8>,
    pub hash: KeyHash,
    /// The job fails as [`Job::If`] does, unless this node counts as an owner of this tree in the version's epoch.
    pub tree: TreeId,
    pub version: Arc<CasVersion>,
    /// The version, encoded as a record.
    pub bytes: Bytes,
}

/// How far a transfer is with a page.
#[derive(Clone)]
pub enum PagePosition {
    /// The refill of a lost disk stores its position like this.
    Refill(Write),
    /// The partition copy of the page gets this event, and its new state is stored.
    PartitionCopy(partition_copy::Event),
}

/// What was stored of a page in one turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PagePart {
    /// How many records were new.
    pub new: usize,
    /// The number of the record with which the next turn begins; `None` if the whole page is stored.
    pub next: Option<usize>,
    /// How long the commit thread worked on it, without the sync.
    pub took: Duration,
}

/// A page that is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StoredPage {
    /// How many records were new.
    pub new: usize,
    /// How long the commit thread worked on the page, without the syncs and the jobs in between.
    pub took: Duration,
}

/// Records of a page that are in a file already.
pub struct PageTable {
    pub file: PreparedTable,
    /// The position of each in the page, and what it adds to the Merkle tree if its key is new.
    pub records: Vec<(usize, HashedChange)>,
}

/// What a [`PageTable`] has stored.
#[derive(Debug, Default)]
pub struct AddedTable {
    /// The positions of the records in their page, in order. The others must still be merged one by one.
    pub stored: Vec<usize>,
    /// How long the commit thread worked on it.
    pub took: Duration,
}

/// A page of a transfer.
#[derive(Clone)]
pub struct IncomingPage {
    /// The tree that the records belong to.
    pub tree: TreeId,
    /// The records.
    pub records: Vec<Incoming>,
    /// `None` if the source knew no feed for the keyspace.
    pub source: Option<Pointer>,
    /// What must be stored with the page.
    pub position: PagePosition,
    /// After this time the page is not stored any more.
    pub until: Mono,
    /// How long the commit thread works on the page before other jobs have their turn.
    pub turn: Duration,
}

/// Refuses a job: its result is `cause`.
pub fn refuse(job: Job, cause: Cause) {
    match job {
        Job::Offer(_, to) => to.send(Err(cause)),
        Job::Adopt(_, done) => done(Err(cause)),
        Job::Mint(.., done) => done(Err(cause)),
        Job::Apply(_, done) => done(Err(cause)),
        Job::Accept(_, done) => done(Err(cause)),
        Job::BoundPromises(_, done) => done(Err(cause)),
        Job::Page(_, _, done) => done(Err(cause)),
        Job::Table(_, _, done) => done(Err(cause)),
        Job::Write(_, done) | Job::Gap(_, _, done) => done(Err(cause)),
        Job::Build(_, done) => done(Err(cause)),
        Job::Tend(_, done) => done(Err(cause)),
        Job::Purge(_, done) => done(Err(cause)),
        Job::Shrink(_, done) => done(Err(cause)),
        Job::Forget(_, done) => done(Err(cause)),
        Job::SetAside(_, done) => done(Err(cause)),
        Job::Mend(_, done) => done(Err(cause)),
        Job::Restore(_, _, done) => done(Err(cause)),
        Job::Follow(_, _, done) => done(Err(cause)),
        Job::PartitionCopy(_, _, done) => done(Err(cause)),
        Job::If(_, job) => refuse(*job, cause),
    }
}

/// The cause for a node that may not use its copy. Only if the asking node is behind is there a newer map that it could wait for.
pub fn copy_cause(refusal: Refusal) -> Cause {
    match refusal {
        Refusal::AskerIsBehind => Cause::OwnersChanged(refusal.to_string()),
        _ => Cause::NotServing(refusal.to_string()),
    }
}

/// Panics if a job would write something that only another kind of job may write.
///
/// A record and the Merkle tree that covers it must change together. Otherwise anti-entropy would take two
/// different replicas for equal, and never repair them.
pub fn check(job: &Job) {
    let is_record = |key: &[u8]| key.first() == Some(&schema::RECORD_TAG);
    let check_record = |key: &[u8]| assert!(is_record(key), "a record is stored where no read would find it");
    match job {
        Job::Write(batch, _) => assert!(
            !batch.writes.iter().any(|write| matches!(write, Write::Put(key, _) if is_record(key))),
            "a record is stored without its Merkle tree"
        ),
        Job::Purge(doomed, _) => assert!(
            doomed.records.iter().all(|doomed| is_record(&doomed.storage_key)),
            "the purge of tombstones deletes something that is no record"
        ),
        Job::Mint(Mint { storage_key, .. }, ..) | Job::Offer(OfferedWrite { storage_key, .. }, _) => {
            check_record(storage_key);
        }
        Job::Apply(Incoming { storage_key, .. }, _)
        | Job::Accept(Vote { storage_key, .. }, _)
        | Job::SetAside(storage_key, _)
        | Job::Restore(storage_key, ..) => check_record(storage_key),
        Job::Page(page, ..) | Job::Table(page, ..) => {
            let prefix = schema::range_prefix(page.tree.partition, page.tree.keyspace);
            assert!(
                page.records.iter().all(|incoming| incoming.storage_key.starts_with(&prefix)),
                "a page has a record of another tree"
            );
        }
        Job::Mend(mending, _) => assert!(
            mending.keys.iter().all(|(key, _)| is_record(key) && mending.span.contains(key)),
            "a record is replaced whose region of the Merkle tree is not rebuilt"
        ),
        Job::If(_, job) => check(job),
        Job::Tend(..)
        | Job::Shrink(..)
        | Job::Adopt(..)
        | Job::Follow(..)
        | Job::PartitionCopy(..)
        | Job::Forget(..)
        | Job::BoundPromises(..)
        | Job::Gap(..)
        | Job::Build(..) => {}
    }
}

/// The greatest stamp that a job brings along.
pub fn stamp_of(job: &Job) -> Option<Stamp> {
    match job {
        Job::Offer(write, _) => Some(write.offer.stamp),
        Job::Adopt(consents, _) => consents.iter().flat_map(|consent| &consent.stamps).max().copied(),
        Job::Apply(incoming, _) => Some(incoming.record.stamp()),
        Job::Accept(vote, _) => Some(vote.version.register.stamp),
        Job::Page(page, ..) | Job::Table(page, ..) => {
            page.records.iter().map(|incoming| incoming.record.stamp()).max()
        }
        Job::Restore(_, held, _) => held.iter().map(Record::stamp).max(),
        Job::Mend(mending, _) => mending.keys.iter().flat_map(|(_, record)| record).map(Record::stamp).max(),
        Job::If(_, job) => stamp_of(job),
        Job::Mint(..) | Job::Write(..) | Job::Tend(..) | Job::Purge(..) | Job::SetAside(..) => None,
        Job::Follow(..)
        | Job::Shrink(..)
        | Job::PartitionCopy(..)
        | Job::Forget(..)
        | Job::BoundPromises(..)
        | Job::Gap(..)
        | Job::Build(..) => None,
    }
}

/// Whether a shard may try the job on its own thread (`attempt.rs`). These are the jobs that write one record or one hint.
pub fn may_be_attempted(job: &Job) -> bool {
    match job {
        Job::If(_, job) => may_be_attempted(job),
        Job::Write(batch, _) => {
            batch.writes.first().is_some_and(|write| write.key().starts_with(&[schema::HINT_TAG]))
        }
        job => matches!(job, Job::Offer(..) | Job::Mint(..) | Job::Apply(..) | Job::Accept(..)),
    }
}

/// The partition to which a job brings new records.
pub fn partition_of(job: &Job) -> Option<PartitionId> {
    tree_of(job).map(|tree| tree.partition)
}

/// The keyspace to which a job would write a record, if that keyspace was dropped.
pub fn dropped_keyspace(job: &Job, map: &ClusterMap) -> Option<KeyspaceId> {
    tree_of(job).map(|tree| tree.keyspace).filter(|keyspace| map.has_dropped(*keyspace))
}

fn tree_of(job: &Job) -> Option<TreeId> {
    let storage_key: &[u8] = match job {
        Job::Page(page, ..) | Job::Table(page, ..) => return Some(page.tree),
        Job::If(_, job) => return tree_of(job),
        Job::Offer(write, _) => &write.storage_key,
        Job::Mint(write, ..) => &write.storage_key,
        Job::Apply(incoming, _) => &incoming.storage_key,
        Job::Accept(vote, _) => &vote.storage_key,
        Job::SetAside(..) | Job::Restore(..) | Job::Mend(..) | Job::Adopt(..) => return None,
        Job::Write(..) | Job::Tend(..) | Job::Purge(..) | Job::Shrink(..) => return None,
        Job::Follow(..)
        | Job::PartitionCopy(..)
        | Job::Forget(..)
        | Job::BoundPromises(..)
        | Job::Gap(..)
        | Job::Build(..) => {
            return None;
        }
    };
    let (partition, keyspace) = schema::split_range(storage_key)?;
    Some(TreeId { partition, keyspace })
}
