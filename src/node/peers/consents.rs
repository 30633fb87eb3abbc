//! Takes over another replica's part in the strict puts that are still open (`src/quorum/put/offers.rs`).
//!
//! A node that is refilled, or becomes an owner, stands in for a copy that may have taken part in such a put:
//! 1. That copy may have firmly consented to a stamp. Then this node must not count a lower one. Another replica has consented too, so this
//!    node copies the firm consents together with the records.
//! 2. A lost copy may have acknowledged a version that no other replica has stored yet. So a refill, and the healing of damage, first wait for
//!    the open puts of the other replicas. A new owner need not, because the old owners store nothing for a put of an older epoch.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;

use super::links::Links;
use crate::node::store::Committer;
use crate::ring::layout::ClusterMap;
use crate::ring::transition::owners_version::OwnersVersion;
use crate::rpc::messages::offers::{AwaitPuts, ListConsents};
use crate::rpc::messages::owners::BasedOn;
use crate::types::error::Failure;
use crate::types::ids::{NodeId, TreeId};
use crate::types::limits::{TIMEOUT_DEFAULT, TIMEOUT_MAX};

/// A put ends by its deadline, and the request and its answer need time too.
const PUTS_END_WITHIN: Duration = TIMEOUT_MAX.saturating_add(TIMEOUT_DEFAULT);

/// Copies the firm consents that `peer` has in these trees. The peer follows `map` before it answers.
pub async fn copy_consents(
    links: &Links,
    committer: &Committer,
    map: &ClusterMap,
    peer: NodeId,
    trees: Vec<TreeId>,
) -> Result<(), String> {
    let owners = OwnersVersion { epoch: map.version, last_added: map.version };
    let listed = links.ask(peer, BasedOn { owners, request: ListConsents(trees) }, TIMEOUT_DEFAULT).await;
    let adopted = committer.adopt_consents(listed.map_err(|error| error.to_string())?).await;
    adopted.map_err(|cause| Failure::early(cause).problem())
}

/// Waits until the puts that `peer` coordinates now have an outcome. Returns false if it does not answer.
pub async fn await_puts(links: &Links, peer: NodeId) -> bool {
    links.ask(peer, AwaitPuts, PUTS_END_WITHIN).await.is_ok()
}

/// Does the same for several peers at once. Call this before reading from any of them, because the put of one may still reach another.
pub async fn await_all_puts(links: &Links, peers: &BTreeSet<NodeId>) -> bool {
    let waits = peers.iter().map(|peer| await_puts(links, *peer));
    !join_all(waits).await.contains(&false)
}
