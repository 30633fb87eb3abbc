//! Storage in the embedded database `sled` 0.34: one of the two engines that keep data on disk.
//!
//! No file outside this folder names `sled`. [`SledStorage`] implements the trait [`Storage`]; `engine`
//! opens, syncs and closes one database; `compact` copies the data to a new, smaller one.
//!
//! What `sled` does that a database must not rely on, and what this code does about it:
//! - Its `flush()` ends in `sync_file_range`, which does not survive a power cut. After it,
//!   [`SledStorage::sync`] syncs the log through a file descriptor of its own.
//! - It writes over a segment of its log when newer data has replaced the contents and was handed to the
//!   operating system, even if the newer data is not durable yet. This happens two segments later at the
//!   earliest. So the log is synced whenever a new segment begins (invariant 2).
//! - After a kill it assumes that everything in its files is durable. So its files are synced before they are
//!   opened.
//! - It puts a page that is larger than a quarter of a segment into a separate file that it never syncs. The
//!   limits on values and keys ([`INLINE_BYTES_MAX`], [`KEY_BYTES_MAX`]) and [`SEGMENT_BYTES`] keep pages
//!   smaller than that. Larger values are in files of their own (`large`).
//! - A crash during a start can leave a half-written snapshot, and then it refuses to open. The file is
//!   deleted first.
//! - A scan backwards never ends if a key has 5 bytes `ff` in a row. So keys are stored with a 0 after each
//!   third `ff` (`values`).
//! - When the disk is full in the middle of a write, it can't write again until the next start. So its log
//!   always has free space ahead (`disk_space`), and a write that does not fit is refused before it begins.
//! - It may panic where its files are damaged. The panic is caught and becomes an error.
//! - When it finds damage in its log after a crash, it assumes that the log ends there, and goes back to
//!   older data. So `log_check` reads the log before it is opened.
//! - Its own flush thread is switched off: the commit thread calls [`SledStorage::sync`].
//! - Its log never gets shorter. `compact` makes a new one.
//!
//! Invariants:
//! 1. What `sync` has acknowledged survives a power cut. Of the batches since then the first few survive,
//!    each whole.
//! 2. When a write begins, each segment of the log that was complete at the end of the previous write is on
//!    stable storage.
//! 3. After a write or a sync has failed in `sled`, all later ones fail until the next start, because the
//!    state of the database is not known. Reads still work.
//! 4. After a page could not be read, each write first checks whether it needs such a page, and is then
//!    refused as a whole.
//!
//! Caveat: it does not notice when one of `sled`'s own threads has died. A sync then waits forever.

mod behind_log;
mod compact;
mod copy;
mod disk_space;
mod engine;
mod files;
mod generations;
mod large;
mod log_check;
mod phase;
mod values;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard, RwLock};

use self::copy::Copy;
use self::engine::{Engine, caught};
use self::files::{from_io, named, sync_tree};
use self::large::{INLINE_BYTES_MAX, LargeValues, Pointer};
use self::log_check::SEGMENT_BYTES;
use self::phase::{Content, State};
use self::values::{StoredValue, StoredWrite, decode, encode_inline, encode_pointer, stuff, unstuff};
use super::engine::Engine as _;
use super::lsm::rows::{ROW_CACHE_PART, Rows};
use super::space::Room;
use super::{Batch, Storage, StorageError, Visit, Write, is_empty_range, schema};
use crate::types::disk::DiskSpace;
use crate::types::limits::{PARTITION_KEY_BYTES, SORT_KEY_BYTES};

/// The longest key in its stored form, in bytes. A key of `schema` has at most 3 093 bytes. Only keys with
/// very many bytes `ff` get so much longer by `stuff` that they are refused.
const KEY_BYTES_MAX: usize = 3_200;
/// How many bytes are kept free in the key of a record. A delete also writes an index entry, whose key is that
/// of the record with a few bytes before it. If it did not fit, the record could never be deleted.
const INDEX_BYTES: usize = 12;
const _: () = assert!(2 * PARTITION_KEY_BYTES + SORT_KEY_BYTES + 13 + INDEX_BYTES <= KEY_BYTES_MAX);
const _: () = assert!((256 + 64) * (KEY_BYTES_MAX + 32) < SEGMENT_BYTES / 4);
const _: () = assert!((16 + 4) * (INLINE_BYTES_MAX + KEY_BYTES_MAX + 32) < SEGMENT_BYTES / 4);
/// How many bytes a write may add to the log besides its own data, because the page that it changes may be
/// written again.
const PAGE_BYTES: usize = 4 << 10;

