//! The commit thread must store the same with the stamp cache as without it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use proptest::prelude::*;
use tokio::sync::watch;

use super::{halted, jobs, map};
use crate::antientropy::tree::{RecordFingerprint, Sum};
use crate::node::host::env::CommitMode;
use crate::node::host::tasks::Tasks;
use crate::node::store::job::{Incoming, Job, Origin, Purge};
use crate::node::store::writer::Writer;
use crate::node::store::{Committer, samples, warm_up};
use crate::replica::apply::ApplyOutcome;
use crate::replica::mint::Mint;
use crate::replica::stamp_cache::StampCache;
use crate::replica::stamp_warm_up::{WarmUp, WarmUpStep};
use crate::replica::stored;
use crate::storage::memory::MemoryStorage;
use crate::storage::samples::Watched;
use crate::storage::{Batch, Storage as _, schema};
use crate::tombstone::due::DeadRecord;
use crate::types::error::Cause;
use crate::types::ids::{KeyspaceId, NodeId, PartitionId, TreeId};
use crate::types::key::Key;
use crate::version::codec;
use crate::version::hlc::Stamp;
use crate::version::record::{LwwVersion, Payload, Record};

const TREE: TreeId = TreeId { partition: PartitionId(3), keyspace: KeyspaceId(1) };

/// A commit thread that writes one key.
struct Node {
    storage: Arc<MemoryStorage>,
    writer: Writer,
    key: Vec<u8>,
}

impl Node {
    fn new(cache_bytes: u64) -> Node {
        let (storage, _maps, writer) = halted(map(3));
        *writer.stamps.lock() = StampCache::new(cache_bytes);
        let key = Key::new(&b"key"[..], &b""[..]).expect("a valid key");
        Node { storage, writer, key: schema::record_key(TREE.partition, TREE.keyspace, &key) }
    }

    fn run(&self, job: Job) {
        let group = self.writer.write_group(&mut vec![job]).expect("not failed");
        self.writer.sync_and_acknowledge(group);
    }

    fn apply(&self, stamp: u64, node: u64, origin: Origin) -> Result<ApplyOutcome, Cause> {
        let (stamp, node, payload) = (Stamp(stamp), NodeId(node), Payload::Tombstone);
        let record = Record::Lww(LwwVersion { stamp, node, payload, expires_at: None, request: None });
        let bytes = codec::encode_record(&record).into();
        let (storage_key, record) = (self.key.clone(), Arc::new(record));
        let incoming = Incoming { storage_key, bytes, record, origin, old_hint: None, entry: None };
        let (send, receive) = std::sync::mpsc::channel();
        self.run(Job::Apply(incoming, Box::new(move |done| drop(send.send(done)))));
        receive.recv().expect("answered")
    }

    fn mint(&self) {
        let Some(Job::Mint(mint, ..)) = jobs(1, &Arc::default()).into_iter().next() else { panic!("a mint") };
        let mint = Mint { storage_key: self.key.clone().into(), ..mint };
        self.run(Job::Mint(mint, Box::new(drop), Box::new(drop)));
    }

    fn record(&self) -> Option<Record> {
        stored::load(&*self.storage, &self.key).expect("readable").map(|stored| stored.record)
    }

    fn purge(&self) {
        let dead = self.record().map(|record| DeadRecord {
            storage_key: self.key.clone(),
            digest: record.digest(),
            listed_at: Default::default(),
        });
        self.run(Job::Purge(Purge::of(Vec::from_iter(dead)), Box::new(drop)));
    }

    /// Empties the cache, as a restart does, and reads the storage for the warm-up. Returns what was read.
    fn begin_warm_up(&self) -> WarmUpStep {
        let mut cache = self.writer.stamps.lock();
        *cache = StampCache::new(cache.most_bytes());
        cache.begin_step();
        WarmUp::begin(cache.most_bytes()).expect("a cache").step(&*self.storage)
    }

    fn damage(&self) {
        let mut batch = Batch::new();
        batch.put(self.key.clone(), &b"junk"[..]);
        self.storage.write(&batch).expect("written");
    }

