//! Damaged files: what reads say before and after the salvage, and how a loss ends.

use std::path::PathBuf;

use super::*;
use crate::effort::effort;
use crate::storage::span::successor;

fn path(dir: &Path, id: u64) -> PathBuf {
    dir.join(FOLDER).join(id.to_string())
}

fn flip(path: &Path, at: u64) {
    let mut bytes = fs::read(path).expect("read");
    bytes[at as usize] ^= 1;
    fs::write(path, bytes).expect("written");
}

fn check_files(engine: &Lsm) {
    let mut from = Some(Vec::new());
    while let Some(at) = from {
        from = engine.check_files(&at, 20_000).expect("checked").next;
    }
}

/// The keys that are lost. All others must be right.
fn lost_keys(engine: &Lsm, model: &Model, keys: u32) -> Vec<u32> {
    let is_lost = |number: &u32| {
        let found = engine.read(&key(*number));
        assert!(
            found == Err(StorageError::Lost) || found == Ok(model.get(&key(*number)).cloned()),
            "key {number}"
        );
        found.is_err()
    };
    (0..keys).filter(is_lost).collect()
}

/// Does what a node does, with the model as the other replicas.
fn refill(engine: &Lsm, model: &mut Model) {
    for LostRange { id, span } in engine.lost() {
        let mut keys: Vec<_> = model.keys().filter(|key| span.contains(key)).cloned().collect();
        let mut rest = span.clone();
        while let some @ [.., last] = &engine.remains(&rest).expect("read")[..] {
            keys.extend_from_slice(some);
            rest.from = successor(last);
        }
        keys.retain(|key| engine.read(key) == Err(StorageError::Lost));
        let number = |key: &[u8]| String::from_utf8_lossy(&key[4..]).parse().expect("a number");
        let writes: Vec<_> = keys.iter().map(|key| (number(key), model.get(key).cloned())).collect();
        add(engine, model, writes);
        engine.forget_lost(id, &span).expect("forgotten");
    }
}

/// Each byte of each file is changed in turn, and each file is cut short and removed.
#[test]
fn damage_is_never_a_wrong_answer_and_the_check_finds_all_that_a_read_finds() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open(dir.path()).expect("opened");
    let mut model = Model::new();
    add_merged(&engine, &mut model, values(0..3, 1));
    add(&engine, &mut model, [(0, None), (1, Some(b"new".to_vec()))]);
    drop(engine);
    let check = |what: &str| {
        let engine = match open(dir.path()) {
            Err(StorageError::Corrupt(_)) => return true,
            opened => opened.expect(what),
        };
        let gets = (0..4).map(|n| engine.read(&key(n)).map(|got| got.as_ref() == model.get(&key(n))));
        let results: Vec<_> = gets.chain([all(&engine).map(|all| all == model)]).collect();
        let is_right = |result: &_| matches!(result, Ok(true) | Err(StorageError::Corrupt(_)));
        assert!(results.iter().all(is_right), "{what}: {results:?}");
        let is_found =
            engine.tree.snapshot().tables().any(|(_, table)| table.file.check(0, 1 << 20).is_err());
        assert_eq!(is_found, results.iter().any(Result::is_err), "{what}");
        is_found
    };
    let paths =
        fs::read_dir(dir.path().join(FOLDER)).expect("listed").map(|entry| entry.expect("one").path());
    for path in paths.collect::<Vec<_>>() {
        let whole = fs::read(&path).expect("read");
        for at in (0..whole.len()).step_by(effort(7, 1)) {
            let mut bytes = whole.clone();
            bytes[at] ^= 0x80 | 1 << (at % 8);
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
fn a_lost_block_hides_older_values_through_merges_and_restarts_until_it_is_refilled() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open(dir.path()).expect("opened");
    let mut model = Model::new();
    add_merged(&engine, &mut model, values(0..2_000, 0));
    add(&engine, &mut model, (0..2_000).step_by(4).map(|n| (n, (n % 8 > 0).then(|| vec![1; 500]))));
    let file = engine.tree.snapshot().tables().last().expect("the newest").1.file.info;
    flip(&path(dir.path(), file.id), file.item_bytes / 2);
    check_files(&engine);
    let lost = lost_keys(&engine, &model, 2_000);
    assert!((10..80).contains(&lost.len()), "only the keys of one block are lost: {lost:?}");
    assert_eq!(all(&engine), Err(StorageError::Lost));
    let [LostRange { span, .. }] = &engine.lost()[..] else { panic!("one range") };
    scan(&engine, Bound::Unbounded, Bound::Excluded(&span.from), true).expect("sound");
    scan(&engine, Bound::Included(&span.to), Bound::Unbounded, false).expect("sound");

    add(&engine, &mut model, [(lost[0], None), (lost[1], Some(vec![2]))]);
    compact(&engine, Reason::Room);
    drop(engine);
    let engine = open(dir.path()).expect("opened again");
    assert_eq!(lost_keys(&engine, &model, 2_000), lost[2..]);
    refill(&engine, &mut model);
    assert_eq!(all(&engine), Ok(model));
    assert!(!path(dir.path(), file.id).exists());
}

#[test]
fn an_index_a_filter_a_footer_and_the_manifest_are_mended_without_a_loss() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut engine = open(dir.path()).expect("opened");
    engine.disk.unit = 1 << 20;
    let mut model = Model::new();
    add_merged(&engine, &mut model, values(0..5_000, 0));
    for round in 0..4 {
        let file = engine.tree.snapshot().tables().next().expect("one").1.file.info;
        let table = path(dir.path(), file.id);
        match round {
            0 => flip(&table, file.item_bytes + 50),
            1 => flip(&table, file.size.bytes - 100),
            2 => flip(&table, table.metadata().expect("there").len() - 20),
            _ => flip(&dir.path().join(FOLDER).join("manifest"), 20),
        }
        check_files(&engine);
        assert_eq!((engine.damaged_files(), engine.lost()), (1, Vec::new()), "round {round}");
        drop(engine);
        engine = open(dir.path()).expect("opened again");
        assert_eq!(lost_keys(&engine, &model, 5_000), [0; 0]);
    }
}

