//! Flushes and merges on several threads. The model test and `faults.rs` run them too.

use std::collections::HashSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::*;

const KEYS: u32 = 2_000;

/// The number of tables in each run, the newest first.
fn tables_in_runs(engine: &Lsm) -> Vec<usize> {
    engine.tree.snapshot().newest_first().map(|(_, run)| run.tables.len()).collect()
}

/// Makes one step of a merge, and returns how many files it has written.
fn files_of_step(engine: &Lsm) -> usize {
    let before = ids(engine);
    step(engine, Reason::Size).expect("a step");
    new_tables(engine, &before)
}

/// An engine that has begun to merge two runs, of one file each and with many blocks.
fn merging(dir: &Path, model: &mut Model) -> Lsm {
    let mut engine = open(dir).expect("opened");
    engine.disk.unit = 20_000;
    for byte in [0, 1] {
        add(&engine, model, (byte..KEYS).step_by(2).map(|n| (n, Some(vec![byte as u8; 200]))));
    }
    engine.compact_anyway().expect("begun");
    engine.with_threads(4)
}

fn fall_behind(engine: &Lsm, model: &mut Model) {
    add(engine, model, (KEYS..KEYS + 20).map(|n| (n, Some(vec![2; 10_000]))));
}

#[test]
fn a_flush_is_divided_if_it_is_large() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open(dir.path()).expect("opened").with_threads(4);
    let mut model = Model::new();
    add(&engine, &mut model, values(0..20, 1));
    add(&engine, &mut model, (20..24).map(|n| (n, Some(vec![2; BLOB_BYTES_MIN]))));
    add(&engine, &mut model, values(30..70, 3));
    add(&engine, &mut model, values(100..500, 4));
    assert_eq!(tables_in_runs(&engine), [4, 2, 1, 1]);
    let snapshot = engine.tree.snapshot();
    let (_, newest) = snapshot.newest_first().next().expect("a run");
    assert!(newest.tables.iter().all(|table| table.size().items == 100));
    drop(engine);
    assert_eq!(all(&open(dir.path()).expect("opened again")), Ok(model));
}

#[test]
fn a_merge_writes_several_ranges_in_a_step_only_when_it_is_behind() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut model = Model::new();
    let mut engine = merging(dir.path(), &mut model);
    assert_eq!(files_of_step(&engine), 1);
    fall_behind(&engine, &mut model);
    assert_eq!(files_of_step(&engine), 4);
    assert_eq!(all(&engine).as_ref(), Ok(&model));
    engine.disk.threads = 1;
    assert_eq!(files_of_step(&engine), 1, "the other ranges wait, as they do when room gets short");
    engine.disk.threads = 4;
    compact(&engine, Reason::Size);
    assert_eq!((tables_in_runs(&engine).len(), all(&engine)), (2, Ok(model)));
    assert_eq!(table_files(dir.path()), ids(&engine).len());
}

#[test]
fn a_merge_for_which_writes_wait_uses_several_threads() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open(dir.path()).expect("opened").with_threads(4);
    for first in 0..3 * WIDTH as u32 {
        add(&engine, &mut Model::new(), values(40 * first..40 * first + 40, 0));
    }
    assert!(files_of_step(&engine) > 1);
}

#[test]
fn each_range_of_a_merge_costs_at_most_one_more_table() {
    let [one, four] = [1, 4].map(|threads| {
        let dir = tempfile::tempdir().expect("a directory");
        let engine = merging(dir.path(), &mut Model::new()).with_threads(threads);
        fall_behind(&engine, &mut Model::new());
        compact(&engine, Reason::Size);
        tables_in_runs(&engine)[1]
    });
    assert!(four <= one + 4, "{four} tables, and {one} with one thread");
}

#[test]
fn several_threads_leave_cold_tables_alone() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut model = Model::new();
    let engine = merging(dir.path(), &mut model);
    compact(&engine, Reason::Size);
    let before = ids(&engine);
    add(&engine, &mut model, values(0..1, 3));
    engine.compact_anyway().expect("begun");
    fall_behind(&engine, &mut model);
    compact(&engine, Reason::Size);
    let after = ids(&engine);
    assert!(before.iter().filter(|id| !after.contains(id)).count() <= 3, "{before:?} became {after:?}");
    assert_eq!(all(&engine), Ok(model));
}

#[test]
fn one_thread_writes_if_room_is_short() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut engine = open(dir.path()).expect("opened").with_threads(4);
    let free = engine.disk.room().expect("known").disk.free;
    assert_eq!([1, free].map(|bytes| engine.disk.threads_with_room(bytes)), [Ok(4), Ok(1)]);
    // /proc reports no free space, so the engine takes its disk for full. It still writes to the temporary directory.
    engine.disk = Disk::of(Path::new("/proc")).expect("opened");
    engine.disk.unit = 2_000;
    let engine = engine.with_threads(4);
    let entries: Vec<_> = (0..400).map(|n| Entry::with_value(&key(n), &[1; 50])).collect();
    engine.flush(&entries, Some(1)).expect("flushed");
    assert_eq!(tables_in_runs(&engine), [1]);
}

#[test]
fn an_error_in_one_range_fails_the_whole_step_and_leaves_no_file() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut model = Model::new();
    let engine = merging(dir.path(), &mut model);
    fall_behind(&engine, &mut model);
    let before = ids(&engine);
    let table = engine.tree.snapshot().tables().next().expect("a table").1.clone();
    let path = dir.path().join(FOLDER).join(table.id().to_string());
    let sound = fs::read(&path).expect("read");
    // The first table of the first range ends long before the middle of the file.
    let mut damaged = sound.clone();
    damaged[table.blocks().end as usize / 2..table.blocks().end as usize].fill(0);
    fs::write(&path, damaged).expect("damaged");
    assert!(matches!(step(&engine, Reason::Size), Err(StorageError::Corrupt(_))));
    assert_eq!((table_files(dir.path()), ids(&engine)), (before.len(), before));
    fs::write(&path, sound).expect("mended");
    compact(&engine, Reason::Size);
    assert_eq!((tables_in_runs(&engine).len(), all(&engine)), (2, Ok(model)));
}

#[test]
fn a_panic_of_any_thread_is_passed_on_and_leaves_no_file_for_ever() {
    for failing in 0..3 {
        let dir = tempfile::tempdir().expect("a directory");
        let engine = open(dir.path()).expect("opened");
        engine.persist(Some(1)).expect("the log begins");
        let write = |range: &u32| {
            let items = (0..2).map(|number| {
                assert!(*range != failing || number == 0, "a planted panic");
                Ok(Item::new(&key(number), Content::Deleted, 0))
            });
            Table::write(&engine.tree.folder, items, Kind::Fresh)
        };
        assert!(catch_unwind(AssertUnwindSafe(|| threads::write_each(&[0, 1, 2], write))).is_err());
        assert_eq!(table_files(dir.path()), 1, "only the unfinished file is left");
        drop(engine);
        settle(&open(dir.path()).expect("opened again"));
        assert_eq!(table_files(dir.path()), 0);
    }
}

#[test]
fn each_range_has_a_thread_of_its_own_and_the_first_has_the_caller() {
    let ids = threads::write_each(&[(); 3], |()| Ok(std::thread::current().id())).expect("no error");
    assert_eq!(ids[0], std::thread::current().id());
    assert_eq!(HashSet::<_>::from_iter(ids).len(), 3);
}
