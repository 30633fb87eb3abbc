//! The two kinds of read: of one key, and of a page of a partition.

use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use super::read_news::Reading;
use crate::antientropy::tree::Sum;
use crate::mailbox::Mailbox;
use crate::node::hinted::Hints;
use crate::node::host::budget::Gate;
use crate::node::store::Committer;
use crate::node::store::offers::OVERRULED;
use crate::node::store::shown::Shown;
use crate::quorum::omission::{Omission, Omitted};
use crate::quorum::page::{RecordPage, Single};
use crate::replica::fetch::Have;
use crate::replica::lost::span_of;
use crate::replica::salvage::{Skipped, sound_page};
use crate::replica::scan::{self, BadPage, PageBytes, PageRequest};
use crate::replica::stored::LoadError;
use crate::ring::transition::owners_version::OwnersVersion;
use crate::rpc::link::{NoAnswer, NotSent, PeerLink};
use crate::rpc::messages::owners::BasedOn;
use crate::rpc::messages::records::{Fetch, FetchAnswer, FetchPage, FetchReason, PageAnswer, StoreReason};
use crate::storage::schema::{self, StoredKey};
use crate::storage::span::successor;
use crate::storage::{Storage, StorageError};
use crate::types::error::Cause;
use crate::types::ids::{NodeId, Nodes, TreeId};
use crate::types::limits::{HEDGE_AFTER, LARGE_VALUE_PATIENCE, RETRY_DELAY};
use crate::version::codec::{self, BadBytes};
use crate::version::large;
use crate::version::record::Record;

/// The read of one key.
#[derive(Clone)]
pub struct KeyReading {
    /// The key.
    pub key: StoredKey,
    /// Its home replicas. Other nodes answer as fallbacks.
    pub homes: Nodes,
    /// The tree that covers the key.
    pub tree: TreeId,
    /// The version of the owners.
    pub owners: OwnersVersion,
    /// The hints of this node, if it is a fallback.
    pub own_hints: Option<Arc<Hints>>,
    /// Whether the own copy is left out if it is hidden (`src/quorum/consent.rs`). A get of fewer than a majority uses it
    /// nevertheless, because it must also work on a node that is cut off. Other replicas never show it to a get.
    pub is_atomic: bool,
    /// Whether the read belongs to a repeated write, which must find hidden versions so that it can replace them.
    pub is_repeat: bool,
    /// Reserves the memory for the record, if the read has a budget.
    pub gate: Option<Arc<Gate>>,
}

impl KeyReading {
    fn may_keep(&self, record: &Bytes) -> bool {
        self.gate.as_ref().is_none_or(|gate| gate.admits(record.len()))
    }
}

impl Reading for KeyReading {
    const IS_TIMED: bool = true;
    const REPAIRS: StoreReason = StoreReason::Read;
    type Answer = Single;
    type Encoded = FetchAnswer;

    fn tree_and_owners(&self) -> (TreeId, OwnersVersion) {
        (self.tree, self.owners)
    }

    fn reads_own_hints(&self) -> bool {
        self.own_hints.is_some()
    }

    fn needs_disk(&self, committer: &Committer) -> bool {
        committer.simulates_miss(&self.key.storage_key)
    }

    fn patience(&self, storage: &dyn Storage) -> Duration {
        if storage.is_blob(&self.key.storage_key) { LARGE_VALUE_PATIENCE } else { Duration::ZERO }
    }

    fn read_own(&self, committer: &Committer, storage: &dyn Storage) -> Result<Shown<Single>, Cause> {
        let storage_key = &self.key.storage_key;
        if let Some(hints) = &self.own_hints {
            let kept = hints
                .kept_for_key(storage, storage_key)
                .map_err(|error| Cause::Storage(error.to_string()))?;
            return Ok(committer.once_all_synced(kept.map(Arc::new)));
        }
        let copy = if self.is_atomic {
            committer
                .fetch_for_get(storage, storage_key)
                .transpose()
                .ok_or_else(|| Cause::NotServing(OVERRULED.into()))?
        } else {
            committer.fetch(storage, storage_key)
        };
        let copy = copy.inspect_err(|error| committer.suspect(storage_key, error));
        let copy = copy.map_err(|error| Cause::Storage(error.to_string()))?;
        if copy.for_comparison().as_ref().is_some_and(|copy| !self.may_keep(&copy.bytes)) {
            return Err(Cause::Overloaded(RETRY_DELAY));
        }
        Ok(copy.map(|copy| copy.map(|copy| copy.record)))
    }

