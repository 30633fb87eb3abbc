//! The files with which a node replaces a damaged storage: the folder that keeps it, and the addresses of the nodes to ask first.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

use crate::storage::schema;

/// The folder of the storage engine.
pub const STORAGE: &str = "storage";
/// The last storage that was set aside. It stays as an empty folder if the disk needs its space.
pub const ASIDE: &str = "storage.damaged";
/// The addresses of the other members. The cluster map is lost with the storage, and a configuration may name no present member.
pub const PEERS: &str = "peers";
/// What a refill needs in addition to the data: a commit log, and the reserve of the disk.
const HEADROOM: u64 = 256 << 20;

/// Whether the data directory `dir` has set a storage aside, which no operator has deleted yet.
pub fn exists(dir: &Path) -> bool {
    dir.join(ASIDE).exists()
}

/// Whether [`empty`] would free any space.
pub fn has_files(dir: &Path) -> bool {
    fs::read_dir(dir.join(ASIDE)).is_ok_and(|mut entries| entries.next().is_some())
}

/// A symbolic link or a mount point can't be set aside.
pub fn is_movable(dir: &Path) -> bool {
    let device = |path: &Path| rustix::fs::stat(path).ok().map(|stat| stat.st_dev);
    !dir.join(STORAGE).is_symlink() && device(dir) == device(&dir.join(STORAGE))
}

/// Renames the closed storage, and returns whether the disk has room to keep its files. After a crash the next start finds either
/// the damaged storage or none.
pub fn set_aside(dir: &Path) -> io::Result<bool> {
    let disk = rustix::fs::statvfs;
    set_aside_with(dir, || disk(dir).map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize)))
}

fn set_aside_with(dir: &Path, free_bytes: impl FnOnce() -> u64) -> io::Result<bool> {
    if dir.join(STORAGE).is_symlink() {
        return Err(io::Error::other("it is a symbolic link, so the new storage could land on another disk"));
    }
    empty(dir)?;
    fs::rename(dir.join(STORAGE), dir.join(ASIDE))?;
    File::open(dir)?.sync_all()?;
    let bytes = bytes_in(&dir.join(ASIDE));
    let has_room = free_bytes() >= bytes + bytes / 4 + HEADROOM;
    if !has_room {
        empty(dir)?;
    }
    Ok(has_room)
}

/// Deletes the files that were set aside, but not their folder.
pub fn empty(dir: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(dir.join(ASIDE)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        if path.is_dir() { fs::remove_dir_all(path)? } else { fs::remove_file(path)? }
    }
    Ok(())
}

fn bytes_in(folder: &Path) -> u64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => bytes_in(&entry.path()),
        found => found.map_or(0, |file| file.len()),
    };
    fs::read_dir(folder).into_iter().flatten().flatten().map(size).sum()
}

/// Empty if the file is missing or damaged.
pub fn read_peers(dir: &Path) -> Vec<String> {
    let bytes = fs::read(dir.join(PEERS)).unwrap_or_default();
    let body = schema::open(PEERS.as_bytes(), &bytes).unwrap_or_default();
    String::from_utf8_lossy(body).lines().map(String::from).collect()
}

/// Does nothing if the file has these addresses. It need not be atomic or durable, because each start calls it again.
pub fn write_peers(dir: &Path, addresses: &[String]) -> io::Result<()> {
    if read_peers(dir) == addresses {
        return Ok(());
    }
    fs::write(dir.join(PEERS), schema::seal(PEERS.as_bytes(), addresses.join("\n").as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_storage_is_kept_and_only_if_there_is_room() {
        let temporary = tempfile::tempdir().expect("a directory");
        let dir = temporary.path();
        for (size, free, kept) in [(10, u64::MAX, 10), (400, HEADROOM + 500, 400), (400, HEADROOM + 499, 0)] {
            fs::create_dir_all(dir.join("storage/db")).expect("made");
            fs::write(dir.join(format!("storage/db/{free}")), vec![1; size]).expect("written");
            assert_eq!(set_aside_with(dir, || free).expect("renamed"), kept > 0);
            assert_eq!((bytes_in(dir), has_files(dir), exists(dir)), (kept, kept > 0, true));
        }
        std::os::unix::fs::symlink("elsewhere", dir.join(STORAGE)).expect("linked");
        assert!(set_aside(dir).is_err() && dir.join(STORAGE).is_symlink());
    }
}
