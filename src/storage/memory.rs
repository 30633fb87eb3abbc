//! Storage in memory that can crash: the engine of the simulator and of many tests.
//!
//! One ordered map holds the visible data. For each batch since the last sync, an undo list holds the values
//! that the batch replaced. A crash undoes the last of these batches, newest first. So the model of a crash
//! costs nothing until there is one, and it can keep any number of the unsynced batches. Faults are injected
//! by calling a method, never by chance: the simulator draws them from its seed.
//!
//! Invariants:
//! 1. After a crash the map holds everything that was synced, and the first few of the batches since then,
//!    each whole.
//! 2. A write that fails changes nothing.
//! 3. After a sync has failed, writes and syncs fail until the next crash. A real device may have dropped the
//!    data that it could not write, and still report success for the next sync.
//!
//! It does not model torn sectors or flipped bits: tests write damaged values where they want them, or call
//! [`MemoryStorage::lose`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::lsm::BLOB_BYTES_MIN;
use super::span::Span;
use super::upkeep::{CheckedFiles, HeadOf, LostRange, Upkeep};
use super::{
    Batch, DeferredPeek, KeyValue, Peeked, PreparedTable, Reach, Storage, StorageError, Write, is_empty_range,
};

/// How many entries a scan copies at a time under the lock. The visitor runs without the lock, so it may use
/// the storage.
const SCAN_CHUNK: usize = 32;

/// The map and the undo lists share a key. So to replace a value takes one allocation, as in the tables of the commit log.
type Key = Arc<[u8]>;
type Value = Arc<[u8]>;

/// The keys that a batch wrote, with the values that they had before, in the order of the writes.
type Undo = Vec<(Key, Option<Value>)>;

/// What is left of one loss. A crash does not undo it.
struct Loss {
    spans: Vec<Span>,
    /// The keys that were written and synced since. The undo lists have those that are not synced.
    rewritten: BTreeSet<Key>,
}

#[derive(Default)]
struct State {
    map: BTreeMap<Key, Value>,
    bytes: u64,
    unsynced: Vec<Undo>,
    capacity: Option<u64>,
    reserve: u64,
    fail_next_sync: Option<StorageError>,
    fail_next_write: Option<StorageError>,
    failed: Option<StorageError>,
    sync_takes: Duration,
    syncs: u64,
    reads: u64,
    busy_every: Option<u64>,
    tries: u64,
    defers_peeks: bool,
    /// The index is the id of the loss.
    losses: Vec<Loss>,
    head_of: Option<HeadOf>,
}

/// An ordered map in memory. A crash loses some of the batches that were not synced.
#[derive(Default)]
pub struct MemoryStorage {
    state: Mutex<State>,
}

impl MemoryStorage {
    /// Makes an empty storage without a limit on its size.
    pub fn new() -> MemoryStorage {
        MemoryStorage::default()
    }

    /// Simulates a crash, with a random seed from `rng`: see [`MemoryStorage::crash_with`].
    pub fn crash(&self, rng: &mut impl rand::Rng) -> usize {
        self.crash_with(rng.next_u64())
    }

    /// Simulates a crash and a restart. Everything that was synced is kept, and so are the first few of the
    /// batches since the last sync: `seed` decides how many. Returns the number of lost batches. Injected
    /// failures end with the crash, but the limit on the size stays.
    pub fn crash_with(&self, seed: u64) -> usize {
        let mut state = self.state.lock();
        let kept = choose(seed, state.unsynced.len());
        let lost = state.unsynced.split_off(kept);
        let count = lost.len();
        for undo in lost.into_iter().rev() {
            state.undo(undo);
        }
        state.settle();
        state.failed = None;
        state.fail_next_sync = None;
        state.fail_next_write = None;
        count
    }

    /// Loses all writes to `span`. `older` are the values that those writes hid. They show if the loss is forgotten too early.
    pub fn lose(&self, span: &Span, older: Vec<KeyValue>) {
        let mut state = self.state.lock();
        state.settle();
        let gone: Vec<Key> = state.map.keys().filter(|key| span.contains(key)).cloned().collect();
        for key in gone {
            state.set(key, None);
        }
        for (key, value) in older.into_iter().filter(|(key, _)| span.contains(key)) {
            state.set(Key::from(key), Some(Value::from(value)));
        }
        state.losses.push(Loss { spans: vec![span.clone()], rewritten: BTreeSet::new() });
    }

