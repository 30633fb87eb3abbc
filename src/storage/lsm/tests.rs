//! Tests of the engine alone, with tables so small that a few thousand writes fill several levels.

use std::collections::BTreeMap;
use std::fs;
use std::ops::RangeBounds;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::levels::DELETES_IN_THE_WAY;
use super::plan::LAST;
use super::*;
use crate::storage::{KeyValue, Write};

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

fn open(dir: &Path) -> Result<Lsm, StorageError> {
    let mut engine = Lsm::open(dir, 1 << 20, 16)?;
    engine.disk.table_bytes = 2_000;
    Ok(engine)
}

/// Each read of this engine looks into the tables, so it finds their damage.
fn open_without_row_cache(dir: &Path) -> Lsm {
    Lsm { rows: Rows::new(0), ..open(dir).expect("opened") }
}

fn key(number: u32) -> Vec<u8> {
    format!("key {number:05}").into_bytes()
}

/// Adds a fresh table. A value of `None` deletes its key.
fn add(engine: &Lsm, model: &mut Model, writes: impl IntoIterator<Item = (u32, Option<Vec<u8>>)>) {
    for (number, value) in writes.into_iter().collect::<BTreeMap<_, _>>() {
        let write = match value {
            Some(value) => {
                model.insert(key(number), value.clone());
                Write::Put(key(number), value)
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
    let mut found = Vec::new();
    engine.read_range(from, to, reverse, &mut |key, value| {
        found.push((key.to_vec(), value.to_vec()));
        true
    })?;
    Ok(found)
}

fn all(engine: &Lsm) -> Result<Model, StorageError> {
    scan(engine, Bound::Unbounded, Bound::Unbounded, false).map(Model::from_iter)
}

fn step(engine: &Lsm, last_reason: Reason) -> Result<CompactionStep, StorageError> {
    lock(&engine.compaction).step(&engine.tree, &engine.disk, last_reason)
}

fn compact(engine: &Lsm, last_reason: Reason) {
    while step(engine, last_reason).expect("a step") != CompactionStep::Idle {}
}

fn table_files(dir: &Path) -> usize {
    let names = fs::read_dir(dir.join(FOLDER)).expect("listed").map(|entry| entry.expect("one").file_name());
    names.filter(|name| name.to_string_lossy().parse::<u64>().is_ok()).count()
}

/// Flips a bit in the first block of a table.
fn damage(dir: &Path, table: u64) {
    let path = dir.join(FOLDER).join(table.to_string());
    let mut bytes = fs::read(&path).expect("read");
    bytes[60] ^= 1;
    fs::write(path, bytes).expect("written");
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
    assert_eq!(scan(engine, from, to, reverse), Ok(expected));
}

/// New tables come in the middle of merges, and the engine is opened anew in the middle of merges, as after a crash.
#[test]
fn the_engine_is_a_sorted_map_at_each_step_of_its_merges() {
    const KEYS: u32 = 3_000;
    let dir = tempfile::tempdir().expect("a directory");
    let mut engine = open(dir.path()).expect("opened");
    let mut model = Model::new();
    let random = &mut StdRng::seed_from_u64(17);
    add(&engine, &mut model, values(0..KEYS, 0));
    compact(&engine, Reason::Room);
    let mut steps_with_two_levels = 0;
    for round in 0..400_u32 {
        match random.random_range(0..20) {
            0 => {
                drop(engine);
                engine = open(dir.path()).expect("opened again");
            }
            6 if round % 2 == 0 => {
                // Trimming begins when a merge has failed halfway.
                *lock(&engine.compaction) = Compaction::default();
                let ids: Vec<u64> = engine.tree.levels().tables().map(|table| table.id()).collect();
                ids.into_iter().for_each(|id| trim::trim(id, &engine.tree, &engine.disk).expect("trimmed"));
            }
            1..6 => {
                let first = random.random_range(0..KEYS);
                let last = random.random_range(first..KEYS);
                let write = |_| {
                    let value = round.to_be_bytes().repeat(random.random_range(0..40));
                    (random.random_range(first..=last), random.random_bool(0.7).then_some(value))
                };
                add(&engine, &mut model, (0..30).map(write).collect::<Vec<_>>());
            }
            _ => {
                _ = step(&engine, if round % 100 < 80 { Reason::Deletes } else { Reason::Room })
                    .expect("a step")
            }
        }
        compare(&engine, &model, KEYS, random);
        steps_with_two_levels += usize::from(!engine.tree.levels().sorted[LAST - 1].is_empty());
    }
    assert!(steps_with_two_levels > 100, "only {steps_with_two_levels}: the test does not reach the levels");
    compact(&engine, Reason::Room);
    assert_eq!(all(&engine).as_ref(), Ok(&model));
    let levels = engine.tree.levels();
    assert_eq!(size_of(levels.tables()).items, model.len() as u64, "old values and deletes are gone");
    assert_eq!(table_files(dir.path()), levels.tables().count(), "the files of old tables are gone");
}

#[test]
fn deleted_keys_give_their_space_back_without_further_writes() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open(dir.path()).expect("opened");
    let mut model = Model::new();
    add(&engine, &mut model, values(0..2_000, 0));
    compact(&engine, Reason::Room);
    let (bytes, files) = (engine.file_bytes(), table_files(dir.path()));
    add(&engine, &mut model, (0..2_000).filter(|number| number % 20 > 0).map(|number| (number, None)));
    assert_eq!(engine.compact(Mono(0), u64::MAX), Ok(CompactionStep::Idle), "it is switched off");
    while engine.compact(Mono(0), 0).expect("a step") != CompactionStep::Idle {}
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
    add(&engine, &mut model, values((0..KEYS).map(|number| 2 * number), 0));
    compact(&engine, Reason::Room);
    add(&engine, &mut model, (0..KEYS).step_by(7).map(|number| (number, (number % 3 > 0).then(Vec::new))));
    drop(engine);
    let engine = Lsm { rows: Rows::new(0), ..Lsm::open(dir.path(), 64 << 20, 16).expect("opened") };
    for number in [2, 7, 2 * KEYS - 2] {
        assert_eq!(engine.read_cached(&key(number)), Err(StorageError::NotCached));
    }
    for number in 0..=2 * KEYS {
        engine.read(&key(number)).expect("read");
    }
    for table in engine.tree.levels().tables() {
        fs::write(dir.path().join(FOLDER).join(table.id().to_string()), b"").expect("emptied");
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
    for id in engine.tree.levels().tables().map(|table| table.id()).collect::<Vec<_>>() {
        trim::trim(id, &engine.tree, &engine.disk).expect("trimmed");
        assert_eq!(all(&engine).as_ref(), Ok(&model));
    }
    let items: Vec<u64> = engine.tree.levels().fresh.iter().map(|table| table.size().items).collect();
    assert_eq!((items, table_files(dir.path())), (vec![15, 5], 2));
}

#[test]
fn a_reader_keeps_the_tables_that_a_merge_has_replaced() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open(dir.path()).expect("opened");
    add(&engine, &mut Model::new(), values(0..10, 1));
    let old = engine.tree.levels();
    compact(&engine, Reason::Room);
    assert_eq!(table_files(dir.path()), 2);
    assert!(old.get(&key(3)).expect("read").is_some());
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
    engine.store(&Entry::new(&Write::Put(key(1), b"v".to_vec()))).expect("stored");
    engine.persist(Some(2)).expect_err("the manifest can't be written");
    assert_eq!((table_files(dir.path()), engine.log_start()), (0, Some(1)));
    fs::remove_dir(obstacle).expect("removed");
    engine.persist(Some(2)).expect("durable");
    drop(engine);
    // A crash leaves a table that no manifest names.
    fs::write(dir.path().join(FOLDER).join("77"), b"half").expect("planted");
    let engine = open(dir.path()).expect("opened again");
    assert_eq!((engine.read(&key(1)), engine.log_start()), (Ok(Some(b"v".to_vec())), Some(2)));
    assert_eq!(table_files(dir.path()), 1);
}

#[test]
fn writes_wait_for_merges_when_nothing_else_makes_them() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open(dir.path()).expect("opened");
    let mut model = Model::new();
    for round in 0..2 * FRESH_SLOW as u8 {
        add(&engine, &mut model, values(0..20, round));
        assert!(engine.fresh_tables() <= FRESH_SLOW);
    }
    assert_eq!(all(&engine), Ok(model));
}

/// Each byte of each file is changed in turn, and each file is cut short and removed.
#[test]
fn damage_is_an_error_and_never_a_wrong_answer() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open(dir.path()).expect("opened");
    let mut model = Model::new();
    add(&engine, &mut model, values(0..3, 1));
    compact(&engine, Reason::Room);
    add(&engine, &mut model, [(0, None), (1, Some(b"new".to_vec()))]);
    drop(engine);
    let check = |what: &str| {
        let results = match open(dir.path()) {
            Err(error) => vec![Err(error)],
            Ok(engine) => {
                let gets = (0..4).map(|n| engine.read(&key(n)).map(|got| got.as_ref() == model.get(&key(n))));
                gets.chain([all(&engine).map(|all| all == model)]).collect()
            }
        };
        let is_right = |result: &_| matches!(result, Ok(true) | Err(StorageError::Corrupt(_)));
        assert!(results.iter().all(is_right), "{what}: {results:?}");
        results.iter().any(Result::is_err)
    };
    let paths =
        fs::read_dir(dir.path().join(FOLDER)).expect("listed").map(|entry| entry.expect("one").path());
    for path in paths.collect::<Vec<_>>() {
        let whole = fs::read(&path).expect("read");
        for at in 0..whole.len() {
            let mut bytes = whole.clone();
            bytes[at] ^= 1 << (at % 8);
            fs::write(&path, bytes).expect("written");
            check(&format!("{} at {at}", path.display()));
        }
        fs::write(&path, &whole[..whole.len() / 2]).expect("written");
        assert!(check("a short file"), "{}", path.display());
        fs::remove_file(&path).expect("removed");
        assert!(check("a missing file"), "{}", path.display());
        fs::write(&path, whole).expect("written");
    }
    assert!(!check("all files are whole again"));
}

