//! The cursors that users copy from terminals and logs.

use quoral::proto::HistoryPosition;
use quoral::wire::history_cursor::{read, write};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

#[test]
fn a_cursor_reads_back_unless_it_is_cut_or_mistyped() {
    for seed in 0..200 {
        let mut random = StdRng::seed_from_u64(seed);
        let log = random.random_range(1..=u64::MAX);
        let shards = random.random_range(1..6);
        let mut number = || random.random::<u32>() >> random.random_range(0..32_u32);
        let position =
            |shard| HistoryPosition { log, shard, volume: number(), page: number(), place: number() };
        let positions = Vec::from_iter((0..shards).rev().map(position));
        let text = write(&positions);
        assert_eq!(read(&text), Some(positions.clone()), "seed {seed}");

        let at = random.random_range(0..text.len());
        let typo = if text.as_bytes()[at] == b'7' { 'é' } else { '7' };
        let twice = write(&[&positions[..], &positions[..1]].concat());
        for bad in [text[..at].to_owned(), format!("{}{typo}{}", &text[..at], &text[at + 1..]), twice] {
            assert_eq!(read(&bad), None, "seed {seed}: {bad}");
        }
    }
    assert_eq!(read(&write(&[])), None);
}
