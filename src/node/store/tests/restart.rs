//! The stamp cache and the Merkle trees must agree with the records after a restart, a rebuild, or the drop of a range.

use std::fs;
use std::sync::Arc;

use proptest::prelude::*;
use tokio::sync::watch;

use super::{halted, map, rebuild};
use crate::antientropy::forest::Forest;
use crate::node::host::env::CommitMode;
use crate::node::host::tasks::Tasks;
use crate::node::store::job::{Incoming, Job, Origin, Purge};
use crate::node::store::stamp_file::KEYS_MIN;
use crate::node::store::writer::{Parts, Writer};
use crate::node::store::{Committer, samples};
use crate::replica::mint::put_number;
use crate::replica::stamp_cache::StampCache;
use crate::replica::sweep;
use crate::ring::transition::partition_copy::Event;
use crate::storage::memory::MemoryStorage;
use crate::storage::{Batch, Storage, disk, schema};
use crate::tombstone::due::DeadRecord;
use crate::types::ids::{KeyspaceId, NodeId, PartitionId, TreeId};
use crate::types::key::Key;
use crate::types::time::{Mono, WallMs};
use crate::version::codec;
use crate::version::hlc::Stamp;
use crate::version::record::{LwwVersion, Payload, Record};

const TREE: TreeId = TreeId { partition: PartitionId(3), keyspace: KeyspaceId(1) };

/// All keys of a tree lie in one region.
fn key(tree: TreeId, number: usize) -> Vec<u8> {
    let key = Key::new(&b"key"[..], number.to_be_bytes().to_vec()).expect("a valid key");
    schema::record_key(tree.partition, tree.keyspace, &key)
}

fn write(writer: &Writer, storage_key: Vec<u8>, stamp: u64) -> DeadRecord {
    let record = Arc::new(Record::Lww(LwwVersion {
        stamp: Stamp(stamp),
        node: NodeId(2),
        payload: Payload::Tombstone,
        expires_at: None,
        request: None,
    }));
    let bytes = codec::encode_record(&record).into();
    let incoming =
        Incoming { storage_key, record, bytes, origin: Origin::Write, old_hint: None, entry: None };
    writer.apply(&incoming).expect("applied");
    DeadRecord {
        digest: incoming.record.digest(),
        storage_key: incoming.storage_key,
        listed_at: Default::default(),
    }
}

fn start(storage: Arc<dyn Storage>, number: u64) -> Committer {
    let mut batch = Batch::new();
    put_number(&mut batch, schema::META_STARTS, number);
    storage.write(&batch).expect("written");
    let forest = Forest::load(&*storage).expect("readable");
    let parts = Parts { forest, ..samples::parts(storage, watch::channel(Arc::new(map(1))).1) };
    Committer::start(parts, CommitMode::Inline, &Tasks::default()).expect("started")
}

fn assert_tree_has_the_records(writer: &Writer) {
    let root = writer.forest.lock().root(TREE);
    writer.forest.lock().written_over_damage(&key(TREE, 0));
    rebuild(writer);
    assert_eq!(root.expect("whole"), writer.forest.lock().root(TREE).expect("whole"));
}

#[tokio::test]
async fn the_saved_stamps_count_only_for_the_next_start_of_the_same_records() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("stamps");
    let storage = Arc::new(MemoryStorage::default());
    let first = start(storage.clone(), 1);
    (0..KEYS_MIN).for_each(|number| drop(write(first.writer(), key(TREE, number), 5)));
    first.store_last_regions();
    first.save_stamps(dir.path());
    let saved = fs::read(&file).expect("saved");
    let known_at = |number| {
        fs::write(&file, &saved).expect("written");
        let next = start(storage.clone(), number);
        next.load_stamps(dir.path());
        assert!(!file.exists());
        (0..KEYS_MIN)
            .filter(|number| next.writer().cached_version(&key(TREE, *number)) == Some((Stamp(5), NodeId(2))))
            .count()
    };
    assert_eq!([1, 2, 3].map(known_at), [0, KEYS_MIN, 0]);
    write(first.writer(), key(TREE, 0), 6);
    assert_eq!(known_at(2), 0, "a region is in doubt, as after give-up");
    first.store_last_regions();
    assert_eq!(known_at(2), 0, "a record differs, as in a copy that has run by itself");
    storage.set_capacity(Some(1 << 30));
    storage.set_reserve(1 << 30);
    first.save_stamps(dir.path());
    assert!(!file.exists(), "the disk is full");
}

