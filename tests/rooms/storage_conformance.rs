//! Tests that all storage engines do what the trait `Storage` promises, also after a crash.
//!
//! Every case runs on `memory` and on the storage of a node, which is a commit log in front of `lsm` or `sled`.
//! The crash of a process is a real one: this binary starts itself as a child process, which writes and
//! prints what it has synced until it is killed. A power cut needs root, and is tested in
//! `storage_disk.rs`.

use std::io::{BufRead, BufReader};
use std::ops::Bound;
use std::path::Path;
use std::process::{Command, Stdio};

use quoral::effort::{ci_effort, effort};
use quoral::storage::disk::{self, EngineKind};
use quoral::storage::memory::MemoryStorage;
use quoral::storage::{Batch, KeyValue, Storage, StorageError};
use quoral::types::limits;
use quoral::types::time::Mono;

use crate::storage_disk::{ENGINES, open, open_and_flush};

/// Longer than the values that `sled` keeps in its pages, so each such value is in a file of its own.
pub const LARGE: usize = 20_000;

/// Runs a case on a new, empty storage of each engine.
fn on_each(case: impl Fn(&dyn Storage)) {
    case(&MemoryStorage::new());
    for engine in ENGINES {
        let dir = tempfile::tempdir().expect("a directory");
        case(&open(dir.path(), engine));
    }
}

fn put(storage: &dyn Storage, key: &[u8], value: &[u8]) {
    let mut batch = Batch::new();
    batch.put(key, value);
    storage.write(&batch).expect("written");
}

fn delete(storage: &dyn Storage, key: &[u8]) {
    let mut batch = Batch::new();
    batch.delete(key);
    storage.write(&batch).expect("deleted");
}

pub fn get(storage: &dyn Storage, key: &[u8]) -> Option<Vec<u8>> {
    storage.get(key).expect("read")
}

pub fn scan(storage: &dyn Storage, from: Bound<&[u8]>, to: Bound<&[u8]>, reverse: bool) -> Vec<KeyValue> {
    let mut entries = Vec::new();
    storage
        .scan(from, to, reverse, &mut |key, value| {
            entries.push((key.to_vec(), value.to_vec()));
            true
        })
        .expect("scanned");
    entries
}

fn all(storage: &dyn Storage) -> Vec<KeyValue> {
    scan(storage, Bound::Unbounded, Bound::Unbounded, false)
}

#[test]
fn puts_gets_and_deletes() {
    on_each(|storage| {
        assert_eq!(get(storage, b"a"), None);
        put(storage, b"a", b"1");
        put(storage, b"a", b"2");
        put(storage, b"b", b"");
        assert_eq!(get(storage, b"a"), Some(b"2".to_vec()));
        assert_eq!(get(storage, b"b"), Some(vec![]), "an empty value is a value");
        delete(storage, b"a");
        delete(storage, b"never there");
        assert_eq!(get(storage, b"a"), None);
        storage.sync().expect("synced");
        assert_eq!(all(storage), [(b"b".to_vec(), vec![])]);
        storage.write(&Batch::new()).expect("an empty batch does nothing");
    });
}

#[test]
fn the_last_write_of_a_key_in_a_batch_counts() {
    on_each(|storage| {
        put(storage, b"old", b"0");
        let mut batch = Batch::new();
        batch.put(*b"a", *b"1");
        batch.put(*b"b", *b"1");
        batch.put(*b"a", *b"2");
        batch.delete(*b"b");
        batch.delete(*b"old");
        batch.delete(*b"c");
        batch.put(*b"c", *b"3");
        storage.write(&batch).expect("written");
        assert_eq!(all(storage), [(b"a".to_vec(), b"2".to_vec()), (b"c".to_vec(), b"3".to_vec())]);
    });
}