/// A `sled` database in a directory.
pub struct SledStorage {
    engine: RwLock<Arc<Engine>>,
    dir: PathBuf,
    dir_handle: File,
    /// The size of `sled`'s own cache, which holds pages.
    cache_bytes: u64,
    /// Only the reads and writes of the commit log use it (`behind_log`).
    rows: Rows,
    large: LargeValues,
    writer: Mutex<Writer>,
    compaction: Mutex<State>,
    /// The first segment of the commit log, or 0 if the log has no writes that the engine does not have.
    log_start: AtomicU64,
    /// The size in bytes of a second log, if there is one: the log that a compaction writes, or the old one
    /// that it has not deleted yet.
    second_log_bytes: AtomicU64,
    /// The size of all keys and values in bytes, when the compaction last counted them. For a large value,
    /// only its pointer is counted.
    live_bytes: AtomicU64,
    /// How many bytes new entries can use before the log has to grow: what the last count found, minus what
    /// was written since.
    unused_bytes: AtomicU64,
}

/// The state that only a writer may use. Each write holds its lock, so there is one write at a time.
#[derive(Default)]
struct Writer {
    /// The log is on stable storage up to the segment with this number.
    durable_segment: u64,
    /// The large values that were replaced, with the lengths of their keys. Their files are deleted after the
    /// next sync.
    garbage: Vec<(Pointer, usize)>,
    /// The new database that a compaction is making, if there is one. Writes to keys that were copied already
    /// go to it too.
    copy: Option<Copy>,
}

impl SledStorage {
    /// Whether the directory `dir` has a database, or what is left of one.
    pub fn exists(dir: &Path) -> bool {
        generations::newest(dir).is_ok_and(|newest| {
            Engine::exists(&generations::folder(dir, newest)) || generations::check(dir, newest).is_err()
        })
    }

    /// Opens the database in `dir`, or makes one. Its caches hold `cache_bytes` bytes.
    pub fn open(dir: &Path, cache_bytes: u64) -> Result<SledStorage, StorageError> {
        let row_bytes = cache_bytes / ROW_CACHE_PART;
        let cache_bytes = cache_bytes - row_bytes;
        let newest = generations::newest(dir).map_err(named(dir)).map_err(from_io)?;
        generations::check(dir, newest)?;
        let engine = Engine::open(&generations::folder(dir, newest), cache_bytes)?;
        let log_start = engine.log_start()?.unwrap_or(0);
        let large = LargeValues::open(&dir.join("large"), |id, key| {
            let stored = caught(|| engine.db().get(stuff(key)))?;
            let found = stored.as_deref().map(decode);
            Ok(matches!(found, Some(Ok(StoredValue::At(pointer))) if pointer.id == id))
        })?;
        engine.sync()?;
        // The name of the newest folder must be durable before older files are removed.
        File::open(dir).and_then(|dir| dir.sync_all()).map_err(from_io)?;
        generations::remove_others(dir, newest).map_err(from_io)?;
        // `sled` writes files when it opens a database, for example a snapshot. These files must be synced
        // too.
        sync_tree(dir).map_err(from_io)?;
        Ok(SledStorage {
            engine: RwLock::new(Arc::new(engine)),
            dir: dir.to_path_buf(),
            dir_handle: File::open(dir).map_err(from_io)?,
            cache_bytes,
            rows: Rows::new(row_bytes),
            large,
            writer: Mutex::default(),
            compaction: Mutex::new(State::new(newest)),
            log_start: AtomicU64::new(log_start),
            second_log_bytes: AtomicU64::new(0),
            live_bytes: AtomicU64::new(0),
            unused_bytes: AtomicU64::new(0),
        })
    }

    fn engine(&self) -> Arc<Engine> {
        self.engine.read().clone()
    }

