//! What a replica has promised for the keys of `cas` keyspaces: rules 1, 2 and 19 of `src/quorum/cas/mod.rs`.
//!
//! A promise ends when its version is stored, because the record then says the same. The others are kept in two generations. When
//! the young one is full or old enough, the old one is forgotten, and the low-water mark rises above it.
//!
//! Invariants:
//! 1. A ballot below one that was promised in its epoch is never accepted, also after a restart.
//! 2. At most twice `CAS_PROMISES` promises are in memory.

use std::collections::BTreeMap;

use crate::types::hash;
use crate::types::ids::Nonce;
use crate::types::limits::{CAS_PROMISE_LIFE, CAS_PROMISES};
use crate::types::time::Mono;
use crate::version::cas::version::{BallotNumber, CasBallot, VoterTicket};

/// The stored bound is this far above the greatest number. That is enough for days of writes, and for billions of restarts.
const RESERVED: u64 = 1 << 32;

/// A hash of a storage key, so that a promise has a fixed size. It is long enough that no two keys share one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyHash(u128);

impl KeyHash {
    /// The hash is the same on all nodes, but never leaves one.
    pub fn of(storage_key: &[u8]) -> KeyHash {
        KeyHash(u128::from_be_bytes(hash::of(storage_key)))
    }
}

/// When the record may be read for the answer to a promise.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Promised {
    /// It has every version that was accepted before.
    Now,
    /// First the jobs in progress must end, and the commit thread must store [`Promises::wanted_bound`].
    AfterCommit,
}

/// The promises of one node. A refusal is the number that the next ballot should exceed.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Promises {
    young: BTreeMap<KeyHash, CasBallot>,
    old: BTreeMap<KeyHash, CasBallot>,
    young_since: Mono,
    low_water: BallotNumber,
    greatest: BallotNumber,
    /// On the disk, and synced.
    bound: BallotNumber,
    /// The keys whose versions have passed the check, and are not in the storage yet. Each shard has one batch of them at most.
    writing: Vec<KeyHash>,
    fences: u64,
}

impl Promises {
    /// The state at a start. The stored bound is 0 in a directory that has never promised anything.
    pub fn new(bound: BallotNumber) -> Promises {
        Promises { low_water: bound, greatest: bound, bound, ..Promises::default() }
    }

    /// The number for a new ballot of this node.
    pub fn issue(&mut self) -> BallotNumber {
        self.greatest.0 = self.greatest.0.saturating_add(1);
        self.greatest
    }

    /// Later ballots of this node get greater numbers.
    pub fn observe(&mut self, number: BallotNumber) {
        self.greatest = self.greatest.max(number);
    }

    /// Nothing at or below it is promised or accepted.
    pub fn low_water(&self) -> BallotNumber {
        self.low_water
    }

    /// What a quick vote must bring along, if this replica runs as `process`.
    pub fn ticket(&self, process: Nonce) -> VoterTicket {
        VoterTicket { process, fences: self.fences }
    }

    /// Whether a coordinator has lately begun a round for the key, and has sent no version.
    pub fn is_promised(&self, key: KeyHash) -> bool {
        self.young.contains_key(&key) || self.old.contains_key(&key)
    }

    /// How many promises are in memory.
    pub fn count(&self) -> usize {
        self.young.len() + self.old.len()
    }

    fn check(&mut self, key: KeyHash, ballot: CasBallot) -> Result<(), BallotNumber> {
        self.observe(ballot.number);
        let promised = self.young.get(&key).or_else(|| self.old.get(&key));
        match ballot.number > self.low_water && Some(&ballot) >= promised {
            true => Ok(()),
            false => Err(self.greatest),
        }
    }

    /// The stored version is not needed here: the coordinator gives up if it is shown one above its ballot.
    pub fn promise(&mut self, now: Mono, key: KeyHash, ballot: CasBallot) -> Result<Promised, BallotNumber> {
        if self.young.len() >= CAS_PROMISES || now >= self.young_since + CAS_PROMISE_LIFE {
            self.forget_old(now);
        }
        self.check(key, ballot)?;
        self.old.remove(&key);
        self.young.insert(key, ballot);
        let must_wait = ballot.number > self.bound || self.writing.contains(&key);
        Ok(if must_wait { Promised::AfterCommit } else { Promised::Now })
    }

    /// Makes sure that no version with this ballot is accepted from now on.
    pub fn bar(&mut self, now: Mono, key: KeyHash, ballot: CasBallot) {
        // If this fails, something higher was promised.
        let _ = ballot.successor().map(|next| self.promise(now, key, next));
    }

    /// Begins a new generation. This is safe at any time.
    pub fn forget_old(&mut self, now: Mono) {
        let forgotten = std::mem::replace(&mut self.old, std::mem::take(&mut self.young));
        self.low_water = forgotten.values().map(|ballot| ballot.number).fold(self.low_water, Ord::max);
        self.young_since = now;
    }

    /// Checks a version against the promises and the `stored` one. If it passes, its job writes it, and then calls
    /// [`Promises::end_accept`]. No lock is held meanwhile, so a slow disk stops no async thread.
    pub fn begin_accept(
        &mut self,
        key: KeyHash,
        ballot: CasBallot,
        stored: Option<CasBallot>,
    ) -> Result<(), BallotNumber> {
        self.observe(stored.map(|stored| stored.number).unwrap_or_default());
        self.check(key, ballot)?;
        if Some(ballot) < stored {
            return Err(self.greatest);
        }
        self.writing.push(key);
        Ok(())
    }

    /// `written` is `None` if the storage has refused the version.
    pub fn end_accept(&mut self, key: KeyHash, written: Option<CasBallot>) {
        self.writing.retain(|other| *other != key);
        let Some(written) = written else { return };
        for generation in [&mut self.young, &mut self.old] {
            if generation.get(&key).is_some_and(|promised| *promised <= written) {
                generation.remove(&key);
            }
        }
    }

    /// Raises the low-water mark, and returns the greatest number that this node has seen. The answer must wait as after
    /// [`Promised::AfterCommit`].
    pub fn fence(&mut self, number: BallotNumber) -> BallotNumber {
        self.observe(number);
        self.fences += 1;
        self.low_water = self.low_water.max(number);
        self.greatest
    }

    /// A new bound, if the stored one is too low. It never falls from one call to the next.
    pub fn wanted_bound(&self) -> Option<BallotNumber> {
        (self.greatest > self.bound).then(|| BallotNumber(self.greatest.0.saturating_add(RESERVED)))
    }

    /// Must be called only after the sync.
    pub fn bound_is_stored(&mut self, bound: BallotNumber) {
        self.bound = self.bound.max(bound);
    }
}
