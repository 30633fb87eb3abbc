//! Opens the data directory of a stopped node, to look into it.
//!
//! The storage engine is opened for writing, as a node opens it. After a crash the engine must first recover
//! its files before they can be read. The next start of the node would do exactly the same.
//!
//! Invariants:
//! 1. While this code has the directory open, no node can start on it. While a node runs on it, this code
//!    can't open it.
//! 2. Nothing is created in a directory that does not belong to a node. No record is written, except by
//!    `give-up`.
//! 3. All files still belong to the user that the node runs as, even if root looks into the directory.
//!
//! Only what this node stores is shown. The cluster map is the last one that this node has stored.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::Path;

use crate::cli::output::{CliError, Exit};
use crate::node::cluster::maps::stored_map;
use crate::node::host::datadir::{DataDir, DataDirError, Identity, keep_new_files_private};
use crate::node::host::owner::act_as_owner_of;
use crate::node::lifecycle::old_cluster::mark_before_opening;
use crate::replica::stored::{self, LoadError, Stored};
use crate::ring::layout::ClusterMap;
use crate::ring::preflist::{PreferenceList, preference_list};
use crate::storage::disk;
use crate::storage::{Storage, StorageError, schema};
use crate::types::ids::{KeyspaceId, PartitionId};
use crate::types::key::{Key, Position};
use crate::types::policy::Keyspace;
use crate::types::time::WallMs;
use crate::version::record::{Payload, Record};

/// How many damaged records of a partition are listed. Further ones are only counted.
const DAMAGED_TOLD: usize = 20;

/// The open data directory of a stopped node.
pub struct Offline {
    /// The node and cluster that the directory belongs to.
    pub identity: Identity,
    /// The last cluster map that the node has stored.
    pub map: ClusterMap,
    /// The records of the node. This field must be declared before `_dir`. Fields are dropped in order, so
    /// the storage is closed before the lock of the directory is released.
    pub storage: Box<dyn Storage>,
    _dir: DataDir,
}

/// Where a key is stored.
pub struct KeyLocation {
    /// The keyspace of the key.
    pub keyspace: Keyspace,
    /// The position of the key on the ring.
    pub position: Position,
    /// The partition that the key belongs to.
    pub partition: PartitionId,
    /// The home replicas and fallbacks of the partition.
    pub list: PreferenceList,
}

impl Offline {
    /// Locks and opens the data directory of a stopped node.
    pub fn open(path: &Path) -> Result<Offline, CliError> {
        act_as_owner_of(path);
        keep_new_files_private();
        let dir = DataDir::open_existing(path).map_err(|error| match error {
            DataDirError::InUse(_) => CliError::error(format!(
                "--data-dir: {error}: stop that node first. Without --data-dir, `quoral inspect record` and the like ask the running cluster"
            )),
            other => CliError::error(format!("--data-dir: {other}")),
        })?;
        let at = dir.storage_path();
        let failed = |error: &dyn std::fmt::Display| CliError::error(format!("{}: {error}", at.display()));
        if disk::engine_in(&at).is_none() {
            return Err(failed(&"the node has not stored anything yet"));
        }
        mark_before_opening(&dir).map_err(|error| failed(&error))?;
        let storage = disk::open(&at, disk::Options::default()).map_err(|error| failed(&error))?;
        let map = stored_map(&storage).map_err(|error| failed(&error))?;
        let map = map.ok_or_else(|| failed(&"the node has not stored a cluster map yet"))?;
        Ok(Offline { identity: dir.identity(), map, storage: Box::new(storage), _dir: dir })
    }

    /// Returns where a key is stored. Returns an error if the keyspace does not exist.
    pub fn place(&self, keyspace: &str, key: &Key) -> Result<KeyLocation, CliError> {
        let Some(keyspace) = self.map.keyspace(keyspace) else {
            // A running node returns the same error if the keyspace does not exist.
            let mut error = CliError::error(format!("keyspace: there is no keyspace {keyspace:?}"));
            error.code = "NOT_FOUND";
            return Err(error);
        };
        let position = Position::of(&keyspace.name, key.partition_key());
        let partition = self.map.partitions.of(position);
        let list = preference_list(&self.map, keyspace, partition);
        Ok(KeyLocation { keyspace: keyspace.clone(), position, partition, list })
    }

    /// Reads the stored value of a key; `None` if the node does not have the key.
    pub fn found(&self, place: &KeyLocation, key: &Key) -> Result<Option<FoundRecord>, CliError> {
        let storage_key = schema::record_key(place.partition, place.keyspace.id, key);
        let value = self.storage.get(&storage_key).map_err(|error| storage_error(&error))?;
        Ok(value.map(|value| FoundRecord::of(&storage_key, value)))
    }

