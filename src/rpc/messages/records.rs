//! Peer requests about records: store one, read one, read a page of them, find the outcome of a request.

use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;

use super::peer_request::{PeerRefusal, PeerRequest, on_key, on_keyspace};
use crate::antientropy::tree::Sum;
use crate::proto::{self, answer, fetched, operation};
use crate::quorum::omission::{DeadBy, Omission, Omitted};
use crate::quorum::page::PageDigest;
use crate::replica::requests::RememberedRequest;
use crate::replica::scan::{PageBytes, PageRequest};
use crate::storage::schema::StoredKey;
use crate::types::ids::{KeyspaceId, MapVersion, NodeId, PartitionId, RequestId};
use crate::types::key::Key;
use crate::types::time::WallMs;
use crate::version::codec;
use crate::version::hlc::Stamp;
use crate::version::record::Digest;
use crate::wire::kv::{request_id, request_id_bytes};

/// Why a record is sent to another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreReason {
    /// The record is a new write, and the receiving node is a home replica. If it has a greater stamp, it only remembers the request id.
    Write,
    /// The record is a new write, and the receiving node is a fallback. That node keeps the record as a hint
    /// for this home replica.
    StandIn(NodeId),
    /// The record comes from a hint, which was stored at this time.
    Hint(WallMs),
    /// Anti-entropy has found that the receiving node lacks the record.
    Exchange,
    /// The reader of a feed has the record from a witness. If that node only copied, and the change was aborted, the epoch is still the
    /// same although the key may have been purged without it. So the receiver must agree on all holders.
    Witnessed,
    /// The read of a key has found that the receiving node lacks the record, and waits until it is stored there. If the node
    /// has a version with a greater stamp, it answers with that.
    Read,
    /// The read of a page, or the purge of a tombstone, has found that the receiving node lacks the record.
    Repair,
}

/// Asks another node to store a record. That node merges it with the record that it has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Store {
    /// The keyspace of the record.
    pub keyspace: KeyspaceId,
    /// The key of the record.
    pub key: Key,
    /// The record, in the format of `src/version/codec.rs`.
    pub record: Bytes,
    /// Why the record is sent.
    pub reason: StoreReason,
    /// The outcome that the node must remember for the request id of the write, if there is one.
    pub remember: Option<RememberedRequest>,
}

/// The answer to [`Store`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreAnswer {
    /// The node has the record on stable storage.
    Stored {
        /// False if anti-entropy has sent the record, and the node had it already.
        is_new: bool,
    },
    /// The record is sent by a read, and the node has a version with this greater stamp.
    Superseded(Stamp),
}

impl Store {
    /// Makes the request for a node to store `record` under the key `at`.
    pub fn new(at: &StoredKey, record: Bytes, reason: StoreReason) -> Store {
        assert_eq!(record.first(), Some(&codec::RECORD_MARKER), "only encoded records are stored");
        Store { keyspace: at.keyspace, key: at.key.clone(), record, reason, remember: None }
    }

    pub(super) fn read(keyspace: KeyspaceId, key: Key, store: proto::Store) -> Result<Store, PeerRefusal> {
        let bad = PeerRefusal::bad_request;
        let reason = if !store.stand_in_for.is_empty() {
            let home = store.stand_in_for.parse().map_err(|_| bad("stand_in_for: is not a node id"))?;
            StoreReason::StandIn(home)
        } else if store.hinted_at_ms > 0 {
            StoreReason::Hint(WallMs(store.hinted_at_ms))
        } else if store.fresh {
            StoreReason::Write
        } else if store.exchange {
            StoreReason::Exchange
        } else if store.witnessed {
            StoreReason::Witnessed
        } else if store.read {
            StoreReason::Read
        } else {
            StoreReason::Repair
        };
        let remember = match &store.remember[..] {
            [] => None,
            bytes => Some(
                RememberedRequest::decode(bytes)
                    .ok_or_else(|| bad("remember: is not the outcome of a request"))?,
            ),
        };
        Ok(Store { keyspace, key, record: store.record, reason, remember })
    }
}

impl PeerRequest for Store {
    type Answer = StoreAnswer;
    type Context = ();

    fn context(&self) {}

