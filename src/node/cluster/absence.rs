//! Makes sure that a refusal such as "there is no such keyspace" is true, before a client gets it.
//!
//! A node judges each request by its own cluster map, which may be old: the node may be cut off, or may just have been paused. A client
//! takes such a refusal for final, and asks no other node. So the node first compares its map with those of a majority. If it can't, or
//! if its map was old, the client gets an error after which it tries again. Requests that succeed pay nothing for this.
//!
//! A drop itself waits for the nodes that could still serve its keyspace (`src/ring/notices.rs`).
//!
//! Caveat: a node that is cut off accepts a change that its map has already, so that applications can start in a partition.

use std::sync::Arc;
use std::time::Duration;

use super::maps::Maps;
use crate::node::peers::links::Links;
use crate::ring::layout::ClusterMap;
use crate::types::error::{Applied, Cause, Failure, Invalid};
use crate::types::ids::MapVersion;
use crate::types::limits::TIMEOUT_DEFAULT;

/// Whether a failure says only that the cluster map lacks something. `may_change` judges the other refusals of a keyspace.
fn is_lack(failure: &Failure, may_change: impl Fn(&Invalid) -> bool) -> bool {
    let is_about_map = match failure.own_cause() {
        Some(Cause::UnknownKeyspace(_) | Cause::UnknownIndex { .. }) => true,
        Some(Cause::Invalid(invalid)) => invalid.field == "keyspace" && may_change(invalid),
        _ => false,
    };
    is_about_map && failure.applied == Applied::No
}

/// Whether this is the refusal of a keyspace that a restore has closed in `map`.
fn is_of_closed(map: &ClusterMap, refusal: &Invalid) -> bool {
    let mut closed = map.modes.restoring.keys().filter_map(|id| map.keyspace_by_id(*id));
    closed.any(|keyspace| map.modes.check_open(keyspace).as_ref() == Err(refusal))
}

/// Whether a refusal that the map `judged_by` has caused is also right by the map `decided`.
fn still_holds(refusal: &Failure, judged_by: MapVersion, decided: &ClusterMap) -> bool {
    match &refusal.cause {
        Cause::UnknownKeyspace(name) => decided.keyspace(name).is_none(),
        _ => decided.version == judged_by,
    }
}

impl Maps {
    /// Does the same as [`Maps::of_majority`], but waits for no node that is known to be out of reach.
    pub(super) async fn decided(&self, links: &Links, within: Duration) -> Option<Arc<ClusterMap>> {
        if !self.reaches_majority(links) {
            return None;
        }
        tokio::time::timeout(within, Box::pin(self.of_majority(links))).await.ok()?.ok()
    }

    /// Whether a newer map than `judged_by` can lift the refusal of a request for keys: it may have the keyspace, the index, or the end
    /// of a restore. A mistake such as a condition in an `lww` keyspace is final.
    pub fn rests_on_map(&self, judged_by: MapVersion, failure: &Failure) -> bool {
        is_lack(failure, |refusal| {
            let map = self.current();
            map.version != judged_by || is_of_closed(&map, refusal)
        })
    }

    /// Replaces each of these refusals that may be wrong. All must [rest on the map](Maps::rests_on_map). `judged_by` must be read
    /// before the request is judged, because a newer map may arrive meanwhile.
    pub async fn confirm_all(
        &self,
        links: &Links,
        within: Duration,
        judged_by: MapVersion,
        refusals: Vec<&mut Failure>,
    ) {
        let decided = self.decided(links, within).await;
        for refusal in refusals {
            let state = match &decided {
                Some(map) if still_holds(refusal, judged_by, map) => continue,
                Some(_) => "catching up",
                None => "cut off from the majority",
            };
            *refusal = refusal.by_old_map(state);
        }
    }

    /// Passes on the result of looking up a keyspace, its feed or its history in the map `judged_by`, unless an old map may have failed it.
    pub async fn confirmed<T>(
        &self,
        links: &Links,
        judged_by: MapVersion,
        mut result: Result<T, Failure>,
    ) -> Result<T, Failure> {
        if let Err(failure) = &mut result
            && is_lack(failure, |_| true)
        {
            self.confirm_all(links, TIMEOUT_DEFAULT, judged_by, vec![failure]).await;
        }
        result
    }
}