#[test]
fn a_damaged_table_stops_only_the_merges_that_need_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open_without_row_cache(dir.path());
    let mut model = Model::new();
    add(&engine, &mut model, values(0..2_000, 0));
    compact(&engine, Reason::Room);
    damage(dir.path(), engine.tree.levels().sorted[LAST][0].id());
    add(&engine, &mut model, values((1..2_000).step_by(10), 1));
    let steps = std::iter::repeat_with(|| step(&engine, Reason::Room));
    let errors = steps.take_while(|step| *step != Ok(CompactionStep::Idle)).filter(Result::is_err).count();
    let levels = engine.tree.levels();
    assert_eq!((errors, levels.fresh.len(), levels.sorted[LAST - 1].len()), (1, 0, 1));
    assert!(matches!(engine.read(&key(0)), Err(StorageError::Corrupt(_))));
    for number in [1, 1_000, 1_001] {
        assert_eq!(engine.read(&key(number)), Ok(model.get(&key(number)).cloned()));
    }
}

#[test]
fn writes_are_refused_when_damage_lets_the_fresh_tables_pile_up() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open(dir.path()).expect("opened");
    let mut model = Model::new();
    add(&engine, &mut model, values(0..1, 0));
    damage(dir.path(), engine.tree.levels().fresh[0].id());
    while engine.check(&Batch::new()).is_ok() {
        assert!(engine.fresh_tables() <= FRESH_MAX);
        add(&engine, &mut model, values(1..2, 1));
    }
    assert!(matches!(engine.check(&Batch::new()), Err(StorageError::Unreadable(_))));
    assert!(engine.fresh_tables() >= FRESH_MAX);
    assert_eq!(engine.read(&key(1)), Ok(Some(vec![1; 50])));
    // The disk can read the block again.
    damage(dir.path(), engine.tree.levels().fresh.last().expect("the oldest").id());
    while engine.compact(Mono(0), 0).expect("a step") != CompactionStep::Idle {}
    assert_eq!((engine.check(&Batch::new()), all(&engine)), (Ok(()), Ok(model)));
}

