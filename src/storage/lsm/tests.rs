//! Tests of the engine alone, with tables so small that a few thousand writes make many runs.

mod churn;
mod companions;
mod damage;
mod faults;
mod faulty_disk;
mod gaps;
mod ingest;
mod parallel;
mod reach;
mod size;

use std::collections::BTreeMap;
use std::fs;
use std::ops::{Bound, RangeBounds};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::blobs::BLOB_BYTES_MIN;
use super::plan::{Size, WIDTH};
use super::snapshot::DELETES_IN_THE_WAY;
use super::*;
use crate::effort::effort;
use crate::storage::{KeyValue, Write};

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

/// It is in memory if possible, because the syncs of thousands of tables would take minutes.
fn memory_folder() -> tempfile::TempDir {
    let make = |parent: &Path| tempfile::tempdir_in(parent.canonicalize()?);
    make(Path::new("/dev/shm")).or_else(|_| make(&std::env::temp_dir())).expect("a directory")
}

fn size(engine: &Lsm) -> Size {
    engine.tree.snapshot().newest_first().map(|(_, run)| run.size).sum()
}

/// The ids of all files, those of the blobs and of the oldest run first.
fn ids(engine: &Lsm) -> Vec<u64> {
    engine.tree.snapshot().tables().map(|(_, table)| table.id()).collect()
}

/// How many tables, other than those of blobs, have a file that is not among the ids `before`.
fn new_tables(engine: &Lsm, before: &[u64]) -> usize {
    let snapshot = engine.tree.snapshot();
    snapshot.tables().filter(|(run, table)| *run != BLOBS && !before.contains(&table.id())).count()
}

fn settle(engine: &Lsm) {
    let is_idle =
        |second: u64| engine.compact(Mono(second * 1_000_000), 0).expect("a step") == CompactionStep::Idle;
    assert!((0..10_000).any(|second| is_idle(second) && second > 5), "the compaction never ends");
}

fn noise(random: &mut StdRng, bytes: usize) -> Vec<u8> {
    let mut noise = vec![0; bytes];
    random.fill(&mut noise[..]);
    noise
}

fn open(dir: &Path) -> Result<Lsm, StorageError> {
    let mut engine = Lsm::open(dir, 1 << 20, 16)?;
    engine.disk.unit = 2_000;
    Ok(engine)
}

/// To the engine these are records, with a hundred in each tree.
fn key(number: u32) -> Vec<u8> {
    format!("doc {number:05}").into_bytes()
}

/// Adds a fresh table. A value of `None` deletes its key.
fn add(engine: &Lsm, model: &mut Model, writes: impl IntoIterator<Item = (u32, Option<Vec<u8>>)>) {
    for (number, value) in writes.into_iter().collect::<BTreeMap<_, _>>() {
        let write = match value {
            Some(value) => {
                model.insert(key(number), value.clone());
                Write::Put(key(number), value.into())
            }
            None => {
                model.remove(&key(number));
                Write::Delete(key(number))
            }
        };
        engine.store(&Entry::new(&write)).expect("stored");
    }
    engine.persist(Some(1)).expect("durable");
}

fn values(numbers: impl Iterator<Item = u32>, byte: u8) -> impl Iterator<Item = (u32, Option<Vec<u8>>)> {
    numbers.map(move |number| (number, Some(vec![byte; 50])))
}

fn scan(
    engine: &Lsm,
    from: Bound<&[u8]>,
    to: Bound<&[u8]>,
    reverse: bool,
) -> Result<Vec<KeyValue>, StorageError> {
    scan_within(engine, (from, to), reverse, Reach::Disk)
}

fn scan_cached(engine: &Lsm, bounds: Bounds<'_>, reverse: bool) -> Result<Vec<KeyValue>, StorageError> {
    scan_within(engine, bounds, reverse, Reach::Memory)
}

fn scan_within(
    engine: &Lsm,
    bounds: Bounds<'_>,
    reverse: bool,
    reach: Reach,
) -> Result<Vec<KeyValue>, StorageError> {
    let mut found = Vec::new();
    engine.read_range(bounds, reverse, reach, &mut |key, value| {
        found.extend(value.map(|value| (key.to_vec(), value.to_vec())));
        true
    })?;
    Ok(found)
}

