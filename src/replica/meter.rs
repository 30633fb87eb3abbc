//! Counts the bytes that this node has of each keyspace with a quota, with those of its indexes and its history.
//!
//! The survey of sizes can be minutes behind, and a quota must follow the writes within milliseconds. So each write adds its record
//! here, and subtracts the one that it replaces. Nothing is stored, and no write waits for the disk because of this count.
//!
//! Rules:
//! 1. The length of a replaced record comes from a cache of the lengths that were written or read, or from the caches of the storage. If
//!    neither has it, it is *guessed* to be the mean of its tree.
//! 2. Rows that the Merkle tree has gained or lost without a counted write are guessed to be typical. These are all rows at a start,
//!    the rows of a transfer, and those about which a blind write has guessed wrong.
//! 3. A tree with a guess is read slowly, which corrects its count. So is an index that was written, because a write does not know
//!    whether its entry was there.
//! 4. Writes go on during that reading. So it corrects only what lies outside the counts at its beginning and at its end. If these differ
//!    much, it is repeated.
//! 5. The pages in a volume count for the keyspace whose history they belong to.
//! 6. An index has no partitions, so its bytes are spread over the trees of its keyspace by their sizes.
//! 7. Tombstones are counted apart. An expired value becomes one when it is shrunk (`src/tombstone/shrink.rs`), so
//!    no count depends on the time.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use parking_lot::Mutex;

use super::lengths::{Lengths, Slot};
use super::{index, stored};
use crate::ring::layout::ClusterMap;
use crate::storage::span::{Span, successor};
use crate::storage::{Batch, Storage, Write, schema};
use crate::types::ids::{KeyspaceId, LogId, PartitionId, TreeId};
use crate::types::index::IndexId;
use crate::types::log_position::log_of_page;
use crate::types::sizes::{KeyspaceSize, Size};
use crate::version::fingerprint::HashedChange;

/// What a row and a seek cost of the budget for reading, beside their bytes.
const ROW_COST: u64 = 256;
const SEEK_COST: u64 = 4 << 10;
/// Writes wait for the lock while so many lengths are noted.
const LENGTHS_PER_LOCK: usize = 256;
/// A count may be off by one part in this many. Otherwise a large tree that is always written would be read for ever.
const PARTS_IN_DOUBT: u64 = 100;

/// What is counted and read as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Unit {
    Tree(KeyspaceId, PartitionId),
    Index(IndexId),
}

/// What the bytes of a unit are kept apart by.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Live,
    Dead,
    /// The pages of one history in a volume.
    Log(LogId),
}

type BytesByPart = BTreeMap<Part, i64>;

/// What a record adds to a count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Weight {
    /// They include the key, and are 0 where there is no record.
    bytes: u64,
    is_dead: bool,
}

impl Weight {
    fn of(storage_key: &[u8], value: &[u8]) -> Weight {
        Weight { bytes: (storage_key.len() + value.len()) as u64, is_dead: stored::is_tombstone(value) }
    }

    /// The cache of lengths has one number for each key, whose lowest bit marks a tombstone.
    fn packed(self) -> u64 {
        (self.bytes << 1) | u64::from(self.is_dead)
    }

    fn unpacked(length: u64) -> Weight {
        Weight { bytes: length >> 1, is_dead: length & 1 == 1 }
    }

    fn part(self, log: Option<LogId>) -> Part {
        log.map_or(if self.is_dead { Part::Dead } else { Part::Live }, Part::Log)
    }
}

#[derive(Debug, Default)]
struct Count {
    bytes: BytesByPart,
    rows: i64,
    has_guess: bool,
    /// Whether most of it was guessed, and it was not read since.
    is_estimate: bool,
    /// The number of its last reading, or 0.
    read_in: u64,
}

impl Count {
    fn unread() -> Count {
        Count { has_guess: true, is_estimate: true, ..Count::default() }
    }

    fn bytes_of(&self, part: Part) -> u64 {
        self.bytes.get(&part).map_or(0, |bytes| bytes.max(&0).unsigned_abs())
    }

