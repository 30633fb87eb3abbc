//! Decides whether two clusters may be linked or mirrored (rules 19 and 20 of `src/feed/mirror.rs`), and whether their copies of a key agree.

use std::collections::BTreeSet;

use crate::canary::{self, Canary};
use crate::ring::sites::Sites;
use crate::types::ids::{LinkId, NodeId};
use crate::types::policy::Conflicts;
use crate::types::time::WallMs;
use crate::version::record::Record;

/// What one cluster says about itself and about one keyspace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SiteView {
    /// The site name that the operator has given.
    pub name: String,
    /// The id of the cluster. It changes after the loss of all disks, even if the configuration is the same.
    pub cluster: String,
    pub partitions: u32,
    pub nodes: BTreeSet<NodeId>,
    /// `None` if the keyspace does not exist.
    pub conflicts: Option<Conflicts>,
    pub sites: Sites,
}

/// Why two clusters can't be sites of a keyspace.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    #[error("both addresses lead to the same cluster")]
    SameCluster,
    #[error("the clusters have {0} and {1} partitions, but sites need the same number")]
    Partitions(u32, u32),
    #[error(
        "both clusters have a node with the id {0}, so their versions could get the same name: see docs/sites.md"
    )]
    SharedNode(NodeId),
    #[error("the keyspace has the policy {0} here, but {1} there")]
    Policy(Conflicts, Conflicts),
    #[error(
        "the cluster at the address of site {0} does not list this one: it is another cluster, or has removed this site"
    )]
    NotLinked(String),
    #[error(
        "the keyspace has records at the other site, but must be empty there, or keys that were deleted could come back. \
         Run this at the site whose keys count; `--erase` drops those of the other one"
    )]
    BothFilled,
    #[error(
        "this site ({0}) lists another cluster as {1}: `quoral site remove {1}` for this keyspace comes first"
    )]
    NameTaken(String, String),
    #[error(
        "site {0} is linked with {1}, but site {2} is not: each site needs all others, so add or remove {1}"
    )]
    Stranger(String, String, String),
    #[error("site {0} has the name {1} in this keyspace: use that name, or first remove its sites")]
    Renamed(String, String),
}

/// What must hold for any two sites, before they are linked and for as long as they are.
pub fn check_pair(here: &SiteView, there: &SiteView) -> Result<(), Mismatch> {
    if here.cluster == there.cluster {
        return Err(Mismatch::SameCluster);
    }
    if let Some(shared) = here.nodes.intersection(&there.nodes).find(|_| !canary::is_on(Canary::NodeIdShared))
    {
        return Err(Mismatch::SharedNode(*shared));
    }
    match here.conflicts.zip(there.conflicts) {
        Some((ours, theirs)) if ours != theirs => Err(Mismatch::Policy(ours, theirs)),
        _ if here.partitions != there.partitions => {
            Err(Mismatch::Partitions(here.partitions, there.partitions))
        }
        _ => Ok(()),
    }
}

/// The id of the link under which `here` lists a site with the name of `there`.
pub fn link_to(here: &SiteView, there: &SiteView) -> Option<LinkId> {
    here.sites.iter().find(|(_, site)| site.name == there.name).map(|(id, _)| *id)
}

/// The id of the link between two sites, if they may be mirrored.
pub fn check_link(here: &SiteView, there: &SiteView) -> Result<LinkId, Mismatch> {
    check_pair(here, there)?;
    link_to(here, there)
        .filter(|id| link_to(there, here) == Some(*id))
        .ok_or_else(|| Mismatch::NotLinked(there.name.clone()))
}

/// Whether a new link may be made. A link that only `empty` still lists is replaced.
pub fn check_new_link(filled: &SiteView, empty: &SiteView, is_empty: bool) -> Result<(), Mismatch> {
    check_pair(filled, empty)?;
    if link_to(filled, empty).is_some() {
        return Err(Mismatch::NameTaken(filled.name.clone(), empty.name.clone()));
    }
    if !is_empty && !canary::is_on(Canary::FilledSiteLinked) {
        return Err(Mismatch::BothFilled);
    }
    for view in [filled, empty] {
        if let Some(site) = view.sites.values().find(|site| site.own_name != view.name) {
            return Err(Mismatch::Renamed(view.name.clone(), site.own_name.clone()));
        }
    }
    check_shared(empty, filled)
}

/// The third sites that `one` lists and `other` does not.
pub fn unshared<'a>(one: &'a SiteView, other: &'a SiteView) -> impl Iterator<Item = &'a String> {
    let is_known = |name: &String| *name == other.name || other.sites.values().any(|site| site.name == *name);
    one.sites.values().map(|site| &site.name).filter(move |name| !is_known(name))
}

/// Checks that `other` lists all third sites of `one`. This must hold both ways before a mirror starts. Otherwise `one` would
/// relay records between two unlinked sites, one of which may have removed the other.
pub fn check_shared(one: &SiteView, other: &SiteView) -> Result<(), Mismatch> {
    let stranger = |third: &String| Mismatch::Stranger(one.name.clone(), third.clone(), other.name.clone());
    unshared(one, other).next().map(stranger).map_or(Ok(()), Err)
}

/// The records of one key at both sites.
pub type Copies = [Option<Record>; 2];

/// Whether a get returns the same values at both sites.
pub fn are_equal(copies: &Copies, now: WallMs) -> bool {
    let [here, there] =
        copies.each_ref().map(|copy| copy.as_ref().map(|record| record.live(now)).unwrap_or_default());
    here == there
}

/// Whether copies that differed `before` agree, now that both marks have passed that time. A key under constant writes may never be
/// equal, so it is enough that it has changed, and that each site now covers the other's earlier version.
pub fn have_met(before: &Copies, after: &Copies, now: WallMs) -> bool {
    let covers = |newer: &Option<Record>, older: &Option<Record>| match (newer, older) {
        (Some(newer), Some(older)) => newer.clone().merge(older) == Ok(false),
        (_, None) => true,
        (None, Some(older)) => older.live(now).is_empty(),
    };
    are_equal(after, now)
        || (after != before && covers(&after[0], &before[1]) && covers(&after[1], &before[0]))
}
