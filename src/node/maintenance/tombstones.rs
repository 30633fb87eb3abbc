//! Purges dead records: finds those that are old enough, and leads their collection (see
//! `src/tombstone/reap.rs` for the protocol). A record is dead if it was deleted or has expired.
//!
//! Each dead record has an entry in an index by time (`src/storage/schema.rs`), which is written in the same
//! batch. A pass goes through the entries that are due. If the record of an entry does not exist, or has died
//! at another time, the entry is deleted. The first home replica of a tree leads the collection of its dead
//! records.
//!
//! When all home replicas have confirmed that they hold a record, this is remembered in memory. A later pass
//! purges the record, when no older message about it can be on its way any more.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OnceCell, mpsc, watch};

use super::cas_purge::{Candidate, clear_for_purge};
use crate::canary::{self, Canary};
use crate::machine::Machine as _;
use crate::node::admission::Admission;
use crate::node::cluster::site_marks::KnownMarks;
use crate::node::consensus::Consensus;
use crate::node::host::env::{Clock, CommitMode};
use crate::node::host::tasks::spawn_boxed;
use crate::node::peers::links::Links;
use crate::node::store::Committer;
use crate::replica::partition_copies::Condition;
use crate::replica::refill::Refill;
use crate::replica::stored::{self, LoadError};
use crate::ring::layout::ClusterMap;
use crate::ring::transition::owners_version::OwnersVersion;
use crate::rpc::messages::owners::BasedOn;
use crate::rpc::messages::records::{Store, StoreAnswer, StoreReason};
use crate::rpc::messages::tombstones::{DeadRecords, HoldDead, PurgeDead};
use crate::storage::schema::StoredKey;
use crate::storage::{Batch, Storage, schema};
use crate::telemetry::metrics::Metrics;
use crate::telemetry::workers::Work;
use crate::tombstone::due::{Confirmed, DeadRecord, DueTombstones};
use crate::tombstone::reap::{Effect, Event, Reap};
use crate::types::error::Cause;
use crate::types::ids::{LinkId, NodeId, TreeId};
use crate::types::limits::{
    REAP_GATHERED, REAP_GATHERED_BYTES, REAP_INTERVAL_MAX, REAP_MARGIN, REAP_RECORDS, REQUEST_MEMORY,
};
use crate::types::time::WallMs;
use crate::version::codec;
use crate::version::record::Record;

/// The longest time that a peer may take for an answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// How long to rest after some records.
const REST: Duration = Duration::from_millis(1);
/// How long to rest after some records while clients are served.
const REST_BUSY: Duration = Duration::from_millis(20);

/// Reads a record, and notes it if it is damaged.
fn load(
    committer: &Committer,
    storage: &dyn Storage,
    storage_key: &[u8],
) -> Result<Option<Record>, LoadError> {
    let found =
        stored::load(storage, storage_key).inspect_err(|error| committer.suspect(storage_key, error))?;
    Ok(found.map(|found| found.record))
}

/// Returns the positions of those records that this node holds in exactly this version, on stable storage.
pub async fn held(committer: &Committer, records: Vec<DeadRecord>) -> Result<BTreeSet<usize>, Cause> {
    let read = committer.read_in_background(move |committer, storage| {
        // A record that can't be read is not held.
        let is_held = |DeadRecord { storage_key, digest }: &DeadRecord| {
            load(committer, storage, storage_key)
                .is_ok_and(|found| found.is_some_and(|found| found.digest() == *digest))
        };
        (0..records.len()).filter(|at| is_held(&records[*at])).collect()
    });
    let held = read.await;
    if let Some(group) = committer.any_unsynced_group()
        && !committer.wait_synced(group).await
    {
        return Err(Cause::Storage("a sync has failed".into()));
    }
    Ok(held)
}

/// A dead record of this node.
struct Dead {
    doomed: DeadRecord,
    record: Record,
}

/// Some dead records of one tree.
struct DeadBatch {
    tree: TreeId,
    records: Vec<Dead>,
}

impl DeadBatch {
    /// The records at these positions, for a request to another node.
    fn request(&self, records: &BTreeSet<usize>) -> DeadRecords {
        let records = records.iter().map(|at| self.records[*at].doomed.clone()).collect();
        DeadRecords { tree: self.tree, records }
    }
}

