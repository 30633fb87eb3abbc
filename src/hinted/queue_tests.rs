//! Tests of the stored hints and their limits.

use super::*;
use crate::storage::memory::MemoryStorage;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const NOW: WallMs = WallMs(1_700_000_000_000);

fn limits() -> Limits {
    let window = Duration::from_secs(60);
    Limits { window, target_bytes: 1_000, total_bytes: 1_500, disk_percent: 10 }
}

fn later(seconds: u64) -> WallMs {
    WallMs(NOW.0 + seconds * 1_000)
}

fn add(book: &mut Book, storage: &MemoryStorage, now: WallMs, target: NodeId) -> Result<NewHint, NoHint> {
    let new = book.add(now, target, b"dkey", b"record", false)?;
    storage.write(&new.batch).expect("written");
    Ok(new)
}

/// Subtracts the oldest hints of a target, which have `bytes` bytes each.
fn strike_oldest(book: &mut Book, target: NodeId, hints: u64, bytes: u64) {
    for _ in 0..hints {
        book.strike(target, book.next_after(target, 0).expect("a hint"), bytes, false);
    }
}

fn all(storage: &MemoryStorage, target: NodeId) -> Vec<Hint> {
    page(storage, target, 0, 1_000, u64::MAX).expect("readable").hints
}

#[test]
fn hints_are_stalled_while_only_broken_connections_answer() {
    let storage = MemoryStorage::default();
    let mut book = Book::load(&storage, limits()).expect("readable");
    add(&mut book, &storage, NOW, A).expect("kept");
    let answers = [(0, Answer::Lost), (4, Answer::Lost), (5, Answer::Lost), (6, Answer::Refused)];
    let is_stalled = answers.map(|(second, answer)| {
        let at = Mono(second * 1_000_000);
        book.answered(at, A, answer);
        book.accounts()[&A].is_stalled(at)
    });
    assert_eq!(is_stalled, [false, false, true, false]);
}

#[test]
fn hints_come_back_in_order_page_by_page_and_survive_a_restart() {
    let storage = MemoryStorage::default();
    let mut book = Book::load(&storage, limits()).expect("readable");
    for turn in 0..5 {
        // The wall clock first stands still, then is set back, and then runs again.
        add(&mut book, &storage, later([1, 1, 0, 2, 2][turn]), A).expect("kept");
    }
    add(&mut book, &storage, NOW, B).expect("kept");
    let hints = all(&storage, A);
    assert_eq!(hints.len(), 5);
    assert!(hints.is_sorted_by_key(|hint| hint.seq), "numbers grow");
    assert_eq!(
        (&hints[0].storage_key[..], &hints[0].record[..], hints[0].at),
        (&b"dkey"[..], &b"record"[..], later(1))
    );
    let first = page(&storage, A, 0, 2, u64::MAX).expect("readable");
    assert_eq!((&first.hints[..], first.more), (&hints[..2], true));
    let rest = page(&storage, A, first.hints[1].seq, 3, u64::MAX).expect("readable");
    assert_eq!((&rest.hints[..], rest.more), (&hints[2..], false));
    assert_eq!(
        page(&storage, A, 0, 9, 1).expect("readable").hints.len(),
        1,
        "one at least, whatever its size"
    );
    let again = Book::load(&storage, limits()).expect("readable");
    assert_eq!(again.last(), book.last());
    assert_eq!(again.accounts()[&A].bytes, book.accounts()[&A].bytes);
    assert_eq!(again.accounts()[&A].hints, 5);
    assert_eq!(again.next_after(A, 0), Some(hints[0].seq));
}

#[test]
fn the_book_knows_the_next_hint_and_subtracts_each_one_once() {
    let storage = MemoryStorage::default();
    let mut book = Book::load(&storage, limits()).expect("readable");
    let [first, second, third] = [(); 3].map(|()| add(&mut book, &storage, NOW, A).expect("kept"));
    for _ in 0..2 {
        book.strike(A, second.seq, second.bytes, false);
    }
    assert_eq!((book.accounts()[&A].hints, book.bytes()), (2, first.bytes + third.bytes));
    let next = [0, first.seq, third.seq].map(|after| book.next_after(A, after));
    assert_eq!(next, [Some(first.seq), Some(third.seq), None]);
    assert_eq!(book.next_after(B, 0), None);
}

