//! The companions of tables: heads and term prefixes, and that nothing depends on them.

use std::path::PathBuf;

use super::*;
use crate::storage::schema::{self, prefix_end};

fn open_with_heads(dir: &Path) -> Lsm {
    // Without a row cache each answer comes from the files.
    let mut engine = Lsm::open(dir, 0, 16).expect("opened");
    engine.disk.unit = 20_000;
    engine.allow_companions(|_, value| value.get(..4));
    engine
}

fn large(numbers: impl Iterator<Item = u32>, byte: u8) -> impl Iterator<Item = (u32, Option<Vec<u8>>)> {
    numbers.map(move |number| (number, Some([&[byte][..], &number.to_le_bytes(), &[0; 300]].concat())))
}

fn companion_files(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir.join(FOLDER)).expect("listed").map(|entry| entry.expect("one").path());
    paths.filter(|path| path.extension().is_some()).collect()
}

/// Checks what each of the keys has, and returns how many answers were heads.
fn heads(engine: &Lsm, model: &Model, keys: u32) -> usize {
    let is_head = |key: &Vec<u8>| {
        let expected = model.get(key);
        match engine.read_head(key, Reach::Disk).expect("read") {
            Some(Peeked::Head(head)) => {
                assert_eq!(Some(&head[..]), expected.map(|value| &value[..4]));
                true
            }
            found => {
                assert_eq!(found, expected.cloned().map(Peeked::Value));
                false
            }
        }
    };
    (0..keys).map(key).filter(is_head).count()
}

#[test]
fn tables_of_an_older_release_get_heads_and_newer_writes_hide_them() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut model = Model::new();
    let mut engine = open(dir.path()).expect("opened");
    engine.disk.unit = 20_000;
    add_merged(&engine, &mut model, large(0..200, 1));
    settle(&engine);
    assert_eq!(companion_files(dir.path()), [] as [PathBuf; 0]);
    drop(engine);

    let engine = open_with_heads(dir.path());
    assert_eq!(heads(&engine, &model, 210), 0);
    settle(&engine);
    assert_eq!(heads(&engine, &model, 210), 200);
    add(
        &engine,
        &mut model,
        large(0..10, 2).chain(values(10..20, 2)).chain((20..30).map(|number| (number, None))),
    );
    let dropped = Span::through(&key(30), &key(39));
    model.retain(|key, _| !dropped.contains(key));
    assert_eq!(engine.drop_spans(&[dropped]), Ok(true));
    assert_eq!(heads(&engine, &model, 210), 160);

    compact(&engine, Reason::Room);
    settle(&engine);
    assert_eq!(heads(&engine, &model, 210), 170, "small values have no head");
    let tables: Vec<_> = companion_files(dir.path()).iter().map(|path| path.with_extension("")).collect();
    assert!(tables.iter().all(|table| table.exists()), "a companion goes with its table");
}

#[test]
fn all_tables_of_a_merge_get_their_heads_in_the_next_step() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut model = Model::new();
    let engine = open_with_heads(dir.path());
    settle(&engine);
    add_merged(&engine, &mut model, large(0..220, 1));
    engine.compact(Mono(0), u64::MAX).expect("a step");
    assert_eq!(heads(&engine, &model, 220), 220);
}

#[test]
fn a_deferred_read_finds_what_a_merge_has_since_dropped_and_then_frees_its_file() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut model = Model::new();
    let engine = open_with_heads(dir.path());
    add_merged(&engine, &mut model, large(0..10, 1));
    settle(&engine);
    let before = model[&key(3)].clone();
    let deferred = engine.defer_read().expect("the data is larger than the cache");
    assert_eq!(deferred(&key(3), Reach::Disk), Ok(Some(Peeked::Head(before[..4].to_vec()))));

    add(&engine, &mut model, large(0..20, 2));
    compact(&engine, Reason::Room);
    settle(&engine);
    assert_eq!(deferred(&key(3), Reach::Disk), Ok(Some(Peeked::Value(before))));
    assert_eq!(deferred(&key(15), Reach::Disk), Ok(None));
    drop(deferred);
    assert_eq!(table_files(dir.path()), ids(&engine).len());

    drop(engine);
    let with_cache = open(dir.path()).expect("opened");
    settle(&with_cache);
    assert!(with_cache.defer_read().is_none());
}