fn all(engine: &Lsm) -> Result<Model, StorageError> {
    scan(engine, Bound::Unbounded, Bound::Unbounded, false).map(Model::from_iter)
}

fn step(engine: &Lsm, last_reason: Reason) -> Result<CompactionStep, StorageError> {
    engine.compaction.lock().step(&engine.tree, &engine.disk, last_reason)
}

fn compact(engine: &Lsm, last_reason: Reason) {
    while step(engine, last_reason).expect("a step") != CompactionStep::Idle {}
}

fn table_files(dir: &Path) -> usize {
    let names = fs::read_dir(dir.join(FOLDER)).expect("listed").map(|entry| entry.expect("one").file_name());
    names.filter(|name| name.to_string_lossy().parse::<u64>().is_ok()).count()
}

/// Compares some gets, and a scan with random bounds, with the model.
fn compare(engine: &Lsm, model: &Model, keys: u32, random: &mut StdRng) {
    for key in (0..20).map(|_| key(random.random_range(0..keys))) {
        let expected = Ok(model.get(&key).cloned());
        let cached = engine.read_cached(&key);
        assert!(cached == expected || cached == Err(StorageError::NotCached), "{cached:?}");
        assert_eq!(engine.read(&key), expected);
    }
    let ends = [(); 2].map(|()| key(random.random_range(0..keys)));
    let [from, to] = ends.each_ref().map(|key| {
        [Bound::Unbounded, Bound::Included(&key[..]), Bound::Excluded(&key[..])][random.random_range(0..3)]
    });
    let mut expected: Vec<KeyValue> = model
        .clone()
        .into_iter()
        .filter(|(key, _)| RangeBounds::<[u8]>::contains(&(from, to), &key[..]))
        .collect();
    let reverse = random.random();
    if reverse {
        expected.reverse();
    }
    let cached = scan_cached(engine, (from, to), reverse);
    assert!(cached.as_ref() == Ok(&expected) || cached == Err(StorageError::NotCached), "{cached:?}");
    assert_eq!(scan(engine, from, to, reverse), Ok(expected));
}

/// New tables and drops come in the middle of merges, and the engine is opened anew in the middle of merges, as after a crash. The
/// format changes on the way.
#[test]
fn the_engine_is_a_sorted_map_at_each_step_of_its_merges() {
    (0..model_seeds()).for_each(|seed| follow_model(seed, 600, 1));
}

/// The number of threads changes in the middle of merges, as it does when room gets short.
#[test]
fn the_engine_is_a_sorted_map_with_several_threads_too() {
    (0..model_seeds()).for_each(|seed| follow_model(seed, effort(180, 600), 4));
}

fn model_seeds() -> u64 {
    std::env::var("QUORAL_LSM_SEEDS").map_or(effort(1, 2), |count| count.parse().expect("a number"))
}

