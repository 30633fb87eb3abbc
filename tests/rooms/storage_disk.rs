//! Tests the storage of a node on a disk whose power is cut, and on a full disk.
//!
//! After a power cut everything acknowledged must be there. Of the later batches the first few may be there,
//! each whole. The disk is a file system in a file. For a power cut it is told to drop everything that is not
//! on stable storage, also names and sizes of files. This needs root, loop devices, and `xfs_io` or
//! `python3`. A full disk needs only `unshare -rm`. Where the machine does not allow that, a test says `SKIPPED`, and with
//! `QUORAL_DISK_FAULTS=1` it fails instead.
//!
//! This binary starts itself as a child process, which prints what it has synced until the power is cut. In
//! some runs it syncs often, in others so rarely that `sled` reuses parts of its log in between.

use std::io::{BufRead, BufReader};
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use quoral::effort::ci_effort;
use quoral::storage::disk::{self, DiskStorage, EngineKind, Options};
use quoral::storage::engine::CompactionStep;
use quoral::storage::{Batch, Storage, StorageError};
use quoral::types::time::Mono;

use crate::mounts::{CAN_FILL, in_own_mounts_for_each};

const CHILD_DIR: &str = "QUORAL_TEST_CHILD_DIR";
/// This environment variable makes the child compact all the time.
const CHILD_COMPACTS: &str = "QUORAL_TEST_CHILD_COMPACTS";
const CHILD_FROM: &str = "QUORAL_TEST_CHILD_FROM";
const CHILD_GROUP: &str = "QUORAL_TEST_CHILD_GROUP";

/// The number of keys that the batches write in turn. They are few compared with the number of writes, so
/// `sled` frees and reuses segments of its log all the time.
const SLOTS: u64 = 1_500;
const LARGE_SLOTS: u64 = 7;

/// All engines that keep data on disk.
pub const ENGINES: [EngineKind; 2] = [EngineKind::Lsm, EngineKind::Sled];

/// Opens the storage in `dir`, or makes one with this engine.
pub fn open(dir: &Path, engine: EngineKind) -> DiskStorage {
    open_with(dir, Options { engine, cache_bytes: 4 << 20, ..Options::default() })
}

fn open_with(dir: &Path, options: Options) -> DiskStorage {
    disk::open(dir, options).expect("storage opens")
}

/// Bytes that the tables can't compress.
pub fn noise(seed: u64, bytes: usize) -> Vec<u8> {
    let mut noise = vec![0; bytes];
    blake3::Hasher::new().update(&seed.to_be_bytes()).finalize_xof().fill(&mut noise);
    noise
}

/// Opens a storage that exists. Its writes move from the commit log to the engine all the time, because its segments are small.
pub fn open_and_flush(dir: &Path) -> Arc<DiskStorage> {
    assert!(disk::engine_in(dir).is_some(), "the test has not chosen an engine");
    let options =
        Options { cache_bytes: 4 << 20, segment_bytes: Some(64 << 10..=64 << 10), ..Options::default() };
    let storage = Arc::new(open_with(dir, options));
    let log = storage.clone();
    std::thread::spawn(move || {
        loop {
            log.flush().expect("flushed");
        }
    });
    storage
}

fn slot_key(n: u64) -> Vec<u8> {
    [b"slot", &(n % SLOTS).to_be_bytes()[..]].concat()
}

fn large_key(n: u64) -> Vec<u8> {
    [b"large", &(n % LARGE_SLOTS).to_be_bytes()[..]].concat()
}

fn value(n: u64, bytes: usize) -> Vec<u8> {
    [&n.to_be_bytes()[..], &noise(n, bytes)].concat()
}

fn has_large(n: u64) -> bool {
    n.is_multiple_of(50)
}

fn child(dir: &Path, from: u64, group: u64) {
    let storage = open_and_flush(dir);
    if std::env::var(CHILD_COMPACTS).is_ok() {
        let storage = storage.clone();
        std::thread::spawn(move || {
            loop {
                storage.engine().compact_anyway().expect("begun");
                if let CompactionStep::Compacted(before, after) =
                    storage.engine().compact(Mono(0), 0).expect("a step")
                {
                    println!("compacted {before} to {after}");
                }
            }
        });
    }
    for n in from.. {
        if n.is_multiple_of(3) {
            // A single write, which `sled` stores without a batch. So `last` can be one batch behind.
            let mut batch = Batch::new();
            batch.put(slot_key(n), value(n, 1_500));
            storage.write(&batch).expect("written");
        } else {
            let mut batch = Batch::new();
            batch.put(slot_key(n), value(n, 1_500));
            batch.put(*b"last", n.to_be_bytes());
            if has_large(n) {
                batch.put(large_key(n), value(n, 40_000));
            }
            storage.write(&batch).expect("written");
        }
        if n.is_multiple_of(group) {
            storage.sync().expect("synced");
            println!("acknowledged {n}");
        }
    }
}

