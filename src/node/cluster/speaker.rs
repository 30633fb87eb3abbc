//! Finds out the identity under which this node gossips. The identity includes the node's own address. When
//! the node starts, the name of that address may not be known in the network yet, or may still lead to an earlier address.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use crate::gossip::identity::Identity;
use crate::net::transport::{BoxFuture, Network};
use crate::node::host::env::Clock;
use crate::node::host::log_pace::LogPace;
use crate::ring::disks::Rank;
use crate::types::ids::{DiskId, NodeId, Nonce};

/// The pause between two attempts to look up the node's own name.
const OWN_NAME_PERIOD: Duration = Duration::from_secs(1);

/// How long the lookup of a name may take.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);

/// A command to the gossip task.
pub enum Command {
    /// Forget a node that was removed from the cluster.
    Forget(NodeId),
    /// Look for the other nodes at these addresses, given as `host:port`.
    LookAt(Vec<String>),
    /// This node has links to these nodes.
    Linked(BTreeSet<NodeId>),
    /// Tell the other nodes that this one leaves, then answer.
    Leave(oneshot::Sender<()>),
}

/// The last `LookAt` and `Linked` that came before gossip could begin. They are sent only after a change.
pub struct Told {
    pub seeds: Vec<String>,
    pub linked: BTreeSet<NodeId>,
}

/// Looks up the addresses of `host:port`. Fails after two seconds.
pub fn look_up(network: &Arc<dyn Network>, name: &str) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
    let network = network.clone();
    let name = name.to_owned();
    Box::pin(async move {
        let late = |_| io::Error::new(io::ErrorKind::TimedOut, "took too long");
        timeout(RESOLVE_TIMEOUT, network.resolve(&name)).await.map_err(late)?
    })
}

/// Whether a socket that is bound to `bind` can send datagrams to `to`. Only a socket on `[::]` has both IPv4 and IPv6.
pub fn can_send(bind: SocketAddr, to: SocketAddr) -> bool {
    bind.is_ipv4() == to.is_ipv4() || (bind.is_ipv6() && bind.ip().is_unspecified())
}

/// Chooses among the addresses of this node's name the one at which the others most probably reach a socket on `bind`. The one
/// that is `in_use` stays if none is better, because DNS shuffles its answers.
pub fn own_address(
    bind: SocketAddr,
    in_use: Option<SocketAddr>,
    found: Vec<SocketAddr>,
) -> Option<SocketAddr> {
    let drawbacks = |at: &SocketAddr| (at.ip() != bind.ip(), !can_send(bind, *at), at.ip().is_loopback());
    found.into_iter().min_by_key(|at| (drawbacks(at), Some(*at) != in_use))
}

/// This node, and the address that it tells the other nodes.
#[derive(Debug, Clone)]
pub struct Speaker {
    /// The node.
    pub node: NodeId,
    /// The address as `host:port`.
    pub advertised: String,
    /// A random number for this start of the process.
    pub nonce: Nonce,
    /// When the process was started, in milliseconds of the wall clock.
    pub generation: u64,
    /// The node's data directory.
    pub disk: DiskId,
    /// The rank of that directory, from its first admission on.
    pub rank: watch::Receiver<Option<Rank>>,
}

impl Speaker {
    /// The identity of this node, whose socket is bound to `bind`. Fails if its own name can't be looked up.
    pub(crate) async fn identity(
        &self,
        network: &Arc<dyn Network>,
        bind: SocketAddr,
    ) -> io::Result<Identity> {
        let address = own_address(bind, None, look_up(network, &self.advertised).await?);
        let address =
            address.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the name has no address"))?;
        let identity = Identity::new(self.node, address, self.nonce, self.generation);
        if !identity.is_sane() {
            let problem = format!("other nodes can't reach {address}: set listen.advertise_peer");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, problem));
        }
        Ok(identity)
    }

    /// Tries to get the identity until it succeeds. Kubernetes publishes the name of a pod some time after
    /// its start, or only when the pod is ready. Returns `None` if the node stops in the meantime.
    pub(crate) async fn wait_for_identity(
        &self,
        network: &Arc<dyn Network>,
        bind: SocketAddr,
        clock: &dyn Clock,
        mut error: io::Error,
        orders: &mut mpsc::Receiver<Command>,
        told: &mut Told,
    ) -> Option<Identity> {
        let mut pace = LogPace::default();
        loop {
            if pace.is_due(clock.mono()) {
                let name = &self.advertised;
                tracing::warn!(%name, %error, "gossip: this node's own name can't be looked up yet");
            }
            tokio::select! {
                order = orders.recv() => match order {
                    Some(Command::Forget(_)) => {}
                    Some(Command::LookAt(seeds)) => told.seeds = seeds,
                    Some(Command::Linked(nodes)) => told.linked = nodes,
                    Some(Command::Leave(done)) => {
                        // No other node knows this one yet, so there is no message to send.
                        let _ = done.send(());
                        return None;
                    }
                    None => return None,
                },
                () = tokio::time::sleep(OWN_NAME_PERIOD) => match self.identity(network, bind).await {
                    Ok(identity) => return Some(identity),
                    Err(again) => error = again,
                },
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_the_addresses_of_its_name_a_node_takes_one_on_which_it_listens() {
        let at = |ip: &str| format!("{ip}:7401").parse::<SocketAddr>().expect("an address");
        let found = ["[fd00::1]", "127.0.1.1", "10.0.0.1", "10.0.0.2"].map(at);
        for (bind, own) in [
            ("0.0.0.0", "10.0.0.1"),
            ("10.0.0.2", "10.0.0.2"),
            ("127.0.1.1", "127.0.1.1"),
            ("192.168.0.1", "10.0.0.1"),
            ("[::]", "[fd00::1]"),
        ] {
            assert_eq!(own_address(at(bind), None, found.into()), Some(at(own)), "{bind}");
        }
        for (in_use, own) in [("10.0.0.2", "10.0.0.2"), ("10.0.0.3", "10.0.0.1"), ("127.0.1.1", "10.0.0.1")] {
            assert_eq!(own_address(at("0.0.0.0"), Some(at(in_use)), found.into()), Some(at(own)), "{in_use}");
        }
    }
}
