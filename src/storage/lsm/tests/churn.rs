//! Keys that die as fast as they come: their space and their deletes must go, at a cost that does not follow the cold data.

use super::super::blobs::ROUND;
use super::*;

const COLD_KEYS: u32 = 2_000;

/// About 2 MB in one run, under the keys whose numbers end with 0.
fn with_cold_data(dir: &Path, random: &mut StdRng) -> (Lsm, Model) {
    let mut engine = open(dir).expect("opened");
    engine.disk.unit = 20_000;
    let mut model = Model::new();
    add_merged(&engine, &mut model, (0..COLD_KEYS).map(|n| (10 * n, Some(noise(random, 1_000)))));
    (engine, model)
}

fn settle_at(engine: &Lsm, second: u32) {
    let now = Mono(0) + Duration::from_secs(second.into());
    let is_idle = |_| engine.compact(now, 0).expect("a step") == CompactionStep::Idle;
    assert!((0..1_000).any(is_idle), "the compaction never ends");
}

#[test]
fn short_lived_keys_level_off_and_leave_nothing_while_cold_tables_stay_as_they_are() {
    const EACH_ROUND: u32 = 40;
    const LIFE: u32 = 4;
    const ROUNDS: u32 = 45;
    let dir = memory_folder();
    let random = &mut StdRng::seed_from_u64(1);
    let (engine, mut model) = with_cold_data(dir.path(), random);
    let (cold_bytes, cold_files) = (engine.file_bytes(), ids(&engine));
    // These keys lie all over the cold ones.
    let keys_of =
        |round| (round * EACH_ROUND..(round + 1) * EACH_ROUND).map(|n| n * 997 % COLD_KEYS * 10 + 1);
    let mut peaks = [0; 3];
    for round in 0..ROUNDS + LIFE {
        let mut writes = Vec::new();
        if round < ROUNDS {
            writes.extend(keys_of(round).map(|n| (n, Some(noise(random, 1_000)))));
        }
        if round >= LIFE {
            writes.extend(keys_of(round - LIFE).map(|n| (n, None)));
        }
        add(&engine, &mut model, writes);
        let peak = &mut peaks[(3 * round / (ROUNDS + LIFE)) as usize];
        *peak = (engine.file_bytes() - cold_bytes).max(*peak);
        settle_at(&engine, 10 * round);
    }
    let live_bytes = u64::from(LIFE * EACH_ROUND) * 1_000;
    assert!(peaks[1] < live_bytes * 3 / 2 && peaks[2] * 100 < peaks[1] * 115, "{peaks:?}");
    assert!(engine.file_bytes() - cold_bytes < live_bytes / 20);
    assert!(size(&engine).deletes < 10, "only the errors of the Bloom filters keep a delete");
    assert_eq!(ids(&engine)[..cold_files.len()], cold_files);
    assert_eq!(all(&engine), Ok(model));
}

#[test]
fn a_little_garbage_among_cold_data_goes_when_writes_have_stopped() {
    let dir = memory_folder();
    let (engine, mut model) = with_cold_data(dir.path(), &mut StdRng::seed_from_u64(1));
    let before = engine.file_bytes();
    add(&engine, &mut model, (0..COLD_KEYS / 14).map(|n| (10 * n, None)));
    settle_at(&engine, 100);
    assert!(engine.file_bytes() > before, "more writes may bring more garbage");
    settle_at(&engine, 160);
    assert!(engine.file_bytes() < before / 100 * 95);
    assert_eq!(all(&engine), Ok(model));
}

/// The oldest run has key 0. A lost block may have had key 1, and nothing has ever had key 2.
#[test]
fn a_merge_of_newer_runs_keeps_only_the_deletes_that_may_hide_something() {
    for is_unreadable in [false, true] {
        let dir = memory_folder();
        let engine = open(dir.path()).expect("opened");
        let mut model = Model::new();
        add_merged(&engine, &mut model, values([0, 9].into_iter(), 1));
        let oldest = engine.tree.snapshot().tables().next().expect("a table").1.clone();
        let span = Arc::new(Span::through(&key(1), &key(1)));
        let path = dir.path().join(FOLDER).join(oldest.id().to_string());
        engine.tree.change(|edit| edit.next.lost.push(Table { span, ..oldest })).expect("changed");
        add(&engine, &mut model, values(0..3, 2));
        add(&engine, &mut model, (0..3).map(|n| (n, None)));
        drop(engine);
        if is_unreadable {
            fs::write(path, b"").expect("emptied");
        }
        let engine = open(dir.path()).expect("opened again");
        let (target, _) = engine.tree.snapshot().newest_first().nth(1).expect("three runs");
        engine.compaction.lock().begin_into(target, &engine.tree, &engine.disk).expect("begun");
        compact(&engine, Reason::Size);
        assert_eq!(engine.tree.snapshot().run(target).size.deletes, if is_unreadable { 3 } else { 2 });
    }
}

