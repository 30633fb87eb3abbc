//! Why a data directory can't be used.

use std::io;
use std::path::PathBuf;

use crate::ring::release::ReleaseLevel;
use crate::types::ids::{ClusterId, Incarnation, NodeId};

/// The name of the file that says to which node a data directory belongs.
pub const IDENTITY: &str = "identity.toml";
/// The oldest format of that file that can be read. In format 1, record keys had no slot.
pub const OLDEST_FORMAT: u32 = 2;
/// The newest format of that file that can be read.
pub const NEWEST_FORMAT: u32 = 3;

/// Why a data directory can't be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// Another process uses the directory.
    #[error("the data directory {} is in use by another process", .0.display())]
    InUse(PathBuf),
    /// The directory belongs to another cluster.
    #[error("{} holds data of cluster {found}, but this node's cluster is {expected}", path.display())]
    OtherCluster {
        /// The directory.
        path: PathBuf,
        /// The cluster to which it belongs.
        found: ClusterId,
        /// The cluster of the configuration: its name or id, and the key that sets it.
        expected: String,
    },
    /// The directory was made for another cluster, and its node has never served.
    #[error(
        "the data directory {} was made for cluster {found} and holds nothing yet, but this node's \
         cluster is {expected} now. Remove the directory and start the node again. But if cluster {found} \
         exists, and only its bootstrap list was corrected, set bootstrap.cluster_id = \"{found}\"",
        path.display()
    )]
    NeverServed {
        /// The directory.
        path: PathBuf,
        /// The cluster for which it was made.
        found: ClusterId,
        /// The cluster of the configuration.
        expected: ClusterId,
    },
    /// A new cluster was requested for a directory that has one.
    #[error("{} belongs to cluster {found} already", path.display())]
    HasCluster {
        /// The directory.
        path: PathBuf,
        /// The cluster to which it belongs.
        found: ClusterId,
    },
    /// The directory belongs to another node.
    #[error("{} belongs to node {found}, but this node is {expected}", path.display())]
    OtherNode {
        /// The directory.
        path: PathBuf,
        /// The node to which it belongs.
        found: NodeId,
        /// The node of the configuration.
        expected: NodeId,
    },
    /// The directory has files but no identity. Either it is no data directory, or its identity was lost.
    #[error("{} has no {IDENTITY} but contains {found:?}: not a data directory", path.display())]
    NotEmpty {
        /// The directory.
        path: PathBuf,
        /// The name of one of the files.
        found: String,
    },
    /// The directory has no identity.
    #[error("{} has no {IDENTITY}: not a data directory", .0.display())]
    NoIdentity(PathBuf),
    /// A newer release wrote the identity.
    #[error(
        "{} was written by a newer release (format {found}), and this one reads up to format {NEWEST_FORMAT}. Nothing \
         was changed: start the newer release on this data directory",
        path.display()
    )]
    NewerFormat {
        /// The file.
        path: PathBuf,
        /// The format found.
        found: u32,
    },
    /// The directory has formats that only newer releases can read.
    #[error(
        "{} was written by a newer release (level {found}), and this one reads up to level {newest}. Nothing was \
         changed: start the newer release on this data directory",
        path.display(),
        newest = ReleaseLevel::NEWEST
    )]
    NewerLevel {
        /// The file.
        path: PathBuf,
        /// The level found.
        found: ReleaseLevel,
    },
    /// A build from before the first release wrote the identity.
    #[error(
        "{} has format {found}, from before the first release; this release reads format {OLDEST_FORMAT}. \
         Use `dump` of the build that wrote it, then `load` of this one",
        path.display()
    )]
    OlderFormat {
        /// The file.
        path: PathBuf,
        /// The format found.
        found: u32,
    },
    /// The identity is damaged.
    #[error("{} is damaged: {problem}. See \"A disk is damaged\" in docs/trouble.md", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        problem: String,
    },
    /// The new incarnation is not greater than the last one.
    #[error("{}: incarnation {new} is not greater than {have}", path.display())]
    OldIncarnation {
        /// The directory.
        path: PathBuf,
        /// The incarnation of the directory.
        have: Incarnation,
        /// The incarnation that was to be set.
        new: Incarnation,
    },
    /// The file system failed.
    #[error("{}: {error}", path.display())]
    Io {
        /// The file or directory that was used.
        path: PathBuf,
        /// The error of the operating system.
        error: io::Error,
    },
}