    fn ask(
        &self,
        node: NodeId,
        link: &PeerLink,
        own: Option<&Single>,
        mailbox: Mailbox<Result<FetchAnswer, NoAnswer>>,
    ) -> Result<(), NotSent> {
        // The copy of another replica would be refused too.
        if self.gate.as_ref().is_some_and(|gate| gate.refused().is_some()) {
            return Err(NotSent::Down);
        }
        let is_home = self.homes.contains(&node);
        let of_home = if self.is_repeat { FetchReason::Repeat } else { FetchReason::Read };
        let reason = if is_home { of_home } else { FetchReason::ReadHints };
        let own = own.and_then(Option::as_deref);
        if reason == FetchReason::Read {
            return link.read(&self.key.storage_key, own.map(Have::of), self.owners, mailbox);
        }
        let request = Fetch { have: own.map(Record::digest), ..Fetch::new(&self.key, reason) };
        link.ask(BasedOn { owners: self.owners, request }, None, |heard| mailbox.send(heard.answer))
    }

    fn accept(&self, answer: FetchAnswer, own: Option<Single>) -> Option<Single> {
        match answer {
            FetchAnswer::Record(bytes) if !self.may_keep(&bytes) => None,
            FetchAnswer::Record(bytes) => {
                Some(Some(Arc::new(large::sharing(&bytes, || codec::decode_for_get(&bytes)).ok()?)))
            }
            FetchAnswer::Same => own,
            FetchAnswer::Nothing => Some(None),
            FetchAnswer::Damaged(_) => None,
        }
    }

    fn stores(&self, repair: Arc<Record>) -> Vec<(StoredKey, Arc<Record>)> {
        // A `cas` record has lost its receipts here, so gets of such keyspaces write nothing back.
        vec![(self.key.clone(), repair)]
    }
}

/// The read of one page.
#[derive(Clone)]
pub struct PageReading {
    /// The page.
    pub request: PageRequest,
    /// The version of the owners.
    pub owners: OwnersVersion,
    /// Whether a replica may confirm the page by comparing one sum of its Merkle tree, without reading records. This is false for
    /// `cas` keyspaces: their scans must also compare the state of Paxos, which the Merkle tree does not cover.
    pub compares_leaves: bool,
    /// Which dead rows the replicas may leave out.
    pub omission: Option<Omission>,
    /// If this is given, the own copy is read around its damage, which is noted here. The page must go forward to the end of the
    /// partition, and have no other replica.
    pub skipped: Option<Arc<Mutex<Skipped>>>,
    /// The nodes that answer with the hints that they keep.
    pub fallbacks: Vec<NodeId>,
    /// The hints of this node, if it is one of them.
    pub own_hints: Option<Arc<Hints>>,
}

impl PageReading {
    /// Gives what can be read of a page that has failed, if that is wanted.
    fn around_damage(&self, storage: &dyn Storage, bad: BadPage) -> Result<PageBytes, BadPage> {
        let is_damage = matches!(bad.error, LoadError::Damaged(_) | LoadError::Storage(StorageError::Lost));
        let Some(noted) = self.skipped.as_ref().filter(|_| is_damage) else { return Err(bad) };
        let mut span = span_of(self.tree_and_owners().0);
        if let Bound::Excluded(after) = &self.request.from {
            span.from.extend(successor(after));
        }
        let (page, skipped) = sound_page(storage, span)?;
        *noted.lock() = skipped;
        Ok(page)
    }
}