/// Every key must have the value from the last of the batches 1 to `last` that wrote it.
fn check(storage: &DiskStorage, acknowledged: u64) -> u64 {
    let get = |key: &[u8]| storage.get(key).expect("read");
    let number = |bytes: &[u8]| u64::from_be_bytes(bytes[..8].try_into().expect("8 bytes"));
    let mut last = get(b"last").map_or(0, |bytes| number(&bytes));
    let next = last + 1;
    if next.is_multiple_of(3) && get(&slot_key(next)).is_some_and(|value| number(&value) == next) {
        last = next;
    }
    assert!(last >= acknowledged, "{last} there, {acknowledged} acknowledged");
    let mut entries = 1;
    for slot in 0..SLOTS.min(last) {
        let n = last - slot;
        assert_eq!(
            get(&slot_key(n)),
            Some(value(n, 1_500)),
            "batch {n} of {last}, {acknowledged} acknowledged"
        );
        entries += 1;
    }
    for slot in 0..LARGE_SLOTS {
        let newest =
            (1..=last).rev().find(|n| has_large(*n) && n % LARGE_SLOTS == slot && !n.is_multiple_of(3));
        if let Some(n) = newest {
            assert_eq!(get(&large_key(n)), Some(value(n, 40_000)), "large value of batch {n} of {last}");
            entries += 1;
        }
    }
    let mut found = 0;
    let count = &mut |_: &[u8], _: &[u8]| {
        found += 1;
        true
    };
    storage.scan(Bound::Unbounded, Bound::Unbounded, false, count).expect("scanned");
    assert_eq!(found, entries, "entries");
    last
}

/// A file system in a file. It is unmounted when this is dropped.
pub struct Disk {
    dir: PathBuf,
}

impl Disk {
    pub fn new(dir: &Path, mkfs: &str, bytes: u64) -> Disk {
        let image = std::fs::File::create(dir.join("image")).expect("the image");
        image.set_len(bytes).expect("sized");
        run(Command::new(mkfs).arg("-q").arg(dir.join("image")));
        std::fs::create_dir(dir.join("mount")).expect("the mount point");
        let disk = Disk { dir: dir.to_path_buf() };
        disk.mount();
        disk
    }

    pub fn mount(&self) {
        run(Command::new("mount").args(["-o", "loop"]).arg(self.dir.join("image")).arg(self.path()));
    }

    pub fn path(&self) -> PathBuf {
        self.dir.join("mount")
    }

    /// Cuts the power: from now on, everything that is not on stable storage is lost, and the file system is
    /// not told.
    fn cut(&self) {
        let xfs_io = Command::new("xfs_io").args(["-x", "-c", "shutdown"]).arg(self.path()).status();
        if xfs_io.is_ok_and(|status| status.success()) {
            return;
        }
        // The number is EXT4_IOC_SHUTDOWN, called with EXT4_GOING_FLAGS_NOLOGFLUSH.
        let script = "import fcntl, os, struct, sys\n\
            fcntl.ioctl(os.open(sys.argv[1], os.O_RDONLY), 0x8004587d, struct.pack('I', 2))";
        run(Command::new("python3").args(["-c", script]).arg(self.path()));
    }

    pub fn unmount(&self) {
        run(Command::new("umount").arg(self.path()));
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg(self.path()).status();
    }
}

pub fn run(command: &mut Command) {
    let status = command.status();
    assert!(status.as_ref().is_ok_and(|status| status.success()), "{command:?}: {status:?}");
}

fn start(dir: &Path, from: u64, group: u64, compacts: bool) -> Child {
    Command::new(std::env::current_exe().expect("this test"))
        .envs(compacts.then_some((CHILD_COMPACTS, "1")))
        .args(["--exact", "storage_disk::nothing_acknowledged_is_lost_in_a_power_cut", "--nocapture"])
        .env(CHILD_DIR, dir)
        .env(CHILD_FROM, from.to_string())
        .env(CHILD_GROUP, group.to_string())
        .stdout(Stdio::piped())
        // The child panics when its disk is gone.
        .stderr(Stdio::null())
        .spawn()
        .expect("started")
}

/// Commands that succeed where a test can make a disk whose power is cut, in the directory `$1`.
pub const CAN_CUT: &str = r#"command -v xfs_io || command -v python3
    truncate -s 8M "$1/image"; mkfs.ext4 -q -F "$1/image"; mkdir "$1/mount"; mount -o loop "$1/image" "$1/mount""#;