#[test]
fn a_damaged_or_foreign_companion_gives_no_wrong_answer_and_is_made_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut model = Model::new();
    let engine = open_with_heads(dir.path());
    add_merged(&engine, &mut model, large(0..12, 1));
    settle(&engine);
    drop(engine);
    let [path] = &companion_files(dir.path())[..] else { panic!("there is one table") };
    let whole = fs::read(path).expect("read");

    let other = tempfile::tempdir().expect("a directory");
    let engine = open_with_heads(other.path());
    add_merged(&engine, &mut Model::new(), large(0..13, 2));
    settle(&engine);
    let foreign =
        fs::read(other.path().join(FOLDER).join(path.file_name().expect("a name"))).expect("the same id");

    let flipped = (0..whole.len()).step_by(effort(97, 1)).map(|at| {
        let mut bytes = whole.clone();
        bytes[at] ^= 0x81;
        bytes
    });
    for bytes in flipped.chain([foreign, whole[..whole.len() / 2].to_vec(), Vec::new()]) {
        fs::write(path, bytes).expect("written");
        let counts = [(); 2].map(|()| {
            let engine = open_with_heads(dir.path());
            settle(&engine);
            let count = heads(&engine, &model, 14);
            assert!(!engine.is_salvaging() && engine.damaged_files() == 0);
            count
        });
        assert_eq!(counts[1], 12);
    }
}

#[test]
fn a_companion_without_its_table_is_deleted_and_its_id_is_not_used_again() {
    let dir = tempfile::tempdir().expect("a directory");
    add(&open_with_heads(dir.path()), &mut Model::new(), values(0..1, 1));
    fs::write(dir.path().join(FOLDER).join("70.heads"), "left by a crash").expect("written");
    let engine = open_with_heads(dir.path());
    add(&engine, &mut Model::new(), values(0..1, 2));
    assert_eq!(companion_files(dir.path()), [] as [PathBuf; 0]);
    assert!(ids(&engine)[1] > 70);
}

/// The entry by which a term finds a row. Terms of one byte have no term prefix of their own.
fn entry(term: u32, row: u32) -> Vec<u8> {
    [&term_of(term)[..], &[0, 4], &row.to_be_bytes()].concat()
}

fn term_of(term: u32) -> Vec<u8> {
    [&[schema::INDEX_TAG][..], &7_u64.to_be_bytes(), term.to_string().as_bytes(), &[0]].concat()
}

#[test]
fn a_query_for_one_term_finds_its_entries_and_skips_the_runs_that_lack_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open_with_heads(dir.path());
    let random = &mut StdRng::seed_from_u64(1);
    let mut model = Model::new();
    for run in 0..3 {
        let keys: std::collections::BTreeSet<_> =
            (0..300).map(|_| entry(random.random_range(0..400), random.random_range(0..3))).collect();
        for key in keys {
            let write = match run > 0 && model.remove(&key).is_some() {
                true => Write::Delete(key),
                false => {
                    model.insert(key.clone(), Vec::new());
                    Write::Put(key, Vec::new().into())
                }
            };
            engine.store(&Entry::new(&write)).expect("stored");
        }
        engine.persist(Some(1)).expect("durable");
    }
    engine.compact(Mono(0), u64::MAX).expect("a step");
    let query = |engine: &Lsm, from: &[u8], to: &[u8], reverse| {
        scan(engine, Bound::Included(from), Bound::Excluded(to), reverse).map(Model::from_iter)
    };
    for term in 0..410 {
        let from = term_of(term);
        for to in [prefix_end(&from).expect("it has an end"), entry(term, 2), term_of(term + 20)] {
            let expected = model.iter().filter(|(key, _)| (&from..&to).contains(key));
            let expected = expected.map(|(key, value)| (key.clone(), value.clone())).collect();
            assert_eq!(query(&engine, &from, &to, term % 2 == 0), Ok(expected), "term {term}");
        }
    }

    // With damage in each table, only a query that reads none of them succeeds.
    for id in ids(&engine) {
        let path = dir.path().join(FOLDER).join(id.to_string());
        let mut bytes = fs::read(&path).expect("read");
        bytes[100] ^= 1;
        fs::write(path, bytes).expect("written");
    }
    let missing = term_of(2_000);
    assert_eq!(
        query(&engine, &missing, &prefix_end(&missing).expect("it has an end"), false),
        Ok(Model::new())
    );
    assert!(matches!(query(&engine, &missing, &term_of(2_001), false), Err(StorageError::Corrupt(_))));
}
