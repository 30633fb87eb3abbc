//! One `sled` database in a folder: how it is opened, synced and closed.
//!
//! Invariants:
//! 1. Before the database is opened, all files that a kill or a power cut has left are on stable storage, and
//!    its log is complete up to the last sync.
//! 2. After a change or a sync has failed, all later ones fail until the next start, because the state of the
//!    database is not known. Reads still work.
//! 3. A panic in `sled` becomes an error.
//!
//! A start on a full disk writes its snapshot into memory (`open_on_full_disk`). A file that is kept only to be deleted at a start
//! would be simpler, but a program that keeps writing takes that space first.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, symlink};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Once, OnceLock};
use std::time::Duration;

use super::disk_space;
use super::files::{from_io, named, sync_tree};
use super::large::INLINE_BYTES_MAX;
use super::log_check::{self, SEGMENT_BYTES, Tide};
use crate::storage::space::{AMPLE_BYTES, Allowance, Room};
use crate::storage::{StorageError, forget_cached};

/// When a database is closed, this is how often the code checks whether `sled` has released the lock of its
/// files. The second number is the time between two checks.
const RELEASE_TRIES: u32 = 2_000;
const RELEASE_PAUSE: Duration = Duration::from_millis(1);

/// `sled` shrinks its cache by the number of accesses, not by bytes: each of its 256 shards looks for pages
/// to drop after 64 accesses, however large the pages are. So this code makes additional accesses to a large
/// value: one for each `TOUCH_BYTES` of its bytes. Then at most about 128 MiB of pages wait to be dropped
/// (256 shards, 64 accesses, 16 keys in a page, 512 bytes).
const TOUCH_BYTES: usize = 512;

/// An error contains at most this many characters of the message of a panic.
const PANIC_CHARS: usize = 200;

/// The name of the tree in which the format version is stored, apart from the data.
const OWN_TREE: &str = "quoral";
const FORMAT_KEY: &str = "format";
const FORMAT: [u8; 2] = [b'S', 1];
/// The format of a database while a commit log has writes that it does not have. The number of the first segment of the log
/// follows. Older releases refuse this format, because they do not know the log.
const FORMAT_WITH_LOG: [u8; 2] = [b'S', 2];

/// An open `sled` database.
pub(super) struct Engine {
    /// The database. `None` only while this engine is being dropped.
    db: Option<sled::Db>,
    log: File,
    tide: Tide,
    /// Whether some page of the database could not be read.
    unreadable: AtomicBool,
    failed: OnceLock<StorageError>,
    /// Saves checks of the room in the log.
    log_allowance: Allowance,
    /// Saves checks of the room for the values of clients.
    value_allowance: Allowance,
}

impl Engine {
    /// Whether this folder has a database.
    pub fn exists(folder: &Path) -> bool {
        folder.join("db").is_file()
    }

    /// Opens the database in `folder`, or makes one. Its cache holds `cache_bytes` bytes of pages. Files that
    /// `sled` writes while it opens may not be durable yet.
    pub fn open(folder: &Path, cache_bytes: u64) -> Result<Engine, StorageError> {
        print_only_what_is_not_caught();
        prepare(folder).map_err(from_io)?;
        log_check::check(folder, SEGMENT_BYTES)?;
        let db = match open_at(folder, cache_bytes) {
            Err(StorageError::Full) if Engine::exists(folder) => open_on_full_disk(folder, cache_bytes)?,
            opened => opened?,
        };
        check_format(&db)?;
        let log = File::options().read(true).write(true).open(folder.join("db")).map_err(from_io)?;
        let tide = Tide::open(folder)?;
        Ok(Engine {
            db: Some(db),
            log,
            tide,
            unreadable: AtomicBool::new(false),
            failed: OnceLock::new(),
            log_allowance: Allowance::default(),
            value_allowance: Allowance::default(),
        })
    }

    /// The `sled` database itself.
    pub fn db(&self) -> &sled::Db {
        self.db.as_ref().expect("there until drop")
    }

    /// The first failure of a change or a sync, if there was one. After it, all later changes fail too.
    pub fn check_failed(&self) -> Result<(), StorageError> {
        self.failed.get().map_or(Ok(()), |error| Err(error.clone()))
    }