#[test]
fn scans_keep_bounds_in_both_directions() {
    on_each(|storage| {
        let keys: Vec<[u8; 2]> = (0..200u8).map(|i| [i / 16, i % 16]).collect();
        for key in &keys {
            put(storage, key, key);
        }
        // Bounds that are keys, bounds between keys, and bounds in the wrong order.
        let edges: Vec<Vec<u8>> =
            vec![vec![0, 0], vec![3], vec![3, 3], vec![3, 3, 0], vec![12, 7], vec![255]];
        let mut bounds = vec![Bound::Unbounded];
        for edge in &edges {
            bounds.push(Bound::Included(&edge[..]));
            bounds.push(Bound::Excluded(&edge[..]));
        }
        for from in &bounds {
            for to in &bounds {
                let inside = |key: &[u8]| {
                    let above = match from {
                        Bound::Included(from) => key >= *from,
                        Bound::Excluded(from) => key > *from,
                        Bound::Unbounded => true,
                    };
                    let below = match to {
                        Bound::Included(to) => key <= *to,
                        Bound::Excluded(to) => key < *to,
                        Bound::Unbounded => true,
                    };
                    above && below
                };
                let mut expected: Vec<KeyValue> =
                    keys.iter().filter(|key| inside(&key[..])).map(|k| (k.to_vec(), k.to_vec())).collect();
                assert_eq!(scan(storage, *from, *to, false), expected, "{from:?} {to:?}");
                expected.reverse();
                assert_eq!(scan(storage, *from, *to, true), expected, "{from:?} {to:?} reverse");
            }
        }
    });
}

#[test]
fn scans_stop_when_told() {
    on_each(|storage| {
        for i in 0..100u8 {
            put(storage, &[i], &[i]);
        }
        for (reverse, first) in [(false, 0), (true, 99u8)] {
            let mut seen = Vec::new();
            storage
                .scan(Bound::Unbounded, Bound::Unbounded, reverse, &mut |key, _| {
                    seen.push(key[0]);
                    seen.len() < 40
                })
                .expect("scanned");
            assert_eq!((seen.len(), seen[0]), (40, first));
        }
    });
}

/// With some keys a scan backwards in `sled` never ends: if a page begins at `b`, and the one before it
/// begins at `a` followed by more than four bytes `ff`. Clients choose the keys, so this must not happen.
#[test]
fn runs_of_ff_in_keys_are_scanned_both_ways() {
    on_each(|storage| {
        for run in 0..12 {
            for order in [0..9u8, 9..60] {
                // With the first 9 and 8 keys a page ends between `a` and `b`. The others split the page
                // before `b`.
                for i in order {
                    put(storage, &[&[run, b'a'][..], &vec![0xff; usize::from(run)], &[i]].concat(), b"v");
                    if i < 8 {
                        put(storage, &[run, b'b', i], b"v");
                    }
                }
            }
        }
        let found = |reverse| -> Vec<Vec<u8>> {
            let entries = scan(storage, Bound::Unbounded, Bound::Unbounded, reverse);
            entries.into_iter().map(|(key, _)| key).collect()
        };
        let keys = found(false);
        assert_eq!(keys.len(), 12 * 68);
        assert!(keys.is_sorted());
        let mut backwards = found(true);
        backwards.reverse();
        assert_eq!(backwards, keys);
    });
}

#[test]
fn values_of_every_size_are_kept() {
    on_each(|storage| {
        let sizes =
            [1, 1_000, 16_383, 16_384, 16_385, LARGE, limits::VALUE_BYTES_MAX, limits::RECORD_BYTES_MAX];
        let pattern: Vec<u8> = (0..251).collect();
        let value = |size: usize| -> Vec<u8> {
            let mut value = pattern.repeat(size / pattern.len() + 1);
            value.truncate(size);
            value
        };
        for (i, size) in sizes.iter().enumerate() {
            put(storage, &[i as u8], &value(*size));
        }
        storage.sync().expect("synced");
        for (i, size) in sizes.iter().enumerate() {
            let got = get(storage, &[i as u8]).expect("there");
            assert!(got == value(*size), "a value of {size} bytes");
        }
        let mut scanned = Vec::new();
        storage
            .scan(Bound::Unbounded, Bound::Unbounded, true, &mut |_, value| {
                scanned.push(value.len());
                true
            })
            .expect("scanned");
        scanned.reverse();
        assert_eq!(scanned, sizes);
    });
}

