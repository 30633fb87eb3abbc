//! The hidden index of a keyspace with a history (`src/replica/unfiled.rs`), on one node.

use std::sync::Arc;

use quoral::replica::index::{self, BuildStep, ListEntries, Unlisted};
use quoral::replica::stored;
use quoral::replica::unfiled;
use quoral::replica::unfiled_entries::UnfiledEntries;
use quoral::ring::histories::HistoryUpdate;
use quoral::ring::keyspaces::{KeyspaceChange, KeyspaceUpdate};
use quoral::ring::layout::{ClusterMap, NewKeyspace};
use quoral::ring::modes::ModesUpdate;
use quoral::ring::release::ReleaseLevel;
use quoral::ring::samples;
use quoral::storage::memory::MemoryStorage;
use quoral::storage::span::successor;
use quoral::storage::{Batch, Storage, StorageError, schema};
use quoral::types::ids::{KeyspaceId, LogId, PartitionId};
use quoral::types::index::IndexId;
use quoral::types::limits::{PARTITION_KEY_BYTES, UNFILED_ENTRIES_BYTES};
use quoral::types::policy::Conflicts;
use quoral::types::time::WallMs;
use quoral::version::cas::holder::{AttemptId, Holder, Token};
use quoral::version::cas::outbox::{Date, Entry, Image, Origin, Outbox};
use quoral::version::cas::version::{CasVersion, Hold, Register};
use quoral::version::codec;
use quoral::version::hlc::Stamp;
use quoral::version::record::Record;
use rand::RngExt as _;

use super::key;
use crate::cas::{ballot, pick, seeds};

const NAME: &str = "orders";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Purged,
    Filed,
    Held,
    Unfiled,
}

fn record(state: State) -> Record {
    let mut register = Register { stamp: Stamp(1), ..Register::ABSENT };
    let entry =
        Entry { stamp: Stamp(1), date: Date::sure(WallMs(1)), origin: Origin::Client, old: Image::ABSENT };
    let holder = Holder::named(Token([1; 16]), AttemptId(1));
    match state {
        State::Purged | State::Filed => {}
        State::Held => register.hold = Some(Arc::new(Hold { holder, change: None })),
        State::Unfiled => register.outbox = Some(Arc::new(Outbox { log: LogId(1), entries: vec![entry] })),
    }
    Record::Cas(Arc::new(CasVersion {
        ballot: ballot(1),
        is_vote: true,
        register,
        receipts: Default::default(),
    }))
}

struct Node {
    map: ClusterMap,
    keyspace: KeyspaceId,
    storage: MemoryStorage,
    entries: UnfiledEntries,
}

impl Node {
    fn without_history() -> Node {
        let create = KeyspaceChange::Create(NewKeyspace::with_defaults(NAME, Conflicts::Cas));
        let map = samples::changed(&ClusterMap { level: ReleaseLevel::NEWEST, ..samples::map(3) }, create);
        let keyspace = map.keyspace(NAME).expect("it was created").id;
        Node { map, keyspace, storage: MemoryStorage::new(), entries: UnfiledEntries::default() }
    }

    fn with_history() -> Node {
        let mut node = Node::without_history();
        node.switch(true);
        node.build();
        node
    }

    fn switch(&mut self, is_on: bool) {
        let history = Some(HistoryUpdate { wanted: Some(is_on), ..HistoryUpdate::default() });
        let update = KeyspaceUpdate {
            modes: ModesUpdate { history, ..ModesUpdate::default() },
            ..KeyspaceUpdate::default()
        };
        self.map = samples::changed(&self.map, KeyspaceChange::Update(NAME.into(), update));
    }

    fn id(&self) -> IndexId {
        self.map.modes.hidden_index(self.keyspace).expect("the keyspace has a log")
    }

    fn build(&self) {
        while let Some(step) =
            BuildStep::next(&self.storage, self.map.partitions, self.keyspace, self.id()).unwrap()
        {
            self.write(Batch { writes: step.hidden_changes(&self.storage).unwrap().writes }).unwrap();
        }
    }

