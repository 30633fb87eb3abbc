//! The counts follow drawn writes exactly, and guesses are corrected.

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::ring::histories::HistoryUpdate;
use crate::ring::keyspaces::KeyspaceChange;
use crate::ring::layout::NewKeyspace;
use crate::ring::modes::ModesUpdate;
use crate::ring::release::ReleaseLevel;
use crate::ring::samples;
use crate::storage::memory::MemoryStorage;
use crate::types::ids::NodeId;
use crate::types::key::Key;
use crate::types::policy::Conflicts;
use crate::version::fingerprint::RecordFingerprint;
use crate::version::hlc::Stamp;
use crate::version::record::{LwwVersion, Payload, Record};

fn live(live_bytes: u64) -> KeyspaceSize {
    KeyspaceSize { live_bytes, ..KeyspaceSize::default() }
}

struct Replica {
    map: ClusterMap,
    storage: MemoryStorage,
    meter: Meter,
    /// The bytes of each row, with its key.
    rows: BTreeMap<Vec<u8>, u64>,
}

impl Replica {
    /// The keyspaces `a` and `b` have a history each, and only `a` has a quota.
    fn new() -> Replica {
        let mut map = ClusterMap { level: ReleaseLevel::NEWEST, ..samples::map(3) };
        for (name, quota) in [("a", Some(1 << 30)), ("b", None)] {
            let history = Some(HistoryUpdate { wanted: Some(true), ..HistoryUpdate::default() });
            let modes = ModesUpdate { quota: Some(quota), history, ..ModesUpdate::default() };
            let keyspace = NewKeyspace { modes, ..NewKeyspace::with_defaults(name, Conflicts::Cas) };
            map = samples::changed(&map, KeyspaceChange::Create(keyspace));
        }
        let meter = Meter::default();
        meter.follow(&map);
        meter.note_aligned(meter.keyspaces());
        Replica { map, storage: MemoryStorage::new(), meter, rows: BTreeMap::new() }
    }

    fn id(&self, name: &str) -> KeyspaceId {
        self.map.keyspace(name).expect("a keyspace").id
    }

    fn row(&self, name: &str, number: u16) -> Vec<u8> {
        let key = Key::new(number.to_string(), "").expect("a key");
        schema::record_key(PartitionId(number % 2), self.id(name), &key)
    }

    /// With `None` the row is purged.
    fn write(&mut self, key: &[u8], value: Option<usize>) {
        self.store(key, value.map(|bytes| vec![0; bytes]));
    }

    fn store(&mut self, key: &[u8], value: Option<Vec<u8>>) {
        let before = self.rows.remove(key).map(|_| RecordFingerprint(0));
        self.rows.extend(value.as_ref().map(|value| (key.to_vec(), (key.len() + value.len()) as u64)));
        let write = match value {
            Some(value) => Write::Put(key.to_vec(), Bytes::from(value)),
            None => Write::Delete(key.to_vec()),
        };
        let batch = Batch { writes: vec![write] };
        let change = HashedChange { before, after: None, dead_since: None };
        let replacements = self.meter.before_write(&self.storage, &[(key, change)], &batch, false);
        self.storage.write(&batch).expect("written");
        self.meter.written(&replacements);
    }

    fn restart(&mut self, typical_bytes: u64) {
        self.meter = Meter::default();
        self.meter.follow(&self.map);
        assert_eq!(self.meter.usage(&self.map, self.id("a")), None, "it would seem empty");
        self.meter.note_aligned(self.meter.keyspaces());
        for keyspace in self.meter.keyspaces() {
            for partition in self.map.partitions.all() {
                let is_in = |key: &&Vec<u8>| schema::split_range(key) == Some((partition, keyspace));
                let rows = self.rows.keys().filter(is_in).count() as i64;
                self.meter.align(TreeId { partition, keyspace }, rows..=rows, live(typical_bytes));
            }
        }
    }

    fn used(&self, name: &str) -> u64 {
        self.meter.usage(&self.map, self.id(name)).expect("aligned").iter().map(|(_, tree)| tree.bytes).sum()
    }

    fn is_counted(&self) -> bool {
        self.meter.usage(&self.map, self.id("a")).expect("aligned").iter().all(|(_, tree)| tree.is_counted)
    }

    fn write_drawn(&mut self, rng: &mut StdRng) {
        let key = self.row("a", rng.random_range(0..40));
        let is_purged = self.rows.contains_key(&key) && rng.random_bool(0.2);
        self.write(&key, if is_purged { None } else { Some(1 << rng.random_range(0..14)) });
    }
}

#[test]
fn each_write_counts_exactly_and_needs_no_reading() {
    let rng = &mut StdRng::seed_from_u64(1);
    let mut replica = Replica::new();
    // The cache of lengths must do alone.
    replica.storage.set_busy_every(1);
    for _ in 0..500 {
        replica.write_drawn(rng);
        assert_eq!(replica.used("a"), replica.rows.values().sum::<u64>());
    }
    assert_eq!(replica.meter.0.lock().due(), []);
}

