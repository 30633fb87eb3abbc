//! Scans behind many deletes, through the commit log, which remembers them as gaps.

use super::ingest::{flush, open_logged};
use super::*;
use crate::storage::Storage as _;
use crate::storage::commit_log::Logged;

fn write(storage: &Logged<Lsm>, numbers: impl IntoIterator<Item = u32>, value: Option<&[u8]>) {
    let mut batch = Batch::new();
    for number in numbers {
        match value {
            Some(value) => batch.put(key(number), value),
            None => batch.delete(key(number)),
        }
    }
    storage.write(&batch).expect("written");
}

/// The first key of a scan, and how many deletes the scan has crossed.
fn head(storage: &Logged<Lsm>, reverse: bool) -> (Option<Vec<u8>>, usize) {
    let before = storage.crossed_deletes.load(Ordering::Relaxed);
    let mut first = None;
    let span = Span::of_prefix(b"doc");
    let visit = &mut |key: &[u8], _: &[u8]| {
        first = Some(key.to_vec());
        false
    };
    storage.scan(span.bounds().0, span.bounds().1, reverse, visit).expect("read");
    (first, storage.crossed_deletes.load(Ordering::Relaxed) - before)
}

#[test]
fn the_head_of_a_queue_crosses_each_delete_once_wherever_it_is_stored() {
    const ROWS: u32 = 1_000;
    for reverse in [false, true] {
        let dir = memory_folder();
        let storage = open_logged(dir.path());
        let row = |place: u32| if reverse { ROWS - place } else { place };
        write(&storage, (0..ROWS).map(row), Some(b"job"));
        flush(&storage);
        let mut done = 0;
        for (count, is_flushed) in [(301, true), (202, false), (1, false), (0, true), (3, true), (99, false)]
        {
            write(&storage, (done..done + count).map(row), None);
            done += count;
            if is_flushed {
                flush(&storage);
            }
            assert_eq!(head(&storage, reverse), (Some(key(row(done))), count as usize));
            assert_eq!(head(&storage, reverse), (Some(key(row(done))), 0));
        }
        write(&storage, [row(50)], Some(b"urgent"));
        assert_eq!(head(&storage, reverse), (Some(key(row(50))), 0));
        write(&storage, [row(50)], None);
        assert_eq!(head(&storage, reverse), (Some(key(row(done))), 1));
        write(&storage, (done..ROWS).map(row), None);
        assert_eq!(head(&storage, reverse), (None, (ROWS - done) as usize));
        assert_eq!(head(&storage, reverse), (None, 0));
    }
}

const KEYS: u32 = 120;

/// Makes one change: it deletes many keys, or gives values to some on one of the ways that there are.
fn change(storage: &Logged<Lsm>, model: &mut Model, random: &mut StdRng) {
    let first = random.random_range(0..KEYS);
    let kind = random.random_range(0..12);
    match kind {
        0..3 => {
            let numbers = first..KEYS.min(first + random.random_range(1..30));
            numbers.clone().for_each(|number| _ = model.remove(&key(number)));
            write(storage, numbers, None);
        }
        3..10 => {
            model.insert(key(first), vec![1]);
            write(storage, [first], Some(&[1]));
            if kind == 3 {
                flush(storage);
            }
        }
        _ => {
            // Without this merge, deletes would hide most of the table.
            flush(storage);
            compact(storage.engine(), Reason::Room);
            let mut puts = Batch::new();
            (first..first + 4).for_each(|number| puts.put(key(number), [9; 200]));
            let table = storage.prepare_table(&puts);
            if let Some(hidden) = table.and_then(|table| storage.add_table(table).expect("no failure")) {
                let added = (first..first + 4).map(key).filter(|key| !hidden.contains(key));
                model.extend(added.map(|key| (key, vec![9; 200])));
            }
        }
    }
}

/// Some changes come in the middle of a scan, when it has read its deletes and has not noted their gap yet.
#[test]
fn a_gap_never_hides_a_value() {
    for seed in 0..model_seeds() {
        let dir = memory_folder();
        let storage = open_logged(dir.path());
        let random = &mut StdRng::seed_from_u64(seed);
        let mut model = Model::new();
        let mut leaps = 0;
        for round in 0..effort(300, 3_000) {
            change(&storage, &mut model, random);
            let ends = [0..KEYS / 2, KEYS / 2..KEYS].map(|numbers| key(random.random_range(numbers)));
            let [from, to] = ends.each_ref().map(|key| {
                let kinds = [Bound::Unbounded, Bound::Included(&key[..]), Bound::Excluded(&key[..])];
                kinds[random.random_range(0..3)]
            });
            let reverse = random.random();
            let mut changes = 0..2;
            let crossed = || storage.crossed_deletes.load(Ordering::Relaxed);
            let before = crossed();
            let disturb = &mut |_: &[u8], _: &[u8]| {
                if changes.next().is_some() {
                    change(&storage, &mut model, random);
                }
                true
            };
            storage.scan(from, to, reverse, disturb).expect("read");
            let between = crossed();
            let mut found = Vec::new();
            let collect = &mut |key: &[u8], value: &[u8]| {
                found.push((key.to_vec(), value.to_vec()));
                true
            };
            storage.scan(from, to, reverse, collect).expect("read");
            if reverse {
                found.reverse();
            }
            let expected =
                model.range::<[u8], _>((from, to)).map(|(key, value)| (key.clone(), value.clone()));
            assert_eq!(found, expected.collect::<Vec<_>>(), "seed {seed}, round {round}");
            leaps += usize::from(crossed() - between < between - before);
        }
        assert!(leaps > 30, "only {leaps} scans have gained by a gap");
    }
}

#[test]
fn a_put_that_comes_during_a_scan_is_not_hidden_by_its_gap() {
    for is_flushed in [false, true] {
        let dir = memory_folder();
        let storage = open_logged(dir.path());
        write(&storage, [0], Some(b"first"));
        write(&storage, 1..20, None);
        let put = &mut |_: &[u8], _: &[u8]| {
            write(&storage, [10], Some(b"late"));
            if is_flushed {
                flush(&storage);
            }
            true
        };
        storage.scan(Bound::Unbounded, Bound::Unbounded, false, put).expect("read");
        assert_eq!(head(&storage, true).0, Some(key(10)));
    }
}