    fn add(&mut self, part: Part, bytes: i64) {
        *self.bytes.entry(part).or_default() += bytes;
    }

    /// Subtracts a row whose weight is unknown.
    fn subtract_mean(&mut self, log: Option<LogId>) {
        let rows = self.rows.max(1);
        for (part, bytes) in &mut self.bytes {
            if log.is_none_or(|log| *part == Part::Log(log)) {
                *bytes -= (*bytes).max(0) / rows;
            }
        }
    }
}

/// The reading of one unit, which may take many steps.
#[derive(Debug)]
struct Reading {
    unit: Unit,
    is_volume: bool,
    rest: Span,
    at_beginning: BytesByPart,
    found: BytesByPart,
    rows: i64,
}

impl Reading {
    /// Adds the rows of a tree to `lengths`, and returns whether the unit has ended.
    /// An error ends it too: the rows before it count, and the scrub reports damage.
    fn read(&mut self, storage: &dyn Storage, budget: &mut u64, lengths: &mut Vec<(Slot, u64)>) -> bool {
        let rest = self.rest.clone();
        let (from, to) = rest.bounds();
        let mut has_ended = true;
        let _ = storage.scan(from, to, false, &mut |key, value| {
            let weight = Weight::of(key, value);
            *self.found.entry(weight.part(log_of(self.is_volume, key))).or_default() += weight.bytes as i64;
            self.rows += 1;
            if matches!(self.unit, Unit::Tree(..)) {
                lengths.push((Slot::of(key), weight.packed()));
            }
            *budget = budget.saturating_sub(weight.bytes + ROW_COST);
            if *budget == 0 {
                self.rest.from = successor(key);
                has_ended = false;
            }
            has_ended
        });
        has_ended
    }
}

fn log_of(is_volume: bool, storage_key: &[u8]) -> Option<LogId> {
    if is_volume { log_of_page(schema::split_record_key(storage_key)?.2.partition_key()) } else { None }
}

/// A record that is about to be written.
#[derive(Debug)]
pub struct Replacement<'a> {
    storage_key: &'a [u8],
    slot: Slot,
    unit: Unit,
    log: Option<LogId>,
    /// `None` if it must be guessed.
    old: Option<Weight>,
    new: Weight,
}

#[derive(Debug, Default)]
struct State {
    /// The keyspaces that are counted, and whether each is a volume.
    keyspaces: BTreeMap<KeyspaceId, bool>,
    /// Those of them whose older rows are in the counts, at least as an estimate.
    aligned: BTreeSet<KeyspaceId>,
    counts: BTreeMap<Unit, Count>,
    /// It takes memory only while a keyspace has a quota.
    lengths: Lengths,
    /// How often the lengths were emptied. What was read before may have been overwritten, and the write forgotten.
    emptyings: u64,
    readings: u64,
    open: Option<Reading>,
}

/// The counts of one node.
#[derive(Debug, Default)]
pub struct Meter(Mutex<State>);

impl Meter {
    /// Counts from now on what this map needs, and forgets the rest. Returns whether that has changed anything.
    pub fn follow(&self, map: &ClusterMap) -> bool {
        let modes = &map.modes;
        let mut keyspaces: BTreeMap<KeyspaceId, bool> = modes.quotas.keys().map(|id| (*id, false)).collect();
        if modes.histories.logs.values().any(|log| modes.quotas.contains_key(&log.keyspace)) {
            keyspaces.extend(modes.histories.volumes.values().map(|volume| (volume.keyspace, true)));
        }
        let of_keyspace = |keyspace: &KeyspaceId| modes.indexes_of(*keyspace).map(|(id, _)| id);
        let indexes: BTreeSet<IndexId> = modes.quotas.keys().flat_map(of_keyspace).collect();
        let mut state = self.0.lock();
        state.counts.retain(|unit, _| match unit {
            Unit::Tree(keyspace, _) => keyspaces.contains_key(keyspace),
            Unit::Index(id) => indexes.contains(id),
        });
        let mut has_changed = false;
        for id in indexes {
            if let Entry::Vacant(new) = state.counts.entry(Unit::Index(id)) {
                new.insert(Count::unread());
                has_changed = true;
            }
        }
        // The lengths of a keyspace that was not counted for a while would be wrong.
        if state.keyspaces != keyspaces {
            state.lengths = if keyspaces.is_empty() { Lengths::default() } else { Lengths::new() };
            state.emptyings += 1;
            state.aligned.retain(|keyspace| keyspaces.contains_key(keyspace));
            state.keyspaces = keyspaces;
            has_changed = true;
        }
        has_changed
    }