/// Dead records of many trees. They are gathered until there are enough, because each tree needs a
/// conversation with its home replicas.
#[derive(Default)]
struct Gathered {
    by_tree: BTreeMap<TreeId, Vec<Dead>>,
    records: usize,
    bytes: usize,
}

impl Gathered {
    fn add(&mut self, tree: TreeId, dead: Dead) {
        self.records += 1;
        self.bytes += dead.doomed.storage_key.len() + dead.record.payload_bytes();
        self.by_tree.entry(tree).or_default().push(dead);
    }

    fn is_enough(&self) -> bool {
        self.records >= REAP_GATHERED || self.bytes >= REAP_GATHERED_BYTES
    }

    /// The records by tree, as many at a time as one peer request may have.
    fn batches(self) -> impl Iterator<Item = DeadBatch> {
        self.by_tree.into_iter().flat_map(|(tree, mut records)| {
            let mut batches = Vec::new();
            while !records.is_empty() {
                let rest = records.split_off(records.len().min(REAP_RECORDS));
                batches.push(DeadBatch { tree, records: std::mem::replace(&mut records, rest) });
            }
            batches
        })
    }
}

/// What the job uses of its node.
#[derive(Clone)]
pub struct ReaperParts {
    /// This node.
    pub me: NodeId,
    /// The cluster map.
    pub map: watch::Receiver<Arc<ClusterMap>>,
    /// The storage.
    pub committer: Committer,
    /// The other nodes.
    pub links: Arc<Links>,
    /// Decides the tombstones of `cas` keyspaces.
    pub consensus: Arc<Consensus>,
    /// The marks of the other sites. A tombstone is purged only when all of them have it.
    pub sites: Arc<KnownMarks>,
    /// Which trees of a lost disk are not refilled yet.
    pub refill: Arc<Refill>,
    /// Whether clients are served.
    pub admission: Arc<Admission>,
    /// The clocks.
    pub clock: Arc<dyn Clock>,
    /// The metrics.
    pub metrics: Arc<Metrics>,
    /// The greatest age of a message between nodes that may still be stored.
    pub message_age: Duration,
    /// Where the index is read.
    pub mode: CommitMode,
}

/// Purges the dead records of a node.
pub struct Reaper {
    parts: ReaperParts,
    grace: Duration,
    confirmed: Confirmed,
    /// The links for which `confirmed` is valid. It is reset when they change, so that tombstones also wait for a new site.
    links: Vec<LinkId>,
    /// The nodes of the fence for `cas` keyspaces, once this pass has needed one.
    fence: OnceCell<BTreeSet<NodeId>>,
    due: watch::Sender<DueTombstones>,
}

impl Reaper {
    /// Makes the job, and a view of the tombstones that are due. `grace` is the least age of a tombstone that
    /// is purged.
    pub fn new(parts: ReaperParts, grace: Duration) -> (Reaper, watch::Receiver<DueTombstones>) {
        let (due, seen) = watch::channel(DueTombstones::default());
        (
            Reaper {
                parts,
                grace,
                confirmed: Confirmed::default(),
                links: Vec::new(),
                fence: OnceCell::new(),
                due,
            },
            seen,
        )
    }

    /// Repeats passes for as long as the node runs.
    pub async fn run(mut self) {
        let interval = (self.grace / 4).clamp(Duration::from_millis(50), REAP_INTERVAL_MAX);
        loop {
            tokio::time::sleep(interval).await;
            let began = self.parts.clock.mono();
            let due = self.pass().await;
            self.parts.metrics.repair.tombstones_waiting.set(due.waiting);
            self.due.send_replace(due);
            // If a pass finds many records that it can't purge, the next one must not read all of them again
            // at once.
            let took = Duration::from_micros(self.parts.clock.mono().micros_since(began));
            tokio::time::sleep(took.min(REAP_INTERVAL_MAX) * 4).await;
        }
    }

