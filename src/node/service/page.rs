//! Records this node's last hour, and collects that of all nodes for the page.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};

use super::clients::NodeService;
use crate::api::guard::AsMonitor;
use crate::api::page::PageHandler;
use crate::gossip::membership::Liveness;
use crate::net::transport::BoxFuture;
use crate::ring::layout::ClusterMap;
use crate::rpc::messages::history::AskHistory;
use crate::telemetry::history::{ClusterHistory, HistorySlot};
use crate::types::disk::DiskSpace;
use crate::types::ids::NodeId;

const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// A whole hour of one node can take half a megabyte of memory, so not all nodes are asked at once.
const ASKED_AT_ONCE: usize = 32;

impl NodeService {
    /// Must be called each second. It sends nothing.
    pub fn record_history(&self, map: &ClusterMap) {
        let coordinator = &self.coordinator;
        self.standing.history.record(coordinator.clock.wall(), || {
            let members = self.gossip.members();
            let states = map.layout.members.iter().filter_map(|member| members.liveness(member.id));
            HistorySlot {
                finished: coordinator.metrics.finished.counts(),
                hints: coordinator.hints.count(),
                away: states.filter(|state| matches!(state, Liveness::Down | Liveness::Left)).count() as u64,
            }
        });
    }
}

impl PageHandler for NodeService {
    fn extend_history<'a>(&'a self, _: AsMonitor, history: &'a mut ClusterHistory) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            history.advance(self.coordinator.clock.wall());
            let map = self.maps.current();
            let mut wanted: Vec<_> =
                map.layout.members.iter().map(|member| (member.id, history.missing(member.id))).collect();
            wanted.retain(|(_, missing)| !missing.is_empty());
            let asked = stream::iter(wanted).map(|(node, missing)| async move {
                if node == self.coordinator.me {
                    return (node, self.standing.history.since(missing.start));
                }
                let request = AskHistory { from: missing.start };
                (node, self.coordinator.links.ask(node, request, ANSWER_WITHIN).await.unwrap_or_default())
            });
            let mut answers = asked.buffer_unordered(ASKED_AT_ONCE);
            while let Some((node, slots)) = answers.next().await {
                history.add(node, slots);
            }
        })
    }

    fn disks(&self, _: AsMonitor) -> BoxFuture<'_, BTreeMap<NodeId, DiskSpace>> {
        Box::pin(async move {
            let reports = self.standing.disks_of_cluster(&self.maps.current()).await;
            reports.into_iter().filter_map(|(node, report)| Some((node, report.space?))).collect()
        })
    }
}
