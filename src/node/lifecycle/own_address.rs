//! Judges whether the other nodes look for this one at its right address, and tells them when it has a new one.
//!
//! A machine or container may come back with another IP address. The node can still connect to the others, but they
//! look for it at the old address. So the node proposes a cluster map with its new address. All other nodes follow
//! the map. If all machines have new addresses, each node must find a majority first: by the bootstrap list of
//! its configuration, or by a name that leads to it.
//!
//! Invariant: a node puts an address into the map only after it has found itself there. So a wrong setting of
//! `listen.advertise_peer` can't make a node unreachable that was reachable before.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::net::transport::Network;
use crate::node::admission::Serving;
use crate::node::cluster::maps::Maps;
use crate::node::cluster::speaker::look_up;
use crate::node::peers::hello::HAS_LEFT;
use crate::node::peers::links::{Contact, Links, Neighbour};
use crate::ring::joining::{Connected, OwnAddress, has_moved, is_reached};
use crate::types::ids::NodeId;

/// How often the own address is judged.
const LOOK_AGAIN: Duration = Duration::from_secs(2);
/// For so long the other nodes must have looked at the wrong address before a node changes the map. Connections end
/// and begin again, and the first ones take a moment.
const SETTLED: Duration = Duration::from_secs(4);
/// How long a node waits for its own answer at its new address.
const OWN_ANSWER: Duration = Duration::from_secs(2);

/// The address of this node: the one at which the others look for it, and the one that it tells them.
pub struct OwnPlace {
    /// This node.
    pub me: NodeId,
    /// Looks up both addresses.
    pub network: Arc<dyn Network>,
    /// The cluster map, which has the address at which the others look for this node.
    pub maps: Arc<Maps>,
    /// The links to the other nodes.
    pub links: Arc<Links>,
    /// The `host:port` that this node advertises.
    pub advertised: String,
    /// Whether an operator has set this address, either in `listen.advertise_peer` or in `bootstrap.nodes`.
    pub is_set: bool,
}

/// Which of the other nodes are connected to this one, in each direction.
pub fn connected(others: &[Neighbour], callers: &BTreeSet<NodeId>) -> Vec<Connected> {
    let connected = |other: &Neighbour| Connected {
        to: other.contact == Contact::Accepted,
        from: callers.contains(&other.id),
    };
    others.iter().map(connected).collect()
}

impl OwnPlace {
    /// The address at which the other nodes look for this one.
    fn known(&self) -> String {
        self.maps.current().member(self.me).map(|member| member.address.clone()).unwrap_or_default()
    }

    /// Says why no other node reaches this one, and what to do. Returns `None` if a node reaches it.
    pub async fn problem(&self, others: &[Neighbour], callers: &BTreeSet<NodeId>) -> Option<String> {
        if self.maps.current().member(self.me).is_none() {
            return Some(format!("{HAS_LEFT}. It owns nothing any more, and can be switched off"));
        }
        let connected = connected(others, callers);
        if connected.iter().any(|other| other.from) {
            return None;
        }
        let own = self.judge().await;
        if is_reached(&connected, own) {
            return None;
        }
        let advertised = &self.advertised;
        let known = self.known();
        let mistake = match own {
            OwnAddress::Wrong => format!(", but it is at {advertised}. The node changes this if it can"),
            _ => String::new(),
        };
        Some(format!(
            "no other node reaches this one, so it gets no writes. They look for it at {known}{mistake}. If this \
             lasts, check that {advertised} leads to this node, and that bootstrap.nodes or bootstrap.join has the \
             present addresses of the other nodes"
        ))
    }

    /// Judges the address at which the others look for this node. Only a numeric address can be wrong. A name
    /// may have several addresses, and can be moved to another machine.
    async fn judge(&self) -> OwnAddress {
        let known = self.known();
        if known == self.advertised {
            return OwnAddress::Right;
        }
        let (found, advertised) =
            tokio::join!(look_up(&self.network, &known), look_up(&self.network, &self.advertised));
        let is_name = known.parse::<SocketAddr>().is_err();
        match (found, advertised) {
            (Ok(found), Ok(advertised)) if is_name || found.iter().any(|at| advertised.contains(at)) => {
                OwnAddress::Right
            }
            (Ok(_), Ok(_)) => OwnAddress::Wrong,
            _ => OwnAddress::Unknown,
        }
    }

    /// Puts this node's address into the cluster map whenever it has changed, for as long as the node takes
    /// requests.
    pub async fn tell(self: Arc<OwnPlace>, mut serving: watch::Receiver<Serving>) {
        if serving.wait_for(|serving| *serving == Serving::Ready).await.is_err() {
            return std::future::pending().await;
        }
        let callers = self.links.callers();
        let mut moved_since = None;
        loop {
            let known = self.known();
            let connected = connected(&self.links.neighbours(), &callers.borrow().clone());
            if !has_moved(&connected, self.judge().await, self.is_set) {
                moved_since = None;
            } else if moved_since.get_or_insert_with(Instant::now).elapsed() >= SETTLED {
                let advertised = &self.advertised;
                if matches!(timeout(OWN_ANSWER, self.links.finds_itself(advertised)).await, Ok(true)) {
                    match self.maps.change_address(&self.links, advertised).await {
                        Ok(()) => tracing::info!(%known, %advertised, "this node has told its new address"),
                        Err(failure) => {
                            tracing::warn!(%advertised, ?failure, "the new address can't be told now");
                        }
                    }
                }
            }
            sleep(LOOK_AGAIN).await;
        }
    }
}