#[test]
fn a_damaged_blob_becomes_empty_and_its_neighbours_stay() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open(dir.path()).expect("opened");
    let mut model = Model::new();
    let random = &mut StdRng::seed_from_u64(1);
    add(&engine, &mut model, values(0..3, 0));
    add(&engine, &mut model, (0..3).map(|n| (n, Some(noise(random, 20_000)))));
    flip(&path(dir.path(), ids(&engine)[0]), 30_000);
    assert!(matches!(engine.read(&key(1)), Err(StorageError::Corrupt(_))));
    assert!(engine.is_salvaging());
    settle(&engine);
    assert!(engine.is_salvaging());
    assert_eq!((engine.take_emptied(), engine.is_salvaging()), (vec![key(1)], false));
    model.insert(key(1), Vec::new());
    assert_eq!(all(&engine), Ok(model));
}

#[test]
fn any_damage_in_the_middle_of_merges_ends_with_the_right_data() {
    const KEYS: u32 = 600;
    let dir = tempfile::tempdir().expect("a directory");
    let mut engine = open(dir.path()).expect("opened");
    engine.disk.unit = 50_000;
    let mut model = Model::new();
    let random = &mut StdRng::seed_from_u64(3);
    for round in 0..effort(40, 120) {
        let write = |_| (random.random_range(0..KEYS), random.random_bool(0.7).then(|| noise(random, 800)));
        add(&engine, &mut model, (0..80).map(write).collect::<Vec<_>>());
        let ids = ids(&engine);
        let [file, other] = [(); 2].map(|()| path(dir.path(), ids[random.random_range(0..ids.len())]));
        let bytes = fs::read(&file).expect("read");
        let at = random.random_range(0..bytes.len());
        match round % 8 {
            0 => fs::write(file, &bytes[..at]).expect("cut short"),
            1 => fs::remove_file(file).expect("removed"),
            2 => {
                drop(engine);
                fs::write(other, bytes).expect("replaced");
                engine = open(dir.path()).expect("opened again");
                engine.disk.unit = 50_000;
            }
            _ => flip(&file, at as u64),
        }
        for _ in 0..3 {
            assert!(matches!(engine.compact(Mono(0), 0), Ok(_) | Err(StorageError::Corrupt(_))));
        }
        check_files(&engine);
        lost_keys(&engine, &model, KEYS);
        if round % 5 == 4 {
            refill(&engine, &mut model);
            assert!(all(&engine).as_ref() == Ok(&model), "round {round}");
        }
    }
}

/// A folder in the place of the file stands for any error that an operator can end, such as a missing permission.
#[test]
fn an_error_that_is_no_damage_gives_nothing_up() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open(dir.path()).expect("opened");
    let mut model = Model::new();
    add(&engine, &mut model, values(0..3, 0));
    let (table, away) = (path(dir.path(), ids(&engine)[0]), dir.path().join("away"));
    fs::rename(&table, &away).and_then(|()| fs::create_dir(&table)).expect("moved");
    assert!(matches!(engine.check_files(&[], 20_000), Err(StorageError::Io(_))));
    assert_eq!(engine.salvage(), Ok(false));
    fs::remove_dir(&table).and_then(|()| fs::rename(&away, &table)).expect("moved back");
    assert_eq!(all(&engine), Ok(model));
}
