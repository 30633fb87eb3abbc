//! What must happen before dead records of a `cas` keyspace are purged: rules 8 and 12 of `src/quorum/cas/mod.rs`.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::OnceCell;

use crate::node::consensus::Consensus;
use crate::ring::route::Route;
use crate::storage::schema::StoredKey;
use crate::types::ids::{KeyspaceId, NodeId};
use crate::types::limits::TIMEOUT_DEFAULT;
use crate::version::cas::version::CasVersion;

/// A dead record of this node, by its position in a list.
pub(super) struct Candidate<'a> {
    pub at: usize,
    pub storage_key: &'a [u8],
    pub version: &'a CasVersion,
}

/// Returns the positions of those records of one partition that `voters` may purge now. An expired value is replaced by a
/// tombstone instead, and a tombstone that is not known to be decided is written again. A later pass finds both.
///
/// All voters must have held the tombstones before this pass began. `fence` has the nodes of the fence that its batches share.
pub(super) async fn clear_for_purge(
    consensus: &Arc<Consensus>,
    keyspace: KeyspaceId,
    voters: &[NodeId],
    fence: &OnceCell<BTreeSet<NodeId>>,
    candidates: Vec<Candidate<'_>>,
) -> BTreeSet<usize> {
    let keys: Vec<_> = candidates
        .iter()
        .enumerate()
        .filter_map(|(index, one)| Some((index, StoredKey::of(one.storage_key)?.key)))
        .collect();
    let route = keys
        .first()
        .and_then(|(_, key)| Route::of_key(consensus.maps.current(), keyspace, key.partition_key()));
    let Some(route) = route else { return BTreeSet::new() };
    let mut decided = Vec::new();
    for (index, decision) in consensus.settle(&route, keys, consensus.links.now() + TIMEOUT_DEFAULT).await {
        let candidate = &candidates[index];
        let is_decided = decision.is_ok_and(|decision| decision.ballot == Some(candidate.version.ballot));
        // An expired record of the ledger never becomes a tombstone. If it comes back, it only answers repeats for longer.
        if is_decided && (candidate.version.register.value().is_none() || route.keyspace.is_internal()) {
            decided.push(candidate);
        }
    }
    let Some(greatest) = decided.iter().map(|one| one.version.ballot.number).max() else {
        return BTreeSet::new();
    };
    // The fence ends the rounds that have seen the deleted value. It can be below a tombstone that has come from former owners.
    let fenced = fence.get_or_init(|| consensus.fence()).await;
    let is_fenced = voters.iter().all(|voter| fenced.contains(voter));
    match is_fenced && consensus.raise_marks(voters, greatest).await.len() == voters.len() {
        true => decided.iter().map(|one| one.at).collect(),
        false => BTreeSet::new(),
    }
}
