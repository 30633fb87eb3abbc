//! The two ends of a link: what this node says about itself, and what it knows about reaching the other one.

use crate::rpc::messages::hello::HelloRefusal;
use crate::types::ids::{ClusterId, DiskId, Incarnation, NodeId, Nonce};
use crate::version::hlc::Stamp;

/// What this node tells the other nodes about itself.
#[derive(Debug, Clone, Copy)]
pub struct Me {
    /// The id of the cluster.
    pub cluster: ClusterId,
    /// The id of the node.
    pub node: NodeId,
    /// The id of its data directory.
    pub disk: DiskId,
    /// How often the node has been started on this data directory.
    pub starts: u64,
    /// The incarnation of its data when this process started. The links have the current one.
    pub incarnation: OwnIncarnation,
    /// A random number for this start of the process.
    pub nonce: Nonce,
    /// The bound of the clock that was on the disk when this process started. It is 0 if there is none.
    pub durable_clock: Stamp,
}

/// One incarnation of a node's data. An incarnation begins when the data directory is new, and another one begins when some
/// of the data was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OwnIncarnation {
    /// Later incarnations have greater numbers.
    pub number: Incarnation,
    /// Whether the other nodes have not accepted this incarnation yet. Then nothing in it has been acknowledged to
    /// anybody.
    pub is_new: bool,
}

/// The result of the last attempt to connect to another node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Contact {
    /// There was no attempt yet, or the first one is in progress.
    #[default]
    Trying,
    /// The other node has accepted this one. The link is up, or was up a moment ago.
    Accepted,
    /// The other node did not answer. The text is the error.
    Unreachable(String),
    /// The other node has refused this one.
    Refused(HelloRefusal),
}

/// Another node, and whether this one can reach it.
#[derive(Debug, Clone)]
pub struct Neighbour {
    /// Its id.
    pub id: NodeId,
    /// Its name.
    pub name: String,
    /// The address to which this node connects.
    pub address: String,
    /// The result of the last attempt to connect to it.
    pub contact: Contact,
}

impl Neighbour {
    /// Its address. If the last attempt to connect has failed, also the reason.
    pub fn place(&self) -> String {
        match &self.contact {
            Contact::Trying | Contact::Accepted => self.address.clone(),
            Contact::Unreachable(problem) => format!("{} ({problem})", self.address),
            Contact::Refused(refusal) => {
                format!("{} (it refuses this node: {})", self.address, refusal.reason)
            }
        }
    }
}
