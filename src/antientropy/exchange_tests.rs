//! Tests of exchanges between two replicas in memory, and of what they cost.

use std::cell::Cell;
use std::collections::BTreeMap;

use proptest::prelude::*;

use super::super::forest::Forest;
use super::super::ranges::ListedRange;
use super::super::records::{StoredRecords, Within, list, span_of};
use super::*;
use crate::storage::memory::MemoryStorage;
use crate::storage::{Batch, Storage as _, schema};
use crate::types::ids::{KeyspaceId, PartitionId};
use crate::types::key::Key;
use crate::types::policy::Conflicts;
use crate::version::fingerprint::HashedChange;
use crate::version::hlc::Stamp;
use crate::version::record::{Change, Digest, Summary};

#[path = "exchange_talk.rs"]
mod talk;

use talk::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(150))]

    /// Whatever records the two replicas have, one exchange makes them equal, and the next exchange sees at
    /// once that they are equal.
    #[test]
    fn two_replicas_become_equal(
        both in 0..600_u32,
        writes in proptest::collection::vec((any::<bool>(), 0..900_u32, 1..5_u64, any::<bool>()), 0..120),
    ) {
        let mut a = Replica::default();
        let mut b = Replica::default();
        fill([&mut a, &mut b], (0..both).map(key));
        for (first, number, version, of_one_key) in writes {
            let replica = if first { &mut a } else { &mut b };
            let key = if of_one_key { sort_key(number) } else { key(number) };
            replica.merge(&key, version.to_be_bytes());
        }
        talk(&mut a, &mut b, |_, _| {});
        prop_assert_eq!(a.all(), b.all());
        prop_assert_eq!(talk(&mut a, &mut b, |_, _| {}).requests, 0);
    }

    /// Clients may write during an exchange. A later exchange finds the differences that this one missed.
    #[test]
    fn writes_meanwhile_are_found_later(seed in any::<u64>()) {
        let mut a = Replica::default();
        let mut b = Replica::default();
        fill([&mut a, &mut b], (0..300).map(key));
        (0..40).for_each(|n| { a.merge(&key(n * 7), 2_u64.to_be_bytes()); });
        let mut state = seed;
        talk(&mut a, &mut b, |a, b| {
            for _ in 0..3 {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                let number = (state >> 33) as u32 % 400;
                let version = 3 + (state >> 60);
                let replica = if state >> 32 & 1 == 0 { &mut *a } else { &mut *b };
                replica.merge(&key(number), version.to_be_bytes());
            }
        });
        talk(&mut a, &mut b, |_, _| {});
        prop_assert_eq!(a.all(), b.all());
    }
}

/// The messages that find the differences have fewer bytes than twice the records that differ.
#[test]
fn what_it_costs_to_find_one_in_a_hundred() {
    for keys in [390, 4_000, 20_000] {
        let mut a = Replica::default();
        let mut b = Replica::default();
        fill([&mut a, &mut b], (0..keys).map(key));
        for number in 0..keys / 100 {
            a.merge(&key(number * 97 % keys), 2_u64.to_be_bytes());
            b.merge(&key((number * 89 + 5) % keys), 3_u64.to_be_bytes());
        }
        let before = a.all();
        let theirs = b.all();
        let differ = before.iter().filter(|(key, version)| theirs[*key] != **version).count();
        let cost = talk(&mut a, &mut b, |_, _| {});
        assert_eq!(a.all(), b.all());
        let each = cost.bytes as f64 / cost.records as f64;
        println!("{keys} keys: {each:.0} bytes a difference, {cost:?}");
        assert_eq!((cost.vain, cost.records), (0, differ as u64), "the newer version alone travels");
        assert!(each < 260.0, "{keys} keys: {each} bytes a difference: {cost:?}");
    }
}

#[test]
fn a_tree_is_divided_only_if_all_children_of_its_root_differ() {
    let all: Vec<_> = TreeNode::ROOT.children().collect();
    assert_eq!(sections(all[1..].to_vec()), [&all[1..]]);
    let divided = sections(all.clone());
    assert_eq!((divided.len(), divided.concat()), (4, all.clone()));
    let mut effects = Vec::new();
    Exchange::of(divided[1].clone()).checked_step(Mono(0), Event::Start(3_000), &mut effects);
    assert_eq!(effects, [Effect::Compare(all[4..8].to_vec())]);
}

/// Three thousand sort keys of one partition key are in one leaf. The exchange sends only the one that differs.
#[test]
fn a_large_leaf_is_compared_by_its_records() {
    let mut a = Replica::default();
    let mut b = Replica::default();
    fill([&mut a, &mut b], (0..3_000).map(sort_key));
    a.merge(&sort_key(77), 2_u64.to_be_bytes());
    let cost = talk(&mut a, &mut b, |_, _| {});
    assert_eq!(a.all(), b.all());
    assert!(cost.longest <= LIST_MAX && cost.records == 1, "{cost:?}");
    // Only one replica has records. The exchange sends them in batches.
    let mut empty = Replica::default();
    let cost = talk(&mut empty, &mut a, |_, _| {});
    assert_eq!((empty.all() == a.all(), cost.records, cost.vain), (true, 3_000, 0));
    let mut empty = Replica::default();
    talk(&mut a, &mut empty, |_, _| {});
    assert_eq!(empty.all(), a.all());
}

