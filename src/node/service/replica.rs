//! Reads and writes records for other nodes.
//!
//! With `durability = "always"`, an answer is sent only when everything that was read for it is on stable
//! storage. So another node never learns of a write that this node can still lose.
//!
//! A peer request that needs the disk does not hold up the later ones of its link. Their order promises nothing: each answer
//! has the id of its request, and records are merged in any order.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::watch;

use crate::hinted::queue::AGELESS;
use crate::node::admission::Admission;
use crate::node::antientropy::own::OwnTrees;
use crate::node::cluster::ownership::{Role, check_layout, check_tree};
use crate::node::hinted::Hints;
use crate::node::host::tasks::spawn_boxed;
use crate::node::peers::links::Links;
use crate::node::rebalance::copies::copies;
use crate::node::store::Committer;
use crate::node::store::disks::has_room_for;
use crate::node::store::job::{Incoming, Job, Origin, Purge};
use crate::node::store::offers::OVERRULED;
use crate::node::store::shown::Shown;
use crate::quorum::omission::Omitted;
use crate::quorum::recall::Memory;
use crate::replica::apply::ApplyOutcome;
use crate::replica::fetch::{self, Have};
use crate::replica::partition_copies::Condition;
use crate::replica::refill::{NOT_HEARD, REFILLING, Refill};
use crate::replica::requests::RememberedRequest;
use crate::replica::scan;
use crate::ring::layout::ClusterMap;
use crate::ring::transition::owners_version::OwnersVersion;
use crate::ring::transition::stake;
use crate::rpc::messages::owners::{AskCopies, Copies};
use crate::rpc::messages::records::{
    Fetch, FetchAnswer, FetchPage, FetchReason, FindRequest, PageAnswer, Store, StoreAnswer, StoreReason,
};
use crate::rpc::messages::tombstones::{DeadRecords, JudgeDead, PurgeDead};
use crate::rpc::messages::{PeerRefusal, PeerRequest, Reason, Reply};
use crate::rpc::service::Sender;
use crate::storage::Storage;
use crate::storage::schema::{self, StoredKey};
use crate::telemetry::metrics::Metrics;
use crate::types::error::{Cause, Failure};
use crate::types::ids::{MapVersion, TreeId};
use crate::types::limits::{TIMEOUT_DEFAULT, TIMEOUT_MAX};
use crate::version::codec;
use crate::version::record::Record;

/// What a read has found for another node. A refusal for [`Reason::Storage`] says that a record can't be read.
type Found<T> = Result<Shown<T>, PeerRefusal>;

/// The records of this node, as other nodes reach them.
pub struct Replica {
    /// The storage.
    pub committer: Committer,
    /// The cluster map.
    pub map: watch::Receiver<Arc<ClusterMap>>,
    /// The hints that this node keeps.
    pub hints: Arc<Hints>,
    /// Knows whether this node works for clients.
    pub admission: Arc<Admission>,
    /// Which trees of a lost disk are not refilled yet.
    pub refill: Arc<Refill>,
    /// The Merkle trees.
    pub trees: OwnTrees,
    /// The other nodes, whose clocks this one follows.
    pub links: Arc<Links>,
    /// The metrics.
    pub metrics: Arc<Metrics>,
}

/// The role in which a node is asked to store a record.
pub fn role_of_store(reason: StoreReason) -> Role {
    match reason {
        StoreReason::StandIn(home) => Role::Fallback(Some(home)),
        StoreReason::Exchange => Role::Replica,
        StoreReason::Write
        | StoreReason::Hint(_)
        | StoreReason::Read
        | StoreReason::Repair
        | StoreReason::Witnessed => Role::Home,
    }
}

/// The role in which a node is asked for a record.
pub fn role_of_fetch(reason: FetchReason) -> Role {
    match reason {
        FetchReason::Read | FetchReason::Repeat => Role::Home,
        FetchReason::ReadHints => Role::Fallback(None),
        FetchReason::Inspect { .. } => Role::Any,
        FetchReason::Heal => Role::Replica,
    }
}