    /// Makes the next sync fail with [`StorageError::Io`], and all writes and syncs after it until the next
    /// crash.
    pub fn fail_next_sync(&self, problem: &str) {
        self.state.lock().fail_next_sync = Some(StorageError::Io(problem.to_string()));
    }

    /// Makes the next write fail with `error`. That write changes nothing, and the writes after it succeed.
    pub fn fail_next_write(&self, error: StorageError) {
        self.state.lock().fail_next_write = Some(error);
    }

    /// Limits the storage to `bytes` of keys and values; `None` lifts the limit. A write that would exceed it
    /// is refused with [`StorageError::Full`], unless the storage is smaller after the write than before.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state.lock().capacity = bytes;
    }

    /// Reserves the last `bytes` of the capacity. The values of clients may not use them, see
    /// [`Storage::check_room`].
    pub fn set_reserve(&self, bytes: u64) {
        self.state.lock().reserve = bytes;
    }

    /// Sets how long each sync to the simulated disk takes.
    pub fn set_sync_takes(&self, time: Duration) {
        self.state.lock().sync_takes = time;
    }

    /// Makes one in `tries` calls of [`Storage::try_write`] and [`Storage::get_cached`] give up, as if it would have to wait for a disk.
    pub fn set_busy_every(&self, tries: u64) {
        self.state.lock().busy_every = Some(tries);
    }

    /// Makes [`Storage::defer_peek`] work, as if the data were too large for the caches.
    pub fn set_defers_peeks(&self) {
        self.state.lock().defers_peeks = true;
    }

    /// The number of batches that a crash could lose now.
    pub fn unsynced(&self) -> usize {
        self.state.lock().unsynced.len()
    }

    /// How many times the storage was synced, also in earlier lives of its node.
    pub fn syncs(&self) -> u64 {
        self.state.lock().syncs
    }

    /// How many gets were made, and how many entries scans have visited.
    pub fn reads(&self) -> u64 {
        self.state.lock().reads
    }

    /// Copies the first entries between the bounds, at most `SCAN_CHUNK` of them.
    fn chunk(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, reverse: bool) -> Vec<(Key, Value)> {
        if is_empty_range(from, to) {
            return Vec::new();
        }
        let state = self.state.lock();
        let range = state.map.range::<[u8], _>((from, to));
        let copy = |(key, value): (&Key, &Value)| (key.clone(), value.clone());
        let mut chunk = Vec::with_capacity(SCAN_CHUNK);
        if reverse {
            chunk.extend(range.rev().take(SCAN_CHUNK).map(copy));
        } else {
            chunk.extend(range.take(SCAN_CHUNK).map(copy));
        }
        chunk
    }
}

impl State {
    /// Counts a call that must not wait, and says whether it would have to.
    fn is_busy(&mut self) -> bool {
        self.tries += 1;
        self.busy_every.is_some_and(|every| self.tries.is_multiple_of(every))
    }

    fn is_lost(&self, key: &[u8]) -> bool {
        let hides =
            |loss: &Loss| loss.spans.iter().any(|span| span.contains(key)) && !loss.rewritten.contains(key);
        self.losses.iter().any(hides) && !self.unsynced.iter().flatten().any(|(written, _)| **written == *key)
    }

    /// The first lost keys that a scan comes to.
    fn first_lost(&self, bounds: (Bound<&[u8]>, Bound<&[u8]>), reverse: bool) -> Option<Span> {
        let met = self.losses.iter().flat_map(|loss| &loss.spans).filter_map(|span| span.within(bounds));
        if reverse {
            met.max_by_key(|span| span.to.clone())
        } else {
            met.min_by_key(|span| span.from.clone())
        }
    }

    /// Makes the batches durable that are not synced.
    fn settle(&mut self) {
        for loss in self.losses.iter_mut().filter(|loss| !loss.spans.is_empty()) {
            loss.rewritten.extend(self.unsynced.iter().flatten().map(|(key, _)| key.clone()));
        }
        self.unsynced.clear();
    }

