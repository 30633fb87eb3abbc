//! What can happen to the membership machine, and what it asks its driver to do.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::digest::{NodeReport, NodeState};
use super::identity::Identity;
use super::packet::DropReason;
use super::view::MemberEvent;
use crate::ring::disks::Claim;
use crate::types::error::Invalid;
use crate::types::ids::NodeId;
use crate::types::time::Mono;

/// What can happen to the membership machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// Starts the machine. Some addresses of seeds may still be unknown.
    Start {
        /// The addresses of seeds that are known.
        seeds: Vec<SocketAddr>,
    },
    /// The host names of the seeds were looked up. These addresses replace the earlier ones. The node sends a
    /// message to each new address.
    Seeds(Vec<SocketAddr>),
    /// The name of this node was looked up again, and leads to this address.
    OwnAddress(SocketAddr),
    /// A datagram arrived.
    Packet {
        /// The address of the sender.
        from: SocketAddr,
        /// The whole datagram.
        bytes: Vec<u8>,
    },
    /// The time that was set with [`Effect::Arm`] has come. It does no harm if this event comes early or
    /// twice.
    Timer,
    /// From now on, report this about the own node to the others.
    Publish(NodeReport),
    /// From now on this process has this data directory, with this rank.
    Claim(Claim),
    /// Forget a member that is down or has left, because it was removed from the cluster.
    Forget(NodeId),
    /// From now on this node has working connections to these nodes.
    Linked(BTreeSet<NodeId>),
    /// Tell the other nodes that this node leaves, and stop.
    Leave,
}

/// What the machine asks its driver to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send a datagram.
    Send {
        /// The address of the receiver.
        to: SocketAddr,
        /// The whole datagram.
        bytes: Vec<u8>,
    },
    /// Send [`Event::Timer`] at this time. This time replaces the one that was set before.
    Arm {
        /// When the event must be sent.
        at: Mono,
    },
    /// Look up the host names of the seeds and of this node, and send the results as [`Event::Seeds`] and [`Event::OwnAddress`].
    Resolve,
    /// A member is new or has changed.
    Changed(MemberEvent),
    /// A member reported something new about itself.
    State(NodeState),
    /// The other nodes believed that this process was dead. It is a member again under this new identity.
    Rejoined(Identity),
    /// This process has taken a new identity, because its name has another address.
    Moved(Identity),
    /// This node has seeds but sees no live peer. The effect is repeated every few seconds.
    SeedsSilent {
        /// Since when this node has seen no live peer.
        since: Mono,
    },
    /// Another process uses the same node id. This process has sent it a message that it must stop.
    Rival(Identity),
    /// Another live process with the same node id prevails. This machine has stopped.
    Duplicate(Identity),
    /// The report that the driver wants to publish breaks a limit.
    Refused(Invalid),
    /// A datagram was dropped.
    Dropped {
        /// The address of the sender.
        from: SocketAddr,
        /// The reason why the datagram was dropped.
        reason: DropReason,
    },
    /// This node has announced to the others that it leaves. The machine has stopped.
    Left,
    /// The machine has stopped, because foca can't take another new identity.
    Defunct,
}
