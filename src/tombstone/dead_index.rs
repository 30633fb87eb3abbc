//! The index that finds dead records by their time. A record that is deleted or will expire gets an entry, in the batch that stores it.
//!
//! No write reads or deletes an earlier entry. Instead the time is rounded up, so that the renewals of a key mostly overwrite one entry.
//! A key that is renewed all the time has about ten entries, or 40 with a TTL of 30 days. The purge deletes those that no record needs.
//!
//! Each tree is rounded to other times. So the entries of one time are mostly of one tree, and make one *group* in the order of their
//! keys. A reader seeks past a group that it has no use for, and the trees come due one after the other.
//!
//! Invariant: a record with a time of death has an entry at or after that time.
//!
//! Caveat: after the grace is shortened, the records from before keep the rounding of the old grace. So their purge can be late by a
//! quarter of the sum of their TTL and that grace.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use crate::storage::{Storage, StorageError, schema};
use crate::types::ids::TreeId;
use crate::types::limits::{DEAD_COUNTED, DEAD_PAGE_BYTES, DEAD_PAGE_ENTRIES, DEAD_ROUNDING_MAX};
use crate::types::time::{WallMs, millis};

/// An odd number with irregular bits, whose multiples spread over any power of two.
const SPREAD: u64 = 0x9E37_79B1;
/// A rounding step of over 2^18 ms, about four minutes, also differs between the ranges of a tree. Otherwise hours of its deaths
/// would come due at once.
const GROUP_BITS: u32 = 18;

/// The time under which a record is listed that is stored `now`. It is later than `dead_since` by less than a quarter of the time for
/// which the record will be kept.
pub fn listed_at(storage_key: &[u8], dead_since: WallMs, now: WallMs, grace: Duration) -> WallMs {
    let kept_ms = dead_since.0.saturating_sub(now.0).saturating_add(millis(grace));
    rounded_up(storage_key, dead_since, step_for(kept_ms))
}

/// The greatest power of two that is at most a quarter of this time, within the limits for rounding.
pub(super) fn step_for(ms: u64) -> u64 {
    1 << (ms / 4).clamp(1, millis(DEAD_ROUNDING_MAX)).ilog2()
}

/// The first time from `time` on at which a step of this key begins. `step` is a power of two, in milliseconds.
pub(super) fn rounded_up(storage_key: &[u8], time: WallMs, step: u64) -> WallMs {
    let Some((partition, _, slot)) = schema::split_slot(storage_key) else { return time };
    let phase = u64::from(partition.0) * SPREAD + (u64::from(slot.reverse_bits()) << GROUP_BITS);
    WallMs(time.0.saturating_add(phase.wrapping_sub(time.0) % step))
}

/// The key at which the entries after this time begin.
pub fn after(time: WallMs) -> Vec<u8> {
    schema::dead_key(WallMs(time.0.saturating_add(1)), &[])
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadEntry {
    pub listed_at: WallMs,
    pub storage_key: Vec<u8>,
}

/// Entries of one tree that a reader had no use for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Skipped {
    /// Of each group, only the first [`DEAD_COUNTED`] count.
    pub entries: usize,
    pub oldest: DeadEntry,
}

/// A stretch of the index.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DeadPage {
    /// Within a tree, the oldest is first.
    pub entries: BTreeMap<TreeId, Vec<DeadEntry>>,
    pub skipped: BTreeMap<TreeId, Skipped>,
    /// Where the next page begins.
    pub next: Vec<u8>,
    /// The time of the entry there. `None` if the page has all that was asked for.
    pub next_at: Option<WallMs>,
}

impl DeadPage {
    /// Reads from the key `from` on, up to the time `until`. `wanted` says up to which time the entries of a tree are of use, if at all.
    pub fn read(
        storage: &dyn Storage,
        from: &[u8],
        until: WallMs,
        wanted: &mut dyn FnMut(TreeId) -> Option<WallMs>,
    ) -> Result<DeadPage, StorageError> {
        let end = after(until);
        let mut page = DeadPage { next: end.clone(), ..DeadPage::default() };
        let mut seek_to = Some(from.max(&[schema::DEAD_TAG][..]).to_vec());
        let mut seen = 0;
        let mut bytes = 0;
        while let Some(from) = seek_to.take() {
            let mut group = None;
            let mut skipped_of_group = 0;
            storage.scan(Bound::Included(&from), Bound::Excluded(&end), false, &mut |key, _| {
                let Some((listed_at, storage_key)) = schema::split_dead_key(key) else { return true };
                let Some((partition, keyspace)) = schema::split_range(storage_key) else { return true };
                if seen == DEAD_PAGE_ENTRIES || bytes >= DEAD_PAGE_BYTES {
                    page.next = key.to_vec();
                    page.next_at = Some(listed_at);
                    return false;
                }
                seen += 1;
                let tree = TreeId { partition, keyspace };
                let entry = || DeadEntry { listed_at, storage_key: storage_key.to_vec() };
                if Some(listed_at) <= wanted(tree) {
                    bytes += storage_key.len();
                    page.entries.entry(tree).or_default().push(entry());
                    return true;
                }
                page.skipped
                    .entry(tree)
                    .or_insert_with(|| Skipped { entries: 0, oldest: entry() })
                    .entries += 1;
                if group.replace((listed_at, tree)) != Some((listed_at, tree)) {
                    skipped_of_group = 0;
                }
                skipped_of_group += 1;
                if skipped_of_group == DEAD_COUNTED {
                    seek_to =
                        schema::prefix_end(&schema::dead_key(listed_at, &storage_key[..schema::RANGE_BYTES]));
                }
                seek_to.is_none()
            })?;
        }
        Ok(page)
    }

