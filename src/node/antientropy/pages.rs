//! Fetches and sends the records that an exchange has found to differ, in pages.
//!
//! A page has the records of many leaves. They are handed to the writer together, here or on the peer, so they share a sync. But each
//! is a job of its own, and passes the same checks as any other copy of a record.
//!
//! Invariant: each section of a tree has one page on its way at a time, and that is bounded in records and in bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;

use super::exchange::{ANSWER_WITHIN, Broken, Talk};
use crate::antientropy::exchange::Resolved;
use crate::antientropy::forest::key_fingerprint;
use crate::antientropy::pace;
use crate::antientropy::progress::{LeftOut, Purpose};
use crate::antientropy::tree::TreeNode;
use crate::canary::{self, Canary};
use crate::node::store::disks::has_room_for;
use crate::node::store::job::{Incoming, Origin};
use crate::replica::apply::ApplyOutcome;
use crate::replica::fetch;
use crate::replica::partition_copies::Condition;
use crate::rpc::messages::owners::BasedOn;
use crate::rpc::messages::records::{Store, StoreAnswer, StoreReason};
use crate::rpc::messages::trees::FetchRecords;
use crate::storage::StorageError;
use crate::storage::schema::{self, StoredKey};
use crate::storage::span::Span;
use crate::types::error::Cause;
use crate::types::ids::TreeId;
use crate::types::limits::TRANSFER_BYTES;
use crate::types::time::Mono;
use crate::version::codec;
use crate::version::record::Digest;

/// The digests of the records that the peer has sent, by their storage keys.
type Fetched = BTreeMap<Vec<u8>, Digest>;

/// An own record with its storage key.
type OwnRecord = (Vec<u8>, fetch::Copy);

fn incoming(tree: TreeId, suffix: &[u8], bytes: Bytes) -> Result<Incoming, Broken> {
    let record = Arc::new(codec::decode_record(&bytes).map_err(|_| Broken::Nonsense)?);
    schema::split_suffix(suffix).ok_or(Broken::Nonsense)?;
    let storage_key = [&schema::range_prefix(tree.partition, tree.keyspace)[..], suffix].concat();
    Ok(Incoming { storage_key, record, bytes, origin: Origin::Copy, old_hint: None, entry: None })
}

