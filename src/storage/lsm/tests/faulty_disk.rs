//! A disk on which one operation goes wrong, and which knows what a power cut may leave.
//!
//! The real files play the page cache. This model has what was synced: the bytes of each file, and the names in each folder. At a
//! power cut each sector, each length and each name is either as it was synced or as it is now, independently of all others.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustix::io::Errno;

use crate::storage::file_ops::{HOOK, Operation};

const SECTOR: usize = 512;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The process ends before the operation, or in the middle of a write.
    Crash,
    /// The operation fails, and may be partly done. A failed sync drops unsynced sectors for good, as Linux does.
    Error(Errno),
    /// The operation does nothing, and reports success.
    Lie,
}

#[derive(Debug, Clone, Copy)]
pub struct Plan {
    pub seed: u64,
    pub fault: Fault,
    /// How many operations succeed first.
    pub after: u64,
    /// A canary: the syncs of this path are left out. It is written without the digits at its end.
    pub never_synced: Option<&'static str>,
}

struct Inode {
    /// This keeps a removed file readable, and its number from being used again.
    file: File,
    synced: Vec<u8>,
}

/// The inode numbers of the entries of a folder.
type Names = BTreeMap<PathBuf, u64>;

pub struct FaultyDisk {
    root: PathBuf,
    plan: Plan,
    random: StdRng,
    inodes: BTreeMap<u64, Inode>,
    synced_names: BTreeMap<PathBuf, Names>,
    operations: u64,
    /// The operation that went wrong, such as `sync log/`.
    pub hit: Option<String>,
    /// While this is set, no operation has an effect.
    pub has_crashed: bool,
}

fn link_to(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

impl FaultyDisk {
    /// Puts the disk under this thread, for the empty folder `root`.
    pub fn mount(root: &Path, plan: Plan) -> Rc<RefCell<FaultyDisk>> {
        let disk = Rc::new(RefCell::new(FaultyDisk {
            root: root.to_path_buf(),
            plan,
            random: StdRng::seed_from_u64((plan.seed << 32) + plan.after),
            inodes: BTreeMap::new(),
            synced_names: BTreeMap::new(),
            operations: 0,
            hit: None,
            has_crashed: false,
        }));
        let weak = Rc::downgrade(&disk);
        HOOK.set(Some(Box::new(move |operation| match weak.upgrade() {
            Some(disk) => disk.borrow_mut().run(operation),
            None => operation.run_without_hook(),
        })));
        disk
    }

    fn run(&mut self, operation: Operation<'_>) -> io::Result<()> {
        let (verb, path) = match operation {
            Operation::Write { file, .. } => ("write", link_to(file).read_link()?),
            Operation::Allocate { file, .. } => ("allocate", link_to(file).read_link()?),
            Operation::Sync(file) => ("sync", link_to(file).read_link()?),
            Operation::SyncFolder(path) => ("sync", path.into()),
            Operation::Rename { to, .. } => ("rename", to.into()),
            Operation::Remove(path) => ("remove", path.into()),
        };
        let Some(name) = path.strip_prefix(&self.root).ok().and_then(Path::to_str) else {
            return operation.run_without_hook();
        };
        let name = name.trim_end_matches(char::is_numeric);
        if self.has_crashed {
            return Err(Errno::IO.into());
        }
        if verb == "sync" && self.plan.never_synced == Some(name) {
            return Ok(());
        }
        self.operations += 1;
        if self.operations != self.plan.after + 1 {
            return self.complete(operation);
        }
        self.hit = Some(format!("{verb} {name}"));
        self.has_crashed = self.plan.fault == Fault::Crash;
        match self.plan.fault {
            Fault::Crash => self.interrupt(operation).and(Err(Errno::IO.into())),
            Fault::Error(errno) => self.interrupt(operation).and(Err(errno.into())),
            Fault::Lie => Ok(()),
        }
    }

    fn complete(&mut self, operation: Operation<'_>) -> io::Result<()> {
        match operation {
            Operation::Sync(file) => {
                let inode = Inode { file: File::open(link_to(file))?, synced: fs::read(link_to(file))? };
                self.inodes.insert(file.metadata()?.ino(), inode);
            }
            Operation::SyncFolder(path) => {
                let names = self.names(path)?;
                self.synced_names.insert(path.into(), names);
            }
            _ => operation.run_without_hook()?,
        }
        Ok(())
    }

    fn interrupt(&mut self, operation: Operation<'_>) -> io::Result<()> {
        match operation {
            // The header of a segment relies on this: a write within one sector is not torn.
            Operation::Write { file, bytes, at } if at as usize % SECTOR + bytes.len() > SECTOR => {
                let bytes = &bytes[..self.random.random_range(1..bytes.len())];
                self.complete(Operation::Write { file, bytes, at })
            }
            _ if self.has_crashed => Ok(()),
            Operation::Sync(file) => {
                let inode = self.track(&link_to(file))?;
                let mut bytes = self.surviving_bytes(inode, 0.5)?;
                bytes.resize(file.metadata()?.len() as usize, 0);
                fs::write(link_to(file), bytes)?;
                self.complete(operation)
            }
            _ if self.random.random() => self.complete(operation),
            _ => Ok(()),
        }
    }

    fn track(&mut self, path: &Path) -> io::Result<u64> {
        let file = File::open(path)?;
        let number = file.metadata()?.ino();
        self.inodes.entry(number).or_insert(Inode { file, synced: Vec::new() });
        Ok(number)
    }

    fn names(&mut self, folder: &Path) -> io::Result<Names> {
        let mut names = Names::new();
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            names.insert(path.clone(), self.track(&path)?);
        }
        Ok(names)
    }

    fn surviving_bytes(&mut self, inode: u64, chance: f64) -> io::Result<Vec<u8>> {
        let Inode { file, synced } = &self.inodes[&inode];
        let cached = fs::read(link_to(file))?;
        let mut bytes = synced.clone();
        if cached == bytes {
            return Ok(bytes);
        }
        if self.random.random_bool(chance) {
            bytes = [bytes, vec![0; cached.len()]].concat();
            bytes.truncate(cached.len());
        }
        for (old, new) in bytes.chunks_mut(SECTOR).zip(cached.chunks(SECTOR)) {
            let common = old.len().min(new.len());
            if self.random.random_bool(chance) {
                old[..common].copy_from_slice(&new[..common]);
            }
        }
        Ok(bytes)
    }

    /// Makes the folder `to` with what a power cut leaves of `folder`. Each unsynced change survives with this `chance`.
    pub fn copy_after_power_cut(&mut self, folder: &Path, to: &Path, chance: f64) -> io::Result<()> {
        fs::create_dir_all(to)?;
        let cached = self.names(folder)?;
        let synced = self.synced_names.get(folder).cloned().unwrap_or_default();
        for path in cached.keys().chain(synced.keys()).collect::<BTreeSet<_>>() {
            let names = if self.random.random_bool(chance) { &cached } else { &synced };
            let to = to.join(path.file_name().expect("an entry has a name"));
            match names.get(path) {
                Some(_) if path.is_dir() => self.copy_after_power_cut(path, &to, chance)?,
                Some(inode) => fs::write(to, self.surviving_bytes(*inode, chance)?)?,
                None => {}
            }
        }
        Ok(())
    }
}