/// The Merkle tree that covers a record.
pub fn tree_of(storage_key: &[u8]) -> Option<TreeId> {
    schema::split_range(storage_key).map(|(partition, keyspace)| TreeId { partition, keyspace })
}

fn refilling() -> PeerRefusal {
    PeerRefusal::new(Reason::Refilling, REFILLING)
}

/// The refusal of a peer request whose read has not come back from the disk.
fn refusal_of_read(cause: Cause) -> PeerRefusal {
    match cause {
        Cause::Overloaded(_) => {
            PeerRefusal::new(Reason::Overloaded, "the disk does not keep up with the reads")
        }
        cause => PeerRefusal::of_job(cause),
    }
}

/// The refusal of a node that may not use its copy of a partition for a peer request.
fn refusal_of_copy(refusal: stake::Refusal) -> PeerRefusal {
    let reason = match refusal {
        stake::Refusal::AskerIsBehind => Reason::OwnersChanged,
        stake::Refusal::IsBehind => Reason::NotServing,
        stake::Refusal::NoOwner => Reason::StaleLayout,
        stake::Refusal::NotReady | stake::Refusal::Incomplete => Reason::Refilling,
    };
    PeerRefusal::new(reason, refusal.to_string())
}

impl Replica {
    /// Refuses a peer request of another replica if it is based on other owners of the tree than those that are known
    /// here.
    pub fn agrees(&self, from: &Sender, tree: TreeId) -> Result<(), PeerRefusal> {
        let Some(owners) = from.owners else { return Ok(()) };
        let checked = self.committer.with_copies(|copies| copies.check(Condition::Agrees(tree, owners)));
        checked.map_err(refusal_of_copy)
    }

    /// Refuses the read of a client if this node may not answer it.
    fn check_read(&self, from: &Sender, tree: Option<TreeId>) -> Result<(), PeerRefusal> {
        let Some((owners, tree)) = from.owners.zip(tree) else { return Ok(()) };
        let checked = self.committer.with_copies(|copies| copies.check_read(tree, owners.epoch));
        checked.map_err(refusal_of_copy)
    }

    /// Says how complete the copies of some trees are.
    pub fn copies(&self, asked: &AskCopies) -> Copies {
        copies(&self.committer, &self.refill, &asked.0)
    }

    /// Merges a record into the one that is stored.
    pub fn store(self: &Arc<Self>, from: &Sender, key: StoredKey, store: Store, reply: Reply<Store>) {
        let record = match codec::decode_record(&store.record) {
            Ok(record) => record,
            Err(bad) => return reply.refuse(PeerRefusal::bad_request(bad.to_string())),
        };
        // This node's clock must stay ahead of all stamps that it has seen. The writer takes care of
        // that when it stores the record. But a fallback stores only a hint.
        self.links.observe_clock(record.stamp());
        // A repair is part of a read, which waits for it, so it may use the reserve of a full disk.
        // All other records can be sent again when there is room.
        if matches!(store.reason, StoreReason::Read | StoreReason::Repair | StoreReason::Witnessed) {
            return self.store_with_room(from, key, store, record, reply);
        }
        let storage_key = key.storage_key.clone();
        let has_value = record.has_value();
        let sender = *from;
        self.check_room(from, storage_key, has_value, store.record.len(), move |replica, room| match room {
            Ok(()) => replica.store_with_room(&sender, key, store, record, reply),
            Err(refusal) => reply.refuse(refusal),
        });
    }