    fn into_wire(self) -> proto::Operation {
        let mut store = proto::Store {
            record: self.record,
            remember: self.remember.map(|entry| entry.encode().into()).unwrap_or_default(),
            ..proto::Store::default()
        };
        match self.reason {
            StoreReason::Write => {
                store.fresh = true;
                // Without this, release 0.5.0 would answer `Superseded` if it has a greater stamp.
                store.final_stamp = true;
            }
            StoreReason::StandIn(home) => {
                store.fresh = true;
                store.stand_in_for = home.to_string();
            }
            // Zero would mean that the record is no hint, and then its age would not be checked.
            StoreReason::Hint(at) => store.hinted_at_ms = at.0.max(1),
            StoreReason::Exchange => store.exchange = true,
            StoreReason::Read => store.read = true,
            StoreReason::Witnessed => store.witnessed = true,
            StoreReason::Repair => {}
        }
        on_key(self.keyspace, &self.key, operation::Kind::Store(store))
    }

    fn write_answer((): (), answer: StoreAnswer) -> answer::Kind {
        match answer {
            StoreAnswer::Stored { is_new } => answer::Kind::Stored(is_new),
            StoreAnswer::Superseded(stamp) => answer::Kind::Superseded(stamp.0),
        }
    }

    fn read_answer((): (), answer: answer::Kind) -> Option<StoreAnswer> {
        match answer {
            answer::Kind::Stored(is_new) => Some(StoreAnswer::Stored { is_new }),
            answer::Kind::Superseded(stamp) => Some(StoreAnswer::Superseded(Stamp(stamp))),
            _ => None,
        }
    }
}

/// Why a record is read from another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchReason {
    /// A read of a client. The node answers as a home replica.
    Read,
    /// The read of a repeated write. The node answers as a home replica, even with a version that it hides from gets.
    Repeat,
    /// A read of a client. The node answers as a fallback, with the hints that it keeps for the key.
    ReadHints,
    /// An operator looks at the key. The node answers even if it does not own the partition, with its hints
    /// if it is a fallback.
    Inspect {
        /// Whether the answering node is a fallback for the key.
        as_fallback: bool,
    },
    /// The asking node heals its own damaged record. If the record of the answering node is damaged too, the
    /// answer says so.
    Heal,
}

/// Asks another node for its record of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetch {
    /// The keyspace of the record.
    pub keyspace: KeyspaceId,
    /// The key of the record.
    pub key: Key,
    /// The digest of the record that the asking node has. An equal record is not sent again.
    pub have: Option<Digest>,
    /// Why the record is read.
    pub reason: FetchReason,
}

/// The answer to [`Fetch`]. Records are in the format of `src/version/codec.rs`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FetchAnswer {
    /// The node's record differs from that of the asking node. This is the record.
    Record(Bytes),
    /// The node has the same record as the asking node, so it is not sent again.
    Same,
    /// The node has no record of the key.
    Nothing,
    /// The node's record was damaged and set aside. This is the merge of the records that have arrived since.
    /// `None` if none has arrived.
    Damaged(Option<Bytes>),
}

impl Fetch {
    /// Makes the request that asks a node for its record of the key `at`.
    pub fn new(at: &StoredKey, reason: FetchReason) -> Fetch {
        Fetch { keyspace: at.keyspace, key: at.key.clone(), have: None, reason }
    }

    pub(super) fn read(keyspace: KeyspaceId, key: Key, fetch: &proto::Fetch) -> Fetch {
        let reason = match (fetch.inspect, fetch.stand_in) {
            (true, as_fallback) => FetchReason::Inspect { as_fallback },
            (false, true) => FetchReason::ReadHints,
            (false, false) if fetch.heal => FetchReason::Heal,
            (false, false) if fetch.repeat => FetchReason::Repeat,
            (false, false) => FetchReason::Read,
        };
        let have = <[u8; 16]>::try_from(&fetch.have[..]).ok().map(Digest);
        Fetch { keyspace, key, have, reason }
    }
}

impl PeerRequest for Fetch {
    type Answer = FetchAnswer;
    type Context = ();

    fn context(&self) {}

    fn into_wire(self) -> proto::Operation {
        let fetch = proto::Fetch {
            have: self.have.map(|digest| Bytes::copy_from_slice(&digest.0)).unwrap_or_default(),
            inspect: matches!(self.reason, FetchReason::Inspect { .. }),
            stand_in: matches!(
                self.reason,
                FetchReason::ReadHints | FetchReason::Inspect { as_fallback: true }
            ),
            heal: self.reason == FetchReason::Heal,
            repeat: self.reason == FetchReason::Repeat,
        };
        on_key(self.keyspace, &self.key, operation::Kind::Fetch(fetch))
    }

