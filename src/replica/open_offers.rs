//! The consents that this node has given, and whose versions it has not stored yet (`src/quorum/consent.rs`).
//!
//! A quick consent is only in memory, and usually ends a millisecond later. A firm one is also stored, under a key of its own. Stamps
//! that the node has counted are not here, but with the outcomes of requests (`request_memory`).
//!
//! Invariants:
//! 1. A firm consent is kept for [`REQUEST_MEMORY`] by the monotonic clock, unless its write ends. A restart begins this time anew.
//!    A later consent for the same write prolongs it, but not once that is withdrawn. Otherwise rescues that fail could hide a version for ever.
//! 2. If quick consents are lost, by a restart or for lack of room, [`OpenOffers::forgotten`] says so.
//! 3. No other thread gives a consent for a request id that a job has claimed.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use crate::quorum::consent::{FirmConsents, Known};
use crate::storage::{Batch, Storage, schema};
use crate::types::ids::{RequestId, TreeId};
use crate::types::limits::{FIRM_CONSENTS_OF_ID, OPEN_OFFERS, REQUEST_MEMORY};
use crate::types::time::Mono;
use crate::version::hlc::Stamp;

#[derive(Debug)]
struct Entry {
    tree: TreeId,
    known: Known,
    /// When the latest of the consents was given.
    changed_at: Mono,
    /// When each stamp of `known.firm` was consented to, or counted.
    firm_since: Vec<(Stamp, Mono)>,
}

impl Entry {
    fn new(tree: TreeId, known: Known, before: Option<&Entry>, now: Mono) -> Entry {
        let earlier = before.map_or(&[][..], |entry| &entry.firm_since[..]);
        let since = |stamp: Stamp| match earlier.iter().find(|(firm, _)| *firm == stamp) {
            Some((_, at)) if known.counted != Some(stamp) => *at,
            Some(_) | None => now,
        };
        let firm_since: Vec<(Stamp, Mono)> = known.firm.iter().map(|stamp| (*stamp, since(*stamp))).collect();
        let changed_at = firm_since.iter().map(|(_, at)| *at).max().unwrap_or(now);
        Entry { tree, known: Known { counted: None, ..known }, changed_at, firm_since }
    }
}

/// Names the request ids that one batch or job has claimed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Claim(u64);

impl Claim {
    const OF_JOB: Claim = Claim(0);
}

/// The open consents of a node.
#[derive(Debug, Default)]
pub struct OpenOffers {
    entries: BTreeMap<RequestId, Entry>,
    /// How many entries have a firm consent.
    firm: usize,
    /// Grows whenever a firm consent may have ended.
    endings: u64,
    /// When quick consents were last lost, and a stamp that none of them exceeded.
    forgotten: Option<(Mono, Stamp)>,
    claimed: Vec<(Claim, RequestId)>,
    /// How many batches have claimed their request ids.
    batches: u64,
}

fn key_of(id: RequestId) -> Vec<u8> {
    [schema::meta_key(schema::META_CONSENTS), format!("{:032x}", id.0).into_bytes()].concat()
}

/// Adds the firm consents of a request id to a batch, in place of those that are stored.
pub fn store(id: RequestId, tree: TreeId, known: &Known, batch: &mut Batch) {
    let key = key_of(id);
    if known.firm.is_empty() {
        return batch.delete(key);
    }
    let consents = FirmConsents { id, tree, stamps: known.firm.to_vec() };
    let body = postcard::to_extend(&consents, Vec::new()).expect("a Vec takes any consent");
    let value = schema::seal(&key, &body);
    batch.put(key, value);
}

impl OpenOffers {
    /// Reads the firm consents after a start. `clock_bound` is the stored bound of the clock, which is 0 in a new data directory. If some
    /// consents can't be read, this also returns those of their keys that it has found.
    pub fn load(storage: &dyn Storage, now: Mono, clock_bound: Stamp) -> (OpenOffers, Option<Vec<Vec<u8>>>) {
        let mut offers = OpenOffers::default();
        if clock_bound > Stamp::default() {
            offers.forgotten = Some((now, clock_bound));
        }
        let mut damaged = Vec::new();
        let from = schema::meta_key(schema::META_CONSENTS);
        let to = schema::prefix_end(&from);
        let to = to.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let scanned = storage.scan(Bound::Included(&from), to, false, &mut |key, value| {
            match schema::open(key, value).ok().and_then(|body| postcard::from_bytes(body).ok()) {
                Some(FirmConsents { id, tree, stamps }) => {
                    offers.set(id, tree, Known { firm: stamps.into(), ..Known::default() }, now);
                }
                None => damaged.push(key.to_vec()),
            }
            true
        });
        let is_whole = scanned.is_ok() && damaged.is_empty();
        (offers, if is_whole { None } else { Some(damaged) })
    }

