//! Asks all nodes for what a plan is judged by: whether they work, their disks, and their hints.

use std::collections::{BTreeMap, BTreeSet};

use tokio::task::JoinSet;

use super::clients::NodeService;
use super::operators::ANSWER_WITHIN;
use super::standing::ClusterStanding;
use crate::api::{HintLogView, HintsView, Observed};
use crate::gossip::view::Peer;
use crate::hinted::kept::KeptHints;
use crate::ring::layout::ClusterMap;
use crate::ring::transition::room::KnownDisks;
use crate::rpc::messages::status::AskHints;
use crate::types::ids::NodeId;

impl NodeService {
    pub(super) async fn observe(&self, map: &ClusterMap) -> Observed {
        self.observe_all(map).await.0
    }

    pub(super) async fn observe_all(&self, map: &ClusterMap) -> (Observed, ClusterStanding) {
        let members = self.gossip.members();
        let announced =
            |(id, peer): (&NodeId, &Peer)| Some((*id, peer.last_state.as_ref()?.report.disk_bytes));
        let mut held: BTreeMap<NodeId, u64> = members.peers.iter().filter_map(announced).collect();
        held.insert(self.me(), self.coordinator.committer.storage().disk_bytes());
        let (reports, standing, hints) = tokio::join!(
            self.standing.disks_of_cluster(map),
            self.standing.of_cluster(map),
            self.all_hints()
        );
        let waiting = reports.iter().filter(|(_, report)| report.waits_for_room);
        let without_room = waiting.map(|(node, _)| *node).collect();
        let mut disks = KnownDisks { held, ..KnownDisks::default() };
        disks.space.extend(reports.values().flat_map(|report| report.newcomers.clone()));
        for (node, report) in reports {
            disks.space.extend(report.space.map(|space| (node, space)));
            disks.speed.extend(report.speed.map(|speed| (node, speed)));
        }
        (Observed { working: self.working(map, &standing), disks, without_room, hints }, standing)
    }

    pub(super) async fn all_hints(&self) -> HintsView {
        let map = self.maps.current();
        // All nodes are asked before the first answer is awaited.
        let others = map.layout.members.iter().map(|member| member.id).filter(|id| *id != self.me());
        let asked: Vec<_> = others
            .map(|holder| (holder, self.coordinator.links.ask(holder, AskHints, ANSWER_WITHIN)))
            .collect();
        let mut kept = vec![(self.me(), Some(self.coordinator.hints.kept()))];
        for (holder, answer) in asked {
            kept.push((holder, answer.await.ok().map(|answer| answer.kept)));
        }
        kept.sort_by_key(|(holder, _)| map.layout.members.iter().position(|member| member.id == *holder));
        let mut view = HintsView::default();
        for (holder, kept) in kept {
            match kept {
                Some(kept) => {
                    view.logs.extend(kept.into_iter().map(|kept| self.log_view(&map, holder, kept)));
                }
                None => view.silent.push(holder),
            }
        }
        view
    }

    fn log_view(&self, map: &ClusterMap, holder: NodeId, kept: KeptHints) -> HintLogView {
        let name = |node| map.member(node).map_or_else(|| node.to_string(), |member| member.name.clone());
        HintLogView {
            holder,
            holder_name: name(holder),
            target_name: name(kept.target),
            target_state: self.state_of(kept.target).into(),
            kept,
        }
    }

    /// Returns the newcomers that are not reached at their addresses.
    pub(super) async fn probe_newcomers(&self, map: &ClusterMap) -> BTreeSet<NodeId> {
        let mut calls = JoinSet::new();
        for newcomer in map.plans.newcomers() {
            let (node, address) = (newcomer.id, newcomer.address.clone());
            let network = self.env.network.clone();
            calls.spawn(async move {
                let connected = tokio::time::timeout(ANSWER_WITHIN, network.probe(&address)).await;
                (!matches!(connected, Ok(Ok(_)))).then_some(node)
            });
        }
        let mut silent = BTreeSet::new();
        while let Some(ended) = calls.join_next().await {
            silent.extend(ended.ok().flatten());
        }
        silent
    }
}