    fn write_answer((): (), answer: FetchAnswer) -> answer::Kind {
        let kind = match answer {
            FetchAnswer::Record(record) => {
                let is_record = record.first() == Some(&codec::RECORD_MARKER);
                assert!(is_record, "a read would fail, although this replica has the record");
                fetched::Kind::Record(record)
            }
            FetchAnswer::Same => fetched::Kind::Same(true),
            FetchAnswer::Nothing => fetched::Kind::None(true),
            FetchAnswer::Damaged(since) => fetched::Kind::Damaged(since.unwrap_or_default()),
        };
        answer::Kind::Fetched(proto::Fetched { kind: Some(kind) })
    }

    fn read_answer((): (), answer: answer::Kind) -> Option<FetchAnswer> {
        let answer::Kind::Fetched(proto::Fetched { kind }) = answer else { return None };
        Some(match kind? {
            fetched::Kind::Record(record) => FetchAnswer::Record(record),
            fetched::Kind::Same(_) => FetchAnswer::Same,
            fetched::Kind::None(_) => FetchAnswer::Nothing,
            fetched::Kind::Damaged(since) => {
                FetchAnswer::Damaged(Some(since).filter(|since| !since.is_empty()))
            }
        })
    }
}

/// Asks another node whether it remembers the outcome of a write, by the request id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FindRequest {
    /// The keyspace that the write is for.
    pub keyspace: KeyspaceId,
    /// The key that the write is for.
    pub key: Key,
    /// The request id that the client gave to the write.
    pub id: RequestId,
    /// The request id is no older than this.
    pub age: Option<Duration>,
}

impl FindRequest {
    pub(super) fn read(
        keyspace: KeyspaceId,
        key: Key,
        find: &proto::FindRequest,
    ) -> Result<FindRequest, PeerRefusal> {
        let id =
            request_id(&find.request_id).map_err(|invalid| PeerRefusal::bad_request(invalid.to_string()))?;
        let id = id.ok_or_else(|| PeerRefusal::bad_request("request_id: is missing"))?;
        Ok(FindRequest { keyspace, key, id, age: find.age_ms.map(Duration::from_millis) })
    }
}

impl PeerRequest for FindRequest {
    type Answer = Option<RememberedRequest>;
    type Context = ();

    fn context(&self) {}

    fn into_wire(self) -> proto::Operation {
        let find = proto::FindRequest {
            request_id: request_id_bytes(Some(self.id)),
            age_ms: self.age.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
        };
        on_key(self.keyspace, &self.key, operation::Kind::FindRequest(find))
    }

    fn write_answer((): (), answer: Option<RememberedRequest>) -> answer::Kind {
        answer::Kind::Remembered(answer.map(|entry| entry.encode().into()).unwrap_or_default())
    }

    fn read_answer((): (), answer: answer::Kind) -> Option<Option<RememberedRequest>> {
        match answer {
            answer::Kind::Remembered(bytes) if bytes.is_empty() => Some(None),
            answer::Kind::Remembered(bytes) => RememberedRequest::decode(&bytes).map(Some),
            _ => None,
        }
    }
}

/// Asks another node for a page of its records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchPage {
    pub page: PageRequest,
    /// The digest of the page that the asking node has. An equal page is not sent again.
    pub have: Option<PageDigest>,
    /// The sum of the Merkle leaf that has this whole page, on the asking node.
    pub leaf_sum: Option<Sum>,
    /// Which dead rows the page may leave out.
    pub omission: Option<Omission>,
    /// Whether the node answers as a fallback, with the hints that it keeps.
    pub as_fallback: bool,
}

/// The answer to [`FetchPage`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PageAnswer {
    Page(PageBytes, Omitted),
    /// The node has the same keys and versions as the asking node.
    Same,
}

/// Decodes the request for a page of records.
pub fn read_page(keyspace: KeyspaceId, page: proto::FetchPage) -> Result<FetchPage, PeerRefusal> {
    let as_fallback = page.stand_in;
    let have = <[u8; 16]>::try_from(&page.have[..]).ok().map(PageDigest);
    let leaf_sum = page.leaf_sum[..].try_into().ok().map(u128::from_be_bytes).map(Sum);
    let omission = page.omission.map(|proto::Omission { now_ms, epoch, most, reads }| Omission {
        by: DeadBy { now: WallMs(now_ms), epoch: MapVersion(epoch) },
        most,
        reads,
    });
    let bound = |suffix: Option<Bytes>, is_excluded: bool| match suffix.map(|s| s.to_vec()) {
        None => Bound::Unbounded,
        Some(suffix) if is_excluded => Bound::Excluded(suffix),
        Some(suffix) => Bound::Included(suffix),
    };
    let page = PageRequest {
        partition: partition(page.partition)?,
        keyspace,
        from: bound(page.from, page.after),
        to: bound(page.to, !page.including),
        reverse: page.reverse,
        items: usize::try_from(page.items).unwrap_or(usize::MAX),
    };
    Ok(FetchPage { page, have, leaf_sum, omission, as_fallback })
}

