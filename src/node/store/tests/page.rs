//! Tests of pages of transfers in the commit thread: what is merged, what a crash leaves, and what is refused.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::*;
use crate::node::store::job::{IncomingPage, Origin, PagePosition};
use crate::node::store::lost::Stretch;
use crate::quorum::omission::{DeadBy, Stride};
use crate::rebalance::position::{self, Position};
use crate::replica::scan::{self, PageRequest};
use crate::storage::lsm::BLOB_BYTES_MIN;
use crate::storage::span::Span;
use crate::tombstone::dead_index::DeadEntry;
use crate::types::time::{Mono, WallMs};

const TREE: TreeId = TreeId { partition: PartitionId(3), keyspace: KeyspaceId(1) };

fn writer() -> (Arc<MemoryStorage>, watch::Sender<Arc<ClusterMap>>, Writer) {
    halted(map(3))
}

fn storage_key(name: &str) -> Vec<u8> {
    let key = Key::new(name.as_bytes().to_vec(), &b""[..]).expect("a valid key");
    schema::record_key(TREE.partition, TREE.keyspace, &key)
}

/// A value with this stamp, or a tombstone.
fn record(stamp: u64, is_deleted: bool) -> Record {
    let payload = if is_deleted { Payload::Tombstone } else { Payload::Value(format!("v{stamp}").into()) };
    let stamp = Stamp::at(WallMs(stamp));
    Record::Lww(LwwVersion { stamp, node: NodeId(2), payload, expires_at: None, request: None })
}

fn page(records: &[(&str, Record)], position: Position, until: Mono) -> IncomingPage {
    let incoming = |(name, record): &(&str, Record)| Incoming {
        storage_key: storage_key(name),
        bytes: codec::encode_record(record).into(),
        record: Arc::new(record.clone()),
        origin: Origin::Copy,
        old_hint: None,
        entry: None,
    };
    let records = records.iter().map(incoming).collect();
    IncomingPage {
        source: None,
        tree: TREE,
        records,
        position: PagePosition::Refill(position.write(TREE)),
        until,
        turn: Duration::MAX,
    }
}

/// Stores a page as a group of its own. Without `is_synced` the process ends before the sync.
fn store(writer: &Writer, page: IncomingPage, is_synced: bool) -> Option<Result<usize, Cause>> {
    let (send, receive) = std::sync::mpsc::channel();
    let job = Job::Page(Arc::new(page), 0, Box::new(move |done| drop(send.send(done.map(|part| part.new)))));
    let group = writer.write_group(&mut vec![job]).expect("not failed");
    if is_synced {
        writer.sync_and_acknowledge(group);
    }
    receive.try_recv().ok()
}

fn stored_record(storage: &MemoryStorage, name: &str) -> Option<Record> {
    stored::load(storage, &storage_key(name)).expect("readable").map(|stored| stored.record)
}

/// The sum of the tree, computed from the stored records.
fn rebuilt(storage: &MemoryStorage, writer: &Writer) -> Option<(crate::antientropy::tree::Sum, u64)> {
    let mut forest = Forest::load(storage).expect("readable");
    let summary_of = |key: &[u8], value: &[u8]| writer.summary_of(key, value);
    forest.rebuild(Mono(0), storage, &summary_of, usize::MAX).expect("readable");
    forest.root(TREE)
}

