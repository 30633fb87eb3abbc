//! Tests of the commit log in front of an engine in memory: what a crash leaves, what damage does, and a full disk.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use super::*;
use crate::storage::KeyValue;
use crate::storage::engine::VisitEntry;
use crate::storage::memory::MemoryStorage;
use crate::storage::span::Bounds;

/// An engine that survives its log. The second field is the start of the log, as it was made durable.
#[derive(Clone, Default)]
struct Shared(Arc<MemoryStorage>, Arc<Mutex<Option<u64>>>);

impl Shared {
    fn crash(&self, seed: u64) {
        self.0.crash_with(seed);
    }
}

impl Engine for Shared {
    fn read(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.0.get(key)
    }

    fn read_cached(&self, _: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        Err(StorageError::NotCached)
    }

    fn read_range(
        &self,
        (from, to): Bounds<'_>,
        reverse: bool,
        reach: Reach,
        visit: VisitEntry<'_>,
    ) -> Result<(), StorageError> {
        match reach {
            Reach::Memory => Err(StorageError::NotCached),
            Reach::Disk => self.0.scan(from, to, reverse, &mut |key, value| visit(key, Some(value))),
        }
    }

    fn check(&self, _: &Batch) -> Result<(), StorageError> {
        Ok(())
    }

    fn check_room_behind(&self, waiting: u64, bytes: u64) -> Result<(), StorageError> {
        self.0.check_room(waiting + bytes)
    }

    fn store(&self, entry: &Entry) -> Result<(), StorageError> {
        self.0.write(&entry.to_batch())
    }

    fn persist(&self, log_start: Option<u64>) -> Result<(), StorageError> {
        self.0.sync()?;
        *self.1.lock() = log_start;
        Ok(())
    }

    fn log_start(&self) -> Option<u64> {
        *self.1.lock()
    }

    fn file_bytes(&self) -> u64 {
        self.0.disk_bytes()
    }

    fn space(&self) -> Option<DiskSpace> {
        None
    }
}

/// Small, so that a few writes fill a segment and a table.
const SMALL: u64 = 2_000;

fn open(engine: &Shared, dir: &Path) -> Result<Logged<Shared>, StorageError> {
    Logged::open_with(Box::new(engine.clone()), dir.join("log"), SMALL..=4 * SMALL)
}

fn all(storage: &dyn Storage, reverse: bool) -> Vec<KeyValue> {
    let mut entries = Vec::new();
    let visit = &mut |key: &[u8], value: &[u8]| {
        entries.push((key.to_vec(), value.to_vec()));
        true
    };
    storage.scan(Bound::Unbounded, Bound::Unbounded, reverse, visit).expect("scanned");
    entries
}

/// Random numbers from one seed.
struct Draw(u64);

impl Draw {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.0 >> 33).expect("31 bits") % limit
    }
}

impl<E: Engine> Logged<E> {
    /// Writes a part of the buffer to the log, as a power cut in the middle of a sync does: some sectors are there, and
    /// others are not.
    fn tear(&self, draw: &mut Draw) {
        let log = self.log.lock();
        let Some(last) = log.live.last() else { return };
        let file = std::fs::File::options().write(true).open(last.path()).expect("opened");
        for (number, sector) in log.buffer.chunks(64).enumerate() {
            if draw.below(3) > 0 {
                file.write_all_at(sector, last.end() + 64 * number as u64).expect("written");
            }
        }
    }
}