    /// Returns the consents for a request id, which a job is about to change or to count a stamp of. The claim ends with the next call,
    /// so only one job at a time may use this.
    pub fn claim(&mut self, id: RequestId) -> Known {
        self.release(Claim::OF_JOB);
        self.add_claim(Claim::OF_JOB, id)
    }

    /// Returns the consents for the request ids of a batch. These stay claimed until [`OpenOffers::release`], also if another shard
    /// claims other ids meanwhile.
    pub fn claim_all(&mut self, ids: impl Iterator<Item = RequestId>) -> (Claim, Vec<Known>) {
        self.batches += 1;
        let claim = Claim(self.batches);
        (claim, ids.map(|id| self.add_claim(claim, id)).collect())
    }

    /// Ends a claim.
    pub fn release(&mut self, claim: Claim) {
        self.claimed.retain(|(other, _)| *other != claim);
    }

    fn add_claim(&mut self, claim: Claim, id: RequestId) -> Known {
        self.claimed.push((claim, id));
        self.entries.get(&id).map(|entry| entry.known.clone()).unwrap_or_default()
    }

    /// Whether the request id has no consent, and is not claimed.
    pub fn is_untouched(&self, id: RequestId) -> bool {
        self.claimed.iter().all(|(_, claimed)| *claimed != id) && !self.entries.contains_key(&id)
    }

    /// Notes the consents for a request id. Firm ones must have been written before.
    pub fn set(&mut self, id: RequestId, tree: TreeId, known: Known, now: Mono) {
        let is_firm = !known.firm.is_empty();
        let before = if is_firm || known.quick.is_some() {
            // The usual put has only a quick consent, and needs no second search.
            let earlier = if is_firm { self.entries.get(&id) } else { None };
            let entry = Entry::new(tree, known, earlier, now);
            self.entries.insert(id, entry)
        } else {
            self.entries.remove(&id)
        };
        let was_firm = before.is_some_and(|entry| !entry.known.firm.is_empty());
        self.firm += usize::from(is_firm);
        self.firm -= usize::from(was_firm);
        self.endings += u64::from(was_firm);
        if self.entries.len() - self.firm > OPEN_OFFERS {
            self.forget_quick(now);
        }
    }

    fn forget_quick(&mut self, now: Mono) {
        let greatest = self.entries.values().filter_map(|entry| entry.known.quick).max();
        let earlier = self.forgotten.map(|(_, up_to)| up_to);
        self.forgotten = Some((now, greatest.max(earlier).unwrap_or_default()));
        self.entries.retain(|_, entry| !entry.known.firm.is_empty());
    }

    /// Whether there is room for one more firm consent beside `known`.
    pub fn has_room_for_firm(&self, known: &Known) -> bool {
        self.firm < OPEN_OFFERS && known.firm.len() < FIRM_CONSENTS_OF_ID
    }

    /// The stamp up to which quick consents are lost, and whether one for a request id of this age can be among them.
    pub fn forgotten(&self, now: Mono, age: Option<Duration>) -> (Stamp, bool) {
        let Some((at, up_to)) = self.forgotten else { return (Stamp::default(), false) };
        (up_to, now <= at + age.unwrap_or(REQUEST_MEMORY).min(REQUEST_MEMORY))
    }

    /// The greatest stamp of a request id to which the node has firmly consented.
    pub fn greatest_firm(&self, id: RequestId) -> Option<Stamp> {
        self.entries.get(&id)?.known.greatest_firm()
    }

    /// A number that stays the same for as long as no firm consent is counted or withdrawn.
    pub fn endings(&self) -> u64 {
        self.endings
    }

    /// The firm consents in these trees, for a node that copies them.
    pub fn firm_in(&self, trees: &[TreeId]) -> Vec<FirmConsents> {
        let wanted = self
            .entries
            .iter()
            .filter(|(_, entry)| !entry.known.firm.is_empty() && trees.contains(&entry.tree));
        wanted
            .map(|(id, entry)| FirmConsents { id: *id, tree: entry.tree, stamps: entry.known.firm.to_vec() })
            .collect()
    }