#[test]
fn tombstones_count_apart_when_they_are_written_and_when_they_are_read() {
    let mut replica = Replica::new();
    replica.storage.set_busy_every(1);
    let sizes = |replica: &Replica| {
        let usage = replica.meter.usage(&replica.map, replica.id("a")).expect("aligned");
        Vec::from_iter(usage.iter().map(|(_, tree)| (tree.bytes, tree.dead_bytes)))
    };
    let [deleted, kept] = [0, 2].map(|number| replica.row("a", number));
    let payload = Payload::Tombstone;
    let tombstone = LwwVersion { stamp: Stamp(1), node: NodeId(1), payload, expires_at: None, request: None };
    replica.write(&kept, Some(100));
    replica.write(&deleted, Some(5_000));
    replica.store(&deleted, Some(stored::encode_unmarked(&deleted, &Record::Lww(tombstone))));
    let [live, dead] = [replica.rows[&kept], replica.rows[&deleted]];
    assert_eq!(sizes(&replica), [(live, dead)]);
    replica.restart(77);
    replica.meter.correct(&replica.storage, u64::MAX);
    assert_eq!(sizes(&replica), [(live, dead)]);
    replica.map.level = ReleaseLevel(15);
    assert_eq!(sizes(&replica), [(live + dead, 0)]);
    replica.write(&deleted, None);
    assert_eq!(sizes(&replica), [(live, 0)]);
}

#[test]
fn overwrites_of_rows_that_were_read_need_no_further_reading() {
    let rng = &mut StdRng::seed_from_u64(1);
    let mut replica = Replica::new();
    (0..100).for_each(|_| replica.write_drawn(rng));
    replica.restart(77);
    replica.meter.correct(&replica.storage, u64::MAX);
    replica.storage.set_busy_every(1);
    (0..100).for_each(|_| replica.write_drawn(rng));
    assert_eq!(replica.used("a"), replica.rows.values().sum::<u64>());
    assert_eq!(replica.meter.0.lock().due(), []);
}

#[test]
fn a_row_that_comes_back_with_its_partition_counts_with_its_new_length() {
    let mut replica = Replica::new();
    let key = replica.row("a", 0);
    replica.write(&key, Some(10));
    let tree = TreeId { partition: PartitionId(0), keyspace: replica.id("a") };
    replica.meter.align(tree, 0..=0, live(0));
    replica
        .storage
        .write(&Batch { writes: vec![Write::Put(key.clone(), vec![0; 5_000].into())] })
        .expect("written");
    replica.meter.forget_length(&key);
    replica.meter.align(tree, 1..=1, live(77));
    replica.meter.correct(&replica.storage, u64::MAX);
    replica.write(&key, Some(20));
    assert_eq!(replica.used("a"), key.len() as u64 + 20);
}

#[test]
fn a_length_that_was_read_before_the_quotas_changed_is_not_noted() {
    let replica = Replica::new();
    let slot = Slot::of(&replica.row("a", 0));
    let emptyings = replica.meter.0.lock().emptyings;
    replica.meter.follow(&samples::map(3));
    replica.meter.follow(&replica.map);
    replica.meter.note_read(&[(slot, 7)], emptyings);
    assert_eq!(replica.meter.0.lock().lengths.get(slot), None);
}

#[test]
fn guesses_are_corrected_beside_writes_in_steps_of_any_size() {
    for seed in 0..20 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let mut replica = Replica::new();
        (0..100).for_each(|_| replica.write_drawn(rng));
        replica.restart(77);
        assert_eq!(replica.used("a"), 77 * replica.rows.len() as u64);
        assert!(!replica.is_counted());
        replica.storage.set_busy_every(2);
        let budget = rng.random_range(1..30_000);
        for step in 0..150 {
            if step < 50 {
                replica.write_drawn(rng);
            }
            replica.meter.correct(&replica.storage, budget);
        }
        let bytes: u64 = replica.rows.values().sum();
        assert!(replica.used("a").abs_diff(bytes) <= bytes / PARTS_IN_DOUBT, "seed {seed}");
        assert!(replica.is_counted());
    }
}

#[test]
fn a_page_counts_only_for_the_keyspace_of_its_history() {
    let mut replica = Replica::new();
    let histories = replica.map.modes.histories.clone();
    let volume = histories.volumes.values().next().expect("a volume").keyspace;
    let [own, other] = ["a", "b"].map(|name| {
        let (log, _) = histories.open_log(replica.id(name)).expect("a log");
        let key = Key::new(format!("{}/0/0", log.0), "0000000000").expect("the key of a page");
        schema::record_key(PartitionId(0), volume, &key)
    });
    replica.write(&own, Some(1_000));
    replica.write(&other, Some(50_000));
    replica.write(&replica.row("b", 1), Some(50_000));
    assert_eq!(replica.used("a"), replica.rows[&own]);
    replica.restart(25_000);
    assert_eq!(replica.used("a"), 0, "a guess could be of another keyspace's pages");
    replica.meter.correct(&replica.storage, u64::MAX);
    assert_eq!(replica.used("a"), replica.rows[&own]);
}

#[test]
fn a_tree_that_is_being_rebuilt_is_read_even_if_a_write_came_first() {
    let mut replica = Replica::new();
    replica.write(&replica.row("a", 0), Some(9_000));
    replica.meter = Meter::default();
    replica.meter.follow(&replica.map);
    replica.write(&replica.row("a", 2), Some(10));
    replica.meter.align(
        TreeId { partition: PartitionId(0), keyspace: replica.id("a") },
        1..=i64::MAX,
        live(0),
    );
    replica.meter.note_aligned(replica.meter.keyspaces());
    assert!(!replica.is_counted());
    replica.meter.correct(&replica.storage, u64::MAX);
    assert_eq!(replica.used("a"), replica.rows.values().sum::<u64>());
}
