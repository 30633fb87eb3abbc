//! The checker must find each fault that is planted in a sound history.

use bytes::Bytes;
use quoral::proto::{HistoryChange, HistoryImage, HistoryPosition, Sibling};

use super::checker::{Drain, Effect, Logged, Write};

const KEY: Bytes = Bytes::from_static(b"key");

/// The key is absent at the stamps 0 and 3. At any other one, that is its value.
fn value(stamp: u64) -> Option<Sibling> {
    (!stamp.is_multiple_of(3)).then(|| Sibling {
        value: stamp.to_string().into(),
        stamp,
        ..Default::default()
    })
}

fn position(page: u64) -> HistoryPosition {
    HistoryPosition { page: page as u32, ..Default::default() }
}

/// Four writes, each at the time of its stamp.
fn sound() -> (Logged, Vec<Write>) {
    let image = |stamp| Some(HistoryImage { stamp, value: value(stamp) });
    let change = |stamp| HistoryChange {
        position: Some(position(stamp)),
        key: KEY,
        old: image(stamp - 1),
        new: image(stamp),
        ..Default::default()
    };
    let write = |stamp: u64| Write {
        key: KEY,
        effect: value(stamp).map_or(Effect::Deletes, |_| Effect::Stores(Some(stamp.cast_signed()))),
        stamp: Some(stamp),
        began_ms: stamp,
        acked_ms: Some(stamp),
    };
    let logged = Logged {
        changes: (1..=4).map(change).collect(),
        drains: vec![Drain { began_ms: 3, ends: vec![position(3)] }],
        rows: value(4).map(|row| (KEY, row)).into_iter().collect(),
        ..Logged::default()
    };
    (logged, (1..=4).map(write).collect())
}

fn verdict(plant: impl FnOnce(&mut Logged, &mut Vec<Write>)) -> String {
    let (mut logged, mut writes) = sound();
    plant(&mut logged, &mut writes);
    logged.check(Some(&writes)).err().unwrap_or_default()
}

#[test]
fn each_planted_fault_is_found() {
    let found = [
        (verdict(|logged, _| logged.changes.insert(1, logged.changes[0].clone())), "a change comes twice"),
        (verdict(|logged, _| drop(logged.changes.remove(0))), "an old image is not"),
        (verdict(|logged, _| drop(logged.changes.remove(2))), "an old image is not"),
        (verdict(|logged, _| drop(logged.changes.pop())), "a replay differs"),
        (verdict(|logged, _| logged.rows.clear()), "a replay differs"),
        (verdict(|logged, _| drop(logged.changes.drain(..3))), "an acknowledged write is missing"),
        (
            verdict(|_, writes| writes.push(Write { stamp: Some(5), ..writes[2].clone() })),
            "an acknowledged write",
        ),
        (verdict(|_, writes| drop(writes.remove(1))), "no write has made"),
        (verdict(|logged, _| logged.drains[0].ends = vec![position(2)]), "a drain has missed"),
    ];
    for (verdict, expected) in found {
        assert!(verdict.starts_with(expected), "{expected}: {verdict:?}");
    }
}

#[test]
fn writes_in_doubt_and_gaps_before_the_window_are_no_faults() {
    assert_eq!(verdict(|_, _| {}), "");
    let in_doubt = |writes: &mut Vec<Write>| {
        writes[1] = Write { stamp: None, acked_ms: None, effect: Effect::Stores(None), ..writes[1].clone() };
        writes.push(writes[1].clone());
    };
    assert_eq!(verdict(|_, writes| in_doubt(writes)), "");
    let switched_on_at = |since| {
        verdict(|logged, _| {
            logged.changes.remove(1);
            logged.since = since;
            logged.open_ms = since;
        })
    };
    assert_eq!(switched_on_at(2), "");
    assert_ne!(switched_on_at(1), "");
}
