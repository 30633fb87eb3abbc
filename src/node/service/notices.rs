//! Tells members of the drops and revocations that they have not heard of, and records their confirmations in
//! the cluster map. `src/ring/notices.rs` has the rules.
//!
//! The node that has made the change does this before it answers. What is left after that is the work of the
//! node that [leads](crate::node::cluster::maps::Maps::leads).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::clients::NodeService;
use crate::api::ChangeKeyspaceError;
use crate::ring::keyspaces::KeyspaceChange;
use crate::ring::layout::ClusterMap;
use crate::ring::notices::{Subject, UnheardDrop};
use crate::types::error::Failure;
use crate::types::ids::NodeId;

/// How long a request waits for members that have a link, but confirm nothing. With the votes before and after,
/// it stays within the default timeout of clients, which then get the names of these members.
const CONFIRM_WITHIN: Duration = Duration::from_secs(2);
/// The pause before a request tells such a member again.
const TELL_AGAIN: Duration = Duration::from_millis(100);
/// The pause of the leader. It comes first, so that the leader seldom competes with the request.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

impl NodeService {
    /// The members that a notice waits for, and that can be told now.
    fn awaited_and_linked(&self, subject: &Subject) -> BTreeSet<NodeId> {
        let mut awaited = self.maps.current().awaited(subject, &self.maps.confirmed_maps());
        awaited.retain(|node| self.coordinator.links.up(*node).is_some());
        awaited
    }

    /// A failure does no harm, because the leader tries again.
    async fn record_confirmations(&self) {
        let links = &self.coordinator.links;
        if !self.maps.reaches_majority(links) {
            return;
        }
        let next =
            |map: &ClusterMap, _| map.with_confirmations(&self.maps.confirmed_maps()).map_err(Failure::from);
        if let Err(failure) = self.maps.change(links, next).await {
            tracing::debug!(?failure, "the confirmations are not in the cluster map yet");
        }
    }

    /// Tries for a short time to end a notice, if the map has it.
    pub(super) async fn spread(&self, subject: &Subject) {
        if !self.maps.current().plans.notices.contains_key(subject) {
            return;
        }
        let clock = &self.coordinator.clock;
        let deadline = clock.mono() + CONFIRM_WITHIN;
        loop {
            let linked = self.awaited_and_linked(subject);
            if linked.is_empty() || clock.mono() >= deadline {
                break;
            }
            if !self.maps.tell(&self.coordinator.links, linked).await.is_empty() {
                tokio::time::sleep(TELL_AGAIN).await;
            }
        }
        Box::pin(self.record_confirmations()).await;
    }

    /// Fails if members can still serve a dropped keyspace with this name, and can't be told now.
    pub(super) async fn spread_drop(&self, name: &str) -> Result<(), UnheardDrop> {
        self.spread(&Subject::Drop(name.to_owned())).await;
        self.maps.current().check_drop_heard(name, &self.maps.confirmed_maps())
    }

    /// Fails if the change is a drop that is stored, but waits for members.
    pub(super) async fn await_drop(&self, change: &KeyspaceChange) -> Result<(), ChangeKeyspaceError> {
        let KeyspaceChange::Drop(name) = change else { return Ok(()) };
        self.spread_drop(name).await.map_err(|unheard| ChangeKeyspaceError::Failed(unheard.of_drop()))
    }
}

/// Like each task of a node, it never returns.
pub async fn run(node: Arc<NodeService>, mut admitted: watch::Receiver<bool>) {
    let mut maps = node.maps.watch();
    let links = &node.coordinator.links;
    if admitted.wait_for(|admitted| *admitted).await.is_ok() {
        while maps.wait_for(|map| !map.plans.notices.is_empty()).await.is_ok() {
            tokio::time::sleep(LOOK_AGAIN).await;
            if !node.maps.leads(links) {
                continue;
            }
            let map = node.maps.current();
            let linked: BTreeSet<NodeId> =
                map.plans.notices.keys().flat_map(|subject| node.awaited_and_linked(subject)).collect();
            if !linked.is_empty() {
                node.maps.tell(links, linked).await;
            }
            node.record_confirmations().await;
        }
    }
    std::future::pending().await
}