impl Talk<'_> {
    /// Fetches and sends the records that differ below some tree nodes. `span` has them all, if it is given. Returns how many
    /// came and how many were sent.
    pub(super) async fn repair(
        &self,
        tree: TreeId,
        span: Option<Span>,
        differences: Vec<(TreeNode, Resolved)>,
        left: &mut LeftOut,
    ) -> Result<(u64, u64), Broken> {
        let mut wanted = Vec::new();
        let mut to_send = Vec::new();
        for (node, resolved) in differences {
            wanted.extend(resolved.fetch.into_iter().map(|key| (node, key)));
            to_send.extend(resolved.send.into_iter().chain(resolved.send_merged));
        }
        if matches!(self.purpose, Purpose::HandOn(_)) {
            wanted.clear();
        }
        if canary::is_on(Canary::ExchangeOneWay) {
            to_send.clear();
        }
        let is_transfer = matches!(self.purpose, Purpose::Refill | Purpose::HandOn(_));
        let has_records = !wanted.is_empty() || !to_send.is_empty();
        let _turn = if is_transfer && has_records { self.parts.movers.acquire().await.ok() } else { None };
        let fetched = self.fetch(tree, span, wanted, left).await?;
        let sent = self.give(tree, &to_send, &fetched).await?;
        Ok((u64::try_from(fetched.len()).unwrap_or(0), sent))
    }

    /// Notes that the exchange goes on, and that it repairs missed writes.
    fn note_page(&self, tree: TreeId) {
        let trees = &self.parts.trees;
        trees.stay(trees.me, tree);
        self.progress.send_modify(|progress| progress.catch_up.note(trees.clock.mono()));
    }

    /// Counts a record that was sent from one node to the other.
    fn count(&self, is_new: bool) {
        self.progress.send_modify(|p| {
            p.sent += 1;
            p.healed += u64::from(is_new);
        });
    }

    /// Fetches and stores the records with these fingerprints of keys. Those of one tree node are in the order of their keys.
    async fn fetch(
        &self,
        tree: TreeId,
        mut span: Option<Span>,
        mut wanted: Vec<(TreeNode, u64)>,
        left: &mut LeftOut,
    ) -> Result<Fetched, Broken> {
        let mut fetched = Fetched::new();
        let mut most = pace::page_records(self.parts.rate.get());
        while !wanted.is_empty() {
            let mut asked: Vec<_> = wanted.drain(..most.min(wanted.len())).collect();
            let of_nodes = asked.chunk_by(|one, next| one.0 == next.0);
            let nodes =
                of_nodes.map(|keys| (keys[0].0, keys.iter().map(|(_, key)| *key).collect())).collect();
            let until = self.parts.trees.clock.mono() + self.parts.message_age;
            self.note_page(tree);
            let page = self.ask(FetchRecords { tree, salt: self.salt, nodes, span: span.clone() }).await?;
            let records = page.entries.into_iter().map(|(suffix, bytes)| incoming(tree, &suffix, bytes));
            let records = records.collect::<Result<Vec<_>, _>>()?;
            self.note_page(tree);
            self.take(tree, &records, until).await?;
            self.note_page(tree);
            if let (Some(span), Some(last)) = (&mut span, records.last()) {
                span.from = last.storage_key.clone();
            }
            let came: BTreeSet<u64> =
                records.iter().map(|one| key_fingerprint(&one.storage_key, self.salt)).collect();
            fetched.extend(records.into_iter().map(|one| (one.storage_key, one.record.digest())));
            let count = asked.len();
            asked.retain(|(_, key)| !came.contains(key));
            // The peer looks for all keys that are asked for, even if only a few large records fit into its answer.
            most = (2 * came.len()).max(most / 2).clamp(1, pace::page_records(self.parts.rate.get()));
            if page.more && asked.len() < count {
                asked.append(&mut wanted);
                wanted = asked;
            } else if self.purpose == Purpose::Refill {
                // Records that did not come are deleted or damaged on the peer.
                left.awaited += u64::try_from(asked.len()).unwrap_or(0);
            }
        }
        Ok(fetched)
    }

    /// Merges a page of the peer's records. If the disk has no room for all of them, each is checked and stored alone.
    async fn take(&self, tree: TreeId, records: &[Incoming], until: Mono) -> Result<(), Broken> {
        let committer = &self.parts.trees.committer;
        let bytes: usize = records.iter().map(|one| one.storage_key.len() + one.bytes.len()).sum();
        let room = committer.read_in_background(move |_, storage| storage.check_room(bytes as u64)).await;
        if room != Err(StorageError::Full) {
            let mut stores = Vec::with_capacity(records.len());
            for one in records {
                stores.push(self.store(tree, one, until));
            }
            return join_all(stores).await.into_iter().collect();
        }
        for one in records {
            let Incoming { storage_key, record, bytes, .. } = one.clone();
            let has_room = committer.read_in_background(move |_, storage| {
                has_room_for(storage, &storage_key, record.has_value(), bytes.len())
            });
            if !has_room.await {
                return Err(Broken::Storage("the disk is full".into()));
            }
            self.store(tree, one, until).await?;
        }
        Ok(())
    }

    async fn store(&self, tree: TreeId, incoming: &Incoming, until: Mono) -> Result<(), Broken> {
        loop {
            // If the record is too old, this node may have purged its tombstone since.
            if self.parts.trees.clock.mono() > until {
                return Err(Broken::Silent);
            }
            match self.parts.trees.committer.apply_if(self.condition(tree), incoming.clone()).await {
                Ok(outcome) => {
                    let is_new = matches!(outcome, ApplyOutcome::Changed(_));
                    self.parts.metrics.repair.count_received(is_new);
                    self.count(is_new);
                    return Ok(());
                }
                Err(Cause::Overloaded(delay)) => tokio::time::sleep(delay).await,
                Err(cause) => return Err(Broken::Storage(cause.to_string())),
            }
        }
    }

    /// What must be true when a record of the peer is stored.
    fn condition(&self, tree: TreeId) -> Option<Condition> {
        let accepts = self.ticket.map(|ticket| Condition::Accepts(tree, ticket));
        accepts.or_else(|| self.owners.map(|owners| Condition::Agrees(tree, owners)))
    }

    /// Sends the own records of these keys, except those that equal the fetched ones. Returns how many the peer has stored.
    async fn give(
        &self,
        tree: TreeId,
        mut storage_keys: &[Vec<u8>],
        fetched: &Fetched,
    ) -> Result<u64, Broken> {
        let mut sent = 0;
        while !storage_keys.is_empty() {
            // The age of the records counts from here, before any of them is read. If the peer got one much later,
            // it might have purged the tombstone of the key.
            let until = self.parts.links.now() + self.parts.message_age;
            let (mut page, read) = self.own_page(storage_keys).await;
            storage_keys = &storage_keys[read..];
            page.retain(|(key, own)| fetched.get(key).is_none_or(|theirs| *theirs != own.record.digest()));
            if !page.is_empty() {
                self.note_page(tree);
                sent += self.send(page, until).await?;
                self.note_page(tree);
            }
        }
        Ok(sent)
    }

    /// The own records of the first keys, and the number of these keys. A damaged record is left out, and is healed by another job.
    async fn own_page(&self, storage_keys: &[Vec<u8>]) -> (Vec<OwnRecord>, usize) {
        // Many nodes may send to the same peer at once, and its queue of writes must have room for all their pages.
        let most = pace::page_records(self.parts.rate.get()).div_ceil(self.sections);
        let storage_keys = storage_keys[..most.min(storage_keys.len())].to_vec();
        let page = self.parts.trees.committer.read_in_background(move |_, storage| {
            let mut page = Vec::new();
            let mut read = 0;
            let mut bytes = 0;
            while read < storage_keys.len() && bytes < TRANSFER_BYTES {
                if let Ok(Some(copy)) = fetch::fetch(storage, &storage_keys[read]) {
                    bytes += copy.bytes.len();
                    page.push((storage_keys[read].clone(), copy));
                }
                read += 1;
            }
            (page, read)
        });
        page.await
    }

    /// Sends a page, and waits until the peer has stored all of it. Returns the number of records.
    async fn send(&self, page: Vec<OwnRecord>, until: Mono) -> Result<u64, Broken> {
        let committer = &self.parts.trees.committer;
        let mut stores = Vec::with_capacity(page.len());
        for (storage_key, copy) in page {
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
        let count = u64::try_from(answers.len()).unwrap_or(0);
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
        Ok(count)
    }
}

#[cfg(test)]
#[path = "pages_tests.rs"]
mod tests;