    fn set(&mut self, key: Key, value: Option<Value>) -> Option<Value> {
        let key_bytes = key.len() as u64;
        let size = |value: &Option<Value>| value.as_ref().map_or(0, |v| key_bytes + v.len() as u64);
        let added = size(&value);
        let old = match value {
            Some(value) => self.map.insert(key, value),
            None => self.map.remove(&key),
        };
        self.bytes = self.bytes + added - size(&old);
        old
    }

    fn undo(&mut self, undo: Undo) {
        for (key, old) in undo.into_iter().rev() {
            self.set(key, old);
        }
    }

    fn apply(&mut self, batch: &Batch) -> Result<(), StorageError> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        if let Some(error) = self.fail_next_write.take() {
            return Err(error);
        }
        let before = self.bytes;
        let mut undo = Undo::with_capacity(batch.writes.len());
        for write in &batch.writes {
            let (key, value) = match write {
                Write::Put(key, value) => (key, Some(Value::from(&value[..]))),
                Write::Delete(key) => (key, None),
            };
            let known = self.map.get_key_value(&key[..]).map(|(known, _)| known.clone());
            let key = known.unwrap_or_else(|| Key::from(&key[..]));
            let old = self.set(key.clone(), value);
            undo.push((key, old));
        }
        if self.bytes > before && self.capacity.is_some_and(|capacity| self.bytes > capacity) {
            self.undo(undo);
            return Err(StorageError::Full);
        }
        self.unsynced.push(undo);
        Ok(())
    }
}

/// A number from 0 to `max`, each equally likely. This is SplitMix64, which gives the same numbers in every
/// release; the generators of the crate `rand` may change.
fn choose(seed: u64, max: usize) -> usize {
    let mut z = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    let even = u128::from(z ^ (z >> 31)) * (max as u128 + 1);
    (even >> 64) as usize
}

impl Storage for MemoryStorage {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        let mut state = self.state.lock();
        state.reads += 1;
        if state.is_lost(key) {
            return Err(StorageError::Lost);
        }
        Ok(state.map.get(key).map(|value| value.to_vec()))
    }

    fn get_cached(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        let is_busy = self.state.lock().is_busy();
        if is_busy { Err(StorageError::NotCached) } else { self.get(key) }
    }

    fn is_blob(&self, key: &[u8]) -> bool {
        self.state.lock().map.get(key).is_some_and(|value| value.len() >= BLOB_BYTES_MIN)
    }

    fn peek(&self, key: &[u8], reach: Reach) -> Result<Option<Peeked>, StorageError> {
        let found = if reach == Reach::Memory { self.get_cached(key) } else { self.get(key) };
        let Some(value) = found? else { return Ok(None) };
        // A node has heads of only some values, so the simulator must meet both answers.
        let head_of = self.state.lock().head_of.filter(|_| value.len().is_multiple_of(2));
        let head = head_of.and_then(|head_of| head_of(key, &value)).map(<[u8]>::to_vec);
        Ok(Some(head.map_or(Peeked::Value(value), Peeked::Head)))
    }

    fn defer_peek(&self, key: &[u8]) -> Option<DeferredPeek> {
        if !self.state.lock().defers_peeks {
            return None;
        }
        let found = self.peek(key, Reach::Disk).ok()?;
        Some(Box::new(move |_, _| Ok(found.clone())))
    }

    fn scan(
        &self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StorageError> {
        let lost = self.state.lock().first_lost((from, to), reverse);
        let (from, to) = match &lost {
            Some(lost) if reverse => (Bound::Included(&lost.to[..]), to),
            Some(lost) => (from, Bound::Excluded(&lost.from[..])),
            None => (from, to),
        };
        let mut chunk = self.chunk(from, to, reverse);
        loop {
            for (key, value) in &chunk {
                self.state.lock().reads += 1;
                if !visit(key, value) {
                    return Ok(());
                }
            }
            if chunk.len() < SCAN_CHUNK {
                return if lost.is_some() { Err(StorageError::Lost) } else { Ok(()) };
            }
            let Some((last, _)) = chunk.pop() else { return Ok(()) };
            chunk = if reverse {
                self.chunk(from, Bound::Excluded(&last), true)
            } else {
                self.chunk(Bound::Excluded(&last), to, false)
            };
        }
    }

    fn scan_cached(
        &self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StorageError> {
        let is_busy = self.state.lock().is_busy();
        if is_busy { Err(StorageError::NotCached) } else { self.scan(from, to, reverse, visit) }
    }

    fn write(&self, batch: &Batch) -> Result<(), StorageError> {
        self.state.lock().apply(batch)
    }

    fn try_write(&self, batch: &Batch) -> Result<bool, StorageError> {
        let mut state = self.state.lock();
        if state.is_busy() { Ok(false) } else { state.apply(batch).map(|()| true) }
    }

    fn prepare_table(&self, puts: &Batch) -> Option<PreparedTable> {
        (!puts.is_empty()).then(|| Box::new(puts.clone()) as PreparedTable)
    }

    fn add_table(&self, table: PreparedTable) -> Result<Option<Vec<Vec<u8>>>, StorageError> {
        self.sync()?;
        let mut puts: Box<Batch> = table.downcast().expect("this storage has made the table");
        let mut state = self.state.lock();
        if state.losses.iter().any(|loss| !loss.spans.is_empty()) {
            return Ok(None);
        }
        let hidden = puts.writes.extract_if(.., |put| state.map.contains_key(put.key()));
        let hidden = hidden.map(|put| put.key().to_vec()).collect();
        match state.apply(&puts) {
            Err(StorageError::Full) => return Ok(None),
            applied => applied?,
        }
        state.settle();
        Ok(Some(hidden))
    }

    fn check_room(&self, bytes: u64) -> Result<(), StorageError> {
        let state = self.state.lock();
        let needed = state.bytes.saturating_add(bytes).saturating_add(state.reserve);
        match state.capacity {
            Some(capacity) if needed > capacity => Err(StorageError::Full),
            _ => Ok(()),
        }
    }

    fn sync(&self) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        if let Some(error) = state.fail_next_sync.take() {
            state.failed = Some(error);
        }
        if let Some(error) = &state.failed {
            return Err(error.clone());
        }
        state.settle();
        state.syncs += 1;
        Ok(())
    }

    fn disk_bytes(&self) -> u64 {
        self.state.lock().bytes
    }

    fn upkeep(&self) -> Option<&dyn Upkeep> {
        Some(self)
    }

    fn sync_takes(&self) -> Duration {
        self.state.lock().sync_takes
    }
}

