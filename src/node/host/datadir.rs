//! The data directory of a node. It says to which node it belongs, and only one process can use it at a time.
//!
//! | name | what it is |
//! | --- | --- |
//! | `LOCK` | locked while a process uses the directory |
//! | `identity.toml` | the ids of cluster, node and disk, the incarnation, which releases can read the directory, a checksum |
//! | `identity.toml.tmp` | a copy, and the space for the next `identity.toml`, for when the disk is full |
//! | `retired` | why the directory may never serve again (`src/node/lifecycle/retirement.rs`) |
//! | `storage/` | the files of the storage engine |
//! | `storage.damaged/`, `peers` | see [`aside`] |
//! | `NEW_CLUSTER` | see [`request`] |
//!
//! Why: a node that starts with the data of another node, or with an empty disk under its old id, could vote
//! about data that it does not have. So each directory names its node. It also has a random disk id, which
//! the other nodes remember, so they notice when a new directory replaces it. A *copy* has the same disk id.
//! It can't be noticed here, but the other nodes notice the second process (F12).
//!
//! Invariants:
//! 1. At most one process has the directory open.
//! 2. `identity.toml` is complete or does not exist. It is on stable storage before anything else is stored.
//! 3. The incarnation only grows.
//! 4. A release that can't read the directory refuses it, and changes nothing in it ([`LevelMark`]).
//!
//! This file does not open the storage, and it does not decide when a new incarnation is needed.
//!
//! In `storage`, `db` has the files of the engine, `log` has two to four files of the commit log, of up to 32 MiB each, and `stamps` is the
//! stamp cache of the last clean stop, which may be deleted. A start restores a damaged `identity.toml` from its copy, and fails if both are
//! damaged.

pub mod aside;
mod error;
mod identity;
mod modes;
pub mod request;

use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use self::aside::{ASIDE, PEERS, STORAGE};
pub use self::error::{DataDirError, IDENTITY};
use self::identity::IDENTITY_TMP;
pub use self::identity::Identity;
pub use self::modes::keep_new_files_private;
use self::request::NEW_CLUSTER;
use crate::ring::release::ReleaseLevel;
use crate::types::ids::{ClusterId, DiskId, Incarnation, NodeId};
use crate::types::time::WallMs;

const LOCK: &str = "LOCK";
/// The file that says why a directory may never serve again.
pub const RETIRED: &str = "retired";
/// Folders that an empty file system has at its root: of ext4, of NetApp's filers, of snapper and of ZFS.
const OF_THE_FILE_SYSTEM: [&str; 4] = ["lost+found", ".snapshot", ".snapshots", ".zfs"];

/// A data directory that this process has locked.
#[derive(Debug)]
pub struct DataDir {
    /// Its path.
    pub path: PathBuf,
    /// The id of the directory.
    pub disk_id: DiskId,
    /// The incarnation of its data.
    pub incarnation: Incarnation,
    /// Whether the directory was empty or missing. If the node had data before, that data is lost.
    pub fresh: bool,
    cluster_id: ClusterId,
    node_id: NodeId,
    level: LevelMark,
    /// The lock lasts as long as this file is open.
    _lock: File,
}

