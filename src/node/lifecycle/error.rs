//! Why a node did not start, or stopped by itself.

use std::net::SocketAddr;

use crate::node::host::datadir::DataDirError;
use crate::node::host::files::TooFew;
use crate::node::host::tasks::Ended;
use crate::replica::stored::LoadError;
use crate::ring::aside::Obstacle;
use crate::ring::release::ReleaseLevel;
use crate::storage::StorageError;
use crate::types::error::{Cause, Invalid};
use crate::types::ids::{Incarnation, NodeId};

/// Why a node did not start, or stopped by itself.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("bootstrap: {0}")]
    Bootstrap(#[from] Invalid),
    #[error("{0}")]
    Security(Invalid),
    #[error(
        "security.key_file: is not set, but this node's cluster requires TLS and logins. Give the node the cluster key; \
         docs/security.md says how a holder of the key can open the cluster again"
    )]
    Locked,
    #[error(
        "security.key_file: is not set, and this node would listen beyond loopback, so anyone who reaches it could read, change \
         and drop everything. Run `quoral key init`, and set security.key_file; see docs/security.md. To run an open cluster \
         on a network that you trust, set security.mode = \"off\", or QUORAL_SECURITY_MODE=off"
    )]
    Exposed,
    #[error("{0}")]
    DataDir(#[from] DataDirError),
    #[error("storage: {0}")]
    Storage(String),
    #[error(
        "storage: {0}. It is not known any more what this node has promised to others, so it does not start: \
         see \"A disk is damaged\" in docs/trouble.md"
    )]
    Damaged(String),
    #[error(
        "storage: {damage}. This node keeps its files and does not start, because {obstacle}: see \"A disk is damaged\" in \
         docs/trouble.md"
    )]
    Irreplaceable { damage: String, obstacle: Obstacle },
    /// The caller must run the node again in a new process image.
    #[error("this node starts again, to heal or replace its storage")]
    Restart,
    #[error(
        "node.data_dir: its disk is full, and the space that this node reserves for a start is used up. Free \
         some space (20 MB are enough), and start the node again"
    )]
    DiskFull,
    #[error("{field}: can't listen at {at}: {error}")]
    Port { field: &'static str, at: SocketAddr, error: String },
    #[error("gossip at {address}: {error}")]
    Gossip { address: String, error: String },
    #[error("bootstrap.join: the cluster does not take this node: {0}")]
    NotTaken(String),
    #[error("refused by node {by}: {reason}")]
    Refused { by: NodeId, reason: String, is_older_copy: bool },
    #[error("node.data_dir: may never serve again: {0}")]
    Retired(String),
    #[error(
        "node {by} has seen newer data of this node than its directory holds: {reason}. Start this node again"
    )]
    Outlived { by: NodeId, reason: String, above: Incarnation },
    #[error(
        "this cluster was founded twice: node {by} has this node as a member of the other one. This node has probably \
         lost its disk, and begun a new cluster while no other node reached it. Its data is kept, but can't be merged: \
         see \"A cluster was founded twice\" in docs/trouble.md"
    )]
    FoundedTwice { by: NodeId },
    #[error(
        "the cluster has format level {level}, which is too low for a rolling upgrade, and {older} runs an older \
         release. Start this node with that release, or upgrade all nodes by a full stop: see docs/upgrading.md"
    )]
    OldCluster { level: ReleaseLevel, older: String },
    #[error("node.id: another live process at {address} has this node id; this one stops")]
    Duplicate { address: SocketAddr },
    #[error("the storage failed: {0}")]
    Failed(String),
    #[error(transparent)]
    Files(#[from] TooFew),
    #[error("the task {0}. This is a bug, see the log. The node stops; it can be started again")]
    Ended(Ended),
}

impl From<StorageError> for StartError {
    fn from(error: StorageError) -> StartError {
        match error {
            StorageError::Corrupt(_) => StartError::Damaged(error.to_string()),
            StorageError::Full => StartError::DiskFull,
            error => StartError::Storage(error.to_string()),
        }
    }
}

impl From<Cause> for StartError {
    /// For a write that has failed.
    fn from(cause: Cause) -> StartError {
        match cause {
            Cause::Storage(problem) | Cause::InDoubt(problem) => StartError::Storage(problem),
            cause => StartError::Storage(cause.to_string()),
        }
    }
}

impl From<LoadError> for StartError {
    fn from(error: LoadError) -> StartError {
        match error {
            LoadError::Storage(error) => error.into(),
            LoadError::Damaged(_) => StartError::Damaged(error.to_string()),
        }
    }
}