fn decode_page(page: PageBytes, omitted: Omitted, reverse: bool) -> Result<RecordPage, BadBytes> {
    let mut entries = Vec::with_capacity(page.entries.len());
    for (suffix, bytes) in page.entries {
        if !schema::has_form_of_suffix(&suffix) {
            return Err(BadBytes::Body("storage key"));
        }
        entries.push((suffix, codec::decode_shared(&bytes)?));
    }
    let page =
        RecordPage { entries: Arc::new(entries), more: page.more, reverse, omitted, ..RecordPage::default() };
    if page.is_in_order() { Ok(page) } else { Err(BadBytes::Body("page")) }
}

impl Reading for PageReading {
    // How long a page takes depends on its size, so it says nothing about the replica.
    const IS_TIMED: bool = false;
    // Keys of the page may be written all the time. The read must not begin again because of each of them.
    const REPAIRS: StoreReason = StoreReason::Repair;
    type Answer = RecordPage;
    type Encoded = PageAnswer;

    fn tree_and_owners(&self) -> (TreeId, OwnersVersion) {
        (self.request.tree(), self.owners)
    }

    fn reads_own_hints(&self) -> bool {
        self.own_hints.is_some()
    }

    fn needs_disk(&self, _: &Committer) -> bool {
        // A read around damage has effects, so it must not run twice.
        self.skipped.is_some()
    }

    fn patience(&self, _: &dyn Storage) -> Duration {
        HEDGE_AFTER
    }

    fn read_own(&self, committer: &Committer, storage: &dyn Storage) -> Result<Shown<RecordPage>, Cause> {
        if let Some(hints) = &self.own_hints {
            let page = hints.kept_in_range(storage, &self.request);
            let page = page.map_err(|error| Cause::Storage(error.to_string()))?;
            let page = decode_page(page, Omitted::default(), self.request.reverse);
            return Ok(committer.once_all_synced(page.map_err(|bad| Cause::Storage(bad.to_string()))?));
        }
        let leaf_before = if self.compares_leaves { committer.leaf_sum(&self.request) } else { None };
        let page = scan::page_omitting(storage, &self.request, committer.omit(self.omission));
        // A write during the read could be in the sum and not in the page, or the other way round.
        let leaf_sum =
            leaf_before.filter(|_| committer.leaf_sum(&self.request) == leaf_before).map(|sum| sum.0);
        let page = page.inspect_err(|bad| {
            bad.storage_key.iter().for_each(|storage_key| committer.suspect(storage_key, &bad.error));
        });
        let page =
            page.or_else(|bad| self.around_damage(storage, bad).map(|page| (page, Omitted::default())));
        let (page, omitted) = page.map_err(|bad| Cause::Storage(bad.to_string()))?;
        let digest = Some(page.digest(omitted));
        let page = decode_page(page, omitted, self.request.reverse)
            .map_err(|bad| Cause::Storage(bad.to_string()))?;
        Ok(committer.once_all_synced(RecordPage { digest, leaf_sum, ..page }))
    }

    fn ask(
        &self,
        node: NodeId,
        link: &PeerLink,
        own: Option<&RecordPage>,
        mailbox: Mailbox<Result<PageAnswer, NoAnswer>>,
    ) -> Result<(), NotSent> {
        let request = FetchPage {
            page: self.request.clone(),
            have: own.and_then(|own| own.digest),
            leaf_sum: own.and_then(|own| own.leaf_sum).map(Sum),
            omission: self.omission,
            as_fallback: self.fallbacks.contains(&node),
        };
        link.ask(BasedOn { owners: self.owners, request }, None, |heard| mailbox.send(heard.answer))
    }

    fn accept(&self, answer: PageAnswer, own: Option<RecordPage>) -> Option<RecordPage> {
        match answer {
            PageAnswer::Page(page, omitted) => decode_page(page, omitted, self.request.reverse).ok(),
            PageAnswer::Same => own,
        }
    }

    fn stores(&self, repair: Vec<(Bytes, Arc<Record>)>) -> Vec<(StoredKey, Arc<Record>)> {
        let PageRequest { partition, keyspace, .. } = self.request;
        let key = |suffix: Bytes| Some(StoredKey::new(partition, keyspace, schema::split_suffix(&suffix)?));
        repair.into_iter().filter_map(|(suffix, record)| Some((key(suffix)?, record))).collect()
    }
}
