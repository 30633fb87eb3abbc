//! Raises the level of the cluster when all its nodes run a newer release. `src/ring/upgrade.rs` decides when that may be
//! done; the task here tells it which release the other nodes run, and proposes the next cluster map.
//!
//! Each node runs this task, and the same node proposes that also carries other changes through ([`Maps::leads`]).

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::maps::Maps;
use crate::node::peers::links::{Contact, Links};
use crate::ring::layout::ClusterMap;
use crate::ring::release::ReleaseLevel;
use crate::ring::upgrade::{MemberLevel, Outlook, Upgrade};
use crate::types::ids::NodeId;

/// How often the releases of the nodes are compared while the cluster could reach another level.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// The task that raises the level.
pub struct Upgrades {
    /// The cluster map, and the vote on the next one.
    pub maps: Arc<Maps>,
    /// The other nodes.
    pub links: Arc<Links>,
    /// How long all nodes must have run the newer release.
    pub settle: Duration,
    /// Whether the other nodes have admitted this one.
    pub admitted: watch::Receiver<bool>,
    /// What the cluster waits for, for `status`.
    pub outlook: watch::Sender<Outlook>,
}

impl Upgrades {
    /// Raises the level whenever that is possible, for as long as the node runs.
    pub async fn run(mut self) {
        if self.admitted.wait_for(|admitted| *admitted).await.is_err() {
            return std::future::pending().await;
        }
        let mut maps = self.maps.watch();
        let mut upgrade = Upgrade::default();
        loop {
            let map = maps.borrow_and_update().clone();
            if map.level >= ReleaseLevel::NEWEST {
                self.tell(&map, Outlook::Newest);
                if maps.changed().await.is_err() {
                    return std::future::pending().await;
                }
                continue;
            }
            let now = self.maps.env.clock.mono();
            let outlook =
                upgrade.judge(now, self.settle, map.level, &member_levels(self.maps.me, &self.links, &map));
            self.tell(&map, outlook.clone());
            match outlook {
                Outlook::RisesIn(level, Duration::ZERO) if self.maps.leads(&self.links) => {
                    self.raise(&map, level).await;
                }
                _ => {}
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }

    /// Notes what the cluster waits for. Logs it if the nodes are others than before.
    fn tell(&self, map: &ClusterMap, outlook: Outlook) {
        let before = self.outlook.send_replace(outlook.clone());
        match (&before, &outlook) {
            (_, Outlook::WaitsFor(nodes)) if before != outlook => {
                let name =
                    |node| map.member(node).map_or_else(|| node.to_string(), |known| known.name.clone());
                let nodes: Vec<String> = nodes.iter().copied().map(name).collect();
                tracing::info!(
                    waits_for = nodes.join(", "),
                    "some nodes run a newer release; its formats are used when all nodes do"
                );
            }
            (Outlook::RisesIn(..), Outlook::RisesIn(..)) => {}
            (_, Outlook::RisesIn(level, left)) => tracing::info!(
                %level,
                seconds = left.as_secs(),
                "after this time the cluster reaches the next level; until then each node can go back to an older release"
            ),
            _ => {}
        }
    }

    async fn raise(&self, map: &ClusterMap, level: ReleaseLevel) {
        let next = match map.risen_to(level) {
            Ok(next) => next,
            Err(invalid) => return tracing::warn!(%invalid, "the cluster can't reach the next level"),
        };
        match self.maps.propose_step(&self.links, map, next).await {
            Ok(()) => {
                tracing::info!(level = %self.maps.current().level, "the cluster has reached a new level")
            }
            Err(failure) => tracing::debug!(?failure, "the next level is not decided yet"),
        }
    }
}

/// What is known of the releases of all members.
pub fn member_levels(me: NodeId, links: &Links, map: &ClusterMap) -> Vec<MemberLevel> {
    let contacts = links.contacts().borrow().clone();
    let member = |node| {
        if node == me {
            return MemberLevel { node, level: Some(ReleaseLevel::NEWEST), is_connected: true };
        }
        // The release of a new connection is noted before the contact says that the node is accepted.
        let is_accepted = contacts.get(&node) == Some(&Contact::Accepted);
        let is_connected = is_accepted && links.up(node).is_some();
        MemberLevel { node, level: links.release(node).map(|release| release.level), is_connected }
    };
    map.layout.members.iter().map(|known| member(known.id)).collect()
}