    /// Forgets the consents whose request ids can't be repeated any more. Returns the batch that deletes the firm ones. If that is never
    /// written, they are forgotten again after the next start.
    pub fn expire(&mut self, now: Mono) -> Batch {
        let mut batch = Batch::new();
        self.entries.retain(|id, entry| {
            let is_over = now > entry.changed_at + REQUEST_MEMORY;
            if is_over && !entry.known.firm.is_empty() {
                batch.delete(key_of(*id));
            }
            !is_over
        });
        self.firm -= batch.writes.len();
        batch
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::memory::MemoryStorage;
    use crate::types::ids::{KeyspaceId, PartitionId};

    const TREE: TreeId = TreeId { partition: PartitionId(1), keyspace: KeyspaceId(1) };
    const ID: RequestId = RequestId(7);

    #[test]
    fn a_claim_of_a_batch_lasts_until_its_release() {
        let mut offers = OpenOffers::default();
        let (first, _) = offers.claim_all([ID].into_iter());
        let (second, _) = offers.claim_all([RequestId(8)].into_iter());
        offers.claim(RequestId(9));
        offers.release(second);
        assert_eq!([7, 8, 9].map(|id| offers.is_untouched(RequestId(id))), [false, true, false]);
        offers.release(first);
        assert!(offers.is_untouched(ID));
    }

    fn firm(stamps: &[u64]) -> Known {
        Known { firm: stamps.iter().copied().map(Stamp).collect(), ..Known::default() }
    }

    fn at(seconds: u64) -> Mono {
        Mono(seconds * 1_000_000)
    }

    #[test]
    fn a_firm_consent_outlives_a_restart_and_ends_with_its_request_id() {
        let storage = MemoryStorage::default();
        let mut batch = Batch::new();
        store(ID, TREE, &firm(&[5, 9]), &mut batch);
        batch.put(key_of(RequestId(8)), &b"junk"[..]);
        storage.write(&batch).expect("written");
        let (mut offers, damaged) = OpenOffers::load(&storage, at(1), Stamp(20));
        assert_eq!((offers.claim(ID), damaged), (firm(&[5, 9]), Some(vec![key_of(RequestId(8))])));
        assert_eq!(offers.firm_in(&[TREE]).len(), 1);
        assert!(offers.expire(at(601)).is_empty());
        storage.write(&offers.expire(at(602))).expect("written");
        assert_eq!((offers.greatest_firm(ID), offers.firm), (None, 0));
        assert!(OpenOffers::load(&storage, at(0), Stamp(20)).0.entries.is_empty());
    }

    #[test]
    fn a_consent_that_was_withdrawn_does_not_prolong_an_earlier_one() {
        let mut offers = OpenOffers::default();
        offers.set(ID, TREE, firm(&[5]), at(1));
        offers.set(ID, TREE, firm(&[5, 9]), at(500));
        assert!(offers.expire(at(602)).is_empty());
        offers.set(ID, TREE, firm(&[5]), at(603));
        assert!(!offers.expire(at(604)).is_empty());
    }

    #[test]
    fn after_a_restart_only_younger_request_ids_are_surely_without_a_consent() {
        let storage = MemoryStorage::default();
        let (new, _) = OpenOffers::load(&storage, at(1), Stamp(0));
        assert_eq!(new.forgotten(at(1), None), (Stamp(0), false));
        let (offers, _) = OpenOffers::load(&storage, at(1), Stamp(20));
        let age = |seconds| Some(Duration::from_secs(seconds));
        for (now, age, may_be_forgotten) in
            [(5, age(3), false), (5, age(4), true), (601, None, true), (602, None, false)]
        {
            assert_eq!(offers.forgotten(at(now), age), (Stamp(20), may_be_forgotten), "{now} {age:?}");
        }
    }

    #[test]
    fn too_many_quick_consents_are_forgotten_as_in_a_restart() {
        let mut offers = OpenOffers::default();
        offers.set(ID, TREE, firm(&[5]), at(1));
        for number in 100..=100 + OPEN_OFFERS as u64 {
            let known = Known { quick: Some(Stamp(number)), ..Known::default() };
            offers.set(RequestId(number.into()), TREE, known, at(2));
        }
        assert_eq!(offers.forgotten(at(3), None), (Stamp(100 + OPEN_OFFERS as u64), true));
        assert_eq!((offers.entries.len(), offers.greatest_firm(ID)), (1, Some(Stamp(5))));
    }
}