    /// Counts what is stored of a partition. Values that expire before `now` count as expired.
    pub fn census(&self, partition: PartitionId, now: WallMs) -> Result<Census, CliError> {
        Census::of(&*self.storage, partition, now).map_err(|error| storage_error(&error))
    }
}

/// The error for a failure of the storage engine.
pub fn storage_error(error: &StorageError) -> CliError {
    CliError::new(Exit::Error, format!("storage: {error}"))
}

/// The stored value of a key, which may be damaged.
pub struct FoundRecord {
    /// The stored bytes.
    pub raw: Vec<u8>,
    /// Says whether marker, format and checksum are correct, or what is wrong with them.
    pub seal: Result<(), String>,
    /// The decoded record, or the reason why it can't be decoded.
    pub stored: Result<Stored, String>,
}

impl FoundRecord {
    fn of(storage_key: &[u8], raw: Vec<u8>) -> FoundRecord {
        let seal = schema::open(storage_key, &raw).map(|_| ()).map_err(|damaged| damaged.to_string());
        let stored = stored::decode(storage_key, &raw).map_err(|error| match error {
            LoadError::Damaged(why) => why,
            LoadError::Storage(error) => error.to_string(),
        });
        FoundRecord { raw, seal, stored }
    }
}

/// How much of one keyspace is stored in a partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// The number of records, including damaged ones.
    pub records: u64,
    /// The number of versions in the records that can be read.
    pub versions: u64,
    /// The number of siblings: versions in records that have more than one version.
    pub siblings: u64,
    /// The number of versions that are tombstones.
    pub tombstones: u64,
    /// The number of values that have expired.
    pub expired: u64,
    /// The size of all keys and values in their stored form, in bytes.
    pub bytes: u64,
    /// The number of records that can't be read.
    pub damaged: u64,
}

/// A record that can't be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DamagedRecord {
    /// The keyspace of the record.
    pub keyspace: KeyspaceId,
    /// The key of the record.
    pub key: Key,
    /// What is wrong with the record.
    pub why: String,
}

/// What the node has stored of one partition.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Census {
    /// The numbers of each keyspace that has records in the partition.
    pub keyspaces: BTreeMap<KeyspaceId, Counts>,
    /// The first damaged records, at most [`DAMAGED_TOLD`].
    pub damaged: Vec<DamagedRecord>,
    /// The number of entries whose storage key is not that of a valid record.
    pub strays: u64,
}

impl Census {
    fn of(storage: &dyn Storage, partition: PartitionId, now: WallMs) -> Result<Census, StorageError> {
        let mut census = Census::default();
        let prefix = schema::partition_prefix(partition);
        let end = schema::prefix_end(&prefix);
        let to = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        storage.scan(Bound::Included(&prefix), to, false, &mut |storage_key, value| {
            census.add(storage_key, value, now);
            true
        })?;
        Ok(census)
    }

    fn add(&mut self, storage_key: &[u8], value: &[u8], now: WallMs) {
        let Some((_, keyspace, key)) = schema::split_record_key(storage_key) else {
            self.strays += 1;
            return;
        };
        let counts = self.keyspaces.entry(keyspace).or_default();
        counts.records += 1;
        counts.bytes += (storage_key.len() + value.len()) as u64;
        match stored::decode(storage_key, value) {
            Ok(Stored { record, .. }) => counts.add(&record, now),
            Err(error) => {
                counts.damaged += 1;
                if self.damaged.len() < DAMAGED_TOLD {
                    self.damaged.push(DamagedRecord { keyspace, key, why: error.to_string() });
                }
            }
        }
    }

    /// Whether all records of the partition can be read.
    pub fn is_sound(&self) -> bool {
        self.strays == 0 && self.keyspaces.values().all(|counts| counts.damaged == 0)
    }
}

