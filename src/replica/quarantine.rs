//! Sets damaged records aside, and restores them from the other home replicas.
//!
//! The damaged bytes are moved to a key of their own, where an operator can inspect them. Under the record's
//! key a *damage mark* is stored. While it is there, reads of the key fail as damaged, not as "not found", so
//! this replica counts in no quorum for the key. Records that arrive meanwhile by repairs and hints are
//! merged and kept with the mark, so they are not lost. When all other home replicas have answered
//! (`replica::heal`), the mark is replaced by the merge of their answers and of what has arrived.
//!
//! Invariants:
//! 1. A damaged record is served again only when every other home replica has answered: with its record, that
//!    it has none, or that its own is damaged too. So the restored record has all versions that the other
//!    replicas could give.
//! 2. A restored record has no local mark, so its node begins a new line of dots.
//! 3. The bytes kept for inspection are limited. The oldest entries of healed records are deleted first;
//!    after that new entries keep no bytes.
//!
//! If no replica has a version, an operator can give the record up ([`give_up`]). That never happens by
//! itself.
//!
//! Caveat: only a limited number of records wait to be healed at a time. The others are found again by the
//! next read or the next pass of the scrub.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use serde::{Deserialize, Serialize};

use super::stored::{self, Damage, LoadError, RecordState};
use crate::storage::schema;
use crate::storage::{Batch, Storage, StorageError, Write};
use crate::types::limits::{
    QUARANTINE_BYTES, QUARANTINE_ENTRIES, QUARANTINE_RECORD_BYTES, QUARANTINE_WAITING,
};
use crate::types::time::WallMs;
use crate::version::codec;
use crate::version::record::{Change, Record};

/// What the node stores about a damaged record, so that an operator can inspect it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuarantineEntry {
    /// When the damage was found.
    pub found_at: WallMs,
    /// What was wrong with the record. After it was healed, this text also says how, unless it was restored
    /// from the other replicas.
    pub why: String,
    /// The length of the damaged value in bytes.
    pub bytes: u64,
    /// The first bytes of the damaged value, up to a limit.
    pub found: Vec<u8>,
    /// When the record was healed; `None` if that has not happened yet.
    pub healed_at: Option<WallMs>,
}

impl QuarantineEntry {
    fn write(&self, storage_key: &[u8]) -> Write {
        let key = schema::quarantine_key(storage_key);
        // Encoding can't fail: a Vec grows as needed, and serializing an entry never returns an error.
        let body = postcard::to_extend(self, Vec::new()).expect("a Vec takes any entry");
        let value = schema::seal(&key, &body);
        Write::Put(key, value.into())
    }

    /// Decodes a quarantine entry that was read from `key`. The error says what is wrong with the entry.
    pub fn read(key: &[u8], value: &[u8]) -> Result<QuarantineEntry, String> {
        let body = schema::open(key, value).map_err(|damaged| damaged.to_string())?;
        match postcard::take_from_bytes(body) {
            Ok((entry, [])) => Ok(entry),
            _ => Err("it is not an entry of the quarantine".into()),
        }
    }
}

/// A function that gets the storage key of a damaged record, and either its quarantine entry or a text that
/// says why the entry can't be read.
pub type Visit<'a> = &'a mut dyn FnMut(&[u8], Result<QuarantineEntry, String>);

/// Calls `visit` for each entry in quarantine, in the order of the storage keys.
pub fn visit(storage: &dyn Storage, visit: Visit<'_>) -> Result<(), StorageError> {
    let from = [schema::QUARANTINE_TAG];
    let to = [schema::QUARANTINE_TAG + 1];
    storage.scan(Bound::Included(&from), Bound::Excluded(&to), false, &mut |key, value| {
        if let Some(storage_key) = schema::split_quarantine_key(key) {
            visit(storage_key, QuarantineEntry::read(key, value));
        }
        true
    })
}

/// What the index of the quarantine knows about one entry.
#[derive(Debug, Clone, Copy)]
struct IndexEntry {
    found_at: WallMs,
    /// How many bytes of the damaged record are stored for inspection.
    bytes: u64,
    is_healed: bool,
}

/// The index of the quarantine: which entries there are, and which records wait to be healed.
#[derive(Debug, Default)]
pub struct Quarantine {
    /// The entries, by the storage key of the damaged record.
    index: BTreeMap<Vec<u8>, IndexEntry>,
    bytes: u64,
    waiting: BTreeSet<Vec<u8>>,
}