/// Crashes at random moments. What was acknowledged is there, and of the later batches the first few, each whole.
#[test]
fn a_crash_leaves_the_first_batches_whole() {
    let mut frozen = 0;
    let mut lost = 0;
    let mut kept = 0;
    for seed in 0..8 {
        let mut draw = Draw(seed);
        let home = tempfile::tempdir().expect("a directory");
        let engine = Shared::default();
        let mut storage = open(&engine, home.path()).expect("opened");
        // The states after each batch since the last sync.
        let mut states = vec![BTreeMap::<Vec<u8>, Vec<u8>>::new()];
        for step in 0..300_u32 {
            match draw.below(20) {
                0..12 => {
                    let mut batch = Batch::new();
                    let mut state = states.last().expect("one").clone();
                    for _ in 0..=draw.below(4) {
                        let key = vec![b'k', u8::try_from(draw.below(40)).expect("small")];
                        if draw.below(4) == 0 {
                            batch.delete(key.clone());
                            state.remove(&key);
                        } else {
                            let value = step.to_be_bytes().repeat(1 + draw.below(30));
                            batch.put(key.clone(), value.clone());
                            state.insert(key, value);
                        }
                    }
                    storage.write(&batch).expect("written");
                    states.push(state);
                }
                12..16 => {
                    storage.sync().expect("synced");
                    states.drain(..states.len() - 1);
                }
                16..19 => {
                    let step = storage.flush().expect("flushed");
                    frozen += usize::from(step == FlushStep::More);
                }
                _ => {
                    if draw.below(2) == 0 {
                        storage.tear(&mut draw);
                    }
                    drop(storage);
                    engine.crash(seed + u64::from(step));
                    storage = open(&engine, home.path()).expect("opened");
                    let found: BTreeMap<_, _> = all(&storage, false).into_iter().collect();
                    let at = states.iter().rposition(|state| *state == found);
                    let at = at.unwrap_or_else(|| panic!("seed {seed}, step {step}: {found:?}\n{states:?}"));
                    lost += usize::from(at + 1 < states.len());
                    kept += usize::from(at > 0);
                    states = vec![found];
                }
            }
            let expected: Vec<KeyValue> = states.last().expect("one").clone().into_iter().collect();
            assert_eq!(all(&storage, false), expected, "seed {seed}, step {step}");
            let mut backwards = all(&storage, true);
            backwards.reverse();
            assert_eq!(backwards, expected, "seed {seed}, step {step}");
        }
    }
    assert!(frozen > 50 && lost > 20 && kept > 2, "{frozen} {lost} {kept}");
}

/// Changes one bit at each of these positions of the oldest file of the log, and opens the storage each time. It must have
/// what is `expected`, or be refused. Returns how often it was refused.
fn refused_when_flipped(
    engine: &Shared,
    home: &Path,
    expected: &[KeyValue],
    positions: impl Iterator<Item = usize>,
) -> usize {
    let path = home.join("log").join("1");
    let sound = std::fs::read(&path).expect("read");
    let is_refused = |at: &usize| {
        let mut bytes = sound.clone();
        bytes[*at] ^= 1 << (at % 8);
        std::fs::write(&path, bytes).expect("written");
        match open(engine, home) {
            Ok(storage) => assert_eq!(all(&storage, false), expected, "byte {at}"),
            Err(StorageError::Corrupt(_)) => return true,
            Err(error) => panic!("byte {at}: {error}"),
        }
        false
    };
    positions.filter(is_refused).count()
}

/// Whichever byte of the log is damaged, the next start finds all that was acknowledged, or refuses the log.
#[test]
fn damage_is_never_taken_for_the_end_of_the_log() {
    let home = tempfile::tempdir().expect("a directory");
    let engine = Shared::default();
    let storage = open(&engine, home.path()).expect("opened");
    for number in 0..6_u8 {
        let mut batch = Batch::new();
        batch.put([number], [number; 20]);
        storage.write(&batch).expect("written");
        if number % 2 == 1 {
            storage.sync().expect("synced");
        }
    }
    let expected = all(&storage, false);
    drop(storage);
    let path = home.path().join("log").join("1");
    let sound = std::fs::read(&path).expect("read");
    let refused = refused_when_flipped(&engine, home.path(), &expected, 0..900);
    assert!(refused > 300, "{refused}");
    std::fs::write(&path, &sound).expect("written");
    assert_eq!(all(&open(&engine, home.path()).expect("opened"), false), expected);

    // What is missing is noticed, too.
    let is_refused = || matches!(open(&engine, home.path()), Err(StorageError::Corrupt(_)));
    std::fs::write(&path, &sound[..600]).expect("cut short");
    assert!(is_refused());
    std::fs::write(&path, [&sound[..600], &vec![0; sound.len() - 600][..]].concat()).expect("zeros");
    assert!(is_refused());
    std::fs::remove_file(&path).expect("removed");
    assert!(is_refused());
    std::fs::remove_dir_all(home.path().join("log")).expect("removed");
    assert!(is_refused());
}