    /// Shows to operators how many tombstones wait, and for which nodes.
    fn show(&self, due: &DueTombstones) {
        let workers = &self.parts.metrics.workers;
        workers.idle(Work::Tombstones, Some(self.parts.clock.wall()));
        if due.waiting > 0 {
            // When all replicas have confirmed a tombstone, it is purged by a later pass.
            let reason = match (due.waits_for.is_empty(), self.parts.map.borrow().modes.sites.is_empty()) {
                (true, true) => "confirmed; they are purged soon",
                (true, false) => "confirmed; they are purged when all sites have them",
                (false, _) => "",
            };
            let waits_for = due.waits_for.keys().copied().collect();
            workers.waiting(Work::Tombstones, due.waiting, reason, waits_for);
        }
    }

    /// Goes through all records that are due. Returns how many still wait, and for which nodes.
    async fn pass(&mut self) -> DueTombstones {
        self.fence.take();
        let mut waiting = DueTombstones::default();
        let grace = u64::try_from(self.grace.as_millis()).unwrap_or(u64::MAX);
        let due = WallMs(self.parts.clock.wall_range().earliest.0.saturating_sub(grace));
        let mut from = Some(schema::dead_key(WallMs(0), &[]));
        let mut gathered = Gathered::default();
        while let Some(at) = from {
            // The storage engine may have to skip the deletes of many purged entries, and clients must not wait for that.
            let committer = self.parts.committer.clone();
            let read = self.parts.mode.run_apart(move || Reaper::lines(&committer, &at, due));
            let (lines, next) = read.await.unwrap_or_default();
            let has_read = match self.sort(lines, &mut gathered).await {
                Ok(has_read) => has_read,
                Err(cause) => {
                    tracing::warn!(?cause, "tombstones can't be collected now");
                    self.parts.metrics.workers.failed(Work::Tombstones);
                    return waiting;
                }
            };
            // The index is ordered by time, so neighbouring entries belong to many trees, and each tree needs
            // a conversation.
            if next.is_none() || gathered.is_enough() {
                for batch in std::mem::take(&mut gathered).batches() {
                    self.reap(batch, &mut waiting).await;
                }
            }
            let is_busy = self.parts.admission.is_busy();
            tokio::time::sleep(if is_busy && has_read { REST_BUSY } else { REST }).await;
            from = next;
            if from.is_some() {
                self.parts.metrics.workers.running(Work::Tombstones, 0, waiting.waiting);
            }
        }
        self.confirmed.end_pass();
        self.show(&waiting);
        waiting
    }

    /// Returns some entries of the index that are due, and the key at which to continue.
    fn lines(committer: &Committer, from: &[u8], due: WallMs) -> (Vec<Vec<u8>>, Option<Vec<u8>>) {
        let to = schema::dead_key(WallMs(due.0.saturating_add(1)), &[]);
        let mut lines = Vec::new();
        let mut next = None;
        let read =
            committer.storage().scan(Bound::Included(from), Bound::Excluded(&to), false, &mut |key, _| {
                if lines.len() == REAP_RECORDS {
                    next = Some(key.to_vec());
                    return false;
                }
                lines.push(key.to_vec());
                true
            });
        if let Err(error) = read {
            tracing::warn!(%error, "the index of dead records can't be read");
            return (Vec::new(), None);
        }
        (lines, next)
    }

    /// Whether this node leads the collection of a tree: it is the first home replica, and has the whole
    /// tree. Nothing is purged while requests need two lists of owners.
    fn leads(&self, map: &ClusterMap, tree: TreeId) -> bool {
        let lead = map.purge_voters(tree).and_then(|voters| voters.nodes.first().copied());
        let is_complete = || self.parts.committer.with_copies(|copies| copies.report(tree).is_complete);
        let is_lead = lead == Some(self.parts.me) && !self.parts.refill.lacks(tree) && is_complete();
        is_lead || canary::is_on(Canary::PurgedUnasked)
    }