/// Runs the calling test again in a mount namespace, so that no mount outlives it. Returns true only in there.
pub fn in_own_mounts(probe: &str) -> bool {
    in_own_mounts_for_each(probe, &["test"])
}

/// A crash while `sled` writes its snapshot leaves a part of one. `sled` alone would refuse to open then.
#[test]
fn a_half_written_snapshot_does_not_stop_a_start() {
    let dir = tempfile::tempdir().expect("a directory");
    let storage = open(dir.path(), EngineKind::Sled);
    let mut batch = Batch::new();
    batch.put(*b"a", *b"1");
    storage.write(&batch).expect("written");
    storage.sync().expect("synced");
    drop(storage);
    std::fs::write(dir.path().join("snap.7FFFFFFFFFFFFFFF.generating"), b"half").expect("planted");
    assert_eq!(open(dir.path(), EngineKind::Sled).get(b"a"), Ok(Some(b"1".to_vec())));
}

/// When the disk is nearly full, values are refused, and deletes and the node's own writes still work. Values
/// are accepted again when there is space. Nothing fails for good, and the storage can be opened on the full
/// disk.
#[test]
fn a_full_disk_refuses_writes_until_there_is_room() {
    if !in_own_mounts(CAN_FILL) {
        return;
    }
    ENGINES.into_iter().for_each(fill_a_disk);
}

fn fill_a_disk(engine: EngineKind) {
    let dir = tempfile::tempdir().expect("a directory");
    let mount = dir.path().join("mount");
    std::fs::create_dir(&mount).expect("the mount point");
    run(Command::new("mount").args(["-t", "tmpfs", "-o", "size=128m", "tmpfs"]).arg(&mount));
    let disk = Disk { dir: dir.path().to_path_buf() };
    let filler = mount.join("filler");
    std::fs::write(&filler, vec![0; 40 << 20]).expect("filled");
    let data = mount.join("data");
    let mut storage = open(&data, engine);
    let batch = |n: u64| {
        let mut batch = Batch::new();
        batch.put(n.to_be_bytes(), value(n, if n.is_multiple_of(100) { 100_000 } else { 1_000 }));
        batch.put(*b"last", n.to_be_bytes());
        batch
    };
    let mut written = 0;
    for round in 0..3 {
        let first = written + 1;
        let refused = (first..first + 200_000).find_map(|n| {
            let bytes = batch(n).writes.iter().map(|write| write.key().len() as u64 + 100_000).sum();
            let result = storage.check_room(bytes).and_then(|()| storage.write(&batch(n)));
            if result.is_ok() {
                written = n;
                if n.is_multiple_of(20) {
                    storage.sync().expect("synced");
                }
            }
            result.err()
        });
        assert_eq!(refused, Some(StorageError::Full), "round {round}");
        storage.sync().expect("what was taken can be synced");
        let mut delete = Batch::new();
        delete.delete(first.to_be_bytes());
        storage.write(&delete).expect("a delete has room");
        storage.sync().expect("synced");
        assert_eq!(storage.get(b"last"), Ok(Some(written.to_be_bytes().to_vec())), "round {round}");
        drop(storage);
        // This may free some space, because `sled` removes the unused end of its log.
        storage = open(&data, engine);
        assert_eq!(storage.get(b"last"), Ok(Some(written.to_be_bytes().to_vec())), "round {round}");
        let left = 40 - 10 * (round + 1);
        std::fs::write(&filler, vec![0; left << 20]).expect("made room");
        let next = written + 1;
        storage.write(&batch(next)).expect("there is room again");
        written = next;
        println!("{engine}, round {round}: full before batch {written}, {} MiB", storage.disk_bytes() >> 20);
    }
    drop(storage);
    drop(disk);
}