/// Clients write and delete while a tree is received. What is newer wins, whether it is stored or in the page.
#[test]
fn a_page_is_merged_with_what_is_there() {
    let (storage, _maps, writer) = writer();
    let before =
        [("newer here", record(9, false)), ("deleted here", record(9, true)), ("same", record(4, false))];
    store(&writer, page(&before, Position::default(), Mono(u64::MAX)), true).expect("done").expect("stored");
    let given = [
        ("new", record(5, false)),
        ("newer here", record(5, false)),
        ("deleted here", record(5, false)),
        ("same", record(4, false)),
        ("deleted there", record(6, true)),
    ];
    let position = Position::After(b"k".to_vec());
    let done = store(&writer, page(&given, position.clone(), Mono(u64::MAX)), true);
    assert_eq!(done, Some(Ok(2)), "two records are new");
    for (name, expected) in [
        ("new", record(5, false)),
        ("newer here", record(9, false)),
        ("deleted here", record(9, true)),
        ("same", record(4, false)),
        ("deleted there", record(6, true)),
    ] {
        assert_eq!(stored_record(&storage, name), Some(expected), "{name}");
    }
    assert_eq!(position::load(&*storage), Ok(BTreeMap::from([(TREE, position)])));
    assert_eq!(writer.forest.lock().root(TREE), rebuilt(&storage, &writer));
    assert_eq!(writer.forest.lock().root(TREE).map(|(_, records)| records), Some(5));
    let dead = BTreeSet::from_iter(purge::listed(&storage).into_iter().map(|entry| entry.storage_key));
    let expected = BTreeSet::from(["deleted there", "deleted here"].map(storage_key));
    assert_eq!(dead, expected, "the tombstones can be found for their purge");
}

/// Whatever a crash takes, the transfer continues after records that are there.
#[test]
fn a_stored_position_has_all_its_records() {
    let mut lost_all = 0;
    let mut lost_nothing = 0;
    for seed in 0..200 {
        let (storage, _maps, writer) = writer();
        let first = [("a", record(5, false)), ("b", record(5, false))];
        let second = [("c", record(5, false)), ("d", record(5, true)), ("e", record(5, false))];
        let at = |key: &str| Position::After(key.into());
        assert_eq!(store(&writer, page(&first, at("b"), Mono(u64::MAX)), true), Some(Ok(2)));
        assert_eq!(
            store(&writer, page(&second, at("e"), Mono(u64::MAX)), false),
            None,
            "not before the sync"
        );
        storage.crash_with(seed);
        let there = ["c", "d", "e"].iter().filter(|name| stored_record(&storage, name).is_some()).count();
        let position = position::load(&*storage).expect("readable").remove(&TREE).expect("stored");
        assert!(
            position == at("b") || position == at("e") && there == 3,
            "{position:?} with {there} records"
        );
        assert!(stored_record(&storage, "a").is_some() && stored_record(&storage, "b").is_some());
        lost_all += usize::from(there == 0);
        lost_nothing += usize::from(position == at("e"));
    }
    assert!(lost_all > 0 && lost_nothing > 0, "{lost_all} {lost_nothing}");
}

/// A page can be large. Clients' writes that wait have their turn before all of it is stored.
#[tokio::test(start_paused = true)]
async fn a_page_gives_way_to_other_writes() {
    let storage = Arc::new(MemoryStorage::default());
    let maps = watch::Sender::new(Arc::new(map(3)));
    let parts = samples::parts(storage.clone(), maps.subscribe());
    let committer = Committer::start(parts, CommitMode::Inline, &Tasks::default()).expect("started");
    let names: Vec<String> = (0..20).map(|number| format!("k{number:02}")).collect();
    let records: Vec<_> = names.iter().map(|name| (&name[..], record(5, false))).collect();
    let page = IncomingPage { turn: Duration::ZERO, ..page(&records, Position::End, Mono(u64::MAX)) };
    let mut batch = Batch::new();
    batch.put(schema::meta_key("a write that waits"), *b"");
    let count = || names.iter().filter(|name| stored_record(&storage, name).is_some()).count();
    let write = async {
        committer.write(batch).await.expect("written");
        count()
    };
    let (stored, there) = tokio::join!(committer.store_page(page, None), write);
    assert!((1..5).contains(&there), "{there} records of the page came first");
    assert_eq!((stored.map(|stored| stored.new), count()), (Ok(20), 20));
}

