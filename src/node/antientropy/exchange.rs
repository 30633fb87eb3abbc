//! Makes one tree equal on this node and a peer.
//!
//! The state machine in `src/antientropy/exchange.rs` decides which peer requests are sent. The code here sends
//! them, fetches the records that are newer on the peer, and sends those that are newer here.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::own::OwnTrees;
use crate::antientropy::exchange::{
    COMPARE_FOR, Effect, Event, Exchange, Resolved, Settling, own_lists, resolve,
};
use crate::antientropy::forest::{Listed, key_fingerprint};
use crate::antientropy::progress::{LeftOut, Progress, Purpose};
use crate::antientropy::shared::SharedTree;
use crate::antientropy::tree::{Salt, TreeNode};
use crate::canary::{self, Canary};
use crate::machine::Machine as _;
use crate::node::admission::Admission;
use crate::node::host::env::CommitMode;
use crate::node::peers::ask::AskError;
use crate::node::peers::links::Links;
use crate::node::store::disks::has_room_for;
use crate::node::store::job::{Incoming, Origin};
use crate::replica::apply::ApplyOutcome;
use crate::replica::fetch;
use crate::replica::partition_copies::Condition;
use crate::ring::transition::owners_version::OwnersVersion;
use crate::ring::transition::stake::Ticket;
use crate::rpc::messages::owners::BasedOn;
use crate::rpc::messages::records::{Store, StoreAnswer, StoreReason};
use crate::rpc::messages::trees::{CompareLists, CompareNodes, FetchRecords};
use crate::rpc::messages::{PeerRequest, Reason};
use crate::storage::schema::{self, StoredKey};
use crate::telemetry::metrics::Metrics;
use crate::types::error::Cause;
use crate::types::ids::{NodeId, TreeId};
use crate::types::limits::EXCHANGE_SENDS;
use crate::types::policy::Conflicts;
use crate::types::time::Mono;
use crate::version::codec;
use crate::version::hlc::Stamp;
use crate::version::record::Digest;

/// How long a peer may take for an answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// How long to rest after a request while clients are served.
const REST_BUSY: Duration = Duration::from_millis(5);
const _: () = assert!(COMPARE_FOR.as_secs() < ANSWER_WITHIN.as_secs(), "the peer answers in time");

/// Why an exchange did not succeed. A later one continues.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Broken {
    /// The peer can't be reached.
    #[error("the peer does not answer")]
    Silent,
    /// The peer can be reached, and did not answer in time.
    #[error("the peer did not answer within {} seconds", ANSWER_WITHIN.as_secs())]
    Late,
    /// The peer refused.
    #[error("refused: {0}")]
    Refused(String),
    /// The tree is being exchanged with another node, here or on the peer.
    #[error("the tree is being exchanged with another node")]
    Taken,
    /// The peer's answer can't be used.
    #[error("the answer makes no sense")]
    Nonsense,
    /// A part of the own tree is being rebuilt.
    #[error("a part of the own tree is being rebuilt")]
    NotReady,
    /// The own storage failed, or is full.
    #[error("{0}")]
    Storage(String),
}

impl From<AskError> for Broken {
    fn from(error: AskError) -> Broken {
        match error {
            AskError::NotSent(_) | AskError::Lost => Broken::Silent,
            AskError::Late => Broken::Late,
            AskError::Nonsense => Broken::Nonsense,
            AskError::Refused(refusal) if refusal.reason == Reason::Taken => Broken::Taken,
            AskError::Refused(refusal) => Broken::Refused(refusal.message),
        }
    }
}

/// What exchanges use of their node.
#[derive(Clone)]
pub struct ExchangeParts {
    /// The own trees.
    pub trees: OwnTrees,
    /// The other nodes.
    pub links: Arc<Links>,
    /// Whether clients are served, so that an exchange gives way.
    pub admission: Arc<Admission>,
    /// The metrics.
    pub metrics: Arc<Metrics>,
    /// Where long work runs.
    pub mode: CommitMode,
    /// The most bytes of messages per second.
    pub rate: u64,
    /// The greatest age of a record that may still be stored. An older one might bring back a purged key.
    pub message_age: Duration,
}

impl ExchangeParts {
    /// `clock.max_skew_ms`.
    pub fn max_skew_ms(&self) -> u64 {
        self.trees.committer.with_minter(|minter| minter.clock().max_skew_ms())
    }
}