    /// The keyspaces whose trees are counted.
    pub fn keyspaces(&self) -> BTreeSet<KeyspaceId> {
        self.0.lock().keyspaces.keys().copied().collect()
    }

    /// Rule 1. Call it before `batch` is written, which must have the `records` in their order. If some of them are blind writes, these
    /// don't know whether they replace a record.
    pub fn before_write<'a>(
        &self,
        storage: &dyn Storage,
        records: &[(&'a [u8], HashedChange)],
        batch: &Batch,
        may_be_blind: bool,
    ) -> Vec<Replacement<'a>> {
        let mut replacements = Vec::new();
        let mut writes = batch.writes.iter();
        let state = self.0.lock();
        for &(storage_key, change) in records {
            let Some((partition, keyspace)) = schema::split_range(storage_key) else { continue };
            let Some(is_volume) = state.keyspaces.get(&keyspace) else { continue };
            let new = match writes.find(|write| write.key() == storage_key) {
                Some(Write::Put(key, value)) => Weight::of(key, value),
                Some(Write::Delete(_)) | None => Weight::default(),
            };
            let slot = Slot::of(storage_key);
            let old = if change.before.is_some() || may_be_blind {
                state.lengths.get(slot).map(Weight::unpacked)
            } else {
                Some(Weight::default())
            };
            let (unit, log) = (Unit::Tree(keyspace, partition), log_of(*is_volume, storage_key));
            replacements.push(Replacement { storage_key, slot, unit, log, old, new });
        }
        drop(state);
        for Replacement { storage_key, old, .. } in replacements.iter_mut().filter(|of| of.old.is_none()) {
            if let Ok(found) = storage.get_cached(storage_key) {
                *old = Some(found.map_or_else(Weight::default, |value| Weight::of(storage_key, &value)));
            }
        }
        replacements
    }