/// Since a page was read, a key in it may have been deleted, and its tombstone purged. And a keyspace may have
/// been dropped.
#[test]
fn a_page_that_comes_too_late_is_refused() {
    let (storage, maps, writer) = writer();
    let given = [("k", record(5, false))];
    let before = storage.disk_bytes();
    assert_eq!(store(&writer, page(&given, Position::End, Mono(0)), true), Some(Err(Cause::NotBegun)));
    assert_eq!((stored_record(&storage, "k"), position::load(&*storage)), (None, Ok(BTreeMap::new())));

    let map = maps.borrow().clone();
    let spec = NewKeyspace::with_defaults("carts", Conflicts::Lww);
    let map = changed(&map, KeyspaceChange::Create(spec));
    maps.send_replace(Arc::new(changed(&map, KeyspaceChange::Drop("carts".into()))));
    let mut dropped = page(&given, Position::End, Mono(u64::MAX));
    dropped.tree.keyspace = KeyspaceId(2);
    let refused = store(&writer, dropped, true).expect("done");
    assert!(matches!(refused, Err(Cause::UnknownKeyspace(_))), "{refused:?}");
    assert_eq!(stored_record(&storage, "k"), None);
    assert!(storage.disk_bytes() <= before + 100, "only the clock was stored");
}

/// The commit thread reads no record of a page whose range is empty. Each end of the range belongs to it.
#[tokio::test]
async fn a_page_replaces_no_newer_record_wherever_that_lies() {
    let names = ["a", "b", "c"];
    for newer in names {
        let storage = Arc::new(MemoryStorage::default());
        let maps = watch::Sender::new(Arc::new(map(3)));
        let parts = samples::parts(storage.clone(), maps.subscribe());
        let committer = Committer::start(parts, CommitMode::Thread, &Tasks::default()).expect("started");
        let store = |records: &[_]| committer.store_page(page(records, Position::End, Mono(u64::MAX)), None);
        store(&[(newer, record(9, false))]).await.expect("stored");
        let older = names.map(|name| (name, record(5, false)));
        assert_eq!(store(&older).await.map(|stored| stored.new), Ok(2));
        assert_eq!(stored_record(&storage, newer), Some(record(9, false)));
    }
}

/// Adds the table of a page, and calls `meanwhile` after its file is written. Returns the positions of the records that it has stored.
fn store_table(writer: &Writer, page: IncomingPage, meanwhile: impl FnOnce()) -> Result<Vec<usize>, Cause> {
    let table = writer.prepare_table(&*writer.storage, &page).expect("the page has settled records");
    meanwhile();
    let (send, receive) = std::sync::mpsc::channel();
    let job = Job::Table(Arc::new(page), table, Box::new(move |done| drop(send.send(done))));
    let group = writer.write_group(&mut vec![job]).expect("not failed");
    writer.sync_and_acknowledge(group);
    receive.try_recv().expect("done").map(|added| added.stored)
}

#[test]
fn a_table_takes_the_settled_records_of_new_keys_and_survives_a_crash_with_its_tree() {
    let (storage, _maps, writer) = writer();
    let now = writer.clock.wall().0;
    let mut expiring = record(6, false);
    if let Record::Lww(version) = &mut expiring {
        version.expires_at = Some(WallMs(now + 60_000));
    }
    let mut large = record(6, false);
    if let Record::Lww(version) = &mut large {
        version.payload = Payload::Value(vec![7; BLOB_BYTES_MIN].into());
    }
    let mut given = [
        ("new", record(5, false)),
        ("large", large),
        ("deleted there", record(6, true)),
        ("expiring", expiring),
        ("written meanwhile", record(5, false)),
        ("young", record(now, false)),
    ];
    given.sort_by_key(|(name, _)| storage_key(name));
    let for_ever = Mono(u64::MAX);
    let late = store_table(&writer, page(&given, Position::End, Mono(0)), || {});
    assert_eq!((late, stored_record(&storage, "new")), (Err(Cause::NotBegun), None));

    let stored = store_table(&writer, page(&given, Position::End, for_ever), || {
        store(
            &writer,
            page(&[("written meanwhile", record(4, false))], Position::default(), for_ever),
            false,
        );
    });
    let names: BTreeSet<&str> = stored.expect("added").into_iter().map(|at| given[at].0).collect();
    assert_eq!(names, BTreeSet::from(["expiring", "new"]));
    assert_eq!(writer.ceilings.lock().of(&storage_key("new")), Some(record(5, false).stamp()));
    storage.crash_with(0);
    assert_eq!(stored_record(&storage, "new"), Some(record(5, false)));
    assert_eq!(stored_record(&storage, "written meanwhile"), Some(record(4, false)));
    assert_eq!(stored_record(&storage, "young"), None);
    let is_listed =
        |entry: &DeadEntry| entry.storage_key == storage_key("expiring") && entry.listed_at.0 >= now + 60_000;
    assert!(purge::listed(&storage).iter().any(is_listed));
    assert_eq!(writer.forest.lock().root(TREE), rebuilt(&storage, &writer));
    assert_eq!(writer.forest.lock().root(TREE).map(|(_, records)| records), Some(3));
}