impl Upkeep for MemoryStorage {
    fn allow_companions(&self, head_of: HeadOf) {
        self.state.lock().head_of = Some(head_of);
    }

    fn drop_spans(&self, _: &[Span]) -> Result<bool, StorageError> {
        Ok(false)
    }

    fn check_files(&self, _: &[u8], _: u64) -> Result<CheckedFiles, StorageError> {
        Ok(CheckedFiles::default())
    }

    fn salvage(&self) -> Result<bool, StorageError> {
        Ok(false)
    }

    fn damaged_files(&self) -> u64 {
        self.state.lock().losses.len() as u64
    }

    fn take_emptied(&self) -> Vec<Vec<u8>> {
        Vec::new()
    }

    fn is_salvaging(&self) -> bool {
        false
    }

    fn lost(&self) -> Vec<LostRange> {
        let mut ranges = Vec::new();
        for (id, loss) in (0..).zip(&self.state.lock().losses) {
            ranges.extend(loss.spans.iter().map(|span| LostRange { id, span: span.clone() }));
        }
        ranges
    }

    fn remains(&self, span: &Span) -> Result<Vec<Vec<u8>>, StorageError> {
        let (from, to) = span.bounds();
        Ok(self.chunk(from, to, false).into_iter().map(|(key, _)| key.to_vec()).collect())
    }

