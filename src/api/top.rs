//! The busiest keys and slowest requests of the cluster, before and after the rights of a viewer are applied.

use std::sync::Arc;

use crate::ring::layout::ClusterMap;
use crate::telemetry::top::largest::Largest;
use crate::telemetry::top::report::{Report, Subject};
use crate::types::ids::NodeId;

/// What the command `top` shows.
#[derive(Debug, Clone)]
pub struct TopView {
    /// The merged reports of the nodes.
    pub report: Report,
    pub largest: Largest,
    /// The nodes that gave no report, each with the reason.
    pub missing: Vec<(NodeId, String)>,
    /// It has all keyspaces of the report.
    pub map: Arc<ClusterMap>,
}

impl TopView {
    /// Removes the keys that a viewer may not see.
    pub(super) fn hide_keys(&mut self, may_see: impl Fn(&Subject) -> bool) {
        self.report.hide_keys(&may_see);
        for large in self.largest.lists().into_iter().flatten() {
            large.subject.hide(&may_see);
        }
    }
}

/// A view with all its keys, which several viewers can share. Only `src/api/guard.rs` takes keys out of it.
#[derive(Clone)]
pub struct ClusterTop(pub(super) TopView);

impl From<TopView> for ClusterTop {
    fn from(view: TopView) -> ClusterTop {
        ClusterTop(view)
    }
}

impl ClusterTop {
    /// The view for someone who may see no key.
    pub fn without_keys(&self) -> TopView {
        let mut view = self.0.clone();
        view.hide_keys(|_| false);
        view
    }
}