#[test]
fn deletes_with_a_few_values_among_them_are_merged_away_after_a_scan() {
    let dir = memory_folder();
    let mut engine = open(dir.path()).expect("opened");
    engine.disk.unit = 20_000;
    let mut model = Model::new();
    add_merged(&engine, &mut model, values(0..2_000, 0));
    add(&engine, &mut model, (0..2_000).filter(|n| n % 50 > 0).map(|n| (n, None)));
    assert_eq!(all(&engine).as_ref(), Ok(&model));
    while engine.compact(Mono(0), u64::MAX).expect("a step") != CompactionStep::Idle {}
    assert_eq!((size(&engine).deletes, all(&engine)), (0, Ok(model)));
}

#[test]
fn the_cache_keeps_no_blocks_of_deleted_files() {
    let dir = memory_folder();
    let engine = open(dir.path()).expect("opened");
    let mut model = Model::new();
    let random = &mut StdRng::seed_from_u64(1);
    add(&engine, &mut model, (0..500).map(|n| (n, Some(noise(random, 200)))));
    assert_eq!(all(&engine).as_ref(), Ok(&model));
    assert!(engine.tree.folder.cached_bytes() > 20_000);
    add(&engine, &mut model, (0..500).map(|n| (n, None)));
    settle(&engine);
    assert_eq!(engine.tree.folder.cached_bytes(), 0);
}

fn blobs(numbers: std::ops::Range<u32>) -> impl Iterator<Item = (u32, Option<Vec<u8>>)> {
    numbers.map(|number| (number, Some(vec![7; BLOB_BYTES_MIN])))
}

#[test]
fn a_large_table_of_live_blobs_costs_few_lookups_and_is_rewritten_when_they_go() {
    let dir = memory_folder();
    let engine = open(dir.path()).expect("opened");
    let mut model = Model::new();
    add(&engine, &mut model, blobs(0..200));
    settle_at(&engine, 0);
    assert_eq!(engine.collector.lock().lookups, 64);
    add(&engine, &mut model, (0..40).map(|n| (n, None)));
    settle_at(&engine, 1);
    assert_eq!(engine.tree.snapshot().run(BLOBS).size.items, 160);
}

#[test]
fn a_late_round_does_not_look_up_all_keys_of_a_table_that_is_nearly_worth_a_rewrite() {
    const DEBT: u64 = 100_000;
    let dir = memory_folder();
    let engine = open(dir.path()).expect("opened");
    let mut model = Model::new();
    add(&engine, &mut model, blobs(0..200));
    add(&engine, &mut model, (0..22).map(|n| (n, None)));
    settle_at(&engine, 0);
    assert_eq!(engine.collector.lock().lookups, 200);
    engine.collector.lock().lookups = DEBT;
    add(&engine, &mut model, values(500..501, 0));
    [1, 2].into_iter().for_each(|second| settle_at(&engine, second));
    assert_eq!(
        engine.collector.lock().lookups,
        DEBT - 2 * 4_000,
        "two seconds have paid, and nothing was added"
    );
    add(&engine, &mut model, (22..100).map(|n| (n, None)));
    [3, 4].into_iter().for_each(|second| settle_at(&engine, second));
    assert_eq!(engine.tree.snapshot().run(BLOBS).size.items, 100);
}

#[test]
fn a_round_through_the_blobs_ends_in_time_however_many_lookups_it_takes() {
    let dir = memory_folder();
    let engine = open(dir.path()).expect("opened");
    let mut model = Model::new();
    (0..4).for_each(|number| add(&engine, &mut model, blobs(number..number + 1)));
    add(&engine, &mut model, (2..4).map(|n| (n, None)));
    engine.collector.lock().lookups = u64::MAX / 2;
    let left_at = |second| {
        settle_at(&engine, second);
        engine.tree.snapshot().run(BLOBS).size.items
    };
    let round = ROUND.as_secs() as u32;
    assert_eq!([0, round / 2].map(left_at), [4, 4]);
    assert_eq!(engine.overdue(Mono(0) + 3 * ROUND), ROUND);
    assert_eq!((left_at(round), engine.overdue(Mono(0) + 3 * ROUND)), (2, Duration::ZERO));
}