/// Two versions have the same short form with one salt. An exchange with that salt misses the difference. But
/// the roots still differ, and the next exchange has another salt and finds it.
#[test]
fn what_one_salt_hides_the_next_one_shows() {
    let hiding = Salt::drawn(1 << 32);
    let other = Salt::drawn(2 << 32);
    let mut seen = BTreeMap::new();
    let alike = (1_u64..1_000_000).find_map(|version| {
        let earlier = seen.insert(hiding.shorten(listed(1, version).item), version);
        earlier.map(|earlier| (earlier, version))
    });
    let (older, newer) = alike.expect("of a million pairs of versions many are alike in 32 bits");
    let mut a = Replica::default();
    let mut b = Replica::default();
    fill([&mut a, &mut b], (2..100).map(key));
    a.merge(&key(1), older.to_be_bytes());
    b.merge(&key(1), newer.to_be_bytes());
    assert_eq!(talk_by(hiding, &mut a, &mut b, |_, _| {}).records, 0);
    assert_ne!(a.forest.root(PLACE), b.forest.root(PLACE));
    assert_eq!(talk_by(other, &mut a, &mut b, |_, _| {}).records, 1);
    assert_eq!((a.all() == b.all(), a.forest.root(PLACE)), (true, b.forest.root(PLACE)));
}

fn listed(number: u32, version: u64) -> Listed {
    let storage_key = key(number);
    let summary = summary_of(&storage_key, &version.to_be_bytes()).expect("8 bytes");
    let item = super::super::tree::RecordFingerprint::of(&storage_key, summary.digest);
    Listed { item, stamp: summary.stamp, storage_key }
}

fn extra(number: u32, version: u64) -> UnlistedRecord {
    let of = listed(number, version);
    UnlistedRecord { key: of.key_fingerprint(salt()), stamp: of.stamp }
}

#[test]
fn the_newer_version_travels_and_what_is_too_new_does_not() {
    let mine = [listed(1, 5), listed(2, 5), listed(3, 5), listed(4, 50), listed(5, 5), listed(6, 5)];
    let answer = ItemsCompared {
        // The other replica's records, compared with this one's: record 1 is older there, 2 is newer, 3 is
        // missing, and 5 is the same. Record 4 is older there, but this replica's version is too new to be
        // sent. Only the other replica has records 7 and 8, and 8 is too new.
        extra: vec![extra(1, 4), extra(2, 6), extra(4, 6), extra(7, 3), extra(8, 60)],
        lacking: vec![0, 1, 2, 3],
        whole: true,
        next: None,
    };
    let settling = Settling { after: Stamp(40), until: Stamp(70), awaited: Stamp(55) };
    let resolved = resolve(Conflicts::Lww, &mine, salt(), &answer, &settling);
    assert_eq!(resolved.fetch, [extra(2, 6).key, extra(7, 3).key]);
    assert_eq!(resolved.send, [key(1), key(3)]);
    assert_eq!((resolved.send_merged.len(), resolved.awaited, resolved.later), (0, 1, 1));
    // In a `siblings` keyspace stamps don't decide. The other record is fetched and merged, and the result is
    // sent if it has more.
    let resolved = resolve(Conflicts::Siblings, &mine, salt(), &answer, &settling);
    assert_eq!(resolved.fetch, [extra(1, 4).key, extra(2, 6).key, extra(7, 3).key]);
    assert_eq!((resolved.send, resolved.send_merged), (vec![key(3)], vec![key(1), key(2)]));
}

/// A source of records that takes some time for each read, by the simulated clock of the test.
struct Slow<'a> {
    stored: StoredRecords<'a>,
    clock: &'a Cell<Mono>,
    takes: Duration,
}

impl Records for Slow<'_> {
    fn each(
        &self,
        tree_id: TreeId,
        node: TreeNode,
        take: &mut dyn FnMut(&Listed) -> bool,
    ) -> Result<(), StorageError> {
        self.clock.set(self.clock.get() + self.takes);
        self.stored.each(tree_id, node, take)
    }
}

fn slow<'a>(of: &'a Replica, clock: &'a Cell<Mono>, takes: Duration) -> Slow<'a> {
    Slow { stored: of.records(), clock, takes }
}

