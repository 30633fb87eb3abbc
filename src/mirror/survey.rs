//! What a cluster reports about itself and its sites, at one moment.

use super::error::MirrorError;
use crate::feed::linking::SiteView;
use crate::proto;
use crate::ring::sites::{SITE_ENDPOINTS_MAX, Site};
use crate::types::ids::LinkId;
use crate::types::time::WallMs;

/// A snapshot of a cluster's status, keyspaces and id.
pub struct Survey {
    pub status: proto::StatusResponse,
    pub keyspaces: Vec<proto::KeyspaceInfo>,
    /// The id and the founding id.
    pub cluster: String,
}

impl Survey {
    /// The entry of a keyspace for the site with this name.
    pub fn site(&self, keyspace: &str, name: &str) -> Option<&proto::SiteStatus> {
        self.status.sites.iter().find(|site| site.keyspace == keyspace && site.name == name)
    }

    /// Like [`Survey::site`], with the error for a name that is not listed.
    pub fn listed(&self, keyspace: &str, name: &str) -> Result<&proto::SiteStatus, MirrorError> {
        let unknown = || MirrorError::UnknownSite { keyspace: keyspace.into(), name: name.into() };
        self.site(keyspace, name).ok_or_else(unknown)
    }

    /// `None` if there is no keyspace of this name.
    pub fn keyspace(&self, name: &str) -> Option<&proto::KeyspaceInfo> {
        self.keyspaces.iter().find(|info| info.name == name)
    }

    /// The addresses that the nodes advertise to clients, as many as a link can store.
    pub fn addresses(&self) -> Vec<String> {
        let known = self.status.nodes.iter().map(|node| &node.client_address).filter(|at| !at.is_empty());
        known.take(SITE_ENDPOINTS_MAX).cloned().collect()
    }

    /// The input for the checks of a link. `name` is the site name of this cluster.
    pub fn view(&self, keyspace: &str, name: &str) -> SiteView {
        let site = |of: &proto::SiteStatus| {
            let proto::SiteStatus { name, own_name, endpoints, added_ms, link, .. } = of.clone();
            (LinkId(link), Site { name, own_name, endpoints, added: WallMs(added_ms) })
        };
        SiteView {
            name: name.to_owned(),
            cluster: self.cluster.clone(),
            partitions: self.status.partitions,
            nodes: self.status.nodes.iter().filter_map(|node| node.node_id.parse().ok()).collect(),
            conflicts: self.keyspace(keyspace).and_then(|info| info.conflicts.parse().ok()),
            sites: self.status.sites.iter().filter(|of| of.keyspace == keyspace).map(site).collect(),
        }
    }
}