/// While the engine has no room, writes stay in the log. When it has, nothing is lost.
#[test]
fn what_the_engine_has_no_room_for_stays_in_the_log() {
    let home = tempfile::tempdir().expect("a directory");
    let engine = Shared::default();
    let mut storage = open(&engine, home.path()).expect("opened");
    engine.0.set_capacity(Some(500));
    let mut written = BTreeMap::new();
    let refused = (0..1_000_u32).find_map(|number| {
        let mut batch = Batch::new();
        batch.put(number.to_be_bytes(), [7; 50]);
        let result = storage.write(&batch);
        if result.is_ok() {
            written.insert(number.to_be_bytes().to_vec(), vec![7; 50]);
        }
        storage.sync().expect("synced");
        result.err()
    });
    assert_eq!(refused, Some(StorageError::Full), "the memory for it is limited");
    assert!(storage.check_room(1) == Err(StorageError::Full) && written.len() > 20);
    let expected: Vec<KeyValue> = written.into_iter().collect();
    assert_eq!(all(&storage, false), expected);
    drop(storage);
    storage = open(&engine, home.path()).expect("opened");
    assert_eq!(all(&storage, false), expected);
    assert_eq!(storage.close(), Err(StorageError::Full));
    engine.0.set_capacity(None);
    storage.close().expect("there is room");
    assert_eq!(all(&*engine.0, false), expected);
    drop(storage);
    assert_eq!(all(&open(&engine, home.path()).expect("opened"), false), expected);
}

/// An older release may have used the engine's files since the log was emptied. Nothing of the log may come back then.
#[test]
fn nothing_of_a_closed_log_comes_back() {
    let home = tempfile::tempdir().expect("a directory");
    let engine = Shared::default();
    let storage = open(&engine, home.path()).expect("opened");
    let put = |storage: &dyn Storage, value: u8| {
        let mut batch = Batch::new();
        batch.put(*b"k", [value]);
        storage.write(&batch).expect("written");
    };
    put(&storage, 1);
    storage.close().expect("closed");
    drop(storage);
    put(&*engine.0, 2);
    let storage = open(&engine, home.path()).expect("opened");
    assert_eq!(storage.get(b"k"), Ok(Some(vec![2])));
    put(&storage, 3);
    assert_eq!(storage.get(b"k"), Ok(Some(vec![3])));
    let files = std::fs::read_dir(home.path().join("log")).expect("listed").count();
    assert!(files <= 3, "segments are used again: {files}");
}

/// A file that has a successor was synced to its end. So damage there is noticed, although the file `synced` no longer says
/// how far it was synced.
#[test]
fn damage_at_the_end_of_an_older_file_is_noticed() {
    let home = tempfile::tempdir().expect("a directory");
    let engine = Shared::default();
    let storage = open(&engine, home.path()).expect("opened");
    for number in 0..25_u8 {
        let mut batch = Batch::new();
        batch.put([number], [number; 20]);
        storage.write(&batch).expect("written");
        storage.sync().expect("synced");
    }
    let expected = all(&storage, false);
    drop(storage);
    let path = home.path().join("log").join("1");
    assert!(home.path().join("log").join("2").exists(), "there is a second file");
    let bytes = std::fs::metadata(&path).expect("its size").len() as usize;
    let refused = refused_when_flipped(&engine, home.path(), &expected, (0..bytes).step_by(5));
    assert!(refused > 100, "{refused}");
}

/// Writes to a new log until it has two files with records, and crashes. Returns what was acknowledged.
fn two_files(engine: &Shared, home: &Path) -> Vec<KeyValue> {
    let storage = open(engine, home).expect("opened");
    for number in 0.. {
        let mut batch = Batch::new();
        batch.put([number], [number; 20]);
        storage.write(&batch).and_then(|()| storage.sync()).expect("stored");
        if storage.log.lock().live.get(1).is_some_and(|second| second.used() > 100) {
            break;
        }
    }
    all(&storage, false)
}