/// A request and an answer contain only what could be read in time. They always have at least one list, even
/// if reading it takes too long.
#[test]
fn a_request_about_lists_is_worked_on_for_a_while_only() {
    let mut a = Replica::default();
    let mut b = Replica::default();
    for number in 0..200 {
        a.merge(&key(number), 1_u64.to_be_bytes());
        b.merge(&key(number + 100), 1_u64.to_be_bytes());
    }
    let nodes: Vec<TreeNode> = TreeNode::ROOT.children().collect();
    let clock = Cell::new(Mono(7));
    let now = || clock.get();
    let mut whole = None;
    for (takes_ms, done) in [(0, nodes.len()), (2_000, 3), (5_000, 2), (5_001, 1), (60_000, 1)] {
        let takes = Duration::from_millis(takes_ms);
        let lists = own_lists(&slow(&a, &clock, takes), PLACE, &nodes, &now).expect("read");
        assert_eq!(lists.len(), done, "asked, of {takes:?} each");
        let shorts = |list: &[Listed]| list.iter().map(|record| salt().shorten(record.item)).collect();
        let asked = nodes.iter().map(|node| {
            let listed = list(&a.records(), PLACE, *node, usize::MAX).expect("read").expect("no limit");
            (*node, shorts(&listed))
        });
        let asked: Vec<(TreeNode, Vec<u64>)> = asked.collect();
        let compared = compare_lists(&slow(&b, &clock, takes), PLACE, salt(), &asked, &now).expect("read");
        assert_eq!(compared.len(), done, "answered, of {takes:?} each");
        let whole = whole.get_or_insert_with(|| (lists.clone(), compared.clone()));
        assert!(whole.0.starts_with(&lists) && whole.1.starts_with(&compared));
    }
}

/// A stamp that no correct clock can have reached yet comes from a wrong clock, so no normal write will still
/// bring such a version, and the exchange must send it.
#[test]
fn what_is_stamped_far_ahead_is_not_left_out() {
    let now = WallMs(1_000_000);
    let settling = Settling::at(now, 500, Stamp::at(now));
    let left_out = |ms: u64| settling.has(Stamp::at(WallMs(ms)));
    assert_eq!(
        [0, 995_000, 995_001, 1_000_500, 1_000_502, 9_000_000].map(left_out),
        [false, false, true, true, false, false]
    );
    assert_eq!(Settling::since(now, 500), WallMs(994_500));
    assert!(!Settling::NONE.has(Stamp(u64::MAX)));
}

/// Thousands of records that are too new come before one that is old enough. The exchange still finds the old
/// one, because it looks at the parts of the leaf separately.
#[test]
fn what_stands_behind_many_that_are_too_new_is_found() {
    const LAST: u32 = 999_999;
    let settling = Settling { after: Stamp(40), until: Stamp(70), awaited: Stamp(0) };
    let mut a = Replica::default();
    let mut b = Replica::default();
    fill([&mut a, &mut b], (0..10).map(sort_key));
    // The records are sorted by their keys.
    (10_000..12_000).for_each(|n| assert!(b.merge(&sort_key(n), 50_u64.to_be_bytes())));
    b.merge(&sort_key(LAST), 5_u64.to_be_bytes());
    let cost = talk_of(salt(), &settling, &mut a, &mut b, |_, _| {});
    assert_eq!(
        (a.get(&sort_key(LAST)), cost.records, cost.whole),
        (Some(5_u64.to_be_bytes()), 1, true),
        "{cost:?}"
    );
}

/// Both replicas have records that the other lacks, and some ranges have more of them than fit into an answer.
#[test]
fn ranges_find_all_differences_of_a_large_leaf_in_few_reads() {
    let mut a = Replica::default();
    let mut b = Replica::default();
    (0..3_000).for_each(|number| assert!(a.merge(&sort_key(2 * number), 1_u64.to_be_bytes())));
    (0..4_000).for_each(|number| assert!(b.merge(&sort_key(3 * number), 1_u64.to_be_bytes())));
    let read = Cell::new(0);
    let counting = |key: &[u8], value: &[u8]| {
        read.set(read.get() + 1);
        summary_of(key, value)
    };
    let leaf = TreeNode::leaf_of(schema::slot(b"one"));
    let mut rest = span_of(PLACE, leaf);
    let mut fetched = 0;
    let mut sent = 0;
    while rest.from < rest.to {
        let own =
            Within { stored: StoredRecords { storage: &a.storage, summary_of: &counting }, span: &rest };
        let own = ListedRange::first(&own, PLACE, leaf, &rest).expect("read");
        let list: Vec<u64> = own.records.iter().map(|record| Salt::WIDE.shorten(record.item)).collect();
        let theirs =
            Within { stored: StoredRecords { storage: &b.storage, summary_of: &counting }, span: &own.span };
        let answer = compare_in_order(&theirs, PLACE, leaf, &list, LIST_MAX, Salt::WIDE).expect("read");
        let own = own.covered_by(&answer).expect("a sound answer");
        let resolved = resolve(Conflicts::Lww, &own.records, Salt::WIDE, &answer, &Settling::NONE);
        fetched += resolved.fetch.len();
        sent += resolved.send.len();
        rest.from = own.span.to;
    }
    assert_eq!((fetched, sent), (3_000, 2_000));
    assert!(read.get() < 2 * 7_000, "{} records were read", read.get());
}