    fn forget_lost(&self, id: u64, span: &Span) -> Result<(), StorageError> {
        self.sync()?;
        if let Some(loss) = self.state.lock().losses.get_mut(usize::try_from(id).unwrap_or(usize::MAX)) {
            loss.spans = loss.spans.iter().flat_map(|lost| lost.without(span)).collect();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn put(key: &[u8], value: &[u8]) -> Batch {
        let mut batch = Batch::new();
        batch.put(key, value);
        batch
    }

    /// After a crash any number of the unsynced batches may be left. Each number must be possible with some
    /// seed, and equal seeds must give the same number.
    #[test]
    fn a_seed_decides_how_much_a_crash_keeps() {
        let mut kept = BTreeSet::new();
        for seed in 0..200 {
            let run = || {
                let storage = MemoryStorage::new();
                for i in 0..4u8 {
                    storage.write(&put(&[i], &[i])).expect("written");
                }
                4 - storage.crash_with(seed)
            };
            assert_eq!(run(), run());
            kept.insert(run());
        }
        assert_eq!(kept, BTreeSet::from([0, 1, 2, 3, 4]));
    }

    #[test]
    fn a_failed_sync_fails_all_until_the_crash() {
        let storage = MemoryStorage::new();
        storage.write(&put(b"a", b"1")).expect("written");
        storage.sync().expect("synced");
        storage.write(&put(b"b", b"2")).expect("written");
        storage.fail_next_sync("no such device");
        let failed = Err(StorageError::Io("no such device".to_string()));
        assert_eq!(storage.sync(), failed);
        assert_eq!(storage.sync(), failed);
        assert_eq!(storage.write(&put(b"c", b"3")), failed);
        assert_eq!(storage.get(b"a"), Ok(Some(b"1".to_vec())));
        assert_eq!(storage.unsynced(), 1);
        storage.crash_with(0);
        storage.write(&put(b"c", b"3")).expect("written again");
        storage.sync().expect("synced again");
        assert_eq!(storage.get(b"a"), Ok(Some(b"1".to_vec())));
    }

    #[test]
    fn a_full_disk_refuses_whole_batches_and_lets_delete() {
        let storage = MemoryStorage::new();
        storage.set_capacity(Some(10));
        storage.write(&put(b"a", b"12345")).expect("fits");
        let mut batch = put(b"b", b"1");
        batch.put(*b"c", *b"123");
        assert_eq!(storage.write(&batch), Err(StorageError::Full));
        assert_eq!(storage.get(b"b"), Ok(None));
        assert_eq!(storage.disk_bytes(), 6);
        assert_eq!(storage.unsynced(), 1, "a refused batch is nothing to lose");
        let mut batch = Batch::new();
        batch.delete(*b"a");
        batch.put(*b"c", *b"123456789");
        storage.write(&batch).expect("fits now");
        assert_eq!(storage.disk_bytes(), 10);
        storage.set_capacity(Some(5));
        let mut batch = Batch::new();
        batch.delete(*b"c");
        storage.write(&batch).expect("frees");
        assert_eq!(storage.disk_bytes(), 0);
    }

    #[test]
    fn the_reserve_is_for_what_does_not_ask() {
        let storage = MemoryStorage::new();
        assert_eq!(storage.check_room(u64::MAX), Ok(()), "there is no limit");
        storage.set_capacity(Some(10));
        storage.set_reserve(4);
        assert_eq!((storage.check_room(6), storage.check_room(7)), (Ok(()), Err(StorageError::Full)));
        storage.write(&put(b"a", b"123456789")).expect("the reserve is there to be used");
        assert_eq!(storage.check_room(0), Err(StorageError::Full));
        assert_eq!(storage.write(&put(b"b", b"1")), Err(StorageError::Full), "and has an end");
    }

    #[test]
    fn one_write_can_be_made_to_fail() {
        let storage = MemoryStorage::new();
        storage.fail_next_write(StorageError::Full);
        assert_eq!(storage.write(&put(b"a", b"1")), Err(StorageError::Full));
        assert_eq!(storage.get(b"a"), Ok(None));
        storage.write(&put(b"a", b"1")).expect("the next one works");
    }

    /// While a scan runs, its visitor may read and write the same storage.
    #[test]
    fn a_visitor_may_use_the_storage() {
        let storage = MemoryStorage::new();
        for i in 0..100u8 {
            storage.write(&put(&[i], &[i])).expect("written");
        }
        let mut seen = 0;
        storage
            .scan(Bound::Unbounded, Bound::Unbounded, false, &mut |key, _| {
                let mut batch = Batch::new();
                batch.delete(key);
                storage.write(&batch).expect("deleted");
                seen += 1;
                true
            })
            .expect("scanned");
        assert_eq!((seen, storage.disk_bytes()), (100, 0));
    }
}