    /// How many entries were read and not wanted.
    pub fn skipped_entries(&self) -> usize {
        self.skipped.values().map(|skipped| skipped.entries).sum()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::storage::Batch;
    use crate::storage::memory::MemoryStorage;
    use crate::types::ids::{KeyspaceId, PartitionId};
    use crate::types::key::Key;

    const HOUR_MS: u64 = 3_600_000;
    const GRACE: Duration = Duration::from_millis(4 * HOUR_MS);
    const NOW: WallMs = WallMs(1_800_000_000_000);

    fn tree(partition: u16) -> TreeId {
        TreeId { partition: PartitionId(partition), keyspace: KeyspaceId(1) }
    }

    fn storage_key(partition: u16, number: u32) -> Vec<u8> {
        let key = Key::new(number.to_be_bytes().to_vec(), &b""[..]).expect("a valid key");
        schema::record_key(PartitionId(partition), KeyspaceId(1), &key)
    }

    #[test]
    fn an_entry_is_never_early_and_late_by_less_than_a_quarter() {
        let mut random = StdRng::seed_from_u64(1);
        for number in 0..10_000 {
            let ttl = random.random::<u64>() >> random.random_range(0..64_u32);
            let grace = random.random_range(4..10 * HOUR_MS);
            let dead_since = WallMs(NOW.0.saturating_add(ttl));
            let at = listed_at(
                &storage_key(random.random(), number),
                dead_since,
                NOW,
                Duration::from_millis(grace),
            );
            assert!(
                at >= dead_since && at.0 - dead_since.0 < (ttl.saturating_add(grace) / 4).min(19 * HOUR_MS)
            );
        }
    }

    #[test]
    fn a_key_that_is_renewed_each_minute_has_few_entries() {
        for (ttl, most) in [(HOUR_MS / 2, 10), (720 * HOUR_MS, 40)] {
            let renewals = (NOW.0..NOW.0 + ttl + millis(GRACE)).step_by(60_000);
            let key = storage_key(7, 0);
            let times: BTreeSet<_> =
                renewals.map(|now| listed_at(&key, WallMs(now + ttl), WallMs(now), GRACE)).collect();
            assert!(times.len() <= most, "{} entries with a TTL of {ttl} ms", times.len());
        }
    }

    #[test]
    fn a_steady_stream_of_deaths_comes_due_steadily() {
        for (ttl, grace, tick) in
            [(0, Duration::from_secs(60), 1), (0, GRACE, 100), (720 * HOUR_MS, GRACE, 3_000)]
        {
            let mut due = BTreeMap::new();
            for number in 0..60_000 {
                let now = NOW.0 + u64::from(number) * tick;
                let at = listed_at(
                    &storage_key(number as u16 % 256, number),
                    WallMs(now + ttl),
                    WallMs(now),
                    grace,
                );
                *due.entry(at.0 / (500 * tick)).or_insert(0) += 1;
            }
            assert!(due.values().max() < Some(&1_000), "twice the usual number is due at once: {due:?}");
        }
    }

    #[test]
    fn pages_have_each_wanted_entry_once_and_seek_past_large_groups() {
        let storage = MemoryStorage::default();
        let mut batch = Batch::new();
        for number in 0..3 * DEAD_PAGE_ENTRIES as u32 {
            let at = WallMs(u64::from(number % 4));
            batch.put(schema::dead_key(at, &storage_key((number / 4 % 2) as u16, number)), Vec::new());
        }
        storage.write(&batch).expect("written");
        let mut wanted = |of: TreeId| (of == tree(1)).then_some(WallMs(9));
        let mut from = Vec::new();
        let mut found = Vec::new();
        let mut skipped = 0;
        loop {
            let mut page = DeadPage::read(&storage, &from, WallMs(2), &mut wanted).expect("readable");
            skipped += page.skipped_entries();
            found.extend(page.entries.remove(&tree(1)).unwrap_or_default());
            assert!(page.entries.is_empty() && page.next > from);
            from = page.next;
            if page.next_at.is_none() {
                break;
            }
        }
        assert_eq!((found.len(), skipped), (3 * DEAD_PAGE_ENTRIES * 3 / 8, 3 * DEAD_COUNTED));
        assert!(found.is_sorted_by(|a, b| (a.listed_at, &a.storage_key) < (b.listed_at, &b.storage_key)));
        assert_eq!(from, after(WallMs(2)));
    }
}
