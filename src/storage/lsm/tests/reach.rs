//! Reads through the block cache and the page cache.

use rustix::fs::{Advice, fadvise};
use rustix::io::{ReadWriteFlags, preadv2};

use super::*;

/// A merged file with one item in each of its 600 blocks, so that its index has several parts, and a fresh one with many in each.
fn with_large_files(dir: &Path) -> (Lsm, Model) {
    let mut engine = open(dir).expect("opened");
    engine.disk.unit = 16 << 20;
    let mut model = Model::new();
    let large = (0..1_200).step_by(2).map(|number| (number, Some(vec![number as u8; BLOB_BYTES_MIN - 1])));
    add_merged(&engine, &mut model, large);
    add(&engine, &mut model, values((1..1_200).step_by(2), 1));
    (engine, model)
}

#[test]
fn a_scan_finds_its_first_keys_from_each_key_in_both_directions() {
    let dir = tempfile::tempdir().expect("a directory");
    let (engine, _) = with_large_files(dir.path());
    for number in 0..1_200_u32 {
        let edge = key(number);
        let before = (Bound::Unbounded, Bound::Excluded(&edge[..]));
        let after = (Bound::Included(&edge[..]), Bound::Unbounded);
        let expected = [
            (0..number).rev().take(3).map(key).collect::<Vec<_>>(),
            (number..1_200).take(3).map(key).collect(),
        ];
        for ((from, to), expected) in [before, after].into_iter().zip(expected) {
            let mut found = Vec::new();
            let visit = &mut |key: &[u8], _: Option<&[u8]>| {
                found.push(key.to_vec());
                found.len() < 3
            };
            engine.read_range((from, to), from == Bound::Unbounded, Reach::Disk, visit).expect("read");
            assert_eq!(found, expected, "at {number}");
        }
    }
}

#[test]
fn a_read_that_may_not_wait_takes_blocks_from_the_page_cache() {
    let dir = tempfile::tempdir().expect("a directory");
    let (engine, model) = with_large_files(dir.path());
    let path = dir.path().join(FOLDER).join(ids(&engine)[0].to_string());
    let file = fs::File::open(&path).expect("opened");
    if preadv2(&file, &mut [std::io::IoSliceMut::new(&mut [0])], 0, ReadWriteFlags::NOWAIT).is_err() {
        return println!("SKIPPED: this file system has no reads that don't wait");
    }
    drop(engine);
    let engine = open(dir.path()).expect("opened again");
    assert_eq!(engine.read_cached(&key(2)), Err(StorageError::NotCached), "the file is not open yet");
    engine.read(&key(2)).and(engine.read(&key(1))).expect("read");

    fs::read(&path).expect("the page cache has the file now");
    assert_eq!(engine.read_cached(&key(900)), Ok(model.get(&key(900)).cloned()));
    let span = Span::through(&key(500), &key(509));
    for reverse in [false, true] {
        assert_eq!(scan_cached(&engine, span.bounds(), reverse).map(|found| found.len()), Ok(10));
    }
    fadvise(&file, 0, None, Advice::DontNeed).expect("the pages are dropped");
    // Linux need not follow the advice, or may have read the block again meanwhile.
    let cold = engine.read_cached(&key(700));
    assert!(cold == Err(StorageError::NotCached) || cold == Ok(model.get(&key(700)).cloned()));
}

#[test]
fn a_scan_that_may_not_wait_gives_up_among_many_deletes() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open(dir.path()).expect("opened");
    add(
        &engine,
        &mut Model::new(),
        (0..2 * DELETES_IN_THE_WAY as u32).map(|n| (n, (n % 100 == 0).then(Vec::new))),
    );
    assert!(all(&engine).is_ok());
    assert_eq!(
        scan_cached(&engine, (Bound::Unbounded, Bound::Unbounded), false),
        Err(StorageError::NotCached)
    );
}
