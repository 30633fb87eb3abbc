//! Pages are a stored format.

use bytes::Bytes;
use quoral::history::eras::Doubt;
use quoral::history::page::{BadPage, Page, key_of};
use quoral::types::ids::LogId;
use quoral::types::key::Key;
use quoral::types::limits::OUTBOX_ENTRY_BYTES;
use quoral::types::log_position::{PageId, Shard, VolumeNumber};
use quoral::types::time::WallMs;
use quoral::types::value_kind::ValueKind;
use quoral::version::cas::outbox::{Change, Date, Image, Origin};
use quoral::version::hlc::Stamp;
use quoral::version::payload::Payload;
use rand::RngExt;
use rand::rngs::StdRng;

use crate::cas::{pick, seeds};

fn key(name: &'static str) -> Key {
    Key::new(name, "").expect("a short key")
}

fn image(stamp: u64, value: impl Into<Bytes>) -> Image {
    Image { stamp: Stamp(stamp), payload: Payload::Value(value.into()), ..Image::ABSENT }
}

fn any_image(random: &mut StdRng) -> Image {
    let value = Payload::Value(vec![random.random::<u8>(); random.random_range(0..200)].into());
    Image {
        stamp: Stamp(pick(random, &[0, 1, u64::MAX])),
        payload: pick(random, &[Payload::Tombstone, value]),
        kind: pick(random, &[ValueKind::Bytes, ValueKind::SortedSet]),
        expires_at: pick(random, &[None, Some(WallMs(u64::MAX))]),
    }
}

fn any_page(random: &mut StdRng) -> Page {
    let keys = [key("a"), key("b"), Key::new("a", "\0").expect("a short key")];
    let mut changes = Vec::new();
    let mut last = Image::ABSENT;
    for _ in 0..random.random_range(0..8) {
        let old = if random.random() { last } else { any_image(random) };
        last = any_image(random);
        let origin = pick(random, &[Origin::Client, Origin::Expiry, Origin::Transaction]);
        let change = Change {
            date: Date::new(WallMs(random.random()), random.random()),
            origin,
            old,
            new: last.clone(),
        };
        changes.push((pick(random, &keys), change));
    }
    let untrimmed =
        (0..random.random_range(0..3)).map(|_| (pick(random, &keys), Stamp(random.random()))).collect();
    Page {
        changes,
        untrimmed,
        greatest_stamp: Stamp(random.random()),
        era: Stamp(random.random()),
        greatest_wall: WallMs(random.random()),
        doubts: (0..random.random_range(0..2))
            .map(|_| Doubt { first: Stamp(1), last: Stamp(random.random()) })
            .collect(),
        is_seal: random.random(),
    }
}

#[test]
fn a_page_is_decoded_as_it_was_and_no_other_length_is_accepted() {
    for (seed, mut random) in seeds(300) {
        let page = any_page(&mut random);
        let bytes = page.encode();
        assert_eq!(Page::decode(&bytes), Ok(page), "seed {seed}");
        let cut = random.random_range(0..bytes.len());
        assert_eq!(Page::decode(&bytes[..cut]), Err(BadPage::Damaged), "seed {seed}");
        assert_eq!(Page::decode(&[&bytes[..], &[0]].concat()), Err(BadPage::Damaged), "seed {seed}");
    }
}

#[test]
fn what_is_decoded_from_damaged_bytes_is_a_whole_page() {
    for (seed, mut random) in seeds(300) {
        let mut bytes = any_page(&mut random).encode().to_vec();
        let at = random.random_range(0..bytes.len().min(60));
        bytes[at] = pick(&mut random, &[0, 1, 2, 0x7f, 0xff]);
        if let Ok(page) = Page::decode(&bytes) {
            assert_eq!(Page::decode(&page.encode()), Ok(page), "seed {seed}");
        }
    }
    assert_eq!(Page::decode(&[3, 0, 0, 0, 0, 0]), Err(BadPage::Format(3)));
    let refers_to_nothing = [1, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 1, 0, 0];
    assert_eq!(Page::decode(&refers_to_nothing), Err(BadPage::Damaged));
}

#[test]
fn the_run_of_a_key_has_each_value_once() {
    let image = |stamp: u64| Image {
        expires_at: Some(WallMs(u64::MAX)),
        ..image(u64::MAX - 100 + stamp, vec![7; 1_000])
    };
    let change = |at| Change {
        date: Date::sure(WallMs(u64::MAX)),
        origin: Origin::Client,
        old: image(at),
        new: image(at + 1),
    };
    let page = Page { changes: (0..100).map(|at| (key("a"), change(at))).collect(), ..Page::default() };
    assert!(page.encode().len() <= 101 * (1_000 + OUTBOX_ENTRY_BYTES));
}

#[test]
fn the_key_and_the_bytes_of_a_page_never_change() {
    let id = PageId { volume: VolumeNumber(9), number: 2_050 };
    assert_eq!(Ok(key_of(LogId(17), Shard(3), id)), Key::new("17/3/2", "0000002050"));
    let put = Change {
        date: Date::sure(WallMs(20)),
        origin: Origin::Client,
        old: Image::ABSENT,
        new: image(5, "x"),
    };
    let deleted = Image { stamp: Stamp(6), ..Image::ABSENT };
    let expiry =
        Change { date: Date::sure(WallMs(21)), origin: Origin::Expiry, old: put.new.clone(), new: deleted };
    let page = Page {
        changes: vec![(key("a"), put), (key("a"), expiry)],
        untrimmed: vec![(key("b"), Stamp(4))],
        greatest_stamp: Stamp(6),
        era: Stamp(3),
        greatest_wall: WallMs(21),
        doubts: Vec::new(),
        is_seal: true,
    };
    let head: &[u8] = &[1, 1, 6, 3, 21, 1, 1, b'b', 0, 4, 2];
    let first: &[u8] = &[1, 1, b'a', 0, 20, 0, 1, 0, 1, 0, 0, 5, 0, 1, b'x', 0, 0];
    let second: &[u8] = &[0, 21, 1, 0, 6, 1, 0, 0];
    assert_eq!(page.encode(), [head, first, second].concat());
}

#[test]
fn the_bytes_of_a_page_with_a_doubt_never_change() {
    let date = Date::new(WallMs(20), true);
    let page = Page {
        changes: vec![(
            key("a"),
            Change { date, origin: Origin::Client, old: Image::ABSENT, new: image(5, "x") },
        )],
        doubts: vec![Doubt { first: Stamp(4), last: Stamp(5) }],
        ..Page::default()
    };
    let head: &[u8] = &[2, 0, 0, 0, 0, 0, 1, 1, 1, b'a', 0];
    let date: &[u8] = &[148, 128, 128, 128, 128, 128, 128, 128, 128, 1];
    let rest: &[u8] = &[0, 1, 0, 1, 0, 0, 5, 0, 1, b'x', 0, 0];
    assert_eq!(page.encode(), [head, date, rest, &[1, 4, 5]].concat());
}
