//! Follows the members in the cluster map: each new one gets a link and a task that delivers its hints, and gossip
//! looks for all members at the addresses in the map. The links and gossip tell each other which members they can't reach.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::watch;

use crate::gossip::membership::Liveness;
use crate::node::cluster::gossip::GossipHandle;
use crate::node::hinted::{Hints, delivery};
use crate::node::host::tasks::Tasks;
use crate::node::peers::links::{Contact, Links};
use crate::ring::layout::ClusterMap;
use crate::types::ids::NodeId;

/// Starts what each other member of the cluster needs.
pub struct Members {
    /// This node.
    pub me: NodeId,
    /// The links to the other nodes.
    pub links: Arc<Links>,
    /// The hints that this node keeps.
    pub hints: Arc<Hints>,
    /// The gossip task.
    pub gossip: GossipHandle,
    /// The cluster map.
    pub map: watch::Receiver<Arc<ClusterMap>>,
    /// The tasks of this node.
    pub tasks: Tasks,
    /// The nodes for which hints are delivered.
    pub targets: BTreeSet<NodeId>,
}

impl Members {
    /// Starts links and deliveries for the nodes that have none. Hints are also delivered for nodes that have left:
    /// other nodes get them.
    pub fn start_new(&mut self) {
        let map = self.map.borrow_and_update().clone();
        self.links.connect_new(&self.tasks);
        let members = map.layout.members.iter().map(|member| member.id);
        for target in members.chain(self.hints.targets()).filter(|node| *node != self.me) {
            if self.targets.insert(target) {
                let delivery = delivery::deliver(self.hints.clone(), self.links.clone(), target);
                self.tasks.spawn(format!("hints for {target}"), delivery);
            }
        }
    }

    /// Follows the map for as long as the node runs.
    pub async fn follow(mut self) {
        while self.map.changed().await.is_ok() {
            self.start_new();
            self.gossip.look_at(self.links.addresses_of_others()).await;
        }
    }
}

/// A link checks a suspect at once, and gossip declares no node dead whose link is up.
pub async fn share_suspicions(links: Arc<Links>, gossip: GossipHandle) {
    let mut members = gossip.watch();
    let mut contacts = links.contacts();
    loop {
        tokio::select! {
            biased;
            Ok(()) = members.changed() => {
                let members = members.borrow_and_update().clone();
                links.note_suspects(|node| members.liveness(node).is_some_and(|is| is != Liveness::Alive));
            }
            Ok(()) = contacts.changed() => {
                let contacts = contacts.borrow_and_update().clone();
                let linked = contacts.into_iter().filter(|(_, contact)| *contact == Contact::Accepted);
                gossip.note_linked(linked.map(|(node, _)| node).collect()).await;
            }
            else => return std::future::pending().await,
        }
    }
}