    /// Tells `go_on` whether the disk has room for a record of this many bytes: at once, unless the disk is full.
    pub(super) fn check_room(
        self: &Arc<Self>,
        from: &Sender,
        storage_key: Bytes,
        has_value: bool,
        bytes: usize,
        go_on: impl FnOnce(&Replica, Result<(), PeerRefusal>) + Send + 'static,
    ) {
        let check = move |storage: &dyn Storage| {
            has_room_for(storage, &storage_key, has_value, bytes)
                .then_some(())
                .ok_or_else(PeerRefusal::disk_full)
        };
        if let Some(room) = self.committer.read_cached(&check) {
            return go_on(self, room);
        }
        // The disk is full, so the size of the stored record decides.
        let replica = self.clone();
        let within = from.patience().map_or(TIMEOUT_DEFAULT, |left| left.min(TIMEOUT_DEFAULT));
        spawn_boxed(async move {
            let read = replica.committer.read_disk(within, move |_, storage| check(storage)).await;
            go_on(&replica, read.unwrap_or_else(|_| Err(PeerRefusal::disk_full())));
        });
    }

    fn store_with_room(
        &self,
        from: &Sender,
        key: StoredKey,
        store: Store,
        record: Record,
        reply: Reply<Store>,
    ) {
        if let StoreReason::StandIn(home) = store.reason {
            let done = move |kept| match kept {
                Ok(()) => reply.send(StoreAnswer::Stored { is_new: true }),
                Err(Cause::Overloaded(_)) => {
                    let why = "no hint is kept: a limit is reached";
                    reply.refuse(PeerRefusal::new(Reason::Overloaded, why));
                }
                Err(cause) => reply.refuse(PeerRefusal::storage(Failure::early(cause).problem())),
            };
            return self.hints.stand_in(home, &key.storage_key, &store.record, store.remember, done);
        }
        let is_write = store.reason == StoreReason::Write;
        if is_write {
            self.admission.note_served();
        }
        let tree = tree_of(&key.storage_key);
        if let Some(tree) = tree
            && is_write
            && matches!(record, Record::Lww(_))
            && self.refill.is_filling()
        {
            let map = self.map.borrow().clone();
            if self.refill.least_stamp(&map, self.trees.me, tree).is_none() {
                return reply.refuse(PeerRefusal::new(Reason::Refilling, NOT_HEARD));
            }
        }
        let is_exchange = store.reason == StoreReason::Exchange;
        if is_exchange && let Some((partition, keyspace)) = schema::split_range(&key.storage_key) {
            self.trees.stay(from.node, TreeId { partition, keyspace });
        }
        let hinted_at = match store.reason {
            // A former member may still have its link, but no purge waits for its hints any more.
            StoreReason::Hint(AGELESS) if self.map.borrow().member(from.node).is_none() => {
                Some(record.stamp().wall())
            }
            StoreReason::Hint(at) => Some(at),
            _ => None,
        };
        let incoming = Incoming {
            storage_key: key.storage_key.into(),
            record: Arc::new(record),
            bytes: store.record,
            origin: match store.reason {
                StoreReason::Write => Origin::Write,
                StoreReason::Read => Origin::Read,
                _ => Origin::Copy,
            },
            old_hint: hinted_at.filter(|at| self.hints.is_too_old(*at)),
            entry: store.remember,
        };
        let metrics = self.metrics.clone();
        let may_be_young = incoming.old_hint.is_some_and(|at| self.hints.is_age_in_doubt(at));
        let done = move |result| match result {
            Ok(ApplyOutcome::Superseded(stamp)) => reply.send(StoreAnswer::Superseded(stamp)),
            Ok(ApplyOutcome::TooOld) if may_be_young => {
                let why = "the clocks disagree on whether the hint is older than hints.window_ms";
                reply.refuse(PeerRefusal::new(Reason::NotServing, why));
            }
            Ok(ApplyOutcome::TooOld) => {
                let why =
                    "the hint is older than hints.window_ms, and dead records may have been purged since";
                reply.refuse(PeerRefusal::new(Reason::TooOld, why));
            }
            Ok(outcome) => {
                let is_new = matches!(outcome, ApplyOutcome::Changed(_));
                if is_exchange {
                    metrics.repair.count_received(is_new);
                }
                reply.send(StoreAnswer::Stored { is_new: is_new || !is_exchange });
            }
            Err(cause) => reply.refuse(PeerRefusal::of_job(cause)),
        };
        let job = Job::Apply(incoming, Box::new(done));
        match from.owners.zip(tree) {
            Some((owners, tree)) if is_exchange || store.reason == StoreReason::Witnessed => {
                self.committer.submit_if(Condition::Agrees(tree, owners), job);
            }
            Some((owners, tree)) => self.committer.submit_if(Condition::Counts(tree, owners.epoch), job),
            None => self.committer.submit(job),
        }
    }