    /// Adds the dead records of the trees whose collection this node leads. Deletes entries without a record.
    /// Entries of other trees are checked only by a thorough pass. Returns whether any record was read.
    async fn sort(&mut self, lines: Vec<Vec<u8>>, gathered: &mut Gathered) -> Result<bool, Cause> {
        let map = self.parts.map.borrow().clone();
        let mut due = Vec::new();
        for line in lines {
            let Some((since, storage_key)) = schema::split_dead_key(&line) else { continue };
            let Some((partition, keyspace)) = schema::split_range(storage_key) else { continue };
            let tree = TreeId { partition, keyspace };
            let leads = self.leads(&map, tree);
            if leads || self.confirmed.is_thorough() {
                due.push((since, storage_key.to_vec(), leads.then_some(tree)));
            } else {
                self.confirmed.skip();
            }
        }
        let has_read = !due.is_empty();
        let read = self.parts.committer.read_in_background(move |committer, storage| {
            let mut stale_lines = Batch::new();
            let mut dead = Vec::new();
            for (since, storage_key, led_tree) in &due {
                // A damaged record must be healed first.
                let Ok(found) = load(committer, storage, storage_key) else { continue };
                match (found.filter(|found| found.dead_since() == Some(*since)), led_tree) {
                    (None, _) => stale_lines.delete(schema::dead_key(*since, storage_key)),
                    (Some(record), Some(tree)) => {
                        let doomed = DeadRecord { storage_key: storage_key.clone(), digest: record.digest() };
                        dead.push((*tree, Dead { doomed, record }));
                    }
                    (Some(_), None) => {}
                }
            }
            (stale_lines, dead)
        });
        let (stale_lines, dead) = read.await;
        for (tree, dead) in dead {
            gathered.add(tree, dead);
        }
        if !stale_lines.is_empty() {
            self.parts.committer.write(stale_lines).await?;
        }
        Ok(has_read)
    }

    /// The positions of the records that may be purged if all `voters` confirm them again. Removes those records of a `cas` keyspace
    /// from the batch that need a new version first.
    async fn ripe(&mut self, batch: &mut DeadBatch, voters: &[NodeId]) -> BTreeSet<usize> {
        let now = self.parts.clock.mono();
        let doomed = || batch.records.iter().map(|dead| &dead.doomed);
        let mirrored = self.parts.sites.mirrored(batch.tree.keyspace);
        let mut ripe = self.confirmed.ripe(doomed(), now, self.parts.message_age + REAP_MARGIN, mirrored);
        if batch.records.iter().all(|dead| dead.record.cas().is_err()) {
            return ripe;
        }
        // No fence can be set without a voter. The records stay in the batch, whose request then shows for whom they wait.
        if voters.iter().any(|voter| *voter != self.parts.me && self.parts.links.up(*voter).is_none()) {
            return BTreeSet::new();
        }
        let unpinned = self.confirmed.ripe(doomed(), now, REQUEST_MEMORY, mirrored);
        let map = self.parts.consensus.maps.current();
        let is_ledger =
            map.keyspace_by_id(batch.tree.keyspace).is_some_and(|keyspace| keyspace.is_internal());
        let mut candidates = Vec::new();
        for (at, dead) in batch.records.iter().enumerate() {
            let Ok(version) = dead.record.cas() else { continue };
            let answers_repeats = version.receipts.pinned() > 0 || (is_ledger && dead.record.has_value());
            let is_ripe = ripe.contains(&at) && (!answers_repeats || unpinned.contains(&at));
            if is_ripe || (dead.record.has_value() && !is_ledger) {
                candidates.push(Candidate { at, storage_key: &dead.doomed.storage_key, version });
            }
        }
        let tried: BTreeSet<usize> = candidates.iter().map(|candidate| candidate.at).collect();
        let cleared =
            clear_for_purge(&self.parts.consensus, batch.tree.keyspace, voters, &self.fence, candidates)
                .await;
        ripe.clear();
        for (at, dead) in std::mem::take(&mut batch.records).into_iter().enumerate() {
            if cleared.contains(&at) {
                ripe.insert(batch.records.len());
            } else if tried.contains(&at) {
                continue;
            }
            batch.records.push(dead);
        }
        ripe
    }