    /// Writes as the commit thread does.
    fn write(&self, mut batch: Batch) -> Result<(), StorageError> {
        batch.writes.extend(
            index::changes(&self.storage, &|entry| self.entries.has(entry), &self.map.modes, &batch).writes,
        );
        self.entries.writing(&batch, || self.storage.write(&batch))
    }

    fn storage_key(&self, partition: u16, name: &str) -> Vec<u8> {
        schema::record_key(PartitionId(partition), self.keyspace, &key(name))
    }

    fn try_set(&self, partition: u16, name: &str, state: State) -> Result<(), StorageError> {
        let storage_key = self.storage_key(partition, name);
        let value = stored::encode(&storage_key, None, &codec::encode_record(&record(state)));
        let mut batch = Batch::new();
        if state == State::Purged {
            batch.delete(storage_key);
        } else {
            batch.put(storage_key, value);
        }
        self.write(batch)
    }

    fn set(&self, partition: u16, name: &str, state: State) {
        self.try_set(partition, name, state).unwrap();
    }

    /// The sorted names of the keys in some partitions. It lists them in pages of two.
    fn list(&self, entries: &UnfiledEntries, first: u16, last: u16) -> Result<Vec<String>, Unlisted> {
        let range = unfiled::range(&(PartitionId(first)..=PartitionId(last)));
        let mut request =
            ListEntries { keyspace: self.keyspace, id: self.id(), range, reverse: false, most: 2 };
        let mut names = Vec::new();
        loop {
            let (page, more) = entries.list(&self.storage, self.map.partitions, &request)?;
            let keys = page.iter().map(|entry| unfiled::record_of(entry).expect("an entry").1);
            names.extend(keys.map(|key| key.partition_key().escape_ascii().to_string()));
            if !more {
                names.sort();
                return Ok(names);
            }
            request.range.start = successor(page.last().expect("a page with more has an entry"));
        }
    }

    fn listed(&self) -> Vec<String> {
        self.list(&self.entries, 0, u16::MAX).unwrap()
    }

    /// Returns how many keys the sweep has deleted.
    fn sweep(&self) -> usize {
        let mut deleted = 0;
        loop {
            let batch = index::sweep(&self.storage, &self.map, &[]).unwrap();
            if batch.is_empty() {
                return deleted;
            }
            deleted += batch.writes.len();
            self.write(batch).unwrap();
        }
    }
}

#[test]
fn the_disk_and_the_copy_list_exactly_the_records_with_an_outbox_or_a_hold() {
    let names = ["a", "b", "c", "d", "e", "f"];
    let partitions = [0, 0, 3, 4, 7, u16::MAX];
    for (seed, mut random) in seeds(20) {
        let node = Node::with_history();
        let mut states = [State::Purged; 6];
        for _ in 0..40 {
            let at = random.random_range(0..names.len());
            let state = pick(&mut random, &[State::Purged, State::Filed, State::Held, State::Unfiled]);
            match random.random_range(0..10) {
                0 => node.storage.fail_next_write(StorageError::Full),
                1..4 => node.entries.load(&node.storage),
                _ => {}
            }
            if node.try_set(partitions[at], names[at], state).is_ok() {
                states[at] = state;
            }
            for (first, last) in [(0, u16::MAX), (0, 3), (4, 7)] {
                let is_listed = |at: &usize| {
                    matches!(states[*at], State::Held | State::Unfiled)
                        && (first..=last).contains(&partitions[*at])
                };
                let expected = Vec::from_iter((0..names.len()).filter(is_listed).map(|at| names[at]));
                assert_eq!(node.list(&node.entries, first, last).unwrap(), expected, "seed {seed}");
                assert_eq!(
                    node.list(&UnfiledEntries::default(), first, last).unwrap(),
                    expected,
                    "seed {seed}"
                );
            }
        }
    }
}