fn follow_model(seed: u64, rounds: usize, threads: usize) {
    const KEYS: u32 = 1_500;
    println!("seed {seed}");
    let dir = tempfile::tempdir().expect("a directory");
    let mut engine = open(dir.path()).expect("opened");
    let mut model = Model::new();
    let random = &mut StdRng::seed_from_u64(seed);
    add(&engine, &mut model, values(0..KEYS, 0));
    let mut steps_with_cuts = 0;
    let mut steps_with_ranges = 0;
    for round in 0..rounds as u32 {
        engine.piece_bytes = if round % 4 == 0 { 20 } else { PIECE_BYTES };
        engine.disk.threads = if round % 5 == 0 { 1 } else { threads };
        let first = random.random_range(0..KEYS);
        let last = random.random_range(first..KEYS);
        let span = Span::through(&key(first), &key(last.min(first + 100)));
        match random.random_range(0..60) {
            0 => {
                drop(engine);
                engine = open(dir.path()).expect("opened again");
            }
            1 => {
                // Trimming begins when a merge has failed halfway.
                *engine.compaction.lock() = Compaction::default();
                for (_, table) in engine.tree.snapshot().tables().filter(|(run, _)| *run != BLOBS) {
                    trim::trim(table.id(), &engine.tree, &engine.disk).expect("trimmed");
                }
            }
            2 | 3 if engine.drop_spans(std::slice::from_ref(&span)).expect("dropped") => {
                model.retain(|key, _| !span.contains(key));
            }
            4 | 5 => *engine.in_the_way.lock() = Some(span),
            6 => engine.compact_anyway().expect("begun"),
            7 | 8 if threads > 1 => {
                // This flush is large enough for several threads, and it makes the merge fall behind the writes.
                engine.compact_anyway().expect("begun");
                add(&engine, &mut model, values((first % 3..KEYS).step_by(3), round as u8));
            }
            9 | 10 if threads == 1 => {
                // Some of these deletes hide values of older runs, and the others are dropped on their way down.
                add(&engine, &mut model, (first..=last.min(first + 100)).map(|number| (number, None)));
                let target = engine
                    .tree
                    .snapshot()
                    .newest_first()
                    .take(random.random_range(2..6))
                    .last()
                    .map(|(id, _)| id);
                let target = target.expect("a run was just added");
                engine.compaction.lock().begin_into(target, &engine.tree, &engine.disk).expect("begun");
            }
            7..25 => {
                let write = |_| {
                    let words = if random.random_bool(0.01) {
                        BLOB_BYTES_MIN / 4
                    } else {
                        random.random_range(0..40)
                    };
                    (
                        random.random_range(first..=last),
                        random.random_bool(0.7).then(|| round.to_be_bytes().repeat(words)),
                    )
                };
                add(&engine, &mut model, (0..30).map(write).collect::<Vec<_>>());
            }
            _ => {
                let before = ids(&engine);
                engine.compact(Mono(u64::from(round) << 20), 0).expect("a step");
                steps_with_ranges += usize::from(new_tables(&engine, &before) > 1);
            }
        }
        compare(&engine, &model, KEYS, random);
        steps_with_cuts +=
            usize::from(engine.tree.snapshot().tables().any(|(_, table)| table.part.is_some()));
    }
    assert!(steps_with_cuts > rounds / 6, "only {steps_with_cuts}: the test seldom stops within a merge");
    assert!(
        threads == 1 || steps_with_ranges > rounds / 60,
        "only {steps_with_ranges} steps had several ranges"
    );
    compact(&engine, Reason::Room);
    add(&engine, &mut model, [(KEYS, None)]);
    compact(&engine, Reason::Room);
    assert_eq!(all(&engine).as_ref(), Ok(&model));
    assert_eq!(size(&engine).items, model.len() as u64, "old values and deletes are gone");
    assert_eq!(table_files(dir.path()), ids(&engine).len(), "the files of old tables are gone");
}

/// Makes one run of merged tables.
fn add_merged(engine: &Lsm, model: &mut Model, writes: impl IntoIterator<Item = (u32, Option<Vec<u8>>)>) {
    add(engine, model, [(0, None)]);
    add(engine, model, writes);
    compact(engine, Reason::Room);
}

#[test]
fn deleted_keys_give_their_space_back_without_further_writes() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open(dir.path()).expect("opened");
    let mut model = Model::new();
    add_merged(&engine, &mut model, values(0..2_000, 0));
    let (bytes, files) = (engine.file_bytes(), table_files(dir.path()));
    add(&engine, &mut model, (0..2_000).filter(|number| number % 20 > 0).map(|number| (number, None)));
    assert_eq!(engine.compact(Mono(0), u64::MAX), Ok(CompactionStep::Idle), "it is switched off");
    settle(&engine);
    assert_eq!(all(&engine), Ok(model));
    assert!(engine.file_bytes() < bytes / 5, "{} of {bytes} bytes are left", engine.file_bytes());
    assert!(table_files(dir.path()) < files, "small tables become one");
}

/// The tables are large enough for an index and a filter of several parts.
#[test]
fn a_cached_read_finds_what_was_read_before_and_needs_no_file() {
    const KEYS: u32 = 20_000;
    let dir = tempfile::tempdir().expect("a directory");
    let engine = Lsm { rows: Rows::new(0), ..Lsm::open(dir.path(), 64 << 20, 16).expect("opened") };
    let mut model = Model::new();
    add_merged(&engine, &mut model, values((0..KEYS).map(|number| 2 * number), 0));
    add(&engine, &mut model, (0..KEYS).step_by(7).map(|number| (number, (number % 3 > 0).then(Vec::new))));
    drop(engine);
    let engine = Lsm { rows: Rows::new(0), ..Lsm::open(dir.path(), 64 << 20, 16).expect("opened") };
    for number in [2, 7, 2 * KEYS - 2] {
        assert_eq!(engine.read_cached(&key(number)), Err(StorageError::NotCached));
    }
    for number in 0..=2 * KEYS {
        engine.read(&key(number)).expect("read");
    }
    for id in ids(&engine) {
        fs::write(dir.path().join(FOLDER).join(id.to_string()), b"").expect("emptied");
    }
    for key in (0..=2 * KEYS).map(key) {
        assert_eq!(engine.read_cached(&key), Ok(model.get(&key).cloned()));
    }
}