/// Decodes a partition. Whether the cluster map has it is checked later.
pub(super) fn partition(number: u32) -> Result<PartitionId, PeerRefusal> {
    let id = u16::try_from(number).map(PartitionId);
    id.map_err(|_| PeerRefusal::bad_request(format!("partition: {number} is out of range")))
}

/// Each entry has a key (without partition and keyspace) and the encoded form of its record.
pub(super) fn entries_to_wire<K: Into<Bytes>>(entries: Vec<(K, Bytes)>) -> Vec<proto::PageEntry> {
    let entry = |(suffix, record): (K, Bytes)| proto::PageEntry { suffix: suffix.into(), record };
    entries.into_iter().map(entry).collect()
}

pub(super) fn entries_of_wire<K: From<Bytes>>(entries: Vec<proto::PageEntry>) -> Vec<(K, Bytes)> {
    entries.into_iter().map(|entry| (entry.suffix.into(), entry.record)).collect()
}

pub(super) fn page_to_wire(page: PageBytes) -> proto::Page {
    assert!(!page.more || !page.entries.is_empty(), "the other node would ask for this page for ever");
    proto::Page { entries: entries_to_wire(page.entries), more: page.more, same: false, omitted: None }
}

pub(super) fn page_of_wire(page: proto::Page) -> PageBytes {
    PageBytes { entries: entries_of_wire(page.entries), more: page.more }
}

impl PeerRequest for FetchPage {
    type Answer = PageAnswer;
    type Context = ();

    fn context(&self) {}

    fn into_wire(self) -> proto::Operation {
        let FetchPage { page: request, have, leaf_sum, omission, as_fallback } = self;
        let (from, after) = match request.from {
            Bound::Included(suffix) => (Some(suffix), false),
            Bound::Excluded(suffix) => (Some(suffix), true),
            Bound::Unbounded => (None, false),
        };
        let (to, including) = match request.to {
            Bound::Included(suffix) => (Some(suffix), true),
            Bound::Excluded(suffix) => (Some(suffix), false),
            Bound::Unbounded => (None, false),
        };
        let page = proto::FetchPage {
            partition: u32::from(request.partition.0),
            from: from.map(Bytes::from),
            after,
            to: to.map(Bytes::from),
            including,
            reverse: request.reverse,
            items: u32::try_from(request.items).unwrap_or(u32::MAX),
            have: have.map(|digest| Bytes::copy_from_slice(&digest.0)).unwrap_or_default(),
            leaf_sum: leaf_sum.map(|sum| Bytes::copy_from_slice(&sum.0.to_be_bytes())).unwrap_or_default(),
            omission: omission.map(|Omission { by, most, reads }| proto::Omission {
                now_ms: by.now.0,
                epoch: by.epoch.0,
                most,
                reads,
            }),
            stand_in: as_fallback,
        };
        on_keyspace(request.keyspace, operation::Kind::Page(page))
    }

    fn write_answer((): (), answer: PageAnswer) -> answer::Kind {
        answer::Kind::Page(match answer {
            PageAnswer::Page(page, Omitted { rows, sum, is_out_of_reads }) => {
                let omitted = (rows > 0).then(|| proto::Omitted {
                    rows,
                    sum: Bytes::copy_from_slice(&sum.to_be_bytes()),
                    out_of_reads: is_out_of_reads,
                });
                proto::Page { omitted, ..page_to_wire(page) }
            }
            PageAnswer::Same => proto::Page { same: true, ..proto::Page::default() },
        })
    }

    fn read_answer((): (), answer: answer::Kind) -> Option<PageAnswer> {
        match answer {
            answer::Kind::Page(page) if page.same => Some(PageAnswer::Same),
            answer::Kind::Page(page) => {
                let omitted = match &page.omitted {
                    Some(proto::Omitted { rows, sum, out_of_reads }) => Omitted {
                        rows: *rows,
                        sum: u128::from_be_bytes(sum[..].try_into().ok()?),
                        is_out_of_reads: *out_of_reads,
                    },
                    None => Omitted::default(),
                };
                Some(PageAnswer::Page(page_of_wire(page), omitted))
            }
            _ => None,
        }
    }
}