#[test]
fn fresh_tables_are_merged_above_a_damaged_level() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open_without_row_cache(dir.path());
    let mut model = Model::new();
    add(&engine, &mut model, values(0..10, 0));
    compact(&engine, Reason::Room);
    damage(dir.path(), engine.tree.levels().sorted[LAST][0].id());
    for round in 1..=2 * FRESH_SLOW as u8 {
        add(&engine, &mut model, values(1..5, round));
        assert!(engine.fresh_tables() <= FRESH_SLOW + 2);
        assert_eq!(engine.read(&key(1)), Ok(Some(vec![round; 50])));
    }
    assert!(matches!(engine.read(&key(0)), Err(StorageError::Corrupt(_))));
}

/// Hints are such a queue. Their deletes are too few to be merged for the sake of space.
#[test]
fn deletes_that_slow_a_scan_down_are_merged_away() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut engine = open(dir.path()).expect("opened");
    engine.disk.table_bytes = 20_000;
    let mut model = Model::new();
    add(&engine, &mut model, values(0..20_000, 0));
    compact(&engine, Reason::Room);
    add(&engine, &mut model, (0..2 * DELETES_IN_THE_WAY as u32).map(|number| (number, None)));
    let deletes_after_rest = || {
        while engine.compact(Mono(0), 0).expect("a step") != CompactionStep::Idle {}
        size_of(engine.tree.levels().tables()).deletes as usize
    };
    assert_eq!(deletes_after_rest(), 2 * DELETES_IN_THE_WAY);
    assert_eq!(all(&engine), Ok(model));
    assert!(deletes_after_rest() < DELETES_IN_THE_WAY);
}