/// When a large value is replaced, its disk space is freed.
#[test]
fn large_values_are_replaced_by_large_and_by_small_ones() {
    on_each(|storage| {
        put(storage, b"a", &vec![1; LARGE]);
        put(storage, b"b", &vec![2; LARGE]);
        put(storage, b"a", &vec![3; LARGE]);
        assert_eq!(get(storage, b"a"), Some(vec![3; LARGE]));
        let mut batch = Batch::new();
        batch.put(*b"a", *b"small");
        batch.put(*b"c", vec![4; LARGE]);
        batch.put(*b"c", vec![5; LARGE]);
        batch.delete(*b"b");
        storage.write(&batch).expect("written");
        storage.sync().expect("synced");
        assert_eq!(all(storage), [(b"a".to_vec(), b"small".to_vec()), (b"c".to_vec(), vec![5; LARGE])]);
        delete(storage, b"c");
        storage.sync().expect("synced");
        assert_eq!(all(storage), [(b"a".to_vec(), b"small".to_vec())]);
    });
    let dir = tempfile::tempdir().expect("a directory");
    let storage = open(dir.path(), EngineKind::Sled);
    for round in 0..10u8 {
        put(&storage, b"a", &vec![round; LARGE]);
        storage.sync().expect("synced");
    }
    storage.close().expect("closed");
    let files = std::fs::read_dir(dir.path().join("large")).expect("listed").count();
    assert_eq!(files, 1, "one file is left of ten values");
}

#[test]
fn threads_may_write_and_read_at_once() {
    on_each(|storage| {
        std::thread::scope(|scope| {
            for thread in 0..4u8 {
                scope.spawn(move || {
                    for i in 0..200u8 {
                        let size = if i % 50 == 0 { LARGE } else { 10 };
                        put(storage, &[thread, i], &vec![i; size]);
                        put(storage, b"shared", &vec![thread; if i % 20 == 0 { LARGE } else { 10 }]);
                        storage.sync().expect("synced");
                        let shared = get(storage, b"shared").expect("always there");
                        assert!(shared.iter().all(|byte| *byte == shared[0]), "torn");
                    }
                });
            }
        });
        assert_eq!(all(storage).len(), 4 * 200 + 1);
    });
}

#[test]
fn memory_keeps_what_was_synced_and_a_prefix_of_whole_batches() {
    for seed in 0..200 {
        let storage = MemoryStorage::new();
        let write = |i: u8| {
            let mut batch = Batch::new();
            batch.put([i], [i]);
            batch.put(*b"last", [i]);
            batch.delete([i.wrapping_sub(5)]);
            storage.write(&batch).expect("written");
        };
        (1..=10).for_each(write);
        storage.sync().expect("synced");
        (11..=20).for_each(write);
        let lost = storage.crash_with(seed);
        let last = 20 - lost as u8;
        assert!((10..=20).contains(&last));
        let mut expected: Vec<KeyValue> = (last - 4..=last).map(|i| (vec![i], vec![i])).collect();
        expected.push((b"last".to_vec(), vec![last]));
        assert_eq!(all(&storage), expected, "seed {seed}");
        assert_eq!(storage.crash_with(seed + 1), 0, "what survived one crash survives the next");
    }
}

#[test]
fn a_storage_keeps_its_data_and_its_engine_when_it_is_opened_again() {
    ENGINES.into_iter().for_each(open_again);
}

