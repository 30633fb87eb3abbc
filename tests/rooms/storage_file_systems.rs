//! Tests the storage on file systems that don't do what a program expects: a page cache with bytes that the disk lacks, and
//! overwrites that need free space.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::process::Command;

use quoral::storage::disk::{DiskStorage, EngineKind};
use quoral::storage::{Batch, Storage};

use crate::storage_disk::{CAN_CUT, Disk, ENGINES, in_own_mounts, open, run};

fn put(storage: &DiskStorage, key: &[u8], value: &[u8]) {
    let mut batch = Batch::new();
    batch.put(key, value);
    storage.write(&batch).and_then(|()| storage.sync()).expect("stored");
}

/// The test makes what a failed sync leaves: the record is in the page cache, and neither on the disk nor in the mark.
#[test]
fn a_start_builds_on_nothing_that_only_the_page_cache_has() {
    if !in_own_mounts(CAN_CUT) {
        return;
    }
    for engine in ENGINES {
        let dir = tempfile::tempdir().expect("a directory");
        let disk = Disk::new(dir.path(), "mkfs.ext4", 128 << 20);
        let data = disk.path().join("data");
        let storage = open(&data, engine);
        put(&storage, b"before", b"yes");
        let mark = fs::read(data.join("log/synced")).expect("a mark");
        put(&storage, b"failed", &[0xab; 20_000]);
        drop(storage);
        fs::write(data.join("log/synced"), mark).expect("written");
        let image = File::options().read(true).write(true).open(dir.path().join("image")).expect("the image");
        let mut block = [0; 4_096];
        let has_the_value = |at: &u64| image.read_exact_at(&mut block, *at).is_ok() && block == [0xab; 4_096];
        let hole = (0..128 << 20).step_by(4_096).find(has_the_value).expect("the value is on the disk");
        image.write_all_at(&[0; 4_096], hole).expect("written");

        put(&open(&data, engine), b"after", b"yes");
        disk.unmount();
        disk.mount();
        let storage = open(&data, engine);
        for key in ["before", "after"] {
            assert_eq!(storage.get(key.as_bytes()), Ok(Some(b"yes".to_vec())), "{engine}: {key}");
        }
    }
}

#[test]
fn deletes_and_starts_work_on_a_full_btrfs() {
    let probe = r#"truncate -s 300M "$1/image"; mkfs.btrfs -q "$1/image"; mkdir "$1/mount"; mount -o loop "$1/image" "$1/mount""#;
    if !in_own_mounts(probe) {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let disk = Disk::new(dir.path(), "mkfs.btrfs", 300 << 20);
    let data = disk.path().join("data");
    let storage = open(&data, EngineKind::Lsm);
    (0..4_u8).for_each(|key| put(&storage, &[key], b"value"));
    drop(storage);
    let mut filler = File::create(disk.path().join("filler")).expect("a file");
    for key in 0..3_u8 {
        for bytes in [256 << 10, 4 << 10] {
            while filler.write_all(&vec![0; bytes]).is_ok() {}
            run(Command::new("sync").arg("-f").arg(disk.path()));
        }
        let storage = open(&data, EngineKind::Lsm);
        let mut delete = Batch::new();
        delete.delete([key]);
        storage.write(&delete).and_then(|()| storage.sync()).expect("a delete needs no space");
    }
    let storage = open(&data, EngineKind::Lsm);
    assert_eq!((storage.get(&[2]), storage.get(&[3])), (Ok(None), Ok(Some(b"value".to_vec()))));
}
