//! Collects the offers of a group that are voted on together, and whose writes become one batch of the storage.
//!
//! A vote reads what is stored for its key and for its request id. The offers of a batch differ in both, so none needs the writes of
//! another, and the result is that of voting on them one after the other.

use super::job::{Job, OfferedWrite, VoteTo};
use crate::replica::request_packs::PACK_ENTRIES;

/// The outcomes of a batch fit into one pack. With so few offers, a search for an equal key needs no index.
const OFFERS_MAX: usize = PACK_ENTRIES as usize;
/// While the flush of the commit log is behind, each write moves at most 128 KiB to the engine. A batch must be much smaller.
const BYTES_MAX: usize = 32 << 10;

/// Offers with different keys and request ids, in the order of their jobs.
pub(super) struct OfferBatch {
    pub writes: Vec<OfferedWrite>,
    /// For each write, who gets the answer.
    pub receivers: Vec<VoteTo>,
    bytes: usize,
}

impl OfferBatch {
    /// An empty batch for a group with this many jobs.
    pub fn for_jobs(jobs: usize) -> OfferBatch {
        let room = jobs.min(OFFERS_MAX);
        OfferBatch { writes: Vec::with_capacity(room), receivers: Vec::with_capacity(room), bytes: 0 }
    }

    /// Makes room for the next offers of the group.
    pub fn clear(&mut self) {
        self.writes.clear();
        self.receivers.clear();
        self.bytes = 0;
    }

    /// The offers that were not voted on, as jobs again.
    pub fn into_jobs(self) -> impl Iterator<Item = Job> {
        self.writes.into_iter().zip(self.receivers).map(|(write, to)| Job::Offer(write, to))
    }

    /// Whether the offer may be added. If not, the batch must be voted on first.
    pub fn has_room_for(&self, write: &OfferedWrite) -> bool {
        let is_related =
            |other: &OfferedWrite| other.id == write.id || other.storage_key == write.storage_key;
        // A firm offer begins a new batch, because its check for room must see all earlier firm consents.
        let is_firm = write.offer.kind.is_firm();
        self.writes.len() < OFFERS_MAX
            && self.bytes + bytes_of(write) <= BYTES_MAX
            && !is_firm
            && !self.writes.iter().any(is_related)
    }

    /// Adds an offer. An empty batch takes any.
    pub fn push(&mut self, write: OfferedWrite, to: VoteTo) {
        self.bytes += bytes_of(&write);
        self.writes.push(write);
        self.receivers.push(to);
    }
}

fn bytes_of(write: &OfferedWrite) -> usize {
    write.storage_key.len() + write.version.as_ref().map_or(0, |version| version.value.len())
}