    /// Makes every later change fail with `error`. If there was an earlier failure, changes keep failing with
    /// that one. Returns that error.
    pub fn fail(&self, error: StorageError) -> StorageError {
        self.failed.get_or_init(|| error).clone()
    }

    /// Whether some page of the database could not be read since it was opened.
    pub fn is_unreadable(&self) -> bool {
        self.unreadable.load(Ordering::Relaxed)
    }

    /// The first segment of the commit log, if it has writes that the database does not have.
    pub fn log_start(&self) -> Result<Option<u64>, StorageError> {
        let own = caught(|| self.db().open_tree(OWN_TREE))?;
        Ok(caught(|| own.get(FORMAT_KEY))?.and_then(|format| log_start_in(&format)))
    }

    /// Stores where the commit log begins.
    pub fn note_log(&self, first_segment: Option<u64>) -> Result<(), StorageError> {
        self.check_room()?;
        let format = match first_segment {
            Some(number) => [&FORMAT_WITH_LOG[..], &number.to_be_bytes()].concat(),
            None => FORMAT.to_vec(),
        };
        self.change(|| self.db().open_tree(OWN_TREE)?.insert(FORMAT_KEY, format)).map(drop)
    }

    /// Runs a read operation of `sled`. If a page can't be read, the engine remembers that.
    pub fn reading<T>(&self, f: impl FnOnce() -> sled::Result<T>) -> Result<T, StorageError> {
        caught(f).inspect_err(|error| {
            if let StorageError::Corrupt(_) = error {
                self.unreadable.store(true, Ordering::Relaxed);
            }
        })
    }

    /// Runs a write operation of `sled`. After a failure, all later writes fail too, because the state of the
    /// database is not known.
    pub fn change<T>(&self, f: impl FnOnce() -> sled::Result<T>) -> Result<T, StorageError> {
        self.check_failed()?;
        caught(f).map_err(|error| {
            let error = match error {
                StorageError::Full => StorageError::Io("the disk got full in the middle of a write".into()),
                other => other,
            };
            self.fail(error.clone());
            error
        })
    }

    /// Makes the cache of `sled` notice that the entry under `stored_key` is large, by accessing it several
    /// times: see [`TOUCH_BYTES`].
    pub fn touch(&self, stored_key: &[u8], stored_len: usize) -> Result<(), StorageError> {
        for _ in 0..stored_len / TOUCH_BYTES {
            caught(|| self.db().contains_key(stored_key))?;
        }
        Ok(())
    }

    /// Makes everything durable that was written before the call.
    pub fn sync(&self) -> Result<(), StorageError> {
        let flushed = self.change(|| self.db().flush());
        // The position must be read before the sync, because data that `sled` writes to the file later may
        // not be synced.
        let written = self.written();
        flushed.and_then(|_| self.sync_log()).and_then(|()| self.tide.rise_to(written))
    }

    /// Syncs the part of the log that is in the file, and stores that the log is durable up to the position
    /// `written`.
    pub fn sync_written(&self, written: u64) -> Result<(), StorageError> {
        self.sync_log()?;
        self.tide.rise_to(written)
    }

    /// Syncs the part of the log that is in the file. What `sled` still has in memory is not included.
    pub fn sync_log(&self) -> Result<(), StorageError> {
        let fail = |error| self.fail(StorageError::Io(format!("the log can't be synced: {error}")));
        self.log.sync_data().map_err(fail)
    }

    /// The position in the log up to which `sled` has written it to the file.
    pub fn written(&self) -> u64 {
        u64::try_from(self.db().context.pagecache.log.stable_offset()).unwrap_or(0)
    }

    /// Checks that the disk has room for the next write, and reserves more if it can. Returns
    /// [`StorageError::Full`] if it has not.
    pub fn check_room(&self) -> Result<(), StorageError> {
        disk_space::check_log(&self.log, &self.log_allowance, || {
            self.change(|| self.db().flush())?;
            Ok(self.written())
        })
    }