#[test]
fn a_node_lists_nothing_until_its_build_has_found_the_older_holds() {
    let mut node = Node::without_history();
    node.set(15, "held", State::Held);
    node.set(2, "plain", State::Filed);
    assert!(!node.map.modes.is_indexed(node.keyspace));
    node.switch(true);
    node.entries.load(&node.storage);
    node.set(1, "new", State::Unfiled);
    assert!(matches!(node.list(&node.entries, 0, 15), Err(Unlisted::Building { .. })));
    node.build();
    assert_eq!(node.listed(), ["held", "new"]);
    assert_eq!(node.map.modes.all_indexes().count(), 0, "users would see the index");
}

#[test]
fn a_listing_reads_no_entry_from_the_disk_unless_there_are_too_many() {
    let node = Node::with_history();
    node.entries.load(&node.storage);
    node.set(1, "a", State::Unfiled);
    let mut behind_its_back = Batch::new();
    let span = index::span(node.id());
    let stored_entries = &mut |storage_key: &[u8], value: &[u8]| {
        if value.is_empty() {
            behind_its_back.delete(storage_key);
        }
        true
    };
    node.storage.scan(span.bounds().0, span.bounds().1, false, stored_entries).unwrap();
    node.storage.write(&behind_its_back).unwrap();
    assert_eq!((behind_its_back.writes.len(), node.listed()), (1, vec!["a".to_owned()]));

    // A storage key has each zero byte twice.
    let many = UNFILED_ENTRIES_BYTES / (2 * PARTITION_KEY_BYTES);
    let long_name = |number: usize| format!("{number:\0>PARTITION_KEY_BYTES$}");
    (0..many).for_each(|number| node.set(2, &long_name(number), State::Unfiled));
    node.entries.load(&node.storage);
    assert_eq!(node.entries.count(), None);
    assert!(node.list(&node.entries, 0, 1).unwrap().is_empty(), "the listing is not from the disk");
    (many / 2..many).for_each(|number| node.set(2, &long_name(number), State::Filed));
    node.entries.load(&node.storage);
    assert_eq!(node.entries.count(), Some(many / 2));
}

#[test]
fn a_write_reads_the_old_record_only_if_the_entries_are_not_in_memory() {
    let node = Node::with_history();
    let storage_key = node.storage_key(1, "a");
    let mut garble = Batch::new();
    garble.put(storage_key.clone(), b"no record".to_vec());
    node.storage.write(&garble).unwrap();
    let mut purge = Batch::new();
    purge.delete(storage_key);
    let deletes = || {
        index::changes(&node.storage, &|entry| node.entries.has(entry), &node.map.modes, &purge).writes.len()
    };
    assert_eq!(deletes(), 1, "a record that can't be read may have an entry");
    node.entries.load(&node.storage);
    assert_eq!(deletes(), 0);
}

#[test]
fn a_damaged_record_keeps_its_entry_until_it_is_healed() {
    let node = Node::with_history();
    node.set(1, "a", State::Unfiled);
    let storage_key = node.storage_key(1, "a");
    let mut set_aside = Batch::new();
    set_aside.put(storage_key.clone(), stored::encode_set_aside(&storage_key, Some(&record(State::Filed))));
    node.write(set_aside).unwrap();
    assert_eq!(node.listed(), ["a"]);
    node.set(1, "a", State::Filed);
    assert!(node.listed().is_empty());
}

#[test]
fn the_index_outlives_its_log_and_goes_with_the_next_one_or_with_its_keyspace() {
    let mut node = Node::with_history();
    node.entries.load(&node.storage);
    node.set(1, "left", State::Unfiled);
    node.switch(false);
    assert_eq!(node.sweep(), 0);
    assert_eq!(node.listed(), ["left"]);

    let older_map = node.map.clone();
    node.switch(true);
    node.build();
    let under_older_map = index::sweep(&node.storage, &older_map, &[]).unwrap();
    assert!(under_older_map.is_empty(), "after a crash, entries can be newer than the stored map");
    assert_eq!(node.sweep(), 2, "the entry and the progress of the first index go");
    assert_eq!(node.listed(), ["left"]);

    node.map = samples::changed(&node.map, KeyspaceChange::Drop(NAME.into()));
    assert_eq!((node.sweep(), node.entries.count()), (2, Some(0)));
}
