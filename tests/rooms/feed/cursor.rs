//! Cursors are stored by clients and in backups, and anyone can forge one.

use quoral::feed::cursor::{Bookmark, Cursor, Scan};
use quoral::feed::entry::JournalId;
use quoral::types::ids::{Incarnation, NodeId};
use quoral::types::limits::{FEED_CURSOR_BYTES, NODES_MAX};
use quoral::types::time::WallMs;
use quoral::version::codec;
use quoral::version::hlc::Stamp;
use rand::RngExt;
use rand::rngs::StdRng;

use super::{SUBJECT, hex, key};
use crate::cas::{pick, seeds};

fn sample(scan: Scan) -> Cursor {
    let journal = JournalId { node: NodeId(2), incarnation: Incarnation(3) };
    let bookmarks = [(journal, Bookmark { position: Stamp(300), relies_on_scan: true })].into();
    Cursor { subject: SUBJECT, began: WallMs(17), floor: Stamp(16), scan, bookmarks, has_changes: true }
}

fn cursor(random: &mut StdRng, journals: usize) -> Cursor {
    let scans =
        [Scan::Ended(Stamp(random.random())), Scan::After(key(&"k".repeat(random.random_range(0..9))))];
    let mut cursor = Cursor {
        began: WallMs(random.random()),
        floor: Stamp(random.random()),
        ..sample(pick(random, &scans))
    };
    for _ in 0..journals {
        let journal = JournalId { node: NodeId(random.random()), incarnation: Incarnation(random.random()) };
        cursor
            .bookmarks
            .insert(journal, Bookmark { position: Stamp(random.random()), relies_on_scan: random.random() });
    }
    cursor
}

#[test]
fn a_cursor_comes_back_whole_or_is_refused() {
    for (seed, mut random) in seeds(30) {
        let cursor = cursor(&mut random, seed as usize % 5);
        let bytes = cursor.encode();
        assert_eq!(Cursor::decode(&bytes), Ok(cursor), "seed {seed}");
        for at in 0..bytes.len() {
            let mut flipped = bytes.to_vec();
            flipped[at] ^= 1 << random.random_range(0..8);
            assert!(
                Cursor::decode(&flipped).is_err() && Cursor::decode(&bytes[..at]).is_err(),
                "seed {seed}, byte {at}"
            );
        }
    }
}

#[test]
fn the_cursor_of_the_largest_cluster_fits_and_a_longer_one_is_refused() {
    for (_, mut random) in seeds(1) {
        let largest =
            Cursor { scan: Scan::After(key(&"k".repeat(4_200))), ..cursor(&mut random, NODES_MAX + 32) };
        assert_eq!(Cursor::decode(&largest.encode()).err(), None);
    }
    let error = Cursor::decode(&sample(Scan::After(key(&"k".repeat(FEED_CURSOR_BYTES)))).encode())
        .expect_err("too long");
    assert!(error.to_string().contains("cursor"), "{error}");
}

#[test]
fn forged_bytes_with_a_right_checksum_cause_no_panic() {
    let mut accepted = 0;
    for (seed, mut random) in seeds(2_000) {
        let mut bytes = codec::encode(b'F', &cursor(&mut random, 2));
        for _ in 0..pick(&mut random, &[1, 3, 100]) {
            let at = random.random_range(2..bytes.len());
            bytes[at] = random.random();
        }
        if let Ok(forged) = Cursor::decode(&codec::sealed_context(bytes)) {
            assert_eq!(Cursor::decode(&forged.encode()), Ok(forged), "seed {seed}");
            accepted += 1;
        }
    }
    assert!((100..1_900).contains(&accepted), "{accepted}");
}

#[test]
fn the_encoding_of_cursors_is_frozen() {
    let encoded = [Scan::After(key("k")), Scan::Ended(Stamp(18))].map(|scan| hex(&sample(scan).encode()));
    assert_eq!(
        encoded,
        [
            "460109080706010111100005016b010203ac020101f269aad5b94f542b",
            "460109080706010111100112010203ac02010107075876e2ac676a"
        ]
    );
}