    /// Does the same as [`Engine::check_room`] for the write of a single key, mostly without a system call.
    pub fn check_room_for_one(&self) -> Result<(), StorageError> {
        if self.log_allowance.take() { Ok(()) } else { self.check_room() }
    }

    /// Whether the disk has room for a value of `bytes` bytes, after `waiting` bytes that are still on their way. Space that
    /// should be reserved for the log, and is not yet, counts as used.
    pub fn has_room(&self, waiting: u64, bytes: u64) -> Result<bool, StorageError> {
        if bytes <= INLINE_BYTES_MAX as u64 && self.value_allowance.take() {
            return Ok(true);
        }
        let room = Room::of(&self.log)?;
        let needed = waiting.saturating_add(bytes).saturating_add(disk_space::missing(&room, &self.log)?);
        self.value_allowance.renew(room.has(needed.saturating_add(AMPLE_BYTES)));
        Ok(room.has(needed))
    }

    /// The size of the log file in bytes.
    pub fn log_bytes(&self) -> u64 {
        self.log.metadata().map_or(0, |metadata| metadata.len())
    }
}

impl Drop for Engine {
    /// `sled` writes its last data to the file when it is dropped, and waits forever if it can't. So after a
    /// failure this code never drops the database, and its memory stays in use. After a normal drop its
    /// threads release the lock of the files a moment later; the code waits for that, so that the same files
    /// can be opened again.
    fn drop(&mut self) {
        if self.failed.get().is_some() {
            std::mem::forget(self.db.take());
            return;
        }
        let dropped = caught(|| {
            drop(self.db.take());
            Ok(())
        });
        if dropped.is_err() {
            return;
        }
        wait_until_released(&self.log);
    }
}

/// Waits until `sled` has released the lock of its log, up to a limit.
fn wait_until_released(log: &File) {
    for _ in 0..RELEASE_TRIES {
        if log.try_lock().is_ok() {
            return;
        }
        sled::crossbeam_pin().flush();
        std::thread::sleep(RELEASE_PAUSE);
    }
}

/// Opens the files in `folder` with `sled`.
fn open_at(folder: &Path, cache_bytes: u64) -> Result<sled::Db, StorageError> {
    let config = sled::Config::new()
        .path(folder)
        .cache_capacity(cache_bytes.max(1 << 20))
        .segment_size(SEGMENT_BYTES)
        .flush_every_ms(None);
    caught(|| config.open())
}

/// Opens a database on a full disk. `sled` writes a snapshot when it opens, and the disk has no byte or no
/// inode for it.
///
/// So `sled` gets a folder in memory that has links to the real files, and writes the snapshot there. Nothing
/// in that folder is needed later: the next start uses the older snapshot and reads more of the log. Writes
/// to the log itself have reserved space ([`disk_space`]).
fn open_on_full_disk(folder: &Path, cache_bytes: u64) -> Result<sled::Db, StorageError> {
    prepare(folder).map_err(from_io)?;
    wait_until_released(&File::open(folder.join("db")).map_err(from_io)?);
    let at = fs::metadata(folder).map_err(from_io)?;
    for memory in [Path::new("/dev/shm"), &std::env::temp_dir()] {
        // An earlier start that was killed may have left a folder with this name.
        let links = memory.join(format!("quoral-start-{}-{}", at.dev(), at.ino()));
        let _ = fs::remove_dir_all(&links);
        let opened = link_files(folder, &links).map_err(from_io).and_then(|()| open_at(&links, cache_bytes));
        // If the folder can't be removed, that does little harm: it is small and only in memory.
        let _ = fs::remove_dir_all(&links);
        match opened {
            Err(error) => {
                tracing::warn!(
                    target: "quoral::storage::sled::engine",
                    at = %memory.display(),
                    %error,
                    "a full disk: the storage can't be opened with the help of this folder"
                );
            }
            opened => return opened,
        }
    }
    Err(StorageError::Full)
}

/// Makes the folder `links` with a link to each file in `folder`.
fn link_files(folder: &Path, links: &Path) -> std::io::Result<()> {
    // Other users may write to the parent folder. So this folder must be new, and accessible only to this
    // user.
    fs::DirBuilder::new().mode(0o700).create(links)?;
    for entry in fs::read_dir(folder.canonicalize()?)? {
        let entry = entry?;
        symlink(entry.path(), links.join(entry.file_name()))?;
    }
    Ok(())
}