    /// Checks that the Merkle tree has exactly the stored record.
    fn check_tree(&self) {
        super::rebuild(&self.writer);
        let fingerprint = self.record().map(|record| RecordFingerprint::of(&self.key, record.digest()));
        let expected =
            fingerprint.map_or((Sum::default(), 0), |fingerprint| (Sum::default().plus(fingerprint), 1));
        assert_eq!(self.writer.forest.lock().root(TREE), Some(expected));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::effort::effort(64, 256)))]

    /// Each step writes a version of the key. A step that is `None` purges its tombstone instead. At a random step the test
    /// empties the cache, and fills it again from the storage while the other steps go on.
    #[test]
    fn the_cache_changes_no_answer_and_no_record(
        steps in prop::collection::vec(
            prop::option::of((
                1..6_u64,
                2..4_u64,
                prop::sample::select(vec![Origin::Write, Origin::Read, Origin::Copy]),
            )),
            1..12,
        ),
        warm_up_begins in 0..8_usize,
        warm_up_takes in 0..3_usize,
    ) {
        let [with, without] = [1 << 20, 0].map(Node::new);
        let mut read = WarmUpStep::default();
        for (number, step) in steps.into_iter().enumerate() {
            if number == warm_up_begins {
                read = with.begin_warm_up();
            }
            if number == warm_up_begins + warm_up_takes {
                with.writer.stamps.lock().end_step(&read.versions);
            }
            match step {
                Some((stamp, node, origin)) => {
                    prop_assert_eq!(with.apply(stamp, node, origin), without.apply(stamp, node, origin));
                }
                None => [&with, &without].into_iter().for_each(Node::purge),
            }
            prop_assert_eq!(with.record(), without.record());
            with.check_tree();
        }
    }
}

/// The record is damaged on purpose, so a read of it would fail.
#[test]
fn a_newer_version_replaces_a_cached_one_without_reading_it() {
    let node = Node::new(1 << 20);
    let far_ahead = u64::MAX >> 1;
    node.apply(5, 2, Origin::Write).expect("applied");
    node.damage();
    node.apply(far_ahead, 2, Origin::Write).expect("applied");
    node.damage();
    node.mint();
    assert!(node.record().is_some_and(|record| record.stamp() > Stamp(far_ahead)));
    node.check_tree();
}

/// The first record is deleted just after the warm-up has read it.
#[tokio::test(start_paused = true)]
async fn after_a_start_the_cache_gets_the_stamps_of_all_records_that_are_still_stored() {
    let (stamp, node, payload) = (Stamp(5), NodeId(2), Payload::Tombstone);
    let record = Record::Lww(LwwVersion { stamp, node, payload, expires_at: None, request: None });
    let key = |number: u32| Key::new(number.to_string(), "").expect("a valid key");
    let keys = Vec::from_iter((0..2_000).map(|n| schema::record_key(TREE.partition, TREE.keyspace, &key(n))));
    let (storage, mut records) = (MemoryStorage::default(), Batch::new());
    for key in &keys {
        records.put(key.clone(), stored::encode(key, None, &codec::encode_record(&record)));
    }
    storage.write(&records).expect("written");

    let running = Arc::new(OnceLock::<Committer>::new());
    let (deleter, first) = (running.clone(), keys[0].clone());
    let on_key = move |key: &[u8]| {
        if key == first {
            let mut batch = Batch::new();
            batch.delete(key);
            deleter.get().expect("started").writer().write(&batch).expect("deleted");
        }
        Ok(())
    };
    let maps = watch::Sender::new(Arc::new(map(3)));
    let parts = samples::parts(Arc::new(Watched { storage, on_key }), maps.subscribe());
    let committer = Committer::start(parts, CommitMode::Inline, &Tasks::default()).expect("started");
    let committer = running.get_or_init(|| committer);

    // The clock is paused, so the time is over as soon as the task has nothing more to do.
    let task = warm_up::run(committer.clone(), CommitMode::Inline);
    assert!(
        tokio::time::timeout(Duration::from_secs(1), task).await.is_err(),
        "a task that ends stops the node"
    );
    assert_eq!(committer.writer().cached_version(&keys[0]), None);
    assert!(keys[1..].iter().all(|key| committer.writer().cached_version(key) == Some((stamp, node))));
}

#[test]
fn a_record_that_is_known_to_be_damaged_is_not_replaced() {
    let node = Node::new(1 << 20);
    node.apply(5, 2, Origin::Write).expect("applied");
    node.damage();
    assert!(node.apply(4, 2, Origin::Write).is_err(), "an older version must read the record");
    assert!(node.apply(6, 2, Origin::Write).is_err());
}

#[test]
fn a_record_that_a_rebuilt_tree_has_left_out_is_not_replaced() {
    let node = Node::new(1 << 20);
    node.apply(5, 2, Origin::Write).expect("applied");
    node.damage();
    node.writer.forest.lock().written_over_damage(&node.key);
    super::rebuild(&node.writer);
    assert!(node.apply(6, 2, Origin::Write).is_err());
    assert_eq!(node.writer.forest.lock().root(TREE), Some((Sum::default(), 0)));
}