/// When the disk becomes full at the very end of a compaction of `sled`, the file that makes the new log valid can't be
/// created. Then the old log stays in use, and the compaction succeeds later, when there is room.
#[test]
fn a_disk_that_is_full_at_the_end_of_a_compaction_does_no_harm() {
    if !in_own_mounts(CAN_FILL) {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let mount = dir.path().join("mount");
    std::fs::create_dir(&mount).expect("the mount point");
    run(Command::new("mount").args(["-t", "tmpfs", "-o", "size=128m,nr_inodes=200", "tmpfs"]).arg(&mount));
    let disk = Disk { dir: dir.path().to_path_buf() };
    let storage = open(&mount.join("data"), EngineKind::Sled);
    let put = |n: u64| {
        let mut batch = Batch::new();
        batch.put(n.to_be_bytes(), value(n, 1_000));
        storage.write(&batch).expect("written");
    };
    (0..1_000).for_each(put);
    storage.engine().compact_anyway().expect("begun");
    // The log can still grow, but no new file can be created.
    let fillers = mount.join("fillers");
    std::fs::create_dir(&fillers).expect("made");
    while std::fs::File::create_new(fillers.join(filler_name(&fillers))).is_ok() {}
    let finish = || {
        loop {
            match storage.engine().compact(Mono(0), u64::MAX) {
                Ok(CompactionStep::Compacted(..)) => return Ok(()),
                Ok(_) => {}
                Err(error) => return Err(error),
            }
        }
    };
    assert_eq!(finish(), Err(StorageError::Full));
    (1_000..2_000).for_each(put);
    storage.sync().expect("the old log goes on");
    std::fs::remove_dir_all(&fillers).expect("made room");
    storage.engine().compact_anyway().expect("begun again");
    assert_eq!(finish(), Ok(()));
    for n in 0..2_000_u64 {
        assert_eq!(storage.get(&n.to_be_bytes()), Ok(Some(value(n, 1_000))), "{n}");
    }
    drop(storage);
    drop(disk);
}

/// A name that no file in `folder` has yet.
fn filler_name(folder: &Path) -> String {
    std::fs::read_dir(folder).expect("listed").count().to_string()
}

#[test]
fn nothing_acknowledged_is_lost_in_a_power_cut() {
    if let Ok(dir) = std::env::var(CHILD_DIR) {
        let number = |name| std::env::var(name).expect("set").parse().expect("a number");
        return child(Path::new(&dir), number(CHILD_FROM), number(CHILD_GROUP));
    }
    if !in_own_mounts(CAN_CUT) {
        return;
    }
    for engine in ENGINES {
        cut_the_power(engine, [(40, false), (7, true)].into_iter().take(ci_effort(1, 2)));
    }
}

/// With rare syncs `sled` reuses parts of its log between two of them.
fn cut_the_power_often(engine: EngineKind) {
    if in_own_mounts(CAN_CUT) {
        let groups = [1, 40, 20_000, 7, 20_000, 20_000, 300, 20_000];
        let rounds = groups.into_iter().flat_map(|group| [(group, false), (group, true)]);
        cut_the_power(engine, rounds.chain([(1, true); 8]));
    }
}

#[test]
#[ignore = "long: ./check full runs it"]
fn lsm_loses_nothing_in_many_power_cuts() {
    cut_the_power_often(EngineKind::Lsm);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn sled_loses_nothing_in_many_power_cuts() {
    cut_the_power_often(EngineKind::Sled);
}

/// Each round says how many batches share a sync, and whether the engine compacts meanwhile.
fn cut_the_power(engine: EngineKind, rounds: impl IntoIterator<Item = (u64, bool)>) {
    let dir = tempfile::tempdir().expect("a directory");
    let disk = Disk::new(dir.path(), "mkfs.ext4", 600 << 20);
    let data = disk.path().join("data");
    drop(open(&data, engine));
    let mut last = 0;
    for (round, (group, compacts)) in rounds.into_iter().enumerate() {
        let mut process = start(&data, last + 1, group, compacts);
        let mut lines = BufReader::new(process.stdout.take().expect("piped")).lines();
        let goal = if group < 1_000 { last + 2_000 + 10 * group } else { last + 1 };
        let mut acknowledged = 0;
        let mut compacted = 0;
        while acknowledged < goal {
            let line = lines.next().expect("the child runs until the cut").expect("read");
            compacted += usize::from(line.starts_with("compacted "));
            if let Some(n) = line.strip_prefix("acknowledged ") {
                acknowledged = n.parse().expect("a number");
            }
        }
        if group > 1_000 {
            // Cut the power while some writes are not synced.
            std::thread::sleep(std::time::Duration::from_millis(200 + 65 * round as u64));
        }
        disk.cut();
        process.kill().expect("killed");
        for line in lines.map_while(Result::ok) {
            compacted += usize::from(line.starts_with("compacted "));
            if let Some(n) = line.strip_prefix("acknowledged ").and_then(|n| n.parse().ok()) {
                acknowledged = n;
            }
        }
        process.wait().expect("gone");
        disk.unmount();
        disk.mount();
        let storage = open(&data, engine);
        last = check(&storage, acknowledged);
        println!(
            "{engine}, round {round}: sync every {group}: {acknowledged} acknowledged, {last} there, {compacted} compactions"
        );
    }
}