    /// Answers with what `read` finds: at once if the caches are enough, and otherwise when the disk has answered.
    fn answer_with<Q: PeerRequest>(
        self: &Arc<Self>,
        from: &Sender,
        reply: Reply<Q>,
        read: impl Fn(&Replica, &Sender, &dyn Storage) -> Found<Q::Answer> + Send + 'static,
    ) {
        if let Some(found) = self.committer.read_cached(|storage| read(self, from, storage)) {
            return self.send(found, reply);
        }
        let replica = self.clone();
        let from = *from;
        spawn_boxed(async move {
            let within = from.patience().unwrap_or(TIMEOUT_MAX);
            let reader = replica.clone();
            match replica.committer.read_disk(within, move |_, storage| read(&reader, &from, storage)).await {
                Ok(found) => replica.send(found, reply),
                Err(cause) => reply.refuse(refusal_of_read(cause)),
            }
        });
    }

    /// Sends an answer as soon as it may be shown.
    fn send<Q: PeerRequest>(&self, found: Found<Q::Answer>, reply: Reply<Q>) {
        match found {
            Ok(answer) => answer.then(|answer| match answer {
                Some(answer) => reply.send(answer),
                None => reply.refuse(PeerRefusal::storage("the record could not be stored durably")),
            }),
            Err(refusal) => {
                if refusal.reason == Reason::Storage {
                    self.metrics.damaged_records.inc();
                    tracing::error!(problem = refusal.message, "a record can't be read");
                }
                reply.refuse(refusal);
            }
        }
    }

    /// Reads a record, or the hints for its key.
    pub fn fetch(
        self: &Arc<Self>,
        from: &Sender,
        storage_key: Bytes,
        reason: FetchReason,
        have: Option<Have>,
        reply: Reply<Fetch>,
    ) {
        let read = move |replica: &Replica, from: &Sender, storage: &dyn Storage| match reason {
            FetchReason::ReadHints | FetchReason::Inspect { as_fallback: true } => {
                replica.read_hints(storage, &storage_key)
            }
            _ => replica.read_record(storage, from, &storage_key, reason, have),
        };
        if reason != FetchReason::Heal {
            return self.answer_with(from, reply, read);
        }
        let replica = self.clone();
        let from = *from;
        spawn_boxed(async move {
            replica.committer.open_puts.wait().await;
            replica.answer_with(&from, reply, read);
        });
    }

    fn read_hints(&self, storage: &dyn Storage, storage_key: &[u8]) -> Found<FetchAnswer> {
        let kept = self.hints.kept_for_key(storage, storage_key);
        let answer = match kept.map_err(|error| PeerRefusal::storage(error.to_string()))? {
            Some(record) => FetchAnswer::Record(codec::encode_record(&record).into()),
            None => FetchAnswer::Nothing,
        };
        Ok(self.committer.once_all_synced(answer))
    }

