//! The operator's part in a change of the owners, while faults go on. It orders the change through any node that serves, starts the
//! new machine once the cluster has taken it, and switches the old one off.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use quoral::ring::layout::ClusterMap;
use quoral::ring::transition::plans::{Departure, StagedChange};
use quoral::ring::transition::staging::ClusterEdit;
use quoral::types::ids::NodeId;

use super::rounds::{Change, Move};
use crate::cluster::Cluster;
use crate::owners::member;

/// A change that was ordered, and is not over.
struct Order {
    proposer: usize,
    newcomer: Option<NodeId>,
    leaver: Option<usize>,
    switches_off: bool,
}

pub struct Owners {
    /// The hosts of the members, by the newest map that any node has had.
    pub members: Vec<usize>,
    /// The former members that stay switched off.
    retired: Vec<usize>,
    order: Option<Order>,
    map: Arc<ClusterMap>,
}

impl Owners {
    pub fn new(cluster: &Cluster) -> Owners {
        let members = (0..cluster.hosts.len()).collect();
        Owners { members, retired: Vec::new(), order: None, map: Arc::new(cluster.first_map.clone()) }
    }

    pub fn is_changing(&self) -> bool {
        self.order.is_some()
    }

    /// Orders a change, unless one is going on or no node could propose it. `node` is the host that goes.
    pub fn order(&mut self, cluster: &Cluster, change: Change, node: usize) {
        let links = |host: usize| {
            let service = cluster.hosts[host].service()?;
            Some(
                cluster.hosts.iter().filter(|other| service.coordinator.links.up(other.id).is_some()).count(),
            )
        };
        let serving = self.members.iter().copied().filter(|host| links(*host).is_some());
        let Some(proposer) = serving.max_by_key(|host| links(*host)) else { return };
        if self.is_changing() || !self.members.contains(&node) {
            return;
        }
        let new = member(cluster.hosts.len() as u64);
        let old = cluster.hosts[node].id;
        let replace = StagedChange::Replace { old, new: new.id };
        let (newcomer, leaver, staged) = match change.kind {
            Move::Join => (Some(new.id), None, vec![StagedChange::Add(new)]),
            Move::Leave if self.members.len() > 3 => {
                (None, Some(node), vec![StagedChange::Leave(old, Departure::Leaves)])
            }
            Move::Leave | Move::Replace => (Some(new.id), Some(node), vec![StagedChange::Add(new), replace]),
        };
        cluster.recorder.note(cluster.now_ms(), &format!("n{} proposes {staged:?}", proposer + 1));
        if let Some(leaver) = leaver {
            cluster.hosts[leaver].leaves.store(true, Ordering::Relaxed);
        }
        for edit in staged.into_iter().map(ClusterEdit::Stage).chain([ClusterEdit::Commit(cluster.now_ms())])
        {
            cluster.hosts[proposer].edit(edit);
        }
        self.order = Some(Order { proposer, newcomer, leaver, switches_off: change.switches_off });
    }

    /// Looks at the maps of the nodes, and does what the change needs now.
    pub fn attend(&mut self, cluster: &mut Cluster) {
        for service in cluster.hosts.iter().filter_map(|host| host.service()) {
            let map = service.maps.current();
            if map.version > self.map.version {
                self.map = map;
            }
        }
        if let Some(order) = &self.order {
            let is_member = |id: NodeId| self.map.member(id).is_some();
            if order
                .newcomer
                .is_some_and(|id| is_member(id) && cluster.hosts.iter().all(|host| host.id != id))
            {
                cluster.add_node(&self.map);
            }
            let has_left = order.leaver.is_none_or(|host| !is_member(cluster.hosts[host].id));
            if order.newcomer.is_none_or(is_member) && has_left && self.map.plans.change.is_none() {
                cluster.recorder.note(cluster.now_ms(), "the change is over");
                cluster.hosts[order.proposer].forget_edits();
                if order.switches_off {
                    self.retired.extend(order.leaver);
                }
                self.order = None;
            }
        }
        self.members = (0..cluster.hosts.len())
            .filter(|host| self.map.member(cluster.hosts[*host].id).is_some())
            .collect();
        // The end of a fault may have started one of them.
        for host in &self.retired {
            if cluster.is_up(*host) {
                cluster.crash(*host, Cluster::LOSES_ALL, false);
            }
        }
    }

    /// Switches off all former members.
    pub fn retire_all(&mut self, cluster: &mut Cluster) {
        self.retired = (0..cluster.hosts.len()).filter(|host| !self.members.contains(host)).collect();
        self.attend(cluster);
    }
}
