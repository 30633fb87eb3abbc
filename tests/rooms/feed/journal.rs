//! A journal lists what was appended, or says that it can't.

use quoral::feed::entry::{Entry, FeedKey, Gap, JournalId, Listed, Pointer, ShortDigest};
use quoral::replica::journal::{self, Head};
use quoral::storage::memory::MemoryStorage;
use quoral::storage::{Batch, Storage, Write};
use quoral::types::ids::{Incarnation, MapVersion, NodeId, PartitionId};
use quoral::types::limits::{FEED_LISTED, FEED_LISTED_BYTES};
use quoral::version::hlc::Stamp;
use rand::RngExt;
use rand::rngs::StdRng;

use super::{FEED, PARTITION, hex, key};
use crate::canaries;
use crate::cas::{pick, seeds};

const SOURCE: Pointer = Pointer {
    feed: FEED,
    journal: JournalId { node: NodeId(2), incarnation: Incarnation(3) },
    position: Stamp(4),
};

fn changed(suffix: &str) -> Entry {
    Entry::Changed(key(suffix), ShortDigest(*b"12345678"))
}

fn write(storage: &MemoryStorage, write: Write) {
    storage.write(&Batch { writes: vec![write] }).expect("written");
}

/// What a journal should have.
struct Written {
    feed: MapVersion,
    head: Head,
    entries: Vec<Listed>,
    rows: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Written {
    /// The clock jumps in both directions.
    fn new(
        storage: &MemoryStorage,
        feed: u64,
        count: usize,
        choices: &[Entry],
        random: &mut StdRng,
    ) -> Written {
        let mut all =
            Written { feed: MapVersion(feed), head: Head::default(), entries: Vec::new(), rows: Vec::new() };
        for _ in 0..count {
            let now =
                Stamp(all.head.position.0.saturating_add_signed(pick(random, &[-500, 0, 1, 2, 70_000])));
            let entry = pick(random, choices);
            let map = MapVersion(random.random_range(1..300));
            let (row, head) = all.head.append(all.feed, now, map, entry.clone());
            assert!(head.position > all.head.position && head.position >= now);
            write(storage, row.clone());
            let Write::Put(key, value) = row else { panic!("a row is put") };
            all.rows.push((key, value.to_vec()));
            all.entries.push(Listed { position: head.position, map, entry });
            all.head = head;
        }
        all
    }

    /// Lists until the end or a gap.
    fn read(
        &self,
        storage: &MemoryStorage,
        mut after: Stamp,
        only: Option<&FeedKey>,
    ) -> (Vec<Listed>, Option<Gap>) {
        let mut all = Vec::new();
        while after < self.head.position {
            let (entries, reached) =
                journal::list(storage, self.feed, after, self.head.position, only).expect("readable");
            for listed in entries {
                match listed.entry {
                    Entry::Gap(gap) => return (all, Some(gap)),
                    Entry::Changed(..) | Entry::Page(..) => all.push(listed),
                }
            }
            assert!(reached > after, "the listing stands still");
            after = reached;
        }
        (all, None)
    }

    fn trim(&self, storage: &MemoryStorage, mut tail: Head, keep: Option<u64>) -> Head {
        loop {
            let batch;
            (batch, tail) = journal::trim(storage, self.feed, tail, self.head, keep).expect("readable");
            if batch.is_empty() {
                return tail;
            }
            storage.write(&batch).expect("written");
        }
    }
}

#[test]
fn each_feed_lists_its_own_entries_from_any_position_and_finds_its_end_again() {
    let _guard = canaries::keep_out();
    let choices = [
        changed("a1"),
        changed("a2"),
        Entry::Page(PARTITION, SOURCE),
        changed("b"),
        Entry::Page(PartitionId(0), SOURCE),
    ];
    for (seed, mut random) in seeds(40) {
        let storage = MemoryStorage::new();
        write(&storage, Write::Put(b"i".into(), "".into()));
        write(&storage, Write::Put(b"k".into(), "".into()));
        let feeds = [1, 2, 256]
            .map(|feed| Written::new(&storage, feed, random.random_range(1..30), &choices, &mut random));
        assert_eq!(
            journal::load(&storage),
            Ok(feeds.iter().map(|of| (of.feed, of.head)).collect()),
            "seed {seed}"
        );
        for written in feeds {
            let after = Stamp(pick(&mut random, &written.entries).position.0 - random.random_range(0..2));
            let mut later: Vec<_> =
                written.entries.iter().filter(|listed| listed.position > after).cloned().collect();
            assert_eq!(written.read(&storage, after, None), (later.clone(), None), "seed {seed}");
            later.retain(|listed| choices[..3].contains(&listed.entry));
            assert_eq!(written.read(&storage, after, Some(&key("a"))), (later, None), "seed {seed}");
            // The rows behind the given end may not be synced.
            let end = written.entries[0].position;
            assert_eq!(
                journal::list(&storage, written.feed, Stamp(0), end, None),
                Ok((written.entries[..1].to_vec(), end))
            );
        }
    }
}

#[test]
fn a_listing_is_bounded_and_the_next_one_goes_on() {
    let _guard = canaries::keep_out();
    let cases = [
        (1, FEED_LISTED + 1, None),
        (4_096, FEED_LISTED_BYTES / 4_096 + 1, None),
        (1, 16 * FEED_LISTED + 1, Some(key("other"))),
    ];
    for ((length, count, only), (_, mut random)) in cases.into_iter().zip(seeds(3)) {
        let storage = MemoryStorage::new();
        let written = Written::new(&storage, 1, count, &[changed(&"k".repeat(length))], &mut random);
        let (_, reached) =
            journal::list(&storage, FEED, Stamp(0), written.head.position, only.as_ref()).expect("readable");
        assert!(reached < written.head.position, "{count} rows");
        let (all, gap) = written.read(&storage, Stamp(0), only.as_ref());
        assert_eq!((all.len(), gap), (if only.is_some() { 0 } else { count }, None));
    }
}

#[test]
fn a_damaged_or_missing_row_is_a_gap_for_exactly_the_readers_before_it() {
    let _guard = canaries::keep_out();
    for (seed, mut random) in seeds(200) {
        let storage = MemoryStorage::new();
        let written = Written::new(&storage, 1, random.random_range(1..8), &[changed("k")], &mut random);
        let at = random.random_range(0..written.rows.len());
        let (row, mut value) = written.rows[at].clone();
        let is_missing: bool = random.random();
        let byte = random.random_range(0..value.len());
        value[byte] ^= 1 << random.random_range(0..8);
        write(&storage, if is_missing { Write::Delete(row) } else { Write::Put(row, value.into()) });
        let (before, gap) = written.read(&storage, Stamp(0), None);
        assert_eq!(before, written.entries[..at], "seed {seed}");
        assert!(
            gap == Some(Gap::Damaged) || (is_missing && gap == Some(Gap::Trimmed)),
            "seed {seed}: {gap:?}"
        );
        let position = written.entries[at].position;
        assert!(
            written.read(&storage, Stamp(position.0 - 1), Some(&key("other"))).1.is_some(),
            "seed {seed}"
        );
        assert_eq!(
            written.read(&storage, position, None),
            (written.entries[at + 1..].to_vec(), None),
            "seed {seed}"
        );
        if !is_missing {
            assert_eq!(
                journal::load(&storage).expect("readable")[&FEED].position,
                written.head.position,
                "seed {seed}"
            );
        }
        written.trim(&storage, Head::default(), None);
        assert_eq!(journal::load(&storage), Ok([].into()), "seed {seed}");
    }
}

#[test]
fn a_trim_keeps_the_newest_rows_that_fit_and_always_the_last_one() {
    let _guard = canaries::keep_out();
    for (seed, mut random) in seeds(40) {
        let storage = MemoryStorage::new();
        let count = if seed == 0 { 1_500 } else { random.random_range(1..30) };
        let written = Written::new(&storage, 2, count, &[changed("k"), changed("a longer key")], &mut random);
        let others = [1, 3].map(|feed| Written::new(&storage, feed, 2, &[changed("k")], &mut random));
        let size = |from: usize| {
            written.rows[from..].iter().map(|(key, value)| (key.len() + value.len()) as u64).sum::<u64>()
        };
        let mut tail = Head::default();
        for keep in [size(0), random.random_range(0..size(0)), 0] {
            // A restart forgets the tail.
            tail = written.trim(&storage, pick(&mut random, &[tail, Head::default()]), Some(keep));
            let first = (0..count).find(|from| size(*from) <= keep).unwrap_or(count - 1);
            assert_eq!(written.head.offset - tail.offset, size(first), "seed {seed}");
            let after = first.checked_sub(1).map_or(Stamp(0), |last| written.entries[last].position);
            assert_eq!(
                written.read(&storage, after, None),
                (written.entries[first..].to_vec(), None),
                "seed {seed}"
            );
            assert!(
                first == 0 || written.read(&storage, Stamp(after.0 - 1), None).1 == Some(Gap::Trimmed),
                "seed {seed}"
            );
            assert_eq!(
                journal::load(&storage).expect("readable")[&written.feed],
                written.head,
                "seed {seed}"
            );
        }
        assert!(
            others.iter().all(|other| other.read(&storage, Stamp(0), None).0 == other.entries),
            "seed {seed}"
        );
    }
}

#[test]
fn the_fair_share_is_the_greatest_that_fits() {
    for (seed, mut random) in seeds(2_000) {
        let sizes: Vec<u64> = (0..random.random_range(0..6)).map(|_| random.random_range(0..40)).collect();
        let budget = random.random_range(0..120);
        let total = |share: u64| sizes.iter().map(|size| share.min(*size)).sum::<u64>();
        let share = journal::fair_share(sizes.clone(), budget);
        assert!(total(share) <= budget && (share == u64::MAX || total(share + 1) > budget), "seed {seed}");
    }
}

#[test]
fn the_encoding_of_rows_is_frozen() {
    let _guard = canaries::keep_out();
    let gaps = [Gap::Trimmed, Gap::Damaged, Gap::SwitchedOn, Gap::Refilled, Gap::Gone].map(Entry::Gap);
    let encode = |entry| {
        let (row, _) =
            Head { position: Stamp(16), offset: 300 }.append(FEED, Stamp(25), MapVersion(7), entry);
        let Write::Put(key, value) = row else { panic!("a row is put") };
        assert_eq!(hex(&key), "6a00000000000000010000000000000019");
        hex(&value)
    };
    let encoded: Vec<_> =
        [changed("k"), Entry::Page(PARTITION, SOURCE)].into_iter().chain(gaps).map(encode).collect();
    assert_eq!(
        encoded,
        [
            "51012eb03d32425d092e09ac02070005016b3132333435363738",
            "51018a454d8f4f00a68409ac0207010501020304",
            "510172f9cea89d59e39b09ac02070200",
            "5101c4276f6aa107c28209ac02070201",
            "5101654da270a5ac5f8a09ac02070202",
            "51014b710fa80649247209ac02070203",
            "5101ebccbd0f2d526dba09ac02070204"
        ]
    );
}