impl Counts {
    fn add(&mut self, record: &Record, now: WallMs) {
        let versions = record.versions() as u64;
        self.versions += versions;
        self.siblings += if versions > 1 { versions } else { 0 };
        let mut count = |payload: &Payload, expires_at: Option<WallMs>| match payload {
            Payload::Tombstone => self.tombstones += 1,
            Payload::Value(_) if expires_at.is_some_and(|at| at <= now) => self.expired += 1,
            Payload::Value(_) => {}
        };
        match record {
            Record::Lww(version) => count(&version.payload, version.expires_at),
            Record::Cas(version) => count(&version.register.payload, version.register.expires_at),
            Record::Siblings(set) => set.iter().for_each(|s| count(&s.payload, s.expires_at)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Batch;
    use crate::storage::memory::MemoryStorage;
    use crate::types::ids::{ActorEpoch, Incarnation, NodeId};
    use crate::version::codec::encode_record;
    use crate::version::dvv::{Actor, Context, Dot};
    use crate::version::hlc::Stamp;
    use crate::version::record::{LwwVersion, Sibling};

    const PARTITION: PartitionId = PartitionId(7);

    fn lww(payload: Payload, expires_at: Option<u64>) -> Record {
        let expires_at = expires_at.map(WallMs);
        Record::Lww(LwwVersion { stamp: Stamp(1), node: NodeId(1), payload, expires_at, request: None })
    }

    fn sibling(counter: u64, payload: Payload) -> Sibling {
        let actor = Actor { node: NodeId(1), incarnation: Incarnation(1), epoch: ActorEpoch(1) };
        let dot = Dot { actor, counter };
        Sibling { dot, past: Context::new(), request: None, stamp: Stamp(1), payload, expires_at: None }
    }

    fn value() -> Payload {
        Payload::Value("v".into())
    }

    fn place(name: &str, keyspace: u32, partition: u16) -> (Key, Vec<u8>) {
        let key = Key::new(name.to_string(), "").expect("within the limits");
        let storage_key = schema::record_key(PartitionId(partition), KeyspaceId(keyspace), &key);
        (key, storage_key)
    }

    #[test]
    fn a_census_counts_one_partition_by_keyspace() {
        let storage = MemoryStorage::new();
        let mut batch = Batch::new();
        let mut bytes = [0; 3];
        for (name, keyspace, partition, record) in [
            ("a", 1, 7, lww(value(), None)),
            ("b", 1, 7, lww(Payload::Tombstone, Some(5))),
            ("c", 1, 7, lww(value(), Some(10))),
            ("d", 1, 7, lww(value(), Some(11))),
            ("e", 2, 7, Record::Siblings(vec![sibling(1, value()), sibling(2, Payload::Tombstone)])),
            ("f", 2, 7, Record::Siblings(vec![sibling(1, value())])),
            ("before", 1, 6, lww(value(), None)),
            ("behind", 1, 8, lww(value(), None)),
        ] {
            let (_, storage_key) = place(name, keyspace, partition);
            let sealed = stored::encode(&storage_key, None, &encode_record(&record));
            if partition == 7 {
                bytes[keyspace as usize] += (storage_key.len() + sealed.len()) as u64;
            }
            batch.put(storage_key, sealed);
        }
        storage.write(&batch).expect("written");
        let census = Census::of(&storage, PARTITION, WallMs(10)).expect("counted");
        let one = Counts {
            records: 4,
            versions: 4,
            tombstones: 1,
            expired: 1,
            bytes: bytes[1],
            ..Counts::default()
        };
        let two = Counts {
            records: 2,
            versions: 3,
            siblings: 2,
            tombstones: 1,
            bytes: bytes[2],
            ..Counts::default()
        };
        assert_eq!(census.keyspaces, [(KeyspaceId(1), one), (KeyspaceId(2), two)].into());
        assert!(census.is_sound());
    }

    #[test]
    fn damaged_records_are_counted_and_listed() {
        let storage = MemoryStorage::new();
        let mut batch = Batch::new();
        for index in 0..30 {
            let (_, storage_key) = place(&format!("k{index:02}"), 1, 7);
            // The value has the checksum of another key, as if it was stored under the wrong one.
            batch.put(storage_key, stored::encode(b"other", None, &encode_record(&lww(value(), None))));
        }
        batch.put(&b"d\0\x07\0"[..], &b"junk"[..]);
        storage.write(&batch).expect("written");
        let census = Census::of(&storage, PARTITION, WallMs(0)).expect("counted");
        let counts = census.keyspaces[&KeyspaceId(1)];
        assert_eq!((counts.records, counts.damaged, counts.versions, census.strays), (30, 30, 0, 1));
        assert_eq!(census.damaged.len(), DAMAGED_TOLD);
        let first = (0..30).map(|index| place(&format!("k{index:02}"), 1, 7)).min_by(|a, b| a.1.cmp(&b.1));
        assert_eq!(census.damaged[0].key, first.expect("one of 30").0);
        assert!(census.damaged[0].why.contains("checksum"), "{}", census.damaged[0].why);
        assert!(!census.is_sound());
    }

    #[test]
    fn a_found_value_tells_a_bad_seal_from_a_bad_record() {
        let (_, storage_key) = place("k", 1, 7);
        let good = stored::encode(&storage_key, None, &encode_record(&lww(value(), None)));
        let found = FoundRecord::of(&storage_key, good.clone());
        assert_eq!(found.stored.expect("good").record, lww(value(), None));
        let mut flipped = good;
        *flipped.last_mut().expect("not empty") ^= 1;
        let found = FoundRecord::of(&storage_key, flipped.clone());
        assert!(found.seal.expect_err("flipped").contains("checksum"));
        assert!(found.stored.is_err());
        assert_eq!(found.raw, flipped);
        // The first byte says that there is no local mark.
        let found = FoundRecord::of(&storage_key, schema::seal(&storage_key, b"\0no record"));
        assert_eq!(found.seal, Ok(()));
        assert!(found.stored.expect_err("no record").contains("wrong marker"));
    }
}
