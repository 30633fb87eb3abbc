//! Carries out what `src/ring/growth.rs` decides about keyspaces whose number of replicas nobody has chosen.
//!
//! This does not depend on `cluster.automatic`, because it only makes a default true.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::clients::NodeService;
use crate::api::Observed;
use crate::node::cluster::decrees::EditFailure;
use crate::ring::growth::Grower;
use crate::ring::layout::ClusterMap;
use crate::ring::transition::staging::{ClusterEdit, OwnEdit};
use crate::types::ids::MapVersion;

/// The pause after a look. Each look asks all members, and a lack of room may last for months.
const LOOK_AGAIN: Duration = Duration::from_secs(5);

impl NodeService {
    /// Makes an edit of the nodes. A commit also lets the keyspaces grow that are due.
    pub(super) async fn edit_nodes(
        &self,
        edit: &ClusterEdit,
        if_version: Option<MapVersion>,
    ) -> Result<Arc<ClusterMap>, EditFailure> {
        let map = self.maps.current();
        let is_commit = matches!(edit, ClusterEdit::Commit(_) | ClusterEdit::Own(OwnEdit::Commit(_)));
        let observed = if is_commit && map.may_grow() { Some(self.observe(&map).await) } else { None };
        self.maps.edit_cluster(&self.coordinator.links, edit, if_version, observed.as_ref()).await
    }

    async fn grow(&self, map: &ClusterMap) {
        let Observed { working, disks, without_room, .. } = self.observe(map).await;
        let id = self.env.random().max(1);
        let Some(next) = Grower::next(map, &working, &disks, &without_room, id) else { return };
        let what = if next.plans.has_own_change() {
            "commit: keyspaces whose number of replicas nobody has chosen get three"
        } else {
            "abort: more replicas would hold up the staged changes"
        };
        let wanted = next.plans.change.clone();
        match self.maps.propose_step(&self.coordinator.links, map, next).await {
            Ok(()) if self.maps.current().plans.change == wanted => {
                tracing::info!(edit = what, "the nodes have changed the cluster map by themselves");
                self.env.audit.by_node("change nodes", Some(what.into()));
            }
            Ok(()) => {}
            Err(failure) => tracing::debug!(?failure, edit = what, "the next cluster map is not decided yet"),
        }
    }
}

/// Like each task of a node, it never returns.
pub async fn run(node: Arc<NodeService>, mut admitted: watch::Receiver<bool>) {
    let mut maps = node.maps.watch();
    let mut grower = Grower::default();
    if admitted.wait_for(|admitted| *admitted).await.is_ok() {
        while maps.wait_for(|map| map.needs_grower()).await.is_ok() {
            let map = node.maps.current();
            let is_held = grower.is_held(node.coordinator.clock.mono(), &map);
            if !is_held && node.maps.leads(&node.coordinator.links) {
                node.grow(&map).await;
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }
    std::future::pending().await
}