    fn read_record(
        &self,
        storage: &dyn Storage,
        from: &Sender,
        storage_key: &[u8],
        reason: FetchReason,
        have: Option<Have>,
    ) -> Found<FetchAnswer> {
        let is_inspected = matches!(reason, FetchReason::Inspect { .. });
        if !is_inspected && self.refill.lacks_range(schema::split_range(storage_key)) {
            return Err(refilling());
        }
        let is_for_client = matches!(reason, FetchReason::Read | FetchReason::Repeat);
        if is_for_client {
            self.admission.note_served();
        }
        let tree = if is_for_client { tree_of(storage_key) } else { None };
        self.check_read(from, tree)?;
        if reason == FetchReason::Read
            && have.is_some_and(|have| self.committer.surely_shows(storage_key, have))
        {
            return self.check_read(from, tree).map(|()| Shown::Now(FetchAnswer::Same));
        }
        let found = match reason {
            FetchReason::Read => {
                let found = self.committer.fetch_for_get(storage, storage_key).transpose();
                found.ok_or_else(|| PeerRefusal::new(Reason::NotServing, OVERRULED))?
            }
            _ => self.committer.fetch(storage, storage_key),
        };
        let answer = match found {
            Ok(found) => found.map(move |copy| match copy {
                None => FetchAnswer::Nothing,
                // The digest does not show that this is only a copy, and the asking node must not count it as a vote.
                Some(copy) if copy.record.cas().is_ok_and(|version| !version.is_vote) => {
                    FetchAnswer::Record(copy.bytes)
                }
                Some(copy) if have.is_some_and(|have| have.matches(&copy.record)) => FetchAnswer::Same,
                Some(copy) => FetchAnswer::Record(copy.bytes),
            }),
            Err(error) => {
                self.committer.suspect(storage_key, &error);
                let may_be_damaged = is_inspected || reason == FetchReason::Heal;
                let set_aside = may_be_damaged.then(|| fetch::set_aside(storage, storage_key));
                let since = set_aside.flatten().ok_or_else(|| PeerRefusal::storage(error.to_string()))?;
                self.committer
                    .once_all_synced(FetchAnswer::Damaged(Some(since).filter(|since| !since.is_empty())))
            }
        };
        // The owners may have changed while the record was read, and this node may have deleted its copy.
        self.check_read(from, tree).map(|()| answer)
    }

    /// Finds the outcome of a request.
    pub fn find_request(
        self: &Arc<Self>,
        from: &Sender,
        key: StoredKey,
        find: FindRequest,
        reply: Reply<FindRequest>,
    ) {
        let memory = self.refill.memory(self.trees.clock.wall(), find.age);
        self.answer_with(from, reply, move |replica, _, storage| {
            replica.read_request(storage, &key, &find, memory)
        });
    }

    fn read_request(
        &self,
        storage: &dyn Storage,
        key: &StoredKey,
        find: &FindRequest,
        memory: Memory,
    ) -> Found<Option<RememberedRequest>> {
        match self.committer.find_request(storage, &key.storage_key, find.id) {
            Ok(None) if memory == Memory::Lost => Err(refilling()),
            Ok(None) if self.committer.has_lost_requests() => {
                Err(PeerRefusal::new(Reason::NotServing, "the remembered requests can't be read"))
            }
            Ok(None) if memory == Memory::Short || self.has_joined_lately(&key.storage_key) => {
                Err(PeerRefusal::new(Reason::JoinedLately, "this node owns the key only since lately"))
            }
            Ok(None) => Ok(Shown::Now(None)),
            Ok(Some(outcome)) => {
                Ok(self.committer.once_all_synced(Some(RememberedRequest { id: find.id, outcome })))
            }
            Err(error) => {
                self.committer.suspect(&key.storage_key, &error);
                Err(PeerRefusal::storage(error.to_string()))
            }
        }
    }

    /// Whether this node became an owner of a key so lately that it can't know all recent requests for it.
    fn has_joined_lately(&self, storage_key: &[u8]) -> bool {
        let now = self.trees.clock.wall();
        let knows = |tree| self.committer.with_copies(|copies| copies.remembers_requests(tree, now));
        // A fallback owns nothing. It remembers the writes that it has taken itself.
        let is_home = |tree: &TreeId| check_tree(&self.map.borrow(), self.trees.me, *tree).is_ok();
        tree_of(storage_key).filter(is_home).is_some_and(|tree| !knows(tree))
    }

