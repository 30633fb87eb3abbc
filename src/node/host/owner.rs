//! Makes sure that the files which root makes in a data directory belong to the owner of that directory.
//!
//! `sudo quoral inspect` is the usual way to inspect the data directory of a service. If the files that it
//! makes there belonged to root, the user of the service could not open them, and the node would not start
//! again. So if root runs the process, its new files belong to the user who owns the data directory. The
//! process keeps the other rights of root, and can still open what only root can reach.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::process::{Gid, Uid, geteuid, getgid, getuid};
use rustix::thread::{
    CapabilitiesSecureBits, capabilities_secure_bits, set_capabilities_secure_bits, set_thread_res_gid,
    set_thread_res_uid,
};

/// If root runs this process, all files that this thread makes from now on belong to the owner of `dir`. The
/// same is true of the threads that it starts. Call this before anything in the directory is opened.
pub fn act_as_owner_of(dir: &Path) {
    let Some((user, group)) = owner_of(dir) else { return };
    if geteuid().is_root() && !user.is_root() {
        // In some containers root may not do this. But there root has no access to the files of other users
        // either, so the process continues without it.
        let _ = make_files_as(user, group);
    }
}

/// Undoes [`act_as_owner_of`] for this thread. A program that it executes would otherwise lose the rights of root.
pub fn act_as_caller() {
    if getuid().is_root() {
        let _ = set_thread_res_uid(None::<Uid>, getuid(), None::<Uid>);
        let _ = set_thread_res_gid(None::<Gid>, getgid(), None::<Gid>);
    }
}

/// The user and group that own a data directory. If the directory does not exist yet, these are the owners of
/// the nearest folder above it. If it has an identity file, that file's owner counts, because a mounted
/// volume may belong to root while the files in it belong to the service.
fn owner_of(dir: &Path) -> Option<(Uid, Gid)> {
    let dir = std::path::absolute(dir).ok()?;
    let identity = dir.join(super::datadir::IDENTITY);
    let found = std::iter::once(&*identity).chain(dir.ancestors()).find_map(|path| path.metadata().ok())?;
    Some((Uid::from_raw(found.uid()), Gid::from_raw(found.gid())))
}

fn make_files_as(user: Uid, group: Gid) -> io::Result<()> {
    // Without this bit the kernel takes the capabilities of root away when the user changes.
    set_capabilities_secure_bits(capabilities_secure_bits()? | CapabilitiesSecureBits::NO_SETUID_FIXUP)?;
    set_thread_res_gid(None::<Gid>, group, None::<Gid>)?;
    set_thread_res_uid(None::<Uid>, user, None::<Uid>)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::chown;

    use super::*;

    /// Most of this test needs root. Each test runs on a thread of its own, so this one does not affect the
    /// others.
    #[test]
    fn what_root_makes_belongs_to_the_owner_of_the_directory() {
        let dir = tempfile::tempdir().expect("a directory");
        let own = |name: &str| {
            std::fs::write(dir.path().join(name), "").expect("written");
            let made = dir.path().join(name).metadata().expect("there");
            (made.uid(), made.gid())
        };
        let me = own("before");
        act_as_owner_of(&dir.path().join("new/data"));
        assert_eq!(own("same"), me, "the directory belongs to this user");
        if !geteuid().is_root() {
            return;
        }
        chown(dir.path(), Some(4_711), Some(4_712)).expect("root may change the owner");
        // Only its owner may enter the directory, and only root may read the file in it.
        std::fs::write(dir.path().join("secret"), "s").expect("written");
        act_as_owner_of(&dir.path().join("new/data"));
        assert_eq!(own("after"), (4_711, 4_712));
        let of_a_thread = std::thread::scope(|scope| scope.spawn(|| own("thread")).join().expect("written"));
        assert_eq!(of_a_thread, (4_711, 4_712));
        assert_eq!(std::fs::read(dir.path().join("secret")).expect("root's rights are kept"), b"s");
    }

    #[test]
    fn the_identity_says_whose_a_data_directory_is() {
        if !geteuid().is_root() {
            return;
        }
        let dir = tempfile::tempdir().expect("a directory");
        let identity = dir.path().join(crate::node::host::datadir::IDENTITY);
        std::fs::write(&identity, "").expect("written");
        chown(&identity, Some(4_711), Some(4_712)).expect("root may change the owner");
        let owner = Some((Uid::from_raw(4_711), Gid::from_raw(4_712)));
        assert_eq!(owner_of(dir.path()), owner);
    }
}