#[test]
fn a_file_that_is_lost_or_cut_short_is_noticed() {
    let home = tempfile::tempdir().expect("a directory");
    let engine = Shared::default();
    let expected = two_files(&engine, home.path());
    let is_whole_or_refused = || match open(&engine, home.path()) {
        Ok(storage) => all(&storage, false) == expected,
        Err(error) => matches!(error, StorageError::Corrupt(_)),
    };
    for name in ["1", "2"] {
        let path = home.path().join("log").join(name);
        let sound = std::fs::read(&path).expect("read");
        let used = sound.iter().rposition(|byte| *byte != 0).expect("records");
        // Each record has 54 bytes, so this also cuts between two of them.
        for kept in (0..512).step_by(100).chain((512..=used).step_by(18)) {
            std::fs::write(&path, &sound[..kept]).expect("cut short");
            assert!(is_whole_or_refused(), "file {name}, cut at {kept}");
            std::fs::write(&path, [&sound[..kept], &vec![0; sound.len() - kept]].concat()).expect("zeros");
            assert!(is_whole_or_refused(), "file {name}, zeros from {kept}");
        }
        std::fs::remove_file(&path).expect("removed");
        assert!(matches!(open(&engine, home.path()), Err(StorageError::Corrupt(_))), "file {name}");
        std::fs::write(&path, sound).expect("restored");
        assert_eq!(all(&open(&engine, home.path()).expect("opened"), false), expected);
    }
}

/// A copy of the folder has broken off before the file `synced`, or in it.
#[test]
fn a_log_without_its_mark_is_whole_or_refused() {
    let home = tempfile::tempdir().expect("a directory");
    let engine = Shared::default();
    let expected = two_files(&engine, home.path());
    let [last, mark] = ["2", "synced"].map(|name| home.path().join("log").join(name));
    let sound = std::fs::read(&last).expect("read");
    let used = sound.iter().rposition(|byte| *byte != 0).expect("records");
    let whole_mark = std::fs::read(&mark).expect("read");
    let is_refused = || matches!(open(&engine, home.path()), Err(StorageError::Corrupt(_)));
    for mark_bytes in [Some(&whole_mark[..30]), Some(&[][..]), Some(&[0; 40][..]), None] {
        match mark_bytes {
            Some(bytes) => std::fs::write(&mark, bytes).expect("damaged"),
            None => std::fs::remove_file(&mark).expect("removed"),
        }
        for kept in (494..=used).step_by(6) {
            std::fs::write(&last, &sound[..kept]).expect("cut short");
            assert!(is_refused(), "cut at {kept}, mark {mark_bytes:?}");
        }
        std::fs::write(&last, [&sound[..used], &vec![0; sound.len() - used]].concat()).expect("zeros");
        assert!(is_refused(), "zeros in the last record, mark {mark_bytes:?}");
        std::fs::remove_file(&last).expect("removed");
        assert!(is_refused(), "no last file, mark {mark_bytes:?}");
        std::fs::write(&last, &sound).expect("restored");
        assert_eq!(all(&open(&engine, home.path()).expect("opened"), false), expected);
        assert_eq!(std::fs::read(&mark).expect("made anew"), whole_mark);
    }
}

/// The mark of the run before names a segment that the new run has not reached.
#[test]
fn a_log_that_begins_anew_misses_no_file() {
    for is_stopped_cleanly in [true, false] {
        let home = tempfile::tempdir().expect("a directory");
        let engine = Shared::default();
        let expected = two_files(&engine, home.path());
        let storage = open(&engine, home.path()).expect("opened");
        match is_stopped_cleanly {
            true => storage.close().expect("closed"),
            // Release 0.1.0 stops like this, and leaves the mark as it is.
            false => storage.flush_all().and_then(|()| engine.persist(None)).expect("flushed"),
        }
        let mut batch = Batch::new();
        batch.put(*b"never synced", []);
        open(&engine, home.path()).and_then(|storage| storage.write(&batch)).expect("written");
        assert_eq!(all(&open(&engine, home.path()).expect("opened"), false), expected);
    }
}

/// Release 0.1.0 fills a segment to its last byte, and then does not close it.
#[test]
fn a_full_file_of_the_first_release_is_whole() {
    let home = tempfile::tempdir().expect("a directory");
    let engine = Shared::default();
    let expected = two_files(&engine, home.path());
    let path = home.path().join("log").join("1");
    let (first, _) = Segment::open(path.clone(), None).expect("opened");
    let room = first.used() - 24;
    std::fs::File::options().write(true).open(path).and_then(|file| file.set_len(512 + room)).expect("cut");
    let storage = Logged::open_with(Box::new(engine), home.path().join("log"), room..=room).expect("opened");
    assert_eq!(all(&storage, false), expected);
}