    /// Reads a page of a partition, or of the hints for it.
    pub fn page(self: &Arc<Self>, from: &Sender, request: FetchPage, reply: Reply<FetchPage>) {
        self.answer_with(from, reply, move |replica, from, storage| {
            replica.read_page(storage, from, &request)
        });
    }

    fn read_page(&self, storage: &dyn Storage, from: &Sender, fetch: &FetchPage) -> Found<PageAnswer> {
        let request = &fetch.page;
        if fetch.as_fallback {
            let page = self.hints.kept_in_range(storage, request);
            let page = page.map_err(|error| PeerRefusal::storage(error.to_string()))?;
            return Ok(self.committer.once_all_synced(PageAnswer::Page(page, Omitted::default())));
        }
        if self.refill.lacks_range(Some((request.partition, request.keyspace))) {
            return Err(refilling());
        }
        let tree = Some(request.tree());
        self.check_read(from, tree)?;
        let is_same_leaf = fetch.leaf_sum.is_some_and(|sum| self.committer.leaf_sum(request) == Some(sum));
        let omit = self.committer.omit(fetch.omission);
        let is_same =
            is_same_leaf || fetch.have.is_some_and(|have| scan::digest(storage, request, omit) == Ok(have));
        let page = match is_same {
            true => Ok(PageAnswer::Same),
            false => scan::page_omitting(storage, request, omit)
                .map(|(page, omitted)| PageAnswer::Page(page, omitted)),
        };
        self.check_read(from, tree)?;
        let page = page.map_err(|bad| {
            bad.storage_key.iter().for_each(|key| self.committer.suspect(key, &bad.error));
            PeerRefusal::storage(bad.to_string())
        })?;
        Ok(self.committer.once_all_synced(page))
    }

    fn may_purge(&self, tree: TreeId, owners: OwnersVersion) -> Result<(), PeerRefusal> {
        let condition = Condition::MayPurge(tree, owners.last_added);
        self.committer.with_copies(|copies| copies.check(condition)).map_err(refusal_of_copy)
    }

    /// Refuses a peer request about dead records of a tree that this node does not own, or has not got back.
    fn check_dead(&self, from: &Sender, dead: &DeadRecords) -> Result<(), PeerRefusal> {
        let map = self.map.borrow().clone();
        match from.owners {
            Some(owners) => self.may_purge(dead.tree, owners)?,
            None => check_layout(from, &map)?,
        }
        check_tree(&map, self.trees.me, dead.tree)?;
        if self.refill.lacks(dead.tree) { Err(refilling()) } else { Ok(()) }
    }

    /// Says to which purges this node agrees.
    pub fn judge_dead(&self, from: &Sender, JudgeDead(dead): JudgeDead, reply: Reply<JudgeDead>) {
        if let Err(refusal) = self.check_dead(from, &dead) {
            return reply.refuse(refusal);
        }
        let committer = self.committer.clone();
        let epoch = from.owners.map_or(MapVersion(0), |owners| owners.epoch);
        spawn_boxed(async move {
            reply.finish(
                committer.judge(dead.tree, dead.records.into(), epoch).await.map_err(PeerRefusal::of_job),
            );
        });
    }

    /// Purges dead records.
    pub fn purge_dead(&self, from: &Sender, request: PurgeDead, reply: Reply<PurgeDead>) {
        if let Err(refusal) = self.check_dead(from, &request.0) {
            return reply.refuse(refusal);
        }
        let committer = self.committer.clone();
        let tree = request.0.tree;
        let condition = from.owners.map(|owners| Condition::MayPurge(tree, owners.last_added));
        spawn_boxed(async move {
            reply.finish(
                committer.purge(Purge::of(request.0.records), condition).await.map_err(PeerRefusal::of_job),
            );
        });
    }
}
