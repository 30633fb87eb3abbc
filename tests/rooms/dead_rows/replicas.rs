//! The scan of two replicas, with the real pages, merge and stride: what it returns and repairs, and how much work it needs.

use std::ops::Bound;
use std::sync::Arc;

use quoral::quorum::omission::{DeadBy, Omitted, Stride};
use quoral::quorum::page::RecordPage;
use quoral::quorum::read::Readable as _;
use quoral::replica::dead_spans::DeadSpans;
use quoral::replica::scan::{self, PageRequest};
use quoral::types::ids::{NodeId, Nodes};
use quoral::types::limits::{DEAD_SPAN_ROWS, SCAN_DEAD_READS};
use quoral::types::time::WallMs;
use quoral::version::codec;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{ALL, Replica, row_of, tombstone, value};

/// The live rows that a scan has found, its round trips, and the rows that both replicas have read for it.
#[derive(Debug, Default)]
struct Scanned {
    rows: Vec<u32>,
    round_trips: usize,
    reads: u64,
}

/// Two replicas with this many tombstones, and then a few values.
fn queue(dead: u32) -> [Replica; 2] {
    let replicas = [(); 2].map(|()| Replica::new(DeadSpans::default()));
    for replica in &replicas {
        (0..dead).for_each(|row| replica.set(row, Some(&tombstone(2))));
        (dead..dead + 30).for_each(|row| replica.set(row, Some(&value(1))));
    }
    replicas
}

fn scan(replicas: &[Replica; 2], limit: usize, reverse: bool) -> Scanned {
    let reads = || replicas.iter().map(|replica| replica.storage.reads()).sum::<u64>();
    let reads_before = reads();
    let mut scanned = Scanned::default();
    let mut stride = Stride::default();
    let mut request = PageRequest { reverse, ..ALL };
    while scanned.rows.len() < limit {
        scanned.round_trips += 1;
        request.items = stride.items(limit - scanned.rows.len()) + 1;
        let pages = replicas.each_ref().map(|replica| {
            let omit = stride.omission(DeadBy::time(WallMs(1))).map(|omission| (omission, &replica.spans));
            let (page, omitted) = scan::page_omitting(&replica.storage, &request, omit).expect("readable");
            let entries = page.entries.into_iter();
            let entries =
                entries.map(|(suffix, bytes)| (suffix, codec::decode_record(&bytes).expect("sound")));
            RecordPage {
                entries: Arc::new(entries.collect()),
                more: page.more,
                reverse,
                omitted,
                ..RecordPage::default()
            }
        });
        let merged = RecordPage::merge(&pages.each_ref()).expect("one policy");
        for (replica, page) in replicas.iter().zip(&pages) {
            for (suffix, record) in merged.missing(page).unwrap_or_default() {
                replica.set(row_of(&suffix), Some(&record));
            }
        }
        if merged.is_disputed {
            stride.disputed(merged.omitted, Nodes::new(), false);
            continue;
        }
        let live = merged.entries.iter().filter(|(_, record)| record.has_value());
        scanned.rows.extend(live.map(|(suffix, _)| row_of(suffix)));
        let Some((last, _)) = merged.entries.last().filter(|_| merged.more) else { break };
        *(if reverse { &mut request.to } else { &mut request.from }) = Bound::Excluded(last.to_vec());
        stride.merged(merged.omitted, merged.more);
    }
    scanned.rows.truncate(limit);
    Scanned { reads: reads() - reads_before, ..scanned }
}

#[test]
fn a_first_scan_doubles_its_reads_and_later_ones_read_only_what_has_changed() {
    let dead = 6 * *SCAN_DEAD_READS.start() as u32;
    let mut replicas = queue(dead);
    let first = scan(&replicas, 1, false);
    assert_eq!((first.rows, first.round_trips), (vec![dead], 3), "one, two and four times the first reads");
    replicas[1].spans = DeadSpans::default().into();
    assert_eq!(scan(&replicas, 1, false).round_trips, 3, "only one replica knows the spans");
    let with_none = scan(&queue(0), 1, false).reads;
    let again = scan(&replicas, 1, false);
    assert_eq!((again.round_trips, again.reads), (1, with_none));

    for head in dead..dead + 20 {
        replicas.iter().for_each(|replica| replica.set(head, Some(&tombstone(2))));
        let moved = scan(&replicas, 1, false);
        assert_eq!((moved.rows, moved.round_trips, moved.reads), (vec![head + 1], 1, with_none + 2));
    }
    let head = dead + 20;
    replicas[0].set(head, Some(&tombstone(2)));
    let raced = scan(&replicas, 1, false);
    assert_eq!((raced.rows, raced.round_trips), (vec![head + 1], 4), "one replica has the latest delete");

    replicas.iter().for_each(|replica| (0..50).for_each(|row| replica.set(row, None)));
    let purged = scan(&replicas, 1, false);
    assert!(purged.round_trips == 1 && purged.reads < 2 * DEAD_SPAN_ROWS[0], "{purged:?}");
    (50..100).for_each(|row| replicas[0].set(row, None));
    let half_purged = scan(&replicas, 1, false);
    assert!(half_purged.rows == [head + 1] && half_purged.round_trips <= 8, "{half_purged:?}");

    replicas[1].set(dead / 3, Some(&value(3)));
    let revived = scan(&replicas, 1, false);
    assert!(revived.rows == [dead / 3] && revived.round_trips <= 40, "{revived:?}");
}

#[test]
fn a_scan_returns_the_merge_of_replicas_that_differ_and_repairs_them() {
    const DEAD: u32 = 700;
    let rng = &mut StdRng::seed_from_u64(1);
    let replicas = queue(DEAD);
    for stamp in 3..15 {
        for _ in 0..rng.random_range(0..4) {
            let records = [None, Some(value(1)), Some(value(stamp)), Some(tombstone(stamp + 100))];
            let record = &records[rng.random_range(0..records.len())];
            replicas[rng.random_range(0..2)].set(rng.random_range(0..DEAD + 30), record.as_ref());
        }
        let mut merged = replicas[0].rows();
        for (row, record) in replicas[1].rows() {
            merged.entry(row).or_insert(record.clone()).merge(&record).expect("one policy");
        }
        let mut live =
            Vec::from_iter(merged.iter().filter(|(_, record)| record.has_value()).map(|(row, _)| *row));
        let reverse = rng.random_bool(0.5);
        if reverse {
            live.reverse();
        }
        assert_eq!(scan(&replicas, 500, reverse).rows, live, "at stamp {stamp}");
        assert!(replicas.iter().all(|replica| replica.rows() == merged), "at stamp {stamp}");
    }
}

#[test]
fn the_first_dispute_asks_another_replica_and_the_search_keeps_to_it() {
    let mut stride = Stride::default();
    let order = |stride: &Stride| {
        let mut others = Nodes::from_slice(&[NodeId(2), NodeId(3)]);
        stride.arrange(&mut others);
        others
    };
    for _ in 0..4 {
        stride.disputed(Omitted::default(), order(&stride), false);
        assert_eq!(order(&stride)[0], NodeId(3));
    }
    stride.merged(Omitted::default(), false);
    assert_eq!(stride.omission(DeadBy::time(WallMs(1))), Stride::default().omission(DeadBy::time(WallMs(1))));
    assert_eq!(order(&stride)[0], NodeId(2), "the next partition begins anew");
}