    fn writer(&self) -> MutexGuard<'_, Writer> {
        self.writer.lock()
    }

    /// Replaces the engine by `next`, which has the same data. Returns the old one.
    fn replace_engine(&self, writer: &mut Writer, next: Arc<Engine>) -> Arc<Engine> {
        writer.durable_segment = next.written() / SEGMENT_BYTES as u64;
        std::mem::replace(&mut self.engine.write(), next)
    }

    /// How much free space the disk has.
    fn room(&self) -> Result<Room, StorageError> {
        Room::of(&self.dir_handle)
    }

    /// Checks that the page which a write to `key` changes can be read.
    fn check_readable(engine: &Engine, key: &[u8]) -> Result<(), StorageError> {
        if !engine.is_unreadable() {
            return Ok(());
        }
        match caught(|| engine.db().get(stuff(key))) {
            Err(StorageError::Corrupt(what)) => Err(StorageError::Unreadable(what)),
            other => other.map(drop),
        }
    }

    /// Syncs the log if a new segment has begun, because `sled` may overwrite old segments before the newer
    /// data is durable.
    fn sync_full_segments(engine: &Engine, writer: &mut Writer) -> Result<(), StorageError> {
        let written = engine.written();
        let segment = written / SEGMENT_BYTES as u64;
        if segment != writer.durable_segment {
            engine.sync_written(written)?;
            writer.durable_segment = segment;
        }
        Ok(())
    }

    /// Writes the large values of `writes` to files of their own. Returns what the engine must store for each
    /// key.
    fn store_large_values<'a>(
        &self,
        writes: &BTreeMap<&'a [u8], Option<&'a [u8]>>,
    ) -> Result<Vec<StoredWrite<'a>>, StorageError> {
        let mut stored_writes = Vec::with_capacity(writes.len());
        let mut pointers = Vec::new();
        let mut place_one = |key: &'a [u8], value: Option<&'a [u8]>| {
            let stored = match value {
                Some(value) if value.len() > INLINE_BYTES_MAX => {
                    let pointer = self.large.write(key, value)?;
                    pointers.push((pointer, key.len()));
                    Some(encode_pointer(pointer))
                }
                Some(value) => Some(encode_inline(value)),
                None => None,
            };
            stored_writes.push((key, stored));
            Ok(())
        };
        let mut result = writes.iter().try_for_each(|(key, value)| place_one(key, *value));
        if result.is_ok() && !pointers.is_empty() {
            result = self.large.sync_names();
        }
        if let Err(error) = result {
            for (pointer, key_len) in pointers {
                // If deleting the file fails too, the next start deletes it.
                let _ = self.large.remove(pointer, key_len);
            }
            return Err(error);
        }
        Ok(stored_writes)
    }

    /// Writes to the engine, and to the copy that a compaction makes. Notes which large values were replaced.
    fn write_stored(
        &self,
        engine: &Engine,
        writer: &mut Writer,
        writes: Vec<StoredWrite<'_>>,
    ) -> Result<(), StorageError> {
        let copy_writes = writer.copy.as_ref().map(|copy| copy.writes_of(&writes));
        let applied = self.write_to_engine(engine, writer, writes);
        if let (Some(copy), Some(copy_writes)) = (&mut writer.copy, copy_writes) {
            copy.apply(&applied, copy_writes);
        }
        applied
    }

    fn write_to_engine(
        &self,
        engine: &Engine,
        writer: &mut Writer,
        writes: Vec<StoredWrite<'_>>,
    ) -> Result<(), StorageError> {
        let db = engine.db();
        let mut replaced = |key: &[u8], old: Option<sled::IVec>| {
            if let Some(Ok(StoredValue::At(pointer))) = old.as_deref().map(decode) {
                writer.garbage.push((pointer, key.len()));
            }
        };
        if let [(key, value)] = &writes[..] {
            let stored_key = stuff(key);
            let old = match value {
                Some(value) => engine.change(|| db.insert(&stored_key, &value[..]))?,
                None => engine.change(|| db.remove(&stored_key))?,
            };
            replaced(key, old);
            return engine.touch(&stored_key, value.as_ref().map_or(0, Vec::len));
        }
        let mut sled_batch = sled::Batch::default();
        let mut touched = Vec::new();
        for (key, value) in writes {
            let stored_key = stuff(key);
            if !self.large.is_empty() {
                replaced(key, engine.change(|| db.get(&stored_key))?);
            }
            match value {
                Some(value) => {
                    touched.push((stored_key.to_vec(), value.len()));
                    sled_batch.insert(&*stored_key, value);
                }
                None => sled_batch.remove(&*stored_key),
            }
        }
        engine.change(|| db.apply_batch(sled_batch))?;
        touched.iter().try_for_each(|(stored_key, len)| engine.touch(stored_key, *len))
    }

    /// Subtracts what a batch writes from the bytes that are unused in the log.
    fn use_up(&self, batch: &Batch) {
        let mut written = Content::default();
        for write in &batch.writes {
            if let Write::Put(key, value) = write {
                written.add(key, value);
            }
        }
        let less = |unused: u64| Some(unused.saturating_sub(written.packed()));
        // The update can't fail, because `less` always returns a value.
        let _ = self.unused_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, less);
    }

    /// The value of `key`, for which the engine stores `stored`. `None` if the value was in a file that does
    /// not exist any more, because a newer write replaced the value.
    fn resolve(&self, key: &[u8], stored: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        match decode(stored)? {
            StoredValue::Here(value) => Ok(Some(value.to_vec())),
            StoredValue::At(pointer) => self.large.read(key, pointer),
        }
    }

    /// The value of `key`, for which the engine stored `stored` a moment ago. If the value was replaced in
    /// the meantime, reads the key again.
    fn load_value(&self, key: &[u8], mut stored: sled::IVec) -> Result<Option<Vec<u8>>, StorageError> {
        loop {
            if let Some(value) = self.resolve(key, &stored)? {
                return Ok(Some(value));
            }
            match caught(|| self.engine().db().get(stuff(key)))? {
                None => return Ok(None),
                // The value was not replaced, so its file is lost. An empty value is returned. It has no
                // valid checksum, so the caller finds the damage.
                Some(now) if now == stored => return Ok(Some(Vec::new())),
                Some(now) => stored = now,
            }
        }
    }
}