impl DataDir {
    /// Locks the data directory of `node`, and makes it if it is missing or empty. `cluster` is used only for
    /// a new directory. An old one keeps its cluster, because the bootstrap list from which the id is
    /// computed may have been corrected since.
    pub fn open(
        path: impl Into<PathBuf>,
        cluster: ClusterId,
        node: NodeId,
        new_disk: impl FnOnce() -> DiskId,
        now: WallMs,
    ) -> Result<DataDir, DataDirError> {
        let path = path.into();
        create_dir(&path)?;
        // This comes before the lock too, so that no lock file is made in a directory of something else, or of a newer
        // release.
        check_no_strangers(&path)?;
        if let Err(error) = DataDir::read_identity(&path)
            && !matches!(error, DataDirError::NoIdentity(_))
        {
            return Err(error);
        }
        let lock = lock(&path)?;
        let (identity, fresh) = match DataDir::read_identity(&path) {
            Ok(identity) => (identity, false),
            Err(DataDirError::NoIdentity(_)) => {
                check_no_strangers(&path)?;
                let identity = Identity {
                    cluster_id: cluster,
                    node_id: node,
                    disk_id: new_disk(),
                    incarnation: Incarnation(now.0),
                    level: ReleaseLevel::FIRST,
                };
                identity::write(&path, identity)?;
                (identity, true)
            }
            Err(error) => return Err(error),
        };
        if identity.node_id != node {
            return Err(DataDirError::OtherNode { path, found: identity.node_id, expected: node });
        }
        identity::mend(&path, identity);
        // Some file systems have no modes.
        if let Err(error) = modes::correct(&path, &[LOCK, IDENTITY, IDENTITY_TMP, PEERS, STORAGE, ASIDE]) {
            tracing::warn!(%error, "other users of this machine may be able to read node.data_dir");
        }
        Ok(DataDir::locked(path, identity, fresh, lock))
    }

    /// Locks the data directory of any node, to inspect it. Changes nothing if it is no data directory.
    pub fn open_existing(path: impl Into<PathBuf>) -> Result<DataDir, DataDirError> {
        let path = path.into();
        // This comes first because taking the lock makes a file.
        DataDir::read_identity(&path)?;
        let lock = lock(&path)?;
        let identity = DataDir::read_identity(&path)?;
        Ok(DataDir::locked(path, identity, false, lock))
    }

    /// Asks the node of a directory to found a cluster, and makes the directory if it is missing. The node may be running.
    pub fn request_new_cluster(path: &Path) -> Result<(), DataDirError> {
        create_dir(path)?;
        check_no_strangers(path)?;
        match DataDir::read_identity(path) {
            // A directory keeps the first level until its node belongs to a cluster.
            Ok(identity) if identity.level > ReleaseLevel::FIRST => {
                Err(DataDirError::HasCluster { path: path.to_path_buf(), found: identity.cluster_id })
            }
            Ok(_) | Err(DataDirError::NoIdentity(_)) => {
                request::write(path).map_err(|error| DataDirError::Io { path: path.to_path_buf(), error })
            }
            Err(error) => Err(error),
        }
    }

    fn locked(path: PathBuf, identity: Identity, fresh: bool, lock: File) -> DataDir {
        let Identity { cluster_id, node_id, disk_id, incarnation, level } = identity;
        let level = LevelMark { path: path.clone(), level: Arc::new(Mutex::new(level)) };
        DataDir { path, disk_id, incarnation, fresh, cluster_id, node_id, level, _lock: lock }
    }

    /// To which cluster and node the directory belongs.
    pub fn identity(&self) -> Identity {
        let level = *self.level.lock();
        self.identity_at(level)
    }

    fn identity_at(&self, level: ReleaseLevel) -> Identity {
        let DataDir { cluster_id, node_id, disk_id, incarnation, .. } = *self;
        Identity { cluster_id, node_id, disk_id, incarnation, level }
    }

    /// To which cluster and node a directory belongs. It takes no lock, so use it for inspection only.
    pub fn read_identity(path: &Path) -> Result<Identity, DataDirError> {
        identity::read(path)
    }

    /// The folder of the storage engine.
    pub fn storage_path(&self) -> PathBuf {
        self.path.join(STORAGE)
    }

    /// The part that says which releases can read the directory.
    pub fn level_mark(&self) -> LevelMark {
        self.level.clone()
    }

    /// Gives the directory a new disk id and a new incarnation, because its data was lost. Both are on stable
    /// storage when this returns.
    pub fn renew(&mut self, disk: DiskId, incarnation: Incarnation) -> Result<(), DataDirError> {
        assert!(disk != self.disk_id && incarnation > self.incarnation, "an empty disk uses no old names");
        (self.disk_id, self.incarnation) = self.change(disk, incarnation)?;
        Ok(())
    }

