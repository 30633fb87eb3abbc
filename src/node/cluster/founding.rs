//! Gets the founding id of a cluster decided (`src/ring/founding.rs`).
//!
//! The founders of a new cluster do that before they serve. A cluster of an older release serves already, and may lack
//! a majority for a long time. So it gets its id from a background task.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::maps::Maps;
use super::upgrades::member_levels;
use crate::node::peers::links::Links;
use crate::ring::founding::{FIRST_MAP, FOUNDING_MAP};
use crate::ring::layout::ClusterMap;
use crate::ring::release::ReleaseLevel;
use crate::ring::upgrade::founding_level;
use crate::rpc::messages::maps::Decree;
use crate::types::limits::VOTERS_MAX;

/// How often a cluster of an older release tries to get its id.
const TRY_AGAIN: Duration = Duration::from_secs(1);

impl Maps {
    /// Proposes the second map of a new cluster, with the level at which it begins.
    pub async fn found(self: &Arc<Maps>, links: &Arc<Links>, first: &ClusterMap) {
        // Hundreds of proposers would outbid each other for ever. The other founders only vote.
        let earlier = first.voters().take_while(|node| *node != self.me);
        if earlier.filter(|node| links.up(*node).is_some()).count() >= VOTERS_MAX {
            return;
        }
        // If this node has lost a disk, the cluster is not new, so its level rises by the usual rules.
        let new_at = match self.refill.is_filling() {
            true => None,
            false => Some(founding_level(&member_levels(self.me, links, first))),
        };
        self.propose_id(links, first, new_at).await;
    }

    /// Proposes the map after `current`, which must have no founding id, with a new one. The caller looks at the map
    /// afterwards, because the proposal of another node may win, or none. `new_at` is the level at which a new cluster
    /// begins, and `None` for a cluster that has served.
    async fn propose_id(
        self: &Arc<Maps>,
        links: &Arc<Links>,
        current: &ClusterMap,
        new_at: Option<ReleaseLevel>,
    ) {
        let mut next = match current.founded(self.env.random()) {
            Ok(next) if let Some(level) = new_at => next.at_level(level).refusing_exposed_nodes(),
            Ok(next) => next,
            Err(invalid) => return tracing::warn!(%invalid, "the cluster can't get a founding id"),
        };
        if let Some(voters) = next.due_voters(|node| node == self.me || links.up(node).is_some()) {
            next.set_voters(&voters);
        }
        if let Err(failure) = self.propose_step(links, current, next).await {
            tracing::debug!(?failure, "the founding id is not decided yet");
        }
    }

    /// Whether a node that is not admitted yet takes this message. It must not vote on later maps, because it may have
    /// voted on them with a disk that is lost.
    pub fn is_for_founder(&self, links: &Links, decree: &Decree) -> bool {
        match decree {
            Decree::Prepare { version, .. } | Decree::Accept { version, .. } => {
                *version == FOUNDING_MAP && links.founder().votes()
            }
            Decree::Learn { .. } => self.current().version == FIRST_MAP,
        }
    }
}

/// Gives a cluster of an older release its founding id. Like each task of a node, it never returns.
pub async fn catch_up(maps: Arc<Maps>, links: Arc<Links>, mut admitted: watch::Receiver<bool>) {
    if admitted.wait_for(|admitted| *admitted).await.is_ok() {
        while let Some(map) = Some(maps.current()).filter(|map| map.founding().is_none()) {
            if maps.leads(&links) {
                maps.propose_id(&links, &map, None).await;
            }
            tokio::time::sleep(TRY_AGAIN).await;
        }
    }
    std::future::pending().await
}