impl Storage for SledStorage {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        let stored_key = stuff(key);
        let engine = self.engine();
        match engine.reading(|| engine.db().get(&stored_key))? {
            Some(stored) => {
                engine.touch(&stored_key, stored.len())?;
                self.load_value(key, stored)
            }
            None => Ok(None),
        }
    }

    fn scan(
        &self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        reverse: bool,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        if is_empty_range(from, to) {
            return Ok(());
        }
        let engine = self.engine();
        let mut entries = engine.db().range::<Cow<'_, [u8]>, _>((from.map(stuff), to.map(stuff)));
        loop {
            let next =
                engine.reading(|| if reverse { entries.next_back() } else { entries.next() }.transpose())?;
            let Some((stored_key, stored)) = next else { return Ok(()) };
            engine.touch(&stored_key, stored.len())?;
            let key = unstuff(&stored_key);
            let go_on = match decode(&stored)? {
                StoredValue::Here(value) => visit(&key, value),
                StoredValue::At(_) => match self.load_value(&key, stored)? {
                    Some(value) => visit(&key, &value),
                    None => true,
                },
            };
            if !go_on {
                return Ok(());
            }
        }
    }

    fn write(&self, batch: &Batch) -> Result<(), StorageError> {
        if batch.is_empty() {
            return Ok(());
        }
        let mut last = BTreeMap::new();
        for write in &batch.writes {
            let (key, value) = match write {
                Write::Put(key, value) => (key, Some(&value[..])),
                Write::Delete(key) => (key, None),
            };
            check_key(key)?;
            last.insert(&key[..], value);
        }
        let mut writer = self.writer();
        let engine = self.engine();
        engine.check_failed()?;
        match last.len() {
            1 => engine.check_room_for_one()?,
            _ => engine.check_room()?,
        }
        last.keys().try_for_each(|key| SledStorage::check_readable(&engine, key))?;
        let writes = self.store_large_values(&last)?;
        assert_eq!(
            writes.len(),
            last.len(),
            "a write is left out, and its batch is acknowledged nevertheless"
        );
        if last.len() * PAGE_BYTES > SEGMENT_BYTES / 2 {
            // A batch of this size may fill whole segments of the log before the next check whether a sync is
            // needed. So everything that was written earlier is synced first.
            engine.change(|| engine.db().flush())?;
            engine.sync_log()?;
        }
        self.write_stored(&engine, &mut writer, writes)?;
        self.use_up(batch);
        SledStorage::sync_full_segments(&engine, &mut writer)
    }

    fn check_room(&self, bytes: u64) -> Result<(), StorageError> {
        self.check_room_behind(0, bytes)
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.engine().check_failed()?;
        let garbage = std::mem::take(&mut self.writer().garbage);
        // The list of replaced values is taken first, and the current engine is looked up after that. So this
        // engine has the writes that replaced these values, even if a compaction has just changed the engine.
        if let Err(error) = self.engine().sync() {
            self.writer().garbage.extend(garbage);
            return Err(error);
        }
        for (pointer, key_len) in garbage {
            self.large.remove(pointer, key_len)?;
        }
        Ok(())
    }

    fn disk_space(&self) -> Option<DiskSpace> {
        self.room().ok().map(|room| room.disk)
    }

    fn disk_bytes(&self) -> u64 {
        self.engine().log_bytes() + self.second_log_bytes.load(Ordering::Relaxed) + self.large.bytes()
    }
}