    /// Empties the directory, whose storage must be closed. The identity goes last, because a directory with files and
    /// without an identity is refused.
    pub fn discard(self) -> Result<(), DataDirError> {
        let discard = || {
            fs::remove_dir_all(self.storage_path())?;
            File::open(&self.path)?.sync_all()?;
            fs::remove_file(self.path.join(IDENTITY))
        };
        discard().map_err(|error| DataDirError::Io { path: self.path.clone(), error })
    }

    /// Sets a greater incarnation. It is on stable storage when this returns.
    pub fn set_incarnation(&mut self, new: Incarnation) -> Result<(), DataDirError> {
        if new <= self.incarnation {
            let have = self.incarnation;
            return Err(DataDirError::OldIncarnation { path: self.path.clone(), have, new });
        }
        (self.disk_id, self.incarnation) = self.change(self.disk_id, new)?;
        Ok(())
    }

    /// Writes the identity with other ids, and returns these.
    fn change(
        &self,
        disk_id: DiskId,
        incarnation: Incarnation,
    ) -> Result<(DiskId, Incarnation), DataDirError> {
        let level = self.level.lock();
        identity::write(&self.path, Identity { disk_id, incarnation, ..self.identity_at(*level) })?;
        Ok((disk_id, incarnation))
    }
}

/// Says which releases can read a data directory. A node raises the level before it stores anything that older releases
/// can't read. So an older release refuses the directory when it reads `identity.toml`, and changes nothing.
#[derive(Debug, Clone)]
pub struct LevelMark {
    path: PathBuf,
    /// Locked while `identity.toml` is written.
    level: Arc<Mutex<ReleaseLevel>>,
}

impl LevelMark {
    fn lock(&self) -> MutexGuard<'_, ReleaseLevel> {
        self.level.lock()
    }

    /// The data directory.
    pub fn path(&self) -> PathBuf {
        self.path.clone()
    }

    /// The least level of a release that can read the directory.
    pub fn level(&self) -> ReleaseLevel {
        *self.lock()
    }

    /// Says that only releases of this level can read the directory. It is on stable storage when this returns. Does
    /// nothing if the directory has this level already, or a later one.
    pub fn raise(&self, to: ReleaseLevel) -> Result<(), DataDirError> {
        let mut level = self.lock();
        if to > *level {
            let identity = identity::read(&self.path)?;
            identity::write(&self.path, Identity { level: to, ..identity })?;
            *level = to;
        }
        Ok(())
    }
}

/// Makes a directory, and syncs its parents so that it still exists after a power cut.
fn create_dir(path: &Path) -> Result<(), DataDirError> {
    if path.is_dir() {
        return Ok(());
    }
    let failed = |path: &Path| {
        let path = path.to_path_buf();
        move |error| DataDirError::Io { path, error }
    };
    fs::create_dir_all(path).map_err(failed(path))?;
    // It is not known which of the parents are new. Syncing an old one does no harm.
    let full = path.canonicalize().map_err(failed(path))?;
    for parent in full.ancestors().skip(1) {
        match File::open(parent).and_then(|dir| dir.sync_all()) {
            Ok(()) => {}
            // A parent that can't be read or synced was not made just now.
            Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidInput) => {
                break;
            }
            Err(error) => return Err(failed(parent)(error)),
        }
    }
    Ok(())
}

/// Refuses a directory that has no identity, but has files. Only the files that a crash in [`DataDir::open`]
/// or [`DataDir::discard`] can leave are allowed, and the folders of the file system itself.
fn check_no_strangers(path: &Path) -> Result<(), DataDirError> {
    let failed = |error| DataDirError::Io { path: path.to_path_buf(), error };
    if path.join(IDENTITY).try_exists().map_err(failed)? {
        return Ok(());
    }
    for entry in fs::read_dir(path).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        if ![LOCK, IDENTITY_TMP, PEERS, ASIDE, NEW_CLUSTER, RETIRED]
            .iter()
            .chain(&OF_THE_FILE_SYSTEM)
            .any(|own| name == *own)
        {
            let found = name.to_string_lossy().into_owned();
            return Err(DataDirError::NotEmpty { path: path.to_path_buf(), found });
        }
    }
    Ok(())
}