impl Quarantine {
    /// Reads all stored quarantine entries and makes the index from them.
    pub fn load(storage: &dyn Storage) -> Result<Quarantine, StorageError> {
        let mut quarantine = Quarantine::default();
        visit(storage, &mut |storage_key, entry| {
            // If a quarantine entry can't be read, its record may or may not be healed. The node finds out
            // when it reads the record itself.
            let entry = entry.ok();
            let is_healed = entry.as_ref().is_some_and(|entry| entry.healed_at.is_some());
            let bytes = entry.as_ref().map_or(0, |entry| entry.found.len() as u64);
            let found_at = entry.map_or(WallMs(0), |entry| entry.found_at);
            quarantine.note(storage_key, IndexEntry { found_at, bytes, is_healed });
            if !is_healed {
                quarantine.wait_for(storage_key);
            }
        })?;
        Ok(quarantine)
    }

    /// The storage keys of records that wait to be healed.
    pub fn waiting(&self) -> &BTreeSet<Vec<u8>> {
        &self.waiting
    }

    /// The number of records in quarantine, and the number of records that wait to be healed but have no
    /// quarantine entry.
    pub fn records(&self) -> usize {
        self.index.len() + self.not_kept()
    }

    /// The number of records that wait to be healed and have no entry in quarantine, because it is full.
    pub fn not_kept(&self) -> usize {
        let kept = self.index.iter().filter(|(key, line)| !line.is_healed && self.waiting.contains(*key));
        self.waiting.len() - kept.count()
    }

    /// Adds a record that waits to be healed, unless too many wait already.
    pub fn wait_for(&mut self, storage_key: &[u8]) {
        if self.waiting.len() < QUARANTINE_WAITING {
            self.waiting.insert(storage_key.to_vec());
        }
    }

    /// Panics if the limit on the kept bytes is applied to a wrong sum, or if more records wait than may.
    pub fn check_invariants(&self) {
        let bytes: u64 = self.index.values().map(|line| line.bytes).sum();
        assert_eq!(self.bytes, bytes, "the quarantine would seem full, or fill the disk");
        assert!(self.waiting.len() <= QUARANTINE_WAITING, "too many records wait to be healed");
    }

    fn note(&mut self, storage_key: &[u8], line: IndexEntry) {
        self.bytes += line.bytes;
        if let Some(old) = self.index.insert(storage_key.to_vec(), line) {
            self.bytes -= old.bytes;
        }
    }

    fn forget(&mut self, storage_key: &[u8]) {
        if let Some(old) = self.index.remove(storage_key) {
            self.bytes -= old.bytes;
        }
    }

    /// Makes room in the quarantine for an entry with `bytes` bytes, by deleting entries of healed records.
    /// Returns whether there is enough room now, and the deletes that the caller must write.
    fn make_room(&mut self, bytes: u64) -> (bool, Vec<Write>) {
        let mut deletes = Vec::new();
        let is_full =
            |q: &Quarantine| q.index.len() >= QUARANTINE_ENTRIES || q.bytes + bytes > QUARANTINE_BYTES;
        while is_full(self) {
            let healed = self.index.iter().filter(|(_, line)| line.is_healed);
            let Some(oldest) = healed.min_by_key(|(_, line)| line.found_at).map(|(key, _)| key.clone())
            else {
                return (false, deletes);
            };
            deletes.push(Write::Delete(schema::quarantine_key(&oldest)));
            self.forget(&oldest);
        }
        (true, deletes)
    }

    /// Adds a damaged record to the quarantine. Returns the writes that store its entry; the caller also
    /// writes the damage mark ([`mark`]).
    pub fn add(&mut self, storage_key: &[u8], now: WallMs, why: &str, found: &[u8]) -> Vec<Write> {
        self.wait_for(storage_key);
        self.forget(storage_key);
        let kept = &found[..found.len().min(QUARANTINE_RECORD_BYTES)];
        let (has_room, mut writes) = self.make_room(kept.len() as u64);
        let kept = if has_room { kept } else { &[] };
        if self.index.len() < QUARANTINE_ENTRIES {
            let entry = QuarantineEntry {
                found_at: now,
                why: why.into(),
                bytes: found.len() as u64,
                found: kept.to_vec(),
                healed_at: None,
            };
            writes.push(entry.write(storage_key));
            self.note(storage_key, IndexEntry { found_at: now, bytes: kept.len() as u64, is_healed: false });
        }
        writes
    }

