//! Keeps a refill from hiding changes from the readers of a feed (rule 6 of `src/feed/mod.rs`).
//!
//! Only the pointer of a page leads a reader to deletes that are purged. So a tree that is refilled without pages needs a gap in the
//! journal before it counts again. A gap ends all streams, so the comparison first waits for the pages.

use std::collections::BTreeMap;

use crate::feed::entry::Gap;
use crate::node::cluster::maps::Maps;
use crate::node::peers::links::Links;
use crate::rebalance::position;
use crate::ring::layout::ClusterMap;
use crate::ring::preflist::homes;
use crate::types::error::Cause;
use crate::types::ids::{NodeId, TreeId};
use crate::types::limits::TRANSFER_AGAIN;
use crate::types::time::Mono;

/// How often each source may refuse its pages. One that is refilled itself never gives any.
const ATTEMPTS: u32 = 3;

/// Since when each tree has got no pages although all its sources are up.
#[derive(Default)]
pub struct Unpaged(BTreeMap<TreeId, Mono>);

impl Unpaged {
    /// `wanted` has the trees that could be compared now, with their sources. Removes those that must wait.
    pub async fn hold_back<T>(
        &mut self,
        maps: &Maps,
        links: &Links,
        wanted: &mut BTreeMap<TreeId, Vec<(NodeId, T)>>,
    ) {
        let map = maps.current();
        let trees: Vec<TreeId> =
            wanted.keys().copied().filter(|tree| map.modes.feeds.contains_key(&tree.keyspace)).collect();
        for tree in trees {
            let since = self.0.remove(&tree).unwrap_or(links.now());
            if maps.committer.read_in_background(move |_, storage| position::has_ended(storage, tree)).await {
                continue;
            }
            if wanted[&tree].iter().all(|(source, _)| links.up(*source).is_some()) {
                self.0.insert(tree, since);
                if since + TRANSFER_AGAIN * ATTEMPTS < links.now()
                    && maps.committer.note_gap(tree.keyspace, Gap::Refilled).await.is_ok()
                {
                    continue;
                }
            }
            wanted.remove(&tree);
        }
    }
}

/// A tree without another replica is back at once, and empty.
pub async fn note_lost_trees(maps: &Maps, map: &ClusterMap) -> Result<(), Cause> {
    for keyspace in map.modes.feeds.keys().filter_map(|id| map.keyspace_by_id(*id)) {
        let is_lost = |partition| {
            homes(map, keyspace, partition) == [maps.me]
                && maps.refill.lacks(TreeId { partition, keyspace: keyspace.id })
        };
        if map.partitions.all().any(is_lost) {
            maps.committer.note_gap(keyspace.id, Gap::Refilled).await?;
        }
    }
    Ok(())
}