/// Keys that are overwritten again and again take no more memory. But the log must not grow without limit.
#[test]
fn overwritten_values_do_not_fill_the_disk() {
    let home = tempfile::tempdir().expect("a directory");
    let engine = Shared::default();
    let storage = open(&engine, home.path()).expect("opened");
    for number in 0..3_000_u32 {
        let mut batch = Batch::new();
        batch.put(&b"k"[..], number.to_be_bytes().repeat(1_000));
        storage.write(&batch).expect("written");
        if number.is_multiple_of(3) {
            storage.sync().expect("synced");
        }
    }
    let bytes = storage.log.lock().bytes();
    assert!(bytes < 4 << 20, "{bytes} bytes of 12 million are left in the log");
    assert_eq!(storage.get(b"k"), Ok(Some(2_999_u32.to_be_bytes().repeat(1_000))));
}

#[test]
fn a_sync_that_waits_for_a_failing_one_fails_too() {
    let dir = tempfile::tempdir().expect("a directory");
    let storage = open(&Shared::default(), dir.path()).expect("opened");
    storage.write(&Entry::with_value(b"key", b"value").to_batch()).expect("written");
    std::thread::scope(|scope| {
        let log = storage.log.lock();
        let (began, beginning) = std::sync::mpsc::channel();
        let storage = &storage;
        let waiting = scope.spawn(move || began.send(()).map(|()| storage.sync()));
        beginning.recv().expect("the thread runs");
        // This lets the thread reach the lock. If it comes later, the result is the same.
        (0..100).for_each(|_| std::thread::yield_now());
        let error = storage.fail(StorageError::Io("the sync of another thread".into()));
        drop(log);
        assert_eq!(waiting.join().expect("no panic"), Ok(Err(error)));
    });
}

/// Each sync writes another key while it waits for the disk, until the log has gone through several segments.
#[test]
fn writes_go_on_during_a_sync_and_are_durable_after_the_next_one() {
    use crate::storage::file_ops::{HOOK, Operation};

    let batch = |number: usize| Entry::with_value(&number.to_be_bytes(), &[7; 100]).to_batch();
    for syncs in 1..40 {
        let dir = tempfile::tempdir().expect("a directory");
        let engine = Shared::default();
        let storage = Arc::new(open(&engine, dir.path()).expect("opened"));
        storage.write(&batch(0)).expect("written");
        let written = Arc::new(AtomicUsize::new(1));
        let (beside, count) = (storage.clone(), written.clone());
        HOOK.set(Some(Box::new(move |operation| {
            let Operation::Sync(_) = operation else { return operation.run_without_hook() };
            let is_written = beside.try_write(&batch(count.load(Ordering::Relaxed))).expect("no failure");
            count.fetch_add(usize::from(is_written), Ordering::Relaxed);
            Ok(())
        })));
        let mut durable = 0;
        for sync in 0..syncs {
            durable = written.load(Ordering::Relaxed);
            storage.sync().expect("synced");
            assert!(
                sync > 0 || written.load(Ordering::Relaxed) > durable,
                "a write must not wait for a sync"
            );
            while storage.flush().expect("flushed") == FlushStep::More {}
            storage.write(&batch(written.load(Ordering::Relaxed) - 1)).expect("written");
        }
        HOOK.set(None);
        drop(storage);
        engine.crash(0);
        let found = all(&open(&engine, dir.path()).expect("opened again"), false);
        assert!(found.len() >= durable, "{} of {durable} after {syncs} syncs", found.len());
        assert!(found.iter().enumerate().all(|(number, (key, _))| *key == number.to_be_bytes()), "a gap");
    }
}

#[test]
fn a_write_that_would_wait_for_the_disk_is_declined_without_a_trace() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = Shared::default();
    let storage = open(&engine, dir.path()).expect("opened");
    let batch = |key: &[u8], bytes: usize| Entry::with_value(key, &vec![7; bytes]).to_batch();
    assert_eq!(storage.try_write(&batch(b"no file", 1)), Ok(false));
    storage.write(&batch(b"a", 1)).expect("written");
    assert_eq!(storage.try_write(&batch(b"no room", 10_000)), Ok(false));
    let freeze = storage.log.lock();
    assert_eq!(storage.try_write(&batch(b"locked", 1)), Ok(false));
    drop(freeze);
    assert_eq!(storage.try_write(&batch(b"b", 1)), Ok(true));
    storage.sync().expect("synced");
    let expected = [b"a", b"b"].map(|key| (key.to_vec(), vec![7]));
    assert_eq!(all(&storage, false), expected);
    drop(storage);
    assert_eq!(all(&open(&engine, dir.path()).expect("opened again"), false), expected);
}
