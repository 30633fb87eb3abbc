//! What keeps the work small when the data is large: blobs, drops, bulk writes, cold tables, and the checkpoint of the manifest.

use super::*;

#[test]
fn merges_leave_blobs_alone_and_dead_ones_give_their_space_back() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open(dir.path()).expect("opened");
    let mut model = Model::new();
    let random = &mut StdRng::seed_from_u64(1);
    for first in [0, 10, 20] {
        add(&engine, &mut model, (first..first + 10).map(|n| (n, Some(noise(random, BLOB_BYTES_MIN)))));
    }
    let blobs = ids(&engine)[..3].to_vec();
    compact(&engine, Reason::Room);
    settle(&engine);
    assert_eq!(ids(&engine)[..3], blobs);

    add(&engine, &mut model, values(0..3, 1).chain((3..6).map(|n| (n, None))));
    let dropped = Span::through(&key(10), &key(19));
    model.retain(|key, _| !dropped.contains(key));
    assert_eq!(engine.drop_spans(&[dropped]), Ok(true));
    settle(&engine);
    assert_eq!(engine.tree.snapshot().run(BLOBS).size.items, 14);
    assert_eq!(ids(&engine)[1], blobs[2]);
    drop(engine);
    assert_eq!(all(&open(dir.path()).expect("opened again")), Ok(model));
}

#[test]
fn a_fifth_of_the_blobs_is_worth_a_rewrite_if_their_keys_are_gone() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open(dir.path()).expect("opened");
    let mut model = Model::new();
    for first in [0, 10, 20] {
        add(&engine, &mut model, (first..first + 10).map(|n| (n, Some(vec![7; BLOB_BYTES_MIN]))));
    }
    add(&engine, &mut model, values(0..2, 1).chain((10..12).map(|n| (n, None))));
    assert_eq!(engine.drop_spans(&[Span::through(&key(20), &key(21))]), Ok(true));
    settle(&engine);
    let left: Vec<_> =
        engine.tree.snapshot().run(BLOBS).tables.iter().map(|table| table.size().items).collect();
    assert_eq!(left, [10, 8, 8]);
}

#[test]
fn small_tables_of_blobs_are_joined() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut engine = open(dir.path()).expect("opened");
    engine.disk.unit = 1 << 20;
    let mut model = Model::new();
    for number in 0..2 * WIDTH as u32 {
        add(&engine, &mut model, [(number, Some(vec![number as u8; BLOB_BYTES_MIN]))]);
    }
    settle(&engine);
    assert_eq!(engine.tree.snapshot().run(BLOBS).tables.len(), 2);
    assert_eq!(all(&engine), Ok(model));
}

#[test]
fn a_drop_writes_no_table_and_its_space_comes_back() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open(dir.path()).expect("opened");
    let mut model = Model::new();
    let random = &mut StdRng::seed_from_u64(1);
    add(&engine, &mut model, (0..2_000).map(|n| (n, Some(noise(random, 500)))));
    let (bytes, file) = (engine.file_bytes(), ids(&engine)[0]);
    let spans = [Span::through(&key(10), &key(999)), Span::through(&key(1_010), &key(1_989))];
    assert_eq!(engine.drop_spans(&spans), Ok(true));
    assert_eq!((ids(&engine), engine.read(&key(10))), (vec![file; 3], Ok(None)));
    settle(&engine);
    assert!(engine.file_bytes() < bytes / 20);
    model.retain(|key, _| !spans.iter().any(|span| span.contains(key)));
    assert_eq!(all(&engine), Ok(model));
}

#[test]
fn with_many_tables_a_small_change_writes_little_and_a_start_opens_none() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open(dir.path()).expect("opened");
    let mut model = Model::new();
    add_merged(&engine, &mut model, (0..3_000).map(|n| (n, Some(vec![7; 2_000]))));
    let before = ids(&engine);
    assert!(before.len() > 100, "{}", before.len());
    add(&engine, &mut model, values(1_500..1_501, 1));
    compact(&engine, Reason::Room);
    assert!(ids(&engine).iter().filter(|id| !before.contains(id)).count() <= 3);
    assert!(dir.path().join(FOLDER).join("manifest").metadata().expect("there").len() < 1_500);
    drop(engine);
    fs::write(dir.path().join(FOLDER).join(before[0].to_string()), b"").expect("emptied");
    let engine = open(dir.path()).expect("opened again");
    assert_eq!(engine.read(&key(1_500)), Ok(Some(vec![1; 50])));
}