    /// Call it when the batch was written, under the lock of the Merkle trees.
    pub fn written(&self, replacements: &[Replacement<'_>]) {
        if replacements.is_empty() {
            return;
        }
        let state = &mut *self.0.lock();
        // The last quota may have been lifted meanwhile.
        if state.keyspaces.is_empty() {
            return;
        }
        for &Replacement { slot, unit, log, old, new, .. } in replacements {
            state.lengths.note_written(slot, new.packed());
            let count = state.counts.entry(unit).or_default();
            match old {
                Some(old) => count.add(old.part(log), -(old.bytes as i64)),
                None => count.subtract_mean(log),
            }
            count.add(new.part(log), new.bytes as i64);
            count.rows += i64::from(new.bytes > 0) - i64::from(old.is_none_or(|old| old.bytes > 0));
            count.has_guess |= old.is_none();
        }
    }

    /// Call it for a record that was stored without a counted write. This node may have had its partition before, with another length.
    pub fn forget_length(&self, storage_key: &[u8]) {
        self.0.lock().lengths.forget(Slot::of(storage_key));
    }

    /// Counts the entries of indexes among these writes.
    pub fn entries_written(&self, writes: &[Write]) {
        for write in writes {
            if let Some(id) = index::id_of_entry(write.key())
                && let Some(count) = self.0.lock().counts.get_mut(&Unit::Index(id))
            {
                let bytes = write.key().len() as i64;
                count.add(Part::Live, if matches!(write, Write::Put(..)) { bytes } else { -bytes });
                count.has_guess = true;
            }
        }
    }

    /// Rule 2. Call it under the lock of the Merkle trees, with the least and the most `rows` that this one may have.
    /// `typical` has the bytes of one row, divided by the shares of live and dead rows.
    pub fn align(&self, tree: TreeId, rows: RangeInclusive<i64>, typical: KeyspaceSize) {
        let unit = Unit::Tree(tree.keyspace, tree.partition);
        let mut state = self.0.lock();
        if *rows.end() == 0 {
            state.counts.remove(&unit);
            return;
        }
        let count = state.counts.entry(unit).or_insert_with(Count::unread);
        let unseen = count.rows.clamp(*rows.start(), *rows.end()) - count.rows;
        // A write may have made the count of a tree whose older rows nobody knows yet.
        let is_unknown = count.read_in == 0 && *rows.end() == i64::MAX;
        count.is_estimate |= unseen > count.rows || is_unknown;
        count.add(Part::Live, unseen * typical.live_bytes as i64);
        count.add(Part::Dead, unseen * typical.dead_bytes as i64);
        count.rows += unseen;
        count.has_guess |= unseen != 0 || is_unknown;
    }

    /// Notes that [`Meter::align`] was called for all trees of these keyspaces.
    pub fn note_aligned(&self, keyspaces: BTreeSet<KeyspaceId>) {
        self.0.lock().aligned = keyspaces;
    }

    pub fn has_estimates(&self) -> bool {
        self.0.lock().counts.values().any(|count| count.is_estimate)
    }

    /// Rule 3: reads about `budget` bytes, first of the units that were read longest ago. Only one thread may call this.
    pub fn correct(&self, storage: &dyn Storage, mut budget: u64) {
        let mut due = self.0.lock().due().into_iter();
        while budget > 0 {
            let Some(mut reading) = self.0.lock().next_reading(&mut due) else { return };
            let emptyings = self.0.lock().emptyings;
            let mut lengths = Vec::new();
            let has_ended = reading.read(storage, &mut budget, &mut lengths);
            self.note_read(&lengths, emptyings);
            let mut state = self.0.lock();
            if has_ended {
                state.finish(&reading);
            } else {
                state.open = Some(reading);
            }
            budget = budget.saturating_sub(SEEK_COST);
        }
    }

    fn note_read(&self, lengths: &[(Slot, u64)], emptyings: u64) {
        for some in lengths.chunks(LENGTHS_PER_LOCK) {
            let mut state = self.0.lock();
            if state.emptyings != emptyings {
                return;
            }
            for &(slot, length) in some {
                state.lengths.note_read(slot, length);
            }
        }
    }

    /// The bytes of a keyspace on this node, by the trees that have them (rules 5 and 6). `None` until there is an estimate.
    pub fn usage(&self, map: &ClusterMap, keyspace: KeyspaceId) -> Option<Vec<(TreeId, Size)>> {
        let state = self.0.lock();
        state.aligned.get(&keyspace)?;
        let of_rows: u64 = state.trees(keyspace).map(|(_, count)| count.bytes_of(Part::Live)).sum();
        let indexes = Vec::from_iter(
            map.modes.indexes_of(keyspace).filter_map(|(id, _)| state.counts.get(&Unit::Index(id))),
        );
        let are_indexes_counted = indexes.iter().all(|count| !count.is_estimate);
        let of_indexes: u64 = indexes.iter().map(|count| count.bytes_of(Part::Live)).sum();
        let mut usage = Vec::new();
        for (tree, count) in state.trees(keyspace) {
            let own = count.bytes_of(Part::Live);
            let share = u128::from(own) * u128::from(of_indexes) / u128::from(of_rows.max(1));
            let mut size = Size {
                is_counted: are_indexes_counted && !count.is_estimate,
                bytes: own + share as u64,
                dead_bytes: count.bytes_of(Part::Dead),
            };
            // An older release has no ceiling for dead rows, so the quota must hold them.
            if !map.level.brings().dead_row_ceilings {
                size.bytes += std::mem::take(&mut size.dead_bytes);
            }
            usage.push((tree, size));
        }
        let histories = &map.modes.histories;
        let logs = Vec::from_iter(histories.logs.iter().filter(|(_, log)| log.keyspace == keyspace));
        for (tree, count) in histories.volumes.values().flat_map(|volume| state.trees(volume.keyspace)) {
            let bytes = logs.iter().map(|(id, _)| count.bytes_of(Part::Log(**id))).sum();
            usage.push((tree, Size { is_counted: !count.is_estimate, bytes, dead_bytes: 0 }));
        }
        usage.retain(|(_, tree)| tree.bytes > 0 || tree.dead_bytes > 0 || !tree.is_counted);
        Some(usage)
    }
}

impl State {
    fn trees(&self, keyspace: KeyspaceId) -> impl Iterator<Item = (TreeId, &Count)> {
        self.counts.range(Unit::Tree(keyspace, PartitionId(0))..).map_while(
            move |(unit, count)| match *unit {
                Unit::Tree(of, partition) if of == keyspace => Some((TreeId { partition, keyspace }, count)),
                Unit::Tree(..) | Unit::Index(_) => None,
            },
        )
    }