thread_local! {
    /// Whether this thread is inside a call of [`caught`], so that a panic becomes an error.
    static IS_CAUGHT: Cell<bool> = const { Cell::new(false) };
}

/// Stops panics that [`caught`] turns into errors from being printed: `sled` puts very long messages into
/// them.
fn print_only_what_is_not_caught() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if !IS_CAUGHT.get() {
                before(panic);
            }
        }));
    });
}

/// Runs an operation of `sled`. A panic becomes an error: `sled` panics where it finds its files damaged.
pub(super) fn caught<T>(f: impl FnOnce() -> sled::Result<T>) -> Result<T, StorageError> {
    IS_CAUGHT.set(true);
    let result = catch_unwind(AssertUnwindSafe(f));
    IS_CAUGHT.set(false);
    match result {
        Ok(result) => result.map_err(from_sled),
        Err(panic) => {
            let what = panic
                .downcast_ref::<String>()
                .map(String::as_str)
                .or_else(|| panic.downcast_ref::<&str>().copied())
                .unwrap_or("no message");
            // The message is cut off, because `sled` puts a whole tree of pages into some of its messages.
            let what: String = what.chars().take(PANIC_CHARS).collect();
            Err(StorageError::Corrupt(format!("the engine panicked: {what}")))
        }
    }
}

fn from_sled(error: sled::Error) -> StorageError {
    match error {
        sled::Error::Io(error) if error.kind() == ErrorKind::StorageFull => StorageError::Full,
        // When `sled` clones an I/O error it loses the number of the error, and kinds that are newer than
        // `sled`.
        sled::Error::Io(error) if error.raw_os_error().is_none() => StorageError::Io(error.to_string()),
        sled::Error::Io(error) => from_io(error),
        sled::Error::Corruption { at, .. } => StorageError::Corrupt(format!("at {at:?}")),
        other => StorageError::Io(other.to_string()),
    }
}

/// Makes the directory if there is none. Makes the files that a crash has left safe to open.
fn prepare(dir: &Path) -> std::io::Result<()> {
    fs::create_dir_all(dir).map_err(named(dir))?;
    for entry in fs::read_dir(dir).map_err(named(dir))? {
        let entry = entry?;
        let name = entry.file_name();
        if name.to_str().is_some_and(|name| name.starts_with("snap.") && name.ends_with(".generating")) {
            fs::remove_file(entry.path()).map_err(named(&entry.path()))?;
        }
    }
    sync_tree(dir)?;
    // Large values are in a folder of their own, and count only after a sync that has succeeded.
    for entry in fs::read_dir(dir).map_err(named(dir))? {
        let path = entry?.path();
        forget_cached(&File::open(&path).map_err(named(&path))?);
    }
    Ok(())
}

fn log_start_in(format: &[u8]) -> Option<u64> {
    format.strip_prefix(&FORMAT_WITH_LOG)?.try_into().ok().map(u64::from_be_bytes)
}

fn check_format(db: &sled::Db) -> Result<(), StorageError> {
    let own = caught(|| db.open_tree(OWN_TREE))?;
    match caught(|| own.get(FORMAT_KEY))?.as_deref() {
        None if db.is_empty() => caught(|| own.insert(FORMAT_KEY, &FORMAT)).map(|_| ()),
        Some(format) if *format == FORMAT || log_start_in(format).is_some() => Ok(()),
        None => Err(StorageError::Corrupt("the database has lost its format".into())),
        // A node would set a damaged storage aside, and this one may be a sound one of a newer release.
        found => Err(StorageError::Io(format!("the database has the format {found:?}, not {FORMAT:?}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_of_the_engine_is_an_error() {
        let panicked = caught::<()>(|| panic!("{}", "x".repeat(1_000))).expect_err("a panic");
        let StorageError::Corrupt(what) = panicked else { panic!("{panicked}") };
        assert!(what.contains("panicked: x") && what.len() < 300, "{what}");
    }
}