#[test]
fn trimming_removes_what_newer_tables_hide_and_keeps_their_deletes() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open(dir.path()).expect("opened");
    let mut model = Model::new();
    add(&engine, &mut model, values(0..10, 0));
    add(&engine, &mut model, values(0..20, 1));
    add(&engine, &mut model, (0..15).map(|number| (number, None)));
    for id in ids(&engine) {
        trim::trim(id, &engine.tree, &engine.disk).expect("trimmed");
        assert_eq!(all(&engine).as_ref(), Ok(&model));
    }
    let items: Vec<u64> = engine.tree.snapshot().newest_first().map(|(_, run)| run.size.items).collect();
    assert_eq!((items, table_files(dir.path())), (vec![15, 5], 2));
}

#[test]
fn a_reader_keeps_the_tables_that_a_merge_has_replaced() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open(dir.path()).expect("opened");
    add(&engine, &mut Model::new(), values(0..10, 1));
    let old = engine.tree.snapshot();
    add(&engine, &mut Model::new(), [(3, None)]);
    compact(&engine, Reason::Room);
    assert_eq!(table_files(dir.path()), 2);
    assert!(old.get(&Wanted::new(&key(3))).expect("read").is_some());
    drop(old);
    assert_eq!(table_files(dir.path()), 1);
}

#[test]
fn a_table_whose_manifest_fails_leaves_no_file_and_is_written_later() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open(dir.path()).expect("opened");
    engine.persist(Some(1)).expect("the log begins");
    let obstacle = dir.path().join(FOLDER).join("manifest.next");
    fs::create_dir(&obstacle).expect("made");
    engine.store(&Entry::new(&Write::Put(key(1), "v".into()))).expect("stored");
    engine.persist(Some(2)).expect_err("the manifest can't be written");
    assert_eq!((table_files(dir.path()), engine.log_start()), (0, Some(1)));
    fs::remove_dir(obstacle).expect("removed");
    engine.persist(Some(2)).expect("durable");
    drop(engine);
    // A crash leaves a table that no manifest names.
    fs::write(dir.path().join(FOLDER).join("77"), b"half").expect("planted");
    let engine = open(dir.path()).expect("opened again");
    assert_eq!((engine.read(&key(1)), engine.log_start()), (Ok(Some(b"v".to_vec())), Some(2)));
    assert_eq!(table_files(dir.path()), 2, "the start may still be refused");
    settle(&engine);
    assert_eq!(table_files(dir.path()), 1);
}

#[test]
fn writes_wait_for_merges_when_nothing_else_makes_them() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open(dir.path()).expect("opened");
    let mut model = Model::new();
    for round in 0..8 * WIDTH as u8 {
        add(&engine, &mut model, values(0..20, round));
        assert!(engine.tree.snapshot().runs.len() <= 3 * WIDTH + 2);
    }
    assert_eq!(all(&engine), Ok(model));
}

/// Hints are such a queue. Their deletes are too few to be merged for the sake of space.
#[test]
fn deletes_that_slow_a_scan_down_are_merged_away() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut engine = open(dir.path()).expect("opened");
    engine.disk.unit = 20_000;
    let mut model = Model::new();
    add_merged(&engine, &mut model, values(0..20_000, 0));
    add(&engine, &mut model, (0..2 * DELETES_IN_THE_WAY as u32).map(|number| (number, None)));
    let deletes_after_rest = || {
        settle(&engine);
        size(&engine).deletes as usize
    };
    assert_eq!(deletes_after_rest(), 2 * DELETES_IN_THE_WAY);
    assert_eq!(all(&engine), Ok(model));
    assert!(deletes_after_rest() < DELETES_IN_THE_WAY);
}