    fn due(&self) -> Vec<Unit> {
        let mut due = Vec::from_iter(self.counts.iter().filter(|(_, count)| count.has_guess));
        // Until they are read, indexes and volumes count as empty. The other trees have an estimate, so they can wait.
        let has_estimate =
            |unit: &Unit| matches!(unit, Unit::Tree(of, _) if self.keyspaces.get(of) == Some(&false));
        due.sort_by_key(|(unit, count)| (count.read_in, has_estimate(unit)));
        due.into_iter().map(|(unit, _)| *unit).collect()
    }

    fn next_reading(&mut self, due: &mut impl Iterator<Item = Unit>) -> Option<Reading> {
        if let Some(open) = self.open.take().filter(|open| self.counts.contains_key(&open.unit)) {
            return Some(open);
        }
        let unit = due.find(|unit| self.counts.contains_key(unit))?;
        let (rest, is_volume) = match unit {
            Unit::Tree(keyspace, partition) => {
                let span = Span::of_prefix(&schema::range_prefix(partition, keyspace));
                (span, self.keyspaces.get(&keyspace) == Some(&true))
            }
            Unit::Index(id) => (index::span(id), false),
        };
        self.readings += 1;
        let count = self.counts.get_mut(&unit)?;
        count.has_guess = false;
        count.read_in = self.readings;
        Some(Reading {
            unit,
            is_volume,
            rest,
            at_beginning: count.bytes.clone(),
            found: BytesByPart::new(),
            rows: 0,
        })
    }

    /// Rule 4.
    fn finish(&mut self, reading: &Reading) {
        let Some(count) = self.counts.get_mut(&reading.unit) else { return };
        count.is_estimate = false;
        // A Merkle tree that is being rebuilt has not told all rows, and must not add them a second time later.
        count.rows = count.rows.max(reading.rows);
        let parts: BTreeSet<Part> = count.bytes.keys().chain(reading.found.keys()).copied().collect();
        for part in parts {
            let [before, after, found] = [&reading.at_beginning, &count.bytes, &reading.found]
                .map(|bytes| bytes.get(&part).copied().unwrap_or(0));
            let error = found - found.clamp(before.min(after), before.max(after));
            count.add(part, error);
            // Some of the writes meanwhile were read and some were not, so an error of their size may remain.
            let doubt = before.abs_diff(after);
            let whole: i64 = if reading.is_volume { found } else { reading.found.values().sum() };
            count.has_guess |= doubt > 0 && (error != 0 || doubt > whole.unsigned_abs() / PARTS_IN_DOUBT);
        }
    }
}

#[cfg(test)]
#[path = "meter_tests.rs"]
mod tests;