#[test]
fn f26_past_each_limit_no_hint_is_kept_and_it_says_which() {
    let storage = MemoryStorage::default();
    let mut book = Book::load(&storage, limits()).expect("readable");
    let one = add(&mut book, &storage, NOW, A).expect("kept").bytes;
    while book.accounts()[&A].bytes + one <= limits().target_bytes {
        add(&mut book, &storage, NOW, A).expect("kept");
    }
    assert_eq!(add(&mut book, &storage, NOW, A), Err(NoHint::TargetBytes));
    let of_b = (limits().total_bytes - book.accounts()[&A].bytes) / one;
    for _ in 0..of_b {
        add(&mut book, &storage, NOW, B).expect("kept");
    }
    assert_eq!(add(&mut book, &storage, NOW, B), Err(NoHint::TotalBytes));
    strike_oldest(&mut book, A, 1, one);
    assert!(add(&mut book, &storage, NOW, A).is_ok(), "what was delivered makes room");
    strike_oldest(&mut book, B, of_b, one);
    assert!(book.add(later(60), B, b"dkey", b"record", false).is_ok());
    strike_oldest(&mut book, B, 1, one);
    assert_eq!(book.add(later(61), B, b"dkey", b"record", false), Err(NoHint::Window), "away for too long");
    book.all_delivered(B);
    assert!(book.add(later(61), B, b"dkey", b"record", false).is_ok(), "it was here");
    let mut off = Book::load(&storage, Limits { window: Duration::ZERO, ..limits() }).expect("readable");
    assert_eq!(off.add(NOW, B, b"dkey", b"record", false), Err(NoHint::Window), "switched off");
}

#[test]
fn f26_all_hints_together_keep_to_their_share_of_the_disk() {
    let storage = MemoryStorage::default();
    let mut book = Book::load(&storage, limits()).expect("readable");
    book.disk = Some(5_000);
    while book.bytes() < 500 {
        let target = if book.bytes() < 250 { A } else { B };
        match add(&mut book, &storage, NOW, target) {
            Ok(_) => assert!(book.bytes() <= 500, "a tenth"),
            Err(why) => {
                assert_eq!(why, NoHint::DiskShare);
                break;
            }
        }
    }
    assert!(book.bytes() > 400 && book.accounts().len() == 2);
    book.disk = None;
    assert!(add(&mut book, &storage, NOW, A).is_ok(), "a disk without a size has no shares");
}

/// While a node is away, each reason for a missing hint is logged once. The count of missing hints is never
/// reset.
#[test]
fn f26_what_has_no_hint_is_counted_and_told_once() {
    let storage = MemoryStorage::default();
    let mut book = Book::load(&storage, limits()).expect("readable");
    let reasons = [NoHint::TargetBytes, NoHint::TargetBytes, NoHint::TotalBytes, NoHint::TotalBytes];
    assert_eq!(reasons.map(|why| book.missed_one(NOW, A, why)), [true, false, true, false]);
    let one = add(&mut book, &storage, NOW, A).expect("kept").bytes;
    book.all_delivered(A);
    assert!(!book.missed_one(NOW, A, NoHint::TotalBytes), "a hint is left");
    book.delivered(Mono(5), A);
    assert_eq!((book.accounts()[&A].delivered, book.accounts()[&A].hints), (1, 1));
    strike_oldest(&mut book, A, 1, one);
    book.all_delivered(A);
    assert!(book.missed_one(NOW, A, NoHint::TotalBytes), "it was home since");
    assert_eq!((book.missed()[&A].hints, book.missed()[&A].why), (6, NoHint::TotalBytes));
}

/// Until the hints of a fallback are delivered, the fallback finds those for a given key, and no others.
#[test]
fn what_a_fallback_keeps_is_found_by_key() {
    let storage = MemoryStorage::default();
    let mut book = Book::load(&storage, limits()).expect("readable");
    for (target, key, record, stands_in) in [
        (A, &b"dkey"[..], b"1", true),
        (B, b"dkey", b"2", true),
        (A, b"dkey", b"3", false),
        (A, b"dkey2", b"4", true),
    ] {
        let new = book.add(NOW, target, key, record, stands_in).expect("kept");
        storage.write(&new.batch).expect("written");
    }
    let kept = |key: &[u8]| kept_for_key(&storage, key, &|_| false).expect("readable");
    assert_eq!(
        (kept(b"dkey"), kept(b"dkey2"), kept(b"dke")),
        (vec!["1".into(), "2".into()], vec!["4".into()], vec![])
    );
    for hint in all(&storage, A) {
        storage.write(&forget(A, &hint)).expect("written");
    }
    assert_eq!((kept(b"dkey"), kept(b"dkey2")), (vec![Bytes::from("2")], vec![]));
    let from = [schema::STAND_IN_TAG];
    let to = [schema::STAND_IN_TAG + 1];
    let mut left = 0;
    let scanned = storage.scan(Bound::Included(&from), Bound::Excluded(&to), false, &mut |_, _| {
        left += 1;
        true
    });
    assert_eq!((scanned, left), (Ok(()), 1));
}