fn check_key(key: &[u8]) -> Result<(), StorageError> {
    let bytes = stuff(key).len();
    let is_record = key.first() == Some(&schema::RECORD_TAG);
    let limit = if is_record { KEY_BYTES_MAX - INDEX_BYTES } else { KEY_BYTES_MAX };
    if bytes <= limit { Ok(()) } else { Err(StorageError::LongKey { bytes, limit }) }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use super::*;
    use crate::types::ids::{KeyspaceId, PartitionId};
    use crate::types::key::Key;
    use crate::types::time::WallMs;

    /// Some keys take more bytes on disk than the client has sent: a 0 is stored as two bytes, and three `ff`
    /// as four. If one takes too many, only its write is refused.
    #[test]
    fn a_key_that_takes_too_many_bytes_is_refused_and_others_are_written() {
        let dir = tempfile::tempdir().expect("a directory");
        let storage = SledStorage::open(dir.path(), 1 << 20).expect("opened");
        let put = |storage_key: Vec<u8>| {
            let mut batch = Batch::new();
            batch.put(storage_key, &b"v"[..]);
            storage.write(&batch)
        };
        let record_key = |sort: u8| {
            let key = Key::new(vec![0; 1_024], vec![sort; 1_024]).expect("within the limits");
            schema::record_key(PartitionId(u16::MAX), KeyspaceId(u32::MAX), &key)
        };
        assert!(matches!(put(record_key(0xff)), Err(StorageError::LongKey { .. })));
        for storage_key in [record_key(0), record_key(1)] {
            assert_eq!(put(schema::dead_key(WallMs(u64::MAX), &storage_key)), Ok(()), "it can be deleted");
            assert_eq!(put(schema::quarantine_key(&storage_key)), Ok(()));
            assert_eq!(put(storage_key), Ok(()));
        }
    }

    /// A start on a full disk writes its snapshot to memory. So the next start begins with an older snapshot
    /// and reads everything written since then, even where the log was overwritten many times.
    #[test]
    fn what_a_start_without_a_new_snapshot_leaves_is_whole() {
        let dir = tempfile::tempdir().expect("a directory");
        let key = |n: u32| format!("key {n:04}").into_bytes();
        let value = |round: u32, n: u32| format!("{round} of {n} ").into_bytes().repeat(300);
        let snapshots = || {
            let names =
                std::fs::read_dir(dir.path()).expect("listed").map(|entry| entry.expect("one").path());
            names.filter(|path| path.to_string_lossy().contains("snap.")).collect::<Vec<_>>()
        };
        let mut kept = None;
        for round in 0..8 {
            let storage = SledStorage::open(dir.path(), 1 << 20).expect("opened");
            if let Some((path, bytes)) = &kept {
                snapshots().iter().for_each(|new| std::fs::remove_file(new).expect("removed"));
                std::fs::write(path, bytes).expect("the one before");
            }
            for n in 0..2_000 {
                assert_eq!(
                    storage.get(&key(n)),
                    Ok((round > 0).then(|| value(round - 1, n))),
                    "round {round}, key {n}"
                );
                let mut batch = Batch::new();
                batch.put(key(n), value(round, n));
                storage.write(&batch).expect("written");
            }
            storage.sync().expect("synced");
            drop(storage);
            kept = kept.or_else(|| {
                let path = snapshots().pop()?;
                let bytes = std::fs::read(&path).expect("read");
                Some((path, bytes))
            });
        }
        assert!(kept.is_some(), "there was a snapshot");
    }

    /// After a failure inside `sled` the state of the database is not known. So all later writes must fail
    /// too.
    #[test]
    fn after_a_failed_change_all_writes_fail_and_reads_go_on() {
        let dir = tempfile::tempdir().expect("a directory");
        let storage = SledStorage::open(dir.path(), 1 << 20).expect("opened");
        let mut batch = Batch::new();
        batch.put(*b"a", *b"1");
        storage.write(&batch).expect("written");
        let injected = || Err(sled::Error::Io(std::io::Error::from(ErrorKind::StorageFull)));
        let failed = storage.engine().change::<()>(injected).expect_err("injected");
        assert!(matches!(failed, StorageError::Io(_)), "not Full: it may be half done: {failed}");
        assert_eq!(storage.write(&batch), Err(failed.clone()));
        assert_eq!(storage.sync(), Err(failed));
        assert_eq!(storage.get(b"a"), Ok(Some(b"1".to_vec())));
    }
}
