//! Makes sure that a refusal such as "there is no such keyspace" is true, before a client gets it.
//!
//! A node judges each request by its own cluster map, which may be old: the node may be cut off, or may just have been paused. A client
//! takes such a refusal for final, and asks no other node. So the node first compares its map with those of a majority. If it can't, or
//! if its map was old, the client gets an error after which it tries again. Requests that succeed pay nothing for this.
//!
//! Caveat: a node that is cut off still serves a keyspace that was dropped, as far as the quorum of the request allows.

use std::sync::Arc;
use std::time::Duration;

use super::maps::Maps;
use crate::node::peers::links::Links;
use crate::ring::layout::ClusterMap;
use crate::types::error::{Applied, Cause, Failure};
use crate::types::ids::MapVersion;
use crate::types::limits::TIMEOUT_DEFAULT;

/// Whether a failure says only that the cluster map lacks something: a keyspace, an index, a feed, or the end of a restore.
pub fn rests_on_map(failure: &Failure) -> bool {
    let is_about_map = match failure.own_cause() {
        Some(Cause::UnknownKeyspace(_) | Cause::UnknownIndex { .. }) => true,
        Some(Cause::Invalid(invalid)) => invalid.field == "keyspace",
        _ => false,
    };
    is_about_map && failure.applied == Applied::No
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

    /// Replaces each of these refusals that may be wrong. All must [rest on the map](rests_on_map).
    pub async fn confirm_all(&self, links: &Links, within: Duration, refusals: Vec<&mut Failure>) {
        let judged_by = self.current().version;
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

    /// Passes on a failure, unless it may be the fault of an old map.
    pub async fn confirm(&self, links: &Links, within: Duration, mut failure: Failure) -> Failure {
        if rests_on_map(&failure) {
            self.confirm_all(links, within, vec![&mut failure]).await;
        }
        failure
    }

    /// Does the same for the result of a call that has no deadline.
    pub async fn confirmed<T>(&self, links: &Links, result: Result<T, Failure>) -> Result<T, Failure> {
        match result {
            Ok(done) => Ok(done),
            Err(failure) => Err(self.confirm(links, TIMEOUT_DEFAULT, failure).await),
        }
    }
}
