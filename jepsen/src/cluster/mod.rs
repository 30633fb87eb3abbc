//! A cluster of real `quoral serve` processes. Each process runs as if it had a machine of its own.
//!
//! If the suite runs as root, each node has its own network and mount namespace ([`crate::system::Machine`]),
//! and a bridge connects them ([`crate::network`]). On request a node also gets a disk that can lose power
//! ([`disk`]), a clock that can be moved ([`clock`]), and a network cable that can delay and duplicate
//! packets. Without root all nodes share the loopback network, and only their processes can be disturbed.
//! [`Cluster::left_out`] lists what was requested and is not possible on this machine. Reports must show that
//! list.
//!
//! The cluster may have spare machines, on which new nodes are started later (`members.rs`). Then a task follows which
//! nodes are members (`membership.rs`). Clients use only these, and faults hit only these.
//!
//! 1. Nothing outlives the runner. When it ends, the nodes stop, and their namespaces and mounts disappear.
//!    Paused nodes are killed by the next runner ([`ledger`]).
//! 2. Every outside program has a time limit.
//! 3. [`Cluster::heal_all`] and [`Cluster::stop`] may be called at any time, and again.
//!
//! A program that uses namespaces must call [`crate::network::enter_hub`] first, before it has other threads.

pub mod bits;
pub mod clock;
pub mod commit_log;
mod control;
pub mod disk;
pub mod idle_connections;
mod keys;
pub mod ledger;
mod members;
mod membership;
pub mod node;
pub mod operator;
mod options;
pub mod output;
pub mod ports;
mod procedures;
pub mod regions;
mod rotation;
mod secrets;
mod setup;
mod successor;
pub mod tracer;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub use disk::Fs;
pub use node::Node;
pub use options::{Disk, Engine, Isolation, Options};
pub use output::Output;
pub use regions::Regions;
pub use secrets::Secrets;

use crate::client::Targets;
use crate::network::Network;
use membership::Membership;
use operator::Operator;
use rotation::Rotation;

/// How long it may take until all nodes are ready.
pub const READY_WITHIN: Duration = Duration::from_secs(60);

/// Running nodes, with their network, disks and clocks.
#[derive(Debug)]
pub struct Cluster {
    options: Options,
    nodes: Vec<Node>,
    network: Option<Network>,
    /// The addresses that the first nodes had at the beginning.
    listed: Vec<SocketAddr>,
    /// Which nodes are members of the cluster.
    membership: Membership,
    /// The nodes that clients use.
    targets: Targets,
    /// Sends the requests of operators.
    operator: Operator,
    /// The key files, if the cluster is secure.
    secrets: Option<Arc<Secrets>>,
    /// The last replacement of the key.
    rotation: Option<Rotation>,
    /// The task that follows the members, if they can change.
    follower: Option<tokio::task::JoinHandle<()>>,
    /// The task that keeps changing the clocks that are wrong.
    mover: Option<tokio::task::JoinHandle<()>>,
    left_out: Vec<String>,
    /// Nodes that ended by themselves and have been started again since.
    deaths: Vec<String>,
    /// Nodes that ended by themselves while they had a disk fault, and have been started again since.
    excused: Vec<String>,
}

impl Cluster {
    /// The number of nodes, with those that are spare.
    #[must_use]
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Always false: a cluster has nodes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// All nodes, in the order of their numbers.
    #[must_use]
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// `http://IP:PORT` of each node's port for clients, in the order of the nodes.
    #[must_use]
    pub fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(|node| format!("http://{}", node.client)).collect()
    }

    /// The list of the nodes to which clients send requests. Nemeses change this list.
    #[must_use]
    pub fn targets(&self) -> &Targets {
        &self.targets
    }

    /// An operator's connections to all nodes.
    #[must_use]
    pub fn operator(&self) -> &Operator {
        &self.operator
    }

    /// The nodes' names: `n1`, `n2`, …
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.name.clone()).collect()
    }

    /// What was requested and is not possible on this machine.
    #[must_use]
    pub fn left_out(&self) -> &[String] {
        &self.left_out
    }

    /// The options of this cluster. `isolation`, `disk`, `clocks` and `taps` say what it really has.
    #[must_use]
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// The network, if the nodes are in namespaces.
    #[must_use]
    pub fn network(&mut self) -> Option<&mut Network> {
        self.network.as_mut()
    }

    /// Whether a node's process ended by itself although the node belongs to the cluster.
    #[must_use]
    pub fn has_crashed(&self, node: usize) -> bool {
        self.nodes[node].has_died() && self.is_member(node) && !self.nodes[node].leaves
    }

    /// Nodes that ended by themselves, and panics found in the logs. A node that ended while it had a disk
    /// fault is listed by [`Cluster::excused`] instead; if it panicked, by both.
    #[must_use]
    pub fn crashed(&self) -> Vec<String> {
        let now = (0..self.len()).filter(|at| self.has_crashed(*at)).map(|at| &self.nodes[at]);
        let now = now.filter(|node| node.disk_fault.is_none());
        let now = now.map(|node| format!("{} ended by itself", node.name));
        self.deaths.iter().cloned().chain(now).chain(self.nodes.iter().filter_map(Node::panic)).collect()
    }

    /// Nodes that ended by themselves while they had a disk fault.
    #[must_use]
    pub fn excused(&self) -> Vec<String> {
        let now = (0..self.len()).filter(|at| self.has_crashed(*at)).map(|at| &self.nodes[at]);
        let now =
            now.filter_map(|node| Some(format!("{} ended by itself ({})", node.name, node.disk_fault?)));
        self.excused.iter().cloned().chain(now).collect()
    }
}