#[test]
fn records_in_bulk_are_written_once_also_between_the_writes_of_clients() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut engine = open(dir.path()).expect("opened");
    (engine.piece_bytes, engine.disk.unit) = (8_000, 1 << 20);
    let mut model = Model::new();
    let random = &mut StdRng::seed_from_u64(1);
    add(&engine, &mut model, values([0, 70, 199].into_iter(), 1));
    for first in [0, 100, 50, 150] {
        let page: Vec<_> = (first..first + 50).map(|n| (n, Some(noise(random, 2_000)))).collect();
        add(&engine, &mut model, page.into_iter().chain([(3, None), (99, Some(vec![2]))]));
    }
    let oldest = |engine: &Lsm| engine.tree.snapshot().newest_first().next_back().expect("a run").1.size;
    let before = oldest(&engine);
    assert!(before.raw_bytes > 360_000, "most of the pages are in the oldest run: {before:?}");
    assert_eq!(all(&engine).as_ref(), Ok(&model));
    add(&engine, &mut model, (100..200).map(|n| (n, Some(noise(random, 2_000)))));
    assert_eq!(oldest(&engine), before, "overwrites wait for a merge");
}

#[test]
fn a_file_is_trimmed_although_a_bulk_write_lies_between_its_parts() {
    // Trimming replaces the file by two. A well compressed file is smaller than those two, so it must stay as it is.
    for is_compressed in [false, true] {
        let dir = tempfile::tempdir().expect("a directory");
        let mut engine = open(dir.path()).expect("opened");
        engine.piece_bytes = 8_000;
        let mut model = Model::new();
        let random = &mut StdRng::seed_from_u64(1);
        let mut value = || Some(if is_compressed { vec![1; 500] } else { noise(random, 500) });
        add(&engine, &mut model, (0..10).chain(290..300).map(|n| (n, value())));
        add(&engine, &mut model, (100..200).map(|n| (n, Some(vec![2; 500]))));
        let [split, bulk, _] = ids(&engine)[..] else { panic!("{:?}", ids(&engine)) };
        assert_eq!(trim::candidates(&engine.tree.snapshot()), [split, bulk]);
        add(&engine, &mut model, (1..10).chain(291..300).map(|n| (n, None)));
        trim::trim(split, &engine.tree, &engine.disk).expect("trimmed");
        assert_eq!((ids(&engine).contains(&split), ids(&engine)[1]), (is_compressed, bulk));
        assert_eq!(all(&engine), Ok(model));
    }
}

#[test]
fn records_in_bulk_get_a_fresh_table_if_room_is_short() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut engine = open(dir.path()).expect("opened");
    engine.piece_bytes = 1_000;
    add(&engine, &mut Model::new(), values(0..1, 1));
    let entries: Vec<_> = (100..200).map(|n| Entry::new(&Write::Put(key(n), vec![1; 50].into()))).collect();
    // /proc reports no free space, so the engine takes its disk for full. It still writes to the temporary directory.
    engine.disk = Disk::of(Path::new("/proc")).expect("opened");
    engine.flush(&entries, Some(1)).expect("flushed");
    assert_eq!(engine.tree.snapshot().newest_first().count(), 2);
}

#[test]
fn many_small_tables_of_bulk_writes_are_joined() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut engine = open(dir.path()).expect("opened");
    (engine.piece_bytes, engine.disk.unit) = (1_000, 1 << 20);
    let mut model = Model::new();
    add(&engine, &mut model, values(0..1, 1));
    add(&engine, &mut model, values(100..4_000, 1));
    assert_eq!(ids(&engine).len(), 40);
    settle(&engine);
    assert_eq!((ids(&engine).len(), all(&engine)), (1, Ok(model)));
}