fn open_again(engine: EngineKind) {
    let dir = tempfile::tempdir().expect("a directory");
    let mut expected = Vec::new();
    for (round, wanted) in (0..).zip([engine, EngineKind::Lsm, EngineKind::Sled]) {
        let storage = open(dir.path(), wanted);
        assert_eq!(disk::engine_in(dir.path()), Some(engine));
        assert_eq!(all(&storage), expected);
        for i in 0..100u8 {
            put(&storage, &[i], &[round, i]);
        }
        put(&storage, b"\xffbig", &vec![round; LARGE]);
        storage.sync().expect("synced");
        expected = all(&storage);
        assert_eq!(expected.len(), 101);
    }
}

/// The longest keys, 256 in one inner page, and the longest values that stay in pages. Even then no page may
/// get so large that `sled` puts it into a separate file, which it never syncs.
#[test]
fn no_page_outgrows_the_log() {
    let dir = tempfile::tempdir().expect("a directory");
    let storage = open(dir.path(), EngineKind::Sled);
    let key = |i: u16| {
        // `sled` can't shorten a common prefix of more than 255 bytes.
        let mut key = vec![b'k'; 3_000];
        key.extend_from_slice(&i.to_be_bytes());
        key
    };
    let long_keys: u16 = ci_effort(1_500, 6_000);
    for i in 0..long_keys {
        let size = if i % 16 == 0 { 16_384 } else { 10 };
        put(&storage, &key(i.wrapping_mul(40_503)), &vec![0; size]);
        assert_eq!(std::fs::read_dir(dir.path().join("blobs")).expect("listed").count(), 0, "after {i}");
    }
    for i in 0..1_000u16 {
        put(&storage, &[b"0", &i.to_be_bytes()[..]].concat(), &vec![0; 16_384]);
    }
    for i in 0..long_keys {
        delete(&storage, &key(i.wrapping_mul(40_503)));
    }
    storage.sync().expect("synced");
    assert_eq!(all(&storage).len(), 1_000);
    assert_eq!(std::fs::read_dir(dir.path().join("blobs")).expect("listed").count(), 0);
    let long = vec![b'k'; 3_201];
    let mut batch = Batch::new();
    batch.put(long, *b"v");
    let refused = storage.write(&batch);
    assert_eq!(refused, Err(StorageError::LongKey { bytes: 3_201, limit: 3_200 }));
}

#[test]
fn one_directory_is_one_storage() {
    let dir = tempfile::tempdir().expect("a directory");
    let _storage = open(dir.path(), EngineKind::Sled);
    assert!(matches!(disk::open(dir.path(), Default::default()), Err(StorageError::Io(_))));
}

#[test]
fn a_newer_format_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    drop(open(dir.path(), EngineKind::Sled));
    {
        let config = sled::Config::new().path(dir.path()).segment_size(4 << 20).flush_every_ms(None);
        let db = config.open().expect("opened");
        db.open_tree("quoral").expect("tree").insert("format", &[b'S', 3]).expect("written");
        db.flush().expect("flushed");
    }
    let error = disk::open(dir.path(), Default::default()).err().expect("refused");
    // It must not count as damage, for which a node would set the storage aside.
    assert!(matches!(&error, StorageError::Io(what) if what.contains("format")), "{error}");
}

const CHILD_DIR: &str = "QUORAL_TEST_CHILD_DIR";
/// This environment variable makes the child compact all the time.
const CHILD_COMPACTS: &str = "QUORAL_TEST_CHILD_COMPACTS";
const CHILD_FROM: &str = "QUORAL_TEST_CHILD_FROM";
/// The number of batches that the child writes between two syncs.
const GROUP: u64 = 5;

fn number_key(prefix: &[u8], n: u64) -> Vec<u8> {
    [prefix, &n.to_be_bytes()].concat()
}

/// The value that batch `n` of the child writes to the key that all batches write to.
fn shared_value(n: u64) -> Vec<u8> {
    let size = if n.is_multiple_of(7) { LARGE } else { 50 };
    [&n.to_be_bytes()[..], &vec![n as u8; size]].concat()
}

