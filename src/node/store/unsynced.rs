//! Knows which groups of jobs are written and not yet synced, and which keys they have written.
//!
//! Groups are numbered in the order in which they begin. Those of different shards may end in another order. A sync counts for a group
//! only if that group and all earlier ones had ended before the sync began.
//!
//! Invariant: a key stays here from before its write until a sync has ended that began after the write.

use std::collections::HashMap;
use std::hash::BuildHasher as _;

use crate::version::hlc::Stamp;

/// A short hash of a key.
pub fn fingerprint(key: &[u8]) -> u64 {
    foldhash::quality::FixedState::default().hash_one(key)
}

/// What a sync that begins now makes durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Covered {
    /// The groups up to this number.
    pub group: u64,
    /// A bound of the clock that was written.
    pub clock_bound: Stamp,
    /// False if nothing was written that must be synced before it is acknowledged.
    pub needs_disk: bool,
}

/// The groups that wait for a sync.
#[derive(Default)]
pub(super) struct Unsynced {
    /// The number of the group that has begun last.
    newest: u64,
    /// The groups that are being written, the oldest first.
    open: Vec<u64>,
    /// For the fingerprint of each key, the group whose sync makes its last write durable.
    keys: HashMap<u64, u64, foldhash::fast::FixedState>,
    clock_bound: Stamp,
}

impl Unsynced {
    /// Returns the number of a new group.
    pub fn begin_group(&mut self) -> u64 {
        self.newest += 1;
        self.open.push(self.newest);
        self.newest
    }

    /// Notes keys that an open group is about to write. They wait for the newest group, because its sync covers all open ones.
    pub fn add<'a>(&mut self, keys: impl IntoIterator<Item = &'a [u8]>) {
        let newest = self.newest;
        self.keys.extend(keys.into_iter().map(|key| (fingerprint(key), newest)));
    }

    /// Notes that a group has made all its writes. `clock_bound` must have been written.
    pub fn end_group(&mut self, number: u64, clock_bound: Stamp) {
        self.open.retain(|open| *open != number);
        self.clock_bound = self.clock_bound.max(clock_bound);
    }

    /// Call this before the sync begins.
    pub fn covered(&self) -> Covered {
        let group = self.open.first().map_or(self.newest, |oldest| oldest - 1);
        Covered { group, clock_bound: self.clock_bound, needs_disk: !self.keys.is_empty() }
    }

    /// Notes that a sync has succeeded.
    pub fn synced(&mut self, covered: Covered) {
        self.keys.retain(|_, group| *group > covered.group);
    }

    /// The group for whose sync a reader of this key must wait.
    pub fn group_of(&self, key: &[u8]) -> Option<u64> {
        if self.keys.is_empty() { None } else { self.keys.get(&fingerprint(key)).copied() }
    }

    /// The group for whose sync a reader of any keys must wait.
    pub fn group_of_all(&self) -> Option<u64> {
        (!self.keys.is_empty()).then_some(self.newest)
    }

    /// Whether the group with this number has begun.
    pub fn has_begun(&self, number: u64) -> bool {
        number <= self.newest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The next step of a shard that writes the key `[shard]` in each of its groups.
    #[derive(Clone, Copy)]
    enum Shard {
        Begins,
        Notes(u64),
        Writes(u64),
        Ends(u64),
    }

    /// Runs the steps in one order. Shards 0 and 1 write, and 2 begins or ends a sync.
    fn check(order: impl Iterator<Item = usize>) {
        let mut unsynced = Unsynced::default();
        let mut shards = [Shard::Begins; 2];
        // Each write as its group and key. A sync makes those durable that were there when it began.
        let mut log: Vec<(u64, [u8; 1])> = Vec::new();
        let (mut sync, mut durable, mut synced_group) = (None, 0, 0);
        for actor in order {
            let key = [u8::try_from(actor).expect("small")];
            match shards.get(actor).copied() {
                Some(Shard::Begins) => shards[actor] = Shard::Notes(unsynced.begin_group()),
                Some(Shard::Notes(group)) => {
                    unsynced.add([&key[..]]);
                    shards[actor] = Shard::Writes(group);
                }
                Some(Shard::Writes(group)) => {
                    log.push((group, key));
                    shards[actor] = Shard::Ends(group);
                }
                Some(Shard::Ends(group)) => {
                    unsynced.end_group(group, Stamp::default());
                    shards[actor] = Shard::Begins;
                }
                None => match sync.take() {
                    None => sync = Some((unsynced.covered(), log.len())),
                    Some((covered, length)) => {
                        durable = if covered.needs_disk { length } else { durable };
                        synced_group = covered.group;
                        unsynced.synced(covered);
                    }
                },
            }
            for (group, key) in &log[durable..] {
                assert!(*group > synced_group, "a job is acknowledged before its write is durable");
                assert!(unsynced.group_of(key) > Some(synced_group), "a reader does not wait for a write");
            }
        }
        if shards.iter().all(|shard| matches!(shard, Shard::Begins)) {
            unsynced.synced(unsynced.covered());
            assert_eq!(unsynced.group_of_all(), None, "a reader would wait for ever");
        }
    }

    #[test]
    fn in_each_order_of_two_shards_and_a_sync_only_durable_writes_count_as_synced() {
        const STEPS: u32 = 11;
        for number in 0..3_usize.pow(STEPS) {
            check((0..STEPS).map(|step| number / 3_usize.pow(step) % 3));
        }
    }
}