    /// Leads the collection of some records. Adds those that are not purged to `waiting`.
    async fn reap(&mut self, mut batch: DeadBatch, waiting: &mut DueTombstones) {
        let clock = self.parts.clock.clone();
        let map = self.parts.map.borrow().clone();
        let Some(voters) = map.purge_voters(batch.tree) else { return };
        let links = map.modes.sites.values().flat_map(|sites| sites.keys().copied());
        if !links.clone().eq(self.links.iter().copied()) {
            (self.confirmed, self.links) = (Confirmed::default(), links.collect());
        }
        let owners = voters.version;
        let due = batch.records.len();
        let mut ripe = self.ripe(&mut batch, &voters.nodes).await;
        waiting.add(due - batch.records.len(), 0, BTreeSet::new());
        if batch.records.is_empty() {
            return;
        }
        let others: Vec<NodeId> = voters
            .nodes
            .into_iter()
            .filter(|node| *node != self.parts.me && !canary::is_on(Canary::PurgedUnasked))
            .collect();
        if canary::is_on(Canary::PurgedUnasked) || canary::is_on(Canary::PurgedAtOnce) {
            ripe = (0..batch.records.len()).collect();
        }
        let mut machine = Reap::new(batch.records.len(), ripe, others);
        let (send, mut events) = mpsc::unbounded_channel();
        let mut effects = Vec::new();
        let batch = Arc::new(batch);
        machine.checked_step(clock.mono(), Event::Start, &mut effects);
        loop {
            for effect in effects.drain(..) {
                if let Effect::Push(_, lacking) = &effect {
                    lacking.iter().for_each(|at| self.confirmed.forget(&batch.records[*at].doomed));
                }
                match effect {
                    Effect::Finish { purged, confirmed, waits_for } => {
                        let all = batch.records.len();
                        assert!(purged + confirmed.len() <= all, "a record is purged, or only confirmed");
                        let mirrored = self.parts.sites.mirrored(batch.tree.keyspace);
                        for at in &confirmed {
                            self.confirmed.note(
                                &batch.records[*at].doomed,
                                clock.mono(),
                                clock.wall(),
                                mirrored,
                            );
                        }
                        waiting.add(all - purged, confirmed.len(), waits_for);
                        let purged = u64::try_from(purged).unwrap_or(0);
                        self.parts.metrics.repair.tombstones_purged.inc_by(purged);
                        return;
                    }
                    effect => {
                        let parts = self.parts.clone();
                        let batch = batch.clone();
                        let send = send.clone();
                        spawn_boxed(async move {
                            let event = carry_out(&parts, &batch, owners, effect).await;
                            let _ = send.send(event);
                        });
                    }
                }
            }
            let Some(event) = events.recv().await else { return };
            machine.checked_step(clock.mono(), event, &mut effects);
        }
    }
}

/// Does what the machine asks for, and returns the result as its next event.
async fn carry_out(parts: &ReaperParts, batch: &DeadBatch, owners: OwnersVersion, effect: Effect) -> Event {
    if canary::is_on(Canary::PurgedBlindly) && matches!(effect, Effect::Purge(..) | Effect::PurgeOwn(_)) {
        // This gives another write time to replace the record.
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    // After this time a peer refuses the request.
    let within = ANSWER_WITHIN.min(parts.message_age);
    match effect {
        Effect::Ask(node) => {
            let all = (0..batch.records.len()).collect();
            let request = BasedOn { owners, request: HoldDead(batch.request(&all)) };
            match parts.links.ask(node, request, within).await {
                Ok(held) => Event::Holds(node, held),
                Err(_) => Event::Failed(node),
            }
        }
        Effect::Push(node, records) => {
            for at in records {
                let Dead { doomed, record } = &batch.records[at];
                let Some(key) = StoredKey::of(&doomed.storage_key) else { return Event::Failed(node) };
                let store = Store::new(&key, codec::encode_record(record).into(), StoreReason::Exchange);
                let answer = parts.links.ask(node, BasedOn { owners, request: store }, within).await;
                if !matches!(answer, Ok(StoreAnswer::Stored { .. })) {
                    return Event::Failed(node);
                }
            }
            Event::Taken(node)
        }
        Effect::Purge(node, records) => {
            let request = BasedOn { owners, request: PurgeDead(batch.request(&records)) };
            match parts.links.ask(node, request, within).await {
                Ok(_) => Event::Purged(node),
                Err(_) => Event::Failed(node),
            }
        }
        Effect::PurgeOwn(records) => {
            let doomed = batch.request(&records).records;
            let condition = Condition::MayPurge(batch.tree, owners.last_added);
            Event::PurgedOwn(parts.committer.purge(doomed, Some(condition)).await.unwrap_or(0))
        }
        Effect::Finish { .. } => unreachable!("the caller handles the end of a collection"),
    }
}