#[test]
fn a_disk_whose_sync_is_longer_than_a_turn_gets_no_table() {
    let (_storage, _maps, writer) = writer();
    let given = page(&[("new", record(5, false))], Position::End, Mono(u64::MAX));
    let given = IncomingPage { turn: Duration::from_millis(2), ..given };
    for (sync_us, has_table) in [(500, true), (5_000, false)] {
        writer.times.note_sync(writer.clock.mono(), sync_us);
        assert_eq!(writer.prepare_table(&*writer.storage, &given).is_some(), has_table);
    }
}

/// None of these changes passes [`Writer::write`].
#[tokio::test]
async fn a_table_a_loss_and_a_drop_end_what_is_known_of_dead_rows() {
    let storage = Arc::new(MemoryStorage::default());
    let maps = watch::Sender::new(Arc::new(map(3)));
    let parts = samples::parts(storage.clone(), maps.subscribe());
    let committer = Committer::start(parts, CommitMode::Inline, &Tasks::default()).expect("started");
    let store = |records: &[_]| committer.store_page(page(records, Position::End, Mono(u64::MAX)), None);
    let live_and_dead = || {
        let TreeId { partition, keyspace } = TREE;
        let (from, to) = (Bound::Unbounded, Bound::Unbounded);
        let request = PageRequest { partition, keyspace, from, to, reverse: false, items: 10 };
        let omit = committer.omit(Stride::default().omission(DeadBy::time(WallMs(9))));
        let (page, omitted) = scan::page_omitting(&*storage, &request, omit).expect("readable");
        (page.entries.len(), omitted.rows)
    };
    let mut names: Vec<String> = (0..100).map(|number| format!("k{number}")).collect();
    names.sort_by_key(|name| storage_key(name));
    let live = names.remove(50);
    store(&Vec::from_iter(names.iter().map(|name| (&name[..], record(5, true))))).await.expect("stored");
    assert_eq!(live_and_dead(), (0, 99));

    store(&[(&live[..], record(5, false))]).await.expect("stored");
    assert_eq!(live_and_dead(), (1, 99));

    storage.lose(&Span::through(&storage_key(&names[20]), &storage_key(&names[20])), Vec::new());
    let range = committer.lost().remove(0);
    let stretch = Stretch { known: [range.id].into(), range, until: Mono(u64::MAX), condition: None };
    committer.mend(stretch, BTreeMap::new(), CommitMode::Inline).await.expect("mended");
    assert_eq!(live_and_dead(), (1, 98));

    // This storage can't drop a range, so the test removes the keys as an engine would.
    let writes = names.iter().map(|name| crate::storage::Write::Delete(storage_key(name))).collect();
    storage.write(&Batch { writes }).expect("written");
    committer.drop_trees(&[TREE], CommitMode::Inline).await.expect("no failure");
    assert_eq!(live_and_dead(), (1, 0));
}