#[test]
fn saved_stamps_with_a_flipped_bit_a_missing_end_or_another_size_are_refused() {
    let (_, _maps, writer) = halted(map(1));
    write(&writer, key(TREE, 0), 5);
    writer.stamps.lock().forget_tree(TREE);
    write(&writer, key(TREE, 1), 5);
    let mut saved = Vec::new();
    writer.stamps.lock().save(b"state", &mut saved).expect("saved");
    let load = |mut bytes: &[u8]| StampCache::load(1 << 20, b"state", &mut bytes);
    let loaded = load(&saved).expect("sound");
    assert_eq!([0, 1].map(|number| loaded.get(&key(TREE, number)).is_some()), [false, true]);
    assert!(StampCache::load(1 << 19, b"state", &mut &saved[..]).is_none());
    for bit in 0..8 * saved.len() {
        let mut flipped = saved.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert!(load(&flipped).is_none() && load(&saved[..bit / 8]).is_none(), "bit {bit}");
    }
}

#[tokio::test]
async fn a_dropped_partition_comes_back_empty_also_after_a_restart_in_between() {
    for restarts in [false, true] {
        let dir = tempfile::tempdir().expect("a directory");
        let storage = Arc::new(disk::open(dir.path(), disk::Options::default()).expect("opened"));
        let mut node = start(storage.clone(), 1);
        let kept = TreeId { partition: PartitionId(4), ..TREE };
        for key in [key(TREE, 0), key(TREE, 1), key(kept, 0)] {
            write(node.writer(), key, 5);
        }
        node.store_last_regions();
        assert_eq!(node.drop_trees(&[TREE], CommitMode::Thread).await, Ok(true));
        assert_eq!([TREE, kept].map(|tree| sweep::count(&*storage, tree)), [0, 1]);
        if restarts {
            node = start(storage.clone(), 2);
        }
        node.tell_copy(TREE, Event::Deleted(WallMs(0))).await.expect("told");
        assert_eq!(node.writer().cached_version(&key(kept, 0)).is_some(), !restarts);
        write(node.writer(), key(TREE, 0), 6);
        assert_tree_has_the_records(node.writer());
    }
}

proptest! {
    #[test]
    fn writes_before_and_after_the_read_of_a_rebuild_count_once(changes in prop::collection::vec((0..8_usize, any::<bool>()), 0..16)) {
        let (storage, _maps, writer) = halted(map(1));
        (1..7).for_each(|number| drop(write(&writer, key(TREE, number), 1)));
        writer.forest.lock().written_over_damage(&key(TREE, 0));
        let mut changes = changes.into_iter().zip(2..);
        let mut change = || {
            let Some(((number, is_purged), stamp)) = changes.next() else { return };
            let dead = write(&writer, key(TREE, number), stamp);
            if is_purged {
                writer.write_group(&mut vec![Job::Purge(Purge::of(vec![dead]), Box::new(drop))]).expect("not failed");
            }
        };
        loop {
            let Some(mut step) = writer.forest.lock().begin_step(&[]) else { break };
            change();
            step.read(&*storage, |key, value| writer.summary_of(key, value), &mut 2);
            change();
            writer.forest.lock().end_step(Mono(0), step).expect("read");
            change();
        }
        assert_tree_has_the_records(&writer);
    }
}
