//! Tables that come past the commit log.

use super::*;
use crate::storage::Storage as _;
use crate::storage::commit_log::{FlushStep, Logged};

pub(super) fn open_logged(dir: &Path) -> Logged<Lsm> {
    Logged::open_with(Box::new(open(dir).expect("opened")), dir.join("log"), 100_000..=100_000)
        .expect("opened")
}

pub(super) fn flush(storage: &Logged<Lsm>) {
    storage.freeze_now().expect("frozen");
    while storage.flush().expect("a step") == FlushStep::More {}
}

fn content(storage: &Logged<Lsm>) -> Model {
    let mut found = Model::new();
    let visit = &mut |key: &[u8], value: &[u8]| found.insert(key.to_vec(), value.to_vec()).is_none();
    storage.scan(Bound::Unbounded, Bound::Unbounded, false, visit).expect("read");
    found
}

/// Writes, flushes, merges and drops come between the writing of a table and its arrival.
#[test]
fn a_table_adds_exactly_the_keys_that_it_does_not_report_as_hidden() {
    const PAGE: u32 = 30;
    let dir = tempfile::tempdir().expect("a directory");
    let mut storage = open_logged(dir.path());
    let random = &mut StdRng::seed_from_u64(1);
    let mut model = Model::new();
    let (mut added, mut refused, mut hidden_deletes) = (0, 0, 0);
    for page in 0..effort(60, 1_000) as u32 {
        let numbers = page * PAGE..(page + 1) * PAGE;
        let mut disturb = |storage: &Logged<Lsm>, model: &mut Model| {
            for _ in 0..random.random_range(0..8) {
                let key = key(random.random_range(numbers.start..numbers.end + PAGE));
                let mut batch = Batch::new();
                match random.random_range(0..12) {
                    0 | 1 => flush(storage),
                    2 => compact(storage.engine(), Reason::Room),
                    3 if storage.drop_spans(&[Span::through(&key, &key)]).expect("dropped") => {
                        _ = model.remove(&key)
                    }
                    3..7 => {
                        model.remove(&key);
                        batch.delete(key);
                    }
                    _ => {
                        model.insert(key.clone(), b"client".to_vec());
                        batch.put(key, *b"client");
                    }
                }
                storage.write(&batch).expect("written");
            }
        };
        let mut puts = Batch::new();
        numbers.clone().for_each(|number| puts.put(key(number), [9; 20]));
        disturb(&storage, &mut model);
        let table = storage.prepare_table(&puts);
        disturb(&storage, &mut model);
        let Some(hidden) = table.and_then(|table| storage.add_table(table).expect("no failure")) else {
            refused += 1;
            continue;
        };
        added += 1;
        for key in numbers.map(key) {
            if hidden.contains(&key) {
                hidden_deletes += usize::from(!model.contains_key(&key));
            } else {
                assert_eq!(model.insert(key, vec![9; 20]), None, "a stored key is not reported");
            }
        }
        if page % 10 == 0 {
            drop(storage);
            storage = open_logged(dir.path());
        }
        assert!(content(&storage) == model, "after page {page}");
    }
    assert!(added > 20 && refused > 2 && hidden_deletes > 5, "{added} {refused} {hidden_deletes}");
    storage.engine().tree.remove_leftovers();
    let files: std::collections::BTreeSet<u64> = ids(storage.engine()).into_iter().collect();
    assert_eq!(table_files(dir.path()), files.len(), "a refused table is deleted");
}