fn lock(path: &Path) -> Result<File, DataDirError> {
    let file = path.join(LOCK);
    let failed = |error| DataDirError::Io { path: file.clone(), error };
    let opened = File::options().read(true).write(true).create(true).truncate(false).open(&file);
    let lock = opened.map_err(failed)?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(TryLockError::WouldBlock) => Err(DataDirError::InUse(path.to_path_buf())),
        Err(TryLockError::Error(error)) => Err(failed(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: ClusterId = ClusterId(0xc1);
    const NODE: NodeId = NodeId(0xa1);

    fn open(path: &Path) -> Result<DataDir, DataDirError> {
        DataDir::open(path, CLUSTER, NODE, || DiskId(0xd1), WallMs(1_000))
    }

    fn tempdir() -> tempfile::TempDir {
        tempfile::tempdir().expect("a directory")
    }

    #[test]
    fn a_new_directory_is_made_and_found_again() {
        let dir = tempdir();
        let path = dir.path().join("deep").join("data");
        let made = open(&path).expect("made");
        assert!(made.fresh);
        assert_eq!((made.disk_id, made.incarnation), (DiskId(0xd1), Incarnation(1_000)));
        assert_eq!(made.storage_path(), path.join("storage"));
        fs::create_dir(made.storage_path()).expect("made");
        drop(made);
        let never = || panic!("an old directory has its disk id");
        let found = DataDir::open(&path, CLUSTER, NODE, never, WallMs(2_000)).expect("found");
        assert!(!found.fresh);
        assert_eq!((found.disk_id, found.incarnation), (DiskId(0xd1), Incarnation(1_000)));
    }

    #[test]
    fn a_second_process_is_refused() {
        let dir = tempdir();
        let first = open(dir.path()).expect("made");
        let error = open(dir.path()).expect_err("in use");
        assert!(matches!(&error, DataDirError::InUse(path) if path == dir.path()), "{error}");
        assert!(error.to_string().contains(&dir.path().display().to_string()), "{error}");
        let identity = DataDir::read_identity(dir.path()).expect("can be inspected while it is locked");
        assert_eq!((identity.cluster_id, identity.node_id), (CLUSTER, NODE));
        drop(first);
        open(dir.path()).expect("free again");
    }

    #[test]
    fn to_look_into_a_directory_makes_none() {
        let dir = tempdir();
        let none = dir.path().join("none");
        for path in [dir.path(), &none] {
            let error = DataDir::open_existing(path).expect_err("no directory of a node");
            assert!(matches!(&error, DataDirError::NoIdentity(at) if at == path), "{error}");
        }
        assert_eq!(fs::read_dir(dir.path()).expect("there").count(), 0, "nothing was made");
        let node = open(dir.path()).expect("made");
        let error = DataDir::open_existing(dir.path()).expect_err("in use");
        assert!(matches!(error, DataDirError::InUse(_)), "{error}");
        let identity = node.identity();
        drop(node);
        let looked = DataDir::open_existing(dir.path()).expect("free");
        assert_eq!((looked.identity(), looked.fresh), (identity, false));
        assert!(matches!(open(dir.path()), Err(DataDirError::InUse(_))), "no node can start");
    }

    #[test]
    fn the_directory_of_another_is_refused() {
        let dir = tempdir();
        open(dir.path()).expect("made");
        let other = DataDir::open(dir.path(), CLUSTER, NodeId(7), || DiskId(1), WallMs(0));
        let error = other.expect_err("another node");
        assert!(
            matches!(&error, DataDirError::OtherNode { found: NODE, expected: NodeId(7), .. }),
            "{error}"
        );
        let same = open(dir.path()).expect("unchanged, and not locked");
        assert!(!same.fresh);
    }

    #[test]
    fn a_directory_keeps_its_cluster_when_the_list_makes_another_id() {
        let dir = tempdir();
        open(dir.path()).expect("made");
        let found = DataDir::open(dir.path(), ClusterId(7), NODE, || DiskId(1), WallMs(0)).expect("found");
        assert_eq!((found.identity().cluster_id, found.disk_id), (CLUSTER, DiskId(0xd1)));
    }

    #[test]
    fn a_directory_of_something_else_is_refused_and_left_alone() {
        let dir = tempdir();
        fs::write(dir.path().join("thesis.tex"), "").expect("written");
        let error = open(dir.path()).expect_err("not empty");
        assert!(matches!(&error, DataDirError::NotEmpty { found, .. } if found == "thesis.tex"), "{error}");
        assert_eq!(fs::read_dir(dir.path()).expect("listed").count(), 1, "nothing was added");
        assert!(matches!(DataDir::read_identity(dir.path()), Err(DataDirError::NoIdentity(_))));
    }

    #[test]
    fn a_new_disk_is_empty_although_it_has_folders_of_its_file_system() {
        let dir = tempdir();
        fs::create_dir(dir.path().join("lost+found")).expect("made");
        fs::create_dir(dir.path().join(".snapshot")).expect("made");
        assert!(open(dir.path()).expect("made").fresh);
    }

    /// Without its identity a data directory must not count as new: the node would vote like an empty one.
    #[test]
    fn a_lost_identity_is_not_a_new_directory() {
        let dir = tempdir();
        let made = open(dir.path()).expect("made");
        fs::create_dir(made.storage_path()).expect("made");
        drop(made);
        fs::remove_file(dir.path().join(IDENTITY)).expect("lost");
        assert!(matches!(open(dir.path()), Err(DataDirError::NotEmpty { found, .. }) if found == "storage"));
    }

    #[test]
    fn a_crash_while_it_is_made_leaves_an_empty_one() {
        let dir = tempdir();
        fs::write(dir.path().join(LOCK), "").expect("written");
        fs::write(dir.path().join(IDENTITY_TMP), "format = ").expect("written");
        assert!(open(dir.path()).expect("made").fresh);
        let identity = DataDir::read_identity(dir.path()).expect("whole");
        assert_eq!(identity.node_id, NODE);
    }

    #[test]
    fn another_format_is_refused_by_number() {
        let dir = tempdir();
        fs::write(dir.path().join(IDENTITY), "format = 4\nnew_field = true\n").expect("written");
        let error = open(dir.path()).expect_err("newer");
        assert!(matches!(&error, DataDirError::NewerFormat { found: 4, .. }), "{error}");
        fs::write(dir.path().join(IDENTITY), "format = 3\nlevel = 99\nnew_field = true\n").expect("written");
        let error = open(dir.path()).expect_err("newer");
        assert!(matches!(&error, DataDirError::NewerLevel { found: ReleaseLevel(99), .. }), "{error}");
        assert_eq!(fs::read_dir(dir.path()).expect("listed").count(), 1, "nothing was added");
        fs::write(dir.path().join(IDENTITY), "format = 1\nold_field = true\n").expect("written");
        let error = open(dir.path()).expect_err("older");
        assert!(matches!(&error, DataDirError::OlderFormat { found: 1, .. }), "{error}");
    }

    /// Each changed character is noticed, except where the change has no effect on any field.
    #[test]
    fn damage_is_found() {
        let dir = tempdir();
        drop(open(dir.path()).expect("made"));
        let file = dir.path().join(IDENTITY);
        let before = DataDir::read_identity(dir.path()).expect("whole");
        let whole = fs::read(&file).expect("read");
        fs::remove_file(dir.path().join(IDENTITY_TMP)).expect("removed");
        let mut refused = 0;
        for i in 0..whole.len() {
            let mut bad = whole.clone();
            bad[i] ^= 1;
            fs::write(&file, &bad).expect("written");
            match DataDir::read_identity(dir.path()) {
                Ok(found) => assert_eq!(found, before, "byte {i}"),
                Err(
                    DataDirError::Damaged { .. }
                    | DataDirError::NewerFormat { .. }
                    | DataDirError::NewerLevel { .. }
                    | DataDirError::OlderFormat { .. },
                ) => refused += 1,
                Err(other) => panic!("byte {i}: {other}"),
            }
        }
        assert!(refused > whole.len() * 8 / 10, "{refused} of {} were found", whole.len());
        for cut in 0..whole.len() {
            fs::write(&file, &whole[..cut]).expect("written");
            match DataDir::read_identity(dir.path()) {
                Ok(found) => assert_eq!((found, cut), (before, whole.len() - 1), "the last line break"),
                Err(DataDirError::Damaged { .. }) => {}
                Err(other) => panic!("cut to {cut}: {other}"),
            }
        }
        fs::write(&file, [0xff, 0xfe]).expect("written");
        assert!(matches!(open(dir.path()), Err(DataDirError::Damaged { .. })));
    }

    #[test]
    fn each_of_the_two_identities_heals_the_other() {
        let dir = tempdir();
        open(dir.path()).expect("made").level_mark().raise(ReleaseLevel::NEWEST).expect("raised");
        let before = DataDir::read_identity(dir.path()).expect("whole");
        let whole = fs::read(dir.path().join(IDENTITY)).expect("read");
        let file = File::options().write(true).open(dir.path().join(IDENTITY)).expect("opened");
        for bit in 0..8 * whole.len() {
            let mut bad = whole.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            std::os::unix::fs::FileExt::write_all_at(&file, &bad, 0).expect("written");
            assert_eq!(DataDir::read_identity(dir.path()).expect("the copy"), before, "bit {bit}");
        }
        for file in [IDENTITY, IDENTITY_TMP].map(|name| dir.path().join(name)) {
            fs::write(&file, "rot").expect("written");
            assert_eq!(open(dir.path()).expect("healed").identity(), before);
            assert_eq!(fs::read(&file).expect("read"), whole);
        }
    }

    #[test]
    fn an_incarnation_is_kept_and_only_grows() {
        let dir = tempdir();
        let mut data = open(dir.path()).expect("made");
        data.set_incarnation(Incarnation(1_001)).expect("greater");
        for old in [1_001, 1_000] {
            let error = data.set_incarnation(Incarnation(old)).expect_err("not greater");
            assert!(
                matches!(&error, DataDirError::OldIncarnation { have: Incarnation(1_001), .. }),
                "{error}"
            );
        }
        drop(data);
        let data = open(dir.path()).expect("found");
        assert_eq!((data.incarnation, data.disk_id, data.fresh), (Incarnation(1_001), DiskId(0xd1), false));
    }

    /// A release of level 1 reads `identity.toml` only if it has format 2, and format 2 has no field `level`.
    #[test]
    fn the_level_only_rises_and_stays_with_the_other_fields() {
        let dir = tempdir();
        let text = || fs::read_to_string(dir.path().join(IDENTITY)).expect("read");
        let mut data = open(dir.path()).expect("made");
        let mark = data.level_mark();
        mark.raise(ReleaseLevel::FIRST).expect("unchanged");
        assert!(text().starts_with("format = 2\n") && !text().contains("level"), "{}", text());
        mark.raise(ReleaseLevel(2)).expect("raised");
        assert!(text().starts_with("format = 3\n") && text().contains("level = 2\n"), "{}", text());
        data.set_incarnation(Incarnation(1_001)).expect("greater");
        mark.raise(ReleaseLevel::FIRST).expect("unchanged");
        let identity = data.identity();
        assert_eq!((identity.level, identity.incarnation), (ReleaseLevel(2), Incarnation(1_001)));
        assert_eq!(DataDir::read_identity(dir.path()).expect("whole"), identity);
    }

    #[test]
    fn a_file_in_its_place_is_an_error() {
        let dir = tempdir();
        let path = dir.path().join("data");
        fs::write(&path, "").expect("written");
        assert!(matches!(open(&path), Err(DataDirError::Io { .. })));
    }
}
