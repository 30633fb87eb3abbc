//! The cursors that users copy from terminals and logs.

use quoral::proto::HistoryPosition;
use quoral::types::time::WallMs;
use quoral::wire::history_cursor::{read, start_of, write};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

#[test]
fn a_cursor_reads_back_unless_it_is_cut_or_mistyped() {
    for seed in 0..200 {
        let mut random = StdRng::seed_from_u64(seed);
        let log = random.random_range(1..=u64::MAX);
        let shards = random.random_range(1..6);
        // The cursors of release 0.4.0 have no time.
        let created = WallMs(random.random_range(1..u64::MAX));
        let created_ms = if seed % 3 == 0 { 0 } else { created.0 };
        let mut number = || random.random::<u32>() >> random.random_range(0..32_u32);
        let position = |shard| HistoryPosition {
            log,
            shard,
            volume: number(),
            page: number(),
            place: number(),
            created_ms,
        };
        let positions = Vec::from_iter((0..shards).rev().map(position));
        let key: &[u8] = if seed % 2 == 0 { b"" } else { b"eu/1" };
        let text = write(&positions, key);
        let cursor = read(&text).expect("a cursor");
        let all = Vec::from_iter(0..shards);
        assert_eq!(cursor.positions_for("from", created, key, &all), Ok(positions.clone()), "seed {seed}");
        let elsewhere = cursor.positions_for("from", WallMs(created.0 + 1), key, &all);
        assert_eq!(elsewhere.is_ok(), created_ms == 0, "seed {seed}");
        for other in [&b""[..], b"us/1"] {
            assert_eq!(
                cursor.positions_for("from", created, other, &all).is_ok(),
                key.is_empty(),
                "seed {seed}"
            );
        }
        assert!(read(&start_of(log)).is_some_and(|start| start.log == log && start.positions.is_empty()));

        let at = random.random_range(0..text.len());
        let typo = if text.as_bytes()[at] == b'7' { 'é' } else { '7' };
        let twice = write(&[&positions[..], &positions[..1]].concat(), key);
        for bad in [text[..at].to_owned(), format!("{}{typo}{}", &text[..at], &text[at + 1..]), twice] {
            assert_eq!(read(&bad), None, "seed {seed}: {bad}");
        }
    }
    assert_eq!(read(&write(&[], b"")), None);
}

#[test]
fn the_time_in_a_cursor_has_the_form_of_a_position_which_older_releases_ignore() {
    let position =
        HistoryPosition { log: 7, shard: 0, volume: 1, page: 2, place: 3, created_ms: (4 << 32) + 5 };
    assert!(write(&[position], b"").starts_with("h1_7_0.1.2.3_999.4.5.0_"));
}