    /// Notes that a damaged record is healed. Returns the writes that update its quarantine entry. If the
    /// record was not restored from the other replicas, `how` says what happened instead.
    pub fn healed(
        &mut self,
        storage: &dyn Storage,
        storage_key: &[u8],
        now: WallMs,
        how: Option<&str>,
    ) -> Result<Vec<Write>, StorageError> {
        self.waiting.remove(storage_key);
        let Some(line) = self.index.get_mut(storage_key) else { return Ok(Vec::new()) };
        line.is_healed = true;
        let key = schema::quarantine_key(storage_key);
        let entry = storage.get(&key)?.map(|value| QuarantineEntry::read(&key, &value));
        Ok(match entry {
            Some(Ok(entry)) => {
                let why = [Some(&entry.why[..]), how].into_iter().flatten().collect::<Vec<_>>().join("; ");
                vec![QuarantineEntry { healed_at: Some(now), why, ..entry }.write(storage_key)]
            }
            Some(Err(_)) => {
                self.forget(storage_key);
                vec![Write::Delete(key)]
            }
            None => Vec::new(),
        })
    }
}

/// The write that stores the damage mark under the record's key. `since` is the merge of all records that
/// have arrived for the key since the damage.
pub fn mark(storage_key: &[u8], since: Option<&Record>) -> Write {
    Write::Put(storage_key.to_vec(), stored::encode_set_aside(storage_key, since).into())
}

/// The result of [`heal`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Healing {
    /// Write this batch: it restores the record. The Merkle tree had no entry for the damaged record, so the
    /// change in this result has no earlier digest.
    Restored(Batch, Change),
    /// There is nothing to heal, because the key has no damage mark: the record was restored or deleted in
    /// the meantime, or was not set aside yet.
    NotDamaged,
    /// No replica has a version of the record, so it stays damaged.
    NoVersion,
}

/// Restores a damaged record: merges what the other replicas hold (`held`) and what has arrived since the
/// damage.
pub fn heal(storage: &dyn Storage, storage_key: &[u8], held: &[Record]) -> Result<Healing, LoadError> {
    let RecordState::Damaged(Damage { found: None, since, .. }) = stored::place(storage, storage_key)? else {
        return Ok(Healing::NotDamaged);
    };
    let mut merged: Option<Record> = None;
    for record in since.iter().chain(held) {
        match &mut merged {
            None => merged = Some(record.clone()),
            Some(merged) => {
                merged.merge(record).map_err(|mismatch| LoadError::Damaged(mismatch.to_string()))?;
            }
        }
    }
    let Some(record) = merged else { return Ok(Healing::NoVersion) };
    let record = record.without_vote().unwrap_or(record);
    let mut batch = Batch::new();
    batch.put(storage_key, stored::encode(storage_key, None, &codec::encode_record(&record)));
    let change = Change { before: None, after: Some(record.digest()), dead_since: record.dead_since() };
    Ok(Healing::Restored(batch, change))
}

/// Gives up a damaged record that was set aside. The returned batch stores the merge of the records that have
/// arrived for the key since then, or deletes the key if none has. `None` if the record is not damaged, or
/// was not set aside yet.
pub fn give_up(storage: &dyn Storage, storage_key: &[u8]) -> Result<Option<Batch>, LoadError> {
    let RecordState::Damaged(Damage { found: None, since, .. }) = stored::place(storage, storage_key)? else {
        return Ok(None);
    };
    let mut batch = Batch::new();
    match &since {
        Some(record) => {
            if let Some(dead) = record.dead_since() {
                batch.put(schema::dead_key(dead, storage_key), Vec::new());
            }
            batch.put(storage_key, stored::encode(storage_key, None, &codec::encode_record(record)));
        }
        None => batch.delete(storage_key),
    }
    Ok(Some(batch))
}