/// The child: writes batches, counted from a given number, and prints the number of the last one after each
/// sync, until it is killed. Each batch writes a key of its own twice, and a key that all batches share. Some
/// values are large.
fn child(dir: &str, from: u64) {
    let storage = open_and_flush(Path::new(dir));
    if std::env::var(CHILD_COMPACTS).is_ok() {
        let storage = storage.clone();
        std::thread::spawn(move || {
            loop {
                storage.engine().compact_anyway().expect("begun");
                storage.engine().compact(Mono(0), 0).expect("a step");
            }
        });
    }
    for n in from.. {
        let mut batch = Batch::new();
        batch.put(number_key(b"a", n), n.to_be_bytes());
        batch.put(*b"shared", shared_value(n));
        batch.put(number_key(b"b", n), vec![n as u8; if n.is_multiple_of(11) { LARGE } else { 200 }]);
        storage.write(&batch).expect("written");
        if n.is_multiple_of(GROUP) {
            storage.sync().expect("synced");
            println!("acknowledged {n}");
        }
    }
}

/// Kills the child eight times while it writes. No acknowledged batch may be missing. Of the later batches
/// the first few may be there, each whole.
#[test]
fn nothing_acknowledged_is_lost_in_a_kill() {
    if let Ok(dir) = std::env::var(CHILD_DIR) {
        let from = std::env::var(CHILD_FROM).expect("set with the directory").parse().expect("a number");
        return child(&dir, from);
    }
    ENGINES.into_iter().for_each(kill_the_child);
}

fn kill_the_child(engine: EngineKind) {
    let dir = tempfile::tempdir().expect("a directory");
    drop(open(dir.path(), engine));
    let mut next = 1;
    for round in 0..effort(2, 8) {
        let mut command = Command::new(std::env::current_exe().expect("this test"));
        let this = "storage_conformance::nothing_acknowledged_is_lost_in_a_kill";
        command.args(["--exact", this, "--nocapture"]);
        command.env(CHILD_DIR, dir.path()).env(CHILD_FROM, next.to_string()).stdout(Stdio::piped());
        if round % 2 == 1 {
            command.env(CHILD_COMPACTS, "1");
        }
        let mut process = command.spawn().expect("started");
        let mut lines = BufReader::new(process.stdout.take().expect("piped")).lines();
        let mut acknowledged = 0;
        let goal = next + 150 + round * 70;
        while acknowledged < goal {
            let line = lines.next().expect("the child runs until it is killed").expect("read");
            if let Some(n) = line.strip_prefix("acknowledged ") {
                acknowledged = n.parse().expect("a number");
            }
        }
        process.kill().expect("killed");
        // Lines that it printed before the signal reached it count too.
        for line in lines.map_while(Result::ok) {
            if let Some(n) = line.strip_prefix("acknowledged ").and_then(|n| n.parse().ok()) {
                acknowledged = n;
            }
        }
        process.wait().expect("gone");

        let storage = open(dir.path(), engine);
        let mut last = 0;
        while get(&storage, &number_key(b"a", last + 1)).is_some() {
            last += 1;
        }
        assert!(last >= acknowledged, "round {round}: {last} there, {acknowledged} acknowledged");
        assert_eq!(all(&storage).len() as u64, 2 * last + 1, "round {round}: not a prefix of whole batches");
        for n in 1..=last {
            let b = get(&storage, &number_key(b"b", n));
            assert!(b.is_some_and(|b| b.iter().all(|byte| *byte == n as u8)), "round {round}: batch {n}");
        }
        assert_eq!(get(&storage, b"shared"), Some(shared_value(last)), "round {round}");
        storage.close().expect("closed");
        if engine == EngineKind::Sled {
            let files = std::fs::read_dir(dir.path().join("large")).expect("listed").count() as u64;
            let live = last / 11 + u64::from(last.is_multiple_of(7));
            assert_eq!(files, live, "round {round}: files of large values");
        }
        next = last + 1;
    }
}