#[test]
fn a_damaged_hint_is_passed_over_and_named() {
    let storage = MemoryStorage::default();
    let mut book = Book::load(&storage, limits()).expect("readable");
    let mut bad = add(&mut book, &storage, NOW, A).expect("kept").batch;
    let crate::storage::Write::Put(_, value) = &mut bad.writes[0] else { panic!("a put") };
    let mut flipped = value.to_vec();
    *flipped.last_mut().expect("not empty") ^= 1;
    *value = flipped.into();
    add(&mut book, &storage, NOW, A).expect("kept");
    storage.write(&bad).expect("written");
    let page = page(&storage, A, 0, 10, u64::MAX).expect("readable");
    assert_eq!((page.hints.len(), page.damaged.len()), (1, 1));
}

#[test]
fn hints_are_workable_only_since_their_target_is_back() {
    let mut book = Book::load(&MemoryStorage::new(), limits()).expect("readable");
    book.add(WallMs(1_000), A, b"key", b"record", false).expect("there is room");
    let last = book.add(WallMs(4_000), B, b"key", b"record", false).expect("there is room");
    let seconds = |book: &Book, back: u64| {
        let backlog = book.backlog(WallMs(9_000), |target| (target == B).then(|| Duration::from_secs(back)));
        (backlog.oldest.as_secs(), backlog.workable.as_secs())
    };
    assert_eq!([seconds(&book, 2), seconds(&book, 60)], [(8, 2), (8, 5)]);
    book.strike(B, last.seq, last.bytes, false);
    assert_eq!(seconds(&book, 60), (8, 0));
}

#[test]
fn only_copies_are_counted_after_a_restart_and_a_damaged_one_is_not_awaited_for_ever() {
    let storage = MemoryStorage::default();
    let mut book = Book::load(&storage, limits()).expect("readable");
    let [first, second, spare] = [true, true, false].map(|stands_in| {
        let new = book.add(NOW, A, b"dkey", b"record", stands_in).expect("kept");
        storage.write(&new.batch).expect("written");
        new
    });
    let held = |book: &Book| (book.only_copies_for(A), book.only_copies().deleted_below);
    assert_eq!(held(&book), (2, first.seq));
    let again = Book::load(&storage, limits()).expect("readable");
    assert_eq!(held(&again), (2, 0), "they may have been handed on before the restart");
    book.strike(A, first.seq, first.bytes, true);
    assert_eq!(held(&book), (1, second.seq));
    // Nobody can tell what kind a damaged hint was.
    book.strike(A, second.seq, second.bytes, false);
    assert_eq!((held(&book), book.next_after(A, 0)), ((0, second.seq + 1), Some(spare.seq)));
}

#[test]
fn the_keys_of_a_fallback_are_listed_in_the_order_of_their_sort_keys() {
    use crate::storage::span::{Span, successor};
    use crate::types::ids::{KeyspaceId, PartitionId};
    use crate::types::key::Key;

    let key = |partition_key: &[u8], sort: &[u8]| {
        let key = Key::new(partition_key.to_vec(), sort.to_vec()).expect("a valid key");
        schema::record_key(PartitionId(1), KeyspaceId(1), &key)
    };
    let sorts: [&[u8]; 8] = [b"", b"\0", b"\0\0", b"\0\x01", b"\0\xff", b"a", b"a\0", b"\xff"];
    let keys = sorts.map(|sort| key(b"c\0\x01", sort));
    let storage = MemoryStorage::new();
    let roomy = Limits { target_bytes: u64::MAX, total_bytes: u64::MAX, ..limits() };
    let mut book = Book::load(&storage, roomy).expect("empty");
    for key in keys.iter().chain(&keys).chain([&key(b"c", b"other")]) {
        let new = book.add_written(NOW, AGELESS, A, key, b"record", true).expect("room");
        storage.write(&new.batch).expect("written");
    }
    let listed = |mut span: Span, reverse: bool| {
        let mut found = Vec::new();
        while let Some(key) = ranges::first_key(&storage, &span, reverse).expect("read") {
            if reverse {
                span.to.clone_from(&key);
                found.insert(0, key);
            } else {
                span.from = successor(&key);
                found.push(key);
            }
        }
        found
    };
    for reverse in [false, true] {
        assert_eq!(listed(Span::of_prefix(&keys[0]), reverse), keys);
        for (from, to) in (0..keys.len()).flat_map(|to| (0..=to).map(move |from| (from, to))) {
            assert_eq!(
                listed(Span { from: keys[from].clone(), to: keys[to].clone() }, reverse),
                keys[from..to]
            );
        }
    }
    let pointer = ranges::pointer(&keys[3], A, 7).expect("the key of a record");
    assert_eq!(schema::split_stand_in_key(&pointer), Some((A, 7)));
    for hint in all(&storage, A) {
        storage.write(&forget(A, &hint)).expect("written");
    }
    assert!(listed(Span::of_prefix(&keys[0]), false).is_empty());
}