/// A summary of the damage that a node has found, for operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DamageReport {
    /// The number of damaged records that are not healed yet.
    pub waiting: u64,
    /// The number of records in quarantine.
    pub quarantined: u64,
    /// Whether the storage engine can't read some of its own files. Then the disk must be replaced.
    pub unreadable: bool,
    /// How many damaged files the storage engine has salvaged since the start.
    pub files: u64,
    /// The ranges of records that were lost with such files, and are not healed yet.
    pub lost_ranges: u64,
    /// Those of them of which no other replica has a complete copy.
    pub ranges_without_copy: u64,
    /// Whether the data directory has the folder of a damaged storage that was replaced.
    pub set_aside: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::apply::{self, ApplyOutcome};
    use crate::replica::request_memory::RequestMemory;
    use crate::storage::memory::MemoryStorage;
    use crate::types::ids::{KeyspaceId, NodeId, PartitionId};
    use crate::types::key::Key;
    use crate::version::hlc::Stamp;
    use crate::version::record::{LwwVersion, Payload};

    const NOW: WallMs = WallMs(1_000);

    fn storage_key(name: &str) -> Vec<u8> {
        let key = Key::new(name.to_string(), "").expect("a valid key");
        schema::record_key(PartitionId(1), KeyspaceId(1), &key)
    }

    fn lww(stamp: u64) -> Record {
        let payload = Payload::Value(format!("v{stamp}").into());
        Record::Lww(LwwVersion {
            stamp: Stamp(stamp),
            node: NodeId(1),
            payload,
            expires_at: None,
            request: None,
        })
    }

    fn write(storage: &MemoryStorage, writes: Vec<Write>) {
        storage.write(&Batch { writes }).expect("written");
    }

    fn set_aside(storage: &MemoryStorage, quarantine: &mut Quarantine, key: &[u8], found: &[u8]) {
        let mut writes = quarantine.add(key, NOW, "flipped", found);
        quarantine.check_invariants();
        writes.push(mark(key, None));
        write(storage, writes);
    }

    fn healed(storage: &MemoryStorage, key: &[u8], held: &[Record]) -> Healing {
        let healing = heal(storage, key, held).expect("readable");
        if let Healing::Restored(batch, _) = &healing {
            storage.write(batch).expect("written");
        }
        healing
    }

    #[test]
    fn what_comes_meanwhile_is_kept_and_not_answered() {
        let storage = MemoryStorage::default();
        let mut quarantine = Quarantine::default();
        let key = storage_key("k");
        set_aside(&storage, &mut quarantine, &key, b"junk");
        assert!(matches!(stored::load(&storage, &key), Err(LoadError::Damaged(_))));
        let memory = RequestMemory::default();
        for stamp in [5, 3] {
            let record = lww(stamp);
            let applied =
                apply::apply(&storage, &key, None, &record, &codec::encode_record(&record), false, &memory);
            let applied = applied.expect("readable");
            if let ApplyOutcome::Changed(batch) = &applied.outcome {
                storage.write(batch).expect("written");
            }
            assert_eq!((applied.outcome != ApplyOutcome::Unchanged, applied.change), (stamp == 5, None));
            assert!(matches!(stored::load(&storage, &key), Err(LoadError::Damaged(_))), "still");
        }
        let fresh =
            apply::apply(&storage, &key, None, &lww(9), &codec::encode_record(&lww(9)), true, &memory);
        assert!(matches!(fresh, Err(LoadError::Damaged(_))), "it would count in a write quorum: {fresh:?}");
        // If a replica has only an older version, the restored record still has the newer one.
        let Healing::Restored(_, change) = healed(&storage, &key, &[lww(4)]) else { panic!("not restored") };
        assert_eq!((change.before, change.after), (None, Some(lww(5).digest())));
        let found = stored::load(&storage, &key).expect("readable").expect("there");
        assert_eq!((found.record, found.line), (lww(5), None));
        assert_eq!(heal(&storage, &key, &[lww(7)]), Ok(Healing::NotDamaged));
    }

    #[test]
    fn a_place_of_which_nobody_has_a_version_stays_damaged() {
        let storage = MemoryStorage::default();
        let mut quarantine = Quarantine::default();
        let key = storage_key("k");
        set_aside(&storage, &mut quarantine, &key, b"junk");
        assert_eq!(healed(&storage, &key, &[]), Healing::NoVersion);
        assert!(matches!(stored::load(&storage, &key), Err(LoadError::Damaged(_))));
    }

    #[test]
    fn what_is_given_up_leaves_what_has_come_since() {
        let storage = MemoryStorage::default();
        let mut quarantine = Quarantine::default();
        let alone = storage_key("alone");
        let renewed = storage_key("renewed");
        let sound = storage_key("sound");
        for key in [&alone, &renewed] {
            write(&storage, vec![Write::Put(key.clone(), "junk".into())]);
            assert_eq!(give_up(&storage, key), Ok(None), "it is set aside first");
            set_aside(&storage, &mut quarantine, key, b"junk");
        }
        write(&storage, vec![mark(&renewed, Some(&lww(5)))]);
        let stored = stored::encode(&sound, None, &codec::encode_record(&lww(3)));
        write(&storage, vec![Write::Put(sound.clone(), stored.into())]);
        for (key, left) in [(&alone, None), (&renewed, Some(lww(5))), (&sound, Some(lww(3)))] {
            if let Some(batch) = give_up(&storage, key).expect("readable") {
                storage.write(&batch).expect("written");
                let writes = quarantine.healed(&storage, key, NOW, Some("given up")).expect("readable");
                write(&storage, writes);
            }
            let found = stored::load(&storage, key).expect("readable");
            assert_eq!(found.map(|found| found.record), left);
        }
        let mut whys = Vec::new();
        visit(&storage, &mut |_, entry| whys.push(entry.expect("sound").why)).expect("read");
        assert_eq!((whys, quarantine.waiting().len()), (vec!["flipped; given up".to_string(); 2], 0));
    }

    #[test]
    fn a_damaged_record_is_not_taken_for_one_that_was_set_aside() {
        let storage = MemoryStorage::default();
        let key = storage_key("k");
        write(&storage, vec![Write::Put(key.clone(), "junk".into())]);
        assert_eq!(heal(&storage, &key, &[lww(7)]), Ok(Healing::NotDamaged), "it is set aside first");
        let Ok(RecordState::Damaged(damage)) = stored::place(&storage, &key) else { panic!("it is damaged") };
        assert_eq!(damage.found.as_deref(), Some(&b"junk"[..]));
    }

    #[test]
    fn what_waits_and_what_is_kept_survives_a_restart() {
        let storage = MemoryStorage::default();
        let mut quarantine = Quarantine::default();
        for name in ["a", "b"] {
            set_aside(&storage, &mut quarantine, &storage_key(name), b"junk");
        }
        let writes = quarantine.healed(&storage, &storage_key("a"), WallMs(2_000), None).expect("readable");
        write(&storage, writes);
        let loaded = Quarantine::load(&storage).expect("readable");
        assert_eq!(loaded.waiting(), &[storage_key("b")].into());
        let mut entries = Vec::new();
        visit(&storage, &mut |key, entry| entries.push((key.to_vec(), entry.expect("readable"))))
            .expect("read");
        let entry = |healed_at| QuarantineEntry {
            found_at: NOW,
            why: "flipped".into(),
            bytes: 4,
            found: b"junk".to_vec(),
            healed_at,
        };
        let expected = [(storage_key("b"), entry(None)), (storage_key("a"), entry(Some(WallMs(2_000))))];
        assert_eq!(entries, expected, "in the order of their slots");
    }

    #[test]
    fn it_is_bounded_and_the_oldest_that_are_healed_go_first() {
        let storage = MemoryStorage::default();
        let mut quarantine = Quarantine::default();
        let big = vec![7; QUARANTINE_RECORD_BYTES + 1];
        let fit = usize::try_from(QUARANTINE_BYTES).expect("small") / QUARANTINE_RECORD_BYTES;
        for n in 0..fit {
            set_aside(&storage, &mut quarantine, &storage_key(&format!("{n:04}")), &big);
        }
        // The quarantine is full and no record in it is healed, so this entry keeps no bytes.
        set_aside(&storage, &mut quarantine, &storage_key("last"), &big);
        let kept = |name: &str| {
            let key = schema::quarantine_key(&storage_key(name));
            let value = storage.get(&key).expect("readable")?;
            Some(QuarantineEntry::read(&key, &value).expect("sound").found.len())
        };
        assert_eq!((kept("0000"), kept("last")), (Some(QUARANTINE_RECORD_BYTES), Some(0)));
        assert_eq!(quarantine.records(), fit + 1);
        assert_eq!(quarantine.waiting().len(), fit + 1);
        let writes = quarantine.healed(&storage, &storage_key("0003"), NOW, None).expect("readable");
        write(&storage, writes);
        set_aside(&storage, &mut quarantine, &storage_key("more"), &big);
        assert_eq!((kept("0003"), kept("more")), (None, Some(QUARANTINE_RECORD_BYTES)));
        assert!(quarantine.bytes <= QUARANTINE_BYTES && quarantine.index.len() <= QUARANTINE_ENTRIES);
        assert_eq!(quarantine.not_kept(), 0, "an entry without bytes is one");
        (0..QUARANTINE_ENTRIES)
            .for_each(|n| set_aside(&storage, &mut quarantine, &storage_key(&format!("s{n}")), b""));
        let waiting = quarantine.waiting().len();
        assert_eq!(
            (quarantine.index.len(), quarantine.not_kept()),
            (QUARANTINE_ENTRIES, waiting - QUARANTINE_ENTRIES)
        );
    }
}
