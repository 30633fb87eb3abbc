//! What one kind of fault must be able to do, and what it needs of the cluster.

use std::future::Future;
use std::pin::Pin;

use rand::rngs::StdRng;

use crate::cluster::{Cluster, Disk, Isolation};
use crate::edn::Edn;
use crate::system::Error;
use crate::workload::Settings;

/// The work of a start or a stop. It gives the value of the event that the history gets.
pub type Act<'a> = Pin<Box<dyn Future<Output = Result<Edn, Error>> + Send + 'a>>;

/// One kind of fault. It is used through [`super::Nemesis`], which counts the starts.
pub trait Fault: Send {
    /// The name that the user types. The events in the history are `start-NAME` and `stop-NAME`.
    fn name(&self) -> &'static str;

    /// What the cluster must have. Most faults of processes need nothing.
    fn needs(&self) -> Needs {
        Needs::default()
    }

    /// Checks whether this fault can be caused in this cluster.
    ///
    /// # Errors
    ///
    /// The reason why it can't.
    fn probe(&self, cluster: &Cluster) -> Result<(), String> {
        self.needs().met_by(cluster)
    }

    /// Checks whether a workload keeps its promises under this fault.
    ///
    /// # Errors
    ///
    /// The reason why it does not.
    fn suits(&self, _: &Settings) -> Result<(), &'static str> {
        Ok(())
    }

    /// Whether this fault damages the storage engine's own files.
    fn damages_tables(&self) -> bool {
        false
    }

    /// Whether the same requests fail for as long as this fault lasts, so that `status` can be compared with them.
    fn is_steady(&self) -> bool {
        false
    }

    /// Whether gets and puts in all partitions must succeed just after `start`.
    fn requests_go_on(&self) -> bool {
        false
    }

    /// Whether every running node must still answer reads while this is the only fault.
    fn reads_go_on(&self) -> bool {
        false
    }

    /// Whether this nemesis starts before the others of a turn, and stops after them. It needs a working cluster for
    /// both, and the other faults must not last longer because of that. A turn has at most one such nemesis. If its `stop`
    /// fails, the cluster has not come to rest, which is an anomaly.
    fn starts_first(&self) -> bool {
        false
    }

    /// Causes the fault; the event's value says which nodes were hit, and how.
    fn start<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a mut StdRng) -> Act<'a>;

    /// Repairs what `start` did, and nothing else. It may be called without a start, and several times.
    fn stop<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a mut StdRng) -> Act<'a>;

    /// A check of the repaired cluster at the end of a run. It gives figures for the report, and its error is an anomaly.
    fn finish<'a>(&'a self, _: &'a Cluster) -> Option<Act<'a>> {
        None
    }
}

/// What a fault needs of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Needs {
    /// Nodes in namespaces, which only root can make.
    pub root: bool,
    /// A disk of its own for each node.
    pub loop_disk: bool,
    /// Clocks that can be moved.
    pub clocks: bool,
    /// Network cables that can delay and duplicate packets.
    pub taps: bool,
    /// The program `strace`, and the permission to trace processes.
    pub strace: bool,
    /// Spare machines for new nodes, and a task that follows the members.
    pub spares: bool,
    /// A member that is on the bootstrap list, however the members change.
    pub founder: bool,
    /// A cluster key.
    pub key: bool,
    /// A scrub that runs all the time, and a small cache.
    pub scrub: bool,
    /// Nodes in three regions.
    pub regions: bool,
}

impl Needs {
    /// All that `self` or `other` needs.
    #[must_use]
    pub fn and(self, other: Needs) -> Needs {
        Needs {
            root: self.root || other.root,
            loop_disk: self.loop_disk || other.loop_disk,
            clocks: self.clocks || other.clocks,
            taps: self.taps || other.taps,
            strace: self.strace || other.strace,
            spares: self.spares || other.spares,
            founder: self.founder || other.founder,
            key: self.key || other.key,
            scrub: self.scrub || other.scrub,
            regions: self.regions || other.regions,
        }
    }

    pub(super) fn met_by(self, cluster: &Cluster) -> Result<(), String> {
        let options = cluster.options();
        let missing = if self.root && options.isolation == Isolation::Loopback {
            "needs nodes in namespaces, and so root"
        } else if self.loop_disk && options.disk == Disk::Plain {
            "needs a disk for each node (loop devices, and mkfs and xfs_io of xfsprogs)"
        } else if self.clocks && !options.clocks {
            "needs clocks that can be moved (libfaketime)"
        } else if self.taps && !options.taps {
            "needs cables that can delay packets (TAP devices)"
        } else if self.strace && !is_installed("strace") {
            "needs strace"
        } else if self.spares && options.spares == 0 {
            "needs spare machines"
        } else if self.key && !options.secure {
            "needs a cluster with a key"
        } else if self.scrub && !options.config.contains("scrub_interval_ms") {
            "needs a scrub that runs all the time"
        } else if self.regions && options.regions.is_none() {
            "needs a cluster with regions"
        } else {
            return Ok(());
        };
        Err(missing.into())
    }
}

/// Whether a program is in one of the directories of `PATH`.
fn is_installed(program: &str) -> bool {
    let Some(path) = std::env::var_os("PATH") else { return false };
    std::env::split_paths(&path).any(|directory| directory.join(program).is_file())
}