/// A conversation with a peer about trees.
#[derive(Clone, Copy)]
pub struct Talk<'a> {
    /// What it uses of its node.
    pub parts: &'a ExchangeParts,
    /// The peer.
    pub peer: NodeId,
    /// Where the work is counted.
    pub progress: &'a watch::Sender<Progress>,
    /// Why trees are compared.
    pub purpose: Purpose,
    /// How sums and fingerprints are shortened in messages.
    pub salt: Salt,
    /// The version of the owners that both nodes must know. `None` while the roots of many trees are compared.
    pub owners: Option<OwnersVersion>,
    /// The request of a partition copy, if this node copies the tree. What the peer sends is stored only if the copy still
    /// waits for its answer.
    pub ticket: Option<Ticket>,
}

impl Talk<'_> {
    /// Asks the peer, and then rests: as long as the rate requires, and longer while clients are served.
    pub async fn ask<Q: PeerRequest + Clone>(&self, request: Q) -> Result<Q::Answer, Broken> {
        let links = &self.parts.links;
        let until = links.now() + ANSWER_WITHIN;
        let sent = match self.owners {
            Some(owners) => {
                let request = BasedOn { owners, request };
                links.ask_patiently(self.peer, request, until, ANSWER_WITHIN).await?
            }
            None => links.ask_patiently(self.peer, request, until, ANSWER_WITHIN).await?,
        };
        let (answer, bytes) = sent.with_bytes().await;
        self.pay(bytes).await;
        Ok(answer?)
    }

    /// Counts the bytes of messages, and rests as long as the rate requires.
    async fn pay(&self, bytes: usize) {
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        self.parts.metrics.repair.bytes.inc_by(bytes);
        let by_rate = Duration::from_micros(bytes.saturating_mul(1_000_000) / self.parts.rate.max(1));
        let by_load = if self.parts.admission.is_busy() { REST_BUSY } else { Duration::ZERO };
        tokio::time::sleep(by_rate.max(by_load)).await;
    }

    /// Makes a tree equal on both nodes, except for new writes and for the records that the result counts.
    /// `items` is the number of records in the larger tree.
    pub async fn exchange(&self, tree: SharedTree, items: u64) -> Result<LeftOut, Broken> {
        let exchanged = self.run(tree.tree, tree.conflicts, items).await;
        self.parts.trees.leave(self.parts.trees.me);
        exchanged
    }

    /// Fails if the tree is being exchanged with another node.
    fn enter(&self, tree: TreeId) -> Result<(), Broken> {
        let trees = &self.parts.trees;
        if trees.may_enter(trees.me, tree, self.salt) { Ok(()) } else { Err(Broken::Taken) }
    }

    /// Notes on this node that the exchange goes on.
    fn stay(&self, tree: TreeId) {
        self.parts.trees.stay(self.parts.trees.me, tree);
    }

    /// Which records are too new to be exchanged.
    fn settling(&self) -> Settling {
        let awaited = match self.purpose {
            Purpose::Refill | Purpose::HandOn(_) => return Settling::NONE,
            Purpose::Schedule => Stamp(u64::MAX),
            Purpose::Asked(awaited) => awaited,
        };
        Settling::at(self.parts.trees.clock.wall(), self.parts.max_skew_ms(), awaited)
    }

    async fn run(&self, tree: TreeId, conflicts: Conflicts, items: u64) -> Result<LeftOut, Broken> {
        let mut machine = Exchange::new();
        let mut effects = Vec::new();
        let mut left = LeftOut::default();
        let mut failure = None;
        let mut event = Event::Start(items);
        loop {
            machine.checked_step(Mono(0), event, &mut effects);
            let answered = match effects.pop().expect("an exchange asks for something until it has ended") {
                Effect::Compare(nodes) => self.compare(tree, nodes).await.map(Event::Differ),
                Effect::List(nodes) => self.list(tree, conflicts, nodes, &mut left).await,
                Effect::Finish { whole, .. } => {
                    left.is_partial = !whole;
                    return failure.map_or(Ok(left), Err);
                }
            };
            event = answered.unwrap_or_else(|broken| {
                failure = Some(broken);
                Event::Failed
            });
        }
    }

    /// Asks the peer which children of these tree nodes differ.
    async fn compare(&self, tree: TreeId, nodes: Vec<TreeNode>) -> Result<Vec<TreeNode>, Broken> {
        self.enter(tree)?;
        let trees = self.parts.trees.clone();
        let salt = self.salt;
        let sums = self.parts.mode.run_apart(move || {
            let sums = |node: TreeNode| Ok(trees.children(tree, node, salt)?.map(|sums| (node, sums)));
            nodes.into_iter().map(sums).collect::<Result<Option<Vec<_>>, _>>()
        });
        let sums = sums.await.ok_or(Broken::NotReady)?;
        let nodes = sums.map_err(|error: crate::storage::StorageError| Broken::Storage(error.to_string()))?;
        let nodes = nodes.ok_or(Broken::NotReady)?;
        let differ = self.ask(CompareNodes { tree, salt, nodes }).await?;
        Ok(differ.into_iter().flatten().collect())
    }

    async fn list(
        &self,
        tree: TreeId,
        conflicts: Conflicts,
        nodes: Vec<TreeNode>,
        left: &mut LeftOut,
    ) -> Result<Event, Broken> {
        self.enter(tree)?;
        let lists = self.own_lists(tree, nodes).await?;
        if lists.is_empty() {
            return Ok(Event::TooMany);
        }
        let salt = self.salt;
        let short = |(node, list): &(TreeNode, Vec<Listed>)| {
            (*node, list.iter().map(|record| salt.shorten(record.item)).collect())
        };
        let request = CompareLists { tree, salt, lists: lists.iter().map(short).collect() };
        let answer = self.ask(request).await?;
        let settling = self.settling();
        let mut covered = 0;
        let mut received = 0;
        let mut sent = 0;
        for ((node, own), compared) in lists.iter().zip(&answer) {
            let resolved = resolve(conflicts, own, salt, compared, &settling);
            let (got, given) = self.repair(tree, *node, &resolved, left).await?;
            received += got;
            sent += given;
            // The peer has compared only a part of this list. The tree node is listed again, and its records
            // are counted then.
            if !compared.whole {
                break;
            }
            left.awaited += resolved.awaited;
            left.later += resolved.later;
            covered += 1;
        }
        Ok(Event::Listed { nodes: covered, received, sent })
    }

    /// Lists the records of the first tree nodes, as many as fit into a request. Returns nothing if the
    /// first one has too many records.
    async fn own_lists(
        &self,
        tree: TreeId,
        nodes: Vec<TreeNode>,
    ) -> Result<Vec<(TreeNode, Vec<Listed>)>, Broken> {
        let trees = self.parts.trees.clone();
        let lists = self.parts.mode.run_apart(move || {
            let now = || trees.clock.mono();
            trees.with_records(false, |records| own_lists(records, tree, &nodes, &now))
        });
        let lists = lists.await.ok_or(Broken::NotReady)?;
        lists.map_err(|error| Broken::Storage(error.to_string()))
    }

    /// Fetches and sends the records of a tree node that differ. Returns how many came and how many were
    /// sent.
    async fn repair(
        &self,
        tree: TreeId,
        node: TreeNode,
        resolved: &Resolved,
        left: &mut LeftOut,
    ) -> Result<(u64, u64), Broken> {
        let mut got = BTreeMap::new();
        let mut wanted = resolved.fetch.clone();
        if matches!(self.purpose, Purpose::HandOn(_)) {
            wanted.clear();
        }
        while !wanted.is_empty() {
            let before = got.len();
            let until = self.parts.trees.clock.mono() + self.parts.message_age;
            let nodes = vec![(node, wanted.clone())];
            let page = self.ask(FetchRecords { tree, salt: self.salt, nodes }).await?;
            self.stay(tree);
            for (suffix, record) in page.entries {
                let (key, digest, is_new) = self.take(tree, &suffix, record, until).await?;
                self.count(is_new);
                let fingerprint = key_fingerprint(&key, self.salt);
                wanted.retain(|wanted| *wanted != fingerprint);
                got.insert(key, digest);
            }
            // Records that did not come are deleted or damaged on the peer.
            if !page.more || got.len() == before {
                break;
            }
        }
        if self.purpose == Purpose::Refill {
            left.awaited += u64::try_from(wanted.len()).unwrap_or(0);
        }
        let mut send = resolved.send.clone();
        for keys in resolved.send_merged.chunks(EXCHANGE_SENDS) {
            // The own record may have more than the one that was fetched.
            let copies = self.own_copies(keys).await.into_iter();
            send.extend(
                copies.filter(|(key, own)| Some(&own.record.digest()) != got.get(key)).map(|(key, _)| key),
            );
        }
        if canary::is_on(Canary::ExchangeOneWay) {
            send.clear();
        }
        for keys in send.chunks(EXCHANGE_SENDS) {
            self.stay(tree);
            self.give(keys).await?;
        }
        let given = u64::try_from(send.len()).unwrap_or(0);
        Ok((u64::try_from(got.len()).unwrap_or(0), given))
    }

    /// Counts a record that was sent from one node to the other.
    fn count(&self, is_new: bool) {
        self.progress.send_modify(|p| {
            p.sent += 1;
            p.healed += u64::from(is_new);
        });
    }

    /// The own records of these keys. One that is damaged is left out, and is healed by another job.
    async fn own_copies(&self, storage_keys: &[Vec<u8>]) -> Vec<(Vec<u8>, fetch::Copy)> {
        let storage_keys = storage_keys.to_vec();
        let read = self.parts.trees.committer.read_in_background(move |_, storage| {
            let copy = |key: &Vec<u8>| Some((key.clone(), fetch::fetch(storage, key).ok()??));
            storage_keys.iter().filter_map(copy).collect()
        });
        read.await
    }

    /// Merges a record of the peer. Returns its storage key, its digest, and whether it was new here.
    async fn take(
        &self,
        tree: TreeId,
        suffix: &[u8],
        bytes: bytes::Bytes,
        until: Mono,
    ) -> Result<(Vec<u8>, Digest, bool), Broken> {
        let committer = &self.parts.trees.committer;
        let record = Arc::new(codec::decode_record(&bytes).map_err(|_| Broken::Nonsense)?);
        schema::split_suffix(suffix).ok_or(Broken::Nonsense)?;
        let storage_key = [&schema::range_prefix(tree.partition, tree.keyspace)[..], suffix].concat();
        let has_room = committer.read_in_background({
            let storage_key = storage_key.clone();
            let record = record.clone();
            let bytes = bytes.len();
            move |_, storage| has_room_for(storage, &storage_key, record.has_value(), bytes)
        });
        if !has_room.await {
            return Err(Broken::Storage("the disk is full".into()));
        }
        let digest = record.digest();
        loop {
            // If the record is too old, this node may have purged its tombstone since.
            if self.parts.trees.clock.mono() > until {
                return Err(Broken::Silent);
            }
            let incoming = Incoming {
                storage_key: storage_key.clone(),
                record: record.clone(),
                bytes: bytes.clone(),
                origin: Origin::Copy,
                old_hint: None,
                entry: None,
            };
            match committer.apply_if(self.condition(tree), incoming).await {
                Ok(outcome) => {
                    let is_new = matches!(outcome, ApplyOutcome::Changed(_));
                    self.parts.metrics.repair.count_received(is_new);
                    return Ok((storage_key, digest, is_new));
                }
                Err(Cause::Overloaded(delay)) => tokio::time::sleep(delay).await,
                Err(cause) => return Err(Broken::Storage(format!("{cause:?}"))),
            }
        }
    }

    /// What must be true when a record of the peer is stored.
    fn condition(&self, tree: TreeId) -> Option<Condition> {
        let accepts = self.ticket.map(|ticket| Condition::Accepts(tree, ticket));
        accepts.or_else(|| self.owners.map(|owners| Condition::Agrees(tree, owners)))
    }

    /// Sends records, and waits until the peer has stored all of them.
    async fn give(&self, storage_keys: &[Vec<u8>]) -> Result<(), Broken> {
        let committer = &self.parts.trees.committer;
        let mut stores = Vec::with_capacity(storage_keys.len());
        // The age of the records counts from here, before any of them is read. If the peer got one much later,
        // it might have purged the tombstone of the key.
        let until = self.parts.links.now() + self.parts.message_age;
        for (storage_key, copy) in self.own_copies(storage_keys).await {
            if let Some(group) = committer.unsynced_group(&storage_key)
                && !committer.wait_synced(group).await
            {
                return Err(Broken::Storage("a sync has failed".into()));
            }
            let Some(key) = StoredKey::of(&storage_key) else { continue };
            let reason = match self.purpose {
                Purpose::HandOn(since) => {
                    let written = copy.record.stamp().wall();
                    if written < since {
                        continue;
                    }
                    StoreReason::Hint(written)
                }
                _ => StoreReason::Exchange,
            };
            stores.push(Store::new(&key, copy.bytes, reason));
        }
        let mut answers = Vec::with_capacity(stores.len());
        let owners = self.owners.ok_or_else(|| Broken::Refused("the tree has no owners".into()))?;
        for request in stores {
            let store = BasedOn { owners, request };
            answers.push(self.parts.links.ask_patiently(self.peer, store, until, ANSWER_WITHIN).await?);
        }
        let mut all_bytes = 0;
        for answer in answers {
            let (answer, bytes) = answer.with_bytes().await;
            all_bytes += bytes;
            match answer? {
                StoreAnswer::Stored { is_new } => {
                    self.count(is_new);
                    self.parts.metrics.repair.sent.inc();
                }
                StoreAnswer::Superseded(_) => return Err(Broken::Nonsense),
            }
        }
        self.pay(all_bytes).await;
        Ok(())
    }
}

#[cfg(test)]
#[path = "exchange_tests.rs"]
mod tests;
